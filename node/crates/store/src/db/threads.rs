//! The store's threads, and their shutdown order.

use std::sync::Arc;

use tokio::task::{JoinError, spawn_blocking};

use super::applier::ApplierThread;
use super::committer::CommitterThread;
use super::reader::{Reader, ReaderThreads};

/// The threads that own the database. It is closed when they have stopped.
pub(crate) struct Threads {
    /// Writes logs and votes.
    pub(crate) committer: CommitterThread,
    /// One thread per group, which writes its state.
    pub(crate) appliers: Vec<ApplierThread>,
    /// The reader pool.
    pub(crate) readers: ReaderThreads,
}

impl Threads {
    /// Stops all threads after their queued work. `reader` is the handle to the reader pool, used
    /// for the final flush.
    pub(crate) async fn stop(self: &Arc<Self>, reader: &Reader) {
        if self.end(reader).await.is_err() {
            tracing::error!("the store did not stop cleanly");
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
        // A failed flush loses nothing, because the next startup replays the WAL.
        if let Err(error) = reader.read(|database| database.flush_for_stop()).await {
            tracing::warn!("cannot flush the store; the next start will read its WAL: {error}");
        }
        let threads = Arc::clone(self);
        spawn_blocking(move || threads.readers.stop()).await
    }
}
