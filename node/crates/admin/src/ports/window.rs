//! Sliding-window counters: sums over the last minute and the last hour, and their peaks. The
//! elapsed time is an argument, so no clock is read.

/// Counts of recipients, messages and bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// Number of recipients.
    pub recipients: u64,
    /// Number of messages.
    pub messages: u64,
    /// Total size of the messages in bytes.
    pub bytes: u64,
}

impl Tally {
    fn plus(self, other: Self) -> Self {
        Self {
            recipients: self.recipients.saturating_add(other.recipients),
            messages: self.messages.saturating_add(other.messages),
            bytes: self.bytes.saturating_add(other.bytes),
        }
    }

    /// The increase since `earlier`. A counter that decreased, because its owner restarted, is
    /// counted from zero.
    #[must_use]
    pub fn since(self, earlier: Self) -> Self {
        let went_back = self.recipients < earlier.recipients
            || self.messages < earlier.messages
            || self.bytes < earlier.bytes;
        if went_back {
            return self;
        }
        Self {
            recipients: self.recipients - earlier.recipients,
            messages: self.messages - earlier.messages,
            bytes: self.bytes - earlier.bytes,
        }
    }

    fn minus(self, other: Self) -> Self {
        Self {
            recipients: self.recipients.saturating_sub(other.recipients),
            messages: self.messages.saturating_sub(other.messages),
            bytes: self.bytes.saturating_sub(other.bytes),
        }
    }

    /// The field-wise maximum.
    fn max_fields(self, other: Self) -> Self {
        Self {
            recipients: self.recipients.max(other.recipients),
            messages: self.messages.max(other.messages),
            bytes: self.bytes.max(other.bytes),
        }
    }
}

/// A sliding sum over a fixed number of seconds, and its peak.
#[derive(Clone, Debug)]
struct Window {
    /// A ring buffer with one entry per second. `next` is the index of the oldest.
    seconds: Box<[Tally]>,
    next: usize,
    sum: Tally,
    top: Tally,
}

impl Window {
    fn new(seconds: usize) -> Self {
        Self {
            seconds: vec![Tally::default(); seconds].into_boxed_slice(),
            next: 0,
            sum: Tally::default(),
            top: Tally::default(),
        }
    }

    /// Advances the window by one second in which `tally` was counted.
    fn push(&mut self, tally: Tally) {
        let oldest = std::mem::replace(&mut self.seconds[self.next], tally);
        self.next = (self.next + 1) % self.seconds.len();
        self.sum = self.sum.minus(oldest).plus(tally);
        self.top = self.top.max_fields(self.sum);
    }
}

/// The traffic of one direction, as `show status` prints it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Windows {
    /// Traffic since startup or the last reset.
    pub total: Tally,
    /// Traffic in the last 3600 seconds.
    pub last_hour: Tally,
    /// The peak of `last_hour`, for each field separately.
    pub top_hour: Tally,
    /// Traffic in the last 60 seconds.
    pub last_minute: Tally,
    /// The peak of `last_minute`, for each field separately.
    pub top_minute: Tally,
}

/// Turns a monotonic counter into [`Windows`].
#[derive(Clone, Debug)]
pub struct Meter {
    minute: Window,
    hour: Window,
    total: Tally,
    /// The counter at the last sample.
    seen: Tally,
}

impl Default for Meter {
    fn default() -> Self {
        Self {
            minute: Window::new(60),
            hour: Window::new(3600),
            total: Tally::default(),
            seen: Tally::default(),
        }
    }
}

impl Meter {
    /// Records the counter's value, read `seconds` after the previous sample. The whole increase is
    /// attributed to the last of these seconds. If `seconds` is 0, nothing is recorded and the next
    /// sample picks up the increase.
    pub fn sample(&mut self, seconds: u64, counter: Tally) {
        if seconds == 0 {
            return;
        }
        let came = counter.since(self.seen);
        self.seen = counter;
        self.total = self.total.plus(came);
        // A gap longer than the widest window clears it completely, so the loop is capped.
        for _ in 1..seconds.min(3601) {
            self.minute.push(Tally::default());
            self.hour.push(Tally::default());
        }
        self.minute.push(came);
        self.hour.push(came);
    }

    /// Resets all sums and peaks, taking `counter` as the new baseline.
    pub fn reset(&mut self, counter: Tally) {
        *self = Self { seen: counter, ..Self::default() };
    }

    /// The current sums and peaks.
    #[must_use]
    pub const fn windows(&self) -> Windows {
        Windows {
            total: self.total,
            last_hour: self.hour.sum,
            top_hour: self.hour.top,
            last_minute: self.minute.sum,
            top_minute: self.minute.top,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tally(recipients: u64) -> Tally {
        Tally { recipients, messages: recipients / 2, bytes: recipients * 1000 }
    }

    /// Feeds samples of (seconds elapsed, counter value), then compares the recipients in: total,
    /// last hour, peak hour, last minute, peak minute.
    fn check(samples: &[(u64, u64)], expected: [u64; 5]) {
        let mut meter = Meter::default();
        for (seconds, counter) in samples {
            meter.sample(*seconds, tally(*counter));
        }
        let w = meter.windows();
        let got = [w.total, w.last_hour, w.top_hour, w.last_minute, w.top_minute];
        assert_eq!(got.map(|t| t.recipients), expected, "{samples:?}");
    }

    #[test]
    fn sums_slide_with_elapsed_time() {
        check(&[], [0; 5]);
        check(&[(1, 10)], [10, 10, 10, 10, 10]);
        check(&[(1, 10), (59, 10)], [10, 10, 10, 10, 10]);
        check(&[(1, 10), (60, 10)], [10, 10, 10, 0, 10]);
        check(&[(1, 10), (60, 14)], [14, 14, 14, 4, 10]);
        check(&[(1, 10), (3600, 14)], [14, 4, 10, 4, 10]);
        check(&[(1, 10), (3599, 14)], [14, 14, 14, 4, 10]);
        check(&[(1, 10), (1_000_000_000, 14)], [14, 4, 10, 4, 10]);
    }

    #[test]
    fn a_sample_after_zero_seconds_is_not_lost() {
        check(&[(1, 10), (0, 12), (1, 15)], [15, 15, 15, 15, 15]);
    }

    #[test]
    fn a_restarted_counter_is_counted_from_zero() {
        check(&[(1, 10), (1, 4)], [14, 14, 14, 14, 14]);
    }

    #[test]
    fn all_three_counts_are_kept() {
        let mut meter = Meter::default();
        meter.sample(1, tally(8));
        assert_eq!(meter.windows().last_minute, tally(8));
    }

    #[test]
    fn reset_clears_the_windows_and_counting_continues() {
        let mut meter = Meter::default();
        meter.sample(1, tally(8));
        meter.reset(tally(9));
        assert_eq!(meter.windows(), Windows::default());
        meter.sample(1, tally(10));
        assert_eq!(meter.windows().total.recipients, 1);
    }
}
