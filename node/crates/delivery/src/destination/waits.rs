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
    Connecting,
    Slot,
    NewConnection,
    Rate,
}

/// A time in which the queue has had due mail that no session could take.
#[derive(Clone, Copy, Debug)]
pub(super) struct Wait {
    pub(super) since: Timestamp,
    /// The wait has been reported up to this time.
    pub(super) reported: Timestamp,
    /// The main obstacle since then.
    pub(super) obstacle: Obstacle,
}

impl Wait {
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
            let wait = Wait { since: at(0), reported: at(reported_s), obstacle: Obstacle::Rate };
            assert_eq!(wait.is_due(at(now_s), has_ended), expected, "{reported_s} {now_s}");
        }
    }
}
