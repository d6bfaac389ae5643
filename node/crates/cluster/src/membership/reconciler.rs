//! The reconciler: moves the cluster towards its desired state.
//!
//! Every node runs this task once per second and whenever the cluster's state changes. The leader
//! of the meta group computes the placement of all groups and deletes members that have left. The
//! leader of each group moves that group to its placement step by step, and transfers leadership to
//! the preferred node, or to any other node if its own is draining. No decision depends on state
//! from earlier passes, so a new leader simply continues any unfinished work.
//!
//! A pass may wait for commits, so separate tasks publish the node's description and hand over the
//! groups of an impaired node.

mod step_down;
mod wind_down;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::id::{GroupId, NodeId};
use convoy_state::api::{Meta, RaftGroups};
use convoy_state::health::Fitness;
use convoy_state::meta::model::{
    Change, ChangeOutcome, Cluster, Member, MemberLifecycle, NodeDescription, Placement,
};
use convoy_state::model::{MoveProgress, RaftGroupStatus};
use convoy_state::watchdog::Affects;
use futures_util::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, timeout};
use tracing::{debug, info, warn};

use super::placement;
use super::probation::Probation;
use super::quorum_log::QuorumLog;
use super::stall_detector::StallDetector;

/// Interval between reconciliation passes.
const RECONCILE_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout for one step. A step that times out is retried in a later pass.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a node leads a group before it transfers leadership to the preferred node.
const MIN_LEADER_TENURE: Duration = Duration::from_secs(10);
/// The tenure on a node that waits for a CPU, where a transfer interrupts its group for long.
const BUSY_LEADER_TENURE: Duration = Duration::from_secs(60);
/// The mean wait for a CPU, in microseconds, above which [`BUSY_LEADER_TENURE`] applies.
const BUSY_US: u64 = 10_000;
/// Minimum interval between two leadership transfers for balancing.
const TRANSFER_INTERVAL: Duration = Duration::from_secs(1);
/// How long a leadership transfer waits for results on a stalled node, which may never record them.
const STALLED_DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for announcing to the cluster that this node is leaving.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(2);
/// A quorum that has been silent for longer than this is considered lost.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout for the successor to become leader.
const TAKE_OVER_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a member that could be deleted is kept because it still accepts mail. It stops once its
/// load balancer has noticed, unless it has missed its removal.
const ACCEPTING_TIMEOUT: Duration = Duration::from_secs(15);
const HEALTH_POLL: Duration = Duration::from_millis(250);
const TAKE_OVER_POLL: Duration = Duration::from_millis(10);

/// The reconciler's interface to delivery.
pub trait Sending: Send + Sync + 'static {
    /// Resolves when `group` has no more delivery results to record.
    fn idle(&self, group: GroupId) -> BoxFuture<'_, ()>;

    /// Announces a transfer of `group` until the result is dropped.
    fn announce(&self, _group: GroupId) -> Box<dyn Send> {
        Box::new(())
    }

    /// How long each transaction of `group` has waited since its final dot.
    fn unanswered(&self, _group: GroupId) -> Vec<Duration> {
        Vec::new()
    }
}

/// The reconciler's interface to accounting.
pub trait Collecting: Send + Sync + 'static {
    /// The reason why `node` should not become the collector, if any: it cannot write its files, or
    /// does not respond.
    fn hindrance(&self, node: NodeId) -> BoxFuture<'_, Option<String>>;
}

/// The reconciler of one node, with its dependencies.
pub struct Reconciler {
    /// The meta group.
    pub meta: Arc<dyn Meta>,
    /// The Raft groups of this node.
    pub groups: Arc<dyn RaftGroups>,
    /// The interface to delivery.
    pub sending: Arc<dyn Sending>,
    /// The interface to accounting.
    pub collecting: Arc<dyn Collecting>,
    /// The groups with a leadership transfer in progress.
    pub handing: Mutex<BTreeSet<GroupId>>,
    /// The description that this node publishes about itself; `None` until it is known.
    pub description: watch::Receiver<Option<NodeDescription>>,
}

