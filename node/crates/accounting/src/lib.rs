//! Accounting: record fields and columns, the outbox streamer, and the collector with its CSV
//! files.
//!
//! Every node runs a streamer that sends the accounting rows of the partitions it leads to the
//! collector, which is the leader of the accounting Raft group. The collector appends the rows to
//! that group's log, and each replica applies the log to its own files. A row is acknowledged once
//! it is committed and applied; its partition then drops it. Each event thus produces exactly one
//! row, even across crashes.
//!
//! This module does not decide the content of a row: ingress and delivery supply complete records.

mod breakers;
mod collector;
pub mod files;
mod format;
mod inconclusive;
mod lag;
mod model;
mod service;
mod streamer;
mod wire;

use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, MessageId, NodeId};
use convoy_base::serial::Mutex;
use convoy_config::settings::Config;
use convoy_state::api::{Meta, Outbox, Peers, Propose, RaftGroups};
use convoy_state::damage::DamageLog;
use convoy_state::health::MachineHealth;
use convoy_state::model::OutboxPosition;
use convoy_state::outcomes::inconclusive::Inconclusive;
use convoy_state::watchdog::Affects;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::{MissedTickBehavior, interval, timeout};
use tonic::transport::Channel;
use tonic::{Code, Status};

pub use self::breakers::{BreakerSetup, ComposeMails};
use self::collector::layout;
use self::collector::pipe::Pipes;
pub use self::collector::state_machine::CollectorMachine;
use self::collector::status::SharedState;
use self::collector::step_down::StepDown;
use self::collector::task::{Collector, LayoutSource, MAX_PENDING_REQUESTS};
use self::collector::webhook::Webhooks;
pub use self::collector::webhook::{Batch, WebhookClient, WebhookResponse, WebhookStats};
pub use self::files::fetch::AccountingFilesServer;
use self::files::integrity::Integrity;
pub(crate) use self::files::naming::Naming;
pub use self::files::output::AccountingFileStats;
use self::files::scrub::{Scrub, Verifier};
use self::files::search::{self, Series};
pub use self::files::search::{FoundRow, SearchResult};
use self::model::AccountingDirs;
pub use self::service::{AccountingCollectorServer, CollectorService, FileService};
pub use self::streamer::{Connect, Lag, NoCollector};
use self::streamer::{Progress, Streamer};
use self::wire::accounting_collector_client::AccountingCollectorClient;
use self::wire::inconclusive_attempts_server::InconclusiveAttemptsServer;

/// Maximum size of a gRPC message between nodes: room for a batch plus one row of maximum length.
const MESSAGE_BYTES_MAX: usize = 64 << 20;
/// How long to wait for the collector to rotate files.
const ROTATE_TIMEOUT: Duration = Duration::from_secs(15);
/// How often `drain` checks whether the outboxes are empty.
const DRAIN_POLL: Duration = Duration::from_millis(20);
/// Maximum number of pending rows that are counted per partition.
const MAX_COUNTED_ROWS: usize = 1000;

/// The part of accounting that is created before the queue. The queue owns the state machine of the
/// accounting group; this type creates that state machine and shares its state.
pub struct AccountingSetup {
    dirs: AccountingDirs,
    shared: Arc<SharedState>,
}

impl AccountingSetup {
    /// Creates the setup. Relative paths of accounting files are resolved against `base`. `state`
    /// is this node's directory for the checkpoint, which records what the files contain. It must
    /// be next to the store, so that the two are lost together or not at all.
    #[must_use]
    pub fn new(base: PathBuf, state: PathBuf) -> Self {
        let integrity = Integrity::new(base.clone(), DamageLog::default(), false);
        let shared = SharedState::new(layout::max_backlog_bytes(&state), integrity);
        Self { dirs: AccountingDirs { base, checkpoint: state }, shared }
    }

    /// Reports damaged files to `damage`. A cluster member (`is_member`) waits for intact copies from
    /// other replicas; a standalone node reports the files as lost. Call this before
    /// [`Self::machine`].
    #[must_use]
    pub fn reporting_to(self, damage: DamageLog, is_member: bool) -> Self {
        let integrity = Integrity::new(self.dirs.base.clone(), damage, is_member);
        Self { shared: SharedState::new(self.shared.pipe_max_bytes, integrity), ..self }
    }

    /// Reports stalled tasks and the lag to `health`. Call this before [`Accounting::start`].
    pub fn report_to(&self, health: Arc<MachineHealth>) {
        self.shared.health.get_or_init(|| health);
    }

