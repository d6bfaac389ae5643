//! The usage table: this node's current usage of every limit, and the requests waiting for more.
//!
//! `LimitAllocator` determines how much this node may use. Each connection limit has a wait queue
//! that decides which connection gets a slot and which must close.

use std::collections::HashMap;
use std::sync::Arc;

use convoy_base::clock::Instant;
use convoy_base::serial::Mutex;
use convoy_config::settings::Priority;
use convoy_outbound::limits::shared_rate::{Backlog, SharedRate};
use convoy_outbound::limits::{DEMAND_TTL, LimitAllocator, LimitKey, LimitSpec, Share, Usage};
use tokio::sync::oneshot;

use super::accounts::Owner;
use super::preempt::{Predecessor, Preemption};
use super::wait_queue::WaitQueue;

/// The usage of all active limits.
#[derive(Debug)]
pub(super) struct UsageTable {
    shared: Arc<dyn LimitAllocator>,
    state: Mutex<UsageState>,
}

#[derive(Debug, Default)]
struct UsageState {
    connections: HashMap<LimitKey, ConnectionLimit>,
    rates: HashMap<LimitKey, SharedRate>,
    next: u64,
}

/// The state of one connection limit.
#[derive(Debug)]
struct ConnectionLimit {
    bound: LimitSpec,
    queue: WaitQueue<Slot>,
    /// How many more connections the waiting queue could use.
    more: u64,
    /// Set when a request found no free slot and did not wait. The caller is expected to retry
    /// before this time, so its demand counts until then. An eviction sets it too, because a larger
    /// share would have spared the connection.
    refused_until: Option<Instant>,
}

impl ConnectionLimit {
    fn usage(&self, now: Instant) -> Usage {
        let (used, waiting) = (self.queue.taken(), self.queue.waiting());
        let refused_until = self.refused_until.filter(|until| *until > now);
        let (more, wanted_until) = match (waiting, refused_until) {
            (0, None) => (0, None),
            // No request is waiting, but one was refused recently. Ask for 50% more slots than are
            // in use; otherwise a caller that retries once a second would gain only one slot per
            // second.
            (0, until) => (1 + used / 2, until),
            (waiting, _) => (waiting.max(self.more), None),
        };
        Usage { used, wanted: used + more, wanted_until, busy_until: None }
    }

    fn share(&self, shared: &dyn LimitAllocator, now: Instant) -> Share {
        let usage = self.usage(now);
        shared.share(&self.bound, usage, now)
    }

    fn is_idle(&self, now: Instant) -> bool {
        let is_wanted = self.refused_until.is_some_and(|until| until > now);
        self.queue.taken() == 0 && self.queue.waiting() == 0 && !is_wanted
    }

    /// Preempts excess connections and grants free slots to waiters. Returns true if a slot is
    /// still free afterwards.
    fn rebalance(&mut self, shared: &dyn LimitAllocator, now: Instant) -> bool {
        let share = self.share(shared, now);
        if self.queue.rebalance(share.units, share.held, now) {
            // Slots were granted, so report the higher usage to the allocator.
            self.share(shared, now);
        }
        if self.queue.is_evicting() && share.units < self.bound.units {
            self.refused_until = Some(now + DEMAND_TTL);
        }
        share.units > self.queue.taken()
    }
}

/// A slot under a connection limit, or a position in its wait queue. Released on drop.
#[derive(Debug)]
pub(super) struct Slot {
    table: Arc<UsageTable>,
    key: LimitKey,
    number: u64,
    priority: Priority,
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.table.release(self);
    }
}

/// A pending request for a connection slot.
#[derive(Debug)]
pub(super) struct SlotWait {
    place: Slot,
    granted: oneshot::Receiver<()>,
}

impl SlotWait {
    /// Resolves to the slot once it is granted, or to `None` if its limit was removed from the
    /// table.
    pub(super) async fn granted(self) -> Option<Slot> {
        let Self { place, granted } = self;
        granted.await.is_ok().then_some(place)
    }
}

