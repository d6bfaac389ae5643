//! The coordinator's state for one leased limit: what each node may be using, and what it is
//! granted next.

use std::collections::BTreeMap;
use std::time::Duration;

use convoy_base::clock::Instant;
use convoy_base::id::NodeId;
use convoy_delivery::limits::{LimitKind, LimitSpec};

use super::coordinator::DivisionContext;
use super::protocol::{Grant, Item, LEASE_RESERVED};
use super::{max_min, safe_share};

/// If a limit is too small to give every node with demand a usable share, the nodes take turns,
/// each for a time slice of this length.
const TIME_SLICE: Duration = Duration::from_secs(15);
/// A limit stops being leased when no node has wanted more than its safe share for this long.
const UNCONTENDED_FOR: Duration = Duration::from_secs(10);

/// A grant that the node may still be using.
#[derive(Clone, Copy, Debug)]
struct Granted {
    serial: u64,
    amount: u64,
    /// The grant stays reserved until this time.
    until: Instant,
}

/// The coordinator's state for one node's lease.
#[derive(Clone, Debug, Default)]
struct NodeLease {
    /// The grants in the order in which they were made. The first is the latest one that the node
    /// is known to use, and the last is the one that it will use once it receives the newest
    /// response.
    grants: Vec<Granted>,
    /// The amount that the node last reported it may use. `None` if its request did not list this
    /// limit, in which case it is using its safe share.
    reported: Option<u64>,
    /// The lease replaces the node's safe share until this time.
    bound_until: Option<Instant>,
    wanted: u64,
    limit: u64,
    waiting_since: Option<Instant>,
    turn_until: Option<Instant>,
    /// For a rate limit: the node's allowance is used up until this time.
    busy_until: Option<Instant>,
}

impl NodeLease {
    /// The most that the node may use under its unexpired grants.
    fn leased(&self, now: Instant) -> u64 {
        let live = self.grants.iter().filter(|granted| granted.until > now);
        live.map(|granted| granted.amount).max().unwrap_or(0)
    }
}

/// A limit that is being leased.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    bound: LimitSpec,
    /// The hash of the limit's key.
    hash: u64,
    /// Whether the lease request that is being processed lists this limit.
    listed: bool,
    leases: BTreeMap<NodeId, NodeLease>,
    /// During the learning phase: the amount that each node had at its first request.
    initial_amounts: BTreeMap<NodeId, u64>,
    /// For a rate that only one node may hold at a time: when the next node may start.
    free_at: Instant,
    uncontended_since: Option<Instant>,
}

impl Entry {
    pub(super) fn new(bound: &LimitSpec, context: &DivisionContext<'_>) -> Self {
        Self {
            bound: bound.clone(),
            hash: safe_share::hash(bound.key.as_str()),
            listed: false,
            leases: BTreeMap::new(),
            initial_amounts: BTreeMap::new(),
            // Another node may have used up the rate under the previous coordinator, so wait until
            // its lease has expired and the gap between two events has passed.
            free_at: context.started + LEASE_RESERVED + gap(bound),
            uncontended_since: None,
        }
    }

    /// During the learning phase, records what a node may be using when it first makes contact.
    pub(super) fn first_contact(&mut self, node: NodeId, context: &DivisionContext<'_>) {
        if context.learning {
            let amount = self.reported_amount(node, context);
            self.initial_amounts.entry(node).or_insert(amount);
        }
    }

