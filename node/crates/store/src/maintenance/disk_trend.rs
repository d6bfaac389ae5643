//! The recent measurements of the disk, and the estimate of when it is full.

use std::collections::VecDeque;
use std::time::Duration;

use convoy_base::clock::Instant;

/// How long measurements are kept.
const WINDOW: Duration = Duration::from_secs(1800);
/// The shortest time over which a rate is measured.
const MIN_SPAN: Duration = Duration::from_secs(10);

/// One measurement.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    pub at: Instant,
    /// The usable space, together with the space that the store holds only briefly.
    pub level: u64,
    /// The bytes that the store has written since it was opened.
    pub written: u64,
}

/// The measurements, newest first.
#[derive(Default)]
pub(super) struct Trend(VecDeque<Sample>);

impl Trend {
    /// Adds a measurement.
    pub(super) fn add(&mut self, sample: Sample) {
        self.0.truncate(self.0.partition_point(|old| sample.at < old.at + WINDOW));
        self.0.push_front(sample);
    }

    /// The bytes written from the last measurement that is at least `age` old until the newest.
    pub(super) fn written_within(&self, age: Duration) -> u64 {
        let then = self.before(age).or(self.0.back());
        self.0.front().zip(then).map_or(0, |(now, then)| now.written - then.written)
    }

    /// When `usable` bytes are gone at the rate of the shortest period in which the space has
    /// shrunk by more than `noise` bytes. `None` unless it has shrunk in each half of that period,
    /// because a single step is no rate.
    pub(super) fn full_in(&self, usable: u64, noise: u64) -> Option<Duration> {
        let now = self.0.front()?;
        let lost_since = |then: &Sample| then.level.saturating_sub(now.level);
        let mut older = self.0.iter().filter(|then| then.at + MIN_SPAN <= now.at);
        let then = older.find(|then| lost_since(then) > noise)?;
        let (span, lost) = (now.at.saturating_duration_since(then.at), lost_since(then));
        let lately = lost_since(self.before(span / 2)?);
        let is_steady = (lost / 8..=lost - lost / 8).contains(&lately);
        let seconds = span.as_secs_f64() * usable as f64 / lost as f64;
        Duration::try_from_secs_f64(seconds).ok().filter(|_| is_steady)
    }

    fn before(&self, age: Duration) -> Option<&Sample> {
        let now = self.0.front()?.at;
        self.0.get(self.0.partition_point(|then| now < then.at + age))
    }
}

#[cfg(test)]
mod tests {
    use convoy_base::clock::monotonic;

    use super::*;

    /// The estimates after each second, for a disk with 10,000 usable bytes at second 0.
    fn estimates(seconds: u64, used: impl Fn(u64) -> u64) -> Vec<Option<u64>> {
        let (mut trend, start) = (Trend::default(), monotonic());
        let estimate = |second| {
            let (at, level) = (start + Duration::from_secs(second), 10_000 - used(second));
            trend.add(Sample { at, level, written: 0 });
            trend.full_in(level, 100).map(|left| left.as_secs())
        };
        (0..=seconds).map(estimate).collect()
    }

    #[test]
    fn the_time_left_follows_a_steady_rate_and_ends_with_it() {
        assert_eq!(estimates(20, |second| 100 * second)[20], Some(80));
        assert_eq!(estimates(500, |second| second)[500], Some(9500));
        let ending = estimates(30, |second| 100 * second.min(20));
        assert_eq!((ending[9], ending[30]), (None, None));
    }

    #[test]
    fn a_single_step_or_a_sawtooth_is_no_trend() {
        assert_eq!(estimates(99, |second| if second < 30 { 0 } else { 5000 }), [None; 100]);
        assert_eq!(estimates(99, |second| second % 20 * 5), [None; 100]);
    }

    #[test]
    fn recent_writes_are_counted_from_an_earlier_measurement() {
        let (mut trend, start) = (Trend::default(), monotonic());
        for second in 0..5 {
            trend.add(Sample {
                at: start + Duration::from_secs(second),
                level: 0,
                written: second,
            });
        }
        let within = |ms| trend.written_within(Duration::from_millis(ms));
        assert_eq!([0, 1500, 2000, 9000].map(within), [0, 2, 2, 4]);
    }
}
