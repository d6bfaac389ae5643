//! The lease driver: carries requests and responses between this node's lessee and the coordinators
//! of all partitions.
//!
//! Each node that leads partitions receives one call that covers all the limits it coordinates.
//! Calls are made every second, and immediately when a queue needs more than it may use. A call
//! without any request is a prompt: it asks the called node to send its own requests now.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::id::{GroupId, NodeId};
use convoy_base::serial::Mutex;
use convoy_outbound::limits::{LimitAllocator, LimitKey, LimitSpec, Share, Usage};
use convoy_proto::limits as proto;
use convoy_proto::limits::limits_client::LimitsClient;
use convoy_proto::limits::limits_server::{Limits, LimitsServer};
use convoy_state::api::{DeliverySource, Meta, Peers};
use convoy_state::meta::model::Cluster;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::sync::{Notify, watch};
use tonic::{Request, Response, Status};

use super::coordinator::Coordinator;
use super::debts::{self, Debts};
use super::lessee::{Lessee, LimitStatus};
use super::protocol::{ENTITLEMENT_RESERVED, LeaseRequest, LeaseResponse};
use super::schedule::Schedule;
use super::wire;

/// The interval at which unused limits are forgotten.
const TIDY_INTERVAL: Duration = Duration::from_secs(1);
/// The shortest time between two writes of the debts.
const SAVE_PAUSE: Duration = Duration::from_millis(250);
/// Timeout for a coordinator's response.
const TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of requests in one call.
const MAX_REQUESTS: usize = 1024;
/// Maximum size of one call, enough for several thousand limits in each of many partitions.
const MESSAGE_MAX: usize = 64 << 20;

/// The dependencies of the lease driver.
pub struct LeaseDriverDeps {
    /// Provides the membership and the leader of each group.
    pub meta: Arc<dyn Meta>,
    /// Reports which partitions this node leads.
    pub work: Arc<dyn DeliverySource>,
    /// Connections to the other nodes.
    pub peers: Arc<dyn Peers>,
    /// The number of queue partitions, over which the limits are distributed.
    pub partitions: u32,
    /// The file for what was sent ahead of slow rate limits.
    pub debt_file: Option<std::path::PathBuf>,
}

/// Runs this node's side of the lease protocol, both as lessee and as coordinator.
pub struct Driver {
    deps: LeaseDriverDeps,
    incarnation: u64,
    lessee: Mutex<Lessee>,
    leading: Mutex<Leading>,
    changed: watch::Sender<u64>,
    urgent: Notify,
    /// Notified when there are nodes to prompt.
    prompting: Notify,
    debts: Mutex<Debts>,
    /// Notified when the members are to be asked for their debts, and when this node has a long one.
    asking: Notify,
    indebted: Notify,
}

/// The partitions whose limits this node coordinates.
#[derive(Debug, Default)]
struct Leading {
    members: Vec<NodeId>,
    /// Earlier memberships, each with the time until which a node may still be using it.
    former: Vec<(Vec<NodeId>, Instant)>,
    coordinators: BTreeMap<GroupId, Coordinator>,
    /// The nodes that the coordinators want to hear from.
    to_prompt: BTreeSet<NodeId>,
}

impl Leading {
    fn update_members(&mut self, members: &[NodeId], now: Instant) {
        self.former.retain(|(_, until)| *until > now);
        if self.members != members {
            let old = std::mem::replace(&mut self.members, members.to_vec());
            if !old.is_empty() {
                self.former.push((old, now + ENTITLEMENT_RESERVED));
            }
        }
    }
}

/// The responses from one node. `sent` is when the requests were sent.
struct Reply {
    from: NodeId,
    sent: Instant,
    answers: Vec<(GroupId, LeaseResponse)>,
}

impl Driver {
    /// Creates a driver from the current membership. Call [`Self::run`] to start it.
    #[must_use]
    pub fn new(deps: LeaseDriverDeps) -> Arc<Self> {
        let me = deps.meta.me();
        let members = members(me, &deps.meta.cluster().borrow());
        let incarnation = rand::random();
        let lessee = Lessee::new(me, incarnation, deps.partitions, members.clone());
        let leading = Leading { members, ..Leading::default() };
        Arc::new(Self {
            debts: Mutex::new(Debts::open(deps.debt_file.as_deref())),
            asking: Notify::new(),
            indebted: Notify::new(),
            deps,
            incarnation,
            lessee: Mutex::new(lessee),
            leading: Mutex::new(leading),
            changed: watch::Sender::new(0),
            urgent: Notify::new(),
            prompting: Notify::new(),
        })
    }

