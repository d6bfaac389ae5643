//! The RocksDB wrapper: column families, and typed access to rows.

pub(crate) mod blob_gc;
mod bodies;
mod flush;
mod open;
mod options;
mod page_cache;
mod purges;
#[cfg(test)]
mod recovery_tests;
mod replay;
pub(crate) mod salvage;
mod space;
pub(crate) mod verify;

use std::fs::{File, TryLockError};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use convoy_base::counters;
use convoy_base::id::GroupId;
use convoy_base::resources::scaled;
use convoy_base::serial::{Mutex, Part};
use convoy_state::damage::{DamageLog, FileKind};
use convoy_state::machine::{BodyPart, Row, Table};
use prost::Message;
use rocksdb::{
    Cache, ColumnFamily, DB, FlushOptions, IteratorMode, ReadOptions, WriteBatch, WriteOptions,
};

use super::ballast::Ballast;
use super::captures::Captures;
use super::envelopes::EnvelopeCache;
use super::headroom::Headroom;
use super::integrity::finding::{DAMAGED, Finding};
use super::integrity::watermark::Watermark;
use super::suspects::Suspects;
use super::view_threads::ViewThreads;
use super::write_back::WriteBackCaches;
use super::write_timer::WriteTimer;
use super::{StoreError, keys};

/// A column family.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Family {
    /// Raft metadata: votes, log positions and epochs.
    Meta,
    /// Records of the logs, without bodies.
    Log,
    /// Message bodies, keyed by the log entry that carried them.
    Body,
    /// A table of the state machines.
    Table(Table),
}

impl Family {
    const ALL: [Self; 9] = [
        Self::Meta,
        Self::Log,
        Self::Body,
        Self::Table(Table::State),
        Self::Table(Table::Message),
        Self::Table(Table::Recipient),
        Self::Table(Table::Due),
        Self::Table(Table::Outbox),
        Self::Table(Table::Token),
    ];

    const fn name(self) -> &'static str {
        match self {
            Self::Meta => "raft_meta",
            Self::Log => "raft_log",
            Self::Body => "body",
            Self::Table(Table::State) => "state",
            Self::Table(Table::Message) => "message",
            Self::Table(Table::Recipient) => "recipient",
            Self::Table(Table::Due) => "due",
            Self::Table(Table::Outbox) => "outbox",
            Self::Table(Table::Token) => "token",
        }
    }
}

/// The memory, disk and file descriptor budgets of the database.
#[derive(Clone, Copy, Debug)]
pub struct Sizes {
    /// The size of a write buffer (memtable) for bodies; there are up to four such buffers. A body
    /// whose message is finished and whose log entry is purged before the buffer fills up is
    /// written only to the write-ahead log, never to a blob file.
    pub body_buffer_bytes: usize,
    /// The size of a write buffer (memtable) for log records; there are up to two.
    pub log_buffer_bytes: usize,
    /// The size of the block cache.
    pub cache_bytes: usize,
    /// The size of the most recent entries of each log that are kept in memory.
    pub tail_bytes: usize,
    /// The disk space that the applied entries of all logs may use, including their bodies. Applied
    /// entries are kept so that a member that was down briefly needs no snapshot. The limit may be
    /// exceeded while a member catches up.
    pub log_bytes: u64,
    /// File descriptors that RocksDB may keep open for table and blob files; -1 sets no limit.
    pub max_open_files: i32,
}

impl Default for Sizes {
    fn default() -> Self {
        Self {
            body_buffer_bytes: scaled(96 << 20),
            log_buffer_bytes: scaled(48 << 20),
            cache_bytes: scaled(48 << 20),
            tail_bytes: scaled(8 << 20),
            log_bytes: 2 << 30,
            max_open_files: -1,
        }
    }
}

/// The open database. Every method but `may_exist` blocks.
pub struct Database {
    db: DB,
    /// Reused for point lookups, because creating the options takes longer than many lookups do.
    read_options: ReadOptions,
    /// The body write buffer is flushed at the next log purge once it reaches this size. With a
    /// lower threshold, a larger share of its bodies would still be needed and would have to be
    /// written. With a higher threshold, this buffer and the next would take most of a node's
    /// memory.
    body_flush_bytes: u64,
    /// Held while blob garbage collection is enabled, so that compactions move bodies out of old
    /// files.
    collecting: Mutex<()>,
    /// Whether deleted mail is waiting for a compaction.
    has_garbage: AtomicBool,
    /// Whether the table files of the meta or the accounting group may hold an erased address.
    has_erased: AtomicBool,
    written_bytes: AtomicU64,
    ballast: Mutex<Ballast>,
    /// The room for replicated entries and snapshots.
    pub(crate) headroom: Arc<Headroom>,
    /// The timing of the committer's writes.
    pub(crate) write_timer: Arc<WriteTimer>,
    /// Pending requests to snapshot a state at a given log entry.
    pub(crate) captures: Captures,
    /// The threads of snapshots and audits.
    pub(crate) view_threads: ViewThreads,
    /// The write-back caches, which hold the groups' applied but unwritten changes.
    pub(crate) recents: WriteBackCaches,
    /// The envelopes of messages with many recipients.
    pub(crate) envelopes: EnvelopeCache,
    /// Bodies that could not be read.
    pub(crate) suspects: Arc<Suspects>,
    /// Where damage is reported.
    pub(crate) damage: DamageLog,
    watermark: Watermark,
    /// The block cache, and its capacity.
    cache: (Cache, usize),
    /// The handle that holds the lock on the store's directory. The lock is released after the
    /// database is closed.
    _lock: File,
}

