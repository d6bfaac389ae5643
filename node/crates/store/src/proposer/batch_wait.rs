//! Lets commands that are not urgent share a log entry.
//!
//! An entry costs a sync on every replica, however few commands it has. While a backlog drains,
//! delivery results arrive one at a time, and each would get an entry of its own. A command that
//! can wait therefore does so until one arrives that cannot, or until the last entry is old enough.

use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use futures_util::FutureExt as _;
use tokio::sync::Notify;
use tokio::time::timeout_at;

/// The interval between entries whose commands can all wait. A result that waits belongs to a
/// message that a crash would deliver twice, so this is short beside a receiver's time to reply.
const SPACING: Duration = Duration::from_millis(20);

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

    /// Waits with an entry's first command. `last` is when the previous entry began, so an idle
    /// partition does not wait.
    pub(super) async fn wait(&self, last: Instant) {
        if last + SPACING > monotonic() {
            // The entry begins either way.
            let _ = timeout_at((last + SPACING).into(), self.urgent.notified()).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    async fn waited(batch_wait: &BatchWait, last: Instant) -> Duration {
        let began = monotonic();
        batch_wait.wait(last).await;
        monotonic() - began
    }

    #[tokio::test(start_paused = true)]
    async fn a_command_waits_only_for_the_rest_of_the_interval() {
        let (batch_wait, last) = (BatchWait::default(), monotonic());
        sleep(5 * MS).await;
        assert_eq!(waited(&batch_wait, last).await, SPACING - 5 * MS);
        assert_eq!(waited(&batch_wait, last).await, Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn a_command_that_cannot_wait_ends_only_the_wait_of_its_own_entry() {
        let batch_wait = BatchWait::default();
        let arrives = async {
            sleep(2 * MS).await;
            batch_wait.hurry();
        };
        assert_eq!(tokio::join!(waited(&batch_wait, monotonic()), arrives).0, 2 * MS);
        batch_wait.hurry();
        assert_eq!(waited(&batch_wait, monotonic()).await, Duration::ZERO);
        batch_wait.hurry();
        batch_wait.begin_entry();
        assert_eq!(waited(&batch_wait, monotonic()).await, SPACING);
    }
}