/// The reason why a leadership transfer failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LeaderTransferError {
    /// This node does not lead the group.
    #[error("this node does not lead {0}")]
    NotLed(GroupId),
    /// No other voter is up to date and responsive.
    #[error("no other node can lead {0} now")]
    NoSuccessor(GroupId),
    /// The successor did not take over in time.
    #[error("{1} did not take over {0}")]
    NotTaken(GroupId, NodeId),
    /// A leadership transfer is already in progress.
    #[error("a leadership transfer of {0} is already in progress")]
    UnderWay(GroupId),
    /// Raft rejected the transfer.
    #[error("{0}")]
    Failed(String),
}

/// The outcome of transferring all of a node's leaderships.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TransferSummary {
    /// The groups that other nodes now lead.
    pub handed: Vec<GroupId>,
    /// The groups that no other node could take over.
    pub kept: Vec<GroupId>,
    /// The groups in `kept` that have no quorum, so that no results can be recorded for them
    /// either.
    pub stuck: Vec<GroupId>,
}

/// A guard that marks a group's leadership transfer as in progress.
struct TransferGuard<'a>(&'a Reconciler, GroupId);

impl Drop for TransferGuard<'_> {
    fn drop(&mut self) {
        self.0.handing.lock().remove(&self.1);
    }
}

/// State kept between passes. It only affects timing and logging, never what is decided.
#[derive(Default)]
struct PassState {
    led_since: BTreeMap<GroupId, Instant>,
    last_transfer: Option<Instant>,
    last_logged: BTreeMap<GroupId, String>,
    quorum_log: QuorumLog,
    probation: Probation,
    /// Since when each member could have been deleted.
    removable_since: BTreeMap<NodeId, Instant>,
}

impl Reconciler {
    /// Runs until `stopped` becomes true.
    pub async fn run(self: Arc<Self>, mut stopped: watch::Receiver<bool>) {
        let mut tasks = JoinSet::new();
        tasks.spawn(Arc::clone(&self).step_down_when_unfit());
        tasks.spawn(Arc::clone(&self).keep_described());
        let health = self.meta.health();
        tasks.spawn(health.watchdog().watch("reconciler", Affects::All, self.run_passes()));
        tokio::select! {
            // After a panic in a pass, another task must still hand over the groups.
            () = async { while let Some(Err(_panic)) = tasks.join_next().await {} } => {}
            _ = stopped.wait_for(|stopped| *stopped) => {}
        }
    }

    async fn run_passes(self: Arc<Self>) {
        let mut cluster = self.meta.cluster();
        let mut tick = interval(RECONCILE_INTERVAL);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut state = PassState::default();
        loop {
            tokio::select! {
                _ = tick.tick() => {}
                changed = cluster.changed() => if changed.is_err() { return },
            }
            let seen = cluster.borrow_and_update().clone();
            if seen.identity.is_some() {
                self.reconcile(&seen, &mut state).await;
            }
        }
    }

    async fn reconcile(self: &Arc<Self>, cluster: &Cluster, state: &mut PassState) {
        let me = self.meta.me();
        // Log quorum loss first, because the following steps are slow without a quorum.
        let mut current = self.groups.figures();
        // A replica that has moved away may not have learned of it, and hears no leader.
        let stays = |group| cluster.placement.get(&group).is_none_or(|to| to.names(me));
        current.retain(|stats| stays(stats.group) && !self.is_outdated(stats));
        for line in state.quorum_log.observe(me, &current, monotonic()) {
            warn!("{line}");
        }
        let groups = self.groups.figures();
        let leads = |stats: &&RaftGroupStatus| stats.leader == Some(me) && !self.is_outdated(stats);
        let led: Vec<_> = groups.iter().filter(leads).collect();
        state.led_since.retain(|group, _| led.iter().any(|stats| stats.group == *group));
        for stats in &led {
            state.led_since.entry(stats.group).or_insert_with(monotonic);
        }
        let judgement = self.meta.health().judgement(me);
        for (group, placement) in &cluster.placement {
            let is_unfit = |node: &&NodeId| judgement.fitness(**node, *group) != Fitness::Fit;
            if let Some(preferred) = placement.voters.first().filter(is_unfit) {
                state.probation.note_unfit(*preferred, *group, monotonic());
            }
        }
        if led.iter().any(|stats| stats.group == GroupId::META) {
            self.plan(cluster, &groups, state).await;
        }
        for stats in led {
            self.reconcile_group(cluster, stats, state).await;
        }
    }