    /// Creates the state machine of [`GroupId::ACCOUNTING`]. Only one may be in use at a time.
    #[must_use]
    pub fn machine(&self) -> CollectorMachine {
        CollectorMachine::new(self.dirs.clone(), Arc::clone(&self.shared))
    }
}

/// The running accounting subsystem of this node.
pub struct Accounting {
    shared: Arc<SharedState>,
    outbox: Arc<dyn Outbox>,
    propose: Arc<dyn Propose>,
    connect: Arc<dyn Connect>,
    progress: Arc<Mutex<Progress>>,
    service: CollectorService,
    webhooks: Arc<Webhooks>,
    pipes: Arc<Pipes>,
    /// Base directory for relative paths of accounting files.
    base: PathBuf,
    /// Allows only one search at a time.
    searching: tokio::sync::Mutex<()>,
    stopping: watch::Sender<bool>,
    tasks: Mutex<Vec<JoinHandle<()>>>,
}

/// The accounting status of this node.
#[derive(Clone, Debug)]
pub struct AccountingStatus {
    /// Whether this node is the collector.
    pub is_collector: bool,
    /// Streaming progress of each partition that this node leads.
    pub lags: HashMap<GroupId, Lag>,
    /// Number of rows pending in the partitions that this node leads, counted up to 1000 per
    /// partition.
    pub waiting_rows: usize,
    /// Index of the last accounting log entry that has been written to this node's files.
    pub applied: u64,
    /// When the collector created the last applied entry.
    pub applied_at: Option<Timestamp>,
    /// The accounting files of this node.
    pub files: Vec<AccountingFileStats>,
    /// Statistics of the webhooks that this node posts to, keyed by the configured path of the
    /// file.
    pub posts: HashMap<String, WebhookStats>,
    /// The current error, if files cannot be written or rows cannot reach the collector.
    pub error: Option<String>,
}

/// An error from rotating accounting files.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RotateError {
    /// No accounting file is configured under this name.
    #[error("{0}")]
    Unknown(String),
    /// The collector is unreachable or does not respond.
    #[error("{0}")]
    Unavailable(String),
}

impl Accounting {
    /// Starts the collector's task and the streamer on the current runtime.
    #[must_use]
    pub fn start(
        setup: &AccountingSetup,
        outbox: Arc<dyn Outbox>,
        propose: Arc<dyn Propose>,
        config: Arc<ArcSwap<Config>>,
        connect: Arc<dyn Connect>,
        web: Arc<dyn WebhookClient>,
    ) -> Self {
        let store = Arc::clone(&propose);
        let layouts = layout_source(config, move || store.webhooks_wait_since());
        Self::start_with(setup, outbox, propose, layouts, connect, web)
    }

    fn start_with(
        setup: &AccountingSetup,
        outbox: Arc<dyn Outbox>,
        propose: Arc<dyn Propose>,
        layouts: LayoutSource,
        connect: Arc<dyn Connect>,
        web: Arc<dyn WebhookClient>,
    ) -> Self {
        let shared = Arc::clone(&setup.shared);
        let progress = Arc::new(Mutex::new(Progress::default()));
        let (stopping, stopped) = watch::channel(false);
        let (requests, request_receiver) = mpsc::channel(MAX_PENDING_REQUESTS);
        let webhooks = Arc::new(Webhooks::new(Arc::clone(&shared), requests.clone(), web));
        let pipes = Arc::new(Pipes::new(Arc::clone(&shared), Arc::clone(&propose)));
        let collector = Collector {
            pipes: Arc::clone(&pipes),
            shared: Arc::clone(&shared),
            propose: Arc::clone(&propose),
            layouts,
            webhooks: Arc::clone(&webhooks),
            stopping: stopped.clone(),
        };
        let streamer = Streamer {
            outbox: Arc::clone(&outbox),
            connect: Arc::clone(&connect),
            progress: Arc::clone(&progress),
            stopping: stopped.clone(),
        };
        let service = CollectorService {
            shared: Arc::clone(&shared),
            propose: Arc::clone(&propose),
            requests,
            stopping: stopped,
        };
        let (watchdog, collecting) = (shared.health().watchdog(), collector.run(request_receiver));
        let tasks = Mutex::new(vec![
            tokio::spawn(watchdog.watch("collector", Affects::ACCOUNTING, collecting)),
            tokio::spawn(watchdog.watch("streamer", Affects::Partitions, streamer.run())),
        ]);
        let (base, searching) = (setup.dirs.base.clone(), tokio::sync::Mutex::new(()));
        Self {
            shared,
            outbox,
            propose,
            connect,
            progress,
            service,
            webhooks,
            pipes,
            base,
            searching,
            stopping,
            tasks,
        }
    }

