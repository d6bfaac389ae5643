//! The queue of a node: all groups over one store, behind the doors of `door`.

use std::collections::BTreeMap;
use std::num::NonZero;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use convoy_base::clock;
use convoy_base::id::{GroupId, NodeId};
use convoy_state::api::Peers;
use convoy_state::command::Draft;
use convoy_state::damage::DamageLog;
use convoy_state::format::FORMATS;
use convoy_state::machine::{Machine, MachineError};
use convoy_state::meta::apply::MetaView;
use convoy_state::model::Pressure;
use convoy_state::partition::index::Index;
use convoy_state::partition::recent_cache::Fresh;
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinHandle;

use crate::api::meta::{self, addresses};
use crate::api::submit::Uncertain;
use crate::db::database::Sizes;
use crate::db::reader::Reader;
use crate::db::suspects::Suspects;
use crate::db::threads::Threads;
use crate::db::{FatalHook, StoreError};
use crate::forward::leader_cache::{self, Leaders};
use crate::maintenance::disk_space::Room;
use crate::maintenance::{housekeeping, replica_gc};
use crate::open::{LAYOUT, open_store};
use crate::proposer::{Failure, Proposer, Told, When};
use crate::raft::group::{Group, Parts, Timing};
use crate::raft::heartbeat::Beats;
use crate::raft::progress::{self, Progress};
use crate::raft::ticks;
use crate::repair::{bodies, rebuild, scrub};

/// So many cores keep one partition busy with new messages.
const CORES_PER_PARTITION: usize = 4;
/// Long bodies whose pieces go into one group at a time. If all took turns, each would be in the store
/// until all are complete, too long for its buffer.
const LONG_BODIES: usize = 2;
/// How long a start may take to find out what was committed before.
const RECOVERY: Duration = Duration::from_secs(60);
/// A majority that was not heard of for longer is gone.
const HEARD: Duration = Duration::from_secs(1);
/// How long a stop waits for what was proposed before.
const DRAIN: Duration = Duration::from_secs(10);
/// How long a command waits for a leader.
const LEADER_PATIENCE: Duration = Duration::from_secs(5);
/// Between looks who leads.
const LEADER_POLL: Duration = Duration::from_millis(20);

/// What a queue is made from.
pub struct QueueOptions {
    /// Where the database is; made if missing.
    pub dir: PathBuf,
    /// This node. A directory belongs to one node for ever.
    pub node: NodeId,
    /// The way to other nodes.
    pub peers: Arc<dyn Peers>,
    /// May begin a cluster of its own. A node that joins one must not.
    pub founder: bool,
    /// Partitions, when the database is new; afterwards the number is kept.
    pub partitions: u32,
    /// What group 1 applies.
    pub accounting: Box<dyn Machine>,
    /// Memory that the database may use.
    pub sizes: Sizes,
    /// How long members wait for each other.
    pub timing: Timing,
    /// Time after which a submission is answered without knowing whether it was committed.
    pub commit_timeout: Duration,
    /// Free space below which nothing is accepted.
    pub min_free_bytes: u64,
    /// Recipients in this store from which on nothing is accepted; none sets no limit.
    pub max_recipients: Option<u64>,
    /// Called once when the node must stop.
    pub fatal: FatalHook,
}

/// Why the queue did not open.
#[derive(Debug, thiserror::Error)]
pub enum QueueError {
    /// The database failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The state of a group cannot be used.
    #[error(transparent)]
    State(#[from] MachineError),
    /// Another process has it open.
    #[error("another mtad is running on it")]
    InUse,
    /// The directory is another node's.
    #[error("the queue in {dir} belongs to node {owner}, not to {node}")]
    WrongNode {
        /// The directory.
        dir: PathBuf,
        /// Whose it is.
        owner: NodeId,
        /// Who asked.
        node: NodeId,
    },
    /// The database was written by a version that this one does not understand.
    #[error(
        "the database in {dir} has layout {found}, and mtad {} reads layout {LAYOUT}: another \
         version wrote it; install that one here",
        convoy_base::VERSION
    )]
    WrongLayout {
        /// The directory.
        dir: PathBuf,
        /// Its layout.
        found: u32,
    },
    /// The directory or a thread could not be made.
    #[error("{context}: {source}")]
    Io {
        /// What was being done.
        context: String,
        /// The system's error.
        source: std::io::Error,
    },
    /// A group did not start.
    #[error("{0}")]
    Group(String),
}

impl QueueError {
    /// The error for a store that did not open.
    pub(crate) fn opening(error: StoreError) -> Self {
        match error {
            StoreError::Busy => Self::InUse,
            // An earlier version holds only RocksDB's own lock.
            StoreError::Database { message, .. } if message.contains("While lock file") => {
                Self::InUse
            }
            other => other.into(),
        }
    }
}

