//! A rate limiter that allows N events per period.

use std::time::Duration;

use convoy_base::clock::Instant;
use convoy_config::settings::Rate;

use super::key::to_f64;

/// A caller that wakes up late may make up for a limited amount of lost time, called the slack. The
/// slack is the rate's period divided by `SLACK_DIVISOR`, clamped between `SLACK_MIN` and
/// `SLACK_MAX`.
const SLACK_DIVISOR: u32 = 100;
const SLACK_MIN: Duration = Duration::from_millis(5);
const SLACK_MAX: Duration = Duration::from_millis(100);
/// Lengthens each period slightly, so that a receiver whose clock runs slower than this node's does
/// not see the limit exceeded.
const CLOCK_DRIFT: f64 = 1.002;

/// Spaces events evenly, so that no window of one period holds more than the limit. The exception
/// is a single charge for several events: it is allowed as a whole, and later events are delayed
/// until this debt is paid off.
#[derive(Debug)]
pub struct RateLimiter {
    rate: Rate,
    next: Instant,
}

impl RateLimiter {
    /// Creates a limiter whose first event is allowed at `next`.
    pub const fn new(rate: Rate, next: Instant) -> Self {
        Self { rate, next }
    }

    /// Changes the rate. Any outstanding debt is paid off at the new rate.
    pub fn set_rate(&mut self, rate: Rate, now: Instant) {
        if rate == self.rate {
            return;
        }
        let events =
            self.next.saturating_duration_since(now).as_secs_f64() / self.seconds_per_event();
        self.rate = rate;
        self.next = self.next.min(now) + duration(self.seconds_per_event() * events);
    }

    /// Allows no event before `at`.
    pub fn hold_until(&mut self, at: Instant) {
        self.next = self.next.max(at);
    }

    /// When the next event is allowed.
    pub const fn next(&self) -> Instant {
        self.next
    }

    /// Checks whether an event is allowed now. If not, returns the time at which it will be.
    pub fn ready(&self, now: Instant) -> Result<(), Instant> {
        if now < self.next { Err(self.next) } else { Ok(()) }
    }

    /// Charges for `events` that happen now.
    pub fn charge(&mut self, events: u32, now: Instant) {
        let earliest = now.checked_sub(self.slack());
        let start = earliest.map_or(self.next, |earliest| earliest.max(self.next));
        self.next = start + self.cost(events);
    }

    /// Refunds `events` that did not happen after all.
    pub(crate) fn refund(&mut self, events: u32) {
        self.next = self.next.checked_sub(self.cost(events)).unwrap_or(self.next);
    }

    fn slack(&self) -> Duration {
        (self.rate.period / SLACK_DIVISOR).clamp(SLACK_MIN, SLACK_MAX)
    }

    fn cost(&self, events: u32) -> Duration {
        duration(self.seconds_per_event() * f64::from(events))
    }

    /// The cost of one event in seconds. This is a float because one byte may cost less than a
    /// nanosecond.
    fn seconds_per_event(&self) -> f64 {
        let seconds = (self.rate.period + self.slack()).as_secs_f64() * CLOCK_DRIFT;
        seconds / to_f64(self.rate.events.max(1))
    }
}

fn duration(seconds: f64) -> Duration {
    Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX / 4)
}

#[cfg(test)]
mod tests {
    use convoy_base::clock::monotonic;

    use super::*;

    fn take(pace: &mut RateLimiter, events: u32, now: Instant) -> Result<(), Instant> {
        pace.ready(now)?;
        pace.charge(events, now);
        Ok(())
    }

    /// Counts the events allowed within `seconds` when polling every `step_ms`.
    fn taken(events: u64, period_s: u64, seconds: u64, step_ms: u64) -> u64 {
        let start = monotonic();
        let mut pace =
            RateLimiter::new(Rate { events, period: Duration::from_secs(period_s) }, start);
        let steps = seconds * 1000 / step_ms;
        (0..steps)
            .filter(|i| take(&mut pace, 1, start + Duration::from_millis(i * step_ms)).is_ok())
            .count() as u64
    }

    #[test]
    fn no_period_holds_more_than_the_limit() {
        for (events, period, step) in [(1, 60, 10), (10, 1, 1), (100, 60, 7), (3600, 3600, 500)] {
            let count = taken(events, period, period, step);
            assert!(count <= events, "{count} of {events} per {period}");
            assert!(count * 10 >= events * 9, "{count} of {events} per {period}: too few");
        }
    }

    #[test]
    fn a_burst_is_paid_off_afterwards() {
        let now = monotonic();
        let mut pace = RateLimiter::new(Rate { events: 60, period: Duration::from_secs(60) }, now);
        assert!(take(&mut pace, 30, now).is_ok());
        let when = take(&mut pace, 1, now).unwrap_err();
        assert!(when >= now + Duration::from_secs(29), "{:?}", when - now);
        assert!(take(&mut pace, 1, when).is_ok());
    }

    #[test]
    fn refunded_events_cost_nothing() {
        let now = monotonic();
        let mut pace = RateLimiter::new(Rate { events: 60, period: Duration::from_secs(60) }, now);
        assert!(take(&mut pace, 30, now).is_ok());
        pace.refund(20);
        let left = pace.next() - now;
        assert!(left > Duration::from_secs(9) && left < Duration::from_secs(11), "{left:?}");
        pace.refund(10);
        assert!(take(&mut pace, 1, now + Duration::from_millis(1)).is_ok());
    }

    #[test]
    fn large_volumes_are_counted_to_the_byte() {
        let now = monotonic();
        let (tib, hour) = (1 << 40, Duration::from_secs(3600));
        let mut pace = RateLimiter::new(Rate { events: tib, period: hour }, now);
        for _ in 0..1024 {
            pace.charge(1 << 30, now);
        }
        let took = pace.next() - now;
        assert!(took >= hour && took < hour.mul_f64(1.01), "{took:?}");
    }

    #[test]
    fn a_debt_is_paid_at_the_new_rate() {
        let now = monotonic();
        let minute = Duration::from_secs(60);
        let mut pace = RateLimiter::new(Rate { events: 60, period: minute }, now);
        assert!(take(&mut pace, 10, now).is_ok());
        pace.set_rate(Rate { events: 6, period: minute }, now);
        assert!(pace.next() >= now + Duration::from_secs(100));
        pace.set_rate(Rate { events: 600, period: minute }, now);
        assert!(pace.next() <= now + Duration::from_millis(1010), "{:?}", pace.next() - now);
    }
}
