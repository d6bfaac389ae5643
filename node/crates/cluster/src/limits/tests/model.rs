//! Model test of the lease protocol: a deterministic simulation of nodes, coordinators and a
//! network that loses, delays and repeats messages. It checks that the receiver never sees a limit
//! exceeded, and that each limit is fully used after a fault-free period.

mod losses;
mod traffic;
mod utilisation;

use std::collections::VecDeque;
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::id::{GroupId, NodeId};
use convoy_config::settings::Rate;
use convoy_outbound::limits::{LimitKey, LimitSpec};

use self::traffic::{LimitUse, connect, send, transfer};
use crate::limits::coordinator::Coordinator;
use crate::limits::lessee::Lessee;
use crate::limits::protocol::{ENTITLEMENT_RESERVED, LeaseRequest, LeaseResponse};
use crate::limits::schedule::Schedule;

const GROUP: GroupId = GroupId::partition(0);
/// The default duration of one simulation step.
const STEP_MS: u64 = 50;
/// How long a connection may take to close when it must close immediately.
const END_MS: u64 = 1_500;
/// Number of seeds per test. `CONVOY_SEEDS` overrides it, as in `make model`.
const SEEDS: u64 = 12;
/// The seed and node count of a simulation to trace, for debugging.
const TRACED: Option<(u64, usize)> = None;

/// A `splitmix64` random number generator.
struct Rng(u64);

impl Rng {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    fn below(&mut self, n: u64) -> u64 {
        self.next() % n.max(1)
    }

    /// Returns true with probability 1/`n`.
    fn once_in(&mut self, n: u64) -> bool {
        self.below(n) == 0
    }
}

struct Node {
    id: NodeId,
    /// The node's clock: its offset, and its rate in thousandths of real time.
    clock: (Duration, u64),
    lessee: Option<Lessee>,
    coordinator: Option<Coordinator>,
    former: Vec<(Vec<NodeId>, Instant)>,
    members: Vec<NodeId>,
    limits: Vec<u32>,
    lines: Vec<LimitUse>,
    paused_until_ms: u64,
    /// Until this time, connections that stayed open while the node was paused do not count against
    /// the limit.
    excused_until_ms: u64,
    schedule: Schedule,
    /// The number and send time of the request in flight.
    asking: Option<(u64, u64)>,
}

enum Payload {
    Ask(LeaseRequest),
    Answer(LeaseResponse, Instant),
    Prompt,
}

struct Packet {
    at_ms: u64,
    from: usize,
    to: usize,
    payload: Payload,
}

/// The kind of a simulated limit.
#[derive(Clone, Copy, Debug)]
enum Kind {
    Places,
    Rate { period: Duration },
}

struct Simulation {
    rng: Rng,
    now_ms: u64,
    step_ms: u64,
    /// The usual upper bound of a packet's delay.
    delay_ms: u64,
    /// Whether coordinators send prompts.
    prompts: bool,
    /// The number of lease requests so far.
    requests: u64,
    base: Instant,
    nodes: Vec<Node>,
    leader: Option<usize>,
    epoch: u64,
    elect_ms: u64,
    packets: Vec<Packet>,
    cut: Vec<Vec<bool>>,
    loss: u64,
    kinds: Vec<Kind>,
    /// For each limit, the values recently configured on any node, as time and value.
    in_force: Vec<VecDeque<(u64, u64)>>,
    events: Vec<VecDeque<u64>>,
    members: Vec<NodeId>,
    incarnation: u64,
    used: Vec<u64>,
    seed: u64,
}

fn bound(kind: Kind, line: usize, limit: u32) -> LimitSpec {
    let key = LimitKey::from_text(&format!("limit-{line} x.example/v"));
    match kind {
        Kind::Places => LimitSpec::connections(key, limit),
        Kind::Rate { period } => LimitSpec::events(key, Rate { events: limit.into(), period }),
    }
}

impl Node {
    fn time(&self, base: Instant, now_ms: u64) -> Instant {
        base + self.clock.0 + Duration::from_micros(now_ms * self.clock.1)
    }
}