impl UsageTable {
    pub(super) fn new(shared: Arc<dyn LimitAllocator>) -> Self {
        Self { shared, state: Mutex::default() }
    }

    pub(super) fn shared(&self) -> &dyn LimitAllocator {
        &*self.shared
    }

    /// Takes a slot under every limit, or none at all. If one limit is full, returns a wait for
    /// that limit only; the caller then calls again with the granted slot as `held`. `more` is how
    /// many slots the caller could use, including this one.
    pub(super) fn take(
        self: &Arc<Self>,
        bounds: &[LimitSpec],
        held: Option<Slot>,
        recall: &Arc<Preemption<Slot>>,
        more: u64,
        now: Instant,
    ) -> Result<Vec<Slot>, SlotWait> {
        let is_open =
            |bound: &&LimitSpec| held.as_ref().is_none_or(|place| !place.is_of(&bound.key));
        let mut lines = self.state.lock();
        let full =
            bounds.iter().filter(is_open).find(|b| !lines.has_free_slot(b, &*self.shared, now));
        if let Some(full) = full {
            let wait = self.wait(&mut lines, full, recall, more, now);
            // Unlock first, because dropping a slot takes the lock.
            drop(lines);
            drop(held);
            return Err(wait);
        }
        let open = bounds.iter().filter(is_open);
        let mut places: Vec<Slot> =
            open.map(|bound| self.enter(&mut lines, bound, recall, now)).collect();
        places.extend(held);
        Ok(places)
    }

    fn wait(
        self: &Arc<Self>,
        lines: &mut UsageState,
        bound: &LimitSpec,
        recall: &Arc<Preemption<Slot>>,
        more: u64,
        now: Instant,
    ) -> SlotWait {
        let number = lines.number();
        let places = lines.connections(bound);
        let granted = places.queue.wait(number, recall, now);
        places.more = more;
        places.rebalance(&*self.shared, now);
        SlotWait { place: self.new_slot(bound, number, recall), granted }
    }

    /// Joins the wait queue of a full limit if another tenant must give way there.
    pub(super) fn wait_if_owed(
        self: &Arc<Self>,
        key: &LimitKey,
        recall: &Arc<Preemption<Slot>>,
        now: Instant,
    ) -> Option<(LimitSpec, SlotWait)> {
        let mut lines = self.state.lock();
        let places = lines.connections.get(key).filter(|places| places.queue.owes(recall, now))?;
        let bound = places.bound.clone();
        let wait = self.wait(&mut lines, &bound, recall, 1, now);
        Some((bound, wait))
    }

    /// The slots that are held under a limit.
    pub(super) fn taken(&self, key: &LimitKey) -> u64 {
        self.state.lock().connections.get(key).map_or(0, |places| places.queue.taken())
    }

    /// The slots that a tenant holds under a limit, relative to its weight.
    pub(super) fn load(&self, key: &LimitKey, owner: &Owner) -> u64 {
        self.state.lock().connections.get(key).map_or(0, |places| places.queue.load(owner))
    }

    fn new_slot(
        self: &Arc<Self>,
        bound: &LimitSpec,
        number: u64,
        recall: &Preemption<Slot>,
    ) -> Slot {
        let (table, key) = (Arc::clone(self), bound.key.clone());
        Slot { table, key, number, priority: recall.priority }
    }

    /// Takes a slot under every limit without waiting. A caller that gets the key of a full limit
    /// instead is expected to retry within `DEMAND_TTL`.
    pub(super) fn try_take(
        self: &Arc<Self>,
        bounds: &[LimitSpec],
        recall: &Arc<Preemption<Slot>>,
        now: Instant,
    ) -> Result<Vec<Slot>, LimitKey> {
        let mut lines = self.state.lock();
        if let Some(full) =
            bounds.iter().find(|bound| !lines.has_free_slot(bound, &*self.shared, now))
        {
            lines.record_demand(full, &*self.shared, now);
            return Err(full.key.clone());
        }
        Ok(bounds.iter().map(|bound| self.enter(&mut lines, bound, recall, now)).collect())
    }