impl Database {
    /// The directory of the database.
    pub(crate) fn dir(&self) -> &Path {
        self.db.path()
    }

    /// For `map_err` on calls of RocksDB; records the damage that an error reports.
    fn failed(&self, context: &'static str) -> impl FnOnce(rocksdb::Error) -> StoreError {
        move |error| failure(self.dir(), &self.damage, context, error)
    }

    fn family(&self, family: Family) -> &ColumnFamily {
        self.db.cf_handle(family.name()).expect("all families were opened")
    }

    /// Reads one row.
    pub(crate) fn get(&self, family: Family, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        let found = self.db.get_cf_opt(self.family(family), key, &self.read_options);
        found.map_err(self.failed("reading"))
    }

    /// Returns false if a row certainly does not exist. This method reads only memory, so it may
    /// be called on any thread.
    pub(crate) fn may_exist(&self, family: Family, key: &[u8]) -> bool {
        self.db.key_may_exist_cf_opt(self.family(family), key, &self.read_options)
    }

    /// Reads one row and decodes it as a protobuf message.
    pub(crate) fn message<M: Message + Default>(
        &self,
        family: Family,
        key: &[u8],
    ) -> Result<Option<M>, StoreError> {
        match self.get(family, key)? {
            Some(value) => decode(&value).map(Some),
            None => Ok(None),
        }
    }

    /// Reads a numeric metadata value of a group.
    pub(crate) fn number(
        &self,
        group: GroupId,
        kind: keys::Meta,
    ) -> Result<Option<u64>, StoreError> {
        let Some(value) = self.get(Family::Meta, &keys::meta(group, kind))? else {
            return Ok(None);
        };
        let value: [u8; 8] = value
            .try_into()
            .map_err(|_| StoreError::Damaged(format!("{kind:?} of {group} is not a number")))?;
        Ok(Some(u64::from_be_bytes(value)))
    }

    /// The epoch of a group's state.
    pub(crate) fn epoch(&self, group: GroupId) -> Result<u16, StoreError> {
        let epoch = self.number(group, keys::Meta::Epoch)?.unwrap_or(0);
        u16::try_from(epoch).map_err(|_| StoreError::Damaged(format!("epoch of {group}")))
    }

    /// Rows with `from <= key < to` in order of their keys, at most `limit`.
    pub(crate) fn scan(
        &self,
        family: Family,
        from: &[u8],
        to: &[u8],
        limit: usize,
    ) -> Result<Vec<Row>, StoreError> {
        let mut rows = Vec::new();
        self.each(family, from, to, |key, value| {
            if rows.len() < limit {
                rows.push(Row { key: key.to_vec(), value: value.to_vec() });
            }
            rows.len() < limit
        })?;
        Ok(rows)
    }

    /// Calls `visit` for the rows with `from <= key < to` in order, until it returns false.
    pub(crate) fn each(
        &self,
        family: Family,
        from: &[u8],
        to: &[u8],
        mut visit: impl FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), StoreError> {
        if from >= to {
            return Ok(());
        }
        let mut options = ReadOptions::default();
        options.set_iterate_upper_bound(to.to_vec());
        let mut rows = self.db.raw_iterator_cf_opt(self.family(family), options);
        rows.seek(from);
        while let Some((key, value)) = rows.item() {
            if !visit(key, value) {
                return Ok(());
            }
            rows.next();
        }
        rows.status().map_err(self.failed("scanning"))
    }

