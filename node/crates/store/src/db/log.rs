//! The Raft log of one group: its tail is cached in memory, and the rest is read from the database.
//!
//! An entry can be read as soon as it is appended. It is evicted from memory only when it is on
//! stable storage and applied, and the tail exceeds its size limit. If the state machine lags far
//! behind, entries are evicted before they are applied.

mod disk;

use std::collections::VecDeque;
use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;

use convoy_base::clock::monotonic;
use convoy_base::counters;
use convoy_base::id::GroupId;
use convoy_base::serial::Mutex;
use convoy_proto::storage as proto;
use tokio::sync::{Notify, RwLockReadGuard, watch};

pub(crate) use self::disk::{expected_part, verify_entries};
use self::disk::{index_of, read};
use super::committer::Committer;
use super::committer::write::{Done, Write};
use super::database::{Database, Family, decode};
use super::entry::{LogEntry, LogId};
use super::log_size::LogSize;
use super::reader::Reader;
use super::retention::{Retention, is_replaceable};
use super::{StoreError, keys};

/// If the state machine lags, perhaps for lack of disk space, the tail may grow to this multiple of
/// its size limit.
const SHARES_MAX: usize = 4;
/// The minimum log size for purging entries that all members already have. Purging early pays off:
/// recent entries are still only in write buffers, and once purged they are never flushed to a
/// file.
const MIN_PURGE_BYTES: u64 = 1 << 20;
/// A log may grow to this multiple of its share of the disk space while a responsive member is
/// catching up.
const CATCH_UP_SHARES: u64 = 8;
/// The maximum number of attempts to get a consistent read of memory and database while the log is
/// changing.
const READ_TRIES: usize = 8;

/// Where a log begins and ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Extent {
    /// The last entry removed from the front.
    pub purged: Option<LogId>,
    /// The last entry; `purged` when the log is empty.
    pub last: Option<LogId>,
}

/// The keys that a log uses.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Footprint {
    /// The index up to which the database has the bodies of the log's present entries.
    pub stored: u64,
    /// The highest index whose keys the log may use.
    pub highest: u64,
    /// A counter that grows with each append.
    pub changes: u64,
}

/// The log of one group. It is written by one task at a time and read by many.
pub struct GroupLog {
    group: GroupId,
    committer: Committer,
    reader: Reader,
    tail: Arc<Mutex<Tail>>,
    /// Notified when `durable` advances or a write fails.
    synced: Arc<Notify>,
    /// The index up to which entries are no longer retained for any replica.
    given_up: watch::Sender<u64>,
    /// Held exclusively by a truncation and shared by body repairs, so that a repair never writes a
    /// body for a truncated entry.
    truncating: tokio::sync::RwLock<()>,
}

#[derive(Default)]
struct Tail {
    extent: Extent,
    /// Index of the first entry; beyond the last one when the log is empty.
    first: u64,
    /// The index up to which records have also been deleted from the database.
    removed: u64,
    vote: Option<proto::Vote>,
    /// The most recent entries, contiguous up to `extent.last`.
    entries: VecDeque<LogEntry>,
    bytes: usize,
    limit_bytes: usize,
    /// Entries up to here are on stable storage.
    durable: u64,
    /// Whether a write has failed, after which no more entries become durable.
    failed: bool,
    /// Entries up to here are applied.
    applied: u64,
    /// All members have the entries up to here.
    everywhere: u64,
    /// On the leader: the first index that any responsive member lacks.
    lacking: Option<u64>,
    size: LogSize,
    retention: Retention,
    /// Entries up to here are due to be purged, whatever the size of the log.
    expired: Option<u64>,
    /// Whether a purge is worthwhile even below [`MIN_PURGE_BYTES`].
    purges_eagerly: bool,
    /// The last entry that an earlier replica on this node may have acknowledged.
    left: Option<LogId>,
    /// Whether an earlier replica on this node was lost, and its vote and last entry are not known
    /// yet.
    is_rejoining: bool,
    /// The highest index in the log, including entries whose truncation is not written yet.
    highest: u64,
    /// A counter that is incremented for each appended entry, and whenever the whole log is
    /// deleted.
    changes: u64,
    /// A truncation leaves the bodies below this index, because an incoming snapshot may need them.
    spared_below: u64,
}

