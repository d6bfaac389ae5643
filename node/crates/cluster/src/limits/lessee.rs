//! The lessee: tracks how much of each cluster-wide limit this node may use, and builds its lease
//! requests.
//!
//! It is a pure state machine. The time is passed as an argument and comes from this node's
//! monotonic clock.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::Duration;

use convoy_base::clock::Instant;
use convoy_base::id::{GroupId, NodeId};
use convoy_outbound::limits::{LimitKey, LimitKind, LimitSpec, Share, Usage};

use super::protocol::{
    ENTITLEMENT, Grant, Item, LEASE, LeaseRequest, LeaseResponse, SAFE_SHARE_RETURN,
    STANDBY_ENTITLEMENT,
};
use super::safe_share;

/// A limit that has been unused for this long is forgotten.
const FORGET_AFTER: Duration = Duration::from_secs(60);

/// This node's entitlement to safe shares.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Entitlement {
    members: Vec<NodeId>,
    /// Other memberships that the node has seen since it was entitled under `members`. Its safe
    /// share is the smallest that any of these memberships gives it.
    also: Vec<Vec<NodeId>>,
    /// When the entitlement expires; `None` while this is the only member.
    until: Option<Instant>,
    /// When the node obtained the entitlement; `None` if it has had it from the start.
    since: Option<Instant>,
}

/// The protocol state between this node and the coordinator of one group.
#[derive(Clone, Debug, Default)]
struct Link {
    epoch: u64,
    number: u64,
    heard: u64,
    entitlement: Option<Entitlement>,
    learning: bool,
}

/// This node's lease on one limit.
#[derive(Clone, Copy, Debug)]
struct Lease {
    epoch: u64,
    serial: u64,
    amount: u64,
    until: Instant,
    /// A reduced lease, which takes effect once usage has dropped to its amount.
    next: Option<PendingReduction>,
    /// When the node regains its full safe share.
    safe_share_at: Instant,
}

/// A reduced lease that is waiting for usage to drop to its amount.
#[derive(Clone, Copy, Debug)]
struct PendingReduction {
    epoch: u64,
    serial: u64,
    amount: u64,
    until: Instant,
}

#[derive(Clone, Debug)]
struct Record {
    bound: LimitSpec,
    /// The hash of the limit's key.
    hash: u64,
    group: GroupId,
    used: u64,
    /// How many of the connections in use are idle.
    idle: u64,
    wanted: u64,
    wanted_until: Option<Instant>,
    busy_until: Option<Instant>,
    lease: Option<Lease>,
    /// The demand reported in the last request.
    asked: u64,
    last_used: Instant,
    /// Whether this node's share was too small to use (see `bound_step`) at the last check.
    low: bool,
    /// For a rate: the earliest time of the first event after the share became usable.
    ready_at: Option<Instant>,
    /// For a rate that another node held before: the earliest time of this node's first event.
    barred_until: Option<Instant>,
}

impl Record {
    fn ready_at(&self) -> Option<Instant> {
        self.ready_at.max(self.barred_until)
    }

    fn wanted(&self, now: Instant) -> u64 {
        let fresh = self.wanted_until.is_none_or(|until| until > now);
        let wanted = if fresh { self.wanted.max(self.used) } else { self.used };
        wanted - self.idle.min(self.used)
    }

    /// Whether the coordinator believes in a demand that has ended, for a lease that other nodes
    /// may be waiting for.
    fn is_unneeded(&self, now: Instant) -> bool {
        self.lease.is_some() && self.asked > 0 && self.wanted(now) == 0
    }
}

/// How much of a limit a node may use at a given moment. `open` applies when starting something
/// new, such as opening a connection; `held` applies to what is already in use, and is higher while
/// a reduction is pending.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Allowed {
    open: u64,
    held: u64,
}

/// This node's state for all cluster-wide limits.
#[derive(Clone, Debug)]
pub struct Lessee {
    me: NodeId,
    incarnation: u64,
    partitions: u32,
    members: Vec<NodeId>,
    /// How long a response entitles this node to its safe shares.
    entitled_for: Duration,
    links: BTreeMap<GroupId, Link>,
    records: HashMap<LimitKey, Record>,
    /// The keys of the limits that are leased or for which this node wants more than it has,
    /// indexed by the group whose leader coordinates them. Other limits add nothing to a request.
    active: BTreeMap<GroupId, HashSet<LimitKey>>,
    /// Whether a request should be sent soon, because this node needs more or has released units
    /// that others can use.
    urgent: bool,
    /// Whether a share has changed for a reason other than the passing of time.
    changed: bool,
}

