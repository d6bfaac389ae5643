//! Opening and closing the database, with the checks that detect damage.

use std::fs::{self, File, Permissions, TryLockError};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

use convoy_base::clock::Timestamp;
use convoy_base::serial::Mutex;
use convoy_state::damage::{DamageLog, FileKind};
use rocksdb::{Cache, ColumnFamilyDescriptor, DB, ReadOptions};

use super::options::{database_options, family_options};
use super::salvage::rejected_tables;
use super::{Database, Family, Sizes};
use crate::db::captures::Captures;
use crate::db::envelopes::EnvelopeCache;
use crate::db::integrity::finding::{DAMAGED, Finding};
use crate::db::integrity::watermark::{self, Mark, Watermark};
use crate::db::integrity::{self, Logs};
use crate::db::reserve::{Usage, unit};
use crate::db::view_threads::ViewThreads;
use crate::db::write_back::WriteBackCaches;
use crate::db::{StoreError, ballast, keys};

/// Takes the lock of a store's directory; [`StoreError::Busy`] if another process has it.
pub(crate) fn lock(dir: &Path) -> Result<File, StoreError> {
    let directory = File::open(dir).map_err(StoreError::file(dir))?;
    match directory.try_lock() {
        Ok(()) => Ok(directory),
        Err(TryLockError::WouldBlock) => Err(StoreError::Busy),
        Err(TryLockError::Error(error)) => Err(StoreError::file(dir)(error)),
    }
}

pub(super) fn families(sizes: &Sizes, unit: u64) -> [ColumnFamilyDescriptor; 9] {
    families_with(sizes, unit, &Cache::new_lru_cache(sizes.cache_bytes))
}

fn families_with(sizes: &Sizes, unit: u64, cache: &Cache) -> [ColumnFamilyDescriptor; 9] {
    let options = |family| family_options(family, sizes, unit, cache);
    Family::ALL.map(|family| ColumnFamilyDescriptor::new(family.name(), options(family)))
}