    /// The gRPC service that other nodes call, for the cluster listener.
    #[must_use]
    pub fn service(self: &Arc<Self>) -> LimitsServer<Service> {
        LimitsServer::new(Service(Arc::clone(self))).max_decoding_message_size(MESSAGE_MAX)
    }

    /// The status of all limits that are in use or leased on this node, sorted by name, each with
    /// its coordinating node.
    #[must_use]
    pub fn sights(&self) -> Vec<(LimitStatus, Option<NodeId>)> {
        let sights = self.lessee.lock().sights(monotonic());
        let leader = |group| self.deps.meta.leader(group);
        sights.into_iter().map(|sight| (leader(sight.group), sight)).map(|(l, s)| (s, l)).collect()
    }

    /// Sends requests and applies responses until the node stops. Spawn it on the multi-thread
    /// runtime.
    pub async fn run(self: Arc<Self>) {
        tokio::select! {
            () = self.send_requests() => {}
            () = self.send_prompts() => {}
            () = self.ask_for_debts() => {}
            () = self.save_debts() => {}
        }
    }

    async fn send_requests(&self) {
        let mut cluster = self.deps.meta.cluster();
        let mut calls = FuturesUnordered::new();
        // The nodes with a call in flight, and those of them that have missed a request meanwhile.
        let (mut calling, mut missed) = (HashSet::new(), HashSet::new());
        let (mut schedule, mut tidy_at, mut end) = (Schedule::new(monotonic()), monotonic(), None);
        loop {
            let now = monotonic();
            // A lease has expired. The reduction must take effect now, not at the next request.
            if end.is_some_and(|end| end <= now) {
                self.announce_change();
            }
            if tidy_at <= now {
                self.lessee.lock().tidy(now);
                tidy_at = now + TIDY_INTERVAL;
            }
            if schedule.next() <= now {
                self.refresh_members(now);
                self.refresh_standby(now);
                missed.clone_from(&calling);
                let started = self.request(&|node| !calling.contains(&node), now);
                for (node, call) in started {
                    calling.insert(node);
                    calls.push(call);
                }
                schedule.sent(&self.lessee.lock(), now);
            }
            end = self.lessee.lock().next_end(now);
            let wake = end.map_or_else(|| schedule.next(), |end| end.min(schedule.next()));
            tokio::select! {
                () = tokio::time::sleep_until(wake.into()) => {}
                () = self.urgent.notified() => schedule.hurry(monotonic()),
                change = cluster.changed() => match change {
                    Ok(()) => {
                        self.refresh_members(monotonic());
                        schedule.hurry(monotonic());
                    }
                    // The queue has shut down, so the node is stopping.
                    Err(_) => return,
                },
                Some(reply) = calls.next() => {
                    let reply: Reply = reply;
                    calling.remove(&reply.from);
                    self.apply_reply(&reply);
                    if missed.remove(&reply.from) {
                        let started = self.request(&|node| node == reply.from, monotonic());
                        for (node, call) in started {
                            calling.insert(node);
                            calls.push(call);
                        }
                    }
                }
            }
        }
    }

    /// Prompts the nodes that this node's coordinators want to hear from.
    async fn send_prompts(&self) {
        let mut calls = FuturesUnordered::new();
        loop {
            tokio::select! {
                () = self.prompting.notified() => {}
                Some(_) = calls.next() => continue,
            }
            let nodes = std::mem::take(&mut self.leading.lock().to_prompt);
            for node in nodes {
                if node == self.deps.meta.me() {
                    self.urgent.notify_one();
                } else {
                    calls.extend(self.call(node, &[], monotonic()));
                }
            }
        }
    }

