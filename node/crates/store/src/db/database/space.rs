//! Measuring the database's disk space, and compacting away its deleted rows.

use std::sync::atomic::Ordering;

use convoy_base::id::GroupId;
use convoy_proto::machine::StoreSpace;
use convoy_state::machine::Table;
use rocksdb::{BottommostLevelCompaction, CompactOptions, Range};

use super::{Database, Family};
use crate::db::reserve::Usage;
use crate::db::{StoreError, integrity, keys};

/// The space for the indexes and footers of new table files, and their records in the manifest.
const FILE_OVERHEAD_BYTES: u64 = 256 << 10;

impl Database {
    /// The families whose rows are deleted when mail is finished. Bodies come first, because they
    /// free the most space.
    pub(crate) const MAIL_FAMILIES: [Family; 6] = [
        Family::Body,
        Family::Log,
        Family::Table(Table::Message),
        Family::Table(Table::Recipient),
        Family::Table(Table::Due),
        Family::Table(Table::Outbox),
    ];

    /// The families in which an erasure changes rows of the meta and accounting groups.
    pub(crate) const ERASED_FAMILIES: [Family; 3] =
        [Family::Table(Table::State), Family::Table(Table::Token), Family::Table(Table::Outbox)];

    /// Measures the disk and the store, and resizes the ballast file to match.
    pub(crate) fn measure(&self) -> Result<Usage, StoreError> {
        let usage = self.usage()?;
        Ok(self.ballast.lock().adjust(self.dir(), usage, self.headroom.promised()))
    }

    /// The disk and the store, without the ballast file.
    pub(super) fn usage(&self) -> Result<Usage, StoreError> {
        // Read the buffers first, so that a flush that ends in between is not missed.
        let unwritten = self.sum(&Family::ALL, "rocksdb.cur-size-all-mem-tables")?;
        let tables = self.table_bytes(&Family::ALL)?;
        Ok(Usage { unwritten, tables, ..Usage::of_disk(self.dir())? })
    }

    /// The size of the table files of these families.
    pub(crate) fn table_bytes(&self, families: &[Family]) -> Result<u64, StoreError> {
        self.sum(families, "rocksdb.live-sst-files-size")
    }

    /// The size of the partitions' outboxes in table files. They grow while accounting is stopped.
    pub(crate) fn outbox_bytes(&self) -> u64 {
        let from = GroupId::partition(0).0.to_be_bytes();
        let (family, ranges) = (Family::Table(Table::Outbox), [Range::new(&from, &[u8::MAX; 4])]);
        self.db.get_approximate_sizes_cf(self.family(family), &ranges).iter().sum()
    }

    /// Estimates the parts of the store, given a measurement of the whole.
    pub(crate) fn parts(&self, usage: &Usage) -> Result<StoreSpace, StoreError> {
        let (from, to) =
            (GroupId::ACCOUNTING.0.to_be_bytes(), keys::group_end(GroupId::ACCOUNTING));
        let of_accounting = |table| -> u64 {
            let (family, ranges) = (Family::Table(table), [Range::new(&from, &to)]);
            self.db.get_approximate_sizes_cf(self.family(family), &ranges).iter().sum()
        };
        let history_bytes = of_accounting(Table::Token) + of_accounting(Table::Outbox);
        let queued = [Table::Message, Table::Recipient, Table::Due].map(Family::Table);
        let mail = self.table_bytes(&queued)? + self.table_bytes(&[Family::Body])?;
        let (log, outbox_bytes) = (self.table_bytes(&[Family::Log])?, self.outbox_bytes());
        let rest = usage.tables.saturating_sub(history_bytes + mail + log + outbox_bytes);
        let blobs = self.blobs()?;
        Ok(StoreSpace {
            mail_bytes: mail + blobs.live + blobs.garbage,
            history_bytes,
            // What the write buffers hold is on the disk only in the WAL.
            log_bytes: log + usage.unwritten,
            outbox_bytes,
            rest_bytes: rest + usage.ballast,
        })
    }

    pub(super) fn sum(&self, families: &[Family], property: &str) -> Result<u64, StoreError> {
        let value = |family: &Family| {
            let value = self.db.property_int_value_cf(self.family(*family), property);
            Ok(value.map_err(StoreError::database("querying sizes"))?.unwrap_or(0))
        };
        families.iter().map(value).sum()
    }

    /// The bytes written since the database was opened. This method reads only memory.
    pub(crate) fn written_bytes(&self) -> u64 {
        self.written_bytes.load(Ordering::Relaxed)
    }

    /// Records that deleted mail is waiting for a compaction.
    pub(crate) fn note_garbage(&self) {
        self.has_garbage.store(true, Ordering::Release);
    }

    /// Whether garbage was noted since the last [`Self::begin_reclaiming`].
    pub(crate) fn has_garbage(&self) -> bool {
        self.has_garbage.load(Ordering::Acquire)
    }

    /// The free space less what a flush writes. This is more than any other write may use, so that
    /// the work that frees space is the last to stop.
    pub(super) fn room_after_flush(&self) -> Result<u64, StoreError> {
        let Usage { free, unwritten, .. } = self.usage()?;
        // Even empty write buffers take some megabytes of memory.
        let logged = integrity::wal_bytes(self.dir()).map_err(StoreError::file(self.dir()))?;
        Ok(free.saturating_sub(unwritten.min(logged) + FILE_OVERHEAD_BYTES))
    }

    /// Flushes the write buffers, so that the WAL is deleted. Returns false if the disk has no room
    /// for that.
    pub(crate) fn empty_wal(&self) -> Result<bool, StoreError> {
        let has_room = self.room_after_flush()? > 0;
        if has_room {
            self.write_buffers()?;
        }
        Ok(has_room)
    }