impl Lessee {
    /// Creates the lessee of a node whose cluster consists of `members`. `incarnation` is a random
    /// number chosen at process start.
    #[must_use]
    pub fn new(me: NodeId, incarnation: u64, partitions: u32, members: Vec<NodeId>) -> Self {
        let groups = (0..partitions).map(GroupId::partition);
        let mut lessee = Self {
            me,
            incarnation,
            partitions,
            members,
            entitled_for: ENTITLEMENT,
            links: groups.map(|group| (group, Link::default())).collect(),
            records: HashMap::new(),
            active: BTreeMap::new(),
            urgent: false,
            changed: false,
        };
        if lessee.is_alone() {
            let right =
                Entitlement { members: vec![me], also: Vec::new(), until: None, since: None };
            lessee.links.values_mut().for_each(|link| link.entitlement = Some(right.clone()));
        }
        lessee
    }

    /// Whether this node is the only member.
    #[must_use]
    pub fn is_alone(&self) -> bool {
        self.members == [self.me]
    }

    /// Updates the membership as currently known on this node.
    pub fn set_members(&mut self, members: Vec<NodeId>, now: Instant) {
        if self.members == members {
            return;
        }
        (self.members, self.changed) = (members, true);
        let alone = self.is_alone();
        for link in self.links.values_mut() {
            if alone {
                // The last other member has left, so anything it held is free.
                let members = vec![self.me];
                let (also, until, since) = (Vec::new(), None, Some(now));
                link.entitlement = Some(Entitlement { members, also, until, since });
            } else if let Some(right) = &mut link.entitlement {
                right.until.get_or_insert(now + self.entitled_for);
                if right.members != self.members && !right.also.contains(&self.members) {
                    right.also.push(self.members.clone());
                }
            }
        }
    }

    /// Records whether this node may send for no partition, which shortens its entitlements.
    pub(super) fn set_standby(&mut self, is_standby: bool, now: Instant) {
        self.entitled_for = if is_standby { STANDBY_ENTITLEMENT } else { ENTITLEMENT };
        let latest = now + self.entitled_for;
        for right in self.links.values_mut().filter_map(|link| link.entitlement.as_mut()) {
            right.until = right.until.map(|until| until.min(latest));
        }
    }

    /// The group whose leader coordinates a limit with this hash.
    fn group(&self, hash: u64) -> GroupId {
        let number = hash % u64::from(self.partitions.max(1));
        GroupId::partition(u32::try_from(number).unwrap_or(0))
    }

    /// The keys of the active limits that a group coordinates.
    fn of_group(&self, group: GroupId) -> impl Iterator<Item = &LimitKey> {
        self.active.get(&group).into_iter().flatten()
    }

    fn active_records(&self) -> impl Iterator<Item = &Record> {
        self.active.values().flatten().filter_map(|key| self.records.get(key))
    }

    fn activate(&mut self, group: GroupId, key: &LimitKey) {
        self.active.entry(group).or_default().insert(key.clone());
    }

    /// Records the current usage of `bound` and returns how much of it this node may use.
    pub fn share(&mut self, bound: &LimitSpec, usage: Usage, now: Instant) -> Share {
        if !self.records.contains_key(&bound.key) {
            self.records.insert(bound.key.clone(), self.new_record(bound, now));
        }
        let alone = self.is_alone();
        let Some(record) = self.records.get_mut(&bound.key) else {
            return Share { units: 0, held: 0, ready_at: None };
        };
        if record.bound != *bound {
            // The debt of a previous holder matters only while one node at a time holds the rate.
            if bound.units > record.bound.units
                && !safe_share::is_exclusive(bound, self.members.len())
            {
                record.barred_until = None;
            }
            record.bound = bound.clone();
        }
        (record.used, record.wanted) = (usage.used, usage.wanted);
        record.idle = record.idle.min(usage.used);
        record.wanted_until = usage.wanted_until;
        record.busy_until = usage.busy_until.or(record.busy_until);
        record.last_used = now;
        if alone {
            return Share { units: bound.units, held: u64::MAX, ready_at: record.ready_at() };
        }
        self.urgent |= apply_reduction(record);
        let allowed = self.refresh_allowance(&bound.key, now);
        let Some(record) = self.records.get(&bound.key) else {
            return Share { units: 0, held: 0, ready_at: None };
        };
        let wanted = record.wanted(now);
        let (is_short, group, ready_at) = (wanted > allowed.open, record.group, record.ready_at());
        // A shortage that the coordinator knows of is updated by the regular requests.
        self.urgent |= (is_short && record.asked <= allowed.open) || record.is_unneeded(now);
        if is_short {
            self.activate(group, &bound.key);
        }
        Share { units: allowed.open, held: allowed.held, ready_at }
    }

