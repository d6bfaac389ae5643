//! A node's queue: all Raft groups on one store, with their startup, shutdown and proposal routing.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use convoy_base::id::{GroupId, NodeId};
use convoy_base::serial::Mutex;
use convoy_base::{clock, resources};
use convoy_state::api::Peers;
use convoy_state::command::Draft;
use convoy_state::damage::DamageLog;
use convoy_state::floating::FloatingAddresses;
use convoy_state::format::{Feature, formats};
use convoy_state::health::MachineHealth;
use convoy_state::lane::Lane;
use convoy_state::machine::{MachineError, StateMachine};
use convoy_state::meta::apply::MetaView;
use convoy_state::model::Pressure;
use convoy_state::partition::index::Index;
use convoy_state::partition::recent_cache::RecentCache;
use futures_util::future::join_all;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinHandle;

use crate::api::history::HistoryAccess;
use crate::api::meta::{self, addresses};
use crate::api::submit::InDoubtIds;
use crate::api::tenant_ledgers::Ledgers;
use crate::api::tenants;
use crate::db::database::{Database, Sizes};
use crate::db::reader::Reader;
use crate::db::suspects::Suspects;
use crate::db::threads::Threads;
use crate::db::{FatalHook, StoreError};
use crate::forward::affinity::OptionalAffinity;
use crate::forward::leader_cache::{self, LeaderCache};
use crate::maintenance::disk_space::DiskBudget;
use crate::maintenance::{
    disk_stall, housekeeping, log_purge, pressure, reclaim, replay_limit, replica_gc,
    suppression_expiry,
};
use crate::open::{LAYOUT, Opened, open_store};
use crate::proposer::{AckWhen, ProposalFailure, ProposalReceipt, Proposer};
use crate::raft::group::{Group, GroupDeps, Timing};
use crate::raft::heartbeat::HeartbeatBatcher;
use crate::raft::progress::{self, Progress};
use crate::raft::ticks;
use crate::repair::{bodies, rebuild, scrub};
use crate::sharing::base_cache::BaseCache;
use crate::sharing::bases::RecentTexts;

/// The number of CPU cores that it takes to saturate one partition with new messages.
const CORES_PER_PARTITION: usize = 4;
/// The maximum number of large bodies stored into one group concurrently. If the chunks of all
/// bodies were interleaved, no body would be complete until nearly all were. Each would then stay
/// in the store too long to be deleted before the write buffer is flushed.
const MAX_CONCURRENT_LARGE_BODIES: usize = 2;
/// How long startup may take to recover the previously committed entries.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// At shutdown, a quorum that has been silent for longer than this is considered lost.
const QUORUM_SILENCE: Duration = Duration::from_secs(1);
/// How long shutdown waits for pending proposals.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a command waits for a leader, at the default election timeout.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval at which a waiting command checks for a leader.
const LEADER_POLL: Duration = Duration::from_millis(20);

/// The options for opening a queue.
pub struct QueueOptions {
    /// The database directory; created if it is missing.
    pub dir: PathBuf,
    /// The id of this node. A directory belongs to one node permanently.
    pub node: NodeId,
    /// The connections to other nodes.
    pub peers: Arc<dyn Peers>,
    /// Whether this node may bootstrap its own cluster. A node that joins a cluster must not.
    pub founder: bool,
    /// The number of partitions of a new database. An existing database keeps its number.
    pub partitions: u32,
    /// The state machine of the accounting group (group 1).
    pub accounting: Box<dyn StateMachine>,
    /// Memory that the database may use.
    pub sizes: Sizes,
    /// Raft's heartbeat and election timing.
    pub timing: Timing,
    /// How long a submission waits for its commit before it fails with an unknown outcome.
    pub commit_timeout: Duration,
    /// The free space below which no messages are accepted.
    pub min_free_bytes: u64,
    /// The number of queued recipients at which no more messages are accepted; `None` for no limit.
    pub max_recipients: Option<u64>,
    /// Called once when the node must stop.
    pub fatal: FatalHook,
}

/// Why the queue could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum QueueError {
    /// The database failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The state of a group cannot be used.
    #[error(transparent)]
    State(#[from] MachineError),
    /// Another process has the store open.
    #[error("another mtad is running on it")]
    InUse,
    /// The directory belongs to another node.
    #[error("the queue in {dir} belongs to node {owner}, not to {node}")]
    WrongNode {
        /// The store's directory.
        dir: PathBuf,
        /// The node that owns the directory.
        owner: NodeId,
        /// The node that tried to open it.
        node: NodeId,
    },
    /// The database was written by a version that this one does not understand.
    #[error(
        "the database in {dir} has layout {found}, and mtad {} reads layout {LAYOUT}: another \
         version wrote it; install that one here",
        convoy_base::version()
    )]
    WrongLayout {
        /// The store's directory.
        dir: PathBuf,
        /// The layout version found.
        found: u32,
    },
    /// The directory or a thread could not be created.
    #[error("{context}: {source}")]
    Io {
        /// The operation that failed.
        context: String,
        /// The system's error.
        source: std::io::Error,
    },
    /// A Raft group failed to start.
    #[error("{0}")]
    Group(String),
}