    /// Prepares for compactions that remove all garbage noted so far. Returns false if the disk has
    /// no room for that.
    pub(crate) fn begin_reclaiming(&self) -> Result<bool, StoreError> {
        self.has_garbage.store(false, Ordering::Release);
        let flushed = self.empty_wal();
        // A compaction keeps the rows that an audit or an outgoing snapshot can still see.
        let views = self.db.property_int_value("rocksdb.num-snapshots");
        if !matches!((&flushed, views), (Ok(true), Ok(Some(0)))) {
            self.note_garbage();
        }
        flushed
    }

    /// Compacts a family, of which at most `live_bytes` remain, if the disk has room for that. The
    /// blob files without a live body are deleted, and no body is copied out of the others.
    pub(crate) fn reclaim(&self, family: Family, live_bytes: u64) -> Result<(), StoreError> {
        if self.table_bytes(&[family])?.min(live_bytes) >= self.room_after_flush()? {
            self.note_garbage();
            return Ok(());
        }
        // The outbox of the accounting group is the event stream, which is not deleted with mail.
        let is_outbox = family == Family::Table(Table::Outbox);
        self.compact(family, is_outbox.then(|| GroupId::partition(0).0.to_be_bytes()));
        Ok(())
    }

    /// Compacts the rows from a group on down to the bottom level, so that no tombstone remains.
    pub(super) fn compact(&self, family: Family, from: Option<[u8; 4]>) {
        let mut options = CompactOptions::default();
        options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
        self.db.compact_range_cf_opt(self.family(family), from, None::<&[u8]>, &options);
    }

    /// Records that erased rows of the meta or the accounting group are waiting for a compaction.
    pub(crate) fn note_erased(&self) {
        self.has_erased.store(true, Ordering::Release);
    }

    /// Whether such rows are waiting.
    pub(crate) fn has_erased(&self) -> bool {
        self.has_erased.load(Ordering::Acquire)
    }

    /// Compacts those rows away. They keep waiting while the disk has no room for that, or an audit
    /// or an outgoing snapshot can still see them.
    pub(crate) fn reclaim_erased(&self) -> Result<(), StoreError> {
        self.has_erased.store(false, Ordering::Release);
        let is_done = self.compact_erased();
        if !matches!(is_done, Ok(true)) {
            self.note_erased();
        }
        is_done.map(drop)
    }

    fn compact_erased(&self) -> Result<bool, StoreError> {
        let views = self.db.property_int_value("rocksdb.num-snapshots");
        if !matches!(views, Ok(Some(0))) || !self.empty_wal()? {
            return Ok(false);
        }
        let mut options = CompactOptions::default();
        options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
        let to = GroupId::partition(0).0.to_be_bytes();
        for family in Self::ERASED_FAMILIES {
            if self.table_bytes(&[family])? >= self.room_after_flush()? {
                return Ok(false);
            }
            self.db.compact_range_cf_opt(self.family(family), None::<&[u8]>, Some(to), &options);
        }
        Ok(true)
    }

    /// Reclaims the disk space of a group's deleted rows.
    pub(crate) fn reclaim_group(&self, group: GroupId) -> Result<(), StoreError> {
        self.note_garbage();
        if !self.empty_wal()? {
            return Ok(());
        }
        self.compact_group(group, || self.room_after_flush())
    }

    fn compact_group(
        &self,
        group: GroupId,
        room: impl Fn() -> Result<u64, StoreError>,
    ) -> Result<(), StoreError> {
        let (from, to) = (group.0.to_be_bytes(), keys::group_end(group));
        for family in Family::ALL.into_iter().filter(|family| *family != Family::Meta) {
            // The compaction also rewrites the rows of other groups that share a file.
            if self.table_bytes(&[family])? < room()? {
                self.db.compact_range_cf(self.family(family), Some(from), Some(to));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::db::testing::{GROUP, SIZES};

    const OUTBOX: Family = Family::Table(Table::Outbox);

    /// Flushes a mebibyte of incompressible rows into the outbox of a group.
    fn fill(database: &Database, group: GroupId) {
        let mut batch = database.batch();
        for row in 0..=u8::MAX {
            let value: Vec<u8> = (0..4096).map(|_| rand::random()).collect();
            batch.put(OUTBOX, &[&keys::state(group, 0)[..], &[row]].concat(), &value);
        }
        database.write(batch, false).unwrap();
        database.write_buffers().unwrap();
    }

    #[test]
    fn the_event_stream_is_not_counted_as_an_outbox() {
        let dir = tempfile::tempdir().unwrap();
        let database = Database::open(dir.path(), &SIZES).unwrap();
        fill(&database, GroupId::ACCOUNTING);
        assert!(database.outbox_bytes() < 1 << 16);
        fill(&database, GROUP);
        assert!((900 << 10..1200 << 10).contains(&database.outbox_bytes()));
    }

    #[test]
    fn a_deleted_group_is_compacted_only_if_its_family_fits_on_the_disk() {
        let dir = tempfile::tempdir().unwrap();
        let database = Database::open(dir.path(), &SIZES).unwrap();
        fill(&database, GroupId::ACCOUNTING);
        fill(&database, GROUP);
        let mut batch = database.batch();
        batch.delete_state(GROUP, 0);
        database.write(batch, false).unwrap();
        database.write_buffers().unwrap();
        for (room_mib, left_mib) in [(2, 2), (3, 1)] {
            database.compact_group(GROUP, || Ok(room_mib << 20)).unwrap();
            assert_eq!(database.table_bytes(&[OUTBOX]).unwrap() >> 20, left_mib, "{room_mib}");
        }
    }
}