impl Simulation {
    fn new(seed: u64, nodes: u64, kinds: &[(Kind, u32)]) -> Self {
        let mut rng = Rng(seed);
        let members: Vec<NodeId> = (1..=nodes).map(NodeId).collect();
        let base = monotonic();
        let node = |id: &NodeId, rng: &mut Rng| Node {
            id: *id,
            clock: (Duration::from_millis(rng.below(100_000)), 999 + rng.below(3)),
            lessee: Some(Lessee::new(*id, rng.next(), 1, members.clone())),
            coordinator: None,
            former: Vec::new(),
            members: members.clone(),
            limits: kinds.iter().map(|(_, limit)| *limit).collect(),
            lines: kinds.iter().map(|_| LimitUse::default()).collect(),
            paused_until_ms: 0,
            excused_until_ms: 0,
            schedule: Schedule::new(base),
            asking: None,
        };
        let count = members.len();
        Self {
            nodes: members.iter().map(|id| node(id, &mut rng)).collect(),
            rng,
            now_ms: 0,
            step_ms: STEP_MS,
            delay_ms: 100,
            prompts: true,
            requests: 0,
            base,
            leader: None,
            epoch: 0,
            elect_ms: 0,
            packets: Vec::new(),
            cut: vec![vec![false; count]; count],
            loss: 0,
            kinds: kinds.iter().map(|(kind, _)| *kind).collect(),
            in_force: kinds.iter().map(|(_, n)| VecDeque::from([(0, u64::from(*n))])).collect(),
            events: kinds.iter().map(|_| VecDeque::new()).collect(),
            used: vec![0; kinds.len()],
            members,
            incarnation: 1000,
            seed,
        }
    }

    fn is_up(&self, node: usize) -> bool {
        self.nodes[node].lessee.is_some() && self.nodes[node].paused_until_ms <= self.now_ms
    }

    fn step(&mut self) {
        self.now_ms += self.step_ms;
        self.trace(|| (0..self.kinds.len()).map(|line| self.describe(line)).collect());
        self.elect();
        self.deliver();
        for node in 0..self.nodes.len() {
            if self.is_up(node) {
                self.work(node);
                self.send_request(node);
            }
        }
        self.check();
    }

    /// Elects a new leader some time after the old one was lost.
    fn elect(&mut self) {
        if let Some(leader) = self.leader {
            if !self.is_up(leader) {
                self.leader = None;
                self.elect_ms = self.now_ms + 500 + self.rng.below(1500);
            }
        } else if self.now_ms >= self.elect_ms {
            let up: Vec<usize> = (0..self.nodes.len())
                .filter(|n| self.is_up(*n) && self.members.contains(&self.nodes[*n].id))
                .collect();
            if let Some(node) = up.get(self.rng.below(up.len() as u64) as usize) {
                self.leader = Some(*node);
                self.epoch += 1;
            }
        }
    }

    fn post(&mut self, from: usize, to: usize, payload: Payload) {
        if from != to && (self.cut[from][to] || self.loss > 0 && self.rng.once_in(self.loss)) {
            return;
        }
        let late = self.loss > 0 && self.rng.once_in(10);
        let delay = match (from == to, late) {
            (true, _) => 0,
            (false, true) => self.rng.below(4000),
            (false, false) => self.rng.below(self.delay_ms),
        };
        self.packets.push(Packet { at_ms: self.now_ms + delay, from, to, payload });
    }

    fn deliver(&mut self) {
        // Two passes, so that a node's responses to its own requests arrive in the same step.
        for _ in 0..2 {
            let now_ms = self.now_ms;
            let due = self.packets.extract_if(.., |packet| packet.at_ms <= now_ms);
            let due: Vec<Packet> = due.collect();
            for packet in due {
                if !self.is_up(packet.to) {
                    // Messages to a paused node are delivered when it resumes.
                    if self.nodes[packet.to].lessee.is_some() {
                        let at_ms = self.nodes[packet.to].paused_until_ms;
                        self.packets.push(Packet { at_ms, ..packet });
                    }
                    continue;
                }
                match packet.payload {
                    Payload::Ask(ask) => self.answer(packet.from, packet.to, &ask),
                    Payload::Answer(answer, sent) => {
                        self.receive_response(packet.to, &answer, sent)
                    }
                    Payload::Prompt => {
                        let now = self.nodes[packet.to].time(self.base, now_ms);
                        self.nodes[packet.to].schedule.hurry(now);
                    }
                }
            }
        }
    }

