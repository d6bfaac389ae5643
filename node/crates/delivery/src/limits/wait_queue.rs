//! The priority wait queue of a connection limit: tracks slot holders and waiters, and decides
//! which holder is preempted.
//!
//! A free slot goes to the waiter with the highest priority, in FIFO order among equals. Each
//! waiter evicts the holder that has been idle longest or, if none is idle, preempts one
//! interruptible holder of lower priority.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::iter::repeat_n;
use std::sync::Arc;

use convoy_base::clock::Instant;
use convoy_config::settings::{Interruption, Priority};
use tokio::sync::oneshot;

use super::preempt::{Predecessor, PreemptStage, Preemption};

/// Sort key for preemption: interruptible holders first, then the lowest priority, then the newest
/// connection.
type PreemptOrder = (bool, u8, Reverse<u64>);
/// Sort key for granting slots: the highest priority first, then the oldest request.
type GrantOrder = (Reverse<u8>, u64);

fn preempt_order(number: u64, priority: Priority) -> PreemptOrder {
    (priority.interruption == Interruption::Never, priority.level, Reverse(number))
}

const fn grant_order(number: u64, priority: Priority) -> GrantOrder {
    (Reverse(priority.level), number)
}

#[derive(Debug)]
struct Waiter<S> {
    recall: Arc<Preemption<S>>,
    granted: oneshot::Sender<()>,
    since: Instant,
}

impl<S> Waiter<S> {
    /// How many slot holders this waiter preempts: one, plus one for every second it has waited.
    /// The count grows because the first preempted holder may be stuck on a large message or an
    /// unresponsive server.
    fn preempt_count(&self, now: Instant) -> usize {
        let waited_s = now.saturating_duration_since(self.since).as_secs();
        usize::try_from(waited_s).unwrap_or(usize::MAX).saturating_add(1)
    }
}

#[derive(Debug)]
struct Holder<S> {
    recall: Arc<Preemption<S>>,
    /// The holder's latest key in `WaitQueue::idle`. Keys are not reused, and start at 1.
    idle_key: u64,
}

/// The holders and waiters of one limit. Each has a sequence number that increases in order of
/// arrival.
#[derive(Debug)]
pub(super) struct WaitQueue<S> {
    taken: BTreeMap<PreemptOrder, Holder<S>>,
    /// The idle holders, least recently used first.
    idle: BTreeMap<u64, PreemptOrder>,
    last_idle_key: u64,
    /// The holders that were idle and have been asked to close.
    evicted: BTreeSet<PreemptOrder>,
    waiting: BTreeMap<GrantOrder, Waiter<S>>,
}

impl<S> Default for WaitQueue<S> {
    fn default() -> Self {
        Self {
            taken: BTreeMap::new(),
            idle: BTreeMap::new(),
            last_idle_key: 0,
            evicted: BTreeSet::new(),
            waiting: BTreeMap::new(),
        }
    }
}

impl<S> WaitQueue<S> {
    /// The number of slots in use.
    pub(super) fn taken(&self) -> u64 {
        self.taken.len() as u64
    }

    /// The number of waiters.
    pub(super) fn waiting(&self) -> u64 {
        self.waiting.len() as u64
    }

    /// Takes a slot, which must be free.
    pub(super) fn enter(&mut self, number: u64, recall: &Arc<Preemption<S>>) {
        let holder = Holder { recall: Arc::clone(recall), idle_key: 0 };
        self.taken.insert(preempt_order(number, recall.priority), holder);
    }

    /// Records whether a holder is idle.
    pub(super) fn set_idle(&mut self, number: u64, priority: Priority, is_idle: bool) {
        let order = preempt_order(number, priority);
        let Some(holder) = self.taken.get_mut(&order) else { return };
        self.idle.remove(&holder.idle_key);
        if is_idle {
            self.last_idle_key += 1;
            holder.idle_key = self.last_idle_key;
            self.idle.insert(holder.idle_key, order);
        }
    }

    /// Asks the holder that has been idle longest to close. Returns false if none is idle.
    pub(super) fn evict_one(&mut self) -> bool {
        let Some((_, order)) = self.idle.pop_first() else { return false };
        self.taken[&order].recall.raise(PreemptStage::Finish);
        self.evicted.insert(order);
        true
    }