    /// The last row with `from <= key < to`.
    pub(crate) fn last(
        &self,
        family: Family,
        from: &[u8],
        to: &[u8],
    ) -> Result<Option<Row>, StoreError> {
        let mut options = ReadOptions::default();
        options.set_iterate_lower_bound(from.to_vec());
        options.set_iterate_upper_bound(to.to_vec());
        let mut rows = self.db.iterator_cf_opt(self.family(family), options, IteratorMode::End);
        match rows.next() {
            Some(row) => {
                let (key, value) = row.map_err(self.failed("scanning"))?;
                Ok(Some(Row { key: key.into_vec(), value: value.into_vec() }))
            }
            None => Ok(None),
        }
    }

    /// Writes a batch. With `sync`, the batch is on stable storage afterwards. So is every earlier
    /// write, because all writes share one write-ahead log.
    pub(crate) fn write(&self, batch: Batch<'_>, sync: bool) -> Result<(), StoreError> {
        let options = WriteOptions::default();
        self.written_bytes.fetch_add(batch.size_bytes() as u64, Ordering::Relaxed);
        // RocksDB writes one group of batches at a time.
        let step = Part::lock("store writes").frequent().step();
        self.db.write_opt(batch.batch, &options).map_err(self.failed("writing"))?;
        drop(step);
        // Sync separately: a write with the `sync` option would block all other writers until the
        // disk responds, including the appliers of entries that are already synced.
        if sync { self.sync() } else { Ok(()) }
    }

    /// Puts all writes that have returned on stable storage.
    pub(crate) fn sync(&self) -> Result<(), StoreError> {
        let written = self.db.latest_sequence_number();
        counters::LOG_SYNCS.add(1);
        self.db.flush_wal(true).map_err(self.failed("syncing"))?;
        self.watermark.advance(written).map_err(StoreError::file(self.dir()))
    }

    /// An empty batch.
    pub(crate) fn batch(&self) -> Batch<'_> {
        Batch { database: self, batch: WriteBatch::default() }
    }

    /// An empty batch with the given capacity, so that it does not have to grow.
    pub(crate) fn batch_of(&self, size_bytes: usize) -> Batch<'_> {
        Batch { database: self, batch: WriteBatch::with_capacity_bytes(size_bytes) }
    }

    /// A consistent view of all families.
    pub(crate) fn snapshot(&self) -> DbSnapshot<'_> {
        DbSnapshot { database: self, snapshot: self.db.snapshot() }
    }

    /// Whether the body write buffer is large enough to be flushed, and RocksDB would accept that.
    pub(crate) fn should_flush_bodies(&self) -> Result<bool, StoreError> {
        let size_bytes = self.sum(&[Family::Body], "rocksdb.cur-size-active-mem-table")?;
        Ok(size_bytes >= self.body_flush_bytes && !self.stalled())
    }

    /// Switches to a new body write buffer; the live bodies in the old one are flushed in the
    /// background.
    pub(crate) fn flush_bodies(&self) -> Result<(), StoreError> {
        let mut options = FlushOptions::default();
        options.set_wait(false);
        let begun = self.db.flush_cf_opt(self.family(Family::Body), &options);
        begun.map_err(self.failed("flushing a write buffer"))
    }

    fn write_buffers(&self) -> Result<(), StoreError> {
        Family::ALL.into_iter().try_for_each(|family| {
            let flushed = self.db.flush_cf(self.family(family));
            flushed.map_err(self.failed("flushing the write buffers"))
        })
    }

    /// True when the database delays or refuses writes because compaction is behind.
    pub(crate) fn stalled(&self) -> bool {
        let property =
            |name: &str| self.db.property_int_value(name).ok().flatten().unwrap_or_default() != 0;
        property("rocksdb.is-write-stopped") || property("rocksdb.actual-delayed-write-rate")
    }
}

/// Changes that are written together.
pub(crate) struct Batch<'a> {
    database: &'a Database,
    batch: WriteBatch,
}

impl Batch<'_> {
    /// The number of bytes that the batch adds to the write-ahead log.
    pub(crate) fn size_bytes(&self) -> usize {
        self.batch.size_in_bytes()
    }

    pub(crate) fn put(&mut self, family: Family, key: &[u8], value: &[u8]) {
        self.batch.put_cf(self.database.family(family), key, value);
    }

    pub(crate) fn put_number(&mut self, group: GroupId, kind: keys::Meta, value: u64) {
        self.put(Family::Meta, &keys::meta(group, kind), &value.to_be_bytes());
    }

    pub(crate) fn delete(&mut self, family: Family, key: &[u8]) {
        self.batch.delete_cf(self.database.family(family), key);
    }

    /// Removes rows with `from <= key < to`.
    pub(crate) fn delete_range(&mut self, family: Family, from: &[u8], to: &[u8]) {
        if from < to {
            self.batch.delete_range_cf(self.database.family(family), from, to);
        }
    }

    /// Removes the whole state of a group in `epoch`.
    pub(crate) fn delete_state(&mut self, group: GroupId, epoch: u16) {
        let (from, to) = (keys::state(group, epoch), keys::state_end(group, epoch));
        for table in Table::ALL {
            self.delete_range(Family::Table(table), &from, &to);
        }
        self.delete(Family::Meta, &keys::meta(group, keys::Meta::Applied(epoch)));
    }

    /// Removes the whole log of a group, with all bodies.
    pub(crate) fn delete_log(&mut self, group: GroupId) {
        let (from, to) = (group.0.to_be_bytes(), keys::group_end(group));
        self.delete_range(Family::Log, &from, &to);
        self.delete_range(Family::Body, &from, &to);
        self.delete(Family::Meta, &keys::meta(group, keys::Meta::Purged));
    }
}