    /// When the events of this node under a rate limit are paid off.
    pub(super) fn debt(&self, key: &LimitKey) -> Option<Instant> {
        self.records.get(key)?.busy_until
    }

    /// The debts that last beyond `after`.
    pub(super) fn debts(&self, after: Instant) -> Vec<(LimitSpec, Instant)> {
        let long =
            |it: &Record| it.busy_until.filter(|at| *at > after).map(|at| (it.bound.clone(), at));
        self.records.values().filter_map(long).collect()
    }

    /// Shortens the wait for a rate's first event from `assumed` to `known`, unless the share has
    /// changed hands since. Returns the end of the wait.
    pub(super) fn shorten_wait(
        &mut self,
        key: &LimitKey,
        assumed: Instant,
        known: Instant,
    ) -> Instant {
        let record = self.records.get_mut(key).filter(|it| it.ready_at() <= Some(assumed));
        let Some(record) = record else { return assumed };
        record.ready_at = record.ready_at.map(|at| at.min(known));
        record.barred_until = record.barred_until.map(|at| at.min(known));
        self.changed = true;
        record.ready_at().unwrap_or(known)
    }

    /// Records how many of the connections under a limit are idle.
    pub(super) fn set_idle(&mut self, key: &LimitKey, idle: u64, now: Instant) {
        if let Some(record) = self.records.get_mut(key) {
            record.idle = idle;
            self.urgent |= record.is_unneeded(now);
        }
    }

    fn new_record(&self, bound: &LimitSpec, now: Instant) -> Record {
        let hash = safe_share::hash(bound.key.as_str());
        let group = self.group(hash);
        let mut record = Record {
            bound: bound.clone(),
            hash,
            group,
            used: 0,
            idle: 0,
            wanted: 0,
            wanted_until: None,
            busy_until: None,
            lease: None,
            asked: 0,
            last_used: now,
            low: false,
            ready_at: None,
            barred_until: None,
        };
        let safe = self.safe(&record, now);
        record.low = safe < bound_step(bound);
        let since = self.links.get(&group).and_then(|link| link.entitlement.as_ref()?.since);
        record.ready_at = since.map(|since| since + first_gap(bound, safe));
        record
    }

    /// This node's safe share, which applies while the limit is not leased.
    fn safe(&self, record: &Record, now: Instant) -> u64 {
        let link = self.links.get(&record.group);
        let right = link.and_then(|link| link.entitlement.as_ref());
        let right = right.filter(|right| right.until.is_none_or(|until| until > now));
        right.map_or(0, |right| {
            let all = right.also.iter().chain([&right.members, &self.members]);
            let shares =
                all.map(|members| safe_share::safe(&record.bound, record.hash, members, self.me));
            shares.min().unwrap_or(0)
        })
    }

    fn allowed(&self, record: &Record, now: Instant) -> Allowed {
        let Allowed { open, held } = self.leased(record, now);
        // Cap at the configured limit, because the lease may predate a configuration change that
        // lowered it.
        Allowed { open: open.min(record.bound.units), held }
    }

    fn leased(&self, record: &Record, now: Instant) -> Allowed {
        let safe = self.safe(record, now);
        let Some(lease) = record.lease else { return Allowed { open: safe, held: safe } };
        let (latest, latest_until) = match lease.next {
            Some(next) => (next.amount, next.until),
            None => (lease.amount, lease.until),
        };
        if now < lease.until {
            return Allowed { open: latest.min(lease.amount), held: lease.amount };
        }
        let open = if now < latest_until {
            latest
        } else if now < lease.safe_share_at {
            latest.min(safe)
        } else {
            safe
        };
        Allowed { open, held: open }
    }

