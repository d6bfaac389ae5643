//! What is in use here of every limit, and who waits for more of it.
//!
//! How much may be in use, [`Shared`] says; `line` says which connection gets a place, and which has
//! to end.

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

/// How long events are counted to tell what a queue needs.
const WINDOW: Duration = Duration::from_secs(4);
/// A queue whose share of a rate is nothing asks again after this time.
const AGAIN_AFTER: Duration = Duration::from_millis(200);
/// A queue that waits for a rate says so again after this time.
const SAY_AGAIN: Duration = Duration::from_secs(2);
/// A pace that has not been used for so long, and owes nothing, is forgotten.
const FORGET_AFTER: Duration = Duration::from_secs(60);

/// All limits in use.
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

/// A limit on connections.
#[derive(Debug)]
struct Places {
    bound: Bound,
    line: Line,
    /// How many more could be used by who waits.
    more: u64,
    /// Somebody found no place and did not wait, but looks again before that.
    refused_until: Option<Instant>,
}

impl Places {
    fn usage(&self, now: Instant) -> Usage {
        let (used, waiting) = (self.line.taken(), self.line.waiting());
        let refused_until = self.refused_until.filter(|until| *until > now);
        let (more, wanted_until) = match (waiting, refused_until) {
            (0, None) => (0, None),
            // Half as many again: who looks once a second would else get one a second.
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

    /// Asks for places back, or gives free ones away. True when there is one that nobody waits for.
    fn settle(&mut self, shared: &dyn Shared, now: Instant) -> bool {
        let share = self.share(shared, now);
        if self.line.settle(share.units, share.held, now) {
            // More are in use than was said.
            self.share(shared, now);
        }
        share.units > self.line.taken()
    }
}

/// A limit on events.
#[derive(Debug)]
struct Paced {
    pace: Pace,
    since: Instant,
    events: u64,
    last_used: Instant,
}

impl Paced {
    /// Events per period of `bound` that were taken lately, and a quarter more.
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

    /// What nodes hear of it after a change.
    fn usage(&mut self, bound: &Bound, now: Instant) -> Usage {
        let (wanted, wanted_until) = (self.need(bound, now), Some(now + WISH));
        Usage { used: 0, wanted, wanted_until, busy_until: Some(self.pace.next()) }
    }
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "between nothing and a limit of the configuration"
)]
const fn whole(number: f64) -> u64 {
    number as u64
}

/// A place among the connections of a limit, or the wait for one; it ends when it is dropped.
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

/// A place that is not free yet.
#[derive(Debug)]
pub(super) struct Wait {
    place: Place,
    turn: oneshot::Receiver<()>,
}

impl Wait {
    /// Resolves with the place once it is taken. None if its limit was forgotten.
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

    /// Takes a place of each limit, or none. When one has no place left, waits for that one alone:
    /// with what comes of it as `held`, this is asked again. `more` is how many places could be used,
    /// this one included.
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
            // Who gives a place back takes the lock.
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

    /// The same, without waiting: who finds no place looks again within [`WISH`].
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

    /// Takes another size of a limit.
    pub(super) fn resize(&self, bound: &Bound, now: Instant) {
        self.lines.lock().places(bound).settle(&*self.shared, now);
    }

    /// Takes `events` of each limit, or says when that may be tried again.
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
                // Who shares with others has to say again and again that it wants more.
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

    /// Takes back `events` that were spent and did not happen.
    pub(super) fn give_back(&self, bounds: &[Bound], events: u32) {
        if bounds.is_empty() {
            return;
        }
        let now = convoy_base::clock::monotonic();
        let mut lines = self.lines.lock();
        for bound in bounds {
            // One that is forgotten owed nothing.
            let Some(paced) = lines.paces.get_mut(&bound.key) else { continue };
            paced.pace.give_back(events);
            paced.events = paced.events.saturating_sub(u64::from(events));
            // Else another node would wait until it is paid for.
            self.shared.share(bound, paced.usage(bound, now), now);
        }
    }

    /// Does what changed shares ask for.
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

    /// Looks at one limit anew.
    pub(super) fn look(&self, key: &Key, now: Instant) {
        if let Some(places) = self.lines.lock().places.get_mut(key) {
            places.settle(&*self.shared, now);
        }
    }
}

impl Place {
    /// Looks at the limit anew: whoever has to go knows it then.
    pub(super) fn look(&self, now: Instant) {
        self.book.look(&self.key, now);
    }

    pub(super) fn is_of(&self, key: &Key) -> bool {
        self.key == *key
    }
}

impl Lines {
    /// For a connection: each comes after all before it.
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

    /// Notes that somebody looks again soon: without that, no other node would give anything away.
    fn refuse(&mut self, bound: &Bound, shared: &dyn Shared, now: Instant) {
        let places = self.places(bound);
        places.refused_until = Some(now + WISH);
        places.share(shared, now);
    }

    /// May an event of this limit go now? Else when.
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