    /// Whether a replica still names a leader that has been replaced, because its disk hangs.
    fn is_outdated(&self, stats: &RaftGroupStatus) -> bool {
        stats.leader.zip(self.meta.leader(stats.group)).is_some_and(|(old, new)| old != new)
    }

    async fn change(&self, change: Change) -> Option<ChangeOutcome> {
        match timeout(STEP_TIMEOUT, self.meta.change(change)).await {
            Ok(Ok(changed)) => Some(changed),
            Ok(Err(error)) => {
                debug!("cannot change the cluster's state: {error}");
                None
            }
            Err(_) => None,
        }
    }

    /// Publishes this node's description whenever the cluster has a different one. It is also
    /// published once after every start even if it seems unchanged, because the local copy of the
    /// cluster's state is stale if other nodes cannot reach this one. For the same reason, it is
    /// published when they look for this node at another address.
    async fn keep_described(self: Arc<Self>) {
        let (mut cluster, mut description) = (self.meta.cluster(), self.description.clone());
        let mut is_described = false;
        loop {
            let seen = cluster.borrow_and_update().clone();
            if let Some(vacant) = self.meta.health().process().take_vacant_address() {
                is_described &= self.storable_description().is_some_and(|it| it.address == vacant);
            }
            if seen.identity.is_some()
                && let Some(own) = self.storable_description()
                && let Some(known) = seen.members.get(&self.meta.me())
                && (!is_described || known.description() != own)
            {
                let change = Change::describe(self.meta.me(), &own);
                is_described |= self.change(change).await == Some(ChangeOutcome::Done);
            }
            tokio::select! {
                () = tokio::time::sleep(RECONCILE_INTERVAL) => {}
                changed = cluster.changed() => if changed.is_err() { return },
                changed = description.changed() => if changed.is_err() { return },
            }
        }
    }

    /// This node's description, without the fields that the cluster's format version cannot store.
    fn storable_description(&self) -> Option<NodeDescription> {
        let description = self.description.borrow().clone()?;
        let zone = self.meta.cluster().borrow().storable_zone(description.zone);
        Some(NodeDescription { zone, ..description })
    }

    /// As leader of the meta group, updates the placement of the groups and deletes members that
    /// have left.
    async fn plan(&self, cluster: &Cluster, groups: &[RaftGroupStatus], state: &mut PassState) {
        // Handle replacements before placement, so that replicas move to the new node instead of
        // between existing ones.
        if let Some((old, new)) = cluster.replaced().next() {
            let change = Change::set_standing(old, MemberLifecycle::Removing);
            if self.change(change).await == Some(ChangeOutcome::Done) {
                info!("{new} replaces {old}");
            }
            return;
        }
        if cluster.may_switch_authority()
            && self.change(Change::switch_authority()).await == Some(ChangeOutcome::Done)
        {
            info!("every node trusts the new CA, which issues all certificates from now on");
        }
        let groups: Vec<GroupId> = groups.iter().map(|stats| stats.group).collect();
        let leaving =
            cluster.members.iter().filter(|(_, m)| m.standing == MemberLifecycle::Removing);
        // Without a replica of `meta`, a node would not learn which voters renew its leases.
        let has_leases = |node: NodeId| self.meta.floating().view().has_leases(node);
        let keeps_meta = leaving.clone().any(|(node, _)| has_leases(*node));
        let changes = placement::changes(cluster, &groups).into_iter();
        for (group, placement) in changes.filter(|it| it.0 != GroupId::META || !keeps_meta) {
            info!("placing {group} on {}", names(&placement));
            self.change(Change::place(group, &placement)).await;
        }
        state.removable_since.retain(|node, _| cluster.members.contains_key(node));
        for (node, _) in leaving {
            // A former member could not renew the leases of the addresses that it is handing over.
            if !cluster.may_forget(*node) || has_leases(*node) {
                continue;
            }
            // Nor could it store the mail of the clients that a load balancer still sends to it.
            let since = *state.removable_since.entry(*node).or_insert_with(monotonic);
            if (!self.is_accepting(*node) || monotonic() >= since + ACCEPTING_TIMEOUT)
                && self.change(Change::forget(*node)).await == Some(ChangeOutcome::Done)
            {
                info!("{node} has left the cluster");
            }
        }
    }