    /// Computes the current allowance, and updates the earliest time of a rate's first event
    /// accordingly.
    fn refresh_allowance(&mut self, key: &LimitKey, now: Instant) -> Allowed {
        let Some(record) = self.records.get(key) else { return Allowed { open: 0, held: 0 } };
        let allowed = self.allowed(record, now);
        let low = allowed.open < bound_step(&record.bound);
        let gap = first_gap(&record.bound, allowed.open);
        let Some(record) = self.records.get_mut(key) else { return allowed };
        if record.low && !low {
            record.ready_at = Some(now + gap);
        }
        // If the share has grown, the node earns the allowance for its first event sooner, so move
        // `ready_at` earlier.
        record.ready_at = record.ready_at.map(|at| if low { at } else { at.min(now + gap) });
        record.low = low;
        let over = |lease: Lease| lease.safe_share_at <= now && lease.until <= now;
        if record.lease.is_some_and(over) {
            record.lease = None;
        }
        allowed
    }

    /// Whether a request should be sent before the next regular one. Calling this resets the flag.
    pub fn is_urgent(&mut self) -> bool {
        std::mem::take(&mut self.urgent)
    }

    /// Whether shares have changed since the last call, other than by expiry.
    pub(super) fn take_changed(&mut self) -> bool {
        std::mem::take(&mut self.changed)
    }

    /// Whether the demand for any limit exceeds this node's allowance.
    #[must_use]
    pub fn is_short(&self, now: Instant) -> bool {
        let short = |record: &Record| record.wanted(now) > self.allowed(record, now).open;
        !self.is_alone() && self.active_records().any(short)
    }

    /// The number of leases that this node holds.
    #[must_use]
    pub fn leases(&self) -> usize {
        self.active_records().filter(|record| record.lease.is_some()).count()
    }

    /// When the next lease or entitlement expires, unless it is renewed first.
    #[must_use]
    pub fn next_end(&self, now: Instant) -> Option<Instant> {
        let leases = self.active_records().filter_map(|record| record.lease);
        let ends = leases.flat_map(|lease| [Some(lease.until), lease.next.map(|next| next.until)]);
        let rights = self.links.values().map(|link| link.entitlement.as_ref()?.until);
        ends.chain(rights).flatten().filter(|end| *end > now).min()
    }

    /// Builds the request for the coordinator of `group`. Returns `None` if this is the only
    /// member.
    pub fn ask(&mut self, group: GroupId, now: Instant) -> Option<LeaseRequest> {
        if self.is_alone() {
            return None;
        }
        let keys: Vec<LimitKey> = self.of_group(group).cloned().collect();
        let mut items = Vec::new();
        for key in keys {
            let allowed = self.refresh_allowance(&key, now);
            let Some(record) = self.records.get_mut(&key) else { continue };
            let wanted = record.wanted(now);
            if record.lease.is_none() && wanted <= allowed.open {
                record.asked = 0;
                self.active.entry(group).or_default().remove(&key);
                continue;
            }
            record.asked = wanted;
            let wait = record.busy_until.map(|at| at.saturating_duration_since(now));
            items.push(Item {
                bound: record.bound.clone(),
                amount: allowed.held.max(record.used),
                grant: record.lease.map(|lease| (lease.epoch, lease.serial)),
                used: record.used,
                wanted,
                wait: wait.unwrap_or_default(),
            });
        }
        // Put leased limits first: they must be reported, whereas the list of demands may be
        // truncated.
        items.sort_by_key(|item| item.grant.is_none());
        let link = self.links.get_mut(&group)?;
        link.number += 1;
        let right =
            link.entitlement.as_ref().filter(|right| right.until.is_none_or(|until| until > now));
        Some(LeaseRequest {
            node: self.me,
            incarnation: self.incarnation,
            number: link.number,
            heard: link.heard,
            epoch: link.epoch,
            members: self.members.clone(),
            right: right.map(|right| right.members.clone()),
            items,
        })
    }

