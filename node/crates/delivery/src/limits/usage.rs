//! The usage table: this node's current usage of every limit, and the requests waiting for more.
//!
//! `LimitAllocator` determines how much this node may use. Each connection limit has a wait queue
//! that decides which connection gets a slot and which must close.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::Instant;
use convoy_config::settings::Priority;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::key::{Bound, Key};
use super::preempt::Recall;
use super::rate_limiter::Pace;
use super::shared::{Share, Shared, Usage, WISH};
use super::wait_queue::Line;

/// The window over which events are counted to estimate a queue's demand.
const WINDOW: Duration = Duration::from_secs(4);
/// Retry interval for a queue whose share of a rate is zero.
const AGAIN_AFTER: Duration = Duration::from_millis(200);
/// Interval at which a rate-limited queue renews its demand with the other nodes.
const SAY_AGAIN: Duration = Duration::from_secs(2);
/// A rate limiter that has been unused for this long and has no debt is dropped.
const FORGET_AFTER: Duration = Duration::from_secs(60);

/// The usage of all active limits.
#[derive(Debug)]
pub(super) struct Book {
    shared: Arc<dyn Shared>,
    lines: Mutex<Lines>,
}

#[derive(Debug, Default)]
struct Lines {
    places: HashMap<Key, Places>,
    paces: HashMap<Key, Paced>,
    next: u64,
}

/// The state of one connection limit.
#[derive(Debug)]
struct Places {
    bound: Bound,
    line: Line,
    /// How many more connections the waiting queue could use.
    more: u64,
    /// A request found no free slot and did not wait, but will retry before this time.
    refused_until: Option<Instant>,
}

impl Places {
    fn usage(&self, now: Instant) -> Usage {
        let (used, waiting) = (self.line.taken(), self.line.waiting());
        let refused_until = self.refused_until.filter(|until| *until > now);
        let (more, wanted_until) = match (waiting, refused_until) {
            (0, None) => (0, None),
            // Ask for 50% more; otherwise a caller that polls once a second would gain only one
            // slot per second.
            (0, until) => (1 + used / 2, until),
            (waiting, _) => (waiting.max(self.more), None),
        };
        Usage { used, wanted: used + more, wanted_until, busy_until: None }
    }

    fn share(&self, shared: &dyn Shared, now: Instant) -> Share {
        let usage = self.usage(now);
        shared.share(&self.bound, usage, now)
    }

    fn is_idle(&self, now: Instant) -> bool {
        let is_wanted = self.refused_until.is_some_and(|until| until > now);
        self.line.taken() == 0 && self.line.waiting() == 0 && !is_wanted
    }

    /// Preempts excess connections and grants free slots to waiters. Returns true if a slot is
    /// still free afterwards.
    fn settle(&mut self, shared: &dyn Shared, now: Instant) -> bool {
        let share = self.share(shared, now);
        if self.line.settle(share.units, share.held, now) {
            // Slots were granted, so report the higher usage to the allocator.
            self.share(shared, now);
        }
        share.units > self.line.taken()
    }
}

/// The state of one rate limit.
#[derive(Debug)]
struct Paced {
    pace: Pace,
    since: Instant,
    events: u64,
    last_used: Instant,
}

impl Paced {
    /// Estimated demand: the recent number of events per period of `bound`, plus 25%.
    fn need(&mut self, bound: &Bound, now: Instant) -> u64 {
        let watched = now.saturating_duration_since(self.since);
        let scale = bound.period.as_secs_f64() / watched.max(WINDOW).as_secs_f64();
        let need = super::precise(self.events) * scale * 1.25;
        if watched > WINDOW * 2 {
            (self.since, self.events) = (now.checked_sub(WINDOW).unwrap_or(now), self.events / 2);
        }
        let most = super::precise(bound.units);
        whole(need.min(most)).saturating_add(bound.step()).min(bound.units)
    }

    /// The usage to report to the other nodes after a charge or refund.
    fn usage(&mut self, bound: &Bound, now: Instant) -> Usage {
        let (wanted, wanted_until) = (self.need(bound, now), Some(now + WISH));
        Usage { used: 0, wanted, wanted_until, busy_until: Some(self.pace.next()) }
    }
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the value is between zero and a configured limit"
)]
const fn whole(number: f64) -> u64 {
    number as u64
}

/// A slot under a connection limit, or a position in its wait queue. Released on drop.
#[derive(Debug)]
pub(super) struct Place {
    book: Arc<Book>,
    key: Key,
    number: u64,
    priority: Priority,
}

