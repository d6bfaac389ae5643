//! Blob garbage collection: copies the queued bodies out of blob files that also hold finished ones.
//!
//! A blob file is deleted when a compaction finds all its bodies finished, so a few queued bodies
//! keep their whole file alive. RocksDB's garbage collection would copy the oldest bodies in every
//! compaction, whether or not there is garbage or room for the copies. It is therefore enabled only
//! for single compactions, each of which covers as many of the oldest files as there is room for.

use super::{Database, Family};
use crate::db::StoreError;

/// The most that one step copies while the table files are small. A stopping node waits for it.
const STEP_BYTES: u64 = 512 << 20;
/// Each step rewrites all table files of the bodies twice. It copies this many times their size, so
/// that the work of all steps is proportional to the backlog.
const STEP_PER_TABLE_BYTE: u64 = 8;

/// The contents of blob files, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Blobs {
    /// The bodies that are still needed.
    pub live: u64,
    /// The bodies that a compaction has found deleted.
    pub garbage: u64,
}

/// The most that a step copies, given the free `room` and the size of the bodies' table files.
fn step_bytes(room: u64, tables: u64) -> u64 {
    // Leave a third of the room to whatever else is written meanwhile.
    (room.saturating_sub(tables) / 3 * 2).min(STEP_BYTES.max(STEP_PER_TABLE_BYTE * tables))
}

/// How many of the oldest files a step covers: as many as fit into `room`, but none after the last
/// one with garbage.
fn files_in_step(files: &[Blobs], room: u64) -> usize {
    let needed = files.iter().rposition(|file| file.garbage > 0).map_or(0, |last| last + 1);
    let sums = files[..needed].iter().scan(0, |sum, file| {
        *sum += file.live;
        Some(*sum)
    });
    sums.take_while(|sum| *sum <= room).count()
}

impl Database {
    /// The contents of all blob files.
    pub(crate) fn blobs(&self) -> Result<Blobs, StoreError> {
        let all = self.sum(&[Family::Body], "rocksdb.live-blob-file-size")?;
        let garbage = self.sum(&[Family::Body], "rocksdb.live-blob-file-garbage-size")?;
        Ok(Blobs { live: all.saturating_sub(garbage), garbage })
    }

    /// The number of the newest blob file that has garbage, or 0.
    pub(crate) fn last_blob_file_with_garbage(&self) -> Result<u64, StoreError> {
        let files = self.blob_contents()?;
        Ok(files.iter().rfind(|(_, file)| file.garbage > 0).map_or(0, |(number, _)| *number))
    }

    /// Runs one step of garbage collection on the files up to number `last`. Returns false if it
    /// copied nothing, because they have no garbage or the disk has no room.
    pub(crate) fn collect_blobs(&self, last: u64) -> Result<bool, StoreError> {
        self.collect_blobs_within(last, || {
            let room = self.room_after_flush()?.saturating_sub(self.headroom.reserved());
            Ok(step_bytes(room, self.table_bytes(&[Family::Body])?))
        })
    }

    fn collect_blobs_within(
        &self,
        last: u64,
        room: impl Fn() -> Result<u64, StoreError>,
    ) -> Result<bool, StoreError> {
        // RocksDB takes the files to collect as a share of all files.
        let step = || {
            let all = self.blob_contents()?;
            let old = all.iter().filter(|(number, _)| *number <= last).map(|(_, file)| *file);
            let count = files_in_step(&old.collect::<Vec<_>>(), room()?);
            let share = ((count as f64 + 0.5) / all.len() as f64).min(1.0);
            let bytes: u64 = all[..count].iter().map(|(_, file)| file.live).sum();
            Ok::<_, StoreError>((count > 0).then_some((share, bytes)))
        };
        let _one_at_a_time = self.collecting.lock();
        // A compaction that reads a damaged body makes the database read-only.
        let is_damaged = self.suspects.count() > 0 || !self.suspects.files().is_empty();
        if is_damaged || step()?.is_none() {
            return Ok(false);
        }
        // With all rows in the bottom level, each body is copied only once.
        self.compact_bodies()?;
        let Some((share, bytes)) = step()? else { return Ok(false) };
        self.headroom.while_copying(bytes, || {
            self.set_blob_gc(Some(share))?;
            self.compact(Family::Body, None);
            self.set_blob_gc(None)
        })?;
        Ok(true)
    }

    /// Compacts away the old, damaged versions of bodies that were repaired, without reading them.
    /// Otherwise garbage collection could later read a damaged version and fail.
    pub(crate) fn drop_replaced(&self) -> Result<(), StoreError> {
        let _not_collecting = self.collecting.lock();
        self.compact_bodies()
    }

