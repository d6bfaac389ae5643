//! What the queue does from time to time: looks how full the store is, lets tokens expire, purges
//! logs that grew too long, and gives back the room of finished messages.

use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use convoy_base::clock::{Timestamp, monotonic};
use convoy_base::id::GroupId;
use convoy_state::command::Draft;
use convoy_state::machine::Answer;
use convoy_state::model::{Pressure, REMEMBERED};
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;

use super::disk_space::endangering;
use crate::api::status::Space;
use crate::db::StoreError;
use crate::db::database::Database;
use crate::db::reader::Reader;
use crate::proposer::{Told, When};
use crate::queue::Queue;

/// Between looks at the store.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Between commands that let tokens expire.
const EXPIRE_EVERY: Duration = Duration::from_secs(60);
/// Tokens for one of them, roughly: new messages of the partition wait while it is applied, a
/// millisecond for each hundred.
const EXPIRE_STEP: usize = 500;
/// Between looks at the length of the logs, unless they grow fast.
const BOUND_EVERY: Duration = Duration::from_secs(1);
/// Between looks at how many of the bodies in files are finished.
const DROP_EVERY: Duration = Duration::from_secs(20);
/// On a full disk much more is done, so that it is done less often.
const RECLAIM_PAUSE: Duration = Duration::from_secs(9);
/// Keeps the pressure current, and tells the store what room it has.
pub(crate) fn watch_pressure(
    queue: &Queue,
    dir: PathBuf,
    pressure: watch::Sender<Pressure>,
) -> JoinHandle<()> {
    let (reader, index, room) = (queue.reader.clone(), queue.index.clone(), queue.room.clone());
    let (me, cluster, peers) = (queue.node, queue.meta.cluster.clone(), queue.peers.clone());
    tokio::spawn(async move {
        let mut every = tokio::time::interval(LOOK_EVERY);
        loop {
            every.tick().await;
            let dir = dir.clone();
            let measured = room.clone();
            let look = move |database: &Arc<Database>| {
                let Space { free_bytes, .. } = space(&dir)?;
                let enough = measured.measured(free_bytes, database.unwritten_bytes());
                if let Err(error) = database.look_at_garbage(free_bytes) {
                    tracing::warn!("Finished messages may keep their room on the disk: {error}.");
                }
                Ok::<_, StoreError>((free_bytes, enough, database.stalled()))
            };
            let now = match reader.read(look).await {
                Ok((free_bytes, false, _)) => Pressure::DiskFull { free_bytes },
                Ok((_, true, true)) => Pressure::Stalled,
                Ok((_, true, false)) => match room.crowd(|| index.recipients()) {
                    Some(recipients) => Pressure::Crowded { recipients },
                    None => endangering(&cluster.borrow(), me, |node| peers.is_lost(node))
                        .map_or(Pressure::Normal, Pressure::OthersFull),
                },
                Err(StoreError::Closed) => return,
                Err(error) => {
                    tracing::warn!("The free space of the queue is not known: {error}.");
                    continue;
                }
            };
            pressure.send_if_modified(|shown| {
                let changed = *shown != now;
                if std::mem::discriminant(shown) != std::mem::discriminant(&now) {
                    announce(&now);
                }
                *shown = now;
                changed
            });
        }
    })
}

fn announce(pressure: &Pressure) {
    match pressure {
        Pressure::Normal => tracing::info!("The queue accepts messages again."),
        Pressure::DiskFull { free_bytes } => {
            let free = free_bytes >> 20;
            tracing::warn!(
                "The queue accepts no messages: {free} MB are free on its disk, too little for \
                 min-free-space or for what the store has to write yet."
            );
        }
        Pressure::Stalled => {
            tracing::warn!("The queue accepts no messages: the disk is too slow.");
        }
        Pressure::Crowded { recipients } => {
            tracing::warn!(
                "The queue accepts no messages: {recipients} recipients wait, and \
                 spool-max-recipients allows no more."
            );
        }
        Pressure::OthersFull(nodes) => {
            tracing::warn!("The queue accepts no messages: {nodes}.");
        }
        Pressure::LowMemory => {
            tracing::warn!("The queue accepts no messages: there is too little memory.");
        }
    }
}

pub(crate) fn space(dir: &std::path::Path) -> Result<Space, StoreError> {
    let stat = rustix::fs::statvfs(dir).map_err(|e| StoreError::Database {
        context: "asking for free space",
        message: e.to_string(),
    })?;
    let bytes = |blocks: u64| blocks.saturating_mul(stat.f_frsize);
    Ok(Space { free_bytes: bytes(stat.f_bavail), size_bytes: bytes(stat.f_blocks) })
}

/// Proposes, to the groups that this node leads, that old tokens and pieces are forgotten; not at
/// once after a start, when what a crash interrupted is brought again.
pub(crate) fn expire(queue: Weak<Queue>) -> JoinHandle<()> {
    tokio::spawn(async move {
        let mut every = tokio::time::interval(EXPIRE_EVERY);
        // The first tick comes at once.
        every.tick().await;
        loop {
            every.tick().await;
            let Some(queue) = queue.upgrade() else { return };
            let before = Timestamp::now() - REMEMBERED;
            for (group, _) in queue.index.led() {
                if group.is_partition() {
                    forget(&queue, group, before).await;
                }
            }
        }
    })
}

/// Lets a partition forget all that is older than `before`, step by step.
pub(crate) async fn forget(queue: &Queue, group: GroupId, before: Timestamp) {
    loop {
        let times = queue.read(group, move |state| state.token_times(before, EXPIRE_STEP)).await;
        let began = monotonic();
        // Whoever leads when it fails proposes the next one.
        let told = queue.propose(group, Draft::expire(step(&times, before)), When::Applied).await;
        if !matches!(told, Ok(Told { answer: Some(Answer::Changed(1..)), .. })) {
            return;
        }
        // Half of the time is left to new messages.
        tokio::time::sleep(monotonic() - began).await;
    }
}

/// Up to when the next command forgets, by the `times` of the oldest tokens. Where small steps have not kept
/// up, it forgets as many as a command may.
fn step(times: &[Timestamp], before: Timestamp) -> Timestamp {
    match times.get(EXPIRE_STEP - 1) {
        Some(last) if times[0] + 3 * EXPIRE_EVERY > before => Timestamp(last.0 + 1),
        Some(_) | None => before,
    }
}

/// Keeps the logs short. `grown` rings when much has come.
pub(crate) fn bound_logs(queue: Weak<Queue>, grown: Arc<Notify>) -> JoinHandle<()> {
    tokio::spawn(async move {
        loop {
            // Either is a reason to look.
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

/// Gives back the room that a backlog had on the disk.
pub(crate) fn drop_finished(reader: Reader) -> JoinHandle<()> {
    tokio::spawn(async move {
        loop {
            tokio::time::sleep(DROP_EVERY).await;
            match reader.read(|database| database.drop_finished()).await {
                Ok(()) => {}
                Err(StoreError::Closed) => return,
                Err(error) => {
                    tracing::warn!("Finished messages may keep their room on the disk: {error}.");
                }
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_go_in_small_steps_unless_they_are_few_or_long_overdue() {
        let times: Vec<_> = (1000..).map(Timestamp).take(EXPIRE_STEP).collect();
        let (soon, late) = (times[0] + EXPIRE_EVERY, times[0] + 10 * EXPIRE_EVERY);
        assert_eq!(step(&times, soon), Timestamp(1000 + EXPIRE_STEP as u64));
        assert_eq!([step(&times[1..], soon), step(&[], soon)], [soon; 2]);
        assert_eq!(step(&times, late), late);
    }
}