    /// Whether another node has recently reported that it accepts mail.
    fn is_accepting(&self, node: NodeId) -> bool {
        let answer = self.meta.health().answers().remove(&node);
        answer.and_then(|answer| answer.report).is_some_and(|report| report.is_accepting)
    }

    /// As leader of a group, moves it towards its placement and transfers leadership if
    /// appropriate.
    async fn reconcile_group(
        self: &Arc<Self>,
        cluster: &Cluster,
        stats: &RaftGroupStatus,
        state: &mut PassState,
    ) {
        let group = stats.group;
        let Some(placement) = cluster.placement.get(&group) else { return };
        let me = self.meta.me();
        let stays = placement.voters.contains(&me);
        let settled = stays
            && stats.joint.is_empty()
            && stats.voters == placement.voters.iter().copied().collect()
            && stats.learners == placement.learners.iter().copied().collect();
        let drains = cluster.members.get(&me).is_some_and(|m| !m.is_active());
        if !settled && (stays || !self.step_down_before_leaving(stats, placement).await) {
            match timeout(STEP_TIMEOUT, self.groups.move_to(group, placement.clone())).await {
                Ok(Ok(moved)) => state.log_step(group, &moved),
                Ok(Err(reason)) => debug!("{reason}"),
                Err(_) => debug!("{group}: the membership change timed out, will retry"),
            }
            // A draining node goes on to transfer leadership without waiting for the membership
            // change, because a new replica may never come up.
            if !drains {
                return;
            }
        }
        if settled && !placement.reached {
            self.change(Change::reached(group, placement)).await;
        }
        self.balance(cluster, stats, placement, drains, state).await;
    }

    /// Transfers leadership to a remaining voter before this node leaves the group. Returns true if
    /// another node now leads.
    async fn step_down_before_leaving(
        self: &Arc<Self>,
        stats: &RaftGroupStatus,
        placement: &Placement,
    ) -> bool {
        let group = stats.group;
        let can_lead = |node: &NodeId| {
            placement.voters.contains(node) && self.fitness(*node, group) < Fitness::Stalled
        };
        match self.candidates(group).into_iter().find(can_lead) {
            Some(next) => self.step_down(group, next).await,
            None => false,
        }
    }

    async fn balance(
        self: &Arc<Self>,
        cluster: &Cluster,
        stats: &RaftGroupStatus,
        placement: &Placement,
        drains: bool,
        state: &mut PassState,
    ) {
        let group = stats.group;
        let preferred = placement.voters.first();
        let is_wanted = |node: &NodeId| {
            let is_active = cluster.members.get(node).is_some_and(Member::is_active);
            if drains {
                is_active && self.fitness(*node, group) < Fitness::Stalled
            } else {
                preferred == Some(node) && self.fitness(*node, group) == Fitness::Fit
            }
        };
        if !drains && preferred == Some(&self.meta.me()) {
            return;
        }
        let Some(next) = self.candidates(group).into_iter().find(is_wanted) else { return };
        let waits_us = self.meta.health().own().latency.map_or(0, |it| it.scheduling_us);
        let tenure = if waits_us > BUSY_US { BUSY_LEADER_TENURE } else { MIN_LEADER_TENURE };
        let may_rebalance =
            state.led_since.get(&group).is_some_and(|since| since.elapsed() >= tenure)
                && state.probation.is_over(next, group, monotonic())
                && state.last_transfer.is_none_or(|at| at.elapsed() >= TRANSFER_INTERVAL);
        if !(drains || may_rebalance) {
            return;
        }
        state.last_transfer = Some(monotonic());
        if group == GroupId::ACCOUNTING
            && let Some(reason) = self.collecting.hindrance(next).await
        {
            return state.log_step(
                group,
                &MoveProgress::Waiting(format!(
                    "{next} cannot become the accounting collector: {reason}"
                )),
            );
        }
        self.step_down(group, next).await;
    }

