//! What the manual promises about retries, expiry and retention with the default settings.
//!
//! All times count from the first mail. A look may be late, so a promise must be kept by the second
//! look after its time.

use std::time::Duration;

use anyhow::{Result, ensure};

use super::{DAY, HOUR, MINUTE};

const RETRY_AFTER: Duration = MINUTE.saturating_mul(10);
/// The same with the most jitter.
const LATEST_RETRY: Duration = Duration::from_secs(630);
const BOUNCE_AFTER: Duration = HOUR.saturating_mul(108);
/// A failure that only one node has seen delays the expiry by an hour.
pub(super) const EXPIRY: (Duration, Duration) = (BOUNCE_AFTER, BOUNCE_AFTER.saturating_add(HOUR));
const HISTORY_MAX_AGE: Duration = DAY.saturating_mul(7);
/// The first segment of the history is open for a sixteenth of that time, rounded up.
const SEGMENT_TIME: Duration = HOUR.saturating_mul(11);
/// The age counts from a file's last row, and is checked at the first row of each day.
pub(super) const FILES: (Duration, Duration) = (DAY.saturating_mul(8), DAY.saturating_mul(10));

/// The times at which a majority was running, and was looked at.
#[derive(Debug, Default)]
pub(super) struct Looks(pub(super) Vec<Duration>);

impl Looks {
    /// By when something that is due at `at` must have been seen.
    fn deadline(&self, at: Duration) -> Duration {
        self.0.iter().filter(|look| **look >= at).nth(1).map_or(Duration::MAX, |it| *it + MINUTE)
    }

    /// When the first event is deleted. Its age counts from when a majority has closed its segment.
    pub(super) fn history(&self) -> (Duration, Duration) {
        let closed = self.0.iter().find(|look| **look >= SEGMENT_TIME).unwrap_or(&SEGMENT_TIME);
        (HISTORY_MAX_AGE, HISTORY_MAX_AGE + *closed)
    }

    /// Checks that something has happened within these times, if it `has_happened` by `now`.
    pub(super) fn check(
        &self,
        what: &str,
        (earliest, latest): (Duration, Duration),
        has_happened: bool,
    ) -> Result<()> {
        let now = self.0.last().copied().unwrap_or_default();
        ensure!(!has_happened || now + MINUTE >= earliest, "{what} before its time");
        ensure!(has_happened || now + MINUTE < self.deadline(latest), "{what} too late, or never");
        Ok(())
    }

    /// Checks the attempts at a deferred recipient, who could be delivered or bounced from `end` on.
    /// A fault excuses one early attempt, because it can lose the result of the previous one.
    pub(super) fn check_retries(
        &self,
        attempts: &[Duration],
        end: Duration,
        faults: usize,
    ) -> Result<()> {
        let early: Vec<_> = attempts.windows(2).filter(|it| it[1] < it[0] + RETRY_AFTER).collect();
        ensure!(early.len() <= faults, "these attempts were too close: {early:?}");
        let following = attempts.iter().skip(1).copied().chain([Duration::MAX]);
        for (attempt, next) in attempts.iter().zip(following) {
            let deadline = self.deadline(*attempt + LATEST_RETRY);
            ensure!(
                next <= deadline || deadline >= end,
                "no retry followed the one at {attempt:?}"
            );
        }
        ensure!(attempts.len() > 5, "there were only these attempts: {attempts:?}");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn looks(hours: u32) -> Looks {
        Looks((0..=hours).step_by(2).map(|hour| HOUR * hour).collect())
    }

    #[test]
    fn an_expiry_must_be_neither_early_nor_late() {
        let holds = |hour, has_expired| looks(hour).check("", EXPIRY, has_expired).is_ok();
        assert!(holds(106, false) && !holds(106, true));
        assert!(holds(108, true) && holds(110, false) && !holds(112, false));
    }

    #[test]
    fn only_an_outage_at_the_end_of_its_segment_lets_an_event_stay_longer() {
        let latest = |down: std::ops::Range<u32>| {
            let up = (0..200).filter(|hour| !down.contains(hour));
            Looks(up.map(|hour| HOUR * hour).collect()).history().1
        };
        assert_eq!([0..0, 30..50, 6..20].map(latest), [179, 179, 188].map(|hour| HOUR * hour));
    }

    #[test]
    fn a_retry_must_be_neither_early_nor_missing() {
        let holds = |minutes: &[u32]| {
            let attempts: Vec<_> = minutes.iter().map(|it| MINUTE * *it).collect();
            looks(24).check_retries(&attempts, HOUR * 12, 0).is_ok()
        };
        assert!(holds(&[0, 120, 240, 360, 600, 720]));
        assert!(!holds(&[0, 9, 120, 240, 360, 600, 720]));
        assert!(!holds(&[0, 20, 40, 60, 120, 600, 720]));
        assert!(!holds(&[0, 20, 40, 60, 120, 240]));
    }
}
