//! The coordinator's state for one leased limit: what each node may be using, and what it is
//! granted next.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use convoy_base::clock::Instant;
use convoy_base::id::NodeId;
use convoy_outbound::limits::{LimitKind, LimitSpec};

use super::protocol::{ENTITLEMENT_RESERVED, FORMER_RESERVED, Grant, Item, LEASE_RESERVED};
use super::{max_min, safe_share};

/// If a limit is too small to give every node with demand a usable share, the nodes take turns,
/// each for a time slice of this length.
const TIME_SLICE: Duration = Duration::from_secs(15);
/// A limit stops being leased when no node has wanted more than its safe share for this long.
const UNCONTENDED_FOR: Duration = Duration::from_secs(10);
/// A rate that is not divided stays with its node for this long after the last demand, unless
/// another node wants it.
const KEEP_UNUSED_FOR: Duration = Duration::from_secs(5);
/// Idle nodes keep no share of a rate whose smallest share is more than `1 / RESERVE_DIVISOR` of
/// it, provided that its events are at most `RESERVE_GAP_MAX` apart. Such a reserve would waste
/// much of the limit and save only seconds.
const RESERVE_DIVISOR: u64 = 50;
const RESERVE_GAP_MAX: Duration = Duration::from_secs(2);

/// What the coordinator knows about a node that has sent a request.
#[derive(Clone, Debug)]
pub(super) struct Contact {
    pub(super) incarnation: u64,
    pub(super) number: u64,
    pub(super) last: Instant,
    pub(super) members: Vec<NodeId>,
    pub(super) entitlement: Option<Vec<NodeId>>,
    /// For each response that the node has not acknowledged yet: the sequence number of its
    /// request, and when the response was sent.
    pub(super) answered: Vec<(u64, Instant)>,
    /// When the latest response that the node has acknowledged was sent.
    pub(super) acknowledged_at: Option<Instant>,
    /// Whether the node has been prompted since its last request.
    pub(super) is_prompted: bool,
}

/// The context, apart from the limit itself, that determines how a limit is divided.
pub(super) struct DivisionContext<'a> {
    pub(super) epoch: u64,
    pub(super) now: Instant,
    pub(super) started: Instant,
    /// By this time, every lease of an earlier coordinator has expired or has been reported.
    pub(super) learnt_at: Instant,
    pub(super) learning: bool,
    pub(super) gathering: bool,
    pub(super) members: &'a [NodeId],
    pub(super) former: &'a [(Vec<NodeId>, Instant)],
    pub(super) contacts: &'a BTreeMap<NodeId, Contact>,
    /// All nodes that may be using part of a limit.
    pub(super) nodes: BTreeSet<NodeId>,
}