impl GroupLog {
    /// Opens the log, reading its extent and vote from the database. This function blocks.
    pub(crate) fn open(
        group: GroupId,
        database: &Database,
        committer: Committer,
        reader: Reader,
        limit_bytes: usize,
    ) -> Result<Self, StoreError> {
        let vote = database.message(Family::Meta, &keys::meta(group, keys::Meta::Vote))?;
        let purged: Option<proto::LogId> =
            database.message(Family::Meta, &keys::meta(group, keys::Meta::Purged))?;
        let purged = purged.map(LogId::from);
        let after = purged.map_or(0, |p| p.index + 1);
        let (from, to) = (keys::log(group, after), keys::group_end(group));
        let first = match database.scan(Family::Log, &from, &to, 1)?.first() {
            Some(row) => index_of(group, &row.key)?,
            None => after,
        };
        let left: Option<proto::LogId> =
            database.message(Family::Meta, &keys::meta(group, keys::Meta::Left))?;
        let last = match database.last(Family::Log, &from, &to)? {
            Some(row) => {
                let index = index_of(group, &row.key)?;
                Some(LogId { term: decode::<proto::LogRecord>(&row.value)?.term, index })
            }
            None => purged,
        };
        let tail = Tail {
            extent: Extent { purged, last },
            first,
            removed: purged.map_or(0, |p| p.index),
            vote,
            limit_bytes,
            durable: last.map_or(0, |l| l.index),
            size: LogSize::estimate(group, database, first..last.map_or(0, |l| l.index + 1))?,
            left: left.map(LogId::from),
            highest: last.map_or(0, |l| l.index),
            ..Tail::default()
        };
        let (tail, synced) = (Arc::new(Mutex::new(tail)), Arc::default());
        let given_up = watch::Sender::new(0);
        Ok(Self {
            group,
            committer,
            reader,
            tail,
            synced,
            given_up,
            truncating: tokio::sync::RwLock::default(),
        })
    }

    /// Where the log begins and ends.
    pub(crate) fn extent(&self) -> Extent {
        self.tail.lock().extent
    }

    /// The vote that is on stable storage.
    pub(crate) fn vote(&self) -> Option<proto::Vote> {
        self.tail.lock().vote
    }

    /// The last entry that an earlier, removed replica on this node may have acknowledged. Other
    /// members may have relied on that acknowledgement, so this node votes for no candidate whose
    /// log ends before this entry.
    pub(crate) fn left(&self) -> Option<LogId> {
        self.tail.lock().left
    }

    /// Whether the log contains everything that this node ever acknowledged. If not, the node must
    /// not lead.
    pub(crate) fn is_whole(&self) -> bool {
        let tail = self.tail.lock();
        !tail.is_rejoining && tail.left <= tail.extent.last
    }

    /// Resets the in-memory state except for the vote. The log and bodies must already be deleted
    /// from the database, with no write in flight.
    pub(crate) fn clear(&self, left: Option<LogId>) {
        let mut tail = self.tail.lock();
        let Tail { vote, limit_bytes, changes, .. } = *tail;
        *tail = Tail { vote, limit_bytes, left, changes: changes + 1, ..Tail::default() };
    }

    /// Replaces the vote; it is on stable storage afterwards.
    pub(crate) async fn save_vote(&self, vote: proto::Vote) -> Result<(), StoreError> {
        self.committer.write(self.group, Write::Vote(vote)).await?;
        self.tail.lock().vote = Some(vote);
        Ok(())
    }

    /// Waits until all previously appended entries are on stable storage.
    pub(crate) async fn settled(&self) -> Result<(), StoreError> {
        self.committer.write(self.group, Write::Append(Vec::new())).await
    }

