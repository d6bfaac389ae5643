//! One Raft group: a wrapper around openraft for the rest of the queue.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use convoy_base::clock::{self, Instant, monotonic};
use convoy_base::id::{GroupId, NodeId};
use convoy_base::serial::Mutex;
use convoy_proto::storage as proto;
use convoy_state::api::Peers;
use convoy_state::command::Proposal;
use convoy_state::format::formats;
use convoy_state::machine::CommandResult;
use convoy_state::partition::index::Index;
use futures_util::Stream;
use openraft::alias::{OneshotReceiverOf, WatchReceiverOf};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, Fatal, InitializeError, RaftError};
use openraft::impls::{BasicNode, ProgressResponder};
use openraft::raft::{AppendEntriesRequest, ClientWriteResult};
use openraft::type_config::TypeConfigExt;
use openraft::{Config, Instant as _, Raft, RaftMetrics, SnapshotPolicy, WatchChangeHandle};
use parking_lot::RwLock;

pub use super::Timing;
use super::append_gate::AppendGate;
use super::clock_skew::PeerClocks;
use super::convert::{self, RaftLogId, log_id};
use super::heartbeat::HeartbeatBatcher;
use super::lease::Promise;
use super::log::LogAdapter;
use super::network::Factory;
use super::state_machine::{GroupRaft, StateAdapter};
use super::{AppData, TypeConfig, leadership, lease_offer, snapshot_recv};
use crate::compression;
use crate::db::applier::Applier;
use crate::db::database::Database;
use crate::db::entry::LogId;
use crate::db::log::GroupLog;
use crate::db::reader::Reader;
use crate::db::staging::Staged;
use crate::db::{FatalHook, StoreError};

/// The safety margin of the leader lease: a leader stops sending mail this long before another node
/// could be elected.
const LEASE_MARGIN: Duration = Duration::from_millis(200);

/// How long to wait for a snapshot to be built. A snapshot is only a view of the database and
/// copies nothing.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(1);

/// How long an incoming snapshot waits for the pending writes of its group.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
const APPEND_POLL: Duration = Duration::from_millis(10);

/// How long to wait for a purge to complete.
const PURGE_TIMEOUT: Duration = Duration::from_millis(100);

/// Why a proposal was not committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProposeError {
    /// This node is not the leader, or not in the required term. Nothing was stored.
    NotLeader,
    /// Another leader's log replaced the entry. It may have been committed nevertheless.
    Discarded,
    /// The group has stopped. The entry may be committed.
    Stopped,
}

/// The dependencies of a group, kept so that its Raft core can be restarted after a failure.
pub(crate) struct GroupDeps {
    pub group: GroupId,
    pub node: NodeId,
    pub timing: Timing,
    pub log: Arc<GroupLog>,
    pub applier: Applier,
    pub reader: Reader,
    pub database: Arc<Database>,
    pub peers: Arc<dyn Peers>,
    /// The heartbeat batcher, shared by all groups.
    pub beats: Arc<HeartbeatBatcher>,
    /// Notified when this node gains or loses leadership of the group.
    pub index: Arc<Index>,
    pub fatal: FatalHook,
}

/// A running Raft group.
pub(crate) struct Group {
    pub(super) parts: GroupDeps,
    lease: Duration,
    core: RwLock<Core>,
    gate: AppendGate,
    /// When the leader was last heard from.
    heard: Mutex<Option<Instant>>,
    /// The extended lease that this node has granted as a follower.
    pub(super) promised: Arc<Mutex<Promise>>,
    /// The round-trip time to the nearest quorum, as last measured while this node led.
    pub(super) round_trip: Mutex<Duration>,
    pub(super) stopping: AtomicBool,
}

/// The running openraft instance; replaced as a whole if it fails.
pub(super) struct Core {
    pub(super) raft: GroupRaft,
    metrics: WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>,
    pub(super) watch: Option<WatchChangeHandle<TypeConfig>>,
}

/// A proposal in flight. It must be kept until the entry is applied.
pub(crate) struct Proposed {
    commit: OneshotReceiverOf<TypeConfig, RaftLogId>,
    complete: OneshotReceiverOf<TypeConfig, ClientWriteResult<TypeConfig>>,
}

impl Proposed {
    /// Waits until a quorum has the entry on stable storage. Call it only once; after an error
    /// there is nothing more to wait for.
    pub(crate) async fn committed(&mut self) -> Result<LogId, ProposeError> {
        match (&mut self.commit).await {
            Ok(id) => Ok(log_id(&id)),
            Err(_) => match (&mut self.complete).await {
                Ok(Ok(response)) => Ok(log_id(&response.log_id)),
                Ok(Err(error)) => Err(refused(&error)),
                Err(_) => Err(ProposeError::Stopped),
            },
        }
    }