    /// Starts a leadership transfer and waits only briefly for it. SMTP servers may be slow to
    /// reply, and that must not delay other groups or this node's own updates. Returns true if the
    /// other node now leads.
    async fn step_down(self: &Arc<Self>, group: GroupId, next: NodeId) -> bool {
        let handed = timeout(TRANSFER_INTERVAL, self.hand_over(group, next)).await;
        match &handed {
            Ok(Ok(())) => info!("{next} leads {group} now"),
            Ok(Err(kept)) => debug!("{kept}"),
            Err(_) => info!("{next} will lead {group} once its deliveries in flight have finished"),
        }
        matches!(handed, Ok(Ok(())))
    }

    /// Transfers leadership of a group to `next`. This node waits for slow SMTP transactions,
    /// stops starting new ones, records the results, and then lets `next` take over. The transfer
    /// continues even if the caller is dropped (an operator may not wait for it), because no node
    /// delivers the group's mail while a transfer is half done.
    ///
    /// # Errors
    ///
    /// Fails if this node remains leader; it then resumes sending.
    pub async fn hand_over(
        self: &Arc<Self>,
        group: GroupId,
        next: NodeId,
    ) -> Result<(), LeaderTransferError> {
        let reconciler = Arc::clone(self);
        let handing = tokio::spawn(async move { reconciler.drain_and_transfer(group, next).await });
        handing.await.unwrap_or_else(|failed| Err(LeaderTransferError::Failed(failed.to_string())))
    }

    async fn drain_and_transfer(
        &self,
        group: GroupId,
        next: NodeId,
    ) -> Result<(), LeaderTransferError> {
        if self.meta.leader(group) != Some(self.meta.me()) {
            return Err(LeaderTransferError::NotLed(group));
        }
        if !self.groups.successors(group).contains(&next) {
            return Err(LeaderTransferError::NoSuccessor(group));
        }
        if !self.handing.lock().insert(group) {
            return Err(LeaderTransferError::UnderWay(group));
        }
        let _handing = TransferGuard(self, group);
        let _announced = self.sending.announce(group);
        tokio::select! {
            biased;
            wound_down = self.wind_down(group, next) => wound_down?,
            () = self.stalled(group) => {
                self.groups.retire(group);
                warn!("transferring leadership of {group} without waiting for its delivery \
                     results: this node is stalled");
            }
            () = self.quorum_lost(group) => {
                self.groups.resume(group);
                return Err(LeaderTransferError::NoSuccessor(group));
            }
        }
        let handed = self.transfer(group, next).await;
        if handed.is_err() {
            self.groups.resume(group);
        }
        handed
    }

    /// Resolves when a group has lost its quorum. No result can be recorded then, so there is no
    /// point in waiting for one.
    async fn quorum_lost(&self, group: GroupId) {
        let me = self.meta.me();
        let at_work =
            |f: &RaftGroupStatus| f.group != group || f.is_at_work(me, RaftGroupStatus::SILENCE);
        while self.groups.figures().iter().all(at_work) {
            tokio::time::sleep(HEALTH_POLL).await;
        }
    }

    /// Resolves when this node is too stalled to record a group's pending results.
    async fn stalled(&self, group: GroupId) {
        // The node's report is not enough, because it is not updated during shutdown.
        let mut detector = StallDetector::default();
        let mut hangs =
            |f: &RaftGroupStatus| f.group == group && detector.is_stalled(f, monotonic());
        while !self.groups.figures().iter().any(&mut hangs) {
            if self.fitness(self.meta.me(), group) == Fitness::Stalled {
                return tokio::time::sleep(STALLED_DRAIN_TIMEOUT).await;
            }
            tokio::time::sleep(HEALTH_POLL).await;
        }
    }

    async fn transfer(&self, group: GroupId, next: NodeId) -> Result<(), LeaderTransferError> {
        self.groups.transfer(group, next).await.map_err(LeaderTransferError::Failed)?;
        let taken = async {
            while self.meta.leader(group).is_none_or(|leader| leader == self.meta.me()) {
                tokio::time::sleep(TAKE_OVER_POLL).await;
            }
        };
        timeout(TAKE_OVER_TIMEOUT, taken)
            .await
            .map_err(|_| LeaderTransferError::NotTaken(group, next))
    }

