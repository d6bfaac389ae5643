//! The timing of synced writes, for a reader that must not wait for the disk.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::serial::Mutex;

/// The maximum number and age of the writes whose median is reported.
const RECENT_WRITES: usize = 64;
const RECENT: Duration = Duration::from_secs(5);
/// A write that takes this long is logged.
const SLOW_WRITE: Duration = Duration::from_secs(1);

/// Times writes that end in the order in which they began. No lock is held during a write.
#[derive(Default)]
pub(crate) struct WriteTimer {
    begun: AtomicU64,
    ended: AtomicU64,
    /// When the latest writes ended, and how long they took.
    recent: Mutex<VecDeque<(Instant, Duration)>>,
}

impl WriteTimer {
    /// Runs and times a write.
    pub(crate) fn time<T>(&self, write: impl FnOnce() -> T) -> T {
        let began = self.begin();
        let result = write();
        self.end(1, Some(monotonic().saturating_duration_since(began)));
        result
    }

    /// Records that a write begins, and returns the time.
    pub(crate) fn begin(&self) -> Instant {
        self.begun.fetch_add(1, Ordering::Relaxed);
        monotonic()
    }

    /// Records that the oldest `writes` have ended with one sync. They count once in the median,
    /// or not at all if they needed no sync and `took` is `None`.
    pub(crate) fn end(&self, writes: u64, took: Option<Duration>) {
        self.ended.fetch_add(writes, Ordering::Relaxed);
        let Some(took) = took else { return };
        if took >= SLOW_WRITE {
            tracing::warn!("a synced write to the store took {:.1} s", took.as_secs_f64());
        }
        let mut recent = self.recent.lock();
        recent.truncate(RECENT_WRITES - 1);
        recent.push_front((monotonic(), took));
    }

    /// A number that identifies the oldest running write, if there is one.
    pub(crate) fn running(&self) -> Option<u64> {
        let ended = self.ended.load(Ordering::Relaxed);
        (ended < self.begun.load(Ordering::Relaxed)).then_some(ended)
    }

    /// Whether no write has been running after `since`.
    pub(crate) fn is_idle_since(&self, since: Instant) -> bool {
        let last = self.recent.lock().front().copied();
        self.running().is_none() && last.is_none_or(|(ended, _)| ended <= since)
    }

    /// The median duration of the recent writes; zero if there were none.
    pub(crate) fn median(&self, now: Instant) -> Duration {
        let took = |(ended, took): &(Instant, Duration)| (now < *ended + RECENT).then_some(*took);
        let mut times: Vec<Duration> = self.recent.lock().iter().filter_map(took).collect();
        times.sort_unstable();
        times.get(times.len() / 2).copied().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_writes_do_not_hide_one_that_hangs() {
        let timer = WriteTimer::default();
        timer.begin();
        let hung = timer.running().unwrap();
        timer.begin();
        timer.begin();
        assert_eq!(timer.running(), Some(hung));
        timer.end(2, Some(Duration::ZERO));
        assert_ne!(timer.running().unwrap(), hung);
        timer.end(1, Some(Duration::ZERO));
        assert_eq!(timer.running(), None);
    }

    #[test]
    fn a_write_is_visible_while_it_runs_and_is_forgotten_later() {
        let (timer, pause) = (WriteTimer::default(), Duration::from_millis(2));
        let start = monotonic();
        assert!(timer.is_idle_since(start));
        let write = || {
            assert!(!timer.is_idle_since(monotonic()));
            std::thread::sleep(pause);
            timer.running().unwrap()
        };
        assert_ne!(timer.time(write), timer.time(write));
        assert_eq!(timer.running(), None);
        assert!(!timer.is_idle_since(start) && timer.is_idle_since(monotonic()));
        assert!(timer.median(monotonic()) >= pause);
        assert_eq!(timer.median(monotonic() + RECENT), Duration::ZERO);
    }
}
