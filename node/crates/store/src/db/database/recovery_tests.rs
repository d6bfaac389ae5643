//! What a start and an export read from the files that a power failure leaves.

use std::fs;
use std::path::PathBuf;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tempfile::TempDir;

use super::salvage::DamagedDatabase;
use super::*;
use crate::db::integrity::manifest::Manifest;
use crate::db::integrity::{file_path, numbered, truncate, wal, watermark};

/// Every write puts its row into both of these families.
const FAMILIES: [Family; 2] = [Family::Log, Family::Table(Table::Message)];

struct Store {
    root: TempDir,
    database: Database,
    writes: u32,
}

impl Store {
    fn new() -> Self {
        let root = TempDir::new().unwrap();
        fs::create_dir(root.path().join("live")).unwrap();
        let database = Database::open(&root.path().join("live"), &Sizes::default()).unwrap();
        Self { root, database, writes: 0 }
    }

    /// Returns the newest WAL file and its length.
    fn write(&mut self, size_bytes: usize, sync: bool) -> (u64, u64) {
        let mut batch = self.database.batch();
        for family in FAMILIES {
            batch.put(family, &self.writes.to_be_bytes(), &vec![7; size_bytes]);
        }
        self.writes += 1;
        batch.put(Family::Meta, b"writes", &self.writes.to_be_bytes());
        self.database.write(batch, sync).unwrap();
        let (number, path) = numbered(self.database.dir(), "log").unwrap().pop().unwrap();
        (number, fs::metadata(path).unwrap().len())
    }

    /// Flushes one family, so that the closed WAL file is still needed for the others.
    fn switch_log(&self) {
        self.database.db.flush_cf(self.database.family(FAMILIES[0])).unwrap();
    }

    fn copy(&self) -> PathBuf {
        self.database.db.wait_for_compact(&rocksdb::WaitForCompactOptions::default()).unwrap();
        let image = TempDir::new_in(self.root.path()).unwrap().keep();
        for file in fs::read_dir(self.database.dir()).unwrap().map(Result::unwrap) {
            // RocksDB deletes obsolete files in the background.
            if let Ok(bytes) = fs::read(file.path()) {
                fs::write(image.join(file.file_name()), bytes).unwrap();
            }
        }
        image
    }
}

/// The number of writes that a database has. Panics unless they are a prefix.
fn prefix_length(database: &Database) -> u32 {
    let stated = database.get(Family::Meta, b"writes").unwrap().unwrap();
    let stated = u32::from_be_bytes(stated.try_into().unwrap());
    for family in FAMILIES {
        let rows = database.scan(family, &[], &[u8::MAX], usize::MAX).unwrap();
        let keys = rows.into_iter().map(|row| u32::from_be_bytes(row.key.try_into().unwrap()));
        assert_eq!(Vec::from_iter(keys), Vec::from_iter(0..stated));
    }
    stated
}

/// The rows that an export reads, and whether it reports damage.
fn exported(image: &Path) -> (Database, bool) {
    let rows = image.with_extension("rows");
    fs::create_dir(&rows).unwrap();
    let target = Database::open(&rows, &Sizes::default()).unwrap();
    let mut source = DamagedDatabase::open(image, &image.with_extension("views")).unwrap();
    source.copy_to(&target).unwrap();
    (target, source.is_damaged())
}

/// The number of writes on which an export and two starts agree.
fn recovered(image: &Path) -> u32 {
    let (rows, is_damaged) = exported(image);
    assert!(!is_damaged);
    let length = prefix_length(&rows);
    for _ in 0..2 {
        assert_eq!(prefix_length(&Database::open(image, &Sizes::default()).unwrap()), length);
    }
    length
}

fn assert_refused(image: &Path, file: &Path) {
    let before = fs::read(file).ok();
    let error = Database::open(image, &Sizes::default()).err().expect("it was opened").to_string();
    assert!(error.contains(file.to_str().unwrap()), "{error}");
    assert_eq!(fs::read(file).ok(), before);
}

#[test]
fn any_loss_of_unsynced_writes_leaves_the_writes_before_it() {
    for seed in 0..24 {
        let (mut rng, mut store) = (StdRng::seed_from_u64(seed), Store::new());
        store.write(10, true);
        if rng.random() {
            store.database.write_buffers().unwrap();
        } else {
            store.switch_log();
        }
        // The manifest and the watermark stay as they are now, as if the disk had stalled.
        let image = store.copy();
        let mut ends = Vec::new();
        for _ in 0..3 {
            ends.extend((0..3).map(|_| store.write(rng.random_range(1..20_000), false)));
            store.switch_log();
        }
        for (log, _) in &ends {
            let [from, to] = [store.database.dir(), &image].map(|dir| file_path(dir, *log, "log"));
            fs::copy(from, to).unwrap();
        }
        let lost = rng.random_range(0..ends.len());
        let (path, end) = (file_path(&image, ends[lost].0, "log"), ends[lost].1);
        let start = if lost.is_multiple_of(3) { 0 } else { ends[lost - 1].1 };
        match seed % 4 {
            0 if start == 0 => fs::remove_file(path).unwrap(),
            0 | 1 => truncate(&path, start).unwrap(),
            2 => truncate(&path, rng.random_range(start..end)).unwrap(),
            _ => {
                let mut bytes = fs::read(&path).unwrap();
                bytes[start as usize..end as usize].fill(0);
                fs::write(path, bytes).unwrap();
            }
        }
        assert_eq!(recovered(&image) as usize, 1 + lost, "seed {seed}");
    }
}

