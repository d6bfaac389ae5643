//! The recent measurements of the disk, and the estimate of when it is full.

use std::collections::VecDeque;
use std::time::Duration;

use convoy_base::clock::Instant;

/// How long all measurements are kept.
const WINDOW: Duration = Duration::from_secs(1800);
/// How long one measurement in every [`OLD_STEP`] is kept, so that slow growth shows too.
const OLD_WINDOW: Duration = Duration::from_secs(86_400);
const OLD_STEP: Duration = Duration::from_secs(300);
/// How long an estimate outlasts its rate, so that uneven growth gives a steady warning.
const HOLD: Duration = Duration::from_secs(30);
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

/// The measurements and the latest estimate.
#[derive(Default)]
pub(super) struct Trend {
    /// Newest first.
    samples: VecDeque<Sample>,
    /// The latest measurement that gave an estimate, and that estimate.
    estimate: Option<(Sample, Duration)>,
}

impl Trend {
    /// Adds a measurement.
    pub(super) fn add(&mut self, sample: Sample) {
        let samples = &mut self.samples;
        samples.truncate(samples.partition_point(|old| sample.at < old.at + OLD_WINDOW));
        let first_old = samples.partition_point(|old| sample.at < old.at + WINDOW);
        while let (Some(newer), Some(older)) = (samples.get(first_old), samples.get(first_old + 1))
            && newer.at < older.at + OLD_STEP
        {
            samples.remove(first_old);
        }
        samples.push_front(sample);
    }

    /// Like [`Self::full_in`], but an estimate lasts for [`HOLD`], unless more than `noise` bytes
    /// have been freed since.
    pub(super) fn forecast(&mut self, usable: u64, noise: u64) -> Option<Duration> {
        let now = *self.samples.front()?;
        let holds = |(then, _): &(Sample, Duration)| {
            now.at < then.at + HOLD && now.level <= then.level + noise
        };
        let new = self.full_in(usable, noise).map(|left| (now, left));
        self.estimate = new.or(self.estimate.filter(holds));
        self.estimate.map(|(_, left)| left)
    }

    /// The bytes written from the last measurement that is at least `age` old until the newest.
    pub(super) fn written_within(&self, age: Duration) -> u64 {
        let then = self.before(age).or(self.samples.back());
        self.samples.front().zip(then).map_or(0, |(now, then)| now.written - then.written)
    }

    /// When `usable` bytes are gone at the rate of the shortest period in which the space has
    /// shrunk by more than `noise` bytes. `None` unless it has shrunk in each half of that period,
    /// because a single step is no rate, and in its last quarter.
    fn full_in(&self, usable: u64, noise: u64) -> Option<Duration> {
        let now = self.samples.front()?;
        let lost_since = |then: &Sample| then.level.saturating_sub(now.level);
        let mut older = self.samples.iter().filter(|then| then.at + MIN_SPAN <= now.at);
        let then = older.find(|then| lost_since(then) > noise)?;
        let (span, lost) = (now.at.saturating_duration_since(then.at), lost_since(then));
        let lately = lost_since(self.before(span / 2)?);
        let continues = lost_since(self.before(span / 4)?) > lost / 32;
        let is_steady = continues && (lost / 8..=lost - lost / 8).contains(&lately);
        let seconds = span.as_secs_f64() * usable as f64 / lost as f64;
        Duration::try_from_secs_f64(seconds).ok().filter(|_| is_steady)
    }

    fn before(&self, age: Duration) -> Option<&Sample> {
        let now = self.samples.front()?.at;
        self.samples.get(self.samples.partition_point(|then| now < then.at + age))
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
        let measured_halfway = |second: u64| second + second.saturating_sub(29).min(2) * 2500;
        assert_eq!(estimates(99, measured_halfway), [None; 100]);
    }

    #[test]
    fn growth_that_takes_hours_is_a_trend_and_keeps_few_measurements() {
        let (mut trend, start) = (Trend::default(), monotonic());
        for minute in 0..2000 {
            let (at, level) = (start + Duration::from_secs(minute * 60), 10_000 - minute);
            trend.add(Sample { at, level, written: 0 });
        }
        assert_eq!(trend.full_in(8000, 100), Some(Duration::from_secs(8000 * 60)));
        assert!((300..330).contains(&trend.samples.len()), "{}", trend.samples.len());
    }

    #[test]
    fn a_forecast_outlasts_a_short_pause_but_not_freed_space() {
        let last = |seconds: u64, later_level: u64| {
            let (mut trend, start) = (Trend::default(), monotonic());
            let mut forecast = None;
            for second in 0..=seconds {
                let level = if second <= 20 { 10_000 - 100 * second } else { later_level };
                trend.add(Sample { at: start + Duration::from_secs(second), level, written: 0 });
                forecast = trend.forecast(level, 100);
            }
            forecast.is_some()
        };
        assert_eq!([last(45, 8000), last(60, 8000), last(21, 10_000)], [true, false, false]);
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
