//! Submission of messages to the queue.

use futures_util::future::BoxFuture;

use crate::model::{Accepted, Pressure, Submission, SubmitError};

/// The way in, for ingress.
pub trait Inbox: Send + Sync + 'static {
    /// Stores a message on a majority. Resolves at commit; only then may `250` be sent.
    ///
    /// Cancel-safe in the sense that dropping the future never stores half a message: it is stored
    /// wholly or not at all.
    fn submit(&self, submission: Submission) -> BoxFuture<'_, Result<Accepted, SubmitError>>;

    /// The same for a message whose id is made of what brings it, and is the same when that brings it
    /// again, after a restart too. It is always stored in the partition that its id names, which
    /// recognises it for ten minutes, and for the first minute after a start whatever its age. An
    /// inbox that remembers nothing stores it twice.
    fn submit_once(&self, submission: Submission) -> BoxFuture<'_, Result<Accepted, SubmitError>> {
        self.submit(submission)
    }

    /// How full the store is. Cheap: reads a value that a background task refreshes.
    fn pressure(&self) -> Pressure;
}