impl Drop for Place {
    fn drop(&mut self) {
        self.book.release(self);
    }
}

/// A pending request for a connection slot.
#[derive(Debug)]
pub(super) struct Wait {
    place: Place,
    turn: oneshot::Receiver<()>,
}

impl Wait {
    /// Resolves to the slot once it is granted, or to `None` if its limit was removed from the
    /// table.
    pub(super) async fn over(self) -> Option<Place> {
        let Self { place, turn } = self;
        turn.await.is_ok().then_some(place)
    }
}

impl Book {
    pub(super) fn new(shared: Arc<dyn Shared>) -> Self {
        Self { shared, lines: Mutex::default() }
    }

    pub(super) fn shared(&self) -> &dyn Shared {
        &*self.shared
    }

    /// Takes a slot under every limit, or none at all. If one limit is full, returns a wait for
    /// that limit only; the caller then calls again with the granted slot as `held`. `more` is how
    /// many slots the caller could use, including this one.
    pub(super) fn take(
        self: &Arc<Self>,
        bounds: &[Bound],
        held: Option<Place>,
        recall: &Arc<Recall>,
        more: u64,
        now: Instant,
    ) -> Result<Vec<Place>, Wait> {
        let is_open = |bound: &&Bound| held.as_ref().is_none_or(|place| !place.is_of(&bound.key));
        let mut lines = self.lines.lock();
        let full = bounds.iter().filter(is_open).find(|b| !lines.has_place(b, &*self.shared, now));
        if let Some(full) = full {
            let wait = self.wait(&mut lines, full, recall, more, now);
            // Unlock first, because dropping a slot takes the lock.
            drop(lines);
            drop(held);
            return Err(wait);
        }
        let open = bounds.iter().filter(is_open);
        let mut places: Vec<Place> =
            open.map(|bound| self.enter(&mut lines, bound, recall, now)).collect();
        places.extend(held);
        Ok(places)
    }

    fn wait(
        self: &Arc<Self>,
        lines: &mut Lines,
        bound: &Bound,
        recall: &Arc<Recall>,
        more: u64,
        now: Instant,
    ) -> Wait {
        let number = lines.number();
        let places = lines.places(bound);
        let turn = places.line.wait(number, recall, now);
        places.more = more;
        places.settle(&*self.shared, now);
        Wait { place: self.place(bound, number, recall), turn }
    }

    fn place(self: &Arc<Self>, bound: &Bound, number: u64, recall: &Recall) -> Place {
        let (book, key) = (Arc::clone(self), bound.key.clone());
        Place { book, key, number, priority: recall.priority }
    }

    /// Takes a slot under every limit without waiting. A caller that gets `None` is expected to
    /// retry within `DEMAND_TTL`.
    pub(super) fn try_take(
        self: &Arc<Self>,
        bounds: &[Bound],
        recall: &Arc<Recall>,
        now: Instant,
    ) -> Option<Vec<Place>> {
        let mut lines = self.lines.lock();
        if let Some(full) = bounds.iter().find(|bound| !lines.has_place(bound, &*self.shared, now))
        {
            lines.refuse(full, &*self.shared, now);
            return None;
        }
        Some(bounds.iter().map(|bound| self.enter(&mut lines, bound, recall, now)).collect())
    }

    fn enter(
        self: &Arc<Self>,
        lines: &mut Lines,
        bound: &Bound,
        recall: &Arc<Recall>,
        now: Instant,
    ) -> Place {
        let number = lines.number();
        let places = lines.places(bound);
        places.line.enter(number, recall);
        places.share(&*self.shared, now);
        self.place(bound, number, recall)
    }

    fn release(&self, Place { key, number, priority, .. }: &Place) {
        let now = convoy_base::clock::monotonic();
        let mut lines = self.lines.lock();
        let Some(places) = lines.places.get_mut(key) else { return };
        places.line.leave(*number, *priority);
        places.settle(&*self.shared, now);
        if places.is_idle(now) {
            lines.places.remove(key);
        }
    }

    /// Applies a new size to a connection limit.
    pub(super) fn resize(&self, bound: &Bound, now: Instant) {
        self.lines.lock().places(bound).settle(&*self.shared, now);
    }