    /// Adds entries that follow the last one. They can be read at once; `done` is called when they
    /// are on stable storage.
    pub(crate) fn append(&self, entries: Vec<LogEntry>, done: Done) -> Result<(), StoreError> {
        let Some(end) = self.tail.lock().push(&entries)? else {
            done(Ok(()));
            return Ok(());
        };
        counters::LOG_ENTRIES.add(entries.len());
        let (tail, synced) = (self.tail.clone(), self.synced.clone());
        let written: Done = Box::new(move |result| {
            match &result {
                Ok(()) => tail.lock().set_durable(end),
                Err(_) => tail.lock().failed = true,
            }
            synced.notify_waiters();
            done(result);
        });
        self.committer.send(self.group, Write::Append(entries), written);
        Ok(())
    }

    /// Waits until the entries up to `index` are on stable storage. It does not wait for entries
    /// beyond the end of the log.
    pub(crate) async fn stored(&self, index: u64) -> Result<(), StoreError> {
        loop {
            let mut sync_done = pin!(self.synced.notified());
            // Register before checking, so that no notification after the check is missed.
            sync_done.as_mut().enable();
            {
                let tail = self.tail.lock();
                let last = tail.extent.last.map_or(0, |last| last.index);
                if tail.durable >= index.min(last) {
                    return Ok(());
                }
                if tail.failed {
                    return Err(StoreError::Failed);
                }
            }
            sync_done.await;
        }
    }

    /// Removes all entries after this index.
    pub(crate) async fn truncate_after(&self, after: Option<LogId>) -> Result<(), StoreError> {
        let from = after.map_or(0, |a| a.index + 1);
        let _no_repairs = self.truncating.write().await;
        let bodies = self.tail.lock().truncate(from, after);
        self.committer.write(self.group, Write::Truncate { from, bodies }).await?;
        let mut tail = self.tail.lock();
        let last = from.saturating_sub(1);
        (tail.durable, tail.highest) = (tail.durable.min(last), tail.highest.min(last));
        Ok(())
    }

    /// Removes entries up to this one, which may lie beyond the end of the log.
    pub(crate) async fn purge(&self, upto: LogId) -> Result<(), StoreError> {
        self.tail.lock().purge(upto);
        self.committer.write(self.group, Write::Purge(upto)).await?;
        let mut tail = self.tail.lock();
        tail.removed = tail.removed.max(upto.index);
        Ok(())
    }

    /// The index up to which log records are deleted in the database. Bodies must be deleted after
    /// their records, so that a restart never reads a record whose body is missing.
    pub(crate) fn removed(&self) -> u64 {
        self.tail.lock().removed
    }

    /// The index up to which the log can be purged. An applied entry can be purged if all members
    /// have it, if the entries after it already take `limit_bytes`, or if it has expired. `None` if
    /// there is no such entry or a purge is not worthwhile.
    pub(crate) fn purgeable(&self, limit_bytes: u64) -> Option<u64> {
        self.tail.lock().purgeable(limit_bytes)
    }

    /// The approximate size of the entries, with their bodies.
    pub(crate) fn size_bytes(&self) -> u64 {
        self.tail.lock().size.total()
    }

    /// Records that the entries up to `index` hold mail that is finished now.
    pub(crate) fn note_finished(&self, index: u64) {
        self.tail.lock().retention.finished(index, monotonic());
    }

    /// Makes the entries purgeable that have held finished mail for long enough. `snapshot_bytes`
    /// estimates the size of a snapshot, and is called only if a member lacks such entries.
    pub(crate) fn expire_finished(&self, snapshot_bytes: impl FnOnce() -> Option<u64>) {
        let (now, everywhere) = (monotonic(), self.replicated_to_all());
        let is_held_back = self.tail.lock().retention.is_held_back(now, everywhere);
        let snapshot_bytes = is_held_back.then(snapshot_bytes).flatten();
        let mut tail = self.tail.lock();
        let gives_up = snapshot_bytes.is_some_and(|bytes| is_replaceable(tail.size.total(), bytes));
        tail.expired = tail.retention.due(now, everywhere, gives_up).filter(|upto| *upto > 0);
    }

    /// Sets whether the entries that all members have are purged however few they are.
    pub(crate) fn purge_eagerly(&self, is_eager: bool) {
        self.tail.lock().purges_eagerly = is_eager;
    }

    /// The index up to which all members have the log, as far as this node knows.
    pub(crate) fn replicated_to_all(&self) -> u64 {
        self.tail.lock().everywhere
    }

