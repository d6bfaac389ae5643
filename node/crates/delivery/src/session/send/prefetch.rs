//! The input of a session: the batches assigned by its destination, and the prefetched next
//! message.

use tokio::sync::mpsc;

use super::prepare::{PreparedMessage, SigningMessage};
use crate::destination::cursor::Batch;

/// The next message to send.
pub(crate) enum NextMessage {
    /// A batch that has not been loaded yet.
    Batch(Batch),
    Signing(Box<SigningMessage>),
    Prepared(Box<PreparedMessage>),
}

/// The source of a session's messages.
#[derive(Default)]
pub(crate) struct MessageSource<'q> {
    /// The channel from the destination, or `None` for a session that sends a single message.
    pub(crate) assignments: Option<&'q mut mpsc::Receiver<Batch>>,
    /// The message that was prefetched while the previous one was finishing.
    pub(crate) next: Option<NextMessage>,
}

impl MessageSource<'_> {
    /// Waits for the next message, or returns `None` if there will be no more. This method is
    /// cancel safe.
    pub(crate) async fn wait(&mut self) -> Option<NextMessage> {
        if let Some(next) = self.next.take() {
            return Some(next);
        }
        self.assignments.as_mut()?.recv().await.map(NextMessage::Batch)
    }

    /// Returns a batch that is already waiting, without blocking.
    pub(crate) fn try_next(&mut self) -> Option<Batch> {
        self.assignments.as_mut()?.try_recv().ok()
    }

    /// Closes the channel and drops all pending batches, releasing their claims.
    pub(crate) fn close(&mut self) {
        self.next = None;
        if let Some(assignments) = &mut self.assignments {
            assignments.close();
            while assignments.try_recv().is_ok() {}
        }
    }
}