    /// Waits until this node has applied the entry.
    pub(crate) async fn applied(self) -> Result<Vec<CommandResult>, ProposeError> {
        match self.complete.await {
            Ok(Ok(response)) => Ok(response.data.0),
            Ok(Err(error)) => Err(refused(&error)),
            Err(_) => Err(ProposeError::Stopped),
        }
    }
}

impl Group {
    /// Starts the group. The caller must have it supervised.
    pub(crate) async fn start(parts: GroupDeps) -> Result<Arc<Self>, String> {
        let lease = Duration::from_millis(parts.timing.election_max_ms);
        let promised = Arc::default();
        let core = Core::start(&parts, &promised).await?;
        let group = Arc::new(Self {
            parts,
            lease,
            core: RwLock::new(core),
            gate: AppendGate::default(),
            heard: Mutex::new(None),
            promised,
            round_trip: Mutex::default(),
            stopping: AtomicBool::new(false),
        });
        // Unless this node was the leader, it may have granted an extended lease before it stopped.
        if let Some(vote) = group.parts.log.vote() {
            let leader = vote.committed.then_some(NodeId(vote.node_id));
            if leader != Some(group.parts.node) {
                group.promise(leader, lease_offer::longest_granted(group.parts.database.dir()));
            }
        }
        Ok(group)
    }

    /// Records that the leader was just heard from.
    pub(super) fn record_leader_contact(&self) {
        *self.heard.lock() = Some(monotonic());
    }

    /// When the leader was last heard from.
    pub(crate) fn heard(&self) -> Option<Instant> {
        *self.heard.lock()
    }

    /// Promises to elect no node but `leader` for the length of `lease`.
    pub(super) fn promise(&self, leader: Option<NodeId>, lease: Duration) {
        self.promised.lock().extend(leader, monotonic() + lease);
    }

    /// Whether an extended lease forbids this node to vote for `candidate`.
    pub(super) fn has_promised_against(&self, candidate: NodeId) -> bool {
        self.promised.lock().forbids(candidate, monotonic())
    }

    /// On the leader: the round-trip time to the nearest quorum.
    pub(crate) fn round_trip(&self) -> Duration {
        *self.round_trip.lock()
    }

    /// A handle to the current openraft instance.
    pub(super) fn raft(&self) -> GroupRaft {
        self.core.read().raft.clone()
    }

    /// Replaces the Raft core and returns the old one.
    pub(super) fn replace(&self, core: Core) -> Core {
        std::mem::replace(&mut self.core.write(), core)
    }

    pub(super) fn take_watch(&self) -> Option<WatchChangeHandle<TypeConfig>> {
        self.core.write().watch.take()
    }

    /// Passes a leader's requests on, up to the first one with entries during a snapshot.
    pub(super) fn unless_staging<S>(
        &self,
        requests: S,
    ) -> impl Stream<Item = S::Item> + Send + use<S>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin,
    {
        let applier = self.parts.applier.clone();
        let has_entries = |request: &S::Item| !request.entries.is_empty();
        self.gate.pass(requests, has_entries, move || applier.is_staging())
    }

    /// Stages an incoming snapshot: writes it alongside the current state.
    pub(super) async fn stage(
        &self,
        position: convoy_proto::storage::Applied,
        frames: tonic::Streaming<convoy_proto::peer::SnapshotFrame>,
    ) -> Result<Staged, tonic::Status> {
        let name = || format!("a snapshot of {}", self.id());
        if let Err(error) = formats().check(position.format, name) {
            self.parts.fatal.report(&error.to_string());
            return Err(tonic::Status::failed_precondition(error.to_string()));
        }
        let refused = |error: StoreError| tonic::Status::unavailable(error.to_string());
        // A disk that hangs would only pile up the snapshot in the WAL and the write buffers.
        let idle = async {
            self.appended().await?;
            self.parts.log.settled().await
        };
        let idle = tokio::time::timeout(IDLE_TIMEOUT, idle).await;
        idle.map_err(|_| tonic::Status::unavailable("its disk does not respond"))?
            .map_err(refused)?;
        let (applier, database) = (self.parts.applier.clone(), self.parts.database.clone());
        let staged = snapshot_recv::stage(frames, position, applier, database).await?;
        // Raft treats a failed installation as fatal, so refuse now if the log is going to grow.
        let drained = tokio::time::timeout(IDLE_TIMEOUT, self.gate.drained()).await;
        drained.map_err(|_| tonic::Status::unavailable("it is still appending entries"))?;
        self.appended().await.and_then(|()| staged.check_log()).map_err(refused)?;
        Ok(staged)
    }

    /// Waits until the log has the entries of all requests that were passed to Raft.
    async fn appended(&self) -> Result<(), StoreError> {
        let raft = self.raft();
        loop {
            let accepted = raft.with_raft_state(|state| state.log_ids.last().map(log_id)).await;
            if accepted.map_err(|_| StoreError::Closed)? <= self.parts.log.extent().last {
                return Ok(());
            }
            tokio::time::sleep(APPEND_POLL).await;
        }
    }

