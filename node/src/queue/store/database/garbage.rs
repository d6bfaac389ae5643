//! When bodies that are needed are moved out of old files, so that these can go.
//!
//! A blob file goes by itself when all its bodies are finished. A few that wait keep it, unless
//! compactions collect garbage. But then each of them copies the older half of all bodies, whether there
//! is garbage among them or not: a backlog would be written again and again while it grows. So they
//! collect only while that frees more than it copies, or much of what the disk has left.

use super::{Database, Family};
use crate::queue::store::StoreError;

/// Less garbage is left where it is, and so much room stays beside the copies.
const WORTH_BYTES: u64 = 32 << 20;

/// Is garbage to be collected? All three are bytes.
fn pays(garbage: u64, needed: u64, free: u64) -> bool {
    let has_room = needed + WORTH_BYTES <= free;
    has_room && garbage >= WORTH_BYTES && (garbage >= needed || garbage >= free / 4)
}

impl Database {
    /// Lets compactions collect garbage if that pays, and if the disk has room for what they copy.
    pub(crate) fn look_at_garbage(&self, free_bytes: u64) -> Result<(), StoreError> {
        let all = self.of_bodies("rocksdb.live-blob-file-size")?;
        let garbage = self.of_bodies("rocksdb.live-blob-file-garbage-size")?;
        let needed = all.saturating_sub(garbage);
        self.collect(pays(garbage, needed, free_bytes.saturating_sub(self.unwritten_bytes())))
    }

    fn collect(&self, yes: bool) -> Result<(), StoreError> {
        let mut collects = self.collects.lock();
        if *collects != yes {
            let options = [("enable_blob_garbage_collection", if yes { "true" } else { "false" })];
            let set = self.db.set_options_cf(self.family(Family::Body), &options);
            set.map_err(StoreError::database("setting options"))?;
            *collects = yes;
        }
        Ok(())
    }

    pub(super) fn of_bodies(&self, property: &str) -> Result<u64, StoreError> {
        let value = self.db.property_int_value_cf(self.family(Family::Body), property);
        Ok(value.map_err(StoreError::database("asking for sizes"))?.unwrap_or(0))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::ffi::OsString;

    use rocksdb::{BottommostLevelCompaction, CompactOptions};

    use super::*;
    use crate::queue::store::database::Sizes;

    /// The blob files after a look and a compaction.
    fn compacted(database: &Database, free_bytes: u64) -> BTreeSet<OsString> {
        database.look_at_garbage(free_bytes).unwrap();
        let mut options = CompactOptions::default();
        options.set_bottommost_level_compaction(BottommostLevelCompaction::Force);
        let (family, all) = (database.family(Family::Body), None::<&[u8]>);
        database.db.compact_range_cf_opt(family, all, all, &options);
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
            let found = pays(garbage << 30, needed << 30, free << 30);
            assert_eq!(found, expected, "{garbage} {needed} {free}");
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
        assert_eq!(compacted(&database, u64::MAX), backlog, "all of them wait");

        // One body each stays in the first two files.
        let mut batch = database.batch();
        batch.delete_range(Family::Body, &[0, 2], &[20]);
        database.write(batch, false).unwrap();
        compacted(&database, u64::MAX);
        let kept = compacted(&database, 1 << 20);
        assert!(kept.iter().eq(backlog.iter().take(2)), "there is no room for copies: {kept:?}");

        compacted(&database, u64::MAX);
        assert!(database.of_bodies("rocksdb.live-blob-file-size").unwrap() < 22 << 20);
        assert!(database.get(Family::Body, &[0, 0]).unwrap() == Some(body));
    }
}
