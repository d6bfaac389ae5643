//! The database: column families, and typed access to rows.

mod blob_gc;
mod bodies;
mod open;
mod options;
mod page_cache;
pub(crate) mod salvage;
pub(crate) mod verify;

use std::fs::File;
use std::path::Path;
use std::sync::Arc;

use convoy_base::id::GroupId;
use convoy_state::damage::DamageLog;
use convoy_state::machine::{BodyPart, Row, Table};
use parking_lot::Mutex;
use prost::Message;
use rocksdb::{
    Cache, ColumnFamily, DB, Direction, FlushOptions, IteratorMode, ReadOptions, WriteBatch,
    WriteOptions,
};

pub(crate) use self::open::lock;
use super::captures::Captures;
use super::integrity::watermark::Watermark;
use super::suspects::Suspects;
use super::write_back::Recents;
use super::{StoreError, keys};

/// A column family.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Family {
    /// Votes, positions, epochs.
    Meta,
    /// Records of the logs, without bodies.
    Log,
    /// Bodies, by the log entry that brought them.
    Body,
    /// A table of the machines.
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

/// Memory that the database may use.
#[derive(Clone, Copy, Debug)]
pub struct Sizes {
    /// Buffer of new bodies; there are up to four. Bodies that are gone before it is full, from the log
    /// too, are never written a second time.
    pub body_buffer_bytes: usize,
    /// Buffer of new log records; there are up to two.
    pub log_buffer_bytes: usize,
    /// Cache of blocks read.
    pub cache_bytes: usize,
    /// Entries of each log that are kept in memory.
    pub tail_bytes: usize,
    /// Disk that applied entries of all logs may take, bodies included. They are kept so that a
    /// member that was away for a while needs no snapshot. While one catches up they may take more.
    pub log_bytes: u64,
    /// File descriptors that RocksDB may keep open for table and blob files; -1 sets no limit.
    pub max_open_files: i32,
}

impl Default for Sizes {
    fn default() -> Self {
        Self {
            body_buffer_bytes: 96 << 20,
            log_buffer_bytes: 48 << 20,
            cache_bytes: 48 << 20,
            tail_bytes: 8 << 20,
            log_bytes: 2 << 30,
            max_open_files: -1,
        }
    }
}

/// The open database. Every method blocks.
pub struct Database {
    db: DB,
    /// For single rows: making options takes longer than many a look-up.
    reading: ReadOptions,
    /// A buffer of bodies with so many bytes ends at the next purge of the logs. With less, more of it would
    /// be needed still; with more, it and the next one would be most of a node's memory.
    turn_bytes: u64,
    /// Do compactions move bodies out of old files?
    collects: Mutex<bool>,
    /// Who wants to see a state at a certain entry.
    pub(crate) captures: Captures,
    /// What of the groups' states is not written yet.
    pub(crate) recents: Recents,
    /// Bodies that could not be read.
    pub(crate) suspects: Arc<Suspects>,
    /// Where damage is reported.
    pub(crate) damage: DamageLog,
    watermark: Watermark,
    /// The block cache, and its capacity.
    cache: (Cache, usize),
    /// The locked directory; released after the database is closed.
    _lock: File,
}

impl Database {
    /// Its directory.
    pub(crate) fn dir(&self) -> &Path {
        self.db.path()
    }

    /// For `map_err` on calls of RocksDB; records the damage that an error reports.
    fn failed(&self, context: &'static str) -> impl FnOnce(rocksdb::Error) -> StoreError {
        move |error| open::failure(self.dir(), &self.damage, context, error)
    }

    fn family(&self, family: Family) -> &ColumnFamily {
        self.db.cf_handle(family.name()).expect("all families were opened")
    }

    /// One row.
    pub(crate) fn get(&self, family: Family, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        let found = self.db.get_cf_opt(self.family(family), key, &self.reading);
        found.map_err(self.failed("reading"))
    }

    /// One row, decoded.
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

    /// A number kept about a group.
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

    /// Calls `visit` for rows with `from <= key < to` in order, until it says no.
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

    /// Writes a batch. With `sync` it is on stable storage afterwards, and with it all that was
    /// written before: there is one write-ahead log.
    pub(crate) fn write(&self, batch: Batch<'_>, sync: bool) -> Result<(), StoreError> {
        let options = WriteOptions::default();
        self.db.write_opt(batch.batch, &options).map_err(self.failed("writing"))?;
        if sync {
            let written = self.db.latest_sequence_number();
            // A write with the option `sync` would hold up all other writers until the disk has
            // answered, and with them the states that apply what was synced before.
            self.db.flush_wal(true).map_err(self.failed("syncing"))?;
            self.watermark.advance(written).map_err(StoreError::file(self.dir()))?;
        }
        Ok(())
    }

