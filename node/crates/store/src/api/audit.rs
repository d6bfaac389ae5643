//! Partition audits. Each audit reads a database snapshot on a dedicated thread.

use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{self, Timestamp};
use convoy_base::id::GroupId;
use convoy_state::api::{AuditError, AuditPartitions, AuditPoint};
use convoy_state::command::Draft;
use convoy_state::partition::audit::{AuditAbort, AuditSource, PartitionAudit, audit};
use futures_util::future::BoxFuture;
use tokio::sync::oneshot;

use crate::db::database::{Database, DbSnapshot};
use crate::db::overlay::SnapshotView;
use crate::db::snapshot::{read_applied, read_epoch};
use crate::db::{StoreError, keys};
use crate::proposer::AckWhen;
use crate::queue::Queue;

/// How long the leader waits before advancing the log to the audit point (the log index at which
/// all replicas are audited), so that the other replicas have time to request their snapshots at
/// that index.
const REPLICA_REGISTER_DELAY: Duration = Duration::from_millis(300);
/// How long a replica waits to reach the audit point.
const REACH_TIMEOUT: Duration = Duration::from_secs(10);
/// How often an audit that waits for its audit point checks whether it has been cancelled.
const CANCEL_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// How often a replica checks whether it has become the leader, which must advance the log.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The maximum number of no-op entries that an audit appends to reach its audit point.
const MAX_NOOP_ENTRIES: usize = 5000;

impl AuditPartitions for Queue {
    fn audit(&self, point: AuditPoint) -> BoxFuture<'_, Result<PartitionAudit, AuditError>> {
        Box::pin(async move {
            if !self.members.contains_key(&point.group) || !point.group.is_partition() {
                return Err(AuditError::Failed(format!("there is no partition {}", point.group)));
            }
            let (waiting_tx, waiting) = oneshot::channel();
            let start = self.reader.read(move |database: &Arc<Database>| {
                let (tx, rx) = oneshot::channel();
                let (threads, database) = (&database.view_threads, Arc::clone(database));
                let look = move || {
                    let audited = run_audit(&database, &point, waiting_tx, &|| tx.is_closed());
                    let _gone = tx.send(audited);
                };
                let thread = threads.spawn(format!("audit-{}", point.group), look);
                // Dropping `rx` cancels the audit, so it comes before the thread's handle.
                thread.map(|thread| (rx, thread)).map_err(|e| StoreError::Damaged(e.to_string()))
            });
            let (rx, _thread) = start.await.map_err(|e| AuditError::Failed(e.to_string()))?;
            let stopped = |_| AuditError::Failed("the node is stopping".to_owned());
            let reaching = async {
                if let (Some(index), Ok(())) = (point.index, waiting.await) {
                    tokio::time::sleep(REPLICA_REGISTER_DELAY).await;
                    self.reach(point.group, index).await;
                }
                std::future::pending::<()>().await;
            };
            tokio::select! {
                audited = rx => audited.map_err(stopped)?,
                () = reaching => Err(AuditError::NotReached),
            }
        })
    }
}

impl Queue {
    /// Advances the log to `index` with no-op commands whenever this node is the leader. On an idle
    /// cluster the log would otherwise never reach that index. A follower keeps waiting, because
    /// leadership may move to it before the index is reached.
    async fn reach(&self, group: GroupId, index: u64) {
        for _ in 0..MAX_NOOP_ENTRIES {
            while !self.index.led().iter().any(|(led, _)| *led == group) {
                tokio::time::sleep(LEADER_CHECK_INTERVAL).await;
            }
            let nothing = Draft::expire(Timestamp(0));
            match self.propose(group, nothing, AckWhen::Applied).await {
                Ok(receipt) if receipt.at.index < index => {}
                Ok(_) => return,
                Err(_) => tokio::time::sleep(LEADER_CHECK_INTERVAL).await,
            }
        }
    }
}

/// Takes a snapshot at the audit point and audits it. This function blocks.
fn run_audit(
    database: &Database,
    point: &AuditPoint,
    waiting: oneshot::Sender<()>,
    is_cancelled: &dyn Fn() -> bool,
) -> Result<PartitionAudit, AuditError> {
    let _permit = database.captures.audit_permits.try_acquire().map_err(|_| {
        AuditError::Failed("other audits are running: try again when they have finished".to_owned())
    })?;
    let until = clock::monotonic() + point.most;
    let expired = || clock::monotonic() >= until || is_cancelled();
    let store = |error: StoreError| AuditError::Failed(error.to_string());
    let frozen = match point.index {
        None => {
            database.write_out(point.group).map_err(store)?;
            database.snapshot()
        }
        Some(index) => snapshot_at(database, point.group, index, waiting, is_cancelled)?,
    };
    let applied = applied_index(&frozen, point.group).map_err(store)?;
    let epoch = read_epoch(&frozen, point.group).map_err(store)?;
    let view = SnapshotView { frozen: &frozen, prefix: keys::state(point.group, epoch) };
    let body = |part| {
        let bytes = frozen.body(point.group, part)?;
        Ok(bytes.map(|bytes| bytes.len() as u64))
    };
    let source = AuditSource {
        group: point.group,
        applied,
        view: &view,
        body: if point.bodies { Some(&body) } else { None },
        expired: &expired,
    };
    audit(&source).map_err(|stop| match stop {
        AuditAbort::Machine(error) => AuditError::Failed(error.to_string()),
        AuditAbort::Expired => AuditError::Expired,
    })
}

/// Takes a database snapshot at the moment when exactly entry `index` of the group is applied.
fn snapshot_at<'a>(
    database: &'a Database,
    group: GroupId,
    index: u64,
    waiting: oneshot::Sender<()>,
    is_cancelled: &dyn Fn() -> bool,
) -> Result<DbSnapshot<'a>, AuditError> {
    let capture = database.captures.register(group, index);
    let _gone = waiting.send(());
    let store = |error: StoreError| AuditError::Failed(error.to_string());
    database.write_out(group).map_err(store)?;
    let now = database.snapshot();
    let applied = applied_index(&now, group).map_err(store)?;
    if applied >= index {
        return if applied == index { Ok(now) } else { Err(AuditError::TooLate) };
    }
    drop(now);
    let until = clock::monotonic() + REACH_TIMEOUT;
    while !capture.wait(CANCEL_CHECK_INTERVAL) {
        if is_cancelled() || clock::monotonic() >= until {
            return Err(AuditError::NotReached);
        }
    }
    let frozen = database.snapshot();
    drop(capture);
    match applied_index(&frozen, group).map_err(store)? {
        applied if applied == index => Ok(frozen),
        _ => Err(AuditError::TooLate),
    }
}

fn applied_index(frozen: &DbSnapshot<'_>, group: GroupId) -> Result<u64, StoreError> {
    let applied = read_applied(frozen, group)?;
    Ok(applied.and_then(|applied| applied.log_id).map_or(0, |id| id.index))
}

#[cfg(test)]
mod tests;