    /// Starts the task that transfers leadership of the accounting group to another replica when
    /// this node (`me`) cannot write its files. Call it once, inside the Tokio runtime. A program
    /// that runs the cluster's reconciler does not need it.
    pub fn give_way(&self, me: NodeId, groups: Arc<dyn RaftGroups>) {
        let stopping = self.stopping.subscribe();
        let task = StepDown { shared: Arc::clone(&self.shared), groups, me, stopping };
        self.tasks.lock().push(tokio::spawn(task.run()));
    }

    /// Starts verifying this node's files in the background and repairing damaged ones from other
    /// replicas. Call it once, inside the Tokio runtime.
    pub fn scrub(&self, meta: Arc<dyn Meta>, peers: Arc<dyn Peers>) {
        let verifier = Verifier {
            integrity: Arc::clone(&self.shared.integrity),
            stopping: self.stopping.subscribe(),
        };
        self.tasks.lock().push(tokio::spawn(Scrub { verifier, meta, peers }.run()));
    }

    /// Keeps the lag in the node's report up to date, until the future is dropped.
    pub fn measure_lag(&self) -> impl Future<Output = ()> + use<> {
        lag::run(Arc::clone(&self.shared), Arc::clone(&self.outbox), Arc::clone(&self.progress))
    }

    /// Sends the sums of this node (`me`) to the collector, until the future is dropped.
    pub fn send_inconclusive(
        &self,
        me: NodeId,
        attempts: Arc<Inconclusive>,
    ) -> impl Future<Output = ()> + use<> {
        inconclusive::run(me, attempts, self.service.clone(), Arc::clone(&self.connect))
    }

