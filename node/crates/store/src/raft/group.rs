//! One Raft group, as the rest of the queue sees it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use convoy_base::clock::{Instant as Moment, Timestamp, monotonic};
use convoy_base::id::{GroupId, NodeId};
use convoy_proto::storage as proto;
use convoy_state::api::Peers;
use convoy_state::command::Proposal;
use convoy_state::format::FORMATS;
use convoy_state::machine::Answer;
use convoy_state::partition::index::Index;
use openraft::alias::{OneshotReceiverOf, WatchReceiverOf};
use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::{ClientWriteError, Fatal, InitializeError, RaftError};
use openraft::impls::{BasicNode, ProgressResponder};
use openraft::raft::ClientWriteResult;
use openraft::type_config::TypeConfigExt;
use openraft::{Config, Instant, Raft, RaftMetrics, SnapshotPolicy, WatchChangeHandle};
use parking_lot::{Mutex, RwLock};

use super::clock_skew::Clocks;
use super::convert::{self, RaftLogId, log_id};
use super::heartbeat::Beats;
use super::log::LogAdapter;
use super::network::Factory;
use super::state_machine::StateAdapter;
use super::{AppData, TypeConfig, leadership, recovery, snapshot_recv};
use crate::compression;
use crate::db::FatalHook;
use crate::db::applier::Applier;
use crate::db::database::Database;
use crate::db::entry::LogId;
use crate::db::log::GroupLog;
use crate::db::reader::Reader;
use crate::db::staging::Staged;

/// A leader stops sending this long before another node could lead.
const LEASE_MARGIN: Duration = Duration::from_millis(200);

/// How long a snapshot is waited for. It is a view of the database, and copies nothing.
const COVERED: Duration = Duration::from_secs(1);

/// How long a purge is waited for.
const GONE: Duration = Duration::from_millis(100);

/// How long members wait for each other, in milliseconds.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// Between heartbeats.
    pub heartbeat_ms: u64,
    /// Least time without a leader before an election.
    pub election_min_ms: u64,
    /// Most time without a leader before an election; also the leader's lease.
    pub election_max_ms: u64,
}

impl Default for Timing {
    fn default() -> Self {
        Self { heartbeat_ms: 100, election_min_ms: 400, election_max_ms: 600 }
    }
}

/// Why a proposal was not committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProposeError {
    /// This node does not lead, or not in the term asked for. Nothing was stored.
    NotLeader,
    /// Another leader's log replaced the entry. It may have been committed nevertheless.
    Discarded,
    /// The group has stopped. The entry may be committed.
    Stopped,
}

/// What a group is made from, and made again from after its core has failed.
pub(crate) struct Parts {
    pub group: GroupId,
    pub node: NodeId,
    pub timing: Timing,
    pub log: Arc<GroupLog>,
    pub applier: Applier,
    pub reader: Reader,
    pub database: Arc<Database>,
    pub peers: Arc<dyn Peers>,
    /// The way for heartbeats, shared by all groups.
    pub beats: Arc<Beats>,
    /// Told when this node begins and ceases to lead the group.
    pub index: Arc<Index>,
    pub fatal: FatalHook,
}

pub(super) type GroupRaft = Raft<TypeConfig, StateAdapter>;

/// A running group.
pub(crate) struct Group {
    pub(super) parts: Parts,
    lease: Duration,
    core: RwLock<Core>,
    /// When the leader was last heard.
    heard: Mutex<Option<Moment>>,
    pub(super) stopping: AtomicBool,
}

/// Raft at work; replaced as a whole when it has failed.
pub(super) struct Core {
    pub(super) raft: GroupRaft,
    metrics: WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>,
    pub(super) watch: Option<WatchChangeHandle<TypeConfig>>,
    started: Moment,
}

/// A proposal on its way. Keep it until it is applied.
pub(crate) struct Proposed {
    commit: OneshotReceiverOf<TypeConfig, RaftLogId>,
    complete: OneshotReceiverOf<TypeConfig, ClientWriteResult<TypeConfig>>,
}

impl Proposed {
    /// Waits until a majority has the entry on stable storage. To be called once; after an error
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
    pub(crate) async fn applied(self) -> Result<Vec<Answer>, ProposeError> {
        match self.complete.await {
            Ok(Ok(response)) => Ok(response.data.0),
            Ok(Err(error)) => Err(refused(&error)),
            Err(_) => Err(ProposeError::Stopped),
        }
    }
}