impl DivisionContext<'_> {
    /// Whether the node has sent a request recently.
    fn is_live(&self, node: NodeId) -> bool {
        self.contacts.get(&node).is_some_and(|contact| contact.last + LEASE_RESERVED > self.now)
    }

    /// When the latest response that the node has acknowledged was sent.
    pub(super) fn acknowledged_at(&self, node: NodeId) -> Option<Instant> {
        self.contacts.get(&node)?.acknowledged_at
    }

    /// Whether the node was entitled to safe shares at its last request.
    fn may_use_safe_share(&self, node: NodeId) -> bool {
        self.contacts.get(&node).is_none_or(|contact| contact.entitlement.is_some())
    }

    /// Whether the node was removed, and has been silent, for so long that it uses no safe share.
    fn has_left(&self, node: NodeId) -> bool {
        if self.members.contains(&node) {
            return false;
        }
        let with_node = self.former.iter().filter(|(members, _)| members.contains(&node));
        // A membership is remembered for `ENTITLEMENT_RESERVED` after its end.
        let forgotten_at = with_node.map(|(_, until)| *until).max();
        let is_silent = |contact: &Contact| contact.last + FORMER_RESERVED <= self.now;
        forgotten_at.is_some_and(|at| at + FORMER_RESERVED <= self.now + ENTITLEMENT_RESERVED)
            && self.contacts.get(&node).is_none_or(is_silent)
    }

    /// The safe share of `node`: the most that it may use of the limit `bound` without a lease.
    /// `limit` is the hash of the limit's key.
    pub(super) fn safe(&self, bound: &LimitSpec, limit: u64, node: NodeId) -> u64 {
        if self.has_left(node) {
            return 0;
        }
        if let Some(contact) = self.contacts.get(&node) {
            let right = contact
                .entitlement
                .as_ref()
                .filter(|_| contact.last + ENTITLEMENT_RESERVED > self.now);
            return right.map_or(0, |right| {
                let share = safe_share::safe(bound, limit, right, node);
                share.min(safe_share::safe(bound, limit, &contact.members, node))
            });
        }
        if self.started + ENTITLEMENT_RESERVED <= self.now {
            return 0;
        }
        let former = self.former.iter().map(|(members, _)| members.as_slice());
        let all = former.chain([self.members]);
        all.map(|members| safe_share::safe(bound, limit, members, node)).max().unwrap_or(0)
    }
}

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
    /// When the node last reported any demand.
    wanted_at: Option<Instant>,
    /// Connections in use, which exceed `wanted` if some are idle.
    used: u64,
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

    /// The amount of the newest grant.
    fn latest(&self) -> Option<u64> {
        self.grants.last().map(|granted| granted.amount)
    }

    /// Records a grant of `amount` that is reserved until `until`, and returns its serial number.
    fn record_grant(&mut self, amount: u64, until: Instant, serial: &mut u64) -> u64 {
        match self.grants.last_mut() {
            Some(last) if last.amount == amount && last.serial > 0 => {
                last.until = until;
                last.serial
            }
            Some(_) | None => {
                *serial += 1;
                self.grants.push(Granted { serial: *serial, amount, until });
                *serial
            }
        }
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
    /// For a rate that only one node may hold at a time: when the debt of the nodes that have held
    /// it is paid off.
    repaid_at: Instant,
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
            repaid_at: context.now,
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
        (lease.wanted, lease.used, lease.limit) = (item.wanted, item.used, item.bound.units);
        lease.reported = Some(item.amount);
        if lease.wanted == 0 {
            (lease.waiting_since, lease.turn_until) = (None, None);
        } else {
            lease.wanted_at = Some(context.now);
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
            self.repaid_at = self.repaid_at.max(busy_until);
            lease.busy_until = None;
        }
        // While the nodes' configurations differ, the smallest limit applies. A node without demand
        // does not count, because it learns of a new limit only when it next uses it.
        let live =
            self.leases.iter().filter(|(node, lease)| lease.wanted > 0 && context.is_live(**node));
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
            (lease.wanted, lease.used, lease.limit, lease.reported) = (0, 0, 0, None);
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

    /// For a rate that only one node may hold at a time: when the next node may start. A node that
    /// has restarted cannot report its last event under the previous coordinator, so one gap must
    /// have passed since the learning phase.
    fn free_at(&self, context: &DivisionContext<'_>) -> Instant {
        self.repaid_at.max(context.learnt_at + self.bound.gap())
    }

    /// Computes the grant for `node`, and adds the nodes that should be prompted to `awaited`.
    pub(super) fn grant(
        &mut self,
        node: NodeId,
        context: &DivisionContext<'_>,
        serial: &mut u64,
        awaited: &mut BTreeSet<NodeId>,
    ) -> Grant {
        self.expire_leases(context);
        let nodes = context.members.len();
        let all = safe_share::units(&self.bound, nodes);
        let least = safe_share::least(&self.bound, nodes);
        let current = self.reserved(node, context);
        let targets = self.targets(node, context, all, least);
        let target = targets.get(&node).copied().unwrap_or(0).max(self.unreported(node, context));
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
            .then(|| self.free_at(context).saturating_duration_since(context.now));
        let lease = self.leases.entry(node).or_default();
        let until = context.now + LEASE_RESERVED;
        if keep {
            let live = |granted: &&mut Granted| granted.until > context.now;
            lease.grants.iter_mut().filter(live).for_each(|granted| granted.until = until);
        }
        if gathering && !keep {
            return Grant { bound: self.bound.clone(), serial: 0, amount: None, keep, wait: None };
        }
        let serial = lease.record_grant(amount, until, serial);
        if !context.may_use_safe_share(node) {
            // The node is not entitled to safe shares, so the lease binds it without an
            // acknowledgement: any response that restores its entitlement also contains this lease.
            lease.bound_until = lease.bound_until.max(Some(until));
        }
        if !context.learning {
            let free = free.saturating_sub(amount.saturating_sub(current));
            awaited.extend(self.awaited(context, &targets, free).filter(|other| *other != node));
        }
        Grant { bound: self.bound.clone(), serial, amount: Some(amount), keep, wait }
    }

    /// The connections that a node may have open without having reported them, because they are
    /// within its safe share. Its first lease covers them, so that they are not closed for nothing.
    /// A single connection is not worth the extra round trip.
    fn unreported(&self, node: NodeId, context: &DivisionContext<'_>) -> u64 {
        let is_reported = self.leases.get(&node).is_some_and(|lease| lease.reported.is_some());
        if is_reported || self.bound.measure != LimitKind::Places {
            return 0;
        }
        Some(context.safe(&self.bound, self.hash, node)).filter(|safe| *safe > 1).unwrap_or(0)
    }

    /// The nodes whose next request would help a node that has demand but at most a minimal share:
    /// those that must give up units, and those that can take the `free` ones. Other adjustments
    /// wait for regular requests.
    fn awaited<'a>(
        &'a self,
        context: &'a DivisionContext<'_>,
        targets: &'a BTreeMap<NodeId, u64>,
        free: u64,
    ) -> impl Iterator<Item = NodeId> + 'a {
        let least = safe_share::least(&self.bound, context.members.len());
        let is_stalled = move |lease: &NodeLease| {
            lease.latest().is_some_and(|has| has <= least && has < lease.wanted)
        };
        let is_any_stalled = self.leases.values().any(is_stalled);
        context.members.iter().copied().filter(move |node| {
            if !is_any_stalled || !context.is_live(*node) {
                return false;
            }
            let target = targets.get(node).copied().unwrap_or(0);
            let lease = self.leases.get(node);
            match lease.and_then(NodeLease::latest) {
                None => context.safe(&self.bound, self.hash, *node) > 0,
                Some(has) if has < target => {
                    lease.is_some_and(is_stalled) && free > 0 && has + free >= least
                }
                Some(has) => has > target,
            }
        })
    }

    /// The demand of each of `nodes`. Idle connections and an unused rate count as demand as long
    /// as no other node needs their units.
    fn demands(
        &self,
        nodes: &[NodeId],
        context: &DivisionContext<'_>,
        all: u64,
    ) -> BTreeMap<NodeId, u64> {
        let is_exclusive = safe_share::is_exclusive(&self.bound, context.members.len());
        let with_unused = |lease: &NodeLease| {
            let is_recent = lease.wanted_at.is_some_and(|at| at + KEEP_UNUSED_FOR > context.now);
            let kept = lease.latest().filter(|_| is_exclusive && is_recent);
            lease.wanted.max(lease.used).max(kept.unwrap_or(0))
        };
        let leases = nodes.iter().filter_map(|node| self.leases.get(node));
        let fits = leases.map(with_unused).fold(0, u64::saturating_add) <= all;
        let demand = |lease: &NodeLease| if fits { with_unused(lease) } else { lease.wanted };
        nodes.iter().map(|node| (*node, self.leases.get(node).map_or(0, demand))).collect()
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
        let mut wants = self.demands(&live, context, all);
        if let Some(safe) = self.uncontended_shares(&wants, context, all) {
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
        wants.retain(|node, _| live.contains(node));
        wants.values_mut().for_each(|want| *want = all.min(*want));
        let is_coarse = least > self.bound.units / RESERVE_DIVISOR
            && self.bound.measure != LimitKind::Places
            && self.bound.gap() <= RESERVE_GAP_MAX;
        if is_coarse && wants.values().any(|want| *want >= all) {
            wants.retain(|_, want| *want > 0);
        }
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
        wants: &BTreeMap<NodeId, u64>,
        context: &DivisionContext<'_>,
        all: u64,
    ) -> Option<BTreeMap<NodeId, u64>> {
        let silent = context.nodes.iter().copied().filter(|node| !wants.contains_key(node));
        let kept: u64 = silent.map(|node| self.reserved(node, context)).sum();
        let share = |node: &NodeId| (*node, context.safe(&self.bound, self.hash, *node));
        let safe: BTreeMap<NodeId, u64> = wants.keys().map(share).collect();
        let is_uncontended = wants.values().zip(safe.values()).all(|(want, share)| want <= share)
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
        let turn = TIME_SLICE.max(self.bound.gap() * 3);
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
        let gap = self.bound.gap();
        self.leases
            .retain(|node, lease| context.nodes.contains(node) || lease.leased(context.now) > 0);
        for lease in self.leases.values_mut() {
            if lease.busy_until.is_some() && lease.leased(context.now) < least {
                let ended = lease.grants.iter().map(|granted| granted.until).max();
                self.repaid_at = self.repaid_at.max(ended.unwrap_or(context.now) + gap);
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
        let spent = exclusive && self.free_at(context) > context.now;
        calm && !context.learning && !spent && self.leases.iter().all(within)
    }
}
