//! The storage engine: one RocksDB database for all Raft groups of a node.
//!
//! Only this module's threads access the database: the [`committer`] writes and syncs logs and
//! votes, one [`applier`] per group writes its state, and the [`reader`] pool reads. Callers send
//! them closures or values, so a stalled database never blocks a worker of the asynchronous
//! runtime. The database is closed when all threads have stopped.

pub mod applier;
pub(crate) mod ballast;
pub(crate) mod captures;
mod changes;
pub mod committer;
pub(crate) mod consistent_view;
pub mod database;
pub mod entry;
pub(crate) mod envelopes;
pub(crate) mod headroom;
pub(crate) mod integrity;
pub(crate) mod keys;
pub mod log;
mod log_size;
pub(crate) mod overlay;
pub mod reader;
pub(crate) mod reserve;
mod retention;
pub mod snapshot;
pub mod staging;
pub(crate) mod suspects;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub(crate) mod threads;
pub(crate) mod view_threads;
pub(crate) mod write_back;
pub(crate) mod write_timer;

use std::sync::Arc;

use convoy_base::serial::Mutex;

/// An error of the store.
#[derive(Clone, Debug, thiserror::Error)]
pub enum StoreError {
    /// RocksDB reported an error.
    #[error("{context}: {message}")]
    Database {
        /// The operation that failed.
        context: &'static str,
        /// RocksDB's error message.
        message: String,
    },
    /// A row cannot be read, or rows contradict each other.
    #[error("database is damaged: {0}")]
    Damaged(String),
    /// An earlier write failed; the store accepts no writes after that.
    #[error("an earlier write failed")]
    Failed,
    /// A state machine's own files cannot be read or written.
    #[error("{0}")]
    Files(String),
    /// Another snapshot of the group is being received, or, when opening, another process has the
    /// store open.
    #[error("another snapshot is being received")]
    Busy,
    /// The store is closed.
    #[error("store is closed")]
    Closed,
}

impl StoreError {
    /// For `map_err` on calls of RocksDB.
    pub(crate) fn database(context: &'static str) -> impl FnOnce(rocksdb::Error) -> Self {
        move |error| Self::Database { context, message: error.into_string() }
    }

    /// For `map_err` on operations on a file or directory.
    pub(crate) fn file(path: &std::path::Path) -> impl FnOnce(std::io::Error) -> Self {
        move |error| Self::Files(format!("{}: {error}", path.display()))
    }
}

/// A callback that is invoked once, with the reason, when the store or a state machine fails. The
/// node must then stop: a failed write or fsync is never retried, because the contents of the disk
/// are unknown.
#[derive(Clone)]
pub struct FatalHook(Arc<Mutex<Option<Callback>>>);

type Callback = Box<dyn FnOnce(String) + Send>;

impl FatalHook {
    /// Calls `callback` at the first failure.
    pub fn new(callback: impl FnOnce(String) + Send + 'static) -> Self {
        Self(Arc::new(Mutex::new(Some(Box::new(callback)))))
    }

    /// Reports a failure.
    pub fn report(&self, reason: &str) {
        let callback = self.0.lock().take();
        if let Some(callback) = callback {
            tracing::error!("the node must stop: {reason}");
            callback(reason.to_owned());
        }
    }
}

/// Reports a panic of the thread that holds it.
struct PanicGuard {
    what: &'static str,
    fatal: FatalHook,
}

impl Drop for PanicGuard {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.fatal.report(&format!("{} has panicked", self.what));
        }
    }
}

#[cfg(test)]
mod tests;