impl Group {
    /// Starts the group.
    pub(crate) async fn start(parts: Parts) -> Result<Arc<Self>, String> {
        let lease = Duration::from_millis(parts.timing.election_max_ms);
        let core = Core::start(&parts).await?;
        let group = Arc::new(Self {
            parts,
            lease,
            core: RwLock::new(core),
            heard: Mutex::new(None),
            stopping: AtomicBool::new(false),
        });
        recovery::watch(&group);
        Ok(group)
    }

    /// The leader has just been heard.
    pub(super) fn hear(&self) {
        *self.heard.lock() = Some(monotonic());
    }

    /// When the leader was last heard.
    pub(crate) fn heard(&self) -> Option<Moment> {
        *self.heard.lock()
    }

    /// True while a leader may still rely on an answer that this node gave before Raft started here.
    /// openraft forgets that lease at a restart, and would vote for another node at once.
    pub(super) fn may_owe_lease(&self) -> bool {
        self.parts.log.vote().is_some()
            && self.core.read().started.elapsed() + LEASE_MARGIN < self.lease
    }

    /// Raft as it is at work now.
    pub(super) fn raft(&self) -> GroupRaft {
        self.core.read().raft.clone()
    }

    /// Puts a new core in the place of one that has failed.
    pub(super) fn replace(&self, core: Core) -> Core {
        std::mem::replace(&mut self.core.write(), core)
    }

    pub(super) fn take_watch(&self) -> Option<WatchChangeHandle<TypeConfig>> {
        self.core.write().watch.take()
    }

    /// Writes a snapshot that arrives from another node beside the current state.
    pub(super) async fn stage(
        &self,
        format: u32,
        frames: tonic::Streaming<convoy_proto::peer::SnapshotFrame>,
    ) -> Result<Staged, tonic::Status> {
        if let Err(error) = FORMATS.check(format, || format!("a snapshot of {}", self.id())) {
            self.parts.fatal.report(&error.to_string());
            return Err(tonic::Status::failed_precondition(error.to_string()));
        }
        let (applier, database) = (self.parts.applier.clone(), self.parts.database.clone());
        snapshot_recv::stage(frames, format, applier, database).await
    }

    /// Its number.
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

    /// Clocks of other nodes.
    pub(crate) fn clocks(&self) -> &Clocks {
        &self.parts.beats.clocks
    }

    /// The time for its entries.
    pub(crate) fn now(&self) -> Timestamp {
        // Partitions hold it against the clock of their leader alone.
        if self.id() == GroupId::META { self.clocks().now() } else { Timestamp::now() }
    }

    /// Elects this node at once where it is the only voter; true if it is. A group without members
    /// gets this node as its only one, if it may found a cluster.
    pub(crate) async fn begin(&self, founder: bool) -> Result<bool, String> {
        let text = |e: &dyn std::fmt::Display| format!("group {}: {e}", self.id());
        let raft = self.raft();
        let node = self.parts.node.0;
        if !self.parts.log.is_whole() {
            // While it replays the log, it may see a membership in which it was the only voter.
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
            // It has voted: that is all that is left of a replica that moved to other nodes.
            Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(false),
            Err(error) => Err(text(&error)),
        }
    }

    /// Waits until all that was committed before the start is applied.
    pub(crate) async fn recovered(&self, timeout: Duration) -> Result<(), String> {
        let raft = self.raft();
        let recovered = raft.wait_for_recovery(Some(timeout)).await;
        recovered.map(drop).map_err(|e| format!("group {}: {e}", self.id()))
    }

    /// Does this node lead in `term`, and would no other node lead yet if this one were cut off?
    /// Asked twice for each message that is sent.
    pub(crate) fn may_send(&self, term: u64) -> bool {
        let (core, me) = (self.core.read(), self.parts.node.0);
        let metrics = core.metrics.borrow_watched();
        if convert::vote(&metrics.vote) != (proto::Vote { term, node_id: me, committed: true }) {
            return false;
        }
        let voters = metrics.membership_config.membership().get_joint_config();
        // A majority of one needs no acknowledgement.
        if voters.iter().flatten().all(|voter| *voter == me) {
            return true;
        }
        metrics.last_quorum_acked.is_some_and(|acked| {
            let age = TypeConfig::now().saturating_duration_since(acked.into_inner());
            age + LEASE_MARGIN < self.lease
        })
    }

