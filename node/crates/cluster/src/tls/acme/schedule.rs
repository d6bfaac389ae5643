//! Decides when the leader asks the CA for renewal information, and which time of renewal follows
//! from the response. This file does no I/O and reads no clock.
//!
//! Only the time of renewal is replicated. A new leader asks at once, and comes to the same time.

use std::time::Duration;

use convoy_base::clock::Timestamp;

use super::plan;
use super::renewal_info::{Leaf, Window};

/// The wait between requests if the CA names none.
const DEFAULT_WAIT: Duration = Duration::from_secs(6 * 3600);
/// The limits of the wait that the CA can ask for (RFC 9773 4.3.2).
const MIN_WAIT: Duration = Duration::from_secs(60);
const MAX_WAIT: Duration = Duration::from_secs(86_400);
/// A CA can have at most two certificates issued in this time. One that calls every certificate
/// overdue would otherwise cause a loop of orders.
const REISSUE_PERIOD: Duration = Duration::from_secs(6 * 3600);

/// One node's schedule for the cluster's current certificate.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    /// When the certificate was issued, and when the one before it was, if this node has seen it.
    issued_at: Timestamp,
    previous_issued_at: Timestamp,
    next_request: Timestamp,
    /// The number of requests that have failed in a row.
    failures: u32,
}

impl Schedule {
    /// Starts again if the certificate is a new one.
    pub(super) fn follow(&mut self, issued_at: Timestamp) {
        if issued_at != self.issued_at {
            *self = Self { issued_at, previous_issued_at: self.issued_at, ..Self::default() };
        }
    }

    pub(super) fn is_due(&self, now: Timestamp) -> bool {
        self.next_request <= now
    }

    /// Makes the next request due.
    pub(super) const fn ask_now(&mut self) {
        self.next_request = Timestamp(0);
    }

    /// Records a request that has succeeded, with the `Retry-After` of its response.
    pub(super) fn succeeded(&mut self, retry_after: Option<Duration>, now: Timestamp) {
        self.failures = 0;
        self.next_request = now + retry_after.unwrap_or(DEFAULT_WAIT).clamp(MIN_WAIT, MAX_WAIT);
    }

    /// Records a request that has failed. Returns the time of the next one.
    pub(super) fn failed(&mut self, retry_after: Option<Duration>, now: Timestamp) -> Timestamp {
        self.failures = self.failures.saturating_add(1);
        let asked = retry_after.unwrap_or_default().min(MAX_WAIT);
        self.next_request = now + plan::backoff(self.failures).max(asked);
        self.next_request
    }

    /// When to renew: at a point in the window that differs between certificates, but early enough
    /// to leave a tenth of the lifetime for retries.
    pub(super) fn renewal(&self, leaf: &Leaf, window: &Window) -> Timestamp {
        let lifetime = leaf.validity.until.since(leaf.validity.from);
        let latest = leaf.validity.until - lifetime / 10;
        let earliest = self.previous_issued_at + REISSUE_PERIOD.min(lifetime / 3);
        // A serial number is random, so its hash serves as the random choice of RFC 9773 4.2.
        let thousandths = crc32fast::hash(leaf.id.serial.as_bytes()) % 1000;
        let chosen = window.start + window.end.since(window.start) / 1000 * thousandths;
        // A certificate that arrives late in its lifetime is kept as long as without the window.
        let by_default = plan::renewal(leaf.validity.from, leaf.validity.until, self.issued_at);
        chosen.min(latest.max(by_default)).max(earliest)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use instant_acme::CertificateIdentifier;
    use rustls_pki_types::Der;

    use super::*;
    use crate::pki::subject::Validity;

    const HOUR: Duration = Duration::from_secs(3600);

    fn hour(n: u64) -> Timestamp {
        Timestamp(1_800_000_000_000 + n * 3_600_000)
    }

    /// A certificate that is valid from hour 100 to hour 1100.
    fn leaf(serial: u8) -> Leaf {
        let id = CertificateIdentifier::new(Der::from_slice(b"ca"), Der::from_slice(&[serial]));
        Leaf { id, validity: Validity { from: hour(100), until: hour(1100) } }
    }

    fn window(start: u64, end: u64) -> Window {
        Window { start: hour(start), end: hour(end), explanation: None }
    }

    /// The schedule of a node that has seen certificates issued at these hours.
    fn after(issued: &[u64]) -> Schedule {
        let mut schedule = Schedule::default();
        issued.iter().for_each(|n| schedule.follow(hour(*n)));
        schedule
    }

    #[test]
    fn renewals_are_spread_over_the_window_and_every_leader_agrees() {
        let (old, new, window) = (after(&[0, 100]), after(&[100]), window(800, 900));
        let times: HashSet<_> = (0..50).map(|n| old.renewal(&leaf(n), &window).0).collect();
        assert!(times.len() > 40 && times.iter().all(|at| (hour(800).0..hour(900).0).contains(at)));
        assert_eq!(old.renewal(&leaf(7), &window), new.renewal(&leaf(7), &window));
    }

    #[test]
    fn a_window_can_neither_let_the_certificate_expire_nor_cause_a_loop() {
        assert_eq!(after(&[100]).renewal(&leaf(1), &window(2000, 3000)), hour(1000));
        assert!(after(&[1050]).renewal(&leaf(1), &window(2000, 3000)) > hour(1050));
        let past = window(1, 2);
        assert!(after(&[100]).renewal(&leaf(1), &past) < hour(100));
        assert!(after(&[50, 100]).renewal(&leaf(1), &past) < hour(100));
        assert_eq!(after(&[99, 100]).renewal(&leaf(1), &past), hour(105));
    }

    #[test]
    fn requests_follow_retry_after_within_limits() {
        for (asked, expected) in [
            (None, HOUR * 6),
            (Some(HOUR), HOUR),
            (Some(Duration::ZERO), HOUR / 60),
            (Some(HOUR * 100), HOUR * 24),
        ] {
            let mut schedule = after(&[0]);
            assert!(schedule.is_due(hour(0)));
            schedule.succeeded(asked, hour(0));
            schedule.follow(hour(0));
            assert!(!schedule.is_due(hour(0) + expected - Duration::from_secs(1)), "{asked:?}");
            assert!(schedule.is_due(hour(0) + expected), "{asked:?}");
            schedule.follow(hour(1));
            assert!(schedule.is_due(hour(0)), "the certificate is new");
        }
    }

    #[test]
    fn failed_requests_back_off() {
        let mut schedule = after(&[0]);
        let waits = [(); 3].map(|()| schedule.failed(None, hour(0)).since(hour(0)).as_secs());
        assert_eq!(waits, [60, 300, 900]);
        schedule.succeeded(None, hour(0));
        assert_eq!(schedule.failed(None, hour(0)), hour(0) + HOUR / 60);
        assert_eq!(schedule.failed(Some(HOUR), hour(0)), hour(1));
    }
}