    /// The group's id.
    pub(crate) const fn id(&self) -> GroupId {
        self.parts.group
    }

    /// The log of this replica.
    pub(crate) const fn log(&self) -> &Arc<GroupLog> {
        &self.parts.log
    }

    /// The index of the last entry that is applied.
    pub(crate) fn applied_index(&self) -> u64 {
        self.parts.applier.applied_index()
    }

    /// The threads that read the store.
    pub(crate) const fn reader(&self) -> &Reader {
        &self.parts.reader
    }

    /// The clocks of other nodes.
    pub(crate) fn clocks(&self) -> &PeerClocks {
        &self.parts.beats.clocks
    }

    /// Starts an election immediately if this node is the only voter, and returns whether it is. If
    /// `founder` is true, a group without members is bootstrapped with this node as its only
    /// member.
    pub(crate) async fn begin(&self, founder: bool) -> Result<bool, String> {
        let text = |e: &dyn std::fmt::Display| format!("group {}: {e}", self.id());
        let raft = self.raft();
        let node = self.parts.node.0;
        if !self.parts.log.is_whole() {
            // This replica has lost entries. While its log is being refilled, it may see an old
            // membership in which it was the only voter, and must not elect itself.
            return Ok(false);
        }
        let voters = raft
            .with_raft_state(|state| state.membership_state.effective().voter_ids().collect())
            .await;
        let voters: Vec<u64> = voters.map_err(|e| text(&e))?;
        if voters == [node] {
            raft.trigger().elect(false).await.map_err(|e| text(&e))?;
            return Ok(true);
        }
        if !founder || !voters.is_empty() {
            return Ok(false);
        }
        let members = std::collections::BTreeMap::from([(node, BasicNode::default())]);
        match raft.initialize(members).await {
            Ok(()) => Ok(true),
            // The group has a stored vote, which is all that remains of a replica that moved to
            // other nodes.
            Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(false),
            Err(error) => Err(text(&error)),
        }
    }

    /// Waits until all entries committed before startup are applied.
    pub(crate) async fn recovered(&self, timeout: Duration) -> Result<(), String> {
        let raft = self.raft();
        let recovered = raft.wait_for_recovery(Some(timeout)).await;
        recovered.map(drop).map_err(|e| format!("group {}: {e}", self.id()))
    }

    /// Whether this node is the leader in `term` and holds a valid lease. During the lease no other
    /// node can become leader, even if this node is cut off from the others. Called twice for each
    /// message sent.
    pub(crate) fn may_send(&self, term: u64) -> bool {
        // The only voter leads before its time is confirmed.
        if !clock::is_confirmed() {
            return false;
        }
        let (core, me) = (self.core.read(), self.parts.node.0);
        let metrics = core.metrics.borrow_watched();
        if convert::vote(&metrics.vote) != (proto::Vote { term, node_id: me, committed: true }) {
            return false;
        }
        let voters = metrics.membership_config.membership().get_joint_config();
        // A single voter is its own quorum and needs no acknowledgement.
        if voters.iter().flatten().all(|voter| *voter == me) {
            return true;
        }
        metrics.last_quorum_acked.is_some_and(|acked| {
            let age = TypeConfig::now().saturating_duration_since(acked.into_inner());
            age + LEASE_MARGIN < self.lease
        })
    }

    /// Proposes an entry; if `term` is given, only as the leader of that term. Entries are appended
    /// in the order of the calls.
    pub(crate) async fn propose(
        &self,
        term: Option<u64>,
        proposal: Proposal,
    ) -> Result<Proposed, ProposeError> {
        let proposal =
            Proposal { payload: compression::compress_payload(proposal.payload), ..proposal };
        let (responder, commit, complete) = ProgressResponder::new();
        let raft = self.raft();
        let mut request = raft
            .write(AppData { proposal: Arc::new(proposal), is_complete: true })
            .responder(responder);
        if let Some(term) = term {
            request = request.with_leader(term);
        }
        request.await.map_err(|_: Fatal<TypeConfig>| ProposeError::Stopped)?;
        Ok(Proposed { commit, complete })
    }