    fn enter(
        self: &Arc<Self>,
        lines: &mut UsageState,
        bound: &LimitSpec,
        recall: &Arc<Preemption<Slot>>,
        now: Instant,
    ) -> Slot {
        let number = lines.number();
        let places = lines.connections(bound);
        places.queue.enter(number, recall);
        places.share(&*self.shared, now);
        self.new_slot(bound, number, recall)
    }

    fn release(&self, Slot { key, number, priority, .. }: &Slot) {
        let now = convoy_base::clock::monotonic();
        let mut lines = self.state.lock();
        let Some(places) = lines.connections.get_mut(key) else { return };
        places.queue.leave(*number, *priority);
        places.rebalance(&*self.shared, now);
        if places.is_idle(now) {
            lines.connections.remove(key);
        }
    }

    /// Applies a new size to a connection limit.
    pub(super) fn resize(&self, bound: &LimitSpec, now: Instant) {
        self.state.lock().connections(bound).rebalance(&*self.shared, now);
    }

    /// Charges `events` to each limit, or returns the time to try again.
    pub(super) fn spend(
        &self,
        bounds: &[LimitSpec],
        events: u32,
        backlog: Backlog,
        now: Instant,
    ) -> Result<(), Instant> {
        if bounds.is_empty() {
            return Ok(());
        }
        let share = &mut |bound: &LimitSpec, usage| self.shared.share(bound, usage, now);
        let rates = &mut self.state.lock().rates;
        for (i, bound) in bounds.iter().enumerate() {
            let rate = rates.entry(bound.key.clone());
            let rate = rate.or_insert_with(|| SharedRate::new(bound, now));
            if let Err(when) = rate.ready(bound, now, share) {
                let allowed = bounds[..i].iter().filter_map(|bound| rates.get(&bound.key));
                allowed.for_each(|rate| rate.report(share));
                return Err(when);
            }
        }
        for bound in bounds {
            if let Some(rate) = rates.get_mut(&bound.key) {
                rate.charge(events, backlog, now, share);
            }
        }
        Ok(())
    }

    /// Whether this node had no share of a rate at the last check.
    pub(super) fn lacks_share(&self, bound: &LimitSpec) -> bool {
        self.state.lock().rates.get(&bound.key).is_some_and(|rate| !rate.has_share())
    }

    /// Refunds `events` that were charged but did not happen.
    pub(super) fn refund(&self, bounds: &[LimitSpec], events: u32) {
        if bounds.is_empty() {
            return;
        }
        let now = convoy_base::clock::monotonic();
        let mut lines = self.state.lock();
        for bound in bounds {
            // A rate limiter that has been dropped had no debt to refund.
            let Some(paced) = lines.rates.get_mut(&bound.key) else { continue };
            paced.refund(events, &mut |bound, usage| self.shared.share(bound, usage, now));
        }
    }

    /// Applies changed shares to all limits and drops unused entries.
    pub(super) fn rebalance(&self, now: Instant) {
        let mut lines = self.state.lock();
        for places in lines.connections.values_mut() {
            places.rebalance(&*self.shared, now);
        }
        lines.connections.retain(|_, places| !places.is_idle(now));
        lines.rates.retain(|_, rate| {
            rate.follow_share(now, &mut |bound, usage| self.shared.share(bound, usage, now));
            rate.is_in_use(now)
        });
    }

    /// Asks the connection that has been idle longest under a limit to close. Returns false if none
    /// is idle.
    pub(super) fn evict_one(&self, key: &LimitKey) -> bool {
        self.state.lock().connections.get_mut(key).is_some_and(|places| places.queue.evict_one())
    }

    /// Whether an evicted connection still holds a slot under a limit.
    pub(super) fn is_evicting(&self, key: &LimitKey) -> bool {
        self.state.lock().connections.get(key).is_some_and(|places| places.queue.is_evicting())
    }