    /// Whether an idle holder has been asked to close and has not done so yet.
    pub(super) fn is_evicting(&self) -> bool {
        !self.evicted.is_empty()
    }

    /// If the holder was evicted and there is a waiter, releases its slot and gives `predecessor`
    /// to the waiter that is served next. Returns whether it did.
    pub(super) fn pass_on(
        &mut self,
        number: u64,
        priority: Priority,
        predecessor: &mut Option<Predecessor<S>>,
    ) -> bool {
        let is_evicted = self.evicted.contains(&preempt_order(number, priority));
        let Some(next) = self.waiting.values().next().filter(|_| is_evicted) else { return false };
        *next.recall.predecessor.lock() = predecessor.take();
        self.leave(number, priority);
        true
    }

    /// Joins the wait queue. The returned receiver resolves when the slot is granted.
    pub(super) fn wait(
        &mut self,
        number: u64,
        recall: &Arc<Preemption<S>>,
        now: Instant,
    ) -> oneshot::Receiver<()> {
        let (granted, receiver) = oneshot::channel();
        let waiter = Waiter { recall: Arc::clone(recall), granted, since: now };
        self.waiting.insert(grant_order(number, recall.priority), waiter);
        receiver
    }

    /// Releases a slot, or cancels the wait for one.
    pub(super) fn leave(&mut self, number: u64, priority: Priority) {
        let order = preempt_order(number, priority);
        if let Some(holder) = self.taken.remove(&order) {
            self.idle.remove(&holder.idle_key);
            self.evicted.remove(&order);
        } else {
            self.waiting.remove(&grant_order(number, priority));
        }
    }

    /// Grants free slots and preempts excess holders: those beyond `units` close after their
    /// current message, those beyond `held` immediately. Returns true if any slot was granted.
    pub(super) fn rebalance(&mut self, units: u64, held: u64, now: Instant) -> bool {
        let surplus = self.beyond(units);
        for (count, stage) in
            [(surplus, PreemptStage::Finish), (self.beyond(held), PreemptStage::Stop)]
        {
            self.taken.values().take(count).for_each(|holder| holder.recall.raise(stage));
        }
        let was_given = self.grant(units);
        while self.evicted.len() < self.waiting.len() && self.evict_one() {}
        // No busy connection is preempted while an idle one is left.
        while !self.idle.is_empty() && self.to_preempt(surplus, now).next().is_some() {
            self.evict_one();
        }
        for recall in self.to_preempt(surplus, now) {
            recall.raise(match recall.priority.interruption {
                Interruption::AtOnce => PreemptStage::Stop,
                Interruption::AfterMessage | Interruption::Never => PreemptStage::Finish,
            });
        }
        was_given
    }

    fn beyond(&self, limit: u64) -> usize {
        usize::try_from(self.taken().saturating_sub(limit)).unwrap_or(usize::MAX)
    }

    fn grant(&mut self, units: u64) -> bool {
        let before = self.taken();
        while self.taken() < units
            && let Some(((_, number), Waiter { recall, granted, .. })) = self.waiting.pop_first()
        {
            // A waiter whose receiver is gone is about to cancel, so skip it.
            if granted.send(()).is_ok() {
                self.enter(number, &recall);
            }
        }
        self.taken() > before
    }

    /// The holders to preempt for higher-priority waiters. Holders are always picked in the same
    /// order, so repeated calls preempt no more than needed. The first `surplus` holders are
    /// skipped: they already exceed the limit, so closing them frees no slot for a waiter. Each
    /// evicted holder takes the place of one preemption.
    fn to_preempt(&self, surplus: usize, now: Instant) -> impl Iterator<Item = &Preemption<S>> {
        let wanted = self.waiting.iter();
        let wanted = wanted
            .flat_map(move |((level, _), waiter)| repeat_n(level.0, waiter.preempt_count(now)));
        let holders = self.taken.iter().skip(surplus);
        let holders = holders.filter(|(order, _)| !self.evicted.contains(order));
        let pairs = wanted.skip(self.evicted.len()).zip(holders);
        pairs.map_while(|(level, ((is_uninterruptible, own, _), holder))| {
            (!is_uninterruptible && *own < level).then_some(&*holder.recall)
        })
    }
}

#[cfg(test)]
mod tests;