    fn answer(&mut self, from: usize, to: usize, ask: &LeaseRequest) {
        if self.leader != Some(to) {
            return;
        }
        let now = self.nodes[to].time(self.base, self.now_ms);
        let epoch = self.epoch;
        let node = &mut self.nodes[to];
        if node.coordinator.as_ref().is_none_or(|c| c.epoch() != epoch) {
            let former = node.former.clone();
            node.coordinator = Some(Coordinator::new(epoch, &node.members, former, now));
        }
        let members = node.members.clone();
        let answer = node.coordinator.as_mut().and_then(|c| c.ask(ask, &members, now));
        let prompts = node.coordinator.as_mut().map(Coordinator::take_prompts).unwrap_or_default();
        if self.prompts {
            for node in prompts {
                self.post(to, node.0 as usize - 1, Payload::Prompt);
            }
        }
        self.trace(|| format!("{from} {ask:?}\n        {to} {answer:?}"));
        if let Some(answer) = answer {
            let sent = self.nodes[from].time(self.base, self.now_ms);
            self.post(to, from, Payload::Answer(answer, sent));
        }
    }

    fn receive_response(&mut self, node: usize, answer: &LeaseResponse, _: Instant) {
        let now_ms = self.now_ms;
        let node = &mut self.nodes[node];
        let Some((number, sent_ms)) = node.asking else { return };
        if number != answer.number {
            return;
        }
        node.asking = None;
        let (now, sent) = (node.time(self.base, now_ms), node.time(self.base, sent_ms));
        if let Some(lessee) = &mut node.lessee {
            lessee.answer(GROUP, answer, sent, now);
        }
    }

    fn send_request(&mut self, at: usize) {
        let now_ms = self.now_ms;
        let now = self.nodes[at].time(self.base, now_ms);
        let node = &mut self.nodes[at];
        if node.asking.is_some_and(|(_, sent_ms)| sent_ms + 1000 <= now_ms) {
            node.asking = None;
        }
        let Some(lessee) = &mut node.lessee else { return };
        if lessee.is_urgent() {
            node.schedule.hurry(now);
        }
        let Some(leader) = self.leader else { return };
        if node.asking.is_some() || node.schedule.next() > now {
            return;
        }
        lessee.tidy(now);
        let ask = lessee.ask(GROUP, now);
        node.schedule.sent(lessee, now);
        if let Some(ask) = ask {
            node.asking = Some((ask.number, now_ms));
            self.requests += 1;
            self.post(at, leader, Payload::Ask(ask));
        }
    }

    /// Opens and closes a node's connections, and sends its messages.
    fn work(&mut self, at: usize) {
        let now_ms = self.now_ms;
        let now = self.nodes[at].time(self.base, now_ms);
        let node = &mut self.nodes[at];
        let Some(lessee) = &mut node.lessee else { return };
        for (i, line) in node.lines.iter_mut().enumerate() {
            let bound = bound(self.kinds[i], i, node.limits[i]);
            match self.kinds[i] {
                Kind::Places if line.queued.is_some() => {
                    transfer(lessee, &bound, line, now, now_ms)
                }
                Kind::Places => connect(lessee, &bound, line, now, now_ms, &mut self.rng),
                Kind::Rate { .. } => {
                    let sent = send(lessee, &bound, line, now);
                    self.events[i].extend(std::iter::repeat_n(now_ms, sent as usize));
                    if sent > 0 && TRACED.is_some() {
                        println!("{now_ms:>7} {at} sends {sent} of limit-{i}");
                    }
                }
            }
        }
    }

    fn check(&mut self) {
        let now_ms = self.now_ms;
        for (i, kind) in self.kinds.iter().enumerate() {
            for node in self.nodes.iter().filter(|node| node.lessee.is_some()) {
                let limit = u64::from(node.limits[i]);
                self.in_force[i].retain(|(_, earlier)| *earlier != limit);
                self.in_force[i].push_back((now_ms, limit));
            }
            let memory_ms = match kind {
                Kind::Places => 12_000,
                Kind::Rate { period } => period.as_millis() as u64 + 12_000,
            };
            while self.in_force[i].front().is_some_and(|(at, _)| at + memory_ms < now_ms) {
                self.in_force[i].pop_front();
            }
            let max_limit = self.in_force[i].iter().map(|(_, n)| *n).max().unwrap_or(0);
            let used = match kind {
                Kind::Places => {
                    let counted = |node: &&Node| {
                        node.lessee.is_some()
                            && node.paused_until_ms <= now_ms
                            && node.excused_until_ms <= now_ms
                    };
                    let nodes = self.nodes.iter().filter(counted);
                    nodes.map(|node| node.lines[i].open.len() as u64).sum()
                }
                Kind::Rate { period } => {
                    let period_ms = period.as_millis() as u64;
                    while self.events[i].front().is_some_and(|at| at + period_ms <= now_ms) {
                        self.events[i].pop_front();
                    }
                    self.events[i].len() as u64
                }
            };
            self.used[i] = used;
            assert!(
                used <= max_limit,
                "seed {}: at {now_ms} ms limit {i}: {used} of {max_limit}\n{}",
                self.seed,
                self.describe(i)
            );
        }
    }

