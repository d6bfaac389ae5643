//! Counters for the results of delivery attempts.

use std::iter::Sum;
use std::ops::AddAssign;
use std::sync::Arc;
use std::time::Duration;

use crate::outcome::{Class, Outcome};

/// Names of the failure categories that RFC 3463 (3.1 to 3.8) calls subjects, indexed by the second
/// number of the enhanced status code.
pub const SUBJECTS: [&str; 8] =
    ["other", "address", "mailbox", "system", "network", "protocol", "content", "policy"];

/// Upper bounds of the histogram buckets for the time from reception to delivery, in seconds.
pub const DELIVERY_TIME_BOUNDS_S: [u64; 7] = [1, 10, 60, 600, 3600, 21_600, 86_400];

/// The time window for each queue's counts of recent delivery outcomes.
pub const RECENT_WINDOW: Duration = Duration::from_secs(300);

/// Numbers of recipients by delivery outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Outcomes {
    /// Recipients whose message was delivered.
    pub delivered: u64,
    /// Deferrals. A recipient is counted each time it is deferred.
    pub deferred: u64,
    /// Recipients that bounced.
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

/// Statistics of delivery attempts, counted per recipient.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Attempts {
    /// Deferrals. A recipient is counted each time it is deferred.
    pub deferred: u64,
    /// Bounced recipients by status subject, in the order of [`SUBJECTS`].
    pub bounced: [u64; SUBJECTS.len()],
    /// Histogram of delivered recipients by delivery time. Each is counted under the first bound of
    /// `DELIVERY_TIME_BOUNDS_S` that its time does not exceed; the extra last bucket takes the
    /// rest.
    pub delivered: [u64; DELIVERY_TIME_BOUNDS_S.len() + 1],
    /// Total time from reception to delivery of all delivered recipients, in seconds.
    pub delivered_after_s: f64,
    /// Recipients that are held because their delivery result could not be recorded.
    pub unrecorded: u64,
}

impl Attempts {
    /// Counts a deferred or bounced recipient.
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

    /// Counts `recipients` as delivered. `after` is the time from reception to delivery.
    pub fn deliver(&mut self, recipients: u64, after: Duration) {
        let bucket =
            DELIVERY_TIME_BOUNDS_S.iter().position(|bound| after <= Duration::from_secs(*bound));
        self.delivered[bucket.unwrap_or(DELIVERY_TIME_BOUNDS_S.len())] += recipients;
        self.delivered_after_s += after.as_secs_f64() * recipients as f64;
    }
}

/// The label value that stands for all providers, virtual MTAs or tenants without one of their own.
pub const OTHER: &str = "other";

/// The labels of a series of delivery metrics. Each may be [`OTHER`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Labels {
    /// The domain of the queue: a recipient domain or a rollup.
    pub provider: String,
    /// The virtual MTA of the queue.
    pub vmta: String,
    /// Empty for mail without a tenant.
    pub tenant: String,
}

/// The delivery attempts that were counted under one set of labels.
#[derive(Clone, Debug, PartialEq)]
pub struct LabelledAttempts {
    pub labels: Arc<Labels>,
    pub attempts: Attempts,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Status;

    #[test]
    fn recipients_are_counted_in_the_right_buckets() {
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
