//! The coordinator's state for one leased limit: what each node may be using, and what it is
//! granted next.

use std::collections::BTreeMap;
use std::time::Duration;

use convoy_base::clock::Instant;
use convoy_base::id::NodeId;
use convoy_delivery::limits::{Bound, Measure};

use super::coordinator::Room;
use super::protocol::{Grant, Item, LEASE_COUNTED};
use super::{max_min, safe_share};

/// If there is less than one unit for each node that wants some, the units rotate among the nodes
/// in time slices of this length.
const TURN: Duration = Duration::from_secs(15);
/// A limit stops being leased when no node has wanted more than its safe share for this long.
const CALM: Duration = Duration::from_secs(10);

/// A grant that may be in use.
#[derive(Clone, Copy, Debug)]
struct Granted {
    serial: u64,
    amount: u64,
    /// The grant stays reserved until this time.
    until: Instant,
}

/// The coordinator's state for one node's lease.
#[derive(Clone, Debug, Default)]
struct Hold {
    /// The grants in the order in which they were made. The first is the one that the node is known
    /// to use, and the last is the one that it will use.
    grants: Vec<Granted>,
    /// The amount that the node reported. `None` if it did not list the limit, in which case it has
    /// its safe share.
    said: Option<u64>,
    /// The lease replaces the node's safe share until this time.
    bound_until: Option<Instant>,
    wanted: u64,
    limit: u64,
    waiting_since: Option<Instant>,
    turn_until: Option<Instant>,
    /// For a rate limit: the node's allowance is used up until this time.
    busy_until: Option<Instant>,
}

impl Hold {
    /// The most that the node may use under its unexpired grants.
    fn leased(&self, now: Instant) -> u64 {
        let live = self.grants.iter().filter(|granted| granted.until > now);
        live.map(|granted| granted.amount).max().unwrap_or(0)
    }
}

/// A limit that is being leased.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    bound: Bound,
    /// The hash of the limit's key.
    hash: u64,
    /// Whether the current request lists this limit.
    named: bool,
    holds: BTreeMap<NodeId, Hold>,
    /// During the learning phase: the amount that each node had at its first request.
    told: BTreeMap<NodeId, u64>,
    /// For a rate that only one node may hold at a time: when the next node may start.
    free_at: Instant,
    calm_since: Option<Instant>,
}

impl Entry {
    pub(super) fn new(bound: &Bound, room: &Room<'_>) -> Self {
        Self {
            bound: bound.clone(),
            hash: safe_share::hash(bound.key.as_str()),
            named: false,
            holds: BTreeMap::new(),
            told: BTreeMap::new(),
            // A node may have used up the rate before this coordinator started.
            free_at: room.started + LEASE_COUNTED + gap(bound),
            calm_since: None,
        }
    }

    /// During the learning phase, records what a node may be using when it first makes contact.
    pub(super) fn first_contact(&mut self, node: NodeId, room: &Room<'_>) {
        if room.learning {
            let amount = self.sure(node, room);
            self.told.entry(node).or_insert(amount);
        }
    }