    /// Applies a node's report on this limit.
    pub(super) fn apply_report(
        &mut self,
        node: NodeId,
        item: &Item,
        context: &DivisionContext<'_>,
    ) {
        self.listed = true;
        let lease = self.leases.entry(node).or_default();
        (lease.wanted, lease.limit) = (item.wanted.max(item.used), item.bound.units);
        lease.reported = Some(item.amount);
        if lease.wanted == 0 {
            (lease.waiting_since, lease.turn_until) = (None, None);
        }
        let own = item.grant.filter(|(epoch, _)| *epoch == context.epoch).map(|(_, serial)| serial);
        let known = own.filter(|serial| lease.grants.iter().any(|g| g.serial == *serial));
        let least = safe_share::least(&self.bound, context.members.len());
        let had = lease.leased(context.now) >= least;
        match known {
            Some(serial) => {
                lease.grants.retain(|granted| granted.serial >= serial);
                // The node has acknowledged this grant, so it now uses the lease instead of its
                // safe share.
                let heard = context.acknowledged_at(node).map(|at| at + LEASE_RESERVED);
                lease.bound_until = lease.bound_until.max(heard);
            }
            // The node uses no grant that this entry knows: any grant it has came from another
            // coordinator, or from an earlier period in which this limit was leased. Reserve the
            // amount that it reports, under serial number 0.
            None => {
                lease.grants.retain(|granted| granted.serial > 0);
                let until = context.now + LEASE_RESERVED;
                lease.grants.insert(0, Granted { serial: 0, amount: item.amount, until });
            }
        }
        let busy_until = context.now + item.wait;
        let has = lease.leased(context.now) >= least;
        if has {
            lease.busy_until = Some(busy_until);
        } else if had {
            self.free_at = self.free_at.max(busy_until);
            lease.busy_until = None;
        }
        // While the nodes' configurations differ, the smallest limit applies.
        let live =
            self.leases.iter().filter(|(node, lease)| lease.limit > 0 && context.is_live(**node));
        if let Some(units) = live.map(|(_, lease)| lease.limit).min() {
            let changed = LimitSpec { units, ..item.bound.clone() };
            if changed != self.bound && units == item.bound.units {
                self.bound = changed;
            }
        }
    }

    /// Whether the current request listed this limit. Resets the flag for the next request.
    pub(super) fn take_listed(&mut self) -> bool {
        std::mem::take(&mut self.listed)
    }

    /// Records that a node's request listed all its leases, and this limit was not among them.
    pub(super) fn note_absent(&mut self, node: NodeId) {
        if let Some(lease) = self.leases.get_mut(&node) {
            (lease.wanted, lease.limit, lease.reported) = (0, 0, None);
            (lease.waiting_since, lease.turn_until) = (None, None);
        }
    }

    /// The most that a node may be using now.
    pub(super) fn reserved(&self, node: NodeId, context: &DivisionContext<'_>) -> u64 {
        let safe = context.safe(&self.bound, self.hash, node);
        let Some(lease) = self.leases.get(&node) else { return safe };
        let leased = lease.leased(context.now);
        if lease.bound_until.is_some_and(|until| until > context.now) {
            leased
        } else {
            leased.max(safe)
        }
    }

    /// The amount that a node certainly has, according to its own report.
    fn reported_amount(&self, node: NodeId, context: &DivisionContext<'_>) -> u64 {
        let reported_amount = self.leases.get(&node).and_then(|lease| lease.reported);
        reported_amount.unwrap_or_else(|| context.safe(&self.bound, self.hash, node))
    }

    /// Computes the grant for `node`.
    pub(super) fn grant(
        &mut self,
        node: NodeId,
        context: &DivisionContext<'_>,
        serial: &mut u64,
    ) -> Grant {
        self.expire_leases(context);
        let nodes = context.members.len();
        let all = safe_share::units(&self.bound, nodes);
        let least = safe_share::least(&self.bound, nodes);
        let current = self.reserved(node, context);
        let target = self.targets(node, context, all, least).get(&node).copied().unwrap_or(0);
        let (free, keep) = self.free(context, all);
        // The amount reserved for a node is only an upper bound on what it has. If the reservations
        // exceed the limit, or the coordinator is still learning them, base the grant on no more
        // than the node reported.
        let has = if keep && !context.learning {
            current
        } else {
            self.reported_amount(node, context).min(current)
        };
        let mut amount = target.min(has + free);
        if amount < least {
            amount = 0;
        }
        let sure = self.reported_amount(node, context).min(current);
        let gathering = context.gathering && amount < sure;
        if gathering {
            amount = sure;
        }
        let wait = (safe_share::is_exclusive(&self.bound, nodes) && current < least)
            .then(|| self.free_at.saturating_duration_since(context.now));
        let lease = self.leases.entry(node).or_default();
        let until = context.now + LEASE_RESERVED;
        if keep {
            let live = |granted: &&mut Granted| granted.until > context.now;
            lease.grants.iter_mut().filter(live).for_each(|granted| granted.until = until);
        }
        if gathering && !keep {
            return Grant { bound: self.bound.clone(), serial: 0, amount: None, keep, wait: None };
        }
        match lease.grants.last_mut() {
            Some(last) if last.amount == amount && last.serial > 0 => last.until = until,
            Some(_) | None => {
                *serial += 1;
                lease.grants.push(Granted { serial: *serial, amount, until });
            }
        }
        if !context.may_use_safe_share(node) {
            // The node is not entitled to safe shares, so the lease binds it without an
            // acknowledgement: any response that restores its entitlement also contains this lease.
            lease.bound_until = lease.bound_until.max(Some(until));
        }
        let serial = lease.grants.last().map_or(0, |granted| granted.serial);
        Grant { bound: self.bound.clone(), serial, amount: Some(amount), keep, wait }
    }

