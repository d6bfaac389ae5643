//! The threads that own the database together, and the order in which they end.

use std::sync::Arc;

use tokio::task::{JoinError, spawn_blocking};

use super::applier::ApplierThread;
use super::committer::CommitterThread;
use super::reader::{Reader, ReaderThreads};

/// The threads that own the database. It is closed when they have stopped.
pub(crate) struct Threads {
    /// Writes logs and votes.
    pub(crate) committer: CommitterThread,
    /// One per group writes its state.
    pub(crate) appliers: Vec<ApplierThread>,
    /// These read.
    pub(crate) readers: ReaderThreads,
}

impl Threads {
    /// Lets them finish what they were given before, and ends them. `reader` gives work to the readers.
    pub(crate) async fn stop(self: &Arc<Self>, reader: &Reader) {
        if self.end(reader).await.is_err() {
            tracing::error!("The store did not stop cleanly.");
        }
    }

    async fn end(self: &Arc<Self>, reader: &Reader) -> Result<(), JoinError> {
        let threads = Arc::clone(self);
        let write = move || {
            for applier in &threads.appliers {
                applier.stop();
            }
            threads.committer.stop();
        };
        spawn_blocking(write).await?;
        // Nothing is lost without it: the next start reads the WAL.
        if let Err(error) = reader.read(|database| database.flush_for_stop()).await {
            tracing::warn!("cannot flush the store; the next start will read its WAL: {error}");
        }
        let threads = Arc::clone(self);
        spawn_blocking(move || threads.readers.stop()).await
    }
}