    /// Applies a node's report on this limit.
    pub(super) fn note(&mut self, node: NodeId, item: &Item, room: &Room<'_>) {
        self.named = true;
        let hold = self.holds.entry(node).or_default();
        (hold.wanted, hold.limit) = (item.wanted.max(item.used), item.bound.units);
        hold.said = Some(item.amount);
        if hold.wanted == 0 {
            (hold.waiting_since, hold.turn_until) = (None, None);
        }
        let own = item.grant.filter(|(epoch, _)| *epoch == room.epoch).map(|(_, serial)| serial);
        let known = own.filter(|serial| hold.grants.iter().any(|g| g.serial == *serial));
        let least = safe_share::least(&self.bound, room.members.len());
        let had = hold.leased(room.now) >= least;
        match known {
            Some(serial) => {
                hold.grants.retain(|granted| granted.serial >= serial);
                // The node has acknowledged this grant, so it is bound by it.
                let heard = room.heard(node).map(|at| at + LEASE_COUNTED);
                hold.bound_until = hold.bound_until.max(heard);
            }
            // The grant came from another coordinator, or from an earlier period in which this
            // limit was leased.
            None => {
                hold.grants.retain(|granted| granted.serial > 0);
                let until = room.now + LEASE_COUNTED;
                hold.grants.insert(0, Granted { serial: 0, amount: item.amount, until });
            }
        }
        let busy_until = room.now + item.wait;
        let has = hold.leased(room.now) >= least;
        if has {
            hold.busy_until = Some(busy_until);
        } else if had {
            self.free_at = self.free_at.max(busy_until);
            hold.busy_until = None;
        }
        // While the nodes' configurations differ, the smallest limit applies.
        let live = self.holds.iter().filter(|(node, hold)| hold.limit > 0 && room.is_live(**node));
        if let Some(units) = live.map(|(_, hold)| hold.limit).min() {
            let changed = Bound { units, ..item.bound.clone() };
            if changed != self.bound && units == item.bound.units {
                self.bound = changed;
            }
        }
    }

    /// Whether the current request listed this limit. Resets the flag for the next request.
    pub(super) fn was_named(&mut self) -> bool {
        std::mem::take(&mut self.named)
    }

    /// Records that a node's request listed all its leases, and this limit was not among them.
    pub(super) fn note_absent(&mut self, node: NodeId) {
        if let Some(hold) = self.holds.get_mut(&node) {
            (hold.wanted, hold.limit, hold.said) = (0, 0, None);
            (hold.waiting_since, hold.turn_until) = (None, None);
        }
    }

    /// The most that a node may be using now.
    pub(super) fn reserved(&self, node: NodeId, room: &Room<'_>) -> u64 {
        let safe = room.safe(&self.bound, self.hash, node);
        let Some(hold) = self.holds.get(&node) else { return safe };
        let leased = hold.leased(room.now);
        if hold.bound_until.is_some_and(|until| until > room.now) {
            leased
        } else {
            leased.max(safe)
        }
    }

    /// The amount that a node certainly has, according to its own report.
    fn sure(&self, node: NodeId, room: &Room<'_>) -> u64 {
        let said = self.holds.get(&node).and_then(|hold| hold.said);
        said.unwrap_or_else(|| room.safe(&self.bound, self.hash, node))
    }

    /// Computes the grant for `node`.
    pub(super) fn grant(&mut self, node: NodeId, room: &Room<'_>, serial: &mut u64) -> Grant {
        self.lapse(room);
        let nodes = room.members.len();
        let all = safe_share::units(&self.bound, nodes);
        let least = safe_share::least(&self.bound, nodes);
        let current = self.reserved(node, room);
        let target = self.targets(node, room, all, least).get(&node).copied().unwrap_or(0);
        let (free, keep) = self.free(room, all);
        // A reserved amount is not necessarily available. While the reservations exceed the limit,
        // or are not fully known, a node starts from no more than it reported.
        let has = if keep && !room.learning { current } else { self.sure(node, room).min(current) };
        let mut amount = target.min(has + free);
        if amount < least {
            amount = 0;
        }
        let sure = self.sure(node, room).min(current);
        let gathering = room.gathering && amount < sure;
        if gathering {
            amount = sure;
        }
        let wait = (safe_share::is_exclusive(&self.bound, nodes) && current < least)
            .then(|| self.free_at.saturating_duration_since(room.now));
        let hold = self.holds.entry(node).or_default();
        let until = room.now + LEASE_COUNTED;
        if keep {
            let live = |granted: &&mut Granted| granted.until > room.now;
            hold.grants.iter_mut().filter(live).for_each(|granted| granted.until = until);
        }
        if gathering && !keep {
            return Grant { bound: self.bound.clone(), serial: 0, amount: None, keep, wait: None };
        }
        match hold.grants.last_mut() {
            Some(last) if last.amount == amount && last.serial > 0 => last.until = until,
            Some(_) | None => {
                *serial += 1;
                hold.grants.push(Granted { serial: *serial, amount, until });
            }
        }
        if !room.may_use_safe_share(node) {
            // Any response that entitles the node to safe shares also contains this lease.
            hold.bound_until = hold.bound_until.max(Some(until));
        }
        let serial = hold.grants.last().map_or(0, |granted| granted.serial);
        Grant { bound: self.bound.clone(), serial, amount: Some(amount), keep, wait }
    }