    /// Returns the number of unreserved units, and whether all reservations together fit within the
    /// limit. Grants above a node's target amount are renewed only if the reservations fit.
    fn free(&self, context: &DivisionContext<'_>, all: u64) -> (u64, bool) {
        let used: u64 =
            context.nodes.iter().copied().map(|node| self.reserved(node, context)).sum();
        let mut free = all.saturating_sub(used);
        if context.learning {
            let reported: u64 = self.initial_amounts.values().sum();
            let heard: u64 =
                context.contacts.keys().map(|node| self.reserved(*node, context)).sum();
            free = free.min(reported.saturating_sub(heard));
        }
        (free, used <= all)
    }

    /// Whether the node may use its safe share at any time: it is entitled to it, and has not
    /// acknowledged a lease that replaces it.
    fn may_take_safe_share(&self, node: NodeId, context: &DivisionContext<'_>) -> bool {
        let bound_until = self.leases.get(&node).and_then(|lease| lease.bound_until);
        let bound = bound_until.is_some_and(|until| until > context.now);
        !bound && context.safe(&self.bound, self.hash, node) > 0
    }

    /// The amount that each node should eventually have. The limit is divided among the requesting
    /// node (`asking`) and the live nodes that cannot fall back on a safe share, for example
    /// because a lease replaces it. Whatever the other nodes may be using stays reserved for them.
    fn targets(
        &mut self,
        asking: NodeId,
        context: &DivisionContext<'_>,
        all: u64,
        least: u64,
    ) -> BTreeMap<NodeId, u64> {
        let live: Vec<NodeId> =
            context.members.iter().copied().filter(|node| context.is_live(*node)).collect();
        if let Some(safe) = self.uncontended_shares(&live, context, all) {
            return safe;
        }
        let takes_part =
            |node: &NodeId| *node == asking || !self.may_take_safe_share(*node, context);
        let live: Vec<NodeId> = live.into_iter().filter(takes_part).collect();
        let others: Vec<NodeId> =
            context.nodes.iter().copied().filter(|n| !live.contains(n)).collect();
        let kept: u64 = others.iter().map(|node| self.reserved(*node, context)).sum();
        let mut all = all.saturating_sub(kept);
        if context.learning {
            let heard = others.iter().filter(|node| context.contacts.contains_key(node));
            let kept: u64 = heard.map(|node| self.reserved(*node, context)).sum();
            all = all.min(self.initial_amounts.values().sum::<u64>().saturating_sub(kept));
        }
        let wanted = |node| self.leases.get(&node).map_or(0, |lease| lease.wanted.min(all));
        let wants: BTreeMap<NodeId, u64> = live.iter().map(|n| (*n, wanted(*n))).collect();
        let demanding = wants.values().filter(|want| **want > 0).count() as u64;
        if all >= least.saturating_mul(demanding) {
            return max_min::divide(all, least, &wants);
        }
        let chosen = self.assign_time_slices(context, &wants, all / least.max(1));
        let wants = wants.into_iter().filter(|(node, _)| chosen.contains(node)).collect();
        max_min::divide(all, least, &wants)
    }