    async fn ask_for_debts(&self) {
        loop {
            self.asking.notified().await;
            let asked = self.debts.lock().asked();
            let debt = |(key, _): &(LimitKey, _)| proto::Debt {
                key: key.as_str().to_owned(),
                ..Default::default()
            };
            let list = proto::DebtList { debts: asked.iter().map(debt).collect() };
            if asked.is_empty() {
                continue;
            }
            let members = members(self.deps.meta.me(), &self.deps.meta.cluster().borrow());
            let answers = members.into_iter().map(|node| self.debts_of(node, list.clone()));
            let answers = futures_util::future::join_all(answers).await;
            let now = monotonic();
            for (at, (key, assumed)) in asked.into_iter().enumerate() {
                let end = |list: &Option<proto::DebtList>| {
                    let debt = list.as_ref().and_then(|it| it.debts.get(at));
                    debt.map_or(assumed, |it| now + Duration::from_millis(it.wait_ms))
                };
                let known = answers.iter().map(end).max().unwrap_or(assumed);
                let ready_at = self.update_lessee(|it| it.shorten_wait(&key, assumed, known));
                self.debts.lock().settle(key, ready_at);
            }
        }
    }

    async fn debts_of(&self, node: NodeId, list: proto::DebtList) -> Option<proto::DebtList> {
        if node == self.deps.meta.me() {
            return Some(self.own_debts(list));
        }
        let mut client = LimitsClient::new(self.deps.peers.channel(node).ok()?)
            .max_decoding_message_size(MESSAGE_MAX);
        let asked = tokio::time::timeout(self.deps.peers.call_timeout(TIMEOUT), client.debts(list));
        Some(asked.await.ok()?.ok()?.into_inner())
    }

    fn own_debts(&self, mut list: proto::DebtList) -> proto::DebtList {
        let now = monotonic();
        for debt in &mut list.debts {
            let former = self.debts.lock().former(&debt.key);
            let end = self
                .lessee
                .lock()
                .debt(&LimitKey::from_text(&debt.key))
                .map_or(former, |at| at.max(former));
            debt.wait_ms = end.saturating_duration_since(now).as_millis() as u64;
        }
        list
    }

    async fn save_debts(&self) {
        let mut saved = std::collections::HashMap::new();
        loop {
            self.indebted.notified().await;
            let current = self.lessee.lock().debts(monotonic() + debts::SHORT);
            let all = self.debts.lock().list(current, monotonic());
            let is_new = all.iter().any(|(key, debt)| saved.get(key) != Some(debt));
            if let Some(path) = self.deps.debt_file.clone().filter(|_| is_new) {
                match debts::save(path, &all).await {
                    Ok(()) => saved = all,
                    Err(error) => {
                        tracing::warn!("cannot store what was sent under rate limits: {error}")
                    }
                }
            }
            tokio::time::sleep(SAVE_PAUSE).await;
        }
    }

    fn refresh_members(&self, now: Instant) {
        let members = members(self.deps.meta.me(), &self.deps.meta.cluster().borrow());
        self.leading.lock().update_members(&members, now);
        self.update_lessee(|lessee| lessee.set_members(members, now));
    }

    fn refresh_standby(&self, now: Instant) {
        let may_send = |group: GroupId| {
            self.term(group).is_some_and(|term| self.deps.work.may_send(group, term))
        };
        let is_standby = !(0..self.deps.partitions).map(GroupId::partition).any(may_send);
        self.lessee.lock().set_standby(is_standby, now);
    }

    /// Calls `update`, and then wakes the tasks that its effects concern.
    fn update_lessee<T>(&self, update: impl FnOnce(&mut Lessee) -> T) -> T {
        let mut lessee = self.lessee.lock();
        let result = update(&mut lessee);
        if lessee.is_urgent() {
            self.urgent.notify_one();
        }
        if lessee.take_changed() {
            self.announce_change();
        }
        result
    }

    fn announce_change(&self) {
        self.changed.send_modify(|count| *count += 1);
    }

    /// Sends requests to the coordinating nodes that `is_due` selects, and returns the calls to
    /// other nodes.
    fn request(
        &self,
        is_due: &dyn Fn(NodeId) -> bool,
        now: Instant,
    ) -> Vec<(NodeId, impl Future<Output = Reply> + use<>)> {
        let mut calls = Vec::new();
        for (node, asks) in self.build_requests(is_due, now) {
            if node == self.deps.meta.me() {
                self.apply_reply(&self.handle_locally(asks, now));
            } else if let Some(call) = self.call(node, &asks, now) {
                calls.push((node, call));
            }
        }
        calls
    }