    /// Applies the response to a request that was sent at `sent`. Returns false if the response is
    /// stale.
    pub fn answer(
        &mut self,
        group: GroupId,
        answer: &LeaseResponse,
        sent: Instant,
        now: Instant,
    ) -> bool {
        let Some(link) = self.links.get_mut(&group) else { return false };
        if answer.epoch < link.epoch || answer.number != link.number || self.members == [self.me] {
            return false;
        }
        (link.epoch, link.heard, link.learning) = (answer.epoch, answer.number, answer.learning);
        if let Some(members) = &answer.right {
            let had = link.entitlement.take();
            let had = had.filter(|right| right.until.is_none_or(|until| until > now));
            self.changed |= had.as_ref().is_none_or(|had| {
                had.members != *members || (answer.settled && !had.also.is_empty())
            });
            let (also, since) = had.map_or((Vec::new(), Some(now)), |had| (had.also, had.since));
            let also = if answer.settled { Vec::new() } else { also };
            let until = Some(sent + self.entitled_for);
            link.entitlement = Some(Entitlement { members: members.clone(), also, until, since });
        }
        for grant in &answer.grants {
            self.apply_grant(group, answer.epoch, grant, sent, now);
        }
        let named: HashSet<&LimitKey> =
            answer.grants.iter().map(|grant| &grant.bound.key).collect();
        let is_over = |key: &&LimitKey| {
            let lease = self.records.get(*key).and_then(|record| record.lease);
            lease.is_some_and(|lease| lease.epoch == answer.epoch) && !named.contains(*key)
        };
        let over: Vec<LimitKey> = self.of_group(group).filter(is_over).cloned().collect();
        self.changed |= !over.is_empty();
        for key in over {
            if let Some(record) = self.records.get_mut(&key) {
                record.lease = None;
            }
            self.refresh_allowance(&key, now);
        }
        true
    }

    fn apply_grant(
        &mut self,
        group: GroupId,
        epoch: u64,
        grant: &Grant,
        sent: Instant,
        now: Instant,
    ) {
        let key = &grant.bound.key;
        if !self.records.contains_key(key) {
            let mut record = self.new_record(&grant.bound, now);
            record.group = group;
            self.records.insert(key.clone(), record);
        }
        let before = self.refresh_allowance(key, now);
        let held = before.held;
        let Some(record) = self.records.get_mut(key) else { return };
        let Some(amount) = grant.amount else {
            if let Some(lease) = &mut record.lease {
                lease.safe_share_at = now + SAFE_SHARE_RETURN;
            }
            return;
        };
        let (serial, until, back_at) = (grant.serial, sent + LEASE, now + SAFE_SHARE_RETURN);
        let is_first = record.lease.is_none();
        // The coordinator can divide a safe share only once the node has acknowledged its lease.
        self.urgent |= is_first && held > 0;
        if amount >= record.used {
            self.urgent |= amount < held;
            record.lease =
                Some(Lease { epoch, serial, amount, until, next: None, safe_share_at: back_at });
        } else {
            let old = record.lease;
            let old_until = match old {
                Some(lease) if !grant.keep => lease.until,
                Some(_) | None => until,
            };
            // Usage exceeds the new lease, so keep reporting the old lease's epoch and serial
            // number. The new lease is acknowledged only once usage has dropped to its amount.
            record.lease = Some(Lease {
                epoch: old.map_or(0, |lease| lease.epoch),
                serial: old.map_or(0, |lease| lease.serial),
                amount: held,
                until: old_until,
                next: Some(PendingReduction { epoch, serial, amount, until }),
                safe_share_at: back_at,
            });
        }
        let (was_low, group) = (record.low, record.group);
        if is_first {
            self.activate(group, key);
        }
        self.changed |= self.refresh_allowance(key, now) != before;
        let Some(record) = self.records.get_mut(key) else { return };
        if was_low
            && !record.low
            && let Some(wait) = grant.wait
        {
            (record.ready_at, record.barred_until) = (None, Some(now + wait));
        }
    }
}

/// Activates a pending reduced lease if usage has dropped to its amount. Returns true if it did.
fn apply_reduction(record: &mut Record) -> bool {
    let used = record.used;
    let Some(lease) = &mut record.lease else { return false };
    match lease.next {
        Some(PendingReduction { epoch, serial, amount, until }) if used <= amount => {
            let back_at = lease.safe_share_at;
            *lease = Lease { epoch, serial, amount, until, next: None, safe_share_at: back_at };
            true
        }
        Some(_) | None => false,
    }
}

/// The smallest usable number of units.
const fn bound_step(bound: &LimitSpec) -> u64 {
    match bound.measure {
        LimitKind::Places => 1,
        LimitKind::Events { step, .. } => step,
    }
}