    /// Records that all members have the entries up to `index`.
    pub(crate) fn set_replicated_to_all(&self, index: u64) {
        let mut tail = self.tail.lock();
        tail.everywhere = tail.everywhere.max(index);
    }

    /// Records the first index that any responsive member lacks.
    pub(crate) fn set_lacking(&self, first: Option<u64>) {
        self.tail.lock().lacking = first;
    }

    /// Releases the entries up to `upto` for purging, even if a replica lacks them.
    pub(crate) fn give_up(&self, upto: u64) {
        self.given_up.send_if_modified(|known| {
            let is_more = upto > *known;
            *known = upto.max(*known);
            is_more
        });
    }

    /// Watches the index up to which the log is no longer retained for any replica.
    pub(crate) fn given_up(&self) -> watch::Receiver<u64> {
        self.given_up.subscribe()
    }

    /// Records the applied index, so that entries up to it can be evicted from memory.
    pub(crate) fn set_applied(&self, index: u64) {
        let mut tail = self.tail.lock();
        tail.applied = tail.applied.max(index);
        tail.evict();
    }

    /// Reads the entries of `range` that the log has. With a byte limit it may return only a
    /// prefix, but at least one entry.
    pub(crate) async fn read(
        &self,
        range: Range<u64>,
        limit_bytes: Option<usize>,
    ) -> Result<Vec<LogEntry>, StoreError> {
        let limit = limit_bytes.unwrap_or(usize::MAX);
        for _ in 0..READ_TRIES {
            let (on_disk, in_memory) = self.tail.lock().read(range.clone(), limit);
            if on_disk.is_empty() {
                return Ok(in_memory);
            }
            let (group, expected) = (self.group, on_disk.end);
            let found = self.reader.read(move |db| read(db, group, on_disk, limit)).await?;
            let size: usize = found.iter().map(LogEntry::size_bytes).sum();
            if size >= limit {
                return Ok(found);
            }
            if found.last().is_some_and(|last| last.id.index + 1 == expected) {
                return Ok(join(found, size, in_memory, limit));
            }
            // The log was purged or truncated between the two reads; try again.
        }
        Err(StoreError::Damaged(format!("the log of {} has a hole in {range:?}", self.group)))
    }
}

/// Adds entries from memory to those from the database, up to the limit.
fn join(
    mut entries: Vec<LogEntry>,
    mut size: usize,
    in_memory: Vec<LogEntry>,
    limit: usize,
) -> Vec<LogEntry> {
    for entry in in_memory {
        if size >= limit {
            break;
        }
        size += entry.size_bytes();
        entries.push(entry);
    }
    entries
}

impl Tail {
    /// Appends entries to the tail and returns the index of the last one, if there are any.
    fn push(&mut self, entries: &[LogEntry]) -> Result<Option<u64>, StoreError> {
        for entry in entries {
            if let Some(last) = self.extent.last
                && entry.id.index != last.index + 1
            {
                let what = format!("entry {:?} appended after {last:?}", entry.id);
                return Err(StoreError::Damaged(what));
            }
            if self.extent.last == self.extent.purged {
                self.first = entry.id.index;
            }
            self.extent.last = Some(entry.id);
            self.highest = self.highest.max(entry.id.index);
            self.changes += 1;
            self.bytes += entry.size_bytes();
            self.size.add(entry.id.index, entry.size_bytes() as u64);
            self.entries.push_back(entry.clone());
        }
        Ok(entries.last().map(|e| e.id.index))
    }

    fn set_durable(&mut self, index: u64) {
        self.durable = self.durable.max(index);
        self.evict();
    }

    fn evict(&mut self) {
        while let Some(front) = self.entries.front().map(|e| e.id.index) {
            let shares = if front <= self.applied { 1 } else { SHARES_MAX };
            let full = self.bytes > self.limit_bytes.saturating_mul(shares);
            if !full || front > self.durable {
                return;
            }
            self.pop_front();
        }
    }

    fn pop_front(&mut self) {
        if let Some(entry) = self.entries.pop_front() {
            self.bytes -= entry.size_bytes();
        }
    }