    /// Concurrently transfers leadership of every group that this node leads to any eligible node.
    /// Used for draining and shutdown. Also announces that this node will lead nothing until it
    /// restarts.
    pub async fn hand_over_all(self: &Arc<Self>) -> TransferSummary {
        let me = self.meta.me();
        let led = self.groups.figures().into_iter().filter(|f| f.leader == Some(me));
        let led: Vec<GroupId> = led.map(|stats| stats.group).collect();
        let giving = join_all(led.iter().map(|group| self.transfer_to_any(*group)));
        let (given, ()) = tokio::join!(giving, self.announce());
        let mut left = TransferSummary::default();
        for (group, given) in led.into_iter().zip(given) {
            match given {
                Ok(()) => left.handed.push(group),
                Err(kept) => {
                    debug!("{kept}");
                    left.kept.push(group);
                }
            }
        }
        let stuck =
            |f: &RaftGroupStatus| left.kept.contains(&f.group) && !f.is_at_work(me, QUORUM_TIMEOUT);
        left.stuck = self.groups.figures().iter().filter(|f| stuck(f)).map(|f| f.group).collect();
        left
    }

    /// Announces that this node will lead nothing until it restarts.
    async fn announce(&self) {
        let Some(description) = self.storable_description() else { return };
        let leaving = NodeDescription { leaving: true, ..description };
        let change = self.change(Change::describe(self.meta.me(), &leaving));
        if timeout(ANNOUNCE_TIMEOUT, change).await.is_err() {
            debug!("timed out announcing that this node is leaving");
        }
    }

    /// Transfers leadership of a group to the first candidate that accepts it.
    async fn transfer_to_any(self: &Arc<Self>, group: GroupId) -> Result<(), LeaderTransferError> {
        let mut last = LeaderTransferError::NoSuccessor(group);
        for next in self.candidates(group) {
            match self.hand_over(group, next).await {
                Ok(()) | Err(LeaderTransferError::NotLed(_)) => return Ok(()),
                Err(LeaderTransferError::UnderWay(_)) => {
                    while self.handing.lock().contains(&group) {
                        tokio::time::sleep(TAKE_OVER_POLL).await;
                    }
                    last = LeaderTransferError::UnderWay(group);
                }
                Err(kept) => last = kept,
            }
        }
        if self.meta.leader(group) == Some(self.meta.me()) { Err(last) } else { Ok(()) }
    }

    /// The candidates for leading a group, best first. Equally fit ones follow the group's
    /// placement order, which spreads the groups over different nodes.
    fn candidates(&self, group: GroupId) -> Vec<NodeId> {
        let cluster = self.meta.cluster().borrow().clone();
        let placed = cluster.placement.get(&group).map(|p| p.voters.clone()).unwrap_or_default();
        let rank = |node: &NodeId| {
            let place = placed.iter().position(|voter| voter == node).unwrap_or(usize::MAX);
            let is_active = cluster.members.get(node).is_some_and(Member::is_active);
            (self.fitness(*node, group), !is_active, place)
        };
        let mut candidates = self.groups.successors(group);
        candidates.sort_by_cached_key(rank);
        candidates
    }

    /// How well `node` can lead a group, given also whether it is leaving.
    fn fitness(&self, node: NodeId, group: GroupId) -> Fitness {
        let cluster = self.meta.cluster().borrow().clone();
        let reported = self.meta.health().judgement(self.meta.me()).fitness(node, group);
        let stays = cluster.members.get(&node).is_some_and(Member::is_active)
            && cluster.placement.get(&group).is_none_or(|placed| placed.voters.contains(&node));
        if stays { reported } else { reported.max(Fitness::Leaving) }
    }
}

impl PassState {
    /// Logs the outcome of a step, unless it is the same as the last one.
    fn log_step(&mut self, group: GroupId, moved: &MoveProgress) {
        let text = match moved {
            MoveProgress::There => {
                self.last_logged.remove(&group);
                return;
            }
            MoveProgress::Step(what) | MoveProgress::Waiting(what) => what,
        };
        if self.last_logged.get(&group) != Some(text) {
            info!("{group}: {text}");
            self.last_logged.insert(group, text.clone());
        }
    }
}

fn names(placement: &Placement) -> String {
    let text: Vec<String> = placement.voters.iter().map(NodeId::to_string).collect();
    text.join(" ")
}
