//! What a node does to keep the cluster as it should be.
//!
//! A task on every node looks, once a second and whenever the cluster's state changes, at what is
//! its own to do: the leader of the meta group says where groups should be and forgets members that
//! have left; the leader of any group moves the group there, step by step, and hands leadership to
//! the node that is preferred, or to any other when its own node drains. Nothing is remembered
//! between two looks, so that whoever leads next takes up what was left undone.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::id::{GroupId, NodeId};
use convoy_state::api::{Groups, Meta};
use convoy_state::meta::model::{
    Change, Changed, Cluster, Description, Member, Placement, Standing,
};
use convoy_state::model::{GroupFigures, Moved};
use futures_util::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval, timeout};
use tracing::{debug, info, warn};

use super::placement;
use super::quorum_log::Majorities;
use super::stall_detector::Standstill;

/// Between looks.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// A step that takes longer is looked at again.
const STEP: Duration = Duration::from_secs(10);
/// How long a leader stays before it gives way to the preferred one.
const SETTLE: Duration = Duration::from_secs(10);
/// Between two groups that a node gives away to balance.
const BETWEEN: Duration = Duration::from_secs(1);
/// How long servers may take to answer final dots before leadership is handed over.
const FINISH: Duration = Duration::from_secs(60);
/// How long the others may take to hear that this node leaves.
const ANNOUNCE: Duration = Duration::from_secs(2);
/// A majority that was not heard of for longer is gone.
const HEARD: Duration = Duration::from_secs(1);
/// How long a successor may take to lead.
const TAKE_OVER: Duration = Duration::from_secs(3);
const CUT_OFF_POLL: Duration = Duration::from_millis(250);
const TAKE_OVER_POLL: Duration = Duration::from_millis(10);

/// What delivery does for a group.
pub trait Sending: Send + Sync + 'static {
    /// Resolves when no outcome of `group` is still to be recorded.
    fn idle(&self, group: GroupId) -> BoxFuture<'_, ()>;
}

/// What accounting says of nodes.
pub trait Collecting: Send + Sync + 'static {
    /// Why `node` would not be a good collector: it cannot write its files, or does not say.
    fn hindrance(&self, node: NodeId) -> BoxFuture<'_, Option<String>>;
}

/// What a steward needs.
pub struct Steward {
    /// The meta group.
    pub meta: Arc<dyn Meta>,
    /// The groups of this node.
    pub groups: Arc<dyn Groups>,
    /// Delivery.
    pub sending: Arc<dyn Sending>,
    /// Accounting.
    pub collecting: Arc<dyn Collecting>,
    /// Groups that are being handed over.
    pub handing: Mutex<BTreeSet<GroupId>>,
    /// What this node says of itself; none until it is known.
    pub description: watch::Receiver<Option<Description>>,
}

/// Why leadership stayed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Kept {
    /// This node does not lead the group.
    #[error("{0} is not led here")]
    NotLed(GroupId),
    /// No other voter has the log and answers.
    #[error("no other node can lead {0} now")]
    NoSuccessor(GroupId),
    /// The successor did not take over in time.
    #[error("{1} did not take over {0}")]
    NotTaken(GroupId, NodeId),
    /// Somebody hands it over already.
    #[error("{0} is being handed over already")]
    UnderWay(GroupId),
    /// Raft refused.
    #[error("{0}")]
    Failed(String),
}

/// What became of the groups that a node led when it left.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Left {
    /// Others lead these.
    pub handed: Vec<GroupId>,
    /// Nobody could take these.
    pub kept: Vec<GroupId>,
    /// Those among them for which nothing can be recorded either: no majority answers.
    pub stuck: Vec<GroupId>,
}

/// A group that is being handed over.
struct Handing<'a>(&'a Steward, GroupId);

impl Drop for Handing<'_> {
    fn drop(&mut self) {
        self.0.handing.lock().remove(&self.1);
    }
}

/// What is remembered between two looks; only to wait, never to decide.
#[derive(Default)]
struct Memory {
    led_since: BTreeMap<GroupId, Instant>,
    last_transfer: Option<Instant>,
    said: BTreeMap<GroupId, String>,
    standstill: Standstill,
    majorities: Majorities,
    /// The cluster has heard of this node since its start.
    described: bool,
}

impl Steward {
    /// Runs until `stopped` becomes true.
    pub async fn run(self: Arc<Self>, mut stopped: watch::Receiver<bool>) {
        let mut cluster = self.meta.cluster();
        let mut description = self.description.clone();
        let mut tick = interval(LOOK_EVERY);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut memory = Memory::default();
        loop {
            tokio::select! {
                _ = tick.tick() => {}
                changed = cluster.changed() => if changed.is_err() { return },
                changed = description.changed() => if changed.is_err() { return },
                _ = stopped.wait_for(|stopped| *stopped) => return,
            }
            let seen = cluster.borrow_and_update().clone();
            if seen.identity.is_none() {
                continue;
            }
            tokio::select! {
                () = self.look(&seen, &mut memory) => {}
                _ = stopped.wait_for(|stopped| *stopped) => return,
            }
        }
    }