/// A group and the way into it.
pub(crate) struct Member {
    pub group: Arc<Group>,
    pub proposer: Proposer,
    /// Places for long bodies that are being stored.
    pub long_bodies: Semaphore,
    /// The epoch of its state, for readers.
    pub epoch: Arc<AtomicU16>,
    /// Messages that earlier entries brought are finished.
    pub open_from: AtomicU64,
}

/// The queue. Methods of its doors may be called from any runtime.
pub struct Queue {
    pub(crate) members: Arc<BTreeMap<GroupId, Member>>,
    pub(crate) groups: Arc<BTreeMap<GroupId, Arc<Group>>>,
    pub(crate) peers: Arc<dyn Peers>,
    pub(crate) index: Arc<Index>,
    pub(crate) fresh: Arc<Fresh>,
    pub(crate) reader: Reader,
    pub(crate) meta: MetaView,
    pub(crate) leaders: Leaders,
    pub(crate) progress: Progress,
    pub(crate) node: NodeId,
    pub(crate) pressure: watch::Receiver<Pressure>,
    pub(crate) room: Arc<Room>,
    pub(crate) uncertain: Arc<Uncertain>,
    pub(crate) commit_timeout: Duration,
    /// Partitions that take new messages at the same time.
    pub(crate) abreast: u64,
    pub(crate) stopping: AtomicBool,
    pub(crate) fatal: FatalHook,
    pub(crate) faults: bodies::Faults,
    damage: DamageLog,
    pub(crate) suspects: Arc<Suspects>,
    /// The directory of the store.
    pub(crate) dir: PathBuf,
    log_bytes: u64,
    threads: Arc<Threads>,
    housekeeping: Mutex<Vec<JoinHandle<()>>>,
}

impl Queue {
    /// Opens the queue and waits until it has recovered and leads what it can. Must be called on
    /// the multi-thread runtime, where Raft will run.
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
        let room = Arc::new(Room::new(options.min_free_bytes, options.max_recipients));
        let log_bytes = options.sizes.log_bytes;
        let (peers, founder) = (options.peers.clone(), options.founder);
        let opened = tokio::task::spawn_blocking(move || open_store(options, &damage))
            .await
            .map_err(|e| QueueError::Group(e.to_string()))??;
        peers.learn(&addresses(&opened.meta.cluster.borrow()));
        let beats = Beats::new(peers.clone());
        let mut members = BTreeMap::new();
        let (mut groups, mut alone) = (BTreeMap::new(), Vec::new());
        for (id, log, applier) in opened.groups {
            let parts = Parts {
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
            let proposer = Proposer::start(group.clone(), opened.meta.cluster.clone());
            groups.insert(id, group.clone());
            let (epoch, open_from) = (applier.epoch(), AtomicU64::default());
            let long_bodies = Semaphore::new(LONG_BODIES);
            members.insert(id, Member { group, proposer, long_bodies, epoch, open_from });
        }
        // Files that cannot be written hold accounting up, and nothing else.
        alone.retain(|group| group.id() != GroupId::ACCOUNTING);
        for group in &alone {
            group.recovered(RECOVERY).await.map_err(QueueError::Group)?;
        }
        let cores = thread::available_parallelism().map_or(1, NonZero::get);
        let (pressure_tx, pressure) = watch::channel(Pressure::Normal);
        let queue = Arc::new(Self {
            members: Arc::new(members),
            groups: Arc::new(groups),
            peers,
            index: opened.index,
            fresh: opened.fresh,
            reader: opened.reader,
            meta: opened.meta,
            leaders: Leaders::default(),
            progress: Progress::default(),
            node,
            pressure,
            room,
            uncertain: Arc::default(),
            commit_timeout,
            abreast: cores.div_ceil(CORES_PER_PARTITION) as u64,
            stopping: AtomicBool::new(false),
            fatal: opened.fatal,
            faults: bodies::Faults::default(),
            damage: opened.database.damage.clone(),
            suspects: Arc::clone(&opened.database.suspects),
            dir: dir.clone(),
            log_bytes,
            threads: opened.threads,
            housekeeping: Mutex::default(),
        });
        queue.lead(&alone).await?;
        let watching = housekeeping::watch_pressure(&queue, dir, pressure_tx);
        queue.keep_house(watching, timing);
        Ok(queue)
    }

