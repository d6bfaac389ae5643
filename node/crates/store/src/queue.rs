//! A node's queue: all Raft groups on one store, and the state that its operations share.

pub(crate) mod disk_space;
pub(crate) mod in_doubt;
pub(crate) mod leaders;
pub(crate) mod ledgers;
pub(crate) mod node_health;
pub(crate) mod recent_rates;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use convoy_base::clock::{self, Instant, Timestamp};
use convoy_base::fair_share::Pool;
use convoy_base::id::{GroupId, NodeId};
use convoy_base::serial::Mutex;
use convoy_state::api::{Departures, Peers};
use convoy_state::damage::DamageLog;
use convoy_state::floating::FloatingAddresses;
use convoy_state::format::formats;
use convoy_state::health::MachineHealth;
use convoy_state::history::DeliveryLookup;
use convoy_state::lane::Lane;
use convoy_state::machine::MachineError;
use convoy_state::meta::apply::MetaView;
use convoy_state::model::Pressure;
use convoy_state::partition::index::Index;
use convoy_state::partition::recent_cache::RecentCache;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinHandle;

use self::disk_space::DiskBudget;
use self::in_doubt::InDoubtIds;
use self::leaders::LeaderCache;
use self::ledgers::Ledgers;
use self::node_health::NodeHealth;
use self::recent_rates::RecentRates;
use crate::db::FatalHook;
use crate::db::database::Database;
use crate::db::reader::Reader;
use crate::db::suspects::{Faults, Suspects};
use crate::db::threads::Threads;
use crate::proposer::Proposer;
use crate::raft::group::Group;
use crate::raft::progress::Progress;
use crate::sharing::base_cache::BaseCache;
use crate::sharing::bases::RecentTexts;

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
    /// Unset until [`Queue::enable_affinity`] is called.
    pub(crate) affinity: OnceLock<Affinity>,
    pub(crate) history: OnceLock<HistoryAccess>,
    pub(crate) progress: Progress,
    pub(crate) node: NodeId,
    pub(crate) pressure: watch::Receiver<Pressure>,
    pub(crate) room: Arc<DiskBudget>,
    pub(crate) uncertain: Arc<InDoubtIds>,
    pub(crate) ledgers: Ledgers,
    pub(crate) commit_timeout: Duration,
    /// The number of partitions that receive new messages concurrently.
    pub(crate) concurrent_partitions: u64,
    /// The lanes whose mail queues up for this node's signers.
    pub(crate) signing_backlogs: Mutex<BTreeSet<Lane>>,
    pub(crate) stopping: AtomicBool,
    pub(crate) fatal: FatalHook,
    pub(crate) faults: Faults,
    pub(crate) damage: DamageLog,
    pub(crate) suspects: Arc<Suspects>,
    /// The directory of the store.
    pub(crate) dir: PathBuf,
    pub(crate) log_bytes: u64,
    pub(crate) threads: Arc<Threads>,
    pub(crate) housekeeping: Mutex<Vec<JoinHandle<()>>>,
}

impl Queue {
    /// The damaged files that this node has found.
    #[must_use]
    pub const fn damage(&self) -> &DamageLog {
        &self.damage
    }

    /// How long a submission may take in all.
    pub(crate) fn commit_timeout(&self) -> Duration {
        self.peers.failover_timeout(self.commit_timeout)
    }

    /// The format in which commands are currently encoded.
    pub(crate) fn format(&self) -> u32 {
        formats().to_write(self.meta.cluster.borrow().level)
    }

    /// Reports a store failure encountered by a read as fatal, unless the queue is stopping, and
    /// returns a default value.
    pub(crate) fn read_failed<T: Default>(&self, error: &MachineError) -> T {
        if !self.stopping.load(Ordering::Acquire) {
            self.fatal.report(&error.to_string());
        }
        T::default()
    }

    /// The time in each node's latest heartbeat or reply to one, and when that arrived.
    #[must_use]
    pub fn heartbeat_times(&self) -> BTreeMap<NodeId, (Timestamp, Instant)> {
        let meta = self.groups.get(&GroupId::META);
        meta.map(|group| group.clocks().0.lock().clone()).unwrap_or_default()
    }

    /// Whether a command that was just built may be proposed. A joining node is exempt, because it
    /// may have to announce its address before it can compare clocks.
    pub(crate) async fn may_store_stamps(&self, timeout: Duration) -> bool {
        let is_member = || self.meta.cluster.borrow().members.contains_key(&self.node);
        clock::is_confirmed() || !is_member() || Box::pin(clock::confirms_stamps(timeout)).await
    }
}

/// Set by [`Queue::enable_history`].
pub(crate) struct HistoryAccess {
    pub(crate) is_configured: Box<dyn Fn() -> bool + Send + Sync>,
    /// One search runs at a time, so that the other reader threads stay free for delivery.
    /// Tenants take turns.
    pub(crate) searches: Pool,
    /// Reports can take seconds, so they have their own turns.
    pub(crate) reports: Pool,
    /// Lookups of earlier deliveries also run one at a time, but do not wait for searches.
    pub(crate) deliveries: Arc<tokio::sync::Mutex<DeliveryLookup>>,
}

/// What this node knows in order to apply domain affinity.
pub(crate) struct Affinity {
    pub(crate) departures: Arc<dyn Departures>,
    pub(crate) rates: Mutex<RecentRates>,
    pub(crate) health: Mutex<NodeHealth>,
    pub(crate) is_low_on_memory: OnceLock<Box<dyn Fn() -> bool + Send + Sync>>,
}