impl QueueError {
    /// Converts an error from opening the store.
    pub(crate) fn opening(error: StoreError) -> Self {
        match error {
            StoreError::Busy => Self::InUse,
            // An older version does not lock the store's directory, so its use of the store shows
            // only as a failure to take RocksDB's own lock.
            StoreError::Database { message, .. } if message.contains("While lock file") => {
                Self::InUse
            }
            other => other.into(),
        }
    }
}

/// The local replica of a group, with its proposer.
pub(crate) struct LocalReplica {
    pub group: Arc<Group>,
    pub proposer: Proposer,
    /// Limits the number of large bodies that are stored concurrently.
    pub long_bodies: Semaphore,
    /// The epoch of the group's current state, for readers.
    pub epoch: Arc<AtomicU16>,
    /// All messages from log entries before this index are finished.
    pub open_from: AtomicU64,
}

/// A node's replicated queue. The methods of its interface traits may be called from any runtime.
pub struct Queue {
    pub(crate) members: Arc<BTreeMap<GroupId, LocalReplica>>,
    pub(crate) groups: Arc<BTreeMap<GroupId, Arc<Group>>>,
    pub(crate) peers: Arc<dyn Peers>,
    pub(crate) health: Arc<MachineHealth>,
    pub(crate) floating: Arc<FloatingAddresses>,
    pub(crate) index: Arc<Index>,
    pub(crate) fresh: Arc<RecentCache>,
    /// The texts against which new bodies are encoded.
    pub(crate) texts: Arc<RecentTexts>,
    pub(crate) base_cache: Arc<BaseCache>,
    pub(crate) reader: Reader,
    /// For reads that need only memory. It is weak, so that shutdown closes the database.
    pub(crate) database: Weak<Database>,
    pub(crate) meta: MetaView,
    pub(crate) leaders: LeaderCache,
    pub(crate) affinity: OptionalAffinity,
    pub(crate) history: OnceLock<HistoryAccess>,
    pub(crate) progress: Progress,
    pub(crate) node: NodeId,
    pub(crate) pressure: watch::Receiver<Pressure>,
    pub(crate) room: Arc<DiskBudget>,
    pub(crate) uncertain: Arc<InDoubtIds>,
    pub(crate) ledgers: Ledgers,
    commit_timeout: Duration,
    /// The number of partitions that receive new messages concurrently.
    pub(crate) concurrent_partitions: u64,
    /// The lanes whose mail queues up for this node's signers.
    pub(crate) signing_backlogs: Mutex<BTreeSet<Lane>>,
    pub(crate) stopping: AtomicBool,
    pub(crate) fatal: FatalHook,
    pub(crate) faults: bodies::Faults,
    damage: DamageLog,
    pub(crate) suspects: Arc<Suspects>,
    /// The directory of the store.
    pub(crate) dir: PathBuf,
    pub(crate) log_bytes: u64,
    threads: Arc<Threads>,
    housekeeping: Mutex<Vec<JoinHandle<()>>>,
}

impl Queue {
    /// Opens the queue and waits until it has recovered and leads the groups of which it is the
    /// only voter. Must be called on the multi-thread runtime, where Raft will run.
    pub async fn open(options: QueueOptions) -> Result<Arc<Self>, QueueError> {
        Self::open_reporting(options, DamageLog::default()).await
    }

    /// The damaged files that this node has found.
    #[must_use]
    pub const fn damage(&self) -> &DamageLog {
        &self.damage
    }

