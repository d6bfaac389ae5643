//! How attempts at delivery ended, counted.

use std::iter::Sum;
use std::ops::AddAssign;
use std::time::Duration;

use crate::{Class, Outcome};

/// What the status of a bounce is about, by the second number of its code (RFC 3463 3.1 to 3.8).
pub const SUBJECTS: [&str; 8] =
    ["other", "address", "mailbox", "system", "network", "protocol", "content", "policy"];

/// Upper bounds for the time from reception to delivery, in seconds.
pub const BOUNDS_S: [u64; 7] = [1, 10, 60, 600, 3600, 21_600, 86_400];

/// For how long it is remembered what became of the recipients of each queue.
pub const LATELY: Duration = Duration::from_secs(300);

/// Recipients by what became of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Outcomes {
    /// They got their message.
    pub delivered: u64,
    /// Refused for now; one counts as often as that happens.
    pub deferred: u64,
    /// Given up.
    pub bounced: u64,
}

impl AddAssign for Outcomes {
    fn add_assign(&mut self, other: Self) {
        self.delivered += other.delivered;
        self.deferred += other.deferred;
        self.bounced += other.bounced;
    }
}

impl Sum for Outcomes {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), |mut sum, one| {
            sum += one;
            sum
        })
    }
}

/// Recipients by what came of their attempts.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Attempts {
    /// Refused for now; one counts as often as that happens.
    pub deferred: u64,
    /// Bounced, in the order of [`SUBJECTS`].
    pub bounced: [u64; SUBJECTS.len()],
    /// Delivered, each under the first of [`BOUNDS_S`] that it kept, or last when it kept none.
    pub delivered: [u64; BOUNDS_S.len() + 1],
    /// What these took from reception to delivery, added up, in seconds.
    pub delivered_after_s: f64,
    /// Held because their result could not be recorded.
    pub unrecorded: u64,
}

impl Attempts {
    /// Counts a recipient that did not get its message.
    pub fn fail(&mut self, outcome: &Outcome) {
        match outcome.class {
            Class::Delivered => {}
            Class::Deferred => self.deferred += 1,
            Class::Bounced => {
                let subject = usize::from(outcome.status.1);
                self.bounced[if subject < SUBJECTS.len() { subject } else { 0 }] += 1;
            }
        }
    }

    /// Counts recipients that got their message so long after its reception.
    pub fn deliver(&mut self, recipients: u64, after: Duration) {
        let kept = BOUNDS_S.iter().position(|bound| after <= Duration::from_secs(*bound));
        self.delivered[kept.unwrap_or(BOUNDS_S.len())] += recipients;
        self.delivered_after_s += after.as_secs_f64() * recipients as f64;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Status;

    #[test]
    fn each_recipient_counts_where_it_belongs() {
        let mut attempts = Attempts::default();
        for (class, status) in [
            (Class::Delivered, Status(2, 1, 5)),
            (Class::Deferred, Status(4, 2, 2)),
            (Class::Bounced, Status(5, 1, 1)),
            (Class::Bounced, Status(5, 7, 509)),
            (Class::Bounced, Status(5, 99, 0)),
        ] {
            let (reply, reason, mta) = (String::new(), String::new(), String::new());
            attempts.fail(&Outcome { class, status, reply, reason, mta });
        }
        assert_eq!((attempts.deferred, attempts.bounced), (1, [1, 1, 0, 0, 0, 0, 0, 1]));
        for (recipients, after_ms) in [(1, 0), (2, 1000), (1, 1001), (3, 90_000_000)] {
            attempts.deliver(recipients, Duration::from_millis(after_ms));
        }
        assert_eq!(attempts.delivered, [3, 1, 0, 0, 0, 0, 0, 3]);
        assert!((attempts.delivered_after_s - 270_003.001).abs() < 0.0001);
    }
}