    async fn look(self: &Arc<Self>, cluster: &Cluster, memory: &mut Memory) {
        let me = self.meta.me();
        // First: without a majority all that follows takes long.
        for line in memory.majorities.see(me, &self.groups.figures(), monotonic()) {
            warn!("{line}");
        }
        self.describe(cluster, memory).await;
        let groups = self.groups.figures();
        let led: Vec<_> = groups.iter().filter(|figures| figures.leader == Some(me)).collect();
        memory.led_since.retain(|group, _| led.iter().any(|figures| figures.group == *group));
        for figures in &led {
            memory.led_since.entry(figures.group).or_insert_with(monotonic);
        }
        if led.iter().any(|figures| figures.group == GroupId::META) {
            self.plan(cluster, &groups).await;
        }
        for figures in led {
            self.keep(cluster, figures, memory).await;
        }
    }

    async fn change(&self, change: Change) -> Option<Changed> {
        match timeout(STEP, self.meta.change(change)).await {
            Ok(Ok(changed)) => Some(changed),
            Ok(Err(error)) => {
                debug!("the cluster's state was not changed: {error}");
                None
            }
            Err(_) => None,
        }
    }

    /// Says what this node is, when the cluster knows something else, and once after every start:
    /// a node that nobody can reach does not hear what is known of it.
    async fn describe(&self, cluster: &Cluster, memory: &mut Memory) {
        let Some(description) = self.storable_description() else { return };
        let Some(known) = cluster.members.get(&self.meta.me()) else { return };
        if !memory.described || known.description() != description {
            let change = Change::describe(self.meta.me(), &description);
            memory.described |= self.change(change).await == Some(Changed::Done);
        }
    }

    /// This node's description, without what the cluster's level cannot store.
    fn storable_description(&self) -> Option<Description> {
        let description = self.description.borrow().clone()?;
        let zone = self.meta.cluster().borrow().storable_zone(description.zone);
        Some(Description { zone, ..description })
    }

    /// The meta group's leader says where groups should be, and who has left.
    async fn plan(&self, cluster: &Cluster, groups: &[GroupFigures]) {
        // Before anything is placed: replicas go to the new node, not away from others.
        if let Some((old, new)) = cluster.replaced().next() {
            let change = Change::set_standing(old, Standing::Removing);
            if self.change(change).await == Some(Changed::Done) {
                info!("{new} takes the place of {old}");
            }
            return;
        }
        if cluster.may_switch_authority()
            && self.change(Change::switch_authority()).await == Some(Changed::Done)
        {
            info!("every node trusts the new authority: certificates come from it now");
        }
        let groups: Vec<GroupId> = groups.iter().map(|figures| figures.group).collect();
        for (group, placement) in placement::changes(cluster, &groups) {
            info!("{group} belongs on {}", names(&placement));
            self.change(Change::place(group, &placement)).await;
        }
        let leaving = cluster.members.iter().filter(|(_, m)| m.standing == Standing::Removing);
        for (node, _) in leaving {
            if cluster.may_forget(*node)
                && self.change(Change::forget(*node)).await == Some(Changed::Done)
            {
                info!("{node} has left the cluster");
            }
        }
    }

    /// A leader moves its group to where it should be, and gives way.
    async fn keep(
        self: &Arc<Self>,
        cluster: &Cluster,
        figures: &GroupFigures,
        memory: &mut Memory,
    ) {
        let group = figures.group;
        let Some(placement) = cluster.placement.get(&group) else { return };
        let me = self.meta.me();
        let stays = placement.voters.contains(&me);
        let settled = stays
            && figures.joint.is_empty()
            && figures.voters == placement.voters.iter().copied().collect()
            && figures.learners == placement.learners.iter().copied().collect();
        // A collector that cannot write its files gives way by itself.
        let may_hang = group != GroupId::ACCOUNTING;
        let drains = cluster.members.get(&me).is_some_and(|m| !m.is_active())
            || may_hang && memory.standstill.sees(figures, monotonic());
        if !settled && (stays || !self.give_way_before_leaving(figures, placement).await) {
            match timeout(STEP, self.groups.move_to(group, placement.clone())).await {
                Ok(Ok(moved)) => memory.tell(group, &moved),
                Ok(Err(reason)) => debug!("{reason}"),
                Err(_) => debug!("{group}: a change of members takes long"),
            }
            // Who drains does not wait for a replica that may never come.
            if !drains {
                return;
            }
        }
        if settled && !placement.reached {
            self.change(Change::reached(group, placement)).await;
        }
        self.balance(cluster, figures, placement, drains, memory).await;
    }