    fn build_requests(
        &self,
        is_due: &dyn Fn(NodeId) -> bool,
        now: Instant,
    ) -> BTreeMap<NodeId, Vec<(GroupId, LeaseRequest)>> {
        let mut asks: BTreeMap<NodeId, Vec<(GroupId, LeaseRequest)>> = BTreeMap::new();
        let groups = (0..self.deps.partitions).map(GroupId::partition);
        let led = groups.filter_map(|group| Some((group, self.deps.meta.leader(group)?)));
        let led: Vec<_> = led.filter(|(_, leader)| is_due(*leader)).collect();
        let mut lessee = self.lessee.lock();
        for (group, leader) in led {
            if let Some(ask) = lessee.ask(group, now) {
                asks.entry(leader).or_default().push((group, ask));
            }
        }
        asks
    }

    fn handle_locally(&self, asks: Vec<(GroupId, LeaseRequest)>, sent: Instant) -> Reply {
        let answer =
            |(group, ask): (GroupId, LeaseRequest)| Some((group, self.answer(group, &ask)?));
        let answers = asks.into_iter().filter_map(answer).collect();
        Reply { from: self.deps.meta.me(), sent, answers }
    }

    /// Calls another node. Returns `None` if there is no channel to it.
    fn call(
        &self,
        node: NodeId,
        asks: &[(GroupId, LeaseRequest)],
        sent: Instant,
    ) -> Option<impl Future<Output = Reply> + use<>> {
        let channel = self.deps.peers.channel(node).ok()?;
        let request = proto::ShareRequest {
            node_id: self.deps.meta.me().0,
            incarnation: self.incarnation,
            asks: asks.iter().map(|(group, ask)| wire::ask(*group, ask)).collect(),
        };
        let timeout = self.deps.peers.call_timeout(TIMEOUT);
        Some(async move {
            let mut client = LimitsClient::new(channel).max_decoding_message_size(MESSAGE_MAX);
            let asked = tokio::time::timeout(timeout, client.share(request)).await;
            let answers = match asked {
                Ok(Ok(reply)) => reply.into_inner().answers,
                Ok(Err(status)) => {
                    tracing::debug!("cannot request limit leases from {node}: {status}");
                    Vec::new()
                }
                Err(_) => Vec::new(),
            };
            let answers = answers.into_iter().map(wire::from_answer).collect();
            Reply { from: node, sent, answers }
        })
    }

    fn apply_reply(&self, reply: &Reply) {
        self.update_lessee(|lessee| {
            for (group, answer) in &reply.answers {
                lessee.answer(*group, answer, reply.sent, monotonic());
            }
        });
    }

    /// The Raft term in which this node coordinates the limits of `group`, or `None` if it does
    /// not. The node keeps coordinating during a leadership transfer, because the transfer waits
    /// for SMTP replies, whereas leases expire within seconds. This is safe: a node that has
    /// reported to the next coordinator accepts no further responses from the old one.
    fn term(&self, group: GroupId) -> Option<u64> {
        let work = &self.deps.work;
        let led = work.led().into_iter().find(|(led, _)| *led == group);
        let known = || self.leading.lock().coordinators.get(&group).map(Coordinator::epoch);
        led.map(|(_, term)| term)
            .or_else(|| known().filter(|term| work.is_responsible(group, *term)))
    }

    /// Handles a request as the coordinator of a group. Returns `None` unless this node is certain
    /// to lead it.
    fn answer(&self, group: GroupId, ask: &LeaseRequest) -> Option<LeaseResponse> {
        let term = self.term(group)?;
        let members = members(self.deps.meta.me(), &self.deps.meta.cluster().borrow());
        let mut leading = self.leading.lock();
        // Check the leader's quorum lease while holding the lock. This ensures that every grant is
        // made before another node can have become leader.
        if !self.deps.work.may_send(group, term) {
            return None;
        }
        let now = monotonic();
        leading.update_members(&members, now);
        let Leading { former, coordinators, to_prompt, .. } = &mut *leading;
        let coordinator = coordinators
            .entry(group)
            .or_insert_with(|| Coordinator::new(term, &members, former.clone(), now));
        if coordinator.epoch() != term {
            *coordinator = Coordinator::new(term, &members, former.clone(), now);
        }
        let answer = coordinator.ask(ask, &members, now);
        to_prompt.extend(coordinator.take_prompts());
        if !to_prompt.is_empty() {
            self.prompting.notify_one();
        }
        answer
    }
}

