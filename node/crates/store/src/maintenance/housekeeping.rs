//! Periodic maintenance of the queue: monitors disk usage, expires deduplication keys, purges Raft
//! logs that have grown too long, and reclaims the space of finished messages.

use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use convoy_base::clock::{Timestamp, monotonic};
use convoy_base::id::GroupId;
use convoy_state::command::Draft;
use convoy_state::machine::CommandResult;
use convoy_state::model::{DEDUP_WINDOW, Pressure};
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;

use super::disk_space::quorum_at_risk;
use crate::api::status::DiskSpace;
use crate::db::StoreError;
use crate::db::database::Database;
use crate::db::reader::Reader;
use crate::proposer::{AckWhen, ProposalReceipt};
use crate::queue::Queue;

/// The interval between checks of free space and write stalls.
const PRESSURE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The interval between expiry runs for deduplication keys.
const EXPIRE_EVERY: Duration = Duration::from_secs(60);
/// The approximate number of keys expired per command. New messages for the partition wait while it
/// is applied, about a millisecond per hundred keys.
const EXPIRE_STEP: usize = 500;
/// The interval between checks of the log sizes; fast growth triggers an earlier check.
const BOUND_EVERY: Duration = Duration::from_secs(1);
/// The interval between checks of how much of the blob files belongs to finished messages.
const DROP_EVERY: Duration = Duration::from_secs(20);
/// The extra pause between purges while the disk is full, because each purge then also reclaims
/// disk space, which is much more work.
const RECLAIM_PAUSE: Duration = Duration::from_secs(9);
/// Spawns the task that updates the backpressure state and reports the free space to the store.
pub(crate) fn watch_pressure(
    queue: &Queue,
    dir: PathBuf,
    pressure: watch::Sender<Pressure>,
) -> JoinHandle<()> {
    let (reader, index, room) = (queue.reader.clone(), queue.index.clone(), queue.room.clone());
    let (me, cluster, peers) = (queue.node, queue.meta.cluster.clone(), queue.peers.clone());
    tokio::spawn(async move {
        let mut every = tokio::time::interval(PRESSURE_CHECK_INTERVAL);
        loop {
            every.tick().await;
            let dir = dir.clone();
            let measured = room.clone();
            let check = move |database: &Arc<Database>| {
                let DiskSpace { free_bytes, .. } = space(&dir)?;
                let enough = measured.measured(free_bytes, database.unwritten_bytes());
                if let Err(error) = database.update_blob_gc(free_bytes) {
                    tracing::warn!(
                        "cannot check for garbage in the store, finished messages may keep using \
                         disk space: {error}"
                    );
                }
                Ok::<_, StoreError>((free_bytes, enough, database.stalled()))
            };
            let now = match reader.read(check).await {
                Ok((free_bytes, false, _)) => Pressure::DiskFull { free_bytes },
                Ok((_, true, true)) => Pressure::Stalled,
                Ok((_, true, false)) => match room.recipients_at_limit(|| index.recipients()) {
                    Some(recipients) => Pressure::Crowded { recipients },
                    None => quorum_at_risk(&cluster.borrow(), me, |node| peers.is_lost(node))
                        .map_or(Pressure::Normal, Pressure::OthersFull),
                },
                Err(StoreError::Closed) => return,
                Err(error) => {
                    tracing::warn!("cannot determine the free space of the queue's disk: {error}");
                    continue;
                }
            };
            pressure.send_if_modified(|shown| {
                let changed = *shown != now;
                if std::mem::discriminant(shown) != std::mem::discriminant(&now) {
                    log_pressure(&now);
                }
                *shown = now;
                changed
            });
        }
    })
}

fn log_pressure(pressure: &Pressure) {
    match pressure {
        Pressure::Normal => tracing::info!("the queue accepts messages again"),
        Pressure::DiskFull { free_bytes } => {
            let free = free_bytes >> 20;
            tracing::warn!(
                "the queue accepts no messages: only {free} MB are free on its disk, too little \
                 for min-free-space or for the store's pending writes"
            );
        }
        Pressure::Stalled => {
            tracing::warn!("the queue accepts no messages: the disk is too slow");
        }
        Pressure::Crowded { recipients } => {
            tracing::warn!(
                "the queue accepts no messages: {recipients} recipients are queued, and \
                 spool-max-recipients allows no more"
            );
        }
        Pressure::OthersFull(nodes) => {
            tracing::warn!("the queue accepts no messages: {nodes}");
        }
        Pressure::LowMemory => {
            tracing::warn!("the queue accepts no messages: memory is low");
        }
    }
}

pub(crate) fn space(dir: &std::path::Path) -> Result<DiskSpace, StoreError> {
    let stat = rustix::fs::statvfs(dir).map_err(|e| StoreError::Database {
        context: "querying the free space",
        message: e.to_string(),
    })?;
    let bytes = |blocks: u64| blocks.saturating_mul(stat.f_frsize);
    Ok(DiskSpace { free_bytes: bytes(stat.f_bavail), size_bytes: bytes(stat.f_blocks) })
}

/// Spawns the task that expires old deduplication keys, unclaimed chunks and idle bases in the
/// partitions that this node leads. The first run is delayed, because submissions interrupted by a
/// crash are retried right after startup and their keys must still exist then.
pub(crate) fn expire(queue: Weak<Queue>) -> JoinHandle<()> {
    tokio::spawn(async move {
        let mut every = tokio::time::interval(EXPIRE_EVERY);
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

/// Spawns the task that limits the size of the Raft logs. `grown` is notified after much data has
/// been appended.
pub(crate) fn bound_logs(queue: Weak<Queue>, grown: Arc<Notify>) -> JoinHandle<()> {
    tokio::spawn(async move {
        loop {
            // Check after either the notification or the timeout.
            let _ = tokio::time::timeout(BOUND_EVERY, grown.notified()).await;
            let Some(queue) = queue.upgrade() else { return };
            queue.bound_logs().await;
            if matches!(*queue.pressure.borrow(), Pressure::DiskFull { .. }) {
                drop(queue);
                tokio::time::sleep(RECLAIM_PAUSE).await;
            }
        }
    })
}

/// Spawns the task that reclaims the disk space of a delivered backlog.
pub(crate) fn drop_finished(reader: Reader) -> JoinHandle<()> {
    tokio::spawn(async move {
        loop {
            tokio::time::sleep(DROP_EVERY).await;
            let dropped = reader.read(|database| {
                database.envelopes.sweep();
                database.drop_finished()
            });
            match dropped.await {
                Ok(()) => {}
                Err(StoreError::Closed) => return,
                Err(error) => {
                    tracing::warn!(
                        "cannot compact the store, finished messages may keep using disk space: \
                         {error}"
                    );
                }
            }
        }
    })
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