    fn describe(&self, line: usize) -> String {
        let mut text = format!("leader {:?} epoch {}\n", self.leader, self.epoch);
        for node in &self.nodes {
            let sights = node.lessee.as_ref().map(|lessee| {
                let now = node.time(self.base, self.now_ms);
                let sights = lessee.sights(now).into_iter();
                sights.map(|s| (s.granted, s.used, s.state)).collect::<Vec<_>>()
            });
            let open = node.lines[line].open.len();
            text += &format!("{} members {:?} open {open} {sights:?}\n", node.id, node.members);
        }
        text
    }

    /// Prints a trace line if this simulation is selected by `TRACED`.
    fn trace(&self, text: impl FnOnce() -> String) {
        if TRACED == Some((self.seed, self.nodes.len())) {
            println!("{:>7} {}", self.now_ms, text());
        }
    }

    /// Injects a random fault or changes a node's demand.
    fn inject_fault(&mut self) {
        let count = self.nodes.len() as u64;
        let node = self.rng.below(count) as usize;
        match self.rng.below(12) {
            0 if self.alive() > 2 => self.kill(node),
            1 | 2 => self.revive(node),
            3 if self.nodes[node].lessee.is_some() => {
                let pause = 200 + self.rng.below(12_000);
                self.trace(|| format!("{node} pauses for {pause}"));
                self.nodes[node].paused_until_ms = self.now_ms + pause;
                if pause > 300 {
                    self.nodes[node].excused_until_ms = self.now_ms + pause + END_MS + 100;
                }
            }
            4 => {
                let other = self.rng.below(count) as usize;
                self.cut[node][other] = !self.cut[node][other];
            }
            5 => self.cut.iter_mut().for_each(|row| row.fill(false)),
            6 => self.loss = [0, 0, 3, 10][self.rng.below(4) as usize],
            7 => {
                // Change the leader although the old one is alive.
                self.leader = None;
                self.elect_ms = self.now_ms + 500 + self.rng.below(2000);
            }
            _ => self.set_demand(node),
        }
    }

    fn set_demand(&mut self, node: usize) {
        let line = self.rng.below(self.kinds.len() as u64) as usize;
        let demands = [0, 0, 1, 3, 30, 200];
        self.nodes[node].lines[line].demand = demands[self.rng.below(6) as usize];
    }

    fn alive(&self) -> usize {
        self.nodes.iter().filter(|node| node.lessee.is_some()).count()
    }

    fn kill(&mut self, node: usize) {
        self.trace(|| format!("{node} dies"));
        let node = &mut self.nodes[node];
        (node.lessee, node.coordinator, node.asking) = (None, None, None);
        for line in &mut node.lines {
            (line.rate, line.retry_at) = (None, None);
            line.open.clear();
        }
    }

    fn revive(&mut self, node: usize) {
        self.incarnation += 1;
        let incarnation = self.incarnation;
        let node = &mut self.nodes[node];
        if node.lessee.is_none() {
            node.lessee = Some(Lessee::new(node.id, incarnation, 1, node.members.clone()));
            node.schedule = Schedule::new(self.base);
        }
    }

    /// Revives all nodes and repairs the network.
    fn heal(&mut self) {
        for node in 0..self.nodes.len() {
            self.revive(node);
            self.nodes[node].paused_until_ms = 0;
        }
        self.cut.iter_mut().for_each(|row| row.fill(false));
        self.loss = 0;
    }

    fn run(&mut self, seconds: u64, trouble_every: u64) {
        for _ in 0..seconds * 1000 / self.step_ms {
            self.step();
            if trouble_every > 0 && self.rng.once_in(trouble_every) {
                self.inject_fault();
            }
        }
    }

