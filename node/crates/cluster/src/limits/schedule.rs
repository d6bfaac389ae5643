//! When a node sends its next lease requests. This is a pure state machine.

use std::time::Duration;

use convoy_base::clock::Instant;

use super::lessee::Lessee;

/// The default interval between requests to the coordinators.
const REQUEST_INTERVAL: Duration = Duration::from_secs(1);
/// The request interval while this node holds leases, short enough that one lost response does not
/// let a lease expire.
const LEASED_INTERVAL: Duration = Duration::from_millis(500);
/// The request interval while this node wants more of a limit than it has.
const SHORTAGE_INTERVAL: Duration = Duration::from_millis(250);
/// The minimum average interval between urgent requests.
const MIN_INTERVAL: Duration = Duration::from_millis(50);
/// How many urgent requests may be sent ahead of that average. A node that hands a share over
/// sends up to three in a row.
const BURST: u32 = 3;
/// The interval between requests is at least this long for each lease that the node holds, capped
/// at [`LEASED_INTERVAL`]. Every request renews all of a node's leases, so its cost grows with
/// their number. Without this minimum, a node that sends to thousands of queues, of which at least
/// one always needs a larger share, would spend most of its time on lease requests.
const PER_LEASE: Duration = Duration::from_micros(100);

/// The time of a node's next requests.
#[derive(Debug)]
pub(super) struct Schedule {
    next: Instant,
    /// The minimum average interval between requests.
    spacing: Duration,
    /// When the requests so far would have ended if they had been `spacing` apart.
    spent_until: Instant,
}

impl Schedule {
    /// Creates a schedule whose first requests are due at `now`.
    pub(super) const fn new(now: Instant) -> Self {
        Self { next: now, spacing: MIN_INTERVAL, spent_until: now }
    }

    /// When the next requests are due.
    pub(super) const fn next(&self) -> Instant {
        self.next
    }

    /// Records that requests were sent, and schedules the next regular ones.
    pub(super) fn sent(&mut self, lessee: &Lessee, now: Instant) {
        let leases = lessee.leases();
        let pause = match (lessee.is_short(now), leases) {
            (true, _) => SHORTAGE_INTERVAL,
            (false, 0) => REQUEST_INTERVAL,
            (false, _) => LEASED_INTERVAL,
        };
        self.spacing = scaled_interval(MIN_INTERVAL, leases);
        self.spent_until = self.spent_until.max(now) + self.spacing;
        self.next = now + scaled_interval(pause, leases);
    }

    /// Brings the next requests forward as far as their cost allows.
    pub(super) fn hurry(&mut self, now: Instant) {
        let debt = self.spent_until.saturating_duration_since(now);
        self.next = self.next.min(now + debt.saturating_sub(self.spacing * BURST));
    }
}

/// Lengthens a request interval according to the number of leases, so that renewals leave time for
/// other work.
fn scaled_interval(pause: Duration, leases: usize) -> Duration {
    let all = PER_LEASE.saturating_mul(u32::try_from(leases).unwrap_or(u32::MAX));
    pause.max(all.min(LEASED_INTERVAL))
}

#[cfg(test)]
mod tests {
    use convoy_base::clock::monotonic;
    use convoy_base::id::NodeId;

    use super::*;

    #[test]
    fn many_leases_are_renewed_less_often_but_before_they_expire() {
        for (pause, leases, expected_ms) in [
            (MIN_INTERVAL, 100, 50),
            (MIN_INTERVAL, 2_000, 200),
            (SHORTAGE_INTERVAL, 100, 250),
            (SHORTAGE_INTERVAL, 1_000_000, 500),
            (REQUEST_INTERVAL, 1_000_000, 1000),
        ] {
            let interval = scaled_interval(pause, leases);
            assert_eq!(interval.as_millis(), expected_ms, "{pause:?} {leases}");
        }
    }

    #[test]
    fn urgent_requests_are_immediate_at_first_and_then_evenly_spaced() {
        let (start, lessee) = (monotonic(), Lessee::new(NodeId(1), 7, 1, vec![NodeId(1)]));
        let mut schedule = Schedule::new(start);
        let mut times = Vec::new();
        for _ in 0..7 {
            let now = schedule.next();
            times.push((now - start).as_millis());
            schedule.sent(&lessee, now);
            schedule.hurry(now);
        }
        assert_eq!(times, [0, 0, 0, 0, 50, 100, 150]);
    }
}
