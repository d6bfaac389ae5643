//! Log operations for recovery: rejoining after data loss, and coordination with snapshots and body
//! repairs that write alongside the log.

use convoy_proto::storage as proto;
use tokio::sync::RwLockReadGuard;

use super::GroupLog;
use crate::db::StoreError;
use crate::db::committer::Write;
use crate::db::entry::LogId;

impl GroupLog {
    /// Marks the log of a store that replaces a lost one. A log that has a vote has rejoined already.
    pub(crate) fn begin_rejoining(&self) {
        let mut tail = self.tail.lock();
        tail.is_rejoining = tail.vote.is_none();
    }

    /// True while the replica must take no part in its group.
    pub(crate) fn is_rejoining(&self) -> bool {
        self.tail.lock().is_rejoining
    }

    /// Lets the replica take part again. To be called once Raft runs with the new vote.
    pub(crate) fn end_rejoining(&self) {
        self.tail.lock().is_rejoining = false;
    }

    /// Records that this node may have acknowledged entries up to `floor`, and optionally a vote.
    /// The floor holds at once, and is on stable storage afterwards.
    pub(crate) async fn raise_floor(
        &self,
        floor: LogId,
        vote: Option<proto::Vote>,
    ) -> Result<(), StoreError> {
        let floor = {
            let mut tail = self.tail.lock();
            tail.left = tail.left.max(Some(floor));
            tail.left.unwrap_or(floor)
        };
        self.committer.write(self.group, Write::Floor(floor, vote)).await?;
        let mut tail = self.tail.lock();
        tail.vote = vote.or(tail.vote);
        Ok(())
    }

    /// Keeps the log from being truncated.
    pub(crate) async fn pin(&self) -> RwLockReadGuard<'_, ()> {
        self.truncating.read().await
    }

    /// The highest index whose keys the log may use, and a number that grows with each append.
    pub(crate) fn footprint(&self) -> (u64, u64) {
        let tail = self.tail.lock();
        (tail.highest, tail.changes)
    }
}