    /// Proposes an entry; with a term, only as the leader of that term. Entries are in the log in
    /// the order of these calls.
    pub(crate) async fn propose(
        &self,
        term: Option<u64>,
        proposal: Proposal,
    ) -> Result<Proposed, ProposeError> {
        let proposal = Proposal { payload: compression::pack(proposal.payload), ..proposal };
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

    /// Removes entries from the front of the log: those that all members have, and those that take
    /// more than `limit_bytes` of disk. Gives up to which one they will go, if any.
    pub(crate) async fn bound_log(&self, limit_bytes: u64) -> Option<u64> {
        let raft = self.raft();
        // Much may have come since the last look.
        self.note_progress(&raft.metrics().borrow_watched());
        let upto = self.parts.log.dispensable(limit_bytes)?;
        let trigger = raft.trigger();
        // Raft removes what a snapshot covers. A group that has stopped needs no bound, and what is
        // not covered in time goes the next time.
        let _ = trigger.snapshot().await;
        let covered = |index: Option<u64>| index >= Some(upto);
        let wait = raft.wait(Some(COVERED));
        let snapshot = wait.metrics(|m| covered(m.snapshot.map(|id| id.index())), "a snapshot");
        let _ = snapshot.await;
        // Raft keeps what may be on its way to somebody, however long that takes.
        self.parts.log.give_up(upto);
        trigger.purge_log(upto).await.ok().map(|()| upto)
    }

    /// Waits until entries up to this one are gone with their bodies, but not for long.
    pub(crate) async fn bounded(&self, upto: u64) {
        let gone = async {
            let is_purged = |index: Option<u64>| index >= Some(upto);
            let wait = self.raft().wait(None);
            wait.metrics(|m| is_purged(m.purged.map(|id| id.index())), "a purge").await.ok()?;
            self.parts.applier.caught_up().await.ok()
        };
        // What is still there then is written to a file, and goes later.
        let _ = tokio::time::timeout(GONE, gone).await;
    }

    /// Stops the group. It does not hand over leadership.
    pub(crate) async fn stop(&self) {
        self.stopping.store(true, Ordering::Release);
        if let Err(error) = self.raft().shutdown().await {
            tracing::error!("Group {} did not stop cleanly: {error}", self.id());
        }
        // Not before: a node that led when it was stopped last asks whether it leads again until
        // somebody answers, or the core has ended.
        if let Some(mut watch) = self.take_watch() {
            watch.close().await;
        }
    }
}

impl Core {
    /// Starts Raft on what the store has.
    pub(super) async fn start(parts: &Parts) -> Result<Self, String> {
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
            },
            LogAdapter::new(parts.log.clone(), parts.applier.clone()),
            StateAdapter::new(parts.log.clone(), parts.applier.clone(), parts.reader.clone()),
        )
        .await
        .map_err(|e| text(&e))?;

        let watch = leadership::watch(&raft, id, parts.index.clone());
        Ok(Self { metrics: raft.metrics(), raft, watch: Some(watch), started: monotonic() })
    }
}

fn refused(error: &ClientWriteError<TypeConfig>) -> ProposeError {
    match error {
        ClientWriteError::LogEntryDiscarded(_) => ProposeError::Discarded,
        // The last two belong to changes of members and are never the answer to an entry.
        ClientWriteError::ForwardToLeader(_)
        | ClientWriteError::ChangeMembershipError(_)
        | ClientWriteError::PreconditionFailed(_) => ProposeError::NotLeader,
    }
}

fn config(group: GroupId, timing: Timing) -> Config {
    Config {
        cluster_name: group.to_string(),
        heartbeat_interval: timing.heartbeat_ms,
        // Entries on their way say as much as a heartbeat.
        heartbeat_min_interval: Some(timing.heartbeat_ms),
        election_timeout_min: timing.election_min_ms,
        election_timeout_max: timing.election_max_ms,
        enable_pre_vote: Some(true),
        // A leader that comes back has lost what it had applied and not synced.
        enable_leader_restore: Some(false),
        broadcast_submitted_on_append: Some(true),
        max_payload_entries: 512,
        max_append_entries: Some(1024),
        api_channel_size: Some(4096),
        api_batch_capacity: 1024,
        api_batch_linger_ms: 0,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(20_000),
        // The log is purged by its size, in `bound_log`: Raft alone does not know who is catching up.
        max_in_snapshot_log_to_keep: u64::MAX,
        purge_batch_size: 4096,
        quorum_loss_probe_interval: None,
        // A replica that has lost entries is filled again; `rejoin` keeps it from voting meanwhile.
        allow_log_reversion: Some(true),
        // For its feature `runtime-stats`, which is off.
        log_stage_capacity: Some(1),
        ..Config::default()
    }
}
