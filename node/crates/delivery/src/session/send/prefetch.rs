//! The messages of a session: what its destination has given it, and the one that has begun already.

use tokio::sync::mpsc;

use super::prepare::Prepared;
use crate::destination::cursor::Batch;

/// A message that is to be sent next.
pub(crate) enum Given {
    /// Nothing was done for it yet.
    Batch(Batch),
    Prepared(Box<Prepared>),
}

/// Where the messages of a session come from.
#[derive(Default)]
pub(crate) struct Supply<'q> {
    /// None for a session that has one message.
    pub(crate) assignments: Option<&'q mut mpsc::Receiver<Batch>>,
    /// What was taken while the message before it ended.
    pub(crate) next: Option<Given>,
}

impl Supply<'_> {
    /// Waits for the next message. None when there will be no more. Nothing is lost when the future is
    /// dropped.
    pub(crate) async fn wait(&mut self) -> Option<Given> {
        if let Some(next) = self.next.take() {
            return Some(next);
        }
        self.assignments.as_mut()?.recv().await.map(Given::Batch)
    }

    /// A message that is there already.
    pub(crate) fn waiting(&mut self) -> Option<Batch> {
        self.assignments.as_mut()?.try_recv().ok()
    }

    /// Takes no more, and gives back what it has.
    pub(crate) fn close(&mut self) {
        self.next = None;
        if let Some(assignments) = &mut self.assignments {
            assignments.close();
            while assignments.try_recv().is_ok() {}
        }
    }
}