#[test]
fn an_obsolete_log_whose_deletion_was_undone_is_ignored() {
    let mut store = Store::new();
    let (old, _) = store.write(10, true);
    let bytes = fs::read(file_path(store.database.dir(), old, "log")).unwrap();
    store.switch_log();
    store.write(10, true);
    store.database.write_buffers().unwrap();
    for writes in [2, 3] {
        let image = store.copy();
        fs::write(file_path(&image, old, "log"), &bytes).unwrap();
        assert_eq!(recovered(&image), writes);
        store.write(10, true);
    }
}

/// RocksDB can record a synced length that includes only the first part of a large record.
#[test]
fn a_torn_record_may_begin_within_the_synced_length_of_a_closed_log() {
    let mut store = Store::new();
    store.write(10, true);
    let (image, before) = (store.copy(), Manifest::current(store.database.dir()).unwrap());
    let (log, end) = store.write(50_000, false);
    store.switch_log();
    let mut torn = fs::read(file_path(store.database.dir(), log, "log")).unwrap();
    torn[end as usize - 100..].fill(0);
    fs::write(file_path(&image, log, "log"), torn).unwrap();
    let manifest = fs::read(before.path(store.database.dir())).unwrap();
    let ends_with_the_sync = |length: usize| {
        fs::write(before.path(&image), &manifest[..length]).unwrap();
        Manifest::current(&image).unwrap().closed_logs.get(&log) == Some(&end)
    };
    assert!((before.readable_bytes as usize..manifest.len()).any(ends_with_the_sync));
    assert_eq!(recovered(&image), 1);
}

#[test]
fn a_gap_in_synced_writes_is_damage() {
    let mut store = Store::new();
    let (closed, first_end) = store.write(10, true);
    store.write(10, true);
    store.switch_log();
    store.write(10, true);
    for length in [Some(first_end), Some(0), None] {
        let image = store.copy();
        let path = file_path(&image, closed, "log");
        length.map_or_else(|| fs::remove_file(&path), |length| truncate(&path, length)).unwrap();
        assert_refused(&image, &path);
        assert!(exported(&image).1);
    }
}

#[test]
fn a_purge_after_a_gap_leaves_the_entries_for_the_salvage() {
    let (mut store, group) = (Store::new(), GroupId::partition(0));
    let (entry, purged) = (keys::log(group, 1), keys::meta(group, keys::Meta::Purged));
    let mut batch = store.database.batch();
    batch.put(Family::Log, &entry, b"entry");
    store.database.write(batch, true).unwrap();
    let (log, end) = store.write(10, true);
    let mut batch = store.database.batch();
    batch.delete_range(Family::Log, &keys::log(group, 0), &keys::log(group, 2));
    batch.put(Family::Meta, &purged, b"1");
    batch.put(Family::Meta, b"bystander", b"");
    store.database.write(batch, true).unwrap();
    for has_gap in [false, true] {
        let image = store.copy();
        let mut bytes = fs::read(file_path(&image, log, "log")).unwrap();
        bytes[end as usize - 1] ^= u8::from(has_gap);
        fs::write(file_path(&image, log, "log"), bytes).unwrap();
        let (rows, _) = exported(&image);
        let has = |family, key: &[u8]| rows.get(family, key).unwrap().is_some();
        assert_eq!((has(Family::Log, &entry), has(Family::Meta, &purged)), (has_gap, !has_gap));
        assert!(has(Family::Meta, b"bystander"));
    }
}

#[test]
fn the_torn_end_of_a_manifest_is_discarded_only_if_no_file_is_missing() {
    for is_log_deleted in [false, true] {
        let mut store = Store::new();
        store.write(10, true);
        let manifest = Manifest::current(store.database.dir()).unwrap();
        if is_log_deleted {
            store.database.write_buffers().unwrap();
        } else {
            store.switch_log();
        }
        store.write(10, true);
        let image = store.copy();
        let path = manifest.path(&image);
        let mut bytes = fs::read(&path).unwrap();
        bytes[manifest.readable_bytes as usize + 8..].fill(0);
        fs::write(&path, bytes).unwrap();
        if is_log_deleted {
            assert_refused(&image, &path);
            assert_eq!(prefix_length(&exported(&image).0), 2);
        } else {
            assert_eq!(recovered(&image), 2);
        }
    }
}

#[test]
fn a_manifest_may_lack_column_families_only_while_the_store_has_no_data() {
    let mut store = Store::new();
    let manifest = Manifest::current(store.database.dir()).unwrap();
    let mut ends = Vec::new();
    let file = File::open(manifest.path(store.database.dir())).unwrap();
    wal::read(file, |item| {
        if let wal::Item::Record { end, .. } = item {
            ends.push(end as usize);
        }
    })
    .unwrap();
    // The manifest ends with a record for each family.
    let starts = ends.iter().rev().skip(1).take(Family::ALL.len());
    let tear = |store: &Store, at: usize| {
        let image = store.copy();
        fs::remove_file(image.join(watermark::NAME)).unwrap();
        let mut bytes = fs::read(manifest.path(&image)).unwrap();
        bytes[at..].fill(0);
        fs::write(manifest.path(&image), bytes).unwrap();
        image
    };
    let tears: Vec<_> = starts.flat_map(|start| [*start, start + 8]).collect();
    for at in &tears {
        let database = Database::open(&tear(&store, *at), &Sizes::default()).unwrap();
        assert_eq!(database.damage.records(), [], "torn at {at}");
    }
    store.write(10, true);
    for at in tears {
        let image = tear(&store, at);
        assert_refused(&image, &manifest.path(&image));
    }
}