    /// Like [`Self::open`], and reports damage to `damage`.
    pub async fn open_reporting(
        options: QueueOptions,
        damage: DamageLog,
    ) -> Result<Arc<Self>, QueueError> {
        let (node, timing, commit_timeout) = (options.node, options.timing, options.commit_timeout);
        let dir = options.dir.clone();
        let room = Arc::new(DiskBudget::new(options.min_free_bytes, options.max_recipients));
        let log_bytes = options.sizes.log_bytes;
        let (peers, founder) = (options.peers.clone(), options.founder);
        let mut opened = tokio::task::spawn_blocking(move || open_store(options, &damage))
            .await
            .map_err(|e| QueueError::Group(e.to_string()))??;
        let health = Arc::<MachineHealth>::default();
        let (members, alone) =
            start_groups(&mut opened, node, timing, &peers, founder, &health).await?;
        let groups = members.iter().map(|(id, member)| (*id, member.group.clone())).collect();
        let cores = resources::cores();
        let (pressure_tx, pressure) = watch::channel(Pressure::Normal);
        let queue = Arc::new(Self {
            members: Arc::new(members),
            groups: Arc::new(groups),
            peers,
            health,
            floating: Arc::default(),
            index: opened.index,
            fresh: opened.fresh,
            texts: Arc::default(),
            base_cache: Arc::default(),
            reader: opened.reader,
            database: Arc::downgrade(&opened.database),
            meta: opened.meta,
            leaders: LeaderCache::default(),
            affinity: OptionalAffinity::new(),
            history: OnceLock::new(),
            progress: Progress::default(),
            node,
            pressure,
            room,
            uncertain: Arc::default(),
            ledgers: Ledgers::default(),
            commit_timeout,
            concurrent_partitions: cores.div_ceil(CORES_PER_PARTITION) as u64,
            signing_backlogs: Mutex::default(),
            stopping: AtomicBool::new(false),
            fatal: opened.fatal,
            faults: bodies::Faults::default(),
            damage: opened.database.damage.clone(),
            suspects: Arc::clone(&opened.database.suspects),
            dir,
            log_bytes,
            threads: opened.threads,
            housekeeping: Mutex::default(),
        });
        queue.lead(&alone).await?;
        let watching = pressure::spawn(&queue, pressure_tx).await;
        queue.spawn_background_tasks(watching, timing);
        Ok(queue)
    }

    /// Starts the background tasks, which run until the queue stops.
    fn spawn_background_tasks(self: &Arc<Self>, watching: JoinHandle<()>, timing: Timing) {
        *self.housekeeping.lock() = vec![
            watching,
            housekeeping::expire(Arc::downgrade(self)),
            log_purge::spawn(Arc::downgrade(self), self.threads.committer.grown()),
            reclaim::spawn(Arc::downgrade(self)),
            disk_stall::spawn(self),
            replay_limit::spawn(self.reader.clone()),
            meta::follow_addresses(self),
            ticks::spawn(Arc::clone(&self.groups), timing),
            leader_cache::spawn(self),
            tenants::spawn(self),
            replica_gc::spawn(self),
            suppression_expiry::spawn(Arc::downgrade(self)),
            tokio::spawn(progress::sample(Arc::downgrade(self))),
            bodies::spawn(self),
            rebuild::spawn(self),
            scrub::spawn(self),
            scrub::spawn_checkpoints(self.reader.clone()),
        ];
    }