/// The members of the cluster. If the membership is empty, node 1 is a standalone node; any other
/// node has simply not received its cluster's state yet.
fn members(me: NodeId, cluster: &Cluster) -> Vec<NodeId> {
    if cluster.members.is_empty() && me == NodeId(1) {
        return vec![me];
    }
    cluster.members.keys().copied().collect()
}

impl LimitAllocator for Driver {
    fn share(&self, bound: &LimitSpec, usage: Usage, now: Instant) -> Share {
        let share = self.update_lessee(|lessee| lessee.share(bound, usage, now));
        if bound.period <= debts::SHORT {
            return share;
        }
        if usage.busy_until > Some(now + debts::SHORT) {
            self.indebted.notify_one();
        }
        self.debts.lock().check(bound, share, now).unwrap_or_else(|| {
            self.asking.notify_one();
            Share { units: 0, ready_at: None, ..share }
        })
    }

    fn set_idle(&self, key: &LimitKey, idle: u64) {
        self.update_lessee(|lessee| lessee.set_idle(key, idle, monotonic()));
    }

    fn changed(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }
}

impl std::fmt::Debug for Driver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Driver").field("incarnation", &self.incarnation).finish_non_exhaustive()
    }
}

/// The gRPC service that handles lease requests from other nodes.
#[derive(Clone, Debug)]
pub struct Service(Arc<Driver>);

#[tonic::async_trait]
impl Limits for Service {
    async fn debts(
        &self,
        request: Request<proto::DebtList>,
    ) -> Result<Response<proto::DebtList>, Status> {
        Ok(Response::new(self.0.own_debts(request.into_inner())))
    }

    async fn share(
        &self,
        request: Request<proto::ShareRequest>,
    ) -> Result<Response<proto::ShareReply>, Status> {
        let proto::ShareRequest { node_id, incarnation, asks } = request.into_inner();
        if asks.len() > MAX_REQUESTS {
            return Err(Status::invalid_argument("too many lease requests in one call"));
        }
        if asks.is_empty() {
            self.0.urgent.notify_one();
        }
        let asks = asks.into_iter().map(|ask| wire::from_ask(NodeId(node_id), incarnation, ask));
        let answer = |(group, ask): (GroupId, LeaseRequest)| {
            self.0.answer(group, &ask).map(|answer| wire::answer(group, &answer))
        };
        Ok(Response::new(proto::ShareReply { answers: asks.filter_map(answer).collect() }))
    }
}

#[cfg(test)]
mod tests {
    use convoy_state::api::RaftGroups as _;

    use super::*;
    use crate::testing::TestCluster;

    /// A leadership transfer can outlast the three-second leases when a server is slow to reply to
    /// a final dot. Without a coordinator, all nodes would fall back to their safe shares and low
    /// rates would stall.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn coordinator_keeps_granting_leases_during_a_leadership_transfer() {
        let world = TestCluster::of(3, 1).await;
        let group = GroupId::partition(0);
        let leader = world.leader(group).unwrap();
        world.stop_reconciler(leader);
        let driver = &world.nodes[&leader].limits;
        let is_answered = || {
            // Use a new incarnation each time, because a repeated request number would be ignored.
            let ask = LeaseRequest {
                node: NodeId(9),
                incarnation: rand::random(),
                number: 1,
                heard: 0,
                epoch: 0,
                members: world.ids(),
                right: None,
                items: Vec::new(),
            };
            driver.answer(group, &ask).is_some()
        };
        world.until("the leader responds", is_answered).await;
        assert!(world.queue(leader).retire(group));
        world.until("the leader still responds", is_answered).await;
    }
}