    /// Charges `events` to each limit, or returns the time to try again.
    pub(super) fn spend(&self, bounds: &[Bound], events: u32, now: Instant) -> Result<(), Instant> {
        if bounds.is_empty() {
            return Ok(());
        }
        let mut lines = self.lines.lock();
        for bound in bounds {
            if let Err(when) = lines.ready(bound, &*self.shared, now) {
                let wish = Usage {
                    used: 0,
                    wanted: bound.units,
                    wanted_until: Some(now + WISH),
                    busy_until: None,
                };
                let share = self.shared.share(bound, wish, now);
                // A node that shares the limit with others must keep renewing its demand for a
                // larger share.
                let alone = share.units >= bound.units;
                return Err(if alone { when } else { when.min(now + SAY_AGAIN) });
            }
        }
        for bound in bounds {
            let Some(paced) = lines.paces.get_mut(&bound.key) else { continue };
            paced.pace.charge(events, now);
            paced.events += u64::from(events);
            paced.last_used = now;
            self.shared.share(bound, paced.usage(bound, now), now);
        }
        Ok(())
    }

    /// Refunds `events` that were charged but did not happen.
    pub(super) fn give_back(&self, bounds: &[Bound], events: u32) {
        if bounds.is_empty() {
            return;
        }
        let now = convoy_base::clock::monotonic();
        let mut lines = self.lines.lock();
        for bound in bounds {
            // A rate limiter that has been dropped had no debt to refund.
            let Some(paced) = lines.paces.get_mut(&bound.key) else { continue };
            paced.pace.give_back(events);
            paced.events = paced.events.saturating_sub(u64::from(events));
            // Report the refund; otherwise another node would wait until the original charge had
            // been paid off.
            self.shared.share(bound, paced.usage(bound, now), now);
        }
    }

    /// Applies changed shares to all limits and drops unused entries.
    pub(super) fn settle(&self, now: Instant) {
        let mut lines = self.lines.lock();
        for places in lines.places.values_mut() {
            places.settle(&*self.shared, now);
        }
        lines.places.retain(|_, places| !places.is_idle(now));
        let in_use =
            |paced: &Paced| paced.pace.next() > now || paced.last_used + FORGET_AFTER > now;
        lines.paces.retain(|_, paced| in_use(paced));
    }

    /// Re-evaluates one connection limit.
    pub(super) fn look(&self, key: &Key, now: Instant) {
        if let Some(places) = self.lines.lock().places.get_mut(key) {
            places.settle(&*self.shared, now);
        }
    }
}

impl Place {
    /// Re-evaluates this slot's limit, preempting any connections that now exceed it.
    pub(super) fn look(&self, now: Instant) {
        self.book.look(&self.key, now);
    }

    pub(super) fn is_of(&self, key: &Key) -> bool {
        self.key == *key
    }
}

impl Lines {
    /// Allocates the next connection sequence number.
    fn number(&mut self) -> u64 {
        self.next += 1;
        self.next
    }

    fn places(&mut self, bound: &Bound) -> &mut Places {
        let places = self.places.entry(bound.key.clone()).or_insert_with(|| Places {
            bound: bound.clone(),
            line: Line::default(),
            more: 0,
            refused_until: None,
        });
        if places.bound != *bound {
            places.bound = bound.clone();
        }
        places
    }

    fn has_place(&mut self, bound: &Bound, shared: &dyn Shared, now: Instant) -> bool {
        self.places(bound).settle(shared, now)
    }

    /// Records demand from a caller that will retry soon. Without that, no other node would give up
    /// part of its share.
    fn refuse(&mut self, bound: &Bound, shared: &dyn Shared, now: Instant) {
        let places = self.places(bound);
        places.refused_until = Some(now + WISH);
        places.share(shared, now);
    }

    /// Checks whether the rate limit allows an event now. If not, returns the time to try again.
    fn ready(&mut self, bound: &Bound, shared: &dyn Shared, now: Instant) -> Result<(), Instant> {
        let known = self.paces.get_mut(&bound.key);
        let need = known.map_or(0, |paced| paced.need(bound, now));
        let wanted = need.max(bound.step());
        let usage = Usage { used: 0, wanted, wanted_until: Some(now + WISH), busy_until: None };
        let share = shared.share(bound, usage, now);
        let Some(rate) = bound.pace(share.units) else { return Err(now + AGAIN_AFTER) };
        let paced = self.paces.entry(bound.key.clone()).or_insert_with(|| Paced {
            pace: Pace::new(rate, now),
            since: now,
            events: 0,
            last_used: now,
        });
        paced.pace.set_rate(rate, now);
        if let Some(at) = share.ready_at {
            paced.pace.hold_until(at);
        }
        paced.pace.ready(now)
    }
}