    /// An empty batch.
    pub(crate) fn batch(&self) -> Batch<'_> {
        Batch { database: self, batch: WriteBatch::default() }
    }

    /// An empty batch with room for so many bytes, so that it does not have to grow.
    pub(crate) fn batch_of(&self, size_bytes: usize) -> Batch<'_> {
        Batch { database: self, batch: WriteBatch::with_capacity_bytes(size_bytes) }
    }

    /// Writes the whole state of a partition, so that a view of the database has all that is applied.
    /// Other machines may have files that are to be settled before: that is for the applier.
    pub(crate) fn write_out(&self, group: GroupId) -> Result<(), StoreError> {
        assert!(group.is_partition(), "the state of {group} is written by its applier alone");
        self.recents.of(group).map_or(Ok(()), |recent| recent.write_out(self))
    }

    /// A consistent view of all families.
    pub(crate) fn snapshot(&self) -> Frozen<'_> {
        Frozen { database: self, snapshot: self.db.snapshot() }
    }

    /// Bytes of buffers that are not in table files yet. Writing them out takes as much room on
    /// the disk, until the log that holds them too is removed.
    pub(crate) fn unwritten_bytes(&self) -> u64 {
        let size = |family: Family| {
            let property = "rocksdb.cur-size-all-mem-tables";
            self.db.property_int_value_cf(self.family(family), property).ok().flatten()
        };
        Family::ALL.iter().filter_map(|family| size(*family)).sum()
    }

    /// Is it time for another buffer of bodies?
    pub(crate) fn wants_turn(&self) -> Result<bool, StoreError> {
        Ok(self.of_bodies("rocksdb.cur-size-active-mem-table")? >= self.turn_bytes)
    }

    /// Begins another buffer of bodies. What is needed of the last one is written in the background.
    pub(crate) fn turn(&self) -> Result<(), StoreError> {
        let mut options = FlushOptions::default();
        options.set_wait(false);
        let begun = self.db.flush_cf_opt(self.family(Family::Body), &options);
        begun.map_err(self.failed("writing a buffer out"))
    }

    fn write_buffers(&self) -> Result<(), StoreError> {
        Family::ALL.into_iter().try_for_each(|family| {
            let flushed = self.db.flush_cf(self.family(family));
            flushed.map_err(self.failed("writing buffers out"))
        })
    }

    /// Gives room on the disk back: writes the buffers out, so that the write-ahead log can go,
    /// and drops the files of bodies that nobody needs. Bytes that are needed are moved only if the
    /// last [look](Self::look_at_garbage) has found room for that.
    pub(crate) fn reclaim(&self) -> Result<(), StoreError> {
        self.write_buffers()?;
        self.db.compact_range_cf(self.family(Family::Body), None::<&[u8]>, None::<&[u8]>);
        Ok(())
    }

    /// Gives the room on the disk back that removed rows of a group take.
    pub(crate) fn reclaim_group(&self, group: GroupId) -> Result<(), StoreError> {
        let (from, to) = (group.0.to_be_bytes(), keys::group_end(group));
        for family in Family::ALL.into_iter().filter(|family| *family != Family::Meta) {
            let handle = self.family(family);
            self.db.flush_cf(handle).map_err(self.failed("writing buffers out"))?;
            self.db.compact_range_cf(handle, Some(from), Some(to));
        }
        Ok(())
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
    /// Bytes that it adds to the write-ahead log.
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

/// The database as it was at one moment.
pub(crate) struct Frozen<'a> {
    database: &'a Database,
    snapshot: rocksdb::Snapshot<'a>,
}

impl Frozen<'_> {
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

    /// The suspects of the database.
    pub(crate) fn suspects(&self) -> &Suspects {
        &self.database.suspects
    }

    /// Rows with `from <= key < to`, at most `limit` of them and little more than `bytes`.
    pub(crate) fn scan(
        &self,
        family: Family,
        from: &[u8],
        to: &[u8],
        limit: usize,
        bytes: usize,
    ) -> Result<Vec<Row>, StoreError> {
        let mut options = ReadOptions::default();
        options.set_iterate_upper_bound(to.to_vec());
        let start = IteratorMode::From(from, Direction::Forward);
        let family = self.database.family(family);
        let (mut rows, mut size) = (Vec::new(), 0);
        for row in self.snapshot.iterator_cf_opt(family, options, start) {
            if rows.len() >= limit || size >= bytes {
                break;
            }
            let (key, value) = row.map_err(self.database.failed("scanning a snapshot"))?;
            size += key.len() + value.len();
            rows.push(Row { key: key.into_vec(), value: value.into_vec() });
        }
        Ok(rows)
    }
}

/// Decodes a row.
pub(crate) fn decode<M: Message + Default>(value: &[u8]) -> Result<M, StoreError> {
    M::decode(value)
        .map_err(|e| StoreError::Damaged(format!("{} in a row: {e}", std::any::type_name::<M>())))
}
