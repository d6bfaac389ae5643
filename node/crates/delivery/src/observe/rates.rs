//! Sliding-window counts of recipient outcomes per queue over the last few minutes, in bounded
//! memory.

use std::collections::HashMap;
use std::hash::Hash;

use convoy_base::clock::Instant;
use convoy_base::id::QueueName;
use convoy_message::Outcomes;
use convoy_message::attempt_stats::RECENT_WINDOW;

/// Number of time slots in the window. The oldest slot is dropped when a new one starts.
pub(super) const SLOTS: usize = 30;
/// Maximum number of queues counted individually. Further queues are counted under `*/VMTA`.
const QUEUES_MAX: usize = 2000;

/// A queue, and the domain of some of its recipients that is not the name of the queue.
pub(crate) type SharedDomain = (QueueName, String);

/// What outcomes are counted by.
pub(crate) trait Key: Clone + Eq + Hash {
    /// The key under which outcomes are counted when there is no room for this one.
    fn combined(&self) -> Self;
}

impl Key for QueueName {
    fn combined(&self) -> Self {
        Self { domain: "*".to_owned(), vmta: self.vmta.clone() }
    }
}

impl Key for SharedDomain {
    fn combined(&self) -> Self {
        (self.0.combined(), "*".to_owned())
    }
}

/// This node's recent outcome counts.
#[derive(Debug)]
pub(crate) struct RecentOutcomes<K> {
    clock: SlotClock,
    queues: HashMap<K, Ring>,
    /// The time slot in which inactive queues were last evicted.
    swept: u64,
}

impl<K> Default for RecentOutcomes<K> {
    fn default() -> Self {
        Self { clock: SlotClock::default(), queues: HashMap::new(), swept: 0 }
    }
}

impl<K: Key> RecentOutcomes<K> {
    pub(crate) fn add(&mut self, now: Instant, key: &K, outcomes: Outcomes) {
        let slot = self.clock.slot(now);
        if let Some(ring) = self.queues.get_mut(key) {
            return ring.add(slot, outcomes);
        }
        let key = if self.has_room(slot) { key.clone() } else { key.combined() };
        self.queues.entry(key).or_default().add(slot, outcomes);
    }

    /// The outcome counts of each key that was active within [`RECENT_WINDOW`].
    pub(crate) fn recent(&mut self, now: Instant) -> Vec<(K, Outcomes)> {
        let slot = self.clock.slot(now);
        let sums = self.queues.iter().map(|(key, ring)| (key, ring.sum(slot)));
        let busy = sums.filter(|(_, sum)| *sum != Outcomes::default());
        busy.map(|(key, sum)| (key.clone(), sum)).collect()
    }

    fn has_room(&mut self, slot: u64) -> bool {
        if self.queues.len() >= QUEUES_MAX && self.swept < slot {
            self.swept = slot;
            self.queues.retain(|_, ring| ring.is_active(slot));
        }
        self.queues.len() < QUEUES_MAX
    }
}

/// Numbers the time slots.
#[derive(Debug, Default)]
pub(super) struct SlotClock {
    began: Option<Instant>,
}

impl SlotClock {
    /// The number of the time slot for `now`, counted from the first call.
    pub(super) fn slot(&mut self, now: Instant) -> u64 {
        let began = *self.began.get_or_insert(now);
        now.saturating_duration_since(began).as_secs() / (RECENT_WINDOW.as_secs() / SLOTS as u64)
    }
}

/// A ring buffer of one queue's time slots.
#[derive(Debug, Default)]
pub(super) struct Ring {
    /// The most recent slot that has any counts.
    last: u64,
    slots: [Outcomes; SLOTS],
}

impl Ring {
    /// Whether the window that ends with `slot` has any counts.
    pub(super) const fn is_active(&self, slot: u64) -> bool {
        self.last + SLOTS as u64 > slot
    }

    pub(super) fn add(&mut self, slot: u64, outcomes: Outcomes) {
        // Clear the counts left over from the previous pass around the ring.
        for passed in (self.last + 1..=slot).rev().take(SLOTS) {
            self.slots[ring_index(passed)] = Outcomes::default();
        }
        self.last = self.last.max(slot);
        self.slots[ring_index(slot)] += outcomes;
    }

    pub(super) fn sum(&self, slot: u64) -> Outcomes {
        let first = (slot + 1).saturating_sub(SLOTS as u64);
        (first..=slot.min(self.last)).map(|slot| self.slots[ring_index(slot)]).sum()
    }
}

const fn ring_index(slot: u64) -> usize {
    (slot % SLOTS as u64) as usize
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use convoy_base::clock::monotonic;

    use super::*;

    const ONE: Outcomes = Outcomes { delivered: 1, deferred: 0, bounced: 2 };

    fn queue(name: &str) -> QueueName {
        name.parse().unwrap()
    }

    #[test]
    fn counts_cover_the_last_five_minutes() {
        let (mut flow, start) = (RecentOutcomes::default(), monotonic());
        let at = |second| start + Duration::from_secs(second);
        let delivered = |flow: &mut RecentOutcomes<QueueName>, second| {
            flow.recent(at(second)).first().map_or(0, |(_, outcomes)| outcomes.delivered)
        };
        for second in 0..1000 {
            flow.add(at(second), &queue("a.example"), ONE);
        }
        for (second, expected) in [(999, 300), (1000, 290), (1150, 140), (1289, 10), (1290, 0)] {
            assert_eq!(delivered(&mut flow, second), expected, "{second}");
        }
        // After a long gap, no counts remain from the previous pass around the ring.
        flow.add(at(5000), &queue("a.example"), ONE);
        assert_eq!(flow.recent(at(5000)), [(queue("a.example"), ONE)]);
    }

    #[test]
    fn queues_beyond_the_bound_are_counted_by_their_virtual_mta() {
        let (mut flow, start) = (RecentOutcomes::default(), monotonic());
        for n in 0..QUEUES_MAX + 5 {
            flow.add(start, &queue(&format!("d{n}.example/v")), ONE);
        }
        let others = |flow: &mut RecentOutcomes<QueueName>, now| {
            let found = flow.recent(now).into_iter().find(|(name, _)| name.domain == "*");
            found.map(|(name, outcomes)| (name.vmta, outcomes.delivered))
        };
        assert_eq!(others(&mut flow, start), Some(("v".to_owned(), 5)));
        // Inactive queues are evicted to make space.
        let later = start + RECENT_WINDOW;
        flow.add(later, &queue("new.example/v"), ONE);
        assert_eq!(flow.recent(later), [(queue("new.example/v"), ONE)]);
        assert_eq!(flow.queues.len(), 1);
    }
}
