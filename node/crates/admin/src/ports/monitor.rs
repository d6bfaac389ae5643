//! The traffic windows that the sampler updates and `show status` prints.

use std::time::Duration;

use convoy_base::clock::Instant;
use convoy_base::serial::Mutex;

use super::recurrence::Recurrence;
use super::window::{Meter, Tally, Windows};

/// Sliding windows of inbound and outbound traffic, and what else the admin service remembers.
#[derive(Debug, Default)]
pub struct Monitor {
    meters: Mutex<Meters>,
    pub(crate) access_quota: Mutex<super::access_quota::AccessQuota>,
    pub(crate) call_quota: Mutex<super::call_quota::CallQuota>,
    /// The faults of replication that the overview has seen.
    pub(crate) replication: Mutex<Recurrence>,
    /// The results of the latest blocklist check.
    pub(crate) listings: Mutex<super::listings::Listings>,
    /// The DKIM records that are missing or wrong, those of the operator first.
    pub(crate) dkim_faults: Mutex<Vec<super::dkim_faults::DkimFault>>,
    pub(crate) findings: super::findings::Findings,
    pub(crate) increases: Mutex<super::increases::Increases>,
    pub(crate) samples: Mutex<super::samples::Samples>,
}

#[derive(Debug, Default)]
struct Meters {
    inbound: Meter,
    outbound: Meter,
    /// The instant up to which whole seconds have been added to the windows.
    sampled_to: Option<Instant>,
}

impl Monitor {
    /// Records the values of the counters at `now`.
    pub fn sample(&self, now: Instant, inbound: Tally, outbound: Tally) {
        let mut meters = self.meters.lock();
        let seconds = match meters.sampled_to {
            Some(before) => now.saturating_duration_since(before).as_secs(),
            None => 1,
        };
        // Carry the fraction of a second over to the next sample, so that late ticks cause no
        // drift.
        meters.sampled_to = Some(match meters.sampled_to {
            Some(before) => before + Duration::from_secs(seconds),
            None => now,
        });
        meters.inbound.sample(seconds, inbound);
        meters.outbound.sample(seconds, outbound);
    }

    /// Resets the windows, taking the given counter values as zero.
    pub fn reset(&self, inbound: Tally, outbound: Tally) {
        let mut meters = self.meters.lock();
        meters.inbound.reset(inbound);
        meters.outbound.reset(outbound);
    }

    /// The inbound and outbound windows as of the last sample.
    #[must_use]
    pub fn windows(&self) -> (Windows, Windows) {
        let meters = self.meters.lock();
        (meters.inbound.windows(), meters.outbound.windows())
    }
}

#[cfg(test)]
mod tests {
    use convoy_base::clock;

    use super::*;

    fn tally(n: u64) -> Tally {
        Tally { recipients: n, messages: n, bytes: n }
    }

    #[test]
    fn late_samples_do_not_stretch_the_minute() {
        let monitor = Monitor::default();
        let start = clock::monotonic();
        // Fifty ticks of 1.2 s are 60 s, so the first second's traffic has left the one-minute
        // window.
        for n in 0..=50u32 {
            let now = start + Duration::from_millis(1200) * n;
            monitor.sample(now, tally(100), tally(u64::from(n)));
        }
        let (inbound, outbound) = monitor.windows();
        assert_eq!(inbound.total, tally(100));
        assert_eq!(inbound.last_minute, tally(0));
        assert_eq!(inbound.top_minute, tally(100));
        assert_eq!(outbound.last_minute, tally(50));
    }

    #[test]
    fn reset_takes_the_current_counters_as_zero() {
        let monitor = Monitor::default();
        let start = clock::monotonic();
        monitor.sample(start, tally(5), tally(6));
        monitor.reset(tally(5), tally(6));
        monitor.sample(start + Duration::from_secs(1), tally(7), tally(6));
        let (inbound, outbound) = monitor.windows();
        assert_eq!((inbound.total, outbound.total), (tally(2), tally(0)));
    }
}