    /// Returns the number of unreserved units, and whether the reservations fit within the limit.
    /// Grants above a node's target are renewed only if they do.
    fn free(&self, room: &Room<'_>, all: u64) -> (u64, bool) {
        let used: u64 = room.nodes.iter().copied().map(|node| self.reserved(node, room)).sum();
        let mut free = all.saturating_sub(used);
        if room.learning {
            let told: u64 = self.told.values().sum();
            let heard: u64 = room.contacts.keys().map(|node| self.reserved(*node, room)).sum();
            free = free.min(told.saturating_sub(heard));
        }
        (free, used <= all)
    }

    /// Whether the node may use its safe share at any time: it is entitled to it, and has not
    /// acknowledged a lease that replaces it.
    fn is_free(&self, node: NodeId, room: &Room<'_>) -> bool {
        let bound_until = self.holds.get(&node).and_then(|hold| hold.bound_until);
        let bound = bound_until.is_some_and(|until| until > room.now);
        !bound && room.safe(&self.bound, self.hash, node) > 0
    }

    /// The target amounts for `asking` and for every node that is bound by a lease. What the other
    /// nodes may use stays reserved.
    fn targets(
        &mut self,
        asking: NodeId,
        room: &Room<'_>,
        all: u64,
        least: u64,
    ) -> BTreeMap<NodeId, u64> {
        let live: Vec<NodeId> =
            room.members.iter().copied().filter(|node| room.is_live(*node)).collect();
        if let Some(safe) = self.calm(&live, room, all) {
            return safe;
        }
        let takes_part = |node: &NodeId| *node == asking || !self.is_free(*node, room);
        let live: Vec<NodeId> = live.into_iter().filter(takes_part).collect();
        let others: Vec<NodeId> =
            room.nodes.iter().copied().filter(|n| !live.contains(n)).collect();
        let kept: u64 = others.iter().map(|node| self.reserved(*node, room)).sum();
        let mut all = all.saturating_sub(kept);
        if room.learning {
            let heard = others.iter().filter(|node| room.contacts.contains_key(node));
            let kept: u64 = heard.map(|node| self.reserved(*node, room)).sum();
            all = all.min(self.told.values().sum::<u64>().saturating_sub(kept));
        }
        let wanted = |node| self.holds.get(&node).map_or(0, |hold| hold.wanted.min(all));
        let wants: BTreeMap<NodeId, u64> = live.iter().map(|n| (*n, wanted(*n))).collect();
        let wishing = wants.values().filter(|want| **want > 0).count() as u64;
        if all >= least.saturating_mul(wishing) {
            return max_min::divide(all, least, &wants);
        }
        let chosen = self.turns(room, &wants, all / least.max(1));
        let wants = wants.into_iter().filter(|(node, _)| chosen.contains(node)).collect();
        max_min::divide(all, least, &wants)
    }