    fn compact_bodies(&self) -> Result<(), StoreError> {
        self.db.flush_cf(self.family(Family::Body)).map_err(self.failed("flushing"))?;
        self.compact(Family::Body, None);
        Ok(())
    }

    /// Enables garbage collection for this share of the files, or disables it.
    fn set_blob_gc(&self, share: Option<f64>) -> Result<(), StoreError> {
        let (enable, cutoff) = (share.is_some().to_string(), share.unwrap_or(0.0).to_string());
        let options = [
            ("enable_blob_garbage_collection", enable.as_str()),
            ("blob_garbage_collection_age_cutoff", cutoff.as_str()),
        ];
        let set = self.db.set_options_cf(self.family(Family::Body), &options);
        set.map_err(StoreError::database("setting options"))
    }

    /// The number and the contents of each blob file, oldest first.
    fn blob_contents(&self) -> Result<Vec<(u64, Blobs)>, StoreError> {
        self.list_blob_files(|field| {
            let (all, garbage) = (field("total_blob_bytes")?, field("garbage_blob_bytes")?);
            Some((field("blob_file_number")?, Blobs { live: all.saturating_sub(garbage), garbage }))
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::ffi::OsString;

    use super::*;
    use crate::db::database::Sizes;

    /// Runs a compaction and a step of garbage collection, and returns the remaining blob files.
    fn collected(database: &Database, room: u64) -> BTreeSet<OsString> {
        database.compact_bodies().unwrap();
        database.collect_blobs_within(u64::MAX, || Ok(room)).unwrap();
        blob_files(database)
    }

    fn blob_files(database: &Database) -> BTreeSet<OsString> {
        let names = database.db.path().read_dir().unwrap().map(|file| file.unwrap().file_name());
        names.filter(|name| name.as_encoded_bytes().ends_with(b".blob")).collect()
    }

    #[test]
    fn a_step_ends_at_the_last_garbage_or_when_the_room_is_used() {
        let files = [(10, 0), (1, 9), (5, 5), (10, 0)];
        let files = files.map(|(live, garbage)| Blobs { live, garbage });
        assert_eq!([9, 10, 15, 16, 99].map(|room| files_in_step(&files, room)), [0, 1, 2, 3, 3]);
        assert_eq!(files_in_step(&files[..1], 99), 0);
    }

    #[test]
    fn a_step_grows_with_the_tables_as_far_as_there_is_room() {
        for (room, tables, expected) in
            [(9000, 1, 512), (9000, 500, 4000), (99_000, 5000, 40_000), (800, 500, 200), (9, 10, 0)]
        {
            assert_eq!(step_bytes(room << 20, tables << 20) >> 20, expected, "{room} {tables}");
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
        for finished in 0..4 {
            let mut batch = database.batch();
            if finished % 2 == 0 {
                batch.delete_range(Family::Body, &[finished], &[finished + 1]);
            } else {
                (0..20).for_each(|n| batch.delete(Family::Body, &[finished, n]));
            }
            database.write(batch, false).unwrap();
            database.reclaim(Family::Body, u64::MAX).unwrap();
            let left = all.iter().skip(usize::from(finished) + 1);
            assert!(blob_files(&database).iter().eq(left), "{finished}");
        }
    }

    #[test]
    fn bodies_are_copied_only_out_of_files_with_garbage_and_as_far_as_there_is_room() {
        let dir = tempfile::tempdir().unwrap();
        let database = Database::open(dir.path(), &Sizes::default()).unwrap();
        let body = vec![7; 1 << 20];
        for file in 0..3 {
            let mut batch = database.batch();
            (0..20).for_each(|n| batch.put(Family::Body, &[n, file], &body));
            database.write(batch, false).unwrap();
            database.write_buffers().unwrap();
        }
        let backlog = blob_files(&database);
        assert_eq!(collected(&database, u64::MAX), backlog, "all bodies are still live");

        // Delete all bodies except one in each of the first two files.
        let mut batch = database.batch();
        batch.delete_range(Family::Body, &[0, 2], &[20]);
        database.write(batch, false).unwrap();
        let kept = collected(&database, 1 << 19);
        assert!(kept.iter().eq(backlog.iter().take(2)), "there is no room for copies: {kept:?}");
        let second = collected(&database, 3 << 19);
        assert!(second.intersection(&kept).eq(kept.iter().skip(1)), "room for one: {second:?}");

        assert!(collected(&database, u64::MAX).is_disjoint(&backlog));
        let blobs = database.blobs().unwrap();
        assert!(blobs.garbage == 0 && blobs.live < 3 << 20, "{blobs:?}");
        assert!(database.get(Family::Body, &[0, 0]).unwrap() == Some(body));
    }
}