    /// Begins what goes on beside all calls, until the queue stops.
    fn keep_house(self: &Arc<Self>, watching: JoinHandle<()>, timing: Timing) {
        *self.housekeeping.lock() = vec![
            watching,
            housekeeping::expire(Arc::downgrade(self)),
            housekeeping::bound_logs(Arc::downgrade(self), self.threads.committer.grown()),
            housekeeping::drop_finished(self.reader.clone()),
            meta::follow_addresses(self),
            ticks::keep(Arc::clone(&self.groups), timing),
            leader_cache::follow(self),
            replica_gc::follow(self),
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
        tokio::time::timeout(RECOVERY, led)
            .await
            .map_err(|_| QueueError::Group("no leader was elected".to_owned()))
    }

    /// Stops: what was submitted before is answered, then Raft and the store end. The database is
    /// closed afterwards.
    pub async fn shutdown(&self) {
        if self.stopping.swap(true, Ordering::AcqRel) {
            return;
        }
        for task in self.housekeeping.lock().drain(..) {
            task.abort();
        }
        // Without a majority nobody answers what was proposed.
        let at_work = |member: &&Member| member.group.figures().is_at_work(self.node, HEARD);
        let waited_for = self.members.values().filter(at_work);
        let drained = join_all(waited_for.map(|member| member.proposer.stop()));
        if tokio::time::timeout(DRAIN, drained).await.is_err() {
            tracing::warn!("Some commands were not answered when the queue stopped.");
        }
        for (id, member) in self.members.iter() {
            member.group.stop().await;
            self.index.lost(*id);
        }
        self.threads.stop(&self.reader).await;
    }

    /// Purges logs that take more than their share of the disk; on a full disk, all that they
    /// can do without.
    pub async fn bound_logs(&self) {
        let full = matches!(*self.pressure.borrow(), Pressure::DiskFull { .. });
        let log_bytes = if full { 0 } else { self.log_bytes };
        let share = log_bytes / self.members.len().max(1) as u64;
        let mut purges = Vec::new();
        for Member { group, .. } in self.members.values() {
            purges.extend(group.bound_log(share).await.map(|upto| group.bounded(upto)));
        }
        if let Err(error) = self.turn_buffer(join_all(purges)).await {
            tracing::warn!("More is written to the disk than need be: {error}.");
        }
        if let Err(error) = self.reader.read(|database| database.uncache_logs()).await {
            tracing::debug!("Write-ahead logs stay in memory: {error}.");
        }
        if full && let Err(error) = self.reader.read(|database| database.reclaim()).await {
            tracing::warn!("No room on the disk could be given back: {error}.");
        }
    }

    /// Ends the buffer of new bodies right after a purge, when few of them are needed. Were it left to get
    /// full, all that came since the last purge would be written a second time.
    async fn turn_buffer(&self, purged: impl Future) -> Result<(), StoreError> {
        if self.reader.read(|database| database.wants_turn()).await? {
            purged.await;
            self.reader.read(|database| database.turn()).await?;
        }
        Ok(())
    }

    /// Proposes a command to the leader of its group, wherever that is, and waits for its answer.
    /// A command with a term is for this node alone.
    pub(crate) async fn propose(
        &self,
        group: GroupId,
        draft: Draft,
        mut when: When,
    ) -> Result<Told, Failure> {
        if draft.term.is_some() {
            return self.propose_here(group, draft, when).await;
        }
        let until = clock::monotonic() + LEADER_PATIENCE;
        loop {
            let told = self.propose_once(group, &draft, when).await;
            let again = match told {
                Err(Failure::NotLeader) => true,
                // The first one may be committed: only the state knows which of the two counts.
                Err(Failure::Unknown) => draft.is_repeatable(),
                Ok(_) | Err(Failure::Busy | Failure::Stopping | Failure::TooLarge) => false,
            };
            if !again || clock::monotonic() >= until {
                return told;
            }
            if told == Err(Failure::Unknown) {
                when = When::Applied;
            }
            tokio::time::sleep(LEADER_POLL).await;
        }
    }

    async fn propose_once(
        &self,
        group: GroupId,
        draft: &Draft,
        when: When,
    ) -> Result<Told, Failure> {
        match self.leader_of(group) {
            Some(node) if node != self.node && !self.stopping.load(Ordering::Acquire) => {
                self.propose_at(node, group, draft, when).await
            }
            Some(_) | None => self.propose_here(group, draft.clone(), when).await,
        }
    }

    async fn propose_here(
        &self,
        group: GroupId,
        draft: Draft,
        when: When,
    ) -> Result<Told, Failure> {
        if self.stopping.load(Ordering::Acquire) {
            return Err(Failure::Stopping);
        }
        let member = self.members.get(&group).ok_or(Failure::NotLeader)?;
        member.proposer.propose(draft, when).await
    }

    /// In which format commands are made now.
    pub(crate) fn format(&self) -> u32 {
        FORMATS.to_write(self.meta.cluster.borrow().level)
    }

    /// Reports a failure of the store that a read met.
    pub(crate) fn read_failed<T: Default>(&self, error: &MachineError) -> T {
        if !self.stopping.load(Ordering::Acquire) {
            self.fatal.report(&error.to_string());
        }
        T::default()
    }
}
