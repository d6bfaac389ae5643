//! Sliding-window counts of outcomes by provider and source address, in bounded memory.
//!
//! Only the busiest providers are counted, so that a long tail of small domains cannot take the
//! place of a large one. Counting allocates only for a new provider or a new address.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::net::IpAddr;

use convoy_base::clock::Instant;
use convoy_message::Outcomes;

use super::heavy_hitters::HeavyHitters;
use super::rates::{Ring, SLOTS, SlotClock};

/// Maximum number of providers that are counted.
const PROVIDERS_MAX: usize = 256;
/// Maximum number of source addresses that are counted for one provider.
const SOURCES_MAX: usize = 64;

/// This node's recent outcomes by provider and source address.
#[derive(Debug)]
pub(super) struct SourceOutcomes {
    clock: SlotClock,
    hasher: RandomState,
    busiest: HeavyHitters,
    /// The members of `busiest`, by the hash of their name.
    providers: HashMap<u64, Provider>,
    /// The time slot in which idle providers and addresses were last evicted.
    swept: u64,
}

#[derive(Debug)]
struct Provider {
    name: String,
    sources: Vec<(IpAddr, Ring)>,
}

impl Default for SourceOutcomes {
    fn default() -> Self {
        Self {
            clock: SlotClock::default(),
            hasher: RandomState::new(),
            busiest: HeavyHitters::new(PROVIDERS_MAX),
            providers: HashMap::new(),
            swept: 0,
        }
    }
}

impl SourceOutcomes {
    pub(super) fn add(&mut self, now: Instant, provider: &str, source: IpAddr, outcomes: Outcomes) {
        let slot = self.clock.slot(now);
        self.sweep(slot);
        let key = self.hasher.hash_one(provider);
        if !self.busiest.add(key, outcomes.delivered + outcomes.deferred + outcomes.bounced) {
            return;
        }
        let new = || Provider { name: provider.to_owned(), sources: Vec::new() };
        self.providers.entry(key).or_insert_with(new).add(slot, source, outcomes);
        if self.providers.len() > PROVIDERS_MAX {
            self.providers.retain(|key, _| self.busiest.contains(*key));
        }
    }

    /// The counts of each provider and address that was active within the window.
    pub(super) fn recent(&mut self, now: Instant) -> Vec<(String, IpAddr, Outcomes)> {
        let slot = self.clock.slot(now);
        self.sweep(slot);
        let sums = self.providers.values().flat_map(|Provider { name, sources }| {
            sources.iter().map(move |(source, ring)| (name.clone(), *source, ring.sum(slot)))
        });
        sums.collect()
    }

    /// Once per time slot, evicts what has been idle for the whole window. Once per window, halves
    /// the weight of earlier traffic.
    fn sweep(&mut self, slot: u64) {
        if slot <= self.swept {
            return;
        }
        self.busiest.decay(slot / SLOTS as u64 - self.swept / SLOTS as u64);
        self.swept = slot;
        self.providers.retain(|key, provider| {
            provider.sources.retain(|(_, ring)| ring.is_active(slot));
            if provider.sources.is_empty() {
                self.busiest.remove(*key);
            }
            !provider.sources.is_empty()
        });
    }
}

impl Provider {
    fn add(&mut self, slot: u64, source: IpAddr, outcomes: Outcomes) {
        if let Some((_, ring)) = self.sources.iter_mut().find(|(known, _)| *known == source) {
            ring.add(slot, outcomes);
        } else if self.sources.len() < SOURCES_MAX {
            let mut ring = Ring::default();
            ring.add(slot, outcomes);
            self.sources.push((source, ring));
        }
    }
}

#[cfg(test)]
mod tests {
    use convoy_base::clock::monotonic;
    use convoy_message::attempt_stats::RECENT_WINDOW;

    use super::*;

    const ONE: Outcomes = Outcomes { delivered: 1, deferred: 0, bounced: 0 };

    fn address(last: u8) -> IpAddr {
        IpAddr::from([192, 0, 2, last])
    }

    #[test]
    fn each_address_is_counted_until_it_has_been_idle_for_the_window() {
        let (mut counts, start) = (SourceOutcomes::default(), monotonic());
        counts.add(start, "a.example", address(1), ONE);
        for _ in 0..2 {
            counts.add(start + RECENT_WINDOW / 2, "a.example", address(2), ONE);
        }
        let first = ("a.example".to_owned(), address(1), ONE);
        let second = ("a.example".to_owned(), address(2), Outcomes { delivered: 2, ..ONE });
        assert_eq!(counts.recent(start + RECENT_WINDOW / 2), [first, second.clone()]);
        assert_eq!(counts.recent(start + RECENT_WINDOW), [second]);
        assert_eq!(counts.recent(start + RECENT_WINDOW * 2), []);
    }

    #[test]
    fn a_large_provider_is_counted_after_a_long_tail_has_filled_the_table() {
        let (mut counts, start) = (SourceOutcomes::default(), monotonic());
        for n in 0..10_000 {
            counts.add(start, &format!("d{n}.example"), address(1), ONE);
        }
        for last in 0..=255 {
            counts.add(start, "large.example", address(last), ONE);
        }
        let recent = counts.recent(start);
        let of_large = recent.iter().filter(|(name, ..)| name == "large.example").count();
        assert_eq!((of_large, counts.providers.len()), (SOURCES_MAX, PROVIDERS_MAX));
        // Idle providers make room even for a small one.
        counts.add(start + RECENT_WINDOW, "new.example", address(1), ONE);
        let expected = [("new.example".to_owned(), address(1), ONE)];
        assert_eq!(counts.recent(start + RECENT_WINDOW), expected);
    }
}
