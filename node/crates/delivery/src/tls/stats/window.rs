//! A sliding window of TLS counts for the last hour, in bounded memory: twelve five-minute slots,
//! each with a bounded number of domains.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use convoy_base::clock::Instant;
use convoy_message::{RecentTlsStats, TlsStats};

/// The length of the window.
const WINDOW: Duration = Duration::from_secs(3600);
/// The length of one slot.
const SLOT: Duration = Duration::from_secs(300);
/// Maximum number of domains counted individually per slot. Further domains are aggregated.
const DOMAINS_MAX: usize = 512;

struct Slot {
    began: Instant,
    domains: BTreeMap<String, TlsStats>,
    others: TlsStats,
}

/// The slots of the window, plus the totals since startup.
#[derive(Default)]
pub(super) struct Window {
    slots: VecDeque<Slot>,
    since_start: TlsStats,
}

impl Window {
    pub(super) fn add(&mut self, now: Instant, domain: &str, stats: &TlsStats) {
        if *stats == TlsStats::default() {
            return;
        }
        self.since_start.merge(stats);
        self.expire(now);
        let current = self.slots.back().is_some_and(|slot| now < slot.began + SLOT);
        if !current {
            let (domains, others) = (BTreeMap::new(), TlsStats::default());
            self.slots.push_back(Slot { began: now, domains, others });
        }
        let Some(slot) = self.slots.back_mut() else { return };
        if let Some(known) = slot.domains.get_mut(domain) {
            known.merge(stats);
        } else if slot.domains.len() < DOMAINS_MAX {
            slot.domains.insert(domain.to_owned(), stats.clone());
        } else {
            slot.others.merge(stats);
        }
    }

    /// Drops the slots that started before the window.
    fn expire(&mut self, now: Instant) {
        while self.slots.front().is_some_and(|slot| now >= slot.began + WINDOW) {
            self.slots.pop_front();
        }
    }

    pub(super) fn last_hour(&mut self, now: Instant) -> RecentTlsStats {
        self.expire(now);
        let mut lately = RecentTlsStats { window: WINDOW, ..RecentTlsStats::default() };
        for slot in &self.slots {
            lately.others.merge(&slot.others);
            for (domain, stats) in &slot.domains {
                lately.domains.entry(domain.clone()).or_default().merge(stats);
            }
        }
        lately
    }

    pub(super) const fn since_start(&self) -> &TlsStats {
        &self.since_start
    }
}

#[cfg(test)]
mod tests {
    use convoy_base::clock::monotonic;

    use super::*;

    fn encrypted() -> TlsStats {
        TlsStats { encrypted: 1, ..TlsStats::default() }
    }

    #[test]
    fn the_window_covers_an_hour_and_the_total_only_grows() {
        let (mut window, start) = (Window::default(), monotonic());
        for minute in 0..180 {
            window.add(start + Duration::from_secs(60 * minute), "a.example", &encrypted());
            assert!(window.slots.len() <= 12);
        }
        let last = start + Duration::from_secs(60 * 179);
        let lately = window.last_hour(last);
        let sessions = lately.domains["a.example"].encrypted;
        assert!((55..=60).contains(&sessions), "{sessions}");
        assert_eq!(window.since_start().encrypted, 180);
        let lately = window.last_hour(last + WINDOW);
        assert!(lately.domains.is_empty());
    }

    #[test]
    fn domains_beyond_the_bound_are_summed_up() {
        let (mut window, now) = (Window::default(), monotonic());
        for n in 0..DOMAINS_MAX + 10 {
            window.add(now, &format!("d{n}.example"), &encrypted());
        }
        window.add(now, "d0.example", &encrypted());
        window.add(now, "nothing.example", &TlsStats::default());
        let lately = window.last_hour(now);
        assert_eq!((lately.domains.len(), lately.others.encrypted), (DOMAINS_MAX, 10));
        assert_eq!(lately.domains["d0.example"].encrypted, 2);
    }
}
