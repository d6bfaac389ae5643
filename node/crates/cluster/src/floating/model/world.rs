//! The simulated cluster: its network, the changes of `meta` and of its voters, and the faults.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use convoy_base::clock::monotonic;
use convoy_base::id::NodeId;

use super::super::protocol::{Addresses, Assigned, Claimant, Claims, Voters};
use super::node::{Meta, Node};

pub(super) const ADDRESSES: usize = 3;
const NODES: u64 = 5;
const STEP_MS: u64 = 20;

/// A `splitmix64` random number generator.
pub(super) struct Random(u64);

impl Random {
    /// A number from 0 to `most`.
    pub(super) const fn up_to(&mut self, most: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % (most + 1)
    }

    pub(super) const fn chance(&mut self, percent: u64) -> bool {
        self.up_to(99) < percent
    }

    const fn node(&mut self) -> NodeId {
        NodeId(1 + self.up_to(NODES - 1))
    }
}

enum Message {
    Heartbeat(Rc<Claims>),
    Answer { to: Claimant, round: u64, granted: Option<Addresses>, assigned: Assigned },
}

/// The faults that affect all nodes.
#[derive(Clone, Copy, Default)]
struct Conditions {
    loss_percent: u64,
    slowest_message_ms: u64,
    slowest_kernel_ms: u64,
}

pub(super) struct World {
    random: Random,
    hold: Duration,
    time_ms: u64,
    nodes: Vec<Node>,
    /// The messages on their way, with sender and receiver, by their time of arrival.
    messages: BTreeMap<u64, Vec<(NodeId, NodeId, Message)>>,
    /// Until when the messages from one node to another are lost.
    cuts: BTreeMap<(NodeId, NodeId), u64>,
    conditions: Conditions,
    meta: Meta,
    /// The history of the voters.
    memberships: Vec<Voters>,
    /// The time and the address of the first violation.
    pub(super) conflict: Option<(u64, IpAddr)>,
    /// For each address, the number of steps without an owner since it first had one.
    pub(super) lapses: [u64; ADDRESSES],
    was_owned: [bool; ADDRESSES],
}

fn address(number: usize) -> IpAddr {
    IpAddr::from([192, 0, 2, u8::try_from(number).unwrap()])
}

impl World {
    /// The clocks run 1 % slow, right, or 1 % fast.
    pub(super) fn new(seed: u64, hold: Duration) -> Self {
        let (mut random, start) = (Random(seed), monotonic());
        let nodes = (0..ADDRESSES).map(address).zip((1..).map(NodeId)).collect();
        let meta = Meta { index: 1, nodes };
        let node = |id| Node::new(NodeId(id), (start, 990 + 10 * random.up_to(2)), meta.clone());
        let nodes = (1..=NODES).map(node).collect();
        Self {
            random,
            hold,
            time_ms: 0,
            nodes,
            messages: BTreeMap::new(),
            cuts: BTreeMap::new(),
            conditions: Conditions::default(),
            meta,
            memberships: vec![Voters(vec![[1, 2, 3].map(NodeId).into()])],
            conflict: None,
            lapses: [0; ADDRESSES],
            was_owned: [false; ADDRESSES],
        }
    }

    fn node(&mut self, id: NodeId) -> &mut Node {
        self.nodes.iter_mut().find(|node| node.id == id).unwrap()
    }

    pub(super) fn voters(&self) -> &Voters {
        self.memberships.last().unwrap()
    }

    pub(super) fn assigned(&self) -> [NodeId; ADDRESSES] {
        std::array::from_fn(|number| self.meta.nodes[&address(number)])
    }

    /// The node whose kernel has each address.
    pub(super) fn owners(&self) -> [Option<NodeId>; ADDRESSES] {
        std::array::from_fn(|number| self.owners_of(address(number)).next())
    }

    fn owners_of(&self, address: IpAddr) -> impl Iterator<Item = NodeId> {
        self.nodes.iter().filter(move |node| node.kernel.contains_key(&address)).map(|node| node.id)
    }

    pub(super) fn assign(&mut self, number: usize, node: NodeId) {
        self.meta.index += 1;
        self.meta.nodes.insert(address(number), node);
    }

    pub(super) fn kill(&mut self, id: NodeId, for_ms: u64) {
        let until = self.time_ms + for_ms;
        let node = self.node(id);
        (node.process, node.dead_until) = (None, until);
    }

    pub(super) fn pause(&mut self, id: NodeId, for_ms: u64) {
        self.node(id).paused_until = self.time_ms + for_ms;
    }

    pub(super) fn stall_meta(&mut self, id: NodeId, for_ms: u64) {
        self.node(id).stalled_until = self.time_ms + for_ms;
    }

    pub(super) fn cut(&mut self, from: NodeId, to: NodeId, for_ms: u64) {
        self.cuts.insert((from, to), self.time_ms + for_ms);
    }

    pub(super) fn isolate(&mut self, id: NodeId, for_ms: u64) {
        self.split(&[id].into(), for_ms);
    }

    /// Cuts `part` off from the other nodes and from the leader of `meta`.
    fn split(&mut self, part: &BTreeSet<NodeId>, for_ms: u64) {
        for inside in part {
            self.stall_meta(*inside, for_ms);
            for outside in (1..=NODES).map(NodeId).filter(|node| !part.contains(node)) {
                self.cut(*inside, outside, for_ms);
                self.cut(outside, *inside, for_ms);
            }
        }
    }

    /// Begins joint consensus, as Raft does only once the previous change is committed.
    pub(super) fn change_voters(&mut self, new: BTreeSet<NodeId>) {
        if self.is_membership_committed() && self.voters().0.len() == 1 {
            self.memberships.push(Voters(vec![self.voters().0[0].clone(), new]));
        }
    }