    /// A leader that will not be a member any more lets one lead that will. True when somebody
    /// else leads now.
    async fn give_way_before_leaving(
        self: &Arc<Self>,
        figures: &GroupFigures,
        placement: &Placement,
    ) -> bool {
        let fit = self.groups.successors(figures.group);
        let next = placement.voters.iter().find(|node| fit.contains(node));
        match next {
            Some(next) => self.give_way(figures.group, *next).await,
            None => false,
        }
    }

    async fn balance(
        self: &Arc<Self>,
        cluster: &Cluster,
        figures: &GroupFigures,
        placement: &Placement,
        drains: bool,
        memory: &mut Memory,
    ) {
        let group = figures.group;
        let fit = self.groups.successors(group);
        let is_active = |node: &NodeId| cluster.members.get(node).is_some_and(Member::is_active);
        let preferred = placement.voters.first().filter(|node| fit.contains(node));
        let next = match preferred {
            Some(preferred) if is_active(preferred) => *preferred,
            _ if drains => match fit.iter().find(|node| is_active(node)) {
                Some(other) => *other,
                None => return,
            },
            _ => return,
        };
        let patient = memory.led_since.get(&group).is_some_and(|since| since.elapsed() >= SETTLE)
            && memory.last_transfer.is_none_or(|at| at.elapsed() >= BETWEEN);
        if next == self.meta.me() || !(drains || patient) {
            return;
        }
        memory.last_transfer = Some(monotonic());
        if group == GroupId::ACCOUNTING
            && let Some(reason) = self.collecting.hindrance(next).await
        {
            return memory.tell(group, &Moved::Waiting(format!("{next} cannot collect: {reason}")));
        }
        self.give_way(group, next).await;
    }

    /// Hands a group over, and waits for a moment only: servers may take long to answer, and neither other
    /// groups nor what this node has to say wait for them. True when the other node leads now.
    async fn give_way(self: &Arc<Self>, group: GroupId, next: NodeId) -> bool {
        let handed = timeout(BETWEEN, self.hand_over(group, next)).await;
        match &handed {
            Ok(Ok(())) => info!("{next} leads {group} now"),
            Ok(Err(kept)) => debug!("{kept}"),
            Err(_) => info!("{next} is to lead {group} when what is under way there has ended"),
        }
        matches!(handed, Ok(Ok(())))
    }

    /// Hands the leadership of a group to `next`: no new transaction begins, those under way are
    /// finished and recorded, then the other node leads. It goes on when the caller has gone: an
    /// operator may not wait for it, and half-way nobody sends.
    ///
    /// # Errors
    ///
    /// When leadership stays here; then this node goes on sending.
    pub async fn hand_over(self: &Arc<Self>, group: GroupId, next: NodeId) -> Result<(), Kept> {
        let steward = Arc::clone(self);
        let handing = tokio::spawn(async move { steward.give(group, next).await });
        handing.await.unwrap_or_else(|failed| Err(Kept::Failed(failed.to_string())))
    }

    async fn give(&self, group: GroupId, next: NodeId) -> Result<(), Kept> {
        if self.meta.leader(group) != Some(self.meta.me()) {
            return Err(Kept::NotLed(group));
        }
        if !self.groups.successors(group).contains(&next) {
            return Err(Kept::NoSuccessor(group));
        }
        if !self.handing.lock().insert(group) {
            return Err(Kept::UnderWay(group));
        }
        let _handing = Handing(self, group);
        // Who has just been elected begins to send a moment later: not while another one takes over.
        let retired = async {
            while !self.groups.retire(group) && group.is_partition() {
                tokio::time::sleep(TAKE_OVER_POLL).await;
            }
        };
        // One that does not come to it has nothing under way.
        let _late = timeout(TAKE_OVER, retired).await;
        tokio::select! {
            idle = timeout(FINISH, self.sending.idle(group)) => if idle.is_err() {
                warn!("{group} is handed over while sessions still work on it");
            },
            () = self.standstill(group) => {
                warn!("{group} is handed over with results that this node's disk does not take");
            }
            () = self.cut_off(group) => {
                self.groups.resume(group);
                return Err(Kept::NoSuccessor(group));
            }
        }
        let handed = self.transfer(group, next).await;
        if handed.is_err() {
            self.groups.resume(group);
        }
        handed
    }

