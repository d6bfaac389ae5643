//! Delays commands that are not urgent for a moment, so that several of them share one log entry.
//!
//! An entry costs a disk sync on every replica, however few commands it has. While a backlog
//! drains, delivery results arrive one at a time, and each would get an entry of its own. An entry
//! is therefore proposed only when one of its commands has waited for as long as its [`BatchDelay`]
//! allows. The price is that a crash during the wait can deliver those messages twice.
//!
//! Short waits end at multiples of their length on the wall clock, so that the entries of all
//! partitions are written together and share a sync.

use std::time::Duration;

use convoy_base::clock::{Instant, Timestamp, monotonic};
use convoy_base::serial::Mutex;
use convoy_state::model::{BatchDelay, NEXT_ENTRY_WAIT};
use tokio::sync::Notify;
use tokio::time::timeout_at;

/// The interval between entries whose commands can all wait. A result that waits belongs to a
/// message that a crash would deliver twice, so this is short beside a receiver's time to reply.
const BRIEF: Duration = Duration::from_millis(20);
/// The same for mail that waits for the signers, where each entry takes CPU time from them.
const LONG: Duration = Duration::from_millis(50);
/// A partition whose last entry is this old expects no other command, and skips a brief wait.
const IDLE_AFTER: Duration = Duration::from_millis(100);

/// The wait of one proposer.
#[derive(Default)]
pub(super) struct BatchWait {
    times: Mutex<Times>,
    /// Notified when the next entry must begin sooner.
    sooner: Notify,
}

#[derive(Default)]
struct Times {
    /// When the previous entry began.
    last: Option<Instant>,
    /// When the next entry begins; `None` if it has no command yet.
    next: Option<Instant>,
}

impl BatchWait {
    /// Records that a command is queued for the next entry.
    pub(super) fn queued(&self, wait: BatchDelay, clock: impl FnOnce() -> Timestamp) {
        let (now, mut times) = (monotonic(), self.times.lock());
        let rest_of = |interval: Duration| {
            let passed = clock().as_millis() % interval.as_millis() as u64;
            interval.saturating_sub(Duration::from_millis(passed))
        };
        let is_busy = times.last.is_some_and(|last| now < last + IDLE_AFTER);
        let due = now
            + match wait {
                BatchDelay::Brief if is_busy => rest_of(BRIEF),
                BatchDelay::No | BatchDelay::Brief => Duration::ZERO,
                BatchDelay::Long => rest_of(LONG),
                BatchDelay::ForNextEntry => NEXT_ENTRY_WAIT,
            };
        // The clock's milliseconds are rounded, so the same multiple can give an earlier instant.
        if times.next.is_none_or(|next| due + Duration::from_millis(1) < next || due <= now) {
            times.next = Some(due);
            drop(times);
            self.sooner.notify_waiters();
        }
    }

    /// Ends the wait of the queued commands, if there are any.
    pub(super) fn hurry(&self) {
        if self.times.lock().next.as_mut().map(|next| *next = monotonic()).is_some() {
            self.sooner.notify_waiters();
        }
    }

    /// Records that an entry is about to take the queued commands.
    pub(super) fn begin_entry(&self) {
        *self.times.lock() = Times { last: Some(monotonic()), next: None };
    }

    /// Waits until the next entry must begin.
    pub(super) async fn wait(&self) {
        loop {
            // Register first, so that no notification from here on is missed.
            let sooner = self.sooner.notified();
            let next = self.times.lock().next.filter(|next| *next > monotonic());
            let Some(next) = next else { return };
            if timeout_at(next.into(), sooner).await.is_err() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    async fn waited(batch_wait: &BatchWait, wait: BatchDelay, now_ms: u64) -> Duration {
        let began = monotonic();
        batch_wait.queued(wait, || Timestamp(now_ms));
        batch_wait.wait().await;
        batch_wait.begin_entry();
        monotonic() - began
    }

    #[tokio::test(start_paused = true)]
    async fn a_command_waits_only_for_the_rest_of_its_interval() {
        let batch_wait = BatchWait::default();
        assert_eq!(waited(&batch_wait, BatchDelay::No, 1005).await, Duration::ZERO);
        assert_eq!(waited(&batch_wait, BatchDelay::Brief, 1005).await, 15 * MS);
        assert_eq!(waited(&batch_wait, BatchDelay::Brief, 1037).await, 3 * MS);
        assert_eq!(waited(&batch_wait, BatchDelay::Long, 1037).await, 13 * MS);
        assert_eq!(waited(&batch_wait, BatchDelay::ForNextEntry, 1037).await, NEXT_ENTRY_WAIT);
        sleep(IDLE_AFTER).await;
        assert_eq!(waited(&batch_wait, BatchDelay::Brief, 1145).await, Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn the_most_urgent_command_ends_the_wait_of_its_own_entry_only() {
        let batch_wait = BatchWait::default();
        batch_wait.begin_entry();
        for (other, expected) in
            [(BatchDelay::No, 2), (BatchDelay::Brief, 20), (BatchDelay::ForNextEntry, 50)]
        {
            let arrives = async {
                sleep(2 * MS).await;
                batch_wait.queued(other, || Timestamp(2));
            };
            let (time, ()) = tokio::join!(waited(&batch_wait, BatchDelay::Long, 0), arrives);
            assert_eq!(time, expected * MS, "{other:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_queued_commands_are_hurried() {
        let batch_wait = BatchWait::default();
        batch_wait.hurry();
        assert_eq!(waited(&batch_wait, BatchDelay::Long, 0).await, LONG);
        let hurries = async {
            sleep(2 * MS).await;
            batch_wait.hurry();
        };
        assert_eq!(tokio::join!(waited(&batch_wait, BatchDelay::Long, 0), hurries).0, 2 * MS);
    }
}
