//! Opening the store: the database, and each group's log and state, before Raft is started on them.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use convoy_base::id::{GroupId, NodeId};
use convoy_proto::storage as proto;
use convoy_state::api::Peers;
use convoy_state::damage::DamageLog;
use convoy_state::machine::{MachineError, StateMachine};
use convoy_state::meta::apply::{MetaMachine, MetaView};
use convoy_state::partition::apply::machine::PartitionMachine;
use convoy_state::partition::index::Index;
use convoy_state::partition::recent_cache::RecentCache;
use prost::Message;

use crate::db::applier::Applier;
use crate::db::committer::CommitterThread;
use crate::db::database::{Database, Family, Sizes};
use crate::db::integrity::finding::{Finding, REBUILD};
use crate::db::log::GroupLog;
use crate::db::reader::Reader;
use crate::db::threads::Threads;
use crate::db::{FatalHook, StoreError, keys};
use crate::raft::group::Timing;

/// The database layout version that this binary reads and writes. The contents of rows are
/// versioned separately, by format.
pub(crate) const LAYOUT: u32 = 1;
/// The number of reader threads. Reports occupy up to three, and searches one.
const READERS: usize = 7;

/// The components of an opened store, before Raft is started on it.
pub(crate) struct Opened {
    pub(crate) database: Arc<Database>,
    pub(crate) threads: Arc<Threads>,
    pub(crate) reader: Reader,
    pub(crate) index: Arc<Index>,
    pub(crate) fresh: Arc<RecentCache>,
    pub(crate) meta: MetaView,
    pub(crate) groups: Vec<(GroupId, Arc<GroupLog>, Applier)>,
    pub(crate) fatal: FatalHook,
}

pub(crate) fn open_store(options: QueueOptions, damage: &DamageLog) -> Result<Opened, QueueError> {
    let dir = &options.dir;
    let io = |what: &str| {
        let context = format!("{what} {}", dir.display());
        move |source| QueueError::Io { context, source }
    };
    convoy_state::durable::create_directory(dir, 0o777).map_err(io("making"))?;
    let rebuild = Finding::read(dir, REBUILD);
    if let Some(Finding { kind, path, problem }) = &rebuild {
        damage.found(*kind, path, problem);
    }
    let database =
        Database::open_reporting(dir, &options.sizes, damage).map_err(QueueError::opening)?;
    let database = Arc::new(database);
    let partitions = identity(&database, dir, options.node, options.partitions)?;
    let fatal = options.fatal;
    let (committer_thread, committer) = CommitterThread::start(database.clone(), fatal.clone())
        .map_err(io("starting the committer of"))?;
    let (readers, reader) =
        Reader::start(&database, READERS).map_err(io("starting the readers of"))?;
    let (index, fresh) = (Arc::<Index>::default(), Arc::<RecentCache>::default());
    let (machine, meta) = MetaMachine::new();
    let mut machines: Vec<(GroupId, Box<dyn StateMachine>)> =
        vec![(GroupId::META, Box::new(machine)), (GroupId::ACCOUNTING, options.accounting)];
    for number in 0..partitions {
        let group = GroupId::partition(number);
        machines
            .push((group, Box::new(PartitionMachine::new(group, index.clone(), fresh.clone()))));
    }
    let tail = options.sizes.tail_bytes;
    let open = |(group, machine): (GroupId, Box<dyn StateMachine>)| {
        let (committer, reader) = (committer.clone(), reader.clone());
        let log = Arc::new(GroupLog::open(group, &database, committer, reader, tail)?);
        if rebuild.is_some() {
            log.begin_rejoining();
        }
        let (thread, applier) =
            Applier::start(group, database.clone(), machine, log.clone(), fatal.clone())?;
        Ok::<_, QueueError>((thread, (group, log, applier)))
    };
    // Open the groups in parallel: each state machine reads its whole state, which is slow after a
    // busy day.
    let opened: Vec<_> = thread::scope(|scope| {
        let open = &open;
        let threads: Vec<_> =
            machines.into_iter().map(|machine| scope.spawn(move || open(machine))).collect();
        threads.into_iter().map(|opening| opening.join()).collect()
    });
    let (mut appliers, mut groups) = (Vec::new(), Vec::new());
    for opened in opened {
        let (thread, group) = opened.unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        appliers.push(thread);
        groups.push(group);
    }
    let threads = Arc::new(Threads { committer: committer_thread, appliers, readers });
    Ok(Opened { database, threads, reader, index, fresh, meta, groups, fatal })
}

/// Checks the database's owner and layout, recording them if it is new, and returns the number of
/// partitions.
fn identity(
    database: &Database,
    dir: &Path,
    node: NodeId,
    partitions: u32,
) -> Result<u32, QueueError> {
    let found: Option<proto::Identity> = database.message(Family::Meta, keys::IDENTITY)?;
    let Some(found) = found else {
        let partitions = partitions.max(1);
        let new = proto::Identity { node_id: node.0, partitions, format: LAYOUT };
        let mut batch = database.batch();
        batch.put(Family::Meta, keys::IDENTITY, &new.encode_to_vec());
        database.write(batch, true)?;
        return Ok(partitions);
    };
    let dir = dir.to_owned();
    if found.format != LAYOUT {
        return Err(QueueError::WrongLayout { dir, found: found.format });
    }
    if found.node_id != node.0 {
        return Err(QueueError::WrongNode { dir, owner: NodeId(found.node_id), node });
    }
    if found.partitions != partitions {
        tracing::warn!(
            "the queue was created with {} partitions and keeps them; the configured number of \
             {} is ignored",
            found.partitions,
            partitions
        );
    }
    Ok(found.partitions)
}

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
