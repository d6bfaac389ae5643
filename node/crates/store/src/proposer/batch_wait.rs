//! Lets commands that are not urgent share a log entry.
//!
//! An entry costs a sync on every replica, however few commands it has. While a backlog drains,
//! delivery results arrive one at a time, and each would get an entry of its own. A command that
//! can wait therefore does so until one arrives that cannot, or until the next multiple of
//! [`SPACING`] on the wall clock. All partitions then begin their entries together, and share a sync.

use std::time::Duration;

use convoy_base::clock::{Instant, Timestamp, monotonic};
use futures_util::FutureExt as _;
use tokio::sync::Notify;
use tokio::time::timeout;

/// The interval between entries whose commands can all wait. A result that waits belongs to a
/// message that a crash would deliver twice, so this is short beside a receiver's time to reply.
const SPACING: Duration = Duration::from_millis(20);
/// A partition whose last entry is this old does not wait.
const IDLE_AFTER: Duration = Duration::from_millis(100);

/// The wait of one proposer.
#[derive(Default)]
pub(super) struct BatchWait {
    /// Has a permit if a command that cannot wait has been queued since the last entry began.
    urgent: Notify,
}

impl BatchWait {
    /// Ends the wait, or prevents the next one.
    pub(super) fn hurry(&self) {
        self.urgent.notify_one();
    }

    /// Records that an entry is about to take the queued commands.
    pub(super) fn begin_entry(&self) {
        self.urgent.notified().now_or_never();
    }

    /// Waits with an entry's first command. `last` is when the previous entry began.
    pub(super) async fn wait(&self, last: Instant, now: Timestamp) {
        if last + IDLE_AFTER > monotonic() {
            let passed = Duration::from_millis(now.as_millis() % SPACING.as_millis() as u64);
            // The entry begins either way.
            let _ = timeout(SPACING.saturating_sub(passed), self.urgent.notified()).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    async fn waited(batch_wait: &BatchWait, last: Instant, now_ms: u64) -> Duration {
        let began = monotonic();
        batch_wait.wait(last, Timestamp(now_ms)).await;
        monotonic() - began
    }

    #[tokio::test(start_paused = true)]
    async fn a_command_waits_only_for_the_rest_of_the_interval() {
        let (batch_wait, last) = (BatchWait::default(), monotonic());
        assert_eq!(waited(&batch_wait, last, 1005).await, 15 * MS);
        assert_eq!(waited(&batch_wait, last, 1037).await, 3 * MS);
        sleep(IDLE_AFTER).await;
        assert_eq!(waited(&batch_wait, last, 1145).await, Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn a_command_that_cannot_wait_ends_only_the_wait_of_its_own_entry() {
        let batch_wait = BatchWait::default();
        let arrives = async {
            sleep(2 * MS).await;
            batch_wait.hurry();
        };
        assert_eq!(tokio::join!(waited(&batch_wait, monotonic(), 0), arrives).0, 2 * MS);
        batch_wait.hurry();
        assert_eq!(waited(&batch_wait, monotonic(), 0).await, Duration::ZERO);
        batch_wait.hurry();
        batch_wait.begin_entry();
        assert_eq!(waited(&batch_wait, monotonic(), 0).await, SPACING);
    }
}