    #[cfg(test)]
    pub(super) fn has_waiters(&self) -> bool {
        self.state.lock().connections.values().any(|places| places.queue.waiting() > 0)
    }

    /// Re-evaluates one connection limit.
    pub(super) fn recheck(&self, key: &LimitKey, now: Instant) {
        if let Some(places) = self.state.lock().connections.get_mut(key) {
            places.rebalance(&*self.shared, now);
        }
    }
}

impl Slot {
    /// Re-evaluates this slot's limit, preempting any connections that now exceed it.
    pub(super) fn recheck(&self, now: Instant) {
        self.table.recheck(&self.key, now);
    }

    /// Records whether the connection is idle. A queue's own limits are not told, since a queue
    /// uses its idle connections before it asks for a slot.
    pub(super) fn set_idle(&self, is_idle: bool) {
        if !self.key.spans_queues() {
            return;
        }
        let mut lines = self.table.state.lock();
        let Some(places) = lines.connections.get_mut(&self.key) else { return };
        places.queue.set_idle(self.number, self.priority, is_idle);
        if is_idle && places.queue.waiting() > 0 {
            places.rebalance(&*self.table.shared, convoy_base::clock::monotonic());
        }
    }

    /// If the connection was evicted from this slot, grants the slot and `predecessor` to the next
    /// waiter. Returns whether it did.
    pub(super) fn pass_on(
        &self,
        predecessor: &mut Option<Predecessor<Self>>,
        now: Instant,
    ) -> bool {
        // A waiter under a host's limit is past the point at which it could take a connection over.
        if self.key.is_of_host() {
            return false;
        }
        let (mut lines, shared) = (self.table.state.lock(), &*self.table.shared);
        let Some(places) = lines.connections.get_mut(&self.key) else { return false };
        // A slot beyond this node's share would go to no waiter.
        let is_passed = places.queue.taken() <= places.share(shared, now).units
            && places.queue.pass_on(self.number, self.priority, predecessor);
        if is_passed {
            places.rebalance(shared, now);
        }
        is_passed
    }

    /// Makes `recall` the holder of the slot, which is not free in between.
    pub(super) fn move_to(&mut self, recall: &Arc<Preemption<Self>>) {
        if let Some(places) = self.table.state.lock().connections.get_mut(&self.key) {
            places.queue.leave(self.number, self.priority);
            places.queue.enter(self.number, recall);
            self.priority = recall.priority;
        }
    }

    /// Counts the slot against the tenant that its holder has changed to.
    pub(super) fn follow_owner(&self) {
        if let Some(places) = self.table.state.lock().connections.get_mut(&self.key) {
            places.queue.follow_owner(self.number, self.priority);
        }
    }

    pub(super) fn is_of(&self, key: &LimitKey) -> bool {
        self.key == *key
    }
}

impl UsageState {
    /// Allocates the next connection sequence number.
    fn number(&mut self) -> u64 {
        self.next += 1;
        self.next
    }

    fn connections(&mut self, bound: &LimitSpec) -> &mut ConnectionLimit {
        let places = self.connections.entry(bound.key.clone()).or_insert_with(|| ConnectionLimit {
            bound: bound.clone(),
            queue: WaitQueue::default(),
            more: 0,
            refused_until: None,
        });
        if places.bound != *bound {
            places.bound = bound.clone();
        }
        places
    }

    fn has_free_slot(
        &mut self,
        bound: &LimitSpec,
        shared: &dyn LimitAllocator,
        now: Instant,
    ) -> bool {
        self.connections(bound).rebalance(shared, now)
    }

    /// Records demand from a caller that will retry soon. Without that, no other node would give up
    /// part of its share.
    fn record_demand(&mut self, bound: &LimitSpec, shared: &dyn LimitAllocator, now: Instant) {
        let places = self.connections(bound);
        places.refused_until = Some(now + DEMAND_TTL);
        places.share(shared, now);
    }
}