    /// The average utilisation of each limit over the given number of seconds.
    fn average(&mut self, seconds: u64) -> Vec<f64> {
        let mut sums = vec![0; self.kinds.len()];
        let steps = seconds * 1000 / self.step_ms;
        for _ in 0..steps {
            self.step();
            for (sum, used) in sums.iter_mut().zip(&self.used) {
                *sum += *used;
            }
        }
        let limit = |i: usize| f64::from(self.nodes[0].limits[i]);
        (0..sums.len()).map(|i| sums[i] as f64 / steps as f64 / limit(i)).collect()
    }

    /// Updates the membership known to one node.
    fn set_members(&mut self, at: usize, members: &[NodeId]) {
        let now = self.nodes[at].time(self.base, self.now_ms);
        let node = &mut self.nodes[at];
        let old = std::mem::replace(&mut node.members, members.to_vec());
        node.former.push((old, now + ENTITLEMENT_RESERVED));
        if let Some(lessee) = &mut node.lessee {
            lessee.set_members(members.to_vec(), now);
        }
    }
}

fn limits() -> Vec<(Kind, u32)> {
    let rate = |seconds| Kind::Rate { period: Duration::from_secs(seconds) };
    vec![
        (Kind::Places, 20),
        (Kind::Places, 7),
        (Kind::Places, 2),
        (rate(60), 600),
        (rate(60), 40),
        (rate(60), 9),
        (rate(5), 100),
        (rate(1), 5),
        (Kind::Places, 1),
    ]
}

fn seeds() -> u64 {
    convoy_base::testing::seeds(SEEDS)
}

#[test]
fn limits_hold_under_random_faults() {
    for seed in 0..seeds() {
        let mut world = Simulation::new(seed, 2 + seed % 4, &limits());
        world.run(100, 12);
    }
}

/// Seed 95 covers a node that exceeds a lowered rate with an older lease. Seed 151 covers a node
/// that exceeds a connection limit when its requests arrive but the replies are lost for 17
/// seconds.
#[test]
fn limits_hold_while_they_change() {
    // Regression seeds. With 95, a node sent at the rate of a lease from before the limit was
    // lowered. With 151, a node's requests arrived but its responses did not.
    for seed in (0..seeds()).chain([95, 151]) {
        let mut world = Simulation::new(seed, 3, &limits());
        let mut due: Vec<(u64, usize, usize, u32)> = Vec::new();
        for second in 0..80 {
            world.run(1, 20);
            if world.rng.once_in(6) {
                let line = world.rng.below(limits().len() as u64) as usize;
                let limit = 1 + world.rng.below(60) as u32;
                for node in 0..3 {
                    due.push((second + world.rng.below(4), node, line, limit));
                }
            }
            for (_, node, line, limit) in due.extract_if(.., |(at, ..)| *at <= second) {
                world.nodes[node].limits[line] = limit;
            }
        }
    }
}

#[test]
fn limits_hold_while_members_come_and_go() {
    for seed in 0..seeds() {
        let mut world = Simulation::new(seed, 4, &limits());
        let all = world.members.clone();
        let mut due: Vec<(u64, usize, Vec<NodeId>)> = Vec::new();
        let mut settled = 0;
        for second in 0..150 {
            world.run(1, 25);
            if second >= settled && world.rng.once_in(8) {
                let mut members = all.clone();
                members.truncate(2 + world.rng.below(3) as usize);
                world.members.clone_from(&members);
                for node in 0..4 {
                    due.push((second + world.rng.below(5), node, members.clone()));
                }
                settled = second + 5;
            }
            for (_, node, members) in due.extract_if(.., |(at, ..)| *at <= second) {
                world.set_members(node, &members);
            }
        }
    }
}

/// Sets the demand on all nodes, one node or two nodes, depending on the seed.
fn set_demand(world: &mut Simulation, seed: u64) {
    let nodes = world.nodes.len();
    for (i, node) in world.nodes.iter_mut().enumerate() {
        let wants = match seed % 3 {
            0 => true,
            1 => i == 0,
            _ => i + 2 > nodes - 1,
        };
        node.lines.iter_mut().for_each(|line| line.demand = if wants { 200 } else { 0 });
    }
}