    /// Returns the safe shares of the live nodes if the limit is uncontended: no node wants more
    /// than its safe share, and those shares fit beside the amounts reserved for silent nodes.
    fn uncontended_shares(
        &mut self,
        live: &[NodeId],
        context: &DivisionContext<'_>,
        all: u64,
    ) -> Option<BTreeMap<NodeId, u64>> {
        let silent = context.nodes.iter().copied().filter(|node| !live.contains(node));
        let kept: u64 = silent.map(|node| self.reserved(node, context)).sum();
        let share = |node: &NodeId| (*node, context.safe(&self.bound, self.hash, *node));
        let safe: BTreeMap<NodeId, u64> = live.iter().map(share).collect();
        let wanted = |node| self.leases.get(node).map_or(0, |lease| lease.wanted);
        let is_uncontended = safe.iter().all(|(node, share)| wanted(node) <= *share)
            && kept + safe.values().sum::<u64>() <= all;
        if !is_uncontended {
            self.uncontended_since = None;
            return None;
        }
        self.uncontended_since.get_or_insert(context.now);
        Some(safe)
    }

    /// Chooses the nodes that get a time slice, when the limit is large enough for only `places`
    /// nodes at a time.
    fn assign_time_slices(
        &mut self,
        context: &DivisionContext<'_>,
        wants: &BTreeMap<NodeId, u64>,
        places: u64,
    ) -> Vec<NodeId> {
        let now = context.now;
        let turn = TIME_SLICE.max(gap(&self.bound) * 3);
        let demanding = wants.iter().filter(|(_, want)| **want > 0).map(|(node, _)| *node);
        let demanding: Vec<NodeId> = demanding.collect();
        let mut chosen = Vec::new();
        for node in &demanding {
            let lease = self.leases.entry(*node).or_default();
            match lease.turn_until {
                Some(until) if until > now => chosen.push((until, *node)),
                Some(_) => (lease.turn_until, lease.waiting_since) = (None, Some(now)),
                None => _ = lease.waiting_since.get_or_insert(now),
            }
        }
        let places = usize::try_from(places).unwrap_or(usize::MAX);
        chosen.sort_unstable();
        chosen.truncate(places);
        let waits = |node: &NodeId| self.leases.get(node).and_then(|lease| lease.waiting_since);
        let mut waiting: Vec<(Instant, NodeId)> = demanding
            .iter()
            .filter(|node| !chosen.iter().any(|(_, other)| other == *node))
            .filter_map(|node| Some((waits(node)?, *node)))
            .collect();
        waiting.sort_unstable();
        for (_, node) in waiting.into_iter().take(places - chosen.len()) {
            let lease = self.leases.entry(node).or_default();
            (lease.turn_until, lease.waiting_since) = (Some(now + turn), None);
            chosen.push((now + turn, node));
        }
        chosen.into_iter().map(|(_, node)| node).collect()
    }

    /// Processes expired leases. A node that held a rate is assumed to have used it until its lease
    /// ended.
    fn expire_leases(&mut self, context: &DivisionContext<'_>) {
        let least = safe_share::least(&self.bound, context.members.len());
        let gap = gap(&self.bound);
        self.leases
            .retain(|node, lease| context.nodes.contains(node) || lease.leased(context.now) > 0);
        for lease in self.leases.values_mut() {
            if lease.busy_until.is_some() && lease.leased(context.now) < least {
                let ended = lease.grants.iter().map(|granted| granted.until).max();
                self.free_at = self.free_at.max(ended.unwrap_or(context.now) + gap);
                lease.busy_until = None;
            }
            if lease.grants.len() > 1 {
                lease.grants.retain(|granted| granted.until > context.now);
            }
        }
    }

    /// Whether leasing can stop, because every node has stayed within its safe share for a while.
    pub(super) fn is_over(&self, context: &DivisionContext<'_>) -> bool {
        let calm =
            self.uncontended_since.is_some_and(|since| since + UNCONTENDED_FOR <= context.now);
        let within = |(node, lease): (&NodeId, &NodeLease)| {
            lease.leased(context.now) <= context.safe(&self.bound, self.hash, *node)
        };
        let exclusive = safe_share::is_exclusive(&self.bound, context.members.len());
        let spent = exclusive && self.free_at > context.now;
        calm && !context.learning && !spent && self.leases.iter().all(within)
    }
}

const fn gap(bound: &LimitSpec) -> Duration {
    match bound.measure {
        LimitKind::Places => Duration::ZERO,
        LimitKind::Events { gap, .. } => gap,
    }
}
