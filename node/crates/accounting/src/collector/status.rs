//! Shared collector state. The state machine publishes it; the proposing task, the gRPC service and
//! status commands read it.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_proto::outcomes::InconclusiveSums;
use convoy_state::health::MachineHealth;
use parking_lot::{Condvar, Mutex};
use tokio::sync::{oneshot, watch};
use tonic::Status;
use tracing::{error, info};

use crate::breakers::counts::Counts;
use crate::files::integrity::Integrity;
use crate::files::output::AccountingFileStats;
use crate::files::rotation::Rotations;
use crate::files::writer::IoRetryPolicy;
use crate::model::Marks;
use crate::wire;

/// Delay before a failed file operation is retried.
const RETRY_AFTER: Duration = Duration::from_secs(10);

/// State shared between the state machine and the other accounting components.
#[derive(Debug)]
pub(crate) struct SharedState {
    /// The size limit of each pipe's queue while this node is the collector.
    pub pipe_max_bytes: u64,
    pub pipe_queues: watch::Sender<Arc<Vec<wire::PipeQueue>>>,
    pub integrity: Arc<Integrity>,
    /// What the circuit breakers have counted of the applied rows.
    pub breakers: Arc<Mutex<Counts>>,
    /// Signals that the pending batches of a webhook may have changed.
    pub batches_changed: watch::Sender<()>,
    /// The node's health, which is created after the state machine.
    pub health: OnceLock<Arc<MachineHealth>>,
    applied_state: Mutex<AppliedState>,
    retry_state: Mutex<RetryState>,
    stopped: Condvar,
}

/// The state of the accounting group as this node has applied it.
#[derive(Clone, Debug, Default)]
pub(crate) struct AppliedState {
    pub log_id: Option<u64>,
    /// Index of the last entry written to the files. The next field, `now`, is the latest timestamp
    /// of any entry.
    pub applied: u64,
    pub now: Timestamp,
    pub layout: Arc<wire::Layout>,
    pub marks: Marks,
    pub rotations: Rotations,
    pub files: Vec<AccountingFileStats>,
    /// When old events must be removed from the event stream or the history.
    pub expiry_due: Option<Timestamp>,
}

#[derive(Debug, Default)]
struct RetryState {
    stopping: bool,
    /// The error that currently prevents rows from being written.
    error: Option<String>,
}

impl SharedState {
    pub(crate) fn new(pipe_max_bytes: u64, integrity: Integrity) -> Arc<Self> {
        Arc::new(Self {
            pipe_max_bytes,
            integrity: Arc::new(integrity),
            pipe_queues: watch::Sender::default(),
            breakers: Arc::default(),
            batches_changed: watch::Sender::new(()),
            health: OnceLock::new(),
            applied_state: Mutex::default(),
            retry_state: Mutex::default(),
            stopped: Condvar::new(),
        })
    }

    pub(crate) fn health(&self) -> &MachineHealth {
        self.health.get_or_init(Arc::default)
    }

    pub(crate) fn applied_state(&self) -> AppliedState {
        self.applied_state.lock().clone()
    }

    pub(crate) fn publish(&self, applied_state: AppliedState) {
        let mut current = self.applied_state.lock();
        let [old, new] = [&current.files, &applied_state.files]
            .map(|files| files.iter().map(|file| &file.pending_batches));
        let has_changed = !old.eq(new);
        *current = applied_state;
        drop(current);
        if has_changed {
            self.batches_changed.send_replace(());
        }
    }

    /// When the next webhook batch reaches its interval.
    pub(crate) fn next_batch_due(&self) -> Option<Timestamp> {
        self.applied_state.lock().rotations.next_batch_due()
    }

    /// The error that currently prevents rows from being written, if any.
    pub(crate) fn error(&self) -> Option<String> {
        self.retry_state.lock().error.clone()
    }

    /// Aborts the retries of failed file operations.
    pub(crate) fn stop(&self) {
        self.retry_state.lock().stopping = true;
        self.stopped.notify_all();
    }
}

/// A retry policy that keeps retrying until the node stops, giving the operator time to free disk
/// space.
pub(crate) struct RetryUntilStopped(pub(crate) Arc<SharedState>);

impl IoRetryPolicy for RetryUntilStopped {
    fn failed(&mut self, what: &str) -> bool {
        error!("accounting is blocked: {what}; retrying in {} s", RETRY_AFTER.as_secs());
        let mut retry_state = self.0.retry_state.lock();
        retry_state.error = Some(what.to_owned());
        if !retry_state.stopping {
            self.0.stopped.wait_for(&mut retry_state, RETRY_AFTER);
        }
        !retry_state.stopping
    }

    fn recovered(&mut self) {
        info!("accounting files can be written again");
        self.0.retry_state.lock().error = None;
    }
}

/// A request to include in a log entry, with the channel for its response.
pub(crate) enum CollectorRequest {
    Batch(wire::Batch, oneshot::Sender<Result<wire::CollectResponse, Status>>),
    Rotate(wire::Rotate, oneshot::Sender<Result<wire::Rotated, Status>>),
    /// A web server has accepted a webhook batch.
    Posted(wire::Posted, oneshot::Sender<Result<(), Status>>),
    /// The response is dropped unless the sums are counted.
    Count(InconclusiveSums, oneshot::Sender<()>),
}