    /// The gRPC service to which the other nodes send theirs.
    #[must_use]
    pub fn inconclusive_service(&self) -> InconclusiveAttemptsServer<CollectorService> {
        InconclusiveAttemptsServer::new(self.service.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// Runs the circuit breakers, until the future is dropped.
    pub fn run_breakers(&self, deps: BreakerSetup) -> impl Future<Output = ()> + use<> {
        let (counts, propose) = (Arc::clone(&self.shared.breakers), Arc::clone(&self.propose));
        breakers::Driver { counts, propose, deps }.run()
    }

    /// The gRPC service from which other replicas fetch good copies of their damaged files.
    #[must_use]
    pub fn file_service(&self) -> AccountingFilesServer<FileService> {
        AccountingFilesServer::new(FileService { shared: Arc::clone(&self.shared) })
    }

    /// The collector's gRPC service, to be added to the server that other nodes connect to.
    #[must_use]
    pub fn service(&self) -> AccountingCollectorServer<CollectorService> {
        AccountingCollectorServer::new(self.service.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// Rotates the accounting file configured as `file`, or all files if it is `None`; the next row
    /// starts a new file. Returns the names of the files that were closed. A file is only created
    /// for its first row, so there are no empty files to close.
    ///
    /// # Errors
    ///
    /// Fails if no such file is configured or the collector does not respond.
    pub async fn rotate(&self, file: Option<&str>) -> Result<Vec<String>, RotateError> {
        let unavailable = |e: NoCollector| RotateError::Unavailable(e.0);
        let channel = self.connect.collector().await.map_err(unavailable)?;
        let rotate = wire::Rotate { file: file.unwrap_or_default().to_owned() };
        let mut client = AccountingCollectorClient::new(channel);
        let answer = timeout(ROTATE_TIMEOUT, client.rotate(rotate)).await;
        let timed_out = || Err(Status::deadline_exceeded("the collector does not answer"));
        match answer.unwrap_or_else(|_| timed_out()) {
            Ok(rotated) => Ok(rotated.into_inner().files),
            Err(status) if status.code() == Code::NotFound => {
                Err(RotateError::Unknown(status.message().to_owned()))
            }
            Err(status) => Err(RotateError::Unavailable(status.message().to_owned())),
        }
    }

    /// The high-water mark of each partition: the position of its last row that this replica has
    /// applied.
    #[must_use]
    pub fn marks(&self) -> BTreeMap<GroupId, OutboxPosition> {
        self.shared.applied_state().marks.into_iter().collect()
    }

    /// Returns the current accounting status of this node.
    pub async fn status(&self) -> AccountingStatus {
        let mut waiting_rows = 0;
        for group in self.outbox.led() {
            let collected = self.progress.lock().collected(group);
            waiting_rows += self.outbox.rows(group, collected, MAX_COUNTED_ROWS).await.len();
        }
        let state = self.shared.applied_state();
        let progress = self.progress.lock();
        AccountingStatus {
            is_collector: self.propose.leads(GroupId::ACCOUNTING).is_some(),
            lags: progress.lags.clone(),
            waiting_rows,
            applied: state.applied,
            applied_at: (state.applied > 0).then_some(state.now),
            files: state.files,
            posts: self.webhooks.stats(),
            error: self.shared.error().or_else(|| progress.error.clone()),
        }
    }

    /// The statistics of the webhooks that this node posts to, by configured path. Unlike
    /// [`Self::status`], this does not read the store.
    #[must_use]
    pub fn webhook_stats(&self) -> HashMap<String, WebhookStats> {
        self.webhooks.stats()
    }

    /// Why this node cannot write its files. Unlike [`Self::status`], this does not read the store.
    #[must_use]
    pub fn write_error(&self) -> Option<String> {
        self.shared.error()
    }

    /// The pipes, if this node is the collector. `node` is not set.
    #[must_use]
    pub fn pipes(&self) -> Vec<convoy_proto::admin::AcctPipe> {
        self.pipes.status()
    }

    /// Searches this node's accounting files for rows about a message. The bytes read and the rows
    /// returned are limited.
    pub async fn find(&self, id: MessageId) -> SearchResult {
        let _one_at_a_time = self.searching.lock().await;
        let layout = self.shared.applied_state().layout;
        let files = layout.files.iter().filter(|file| !file.path.is_empty());
        let series = files.map(|file| Series {
            naming: Naming::new(&self.base, &file.path),
            moved_to: (!file.move_to.is_empty()).then(|| self.base.join(&file.move_to)),
        });
        let series: Vec<Series> = series.collect();
        let searching = tokio::task::spawn_blocking(move || search::search(&series, id));
        searching.await.unwrap_or_default()
    }

    /// Waits until all rows of the partitions that this node leads have been written to the files.
    /// The caller is responsible for a timeout.
    pub async fn drain(&self) {
        let mut poll = interval(DRAIN_POLL);
        poll.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            poll.tick().await;
            self.progress.lock().is_awaited = true;
            self.outbox.hurry();
            let mut waiting = false;
            for group in self.outbox.led() {
                let start = OutboxPosition::default();
                waiting |= !self.outbox.rows(group, start, 1).await.is_empty();
            }
            if !waiting {
                return;
            }
        }
    }

    /// The error that currently prevents this node from writing its files, if any. If the leader of
    /// the accounting group has such an error, it blocks the rows of all nodes, so another replica
    /// should lead.
    #[must_use]
    pub fn hindrance(&self) -> Option<String> {
        self.shared.error()
    }

    /// Stops streams, tasks and pipes, and aborts any retries of failed file writes.
    pub async fn stop(&self) {
        self.shared.stop();
        self.stopping.send_replace(true);
        let tasks = std::mem::take(&mut *self.tasks.lock());
        for task in tasks {
            // A panic is ignored: that task has stopped as well.
            let _ = task.await;
        }
    }
}

/// Asks the node at the other end of `channel` for the error that prevents it from writing its
/// accounting files, if any.
///
/// # Errors
///
/// Fails if the node does not respond.
pub async fn remote_write_error(channel: Channel) -> Result<Option<String>, String> {
    let mut client = AccountingCollectorClient::new(channel);
    match client.hindrance(wire::HindranceRequest {}).await {
        Ok(reply) => Ok(Some(reply.into_inner().reason).filter(|reason| !reason.is_empty())),
        Err(status) => Err(status.message().to_owned()),
    }
}

/// Returns a layout source that rebuilds the layout of the accounting files only when the
/// configuration or the need of webhooks has changed.
fn layout_source(
    config: Arc<ArcSwap<Config>>,
    waits_since: impl Fn() -> Option<Timestamp> + Send + Sync + 'static,
) -> LayoutSource {
    let known = Mutex::new(None::<(Arc<Config>, Duration, Arc<wire::Layout>)>);
    Arc::new(move || {
        let config = config.load_full();
        let needed = layout::needed_history(waits_since(), Timestamp::now());
        let mut known = known.lock();
        if let Some((known_config, known_need, layout)) = &*known
            && Arc::ptr_eq(known_config, &config)
            && *known_need == needed
        {
            return Arc::clone(layout);
        }
        let mut layout = layout::describe(&config.acct_files);
        layout.event_stream = config.event_stream.as_ref().map(layout::describe_event_stream);
        let history = |it| layout::describe_history(it, &config.server.spool, needed);
        layout.history = config.history.as_ref().map(history);
        layout.outcome_days = config.report_days;
        Arc::clone(&known.insert((config, needed, Arc::new(layout))).2)
    })
}

#[cfg(test)]
mod tests;
