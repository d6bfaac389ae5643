//! Blob garbage collection: decides when the disk space of finished bodies is reclaimed.
//!
//! A blob file is deleted when a compaction finds all its bodies finished. New mail triggers
//! compactions. After a backlog has been delivered there may be no new mail, so a compaction is
//! forced when half of the bodies in files are finished.
//!
//! A few queued bodies keep their whole file alive, unless RocksDB's blob garbage collection is
//! enabled. But then every compaction copies the older half of all bodies, whether or not that half
//! contains garbage, so a growing backlog would be rewritten again and again. Collection is
//! therefore enabled only while it frees more than it copies, or frees a large share of the
//! remaining disk space.

use rocksdb::{BottommostLevelCompaction, CompactOptions};

use super::{Database, Family};
use crate::db::StoreError;

/// The minimum amount of garbage worth collecting, and also the free space that must remain after
/// copying.
const MIN_GARBAGE_BYTES: u64 = 32 << 20;

/// Whether garbage collection is worthwhile, given the garbage, live data and free space in bytes.
fn is_worth_collecting(garbage: u64, needed: u64, free: u64) -> bool {
    let has_room = needed + MIN_GARBAGE_BYTES <= free;
    has_room && garbage >= MIN_GARBAGE_BYTES && (garbage >= needed || garbage >= free / 4)
}

impl Database {
    /// Enables blob garbage collection if it is worthwhile and the disk has room for the copies;
    /// disables it otherwise.
    pub(crate) fn update_blob_gc(&self, free_bytes: u64) -> Result<(), StoreError> {
        let all = self.body_property("rocksdb.live-blob-file-size")?;
        let garbage = self.body_property("rocksdb.live-blob-file-garbage-size")?;
        let needed = all.saturating_sub(garbage);
        let enable = self.suspects.files().is_empty()
            && is_worth_collecting(
                garbage,
                needed,
                free_bytes.saturating_sub(self.unwritten_bytes()),
            );
        // If a forced compaction holds the lock, leave the setting to the next check.
        self.gc_enabled
            .try_lock()
            .map_or(Ok(()), |mut collects| self.set_blob_gc(&mut collects, enable))
    }

    /// If at least half of all bodies are finished, runs a compaction that deletes the blob files
    /// holding only finished bodies. This takes about a second per million bodies. No live body is
    /// copied, because a stopping node would have to wait for the copying.
    pub(crate) fn drop_finished(&self) -> Result<(), StoreError> {
        if self.body_property("rocksdb.live-blob-file-size")? >= MIN_GARBAGE_BYTES
            && self.is_half_finished()?
        {
            let mut collects = self.gc_enabled.lock();
            self.set_blob_gc(&mut collects, false)?;
            self.compact_bodies();
        }
        Ok(())
    }

    /// Compacts away the old, damaged versions of bodies that were repaired, without reading them.
    /// Otherwise garbage collection could later read a damaged version and fail.
    pub(crate) fn drop_replaced(&self) -> Result<(), StoreError> {
        let mut collects = self.gc_enabled.lock();
        self.set_blob_gc(&mut collects, false)?;
        self.db.flush_cf(self.family(Family::Body)).map_err(self.failed("flushing"))?;
        self.compact_bodies();
        Ok(())
    }

    fn is_half_finished(&self) -> Result<bool, StoreError> {
        let mut files = self.db.live_files().map_err(StoreError::database("listing files"))?;
        files.retain(|file| file.column_family_name == Family::Body.name());
        let rows: u64 = files.iter().map(|file| file.num_entries).sum();
        let removals: u64 = files.iter().map(|file| file.num_deletions).sum();
        let finished = removals + self.body_property("rocksdb.num-deletes-active-mem-table")?;
        Ok(2 * finished >= rows.saturating_sub(removals))
    }

    /// Compacts all bodies down to the bottom level, so that no tombstone remains to be counted
    /// again.
    fn compact_bodies(&self) {
        let mut options = CompactOptions::default();
        options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
        let (family, all) = (self.family(Family::Body), None::<&[u8]>);
        self.db.compact_range_cf_opt(family, all, all, &options);
    }