    /// Resolves when no majority answers for a group any more: then no outcome can be recorded, and
    /// waiting for one is in vain.
    async fn cut_off(&self, group: GroupId) {
        let me = self.meta.me();
        let at_work =
            |f: &GroupFigures| f.group != group || f.is_at_work(me, GroupFigures::SILENCE);
        while self.groups.figures().iter().all(at_work) {
            tokio::time::sleep(CUT_OFF_POLL).await;
        }
    }

    /// Resolves when the state of a group does not go on here: what waits to be recorded waits in vain.
    async fn standstill(&self, group: GroupId) {
        let mut standstill = Standstill::default();
        let mut hangs = |f: &GroupFigures| f.group == group && standstill.sees(f, monotonic());
        while !self.groups.figures().iter().any(&mut hangs) {
            tokio::time::sleep(CUT_OFF_POLL).await;
        }
    }

    async fn transfer(&self, group: GroupId, next: NodeId) -> Result<(), Kept> {
        self.groups.transfer(group, next).await.map_err(Kept::Failed)?;
        let taken = async {
            while self.meta.leader(group).is_none_or(|leader| leader == self.meta.me()) {
                tokio::time::sleep(TAKE_OVER_POLL).await;
            }
        };
        timeout(TAKE_OVER, taken).await.map_err(|_| Kept::NotTaken(group, next))
    }

    /// Hands over every group that this node leads, all at once, to whoever can take it; for a
    /// drain and a stop. Others hear that it leads nothing until it starts again.
    pub async fn hand_over_all(self: &Arc<Self>) -> Left {
        let me = self.meta.me();
        let led = self.groups.figures().into_iter().filter(|f| f.leader == Some(me));
        let led: Vec<GroupId> = led.map(|figures| figures.group).collect();
        let giving = join_all(led.iter().map(|group| self.give_away(*group)));
        let (given, ()) = tokio::join!(giving, self.announce());
        let mut left = Left::default();
        for (group, given) in led.into_iter().zip(given) {
            match given {
                Ok(()) => left.handed.push(group),
                Err(kept) => {
                    debug!("{kept}");
                    left.kept.push(group);
                }
            }
        }
        let stuck = |f: &GroupFigures| left.kept.contains(&f.group) && !f.is_at_work(me, HEARD);
        left.stuck = self.groups.figures().iter().filter(|f| stuck(f)).map(|f| f.group).collect();
        left
    }

    /// Says that this node leads nothing until it starts again.
    async fn announce(&self) {
        let Some(description) = self.storable_description() else { return };
        let leaving = Description { leaving: true, ..description };
        let change = self.change(Change::describe(self.meta.me(), &leaving));
        if timeout(ANNOUNCE, change).await.is_err() {
            debug!("the others did not hear in time that this node leaves");
        }
    }

    /// Hands a group over to the first one that takes it.
    async fn give_away(self: &Arc<Self>, group: GroupId) -> Result<(), Kept> {
        let mut last = Kept::NoSuccessor(group);
        for next in self.heirs(group) {
            match self.hand_over(group, next).await {
                Ok(()) | Err(Kept::NotLed(_)) => return Ok(()),
                Err(Kept::UnderWay(_)) => {
                    while self.handing.lock().contains(&group) {
                        tokio::time::sleep(TAKE_OVER_POLL).await;
                    }
                    last = Kept::UnderWay(group);
                }
                Err(kept) => last = kept,
            }
        }
        if self.meta.leader(group) == Some(self.meta.me()) { Err(last) } else { Ok(()) }
    }

    /// Who could lead a group, the best first: groups that are given away go to different nodes.
    fn heirs(&self, group: GroupId) -> Vec<NodeId> {
        let cluster = self.meta.cluster().borrow().clone();
        let placed = cluster.placement.get(&group).map(|p| p.voters.clone()).unwrap_or_default();
        let rank = |node: &NodeId| {
            let active = cluster.members.get(node).is_some_and(Member::is_active);
            (!active, placed.iter().position(|voter| voter == node).unwrap_or(usize::MAX))
        };
        let mut heirs = self.groups.successors(group);
        heirs.sort_by_key(rank);
        heirs
    }
}

impl Memory {
    /// Logs what became of a step, once.
    fn tell(&mut self, group: GroupId, moved: &Moved) {
        let text = match moved {
            Moved::There => {
                self.said.remove(&group);
                return;
            }
            Moved::Step(what) | Moved::Waiting(what) => what,
        };
        if self.said.get(&group) != Some(text) {
            info!("{group}: {text}");
            self.said.insert(group, text.clone());
        }
    }
}

fn names(placement: &Placement) -> String {
    let text: Vec<String> = placement.voters.iter().map(NodeId::to_string).collect();
    text.join(" ")
}
