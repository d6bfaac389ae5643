//! The delays of a queue that have been reported to the history, and when to report them again.

use std::time::Duration;

use convoy_base::clock::Timestamp;

/// Due mail that waits for less than this is not reported.
const WAIT_MIN: Duration = Duration::from_secs(2);
/// How often a delay that continues is reported at least, while its queue is active.
pub(super) const RENEWAL: Duration = Duration::from_secs(60);

/// What due mail waits for. A later variant explains an earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Obstacle {
    EarlierMail,
    Signers,
    Commits,
    Connecting,
    Slot,
    NewConnection,
    Rate,
}

/// A time in which the queue has had due mail that no session could take.
#[derive(Clone, Copy, Debug)]
pub(super) struct Wait {
    since: Timestamp,
    /// The wait has been reported up to this time.
    reported: Timestamp,
    /// The highest obstacle since then.
    highest: Obstacle,
    /// The part of that time in which the obstacle was [`Obstacle::Signers`].
    for_signers: Duration,
    /// The same for [`Obstacle::Commits`].
    for_commits: Duration,
    /// The latest observation.
    last: (Timestamp, Option<Obstacle>),
}

impl Wait {
    pub(super) const fn new(now: Timestamp) -> Self {
        let (highest, [for_signers, for_commits]) = (Obstacle::EarlierMail, [Duration::ZERO; 2]);
        Self { since: now, reported: now, highest, for_signers, for_commits, last: (now, None) }
    }

    /// Records what the mail waits for from now on, or that the wait has ended.
    pub(super) fn observe(&mut self, now: Timestamp, obstacle: Option<Obstacle>) {
        match self.last {
            (at, Some(Obstacle::Signers)) => self.for_signers += now.since(at),
            (at, Some(Obstacle::Commits)) => self.for_commits += now.since(at),
            _ => {}
        }
        self.last = (now, obstacle);
        self.highest = obstacle.map_or(self.highest, |current| current.max(self.highest));
    }

    /// Ends the period of a report. Returns its start and its main obstacle.
    pub(super) fn take_report(&mut self, now: Timestamp) -> (Timestamp, Obstacle) {
        // A wait for the pacer always ends with a moment of getting a slot and connecting.
        let is_paced = (self.for_signers + self.for_commits) * 2 > now.since(self.reported);
        let main = match is_paced {
            true if self.for_commits > self.for_signers => Obstacle::Commits,
            true => Obstacle::Signers,
            false => self.highest,
        };
        let report = (self.reported, main);
        (self.reported, self.for_signers, self.for_commits) = (now, Duration::ZERO, Duration::ZERO);
        self.highest = self.last.1.unwrap_or(Obstacle::EarlierMail);
        report
    }

    /// Whether a report is due. The reports of a long wait become less frequent.
    pub(super) fn is_due(self, now: Timestamp, has_ended: bool) -> bool {
        let lasted = now.since(self.since);
        let interval = (lasted / 4).clamp(WAIT_MIN, RENEWAL);
        lasted >= WAIT_MIN && (has_ended || now.since(self.reported) >= interval)
    }
}

/// What a destination has reported.
#[derive(Debug, Default)]
pub(super) struct ReportedDelays {
    pub(super) wait: Option<Wait>,
    /// Until when back-off mode has been reported.
    pub(super) backoff_until: Option<Timestamp>,
    /// Until when the limits of sender and recipient domains have been reported.
    pub(super) narrow_until: Timestamp,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_wait_is_not_reported_and_a_long_one_once_a_minute() {
        for (reported_s, now_s, has_ended, expected) in [
            (0, 1, true, false),
            (0, 2, false, true),
            (2, 3, false, false),
            (2, 3, true, true),
            (3600, 3659, false, false),
            (3600, 3660, false, true),
        ] {
            let at = |seconds: u64| Timestamp(seconds * 1000);
            let wait = Wait { reported: at(reported_s), ..Wait::new(at(0)) };
            assert_eq!(wait.is_due(at(now_s), has_ended), expected, "{reported_s} {now_s}");
        }
    }

    #[test]
    fn a_wait_is_blamed_on_the_signers_only_if_they_took_most_of_it() {
        for (admitted_ms, expected) in [(9_990, Obstacle::Signers), (100, Obstacle::Slot)] {
            let mut wait = Wait::new(Timestamp(0));
            wait.observe(Timestamp(0), Some(Obstacle::Signers));
            wait.observe(Timestamp(admitted_ms), Some(Obstacle::Slot));
            wait.observe(Timestamp(10_000), Some(Obstacle::Connecting));
            assert_eq!(wait.take_report(Timestamp(10_000)), (Timestamp(0), expected));
            wait.observe(Timestamp(13_000), None);
            assert_eq!(wait.take_report(Timestamp(13_000)).1, Obstacle::Connecting);
        }
    }

    #[test]
    fn a_paced_wait_is_blamed_on_its_longer_cause() {
        for (late_from_ms, expected) in [(6_000, Obstacle::Signers), (4_000, Obstacle::Commits)] {
            let mut wait = Wait::new(Timestamp(0));
            wait.observe(Timestamp(0), Some(Obstacle::Signers));
            wait.observe(Timestamp(late_from_ms), Some(Obstacle::Commits));
            wait.observe(Timestamp(10_000), Some(Obstacle::Connecting));
            assert_eq!(wait.take_report(Timestamp(10_000)).1, expected);
        }
    }
}