    fn set_blob_gc(&self, collects: &mut bool, enable: bool) -> Result<(), StoreError> {
        if *collects != enable {
            let options =
                [("enable_blob_garbage_collection", if enable { "true" } else { "false" })];
            let set = self.db.set_options_cf(self.family(Family::Body), &options);
            set.map_err(StoreError::database("setting options"))?;
            *collects = enable;
        }
        Ok(())
    }

    pub(super) fn body_property(&self, property: &str) -> Result<u64, StoreError> {
        let value = self.db.property_int_value_cf(self.family(Family::Body), property);
        Ok(value.map_err(StoreError::database("querying sizes"))?.unwrap_or(0))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::ffi::OsString;

    use super::*;
    use crate::db::database::Sizes;

    /// Runs a garbage check and a compaction, and returns the remaining blob files.
    fn compacted(database: &Database, free_bytes: u64) -> BTreeSet<OsString> {
        database.update_blob_gc(free_bytes).unwrap();
        database.compact_bodies();
        blob_files(database)
    }

    fn blob_files(database: &Database) -> BTreeSet<OsString> {
        let names = database.db.path().read_dir().unwrap().map(|file| file.unwrap().file_name());
        names.filter(|name| name.as_encoded_bytes().ends_with(b".blob")).collect()
    }

    #[test]
    fn garbage_is_collected_sooner_on_a_fuller_disk() {
        for (garbage, needed, free, expected) in [
            (0, 0, 100, false),
            (9, 10, 100, false),
            (10, 10, 100, true),
            (5, 10, 20, true),
            (50, 10, 10, false),
        ] {
            let found = is_worth_collecting(garbage << 30, needed << 30, free << 30);
            assert_eq!(found, expected, "{garbage} {needed} {free}");
        }
    }

    #[test]
    fn the_files_of_a_delivered_backlog_are_deleted_without_new_mail() {
        let dir = tempfile::tempdir().unwrap();
        let database = Database::open(dir.path(), &Sizes::default()).unwrap();
        let body = vec![7; 1 << 20];
        for file in 0..4 {
            let mut batch = database.batch();
            (0..20).for_each(|n| batch.put(Family::Body, &[file, n], &body));
            database.write(batch, false).unwrap();
            database.write_buffers().unwrap();
        }
        let all = blob_files(&database);
        for (finished, left) in [(0, 4), (1, 2), (2, 1)] {
            let mut batch = database.batch();
            (0..20).for_each(|n| batch.delete(Family::Body, &[finished, n]));
            database.write(batch, false).unwrap();
            database.drop_finished().unwrap();
            assert!(blob_files(&database).iter().eq(all.iter().skip(4 - left)), "{finished}");
        }
    }

    #[test]
    fn bodies_are_copied_only_when_most_around_them_are_finished() {
        let dir = tempfile::tempdir().unwrap();
        let database = Database::open(dir.path(), &Sizes::default()).unwrap();
        let body = vec![7; 1 << 20];
        for file in 0..3 {
            let mut batch = database.batch();
            (0..20).for_each(|n| batch.put(Family::Body, &[n, file], &body));
            database.write(batch, false).unwrap();
            database.write_buffers().unwrap();
        }
        let backlog = compacted(&database, u64::MAX);
        assert_eq!(compacted(&database, u64::MAX), backlog, "all bodies are still live");

        // Delete all bodies except one in each of the first two files.
        let mut batch = database.batch();
        batch.delete_range(Family::Body, &[0, 2], &[20]);
        database.write(batch, false).unwrap();
        compacted(&database, u64::MAX);
        let kept = compacted(&database, 1 << 20);
        assert!(kept.iter().eq(backlog.iter().take(2)), "there is no room for copies: {kept:?}");

        compacted(&database, u64::MAX);
        assert!(database.body_property("rocksdb.live-blob-file-size").unwrap() < 22 << 20);
        assert!(database.get(Family::Body, &[0, 0]).unwrap() == Some(body));
    }
}