#[test]
fn limits_are_fully_used_after_a_fault_free_period() {
    for seed in 0..seeds() / 3 {
        let mut world = Simulation::new(seed, 3, &limits());
        world.run(40, 12);
        world.heal();
        set_demand(&mut world, seed);
        world.run(100, 0);
        let used = world.average(60);
        // The minimum utilisation of each limit. It is below 1 because time is lost at each
        // handover when nodes take turns or one node holds the whole rate. For the limit of seven
        // connections, one connection is also reserved for failover.
        let expected = [0.88, 0.78, 0.75, 0.9, 0.85, 0.85, 0.85, 0.75, 0.7];
        for (i, (used, expected)) in used.iter().zip(expected).enumerate() {
            assert!(*used >= expected, "seed {seed}: limit {i}: {used}\n{}", world.describe(i));
        }
    }
}

#[test]
fn single_node_gets_the_whole_limit_immediately() {
    let mut world = Simulation::new(1, 1, &limits());
    set_demand(&mut world, 0);
    let lessee = world.nodes[0].lessee.as_mut().unwrap();
    assert!(lessee.is_alone() && lessee.ask(GROUP, world.base).is_none());
    world.run(1, 0);
    assert_eq!((world.used[0], world.used[1], world.used[2]), (20, 7, 2));
    world.run(60, 0);
    assert!(world.used[3] >= 570, "{:?}", world.used);
}

#[test]
fn first_connection_needs_no_coordinator() {
    let mut world = Simulation::new(2, 3, &limits());
    // Run until every node is entitled to safe shares.
    world.run(10, 0);
    world.leader = None;
    world.elect_ms = u64::MAX;
    for node in &mut world.nodes {
        node.lines[0].demand = 1;
    }
    world.step();
    assert_eq!(world.used[0], 3);
}

#[test]
fn share_of_a_dead_node_is_reclaimed() {
    let mut world = Simulation::new(3, 3, &limits());
    world.run(10, 0);
    world.kill(2);
    for node in &mut world.nodes {
        node.lines[0].demand = 200;
    }
    world.run(90, 0);
    assert_eq!(world.used[0], 20);
}

#[test]
fn leases_survive_the_failure_of_their_coordinator() {
    let mut world = Simulation::new(4, 3, &limits());
    world.run(10, 0);
    world.nodes[1].lines[0].demand = 200;
    world.run(15, 0);
    let leader = world.leader.unwrap();
    assert!(world.nodes[1].lines[0].open.len() >= 18);
    if leader != 1 {
        world.kill(leader);
        let mut least = u64::MAX;
        for _ in 0..200 {
            world.step();
            least = least.min(world.used[0]);
        }
        assert!(least >= 10, "{least}");
    }
}

/// Part of even a small connection limit (below 20) must be kept for idle nodes. If one node could
/// lease all of it and then failed, the other nodes would have no share, and the failed node's mail
/// would wait eight seconds after failover.
#[test]
fn successor_of_a_node_that_used_the_whole_limit_starts_immediately() {
    for seed in 0..seeds() {
        let minute = Kind::Rate { period: Duration::from_secs(60) };
        let limits = [(Kind::Places, 12), (minute, 900), (Kind::Places, 5)];
        let mut world = Simulation::new(seed, 3, &limits);
        world.run(10, 0);
        let leader = world.leader.unwrap();
        world.nodes[leader].lines.iter_mut().for_each(|line| line.demand = 200);
        world.run(30, 0);
        assert!(world.nodes[leader].lines[0].open.len() >= 10, "seed {seed}");
        assert!(world.nodes[leader].lines[2].open.len() >= 4, "seed {seed}");
        world.kill(leader);
        let others = (0..3).filter(|node| *node != leader);
        for other in others.clone() {
            world.nodes[other].lines.iter_mut().for_each(|line| line.demand = 200);
        }
        world.step();
        for other in others {
            assert!(!world.nodes[other].lines[0].open.is_empty(), "seed {seed}: {other}");
        }
        assert_eq!(world.events[1].back(), Some(&world.now_ms), "seed {seed}: nothing is sent");
        assert_eq!(
            world.used[2], 1,
            "seed {seed}: one of five connections is reserved for failover"
        );
        // After nine seconds the dead node's lease has expired, but its safe share stays reserved
        // for another minute.
        world.run(9, 0);
        assert!(world.used[2] >= 3, "seed {seed}: {} of five", world.used[2]);
    }
}