/// Records damage with which the store cannot run, and returns the error for it.
pub(super) fn mark_damaged(dir: &Path, damage: &DamageLog, finding: &Finding) -> StoreError {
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
pub(super) fn failure(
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

/// Like [`failure`], for an error from opening a database whose manifest has passed its check.
fn open_failure(
    dir: &Path,
    damage: &DamageLog,
    context: &'static str,
    error: rocksdb::Error,
) -> StoreError {
    // RocksDB loads the tables while it replays the manifest, and blames the manifest for every
    // error of that step that names no file.
    if Finding::of(dir, &error).is_some_and(|finding| finding.kind == FileKind::Manifest)
        && let Some(table) = find_damaged_table(dir)
    {
        return mark_damaged(dir, damage, &table);
    }
    failure(dir, damage, context, error)
}

/// Reads all table files to find a damaged one. `None` also if the search fails.
fn find_damaged_table(dir: &Path) -> Option<Finding> {
    let view = dir.with_extension("scratch");
    let _usually_missing = fs::remove_dir_all(&view);
    let rejected = rejected_tables(dir, &view);
    if let Err(error) = fs::remove_dir_all(&view) {
        tracing::warn!("cannot remove {}: {error}", view.display());
    }
    let rejected = rejected
        .inspect_err(|error| tracing::warn!("cannot search for a damaged table file: {error}"));
    Some(Finding::new(FileKind::Table, rejected.ok()?.first()?, "it is corrupt or truncated"))
}

/// Reads the watermark. A corrupt one is reported; opening the store replaces it.
fn read_mark(dir: &Path, damage: &DamageLog) -> Result<Option<Mark>, StoreError> {
    match Mark::read(dir) {
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            damage.found(FileKind::Manifest, &dir.join(watermark::NAME), "its checksum is wrong");
            Ok(None)
        }
        read => read.map_err(StoreError::file(dir)),
    }
}

/// Fails if the manifest or the WAL lacks something that was synced. Changes no file of RocksDB.
fn check(dir: &Path, sizes: &Sizes, unit: u64, damage: &DamageLog) -> Result<(), StoreError> {
    let mark = read_mark(dir, damage)?;
    let mark = mark.as_ref();
    if integrity::is_new(dir, mark).map_err(StoreError::file(dir))? {
        return Ok(());
    }
    if let Some(finding) = integrity::check_manifest(dir, mark).map_err(StoreError::file(dir))? {
        return Err(mark_damaged(dir, damage, &finding));
    }
    // Every start creates a new manifest. So if the watermark names another manifest, it is out of
    // date: for example, a version that keeps no watermark has opened the store since.
    let manifest = integrity::manifest(dir).map_err(StoreError::file(dir))?;
    let is_current = mark.map(|mark| mark.manifest) == manifest.map(|(number, _)| number);
    match integrity::check_logs(dir, mark, is_current).map_err(StoreError::file(dir))? {
        Logs::Complete => Ok(()),
        Logs::Damaged(finding) => Err(mark_damaged(dir, damage, &finding)),
        Logs::EndBefore(synced, finding) => {
            let (options, families) = (database_options(sizes, unit), families(sizes, unit));
            let db = DB::open_cf_descriptors_read_only(&options, dir, families, false)
                .map_err(|error| open_failure(dir, damage, "checking the database", error))?;
            let is_complete = db.latest_sequence_number() >= synced;
            if is_complete { Ok(()) } else { Err(mark_damaged(dir, damage, &finding)) }
        }
    }
}

impl Database {
    /// Opens or creates the database in `dir`, and reports damage to `damage`. Only the owner may
    /// read the directory from then on: it holds mail, passwords and the key of the cluster's CA, in
    /// files that RocksDB makes world-readable.
    pub(crate) fn open_reporting(
        dir: &Path,
        sizes: &Sizes,
        damage: &DamageLog,
    ) -> Result<Self, StoreError> {
        // Ignore a failure: if another user owns the directory, its permissions are that user's
        // decision.
        let _not_ours = fs::set_permissions(dir, Permissions::from_mode(0o700));
        let lock = lock(dir)?;
        let earlier = Finding::read(dir, DAMAGED);
        let disk = Usage::of_disk(dir)?;
        ballast::release_if_needed(dir, &disk).map_err(StoreError::file(dir))?;
        let unit = unit(disk.total);
        check(dir, sizes, unit, damage)?;
        let cache = Cache::new_lru_cache(sizes.cache_bytes);
        let families = families_with(sizes, unit, &cache);
        let db = DB::open_cf_descriptors(&database_options(sizes, unit), dir, families)
            .map_err(|error| open_failure(dir, damage, "opening the database", error))?;
        let watermark = Watermark::create(dir, db.latest_sequence_number());
        let database = Self {
            db,
            read_options: ReadOptions::default(),
            body_flush_bytes: (sizes.body_buffer_bytes as u64 / 16 * 7).min(unit / 3),
            collecting: Mutex::default(),
            has_garbage: AtomicBool::default(),
            has_erased: AtomicBool::default(),
            written_bytes: AtomicU64::default(),
            ballast: Mutex::default(),
            headroom: Arc::default(),
            write_timer: Arc::default(),
            captures: Captures::default(),
            view_threads: ViewThreads::default(),
            recents: WriteBackCaches::default(),
            envelopes: EnvelopeCache::default(),
            suspects: Arc::default(),
            damage: damage.clone(),
            watermark: watermark.map_err(StoreError::file(dir))?,
            cache: (cache, sizes.cache_bytes),
            _lock: lock,
        };
        damage.repaired(&dir.join(watermark::NAME));
        // Check the table files explicitly: with a limit on open files, RocksDB opens a table only
        // when it is read, and would not notice a missing one now.
        database.verify_files()?;
        earlier.map_or(Ok(()), |finding| database.check_again(&finding))?;
        Ok(database)
    }

    /// Like `open_reporting`, for a caller that needs only the error and no damage log.
    pub(crate) fn open(dir: &Path, sizes: &Sizes) -> Result<Self, StoreError> {
        Self::open_reporting(dir, sizes, &DamageLog::default())
    }

    /// Checks a store that last stopped because of damage, since an operator may have restored the
    /// file. Removes the `DAMAGED` marker file if the store can run.
    fn check_again(&self, finding: &Finding) -> Result<(), StoreError> {
        if finding.kind == FileKind::Blob {
            self.report_blob_file(&finding.path, &finding.problem);
        } else {
            self.verify_tables()?;
        }
        let marker = self.dir().join(DAMAGED);
        fs::remove_file(&marker).map_err(StoreError::file(&marker))
    }

    /// Syncs the watermark if it has advanced.
    pub(crate) fn checkpoint(&self) -> Result<(), StoreError> {
        if !self.watermark.is_ahead() {
            return Ok(());
        }
        self.watermark.checkpoint().map_err(StoreError::file(self.dir()))
    }

    /// Makes a small synced write that changes nothing, to see whether the disk responds.
    pub(crate) fn probe_disk(&self) -> Result<(), StoreError> {
        self.watermark.rewrite().map_err(StoreError::file(self.dir()))
    }

    /// Flushes all buffers to table files, so that nothing depends on the WAL. One row is then
    /// written to the new WAL. From that row's sequence number the next startup can see that no
    /// write up to the watermark is missing, without opening the database a second time.
    pub(crate) fn flush_for_stop(&self) -> Result<(), StoreError> {
        self.write_buffers()?;
        let mut batch = self.batch();
        batch.put(Family::Meta, keys::STOPPED_AT, &Timestamp::now().0.to_be_bytes());
        self.write(batch, false)?;
        self.watermark.checkpoint().map_err(StoreError::file(self.dir()))
    }
}
