//! The timing of synced writes, for a reader that must not wait for the disk.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::serial::Mutex;

/// The maximum number and age of the writes whose median is reported.
const RECENT_WRITES: usize = 64;
const RECENT: Duration = Duration::from_secs(5);

/// Times writes that never overlap. No lock is held during a write.
#[derive(Default)]
pub(crate) struct WriteTimer {
    /// Incremented before and after each write, so it is odd during one.
    phase: AtomicU64,
    /// When the latest writes ended, and how long they took.
    recent: Mutex<VecDeque<(Instant, Duration)>>,
}

impl WriteTimer {
    /// Runs and times a write.
    pub(crate) fn time<T>(&self, write: impl FnOnce() -> T) -> T {
        let began = monotonic();
        self.phase.fetch_add(1, Ordering::Relaxed);
        let result = write();
        self.phase.fetch_add(1, Ordering::Relaxed);
        let ended = monotonic();
        let mut recent = self.recent.lock();
        recent.truncate(RECENT_WRITES - 1);
        recent.push_front((ended, ended.saturating_duration_since(began)));
        result
    }

    /// A number that identifies the running write, if there is one.
    pub(crate) fn running(&self) -> Option<u64> {
        Some(self.phase.load(Ordering::Relaxed)).filter(|phase| phase % 2 == 1)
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