/// How long a node that has just obtained `share` units of a rate must wait for its first event. It
/// has to wait because it starts without any accumulated allowance.
fn first_gap(bound: &LimitSpec, share: u64) -> Duration {
    match (bound.sustained_rate(share), bound.measure) {
        (Some(pace), LimitKind::Events { step, .. }) => {
            // Compute in 128 bits, because byte counts can exceed 32 bits.
            let nanos = pace.period.as_nanos().saturating_mul(u128::from(step));
            let nanos = nanos / u128::from(pace.events.max(1));
            Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
        }
        (_, LimitKind::Events { .. } | LimitKind::Places) => Duration::ZERO,
    }
}

// Status reporting for the lessee, and cleanup of unused limits.

/// The source of a node's current share of a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The node is the only member and has the whole limit.
    Alone,
    /// The node holds a lease.
    Granted,
    /// The node holds a lease from a coordinator that is still learning what the other nodes hold.
    Learning,
    /// The node uses its safe share, without coordination.
    SafeShare,
    /// The node has not reached a coordinator for so long that it may use nothing.
    Nothing,
}

/// The status of one limit on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LimitStatus {
    /// The key that identifies the limit.
    pub key: LimitKey,
    /// The limit for the whole cluster.
    pub limit: u64,
    /// The period of a rate limit; zero for a connection limit.
    pub period: Duration,
    /// What this node may use.
    pub granted: u64,
    /// Connections in use.
    pub used: u64,
    /// For a rate limit: the time until the next event is allowed on this node.
    pub wait: Duration,
    /// The group whose leader coordinates the limit.
    pub group: GroupId,
    /// The source of this node's share.
    pub state: State,
}

impl Lessee {
    /// Forgets limits that are no longer used. Call this periodically.
    pub fn tidy(&mut self, now: Instant) {
        // A connection limit without a lease has no state that changes with time.
        let is_timed = |record: &&Record| record.lease.is_some() || !record.bound.period.is_zero();
        let timed = self.records.values().filter(is_timed);
        let keys: Vec<LimitKey> = timed.map(|record| record.bound.key.clone()).collect();
        for key in &keys {
            self.refresh_allowance(key, now);
        }
        let later = |at: Option<Instant>| at.is_some_and(|at| at > now);
        let is_needed = |record: &Record| {
            record.lease.is_some()
                || record.used > 0
                || later(record.ready_at())
                || later(record.busy_until)
                || later(record.wanted_until)
                || record.last_used + FORGET_AFTER > now
        };
        for (key, record) in self.records.extract_if(|_, record| !is_needed(record)) {
            if let Some(keys) = self.active.get_mut(&record.group) {
                keys.remove(&key);
            }
        }
    }

    /// The status of all limits that are in use or leased on this node, sorted by name.
    #[must_use]
    pub fn sights(&self, now: Instant) -> Vec<LimitStatus> {
        let status = |record: &Record| LimitStatus {
            key: record.bound.key.clone(),
            limit: record.bound.units,
            period: record.bound.period,
            granted: if self.is_alone() {
                record.bound.units
            } else {
                self.allowed(record, now).open
            },
            used: record.used,
            wait: {
                let next = record.ready_at().max(record.busy_until);
                next.map_or(Duration::ZERO, |next| next.saturating_duration_since(now))
            },
            group: record.group,
            state: self.state(record, now),
        };
        let mut sights: Vec<LimitStatus> = self.records.values().map(status).collect();
        sights.sort_by(|a, b| a.key.cmp(&b.key));
        sights
    }

    fn state(&self, record: &Record, now: Instant) -> State {
        let link = self.links.get(&record.group);
        let live = |lease: Lease| now < lease.until.max(lease.next.map_or(now, |next| next.until));
        let is_entitled = link.and_then(|link| link.entitlement.as_ref());
        let is_entitled = is_entitled.is_some_and(|r| r.until.is_none_or(|until| until > now));
        match record.lease {
            _ if self.is_alone() => State::Alone,
            Some(lease) if live(lease) && link.is_some_and(|link| link.learning) => State::Learning,
            Some(lease) if live(lease) => State::Granted,
            Some(_) | None if is_entitled => State::SafeShare,
            Some(_) | None => State::Nothing,
        }
    }
}