    /// The safe shares of the live nodes, if no node wants more than that and enough capacity is
    /// available.
    fn calm(
        &mut self,
        live: &[NodeId],
        room: &Room<'_>,
        all: u64,
    ) -> Option<BTreeMap<NodeId, u64>> {
        let silent = room.nodes.iter().copied().filter(|node| !live.contains(node));
        let kept: u64 = silent.map(|node| self.reserved(node, room)).sum();
        let share = |node: &NodeId| (*node, room.safe(&self.bound, self.hash, *node));
        let safe: BTreeMap<NodeId, u64> = live.iter().map(share).collect();
        let wanted = |node| self.holds.get(node).map_or(0, |hold| hold.wanted);
        let is_calm = safe.iter().all(|(node, share)| wanted(node) <= *share)
            && kept + safe.values().sum::<u64>() <= all;
        if !is_calm {
            self.calm_since = None;
            return None;
        }
        self.calm_since.get_or_insert(room.now);
        Some(safe)
    }

    /// Chooses the nodes that get a time slice when there is only enough for `places` of them.
    fn turns(
        &mut self,
        room: &Room<'_>,
        wants: &BTreeMap<NodeId, u64>,
        places: u64,
    ) -> Vec<NodeId> {
        let now = room.now;
        let turn = TURN.max(gap(&self.bound) * 3);
        let wishing = wants.iter().filter(|(_, want)| **want > 0).map(|(node, _)| *node);
        let wishing: Vec<NodeId> = wishing.collect();
        let mut chosen = Vec::new();
        for node in &wishing {
            let hold = self.holds.entry(*node).or_default();
            match hold.turn_until {
                Some(until) if until > now => chosen.push((until, *node)),
                Some(_) => (hold.turn_until, hold.waiting_since) = (None, Some(now)),
                None => _ = hold.waiting_since.get_or_insert(now),
            }
        }
        let places = usize::try_from(places).unwrap_or(usize::MAX);
        chosen.sort_unstable();
        chosen.truncate(places);
        let waits = |node: &NodeId| self.holds.get(node).and_then(|hold| hold.waiting_since);
        let mut waiting: Vec<(Instant, NodeId)> = wishing
            .iter()
            .filter(|node| !chosen.iter().any(|(_, other)| other == *node))
            .filter_map(|node| Some((waits(node)?, *node)))
            .collect();
        waiting.sort_unstable();
        for (_, node) in waiting.into_iter().take(places - chosen.len()) {
            let hold = self.holds.entry(node).or_default();
            (hold.turn_until, hold.waiting_since) = (Some(now + turn), None);
            chosen.push((now + turn, node));
        }
        chosen.into_iter().map(|(_, node)| node).collect()
    }

    /// Processes expired leases. A node that held a rate is assumed to have used it until its lease
    /// ended.
    fn lapse(&mut self, room: &Room<'_>) {
        let least = safe_share::least(&self.bound, room.members.len());
        let gap = gap(&self.bound);
        self.holds.retain(|node, hold| room.nodes.contains(node) || hold.leased(room.now) > 0);
        for hold in self.holds.values_mut() {
            if hold.busy_until.is_some() && hold.leased(room.now) < least {
                let ended = hold.grants.iter().map(|granted| granted.until).max();
                self.free_at = self.free_at.max(ended.unwrap_or(room.now) + gap);
                hold.busy_until = None;
            }
            if hold.grants.len() > 1 {
                hold.grants.retain(|granted| granted.until > room.now);
            }
        }
    }

    /// Whether leasing can stop, because every node has stayed within its safe share for a while.
    pub(super) fn is_over(&self, room: &Room<'_>) -> bool {
        let calm = self.calm_since.is_some_and(|since| since + CALM <= room.now);
        let within = |(node, hold): (&NodeId, &Hold)| {
            hold.leased(room.now) <= room.safe(&self.bound, self.hash, *node)
        };
        let exclusive = safe_share::is_exclusive(&self.bound, room.members.len());
        let spent = exclusive && self.free_at > room.now;
        calm && !room.learning && !spent && self.holds.iter().all(within)
    }
}

const fn gap(bound: &Bound) -> Duration {
    match bound.measure {
        Measure::Places => Duration::ZERO,
        Measure::Events { gap, .. } => gap,
    }
}
