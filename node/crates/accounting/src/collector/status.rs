//! Shared collector state. The state machine publishes it; the proposing task, the gRPC service and
//! status commands read it.

use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use parking_lot::{Condvar, Mutex};
use tracing::{error, info};

use crate::export::pipe::Pipes;
use crate::files::integrity::Integrity;
use crate::files::output::FileFigures;
use crate::files::rotation::Rotations;
use crate::files::writer::{Marks, Patience};
use crate::wire;

/// Delay before a failed file operation is retried.
const RETRY_AFTER: Duration = Duration::from_secs(10);

/// State shared between the state machine and the other accounting components.
#[derive(Debug)]
pub(crate) struct Board {
    /// Random ID that distinguishes the entries proposed by this process from all others.
    pub proposer: u64,
    pub pipes: Pipes,
    pub integrity: Arc<Integrity>,
    standing: Mutex<Standing>,
    trouble: Mutex<Trouble>,
    stopped: Condvar,
}

/// The state of the accounting group as this node has applied it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Standing {
    pub founding: Option<u64>,
    /// Index of the last entry written to the files. `now` is the latest timestamp of any entry.
    pub applied: u64,
    pub now: Timestamp,
    pub layout: Arc<wire::Layout>,
    pub marks: Marks,
    pub rotations: Rotations,
    pub files: Vec<FileFigures>,
}

#[derive(Debug, Default)]
struct Trouble {
    stopping: bool,
    /// The error that currently prevents rows from being written.
    error: Option<String>,
}

impl Board {
    pub(crate) fn new(proposer: u64, integrity: Integrity) -> Arc<Self> {
        Arc::new(Self {
            proposer,
            integrity: Arc::new(integrity),
            pipes: Pipes::default(),
            standing: Mutex::default(),
            trouble: Mutex::default(),
            stopped: Condvar::new(),
        })
    }

    pub(crate) fn standing(&self) -> Standing {
        self.standing.lock().clone()
    }

    pub(crate) fn publish(&self, standing: Standing) {
        *self.standing.lock() = standing;
    }

    /// The error that currently prevents rows from being written, if any.
    pub(crate) fn error(&self) -> Option<String> {
        self.trouble.lock().error.clone()
    }

    /// Aborts the retries of failed file operations.
    pub(crate) fn stop(&self) {
        self.trouble.lock().stopping = true;
        self.stopped.notify_all();
    }
}

/// A retry policy that keeps retrying until the node stops, giving the operator time to free disk
/// space.
pub(crate) struct UntilStopped(pub(crate) Arc<Board>);

impl Patience for UntilStopped {
    fn failed(&mut self, what: &str) -> bool {
        error!("accounting is blocked: {what}; retrying in {} s", RETRY_AFTER.as_secs());
        let mut trouble = self.0.trouble.lock();
        trouble.error = Some(what.to_owned());
        if !trouble.stopping {
            self.0.stopped.wait_for(&mut trouble, RETRY_AFTER);
        }
        !trouble.stopping
    }

    fn recovered(&mut self) {
        info!("accounting files can be written again");
        self.0.trouble.lock().error = None;
    }
}