    /// Purges the front of the log: entries that all members have, and entries beyond `limit_bytes`
    /// of disk space. Returns the index up to which the purge was started, if any.
    pub(crate) async fn bound_log(&self, limit_bytes: u64) -> Option<u64> {
        let raft = self.raft();
        // Refresh the replicas' progress, which may have advanced a lot since the last tick.
        self.note_progress(&raft.metrics().borrow_watched());
        let upto = self.parts.log.purgeable(limit_bytes)?;
        let trigger = raft.trigger();
        // Raft purges only entries that a snapshot covers. Errors are ignored: a stopped group
        // needs no purge, and entries not covered in time are purged next time.
        let _ = trigger.snapshot().await;
        let covered = |index: Option<u64>| index >= Some(upto);
        let wait = raft.wait(Some(SNAPSHOT_TIMEOUT));
        let snapshot = wait.metrics(|m| covered(m.snapshot.map(|id| id.index())), "a snapshot");
        let _ = snapshot.await;
        // openraft does not purge entries that are in flight to a replica, however long that takes,
        // so release them explicitly.
        self.parts.log.give_up(upto);
        trigger.purge_log(upto).await.ok().map(|()| upto)
    }

    /// Waits briefly until the entries up to `upto` and their bodies are deleted.
    pub(crate) async fn wait_for_purge(&self, upto: u64) {
        let gone = async {
            let is_purged = |index: Option<u64>| index >= Some(upto);
            let wait = self.raft().wait(None);
            wait.metrics(|m| is_purged(m.purged.map(|id| id.index())), "a purge").await.ok()?;
            self.parts.applier.caught_up().await.ok()
        };
        // Bodies that remain after the timeout are flushed to a file and deleted later.
        let _ = tokio::time::timeout(PURGE_TIMEOUT, gone).await;
    }

    /// Stops the group without transferring leadership.
    pub(crate) async fn stop(&self) {
        self.stopping.store(true, Ordering::Release);
        if let Err(error) = self.raft().try_shutdown().await {
            tracing::error!("group {} did not stop cleanly: {error}", self.id());
        }
        // Close the leadership watch only after Raft has shut down. On a node that was leader at
        // its last stop, the watch keeps trying to confirm that leadership until a peer answers or
        // the core has stopped.
        if let Some(mut watch) = self.take_watch() {
            watch.close().await;
        }
    }
}

impl Core {
    /// Starts openraft on the stored log and state.
    pub(super) async fn start(
        parts: &GroupDeps,
        promised: &Arc<Mutex<Promise>>,
    ) -> Result<Self, String> {
        let id = parts.group;
        let text = |e: &dyn std::fmt::Display| format!("group {id}: {e}");
        let config = Config { enable_elect: parts.log.is_whole(), ..config(id, parts.timing) };
        let config = config.validate().map_err(|e| text(&e))?;
        let raft = Raft::new(
            parts.node.0,
            Arc::new(config),
            Factory {
                group: id,
                peers: parts.peers.clone(),
                beats: parts.beats.clone(),
                log: parts.log.clone(),
                promised: promised.clone(),
                lease: Duration::from_millis(parts.timing.election_max_ms),
            },
            LogAdapter::new(parts.log.clone(), parts.applier.clone()),
            StateAdapter::new(parts.log.clone(), parts.applier.clone(), parts.reader.clone()),
        )
        .await
        .map_err(|e| text(&e))?;

        let watch = leadership::watch(&raft, id, parts.index.clone());
        Ok(Self { metrics: raft.metrics(), raft, watch: Some(watch) })
    }
}

fn refused(error: &ClientWriteError<TypeConfig>) -> ProposeError {
    match error {
        ClientWriteError::LogEntryDiscarded(_) => ProposeError::Discarded,
        // The last two errors belong to membership changes and never occur for a normal entry.
        ClientWriteError::ForwardToLeader(_)
        | ClientWriteError::ChangeMembershipError(_)
        | ClientWriteError::PreconditionFailed(_) => ProposeError::NotLeader,
    }
}

fn config(group: GroupId, timing: Timing) -> Config {
    Config {
        cluster_name: group.to_string(),
        heartbeat_interval: timing.heartbeat_ms,
        // Replicating entries already serves as a heartbeat.
        heartbeat_min_interval: Some(timing.heartbeat_ms),
        election_timeout_min: timing.election_min_ms,
        election_timeout_max: timing.election_max_ms,
        enable_pre_vote: Some(true),
        // A restarted leader has lost the changes that it had applied but not synced, so it must be
        // elected again.
        enable_leader_restore: Some(false),
        broadcast_submitted_on_append: Some(true),
        max_payload_entries: 512,
        max_append_entries: Some(1024),
        api_channel_size: Some(4096),
        api_batch_capacity: Some(1024),
        api_batch_linger_ms: Some(0),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(20_000),
        // The log is purged by size in `bound_log`, because openraft alone does not know which
        // replicas are catching up.
        max_in_snapshot_log_to_keep: u64::MAX,
        purge_batch_size: 4096,
        quorum_loss_probe_interval: None,
        // A replica that has lost entries is refilled; the rejoin protocol keeps it from voting
        // meanwhile.
        allow_log_reversion: Some(true),
        // Only used by openraft's `runtime-stats` feature, which is disabled.
        log_stage_capacity: Some(1),
        ..Config::default()
    }
}