    /// Removes the entries from `from` on, and returns the indexes whose bodies are to be deleted.
    fn truncate(&mut self, from: u64, last: Option<LogId>) -> Range<u64> {
        let end = self.extent.last.map_or(0, |l| l.index + 1);
        while self.entries.back().is_some_and(|e| e.id.index >= from) {
            if let Some(entry) = self.entries.pop_back() {
                self.bytes -= entry.size_bytes();
            }
        }
        if self.extent.last.is_some_and(|l| l.index >= from) {
            self.extent.last = last.or(self.extent.purged);
        }
        from.max(self.spared_below)..end
    }

    fn purge(&mut self, upto: LogId) {
        while self.entries.front().is_some_and(|e| e.id.index <= upto.index) {
            self.pop_front();
        }
        self.extent.purged = self.extent.purged.max(Some(upto));
        self.first = self.first.max(upto.index + 1);
        self.size.purge(upto.index);
        self.retention.purge(upto.index);
        if self.extent.last.is_none_or(|l| l.index <= upto.index) {
            self.size = LogSize::default();
        }
        if self.extent.last.is_none_or(|l| l.index < upto.index) {
            self.extent.last = Some(upto);
            self.durable = self.durable.max(upto.index);
        }
    }

    fn purgeable(&self, limit_bytes: u64) -> Option<u64> {
        let is_worthwhile = self.purges_eagerly || self.size.total() >= MIN_PURGE_BYTES;
        let known = is_worthwhile.then_some(self.everywhere);
        // A member that is receiving a snapshot needs the entries after it, however long it takes.
        let expired = self.expired.filter(|_| self.lacking.is_none_or(|index| index >= self.first));
        let upto = known.max(self.beyond(limit_bytes)).max(expired)?.min(self.applied);
        (upto >= self.first).then_some(upto)
    }

    /// The index up to which the log must be purged to fit into `limit_bytes`. Entries that a
    /// responsive member lacks are kept longer: the log keeps growing while a snapshot is sent, and
    /// without those entries the member would need one snapshot after another.
    fn beyond(&self, limit_bytes: u64) -> Option<u64> {
        let upto = self.size.beyond(limit_bytes)?;
        let Some(lacking) = self.lacking else { return Some(upto) };
        let most = self.size.beyond(limit_bytes.saturating_mul(CATCH_UP_SHARES));
        lacking.checked_sub(1).map(|last| last.min(upto)).max(most)
    }

    /// Splits a read into the range that must come from the database and the following entries from
    /// memory.
    fn read(&self, range: Range<u64>, limit_bytes: usize) -> (Range<u64>, Vec<LogEntry>) {
        let end = self.extent.last.map_or(0, |l| l.index + 1);
        let (start, end) = (range.start.max(self.first), range.end.min(end));
        if start >= end {
            return (0..0, Vec::new());
        }
        let memory = self.entries.front().map_or(end, |e| e.id.index);
        let on_disk = start..memory.min(end);
        let skip = usize::try_from(start.saturating_sub(memory)).unwrap_or(usize::MAX);
        let (mut size, mut entries) = (0, Vec::new());
        for entry in self.entries.iter().skip(skip) {
            if entry.id.index >= end || size >= limit_bytes {
                break;
            }
            size += entry.size_bytes();
            entries.push(entry.clone());
        }
        (if on_disk.is_empty() { 0..0 } else { on_disk }, entries)
    }
}

// Log operations for recovery: rejoining after data loss, and coordination with snapshots and body
// repairs that write alongside the log.

impl GroupLog {
    /// Marks the replica as rejoining, because its store replaces a lost one. Does nothing if the
    /// log has a vote, since the replica has then rejoined already.
    pub(crate) fn begin_rejoining(&self) {
        let mut tail = self.tail.lock();
        tail.is_rejoining = tail.vote.is_none();
    }

    /// True while the replica is rejoining after data loss, and must not take part in its group.
    pub(crate) fn is_rejoining(&self) -> bool {
        self.tail.lock().is_rejoining
    }

    /// Lets the replica take part again. To be called once Raft runs with the new vote.
    pub(crate) fn end_rejoining(&self) {
        self.tail.lock().is_rejoining = false;
    }