/// A consistent point-in-time view of the database (a RocksDB snapshot).
pub(crate) struct DbSnapshot<'a> {
    database: &'a Database,
    snapshot: rocksdb::Snapshot<'a>,
}

impl DbSnapshot<'_> {
    pub(crate) fn get(&self, family: Family, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.snapshot
            .get_cf(self.database.family(family), key)
            .map_err(self.database.failed("reading a snapshot"))
    }

    /// The bytes of a part of a body; `None` if it is absent or its blob file is damaged.
    pub(crate) fn body(
        &self,
        group: GroupId,
        part: BodyPart,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        let family = self.database.family(Family::Body);
        self.database.unless_damaged(self.snapshot.get_cf(family, keys::body(group, part)))
    }

    /// The database's registry of possibly damaged bodies.
    pub(crate) fn suspects(&self) -> &Suspects {
        &self.database.suspects
    }

    /// Rows with `from <= key < to`: at most `limit` of them, with a total size that may exceed
    /// `bytes` only slightly.
    pub(crate) fn scan(
        &self,
        family: Family,
        from: &[u8],
        to: &[u8],
        limit: usize,
        bytes: usize,
    ) -> Result<Vec<Row>, StoreError> {
        let (mut rows, mut size) = (Vec::new(), 0);
        self.each(family, from, to, |key, value| {
            let has_room = rows.len() < limit && size < bytes;
            if has_room {
                size += key.len() + value.len();
                rows.push(Row { key: key.to_vec(), value: value.to_vec() });
            }
            has_room
        })?;
        Ok(rows)
    }

    /// Like [`Database::each`].
    pub(crate) fn each(
        &self,
        family: Family,
        from: &[u8],
        to: &[u8],
        mut visit: impl FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), StoreError> {
        let mut options = ReadOptions::default();
        options.set_iterate_upper_bound(to.to_vec());
        let mut rows = self.snapshot.raw_iterator_cf_opt(self.database.family(family), options);
        rows.seek(from);
        while rows.item().is_some_and(|(key, value)| visit(key, value)) {
            rows.next();
        }
        rows.status().map_err(self.database.failed("scanning a snapshot"))
    }
}

/// Decodes a row.
pub(crate) fn decode<M: Message + Default>(value: &[u8]) -> Result<M, StoreError> {
    M::decode(value)
        .map_err(|e| StoreError::Damaged(format!("{} in a row: {e}", std::any::type_name::<M>())))
}

/// Takes the lock of a store's directory; [`StoreError::Busy`] if another process has it.
pub(crate) fn lock(dir: &Path) -> Result<File, StoreError> {
    let directory = File::open(dir).map_err(StoreError::file(dir))?;
    match directory.try_lock() {
        Ok(()) => Ok(directory),
        Err(TryLockError::WouldBlock) => Err(StoreError::Busy),
        Err(TryLockError::Error(error)) => Err(StoreError::file(dir)(error)),
    }
}

/// Records damage with which the store cannot run, and returns the error for it.
fn mark_damaged(dir: &Path, damage: &DamageLog, finding: &Finding) -> StoreError {
    damage.found(finding.kind, &finding.path, &finding.problem);
    // Keep an existing `DAMAGED` marker file, unless it only records a damaged blob file, which is
    // less serious.
    let is_first = Finding::read(dir, DAMAGED).is_none_or(|known| known.kind == FileKind::Blob);
    if is_first && let Err(error) = finding.write(dir, DAMAGED) {
        tracing::error!("cannot write {}: {error}", dir.join(DAMAGED).display());
    }
    StoreError::Damaged(finding.to_string())
}

/// Converts an error of RocksDB, and records the damage that it reports.
fn failure(
    dir: &Path,
    damage: &DamageLog,
    context: &'static str,
    error: rocksdb::Error,
) -> StoreError {
    match Finding::of(dir, &error) {
        Some(finding) => mark_damaged(dir, damage, &finding),
        None => StoreError::database(context)(error),
    }
}
