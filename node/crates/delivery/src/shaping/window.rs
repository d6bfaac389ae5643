//! The replies that one provider gave for the mail of one controller during one control period.

use std::time::Duration;

/// Nodes report this many times in the shortest control period, but at least once a second.
const REPORTS_PER_INTERVAL: u32 = 10;
const MAX_REPORT_PERIOD: Duration = Duration::from_secs(1);
/// A provider has stopped accepting mail if it throttles this many transactions in a row, and the
/// earlier replies make that less likely than `RUN_CHANCE`.
const MIN_RUN: u64 = 5;
const RUN_CHANCE: f64 = 1e-4;

/// The evidence for one decision of a controller, summed over all nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Window {
    pub(crate) elapsed: Duration,
    /// Recipients whose reply was not throttling, even if it was a rejection.
    pub(crate) passed: u64,
    /// Recipients whose reply was throttling.
    pub(crate) throttled: u64,
    /// Transactions that were throttled since the last report in which a recipient passed.
    pub(crate) run: u64,
    /// Connections that the provider accepted.
    pub(crate) opened: u64,
    /// Connections that the provider refused because there were too many.
    pub(crate) refused: u64,
    /// The most accepted connections that were open at the same time. If the provider has refused
    /// many, it is the most since the first refusal, before which its limit may have been higher.
    pub(crate) peak_connections: u32,
}

impl Window {
    pub(crate) const fn attempts(&self) -> u64 {
        self.passed + self.throttled
    }

    /// This window followed by `next`.
    pub(crate) fn plus(self, next: Self) -> Self {
        Self {
            elapsed: self.elapsed + next.elapsed,
            passed: self.passed + next.passed,
            throttled: self.throttled + next.throttled,
            run: if next.passed > 0 { next.run } else { self.run + next.run },
            opened: self.opened + next.opened,
            refused: self.refused + next.refused,
            peak_connections: self.peak_connections.max(next.peak_connections),
        }
    }

    /// Whether the window ends in a run of throttling that its earlier share does not explain.
    pub(crate) fn has_stopped(&self) -> bool {
        let earlier = self.throttled.saturating_sub(self.run);
        let share = (earlier + 1) as f64 / (earlier + self.passed + 2) as f64;
        self.run >= MIN_RUN && share.powf(self.run as f64) < RUN_CHANCE
    }

    pub(crate) fn refused_share(&self) -> f64 {
        self.refused as f64 / (self.opened + self.refused).max(1) as f64
    }

    pub(crate) fn throttled_share(&self) -> f64 {
        self.throttled as f64 / self.attempts().max(1) as f64
    }
}

/// The rate of `count` events in `time`.
pub(crate) fn per_hour(count: u64, time: Duration) -> f64 {
    count as f64 * 3600.0 / time.as_secs_f64().max(0.001)
}

/// The time between two reports of a node whose shortest control period is `interval`.
pub(crate) fn report_period(interval: Duration) -> Duration {
    (interval / REPORTS_PER_INTERVAL).min(MAX_REPORT_PERIOD)
}