    /// Records that this node may have acknowledged entries up to `floor`, and optionally a vote.
    /// The floor takes effect immediately, and is on stable storage when the call completes.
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

    /// Deletes the bodies beyond the log and the `applied` index, which an unfinished snapshot has
    /// left. This function blocks.
    pub(crate) fn discard_bodies(&self, applied: u64) -> Result<(), StoreError> {
        let (tx, rx) = std::sync::mpsc::channel();
        let done = Box::new(move |result| drop(tx.send(result)));
        // Queue the write under the lock, so that it precedes that of any later entry.
        let tail = self.tail.lock();
        let from = tail.highest.max(applied) + 1;
        self.committer.send(self.group, Write::Truncate { from, bodies: from..u64::MAX }, done);
        drop(tail);
        rx.recv().unwrap_or(Err(StoreError::Closed))
    }

    /// Keeps the log from being truncated.
    pub(crate) async fn pin(&self) -> RwLockReadGuard<'_, ()> {
        self.truncating.read().await
    }

    /// Makes later truncations leave the bodies below `index`; 0 ends that. Such a body is swept
    /// when the log is purged up to its index.
    pub(crate) fn spare_bodies_below(&self, index: u64) {
        self.tail.lock().spared_below = index;
    }

    /// The keys that the log uses now.
    pub(crate) fn footprint(&self) -> Footprint {
        let tail = self.tail.lock();
        // While a truncation is being written, `durable` still includes its entries.
        let stored = tail.durable.min(tail.extent.last.map_or(0, |last| last.index));
        Footprint { stored, highest: tail.highest, changes: tail.changes }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::db::testing::entry;

    /// A state machine that waits for disk space must not cause the whole log to be held in memory.
    #[test]
    fn a_lagging_state_machine_does_not_keep_the_log_in_memory() {
        let one = entry(1, 1, "", &["0123456789"]).size_bytes();
        let mut tail = Tail { limit_bytes: 2 * one, ..Tail::default() };
        let first = |tail: &Tail| tail.entries.front().map(|e| e.id.index);
        for index in 1..=20 {
            tail.push(&[entry(1, index, "", &["0123456789"])]).unwrap();
        }
        tail.evict();
        assert_eq!(first(&tail), Some(1), "not on stable storage");
        tail.set_durable(20);
        assert_eq!(first(&tail), Some(13), "not applied, but too many");
        tail.applied = 20;
        tail.evict();
        assert_eq!(first(&tail), Some(19));
    }

    /// With a long queue, more mail can arrive during a snapshot transfer than the log normally
    /// retains. If these entries were purged, the replica would need one snapshot after another.
    #[test]
    fn entries_appended_during_a_snapshot_are_retained_for_the_replica() {
        let one = entry(1, 1, "", &[]).size_bytes() as u64;
        let mut tail = Tail { applied: 1600, ..Tail::default() };
        for index in 1..=1600 {
            tail.push(&[entry(1, index, "", &[])]).unwrap();
        }
        for (limit, lacking, expected) in [
            (100, None, Some(1504)),
            (100, Some(1590), Some(1504)),
            (100, Some(1201), Some(1200)),
            // The replica has nothing yet, and the amount retained for it is bounded.
            (100, Some(0), Some(800)),
            (300, Some(0), None),
            // The disk is full.
            (0, Some(0), Some(1584)),
        ] {
            tail.lacking = lacking;
            assert_eq!(tail.purgeable(limit * one), expected, "{limit} {lacking:?}");
        }
    }

    #[test]
    fn expired_entries_stay_only_for_a_member_that_waits_for_a_snapshot() {
        let mut tail = Tail { applied: 20, expired: Some(15), ..Tail::default() };
        for index in 10..=20 {
            tail.push(&[entry(1, index, "", &[])]).unwrap();
        }
        for (lacking, expected) in [(None, Some(15)), (Some(10), Some(15)), (Some(9), None)] {
            tail.lacking = lacking;
            assert_eq!(tail.purgeable(1 << 30), expected, "{lacking:?}");
        }
    }
}