    fn is_membership_committed(&self) -> bool {
        let is_current = |node: &Node| node.membership + 1 == self.memberships.len();
        self.voters().has_majority(|id| self.nodes.iter().any(|it| it.id == id && is_current(it)))
    }

    pub(super) fn inject_fault(&mut self) {
        let (node, other) = (self.random.node(), self.random.node());
        let number = usize::try_from(self.random.up_to(99)).unwrap() % ADDRESSES;
        let owner = self.assigned()[number];
        let longest_ms = if self.random.chance(40) { 300 } else { 7000 };
        let for_ms = self.random.up_to(longest_ms);
        match self.random.up_to(11) {
            0 => self.kill(node, for_ms),
            1 => self.pause(node, for_ms),
            2 => self.cut(node, other, for_ms),
            3 => self.split(&[owner, node].into(), for_ms),
            4 => self.stall_meta(node, 2 * for_ms),
            5 => {
                let third = self.random.node();
                self.change_voters([node, other, third].into());
            }
            6 => {
                self.conditions = Conditions {
                    loss_percent: self.random.up_to(2) * 10,
                    slowest_message_ms: self.random.up_to(2) * 250,
                    slowest_kernel_ms: self.random.up_to(2) * 400,
                };
            }
            7 => self.conditions = Conditions::default(),
            8 => self.kill(owner, for_ms),
            9 => self.pause(owner, for_ms),
            10 => self.isolate(owner, for_ms),
            _ => {}
        }
        if self.random.chance(50) {
            self.assign(number, other);
        }
    }

    pub(super) fn heal(&mut self) {
        self.conditions = Conditions::default();
        self.cuts.clear();
        for node in &mut self.nodes {
            (node.dead_until, node.paused_until, node.stalled_until) = (0, 0, 0);
        }
    }

    /// Runs for a random time.
    pub(super) fn wait(&mut self, longest_ms: u64) {
        let for_ms = self.random.up_to(longest_ms);
        self.run(for_ms);
    }

    pub(super) fn run(&mut self, for_ms: u64) {
        for _ in 0..for_ms / STEP_MS {
            self.time_ms += STEP_MS;
            if self.voters().0.len() == 2 && self.is_membership_committed() {
                self.memberships.push(Voters(vec![self.voters().0[1].clone()]));
            }
            for (from, to, message) in self.messages.remove(&self.time_ms).unwrap_or_default() {
                self.deliver(from, to, message);
            }
            for at in 0..self.nodes.len() {
                let Some(claims) = self.step(at).map(Rc::new) else { continue };
                for to in (1..=NODES).map(NodeId) {
                    self.send(claims.claimant.node, to, Message::Heartbeat(Rc::clone(&claims)));
                }
            }
            self.check();
        }
    }

    /// Lets one machine work. Returns the round that it sends.
    fn step(&mut self, at: usize) -> Option<Claims> {
        let node = &mut self.nodes[at];
        let now = node.clock(self.time_ms);
        node.kernel.retain(|_, expires| now < *expires);
        if self.time_ms < node.dead_until.max(node.paused_until) {
            return None;
        }
        let is_behind =
            node.meta.index < self.meta.index || node.membership + 1 < self.memberships.len();
        if is_behind && self.time_ms >= node.stalled_until && self.random.chance(80) {
            (node.meta, node.membership) = (self.meta.clone(), self.memberships.len() - 1);
            if let Some(process) = &mut node.process {
                process.witness.observe(now, &self.memberships[node.membership]);
            }
        }
        let voters = &self.memberships[node.membership];
        if node.process.is_none() {
            node.start(self.time_ms, voters, self.hold);
        }
        node.call_kernel(now, self.conditions.slowest_kernel_ms, &mut self.random);
        node.round(now, voters, &mut self.random)
    }

    fn send(&mut self, from: NodeId, to: NodeId, message: Message) {
        let is_cut = self.cuts.get(&(from, to)).is_some_and(|until| self.time_ms < *until);
        if from != to && (is_cut || self.random.chance(self.conditions.loss_percent)) {
            return;
        }
        let rare_factor = if self.random.chance(3) { 12 } else { 1 };
        let steps =
            1 + self.random.up_to(self.conditions.slowest_message_ms * rare_factor) / STEP_MS;
        self.messages.entry(self.time_ms + steps * STEP_MS).or_default().push((from, to, message));
    }

    fn deliver(&mut self, from: NodeId, to: NodeId, message: Message) {
        let time_ms = self.time_ms;
        let node = self.node(to);
        if time_ms < node.paused_until {
            let later = node.paused_until.next_multiple_of(STEP_MS);
            self.messages.entry(later).or_default().push((from, to, message));
            return;
        }
        let now = node.clock(time_ms);
        let Some(process) = &mut node.process else { return };
        match message {
            Message::Heartbeat(claims) => {
                let assigned = node.meta.of(from);
                let is_assigned = |address| assigned.addresses.contains(&address);
                let granted = process.witness.judge(now, &claims, is_assigned);
                let (claimant, round) = (claims.claimant, claims.round);
                self.send(to, from, Message::Answer { to: claimant, round, granted, assigned });
            }
            Message::Answer { to, .. } if to != process.me => {}
            Message::Answer { round, granted, assigned, .. } => {
                process.assigned.update(assigned);
                if let Some(granted) = granted {
                    process.holder.answer(now, round, from, granted);
                }
            }
        }
    }

    fn check(&mut self) {
        for number in 0..ADDRESSES {
            let owners = self.owners_of(address(number)).count();
            if owners > 1 {
                self.conflict.get_or_insert((self.time_ms, address(number)));
            }
            self.was_owned[number] |= owners > 0;
            self.lapses[number] += u64::from(self.was_owned[number] && owners == 0);
        }
    }
}
