//! Periodic expiry of deduplication keys, unclaimed chunks and idle bases.

use std::sync::Weak;
use std::time::Duration;

use convoy_base::clock::{Timestamp, monotonic};
use convoy_base::id::GroupId;
use convoy_state::command::Draft;
use convoy_state::machine::CommandResult;
use convoy_state::model::DEDUP_WINDOW;
use tokio::task::JoinHandle;

use crate::proposer::{AckWhen, ProposalReceipt};
use crate::queue::Queue;

/// The interval between expiry runs for deduplication keys.
const EXPIRE_EVERY: Duration = Duration::from_secs(60);
/// The approximate number of keys expired per command. New messages for the partition wait while it
/// is applied, about a millisecond per hundred keys.
const EXPIRE_STEP: usize = 500;

/// Spawns the task that expires old deduplication keys, unclaimed chunks and idle bases in the
/// partitions that this node leads. The first run is delayed, because submissions interrupted by a
/// crash are retried right after startup and their keys must still exist then.
pub(crate) fn expire(queue: Weak<Queue>) -> JoinHandle<()> {
    tokio::spawn(async move {
        let mut every = tokio::time::interval(EXPIRE_EVERY);
        every.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        // The first tick completes immediately; skip it.
        every.tick().await;
        loop {
            every.tick().await;
            let Some(queue) = queue.upgrade() else { return };
            queue.texts.expire(monotonic());
            queue.base_cache.expire(monotonic());
            let before = Timestamp::now() - DEDUP_WINDOW;
            for (group, _) in queue.index.led() {
                if group.is_partition() {
                    expire_partition(&queue, group, before).await;
                }
            }
        }
    })
}

/// Expires everything older than `before` in a partition, in small batches.
pub(crate) async fn expire_partition(queue: &Queue, group: GroupId, before: Timestamp) {
    loop {
        let times = queue.read(group, move |state| state.token_times(before, EXPIRE_STEP)).await;
        let began = monotonic();
        // If this fails, the next expiry run continues the work, on whichever node is the leader
        // then.
        let result = queue
            .propose(group, Draft::expire(next_cutoff(&times, before)), AckWhen::Applied)
            .await;
        if !matches!(result, Ok(ProposalReceipt { answer: Some(CommandResult::Changed(1..)), .. }))
        {
            return;
        }
        // Sleep for as long as the batch took, which leaves half of the time to new messages.
        tokio::time::sleep(monotonic() - began).await;
    }
}

/// Returns the cut-off time of the next expiry command, given the `times` of the oldest keys.
/// Normally the cut-off covers about `EXPIRE_STEP` keys. If fewer keys are left, or expiry has
/// fallen behind, the cut-off is `before`, so that the command expires as many keys as it is
/// allowed to.
fn next_cutoff(times: &[Timestamp], before: Timestamp) -> Timestamp {
    match times.get(EXPIRE_STEP - 1) {
        Some(last) if times[0] + 3 * EXPIRE_EVERY > before => Timestamp(last.0 + 1),
        Some(_) | None => before,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_expire_in_small_batches_unless_they_are_few_or_long_overdue() {
        let times: Vec<_> = (1000..).map(Timestamp).take(EXPIRE_STEP).collect();
        let (soon, late) = (times[0] + EXPIRE_EVERY, times[0] + 10 * EXPIRE_EVERY);
        assert_eq!(next_cutoff(&times, soon), Timestamp(1000 + EXPIRE_STEP as u64));
        assert_eq!([next_cutoff(&times[1..], soon), next_cutoff(&[], soon)], [soon; 2]);
        assert_eq!(next_cutoff(&times, late), late);
    }
}