    /// Waits until this node leads the groups whose only voter it is.
    async fn lead(&self, alone: &[Arc<Group>]) -> Result<(), QueueError> {
        let led = async {
            while !alone.iter().all(|group| self.index.term(group.id()).is_some()) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(RECOVERY_TIMEOUT, led)
            .await
            .map_err(|_| QueueError::Group("no leader was elected".to_owned()))
    }

    /// Shuts the queue down: answers pending submissions, then stops Raft and the store. The
    /// database is closed afterwards.
    pub async fn shutdown(&self) {
        if self.stopping.swap(true, Ordering::AcqRel) {
            return;
        }
        for task in self.housekeeping.lock().drain(..) {
            task.abort();
        }
        // Do not wait for groups without a quorum: their proposals would never complete.
        let has_quorum =
            |member: &&LocalReplica| member.group.figures().is_at_work(self.node, QUORUM_SILENCE);
        let waited_for = self.members.values().filter(has_quorum);
        let drained = join_all(waited_for.map(|member| member.proposer.stop()));
        if tokio::time::timeout(DRAIN_TIMEOUT, drained).await.is_err() {
            tracing::warn!(
                "timed out waiting for pending commands at shutdown, some were not answered"
            );
        }
        for (id, member) in self.members.iter() {
            member.group.stop().await;
            self.index.lost(*id);
        }
        self.threads.stop(&self.reader).await;
    }

    /// How long a submission may take in all.
    pub(crate) fn commit_timeout(&self) -> Duration {
        self.peers.failover_timeout(self.commit_timeout)
    }

    /// Proposes a command to its group's leader, forwarding it if necessary, and waits for the
    /// result. A command that is restricted to a term is never forwarded.
    pub(crate) async fn propose(
        &self,
        group: GroupId,
        draft: Draft,
        when: AckWhen,
    ) -> Result<ProposalReceipt, ProposalFailure> {
        if !self.may_store_stamps(LEADER_TIMEOUT).await {
            return Err(ProposalFailure::NotLeader);
        }
        if draft.term.is_some() {
            // A session that waits for its result holds a connection, which counts against limits
            // that the new leader needs.
            let result = pin!(self.propose_here(group, draft, when));
            return self.unless_stepped_down(group, result).await;
        }
        // The future is boxed so that the commit of a delivery result does not have its size.
        Box::pin(self.propose_anywhere(group, draft, when)).await
    }

    async fn propose_anywhere(
        &self,
        group: GroupId,
        draft: Draft,
        mut when: AckWhen,
    ) -> Result<ProposalReceipt, ProposalFailure> {
        let until = clock::monotonic() + self.peers.failover_timeout(LEADER_TIMEOUT);
        loop {
            let result = self.propose_once(group, &draft, when).await;
            let again = match result {
                Err(ProposalFailure::NotLeader) => true,
                // The first attempt may have been committed; only the state machine can tell which
                // attempt took effect.
                Err(ProposalFailure::Unknown) => draft.is_repeatable(),
                Ok(_)
                | Err(
                    ProposalFailure::Busy | ProposalFailure::Stopping | ProposalFailure::TooLarge,
                ) => false,
            };
            if !again || clock::monotonic() >= until {
                return result;
            }
            if result == Err(ProposalFailure::Unknown) {
                when = AckWhen::Applied;
            }
            tokio::time::sleep(LEADER_POLL).await;
        }
    }

    async fn propose_once(
        &self,
        group: GroupId,
        draft: &Draft,
        when: AckWhen,
    ) -> Result<ProposalReceipt, ProposalFailure> {
        match self.leader_of(group) {
            Some(node) if node != self.node && !self.stopping.load(Ordering::Acquire) => {
                self.propose_at(node, group, draft, when).await
            }
            Some(_) | None => {
                let result = pin!(self.propose_here(group, draft.clone(), when));
                self.unless_stepped_down(group, result).await
            }
        }
    }

    async fn propose_here(
        &self,
        group: GroupId,
        draft: Draft,
        when: AckWhen,
    ) -> Result<ProposalReceipt, ProposalFailure> {
        if self.stopping.load(Ordering::Acquire) {
            return Err(ProposalFailure::Stopping);
        }
        let member = self.members.get(&group).ok_or(ProposalFailure::NotLeader)?;
        member.proposer.propose(draft, when).await
    }

    /// The format in which commands are currently encoded.
    pub(crate) fn format(&self) -> u32 {
        formats().to_write(self.meta.cluster.borrow().level)
    }

    /// Whether the format in which commands are currently encoded has `feature`.
    pub(crate) fn supports(&self, feature: Feature) -> bool {
        feature.is_enabled_at(self.format())
    }

    /// Reports a store failure encountered by a read as fatal, unless the queue is stopping, and
    /// returns a default value.
    pub(crate) fn read_failed<T: Default>(&self, error: &MachineError) -> T {
        if !self.stopping.load(Ordering::Acquire) {
            self.fatal.report(&error.to_string());
        }
        T::default()
    }
}

/// Starts Raft and a proposer for each group of a store. Also returns the groups of which this node
/// is the only voter, once they have recovered.
async fn start_groups(
    opened: &mut Opened,
    node: NodeId,
    timing: Timing,
    peers: &Arc<dyn Peers>,
    founder: bool,
    health: &MachineHealth,
) -> Result<(BTreeMap<GroupId, LocalReplica>, Vec<Arc<Group>>), QueueError> {
    peers.learn(&addresses(&opened.meta.cluster.borrow()));
    let beats = HeartbeatBatcher::new(peers.clone());
    let (mut members, mut alone) = (BTreeMap::new(), Vec::new());
    for (id, log, applier) in std::mem::take(&mut opened.groups) {
        let parts = GroupDeps {
            group: id,
            node,
            timing,
            log,
            applier: applier.clone(),
            reader: opened.reader.clone(),
            database: opened.database.clone(),
            peers: peers.clone(),
            beats: beats.clone(),
            index: opened.index.clone(),
            fatal: opened.fatal.clone(),
        };
        let group = Group::start(parts).await.map_err(QueueError::Group)?;
        if group.begin(founder).await.map_err(QueueError::Group)? {
            alone.push(group.clone());
        }
        let level = opened.meta.cluster.clone();
        let proposer = Proposer::start(group.clone(), level, health.watchdog());
        let (epoch, open_from) = (applier.epoch(), AtomicU64::default());
        let long_bodies = Semaphore::new(MAX_CONCURRENT_LARGE_BODIES);
        members.insert(id, LocalReplica { group, proposer, long_bodies, epoch, open_from });
    }
    // Do not wait for the accounting group: unwritable accounting files must block only
    // accounting.
    alone.retain(|group| group.id() != GroupId::ACCOUNTING);
    for group in &alone {
        group.recovered(RECOVERY_TIMEOUT).await.map_err(QueueError::Group)?;
    }
    Ok((members, alone))
}
