//! Opening and closing the database, with the checks that detect damage.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

use convoy_base::clock::Timestamp;
use convoy_base::serial::Mutex;
use convoy_state::damage::{DamageLog, FileKind};
use rocksdb::{Cache, DB, ReadOptions};

use super::options::{database_options, families_with};
use super::salvage::{open_listed, rejected_tables};
use super::{Database, Family, Sizes, failure, lock, mark_damaged};
use crate::db::captures::Captures;
use crate::db::envelopes::EnvelopeCache;
use crate::db::integrity::finding::{DAMAGED, Finding};
use crate::db::integrity::manifest::Manifest;
use crate::db::integrity::prefix::Prefix;
use crate::db::integrity::watermark::{self, Mark, Watermark};
use crate::db::integrity::{self, current};
use crate::db::reserve::{Usage, unit};
use crate::db::view_threads::ViewThreads;
use crate::db::write_back::WriteBackCaches;
use crate::db::{StoreError, ballast, keys};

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

/// Runs `read` with the path of a directory beside the store, which is removed afterwards.
fn with_view<T>(dir: &Path, read: impl FnOnce(&Path) -> T) -> T {
    let view = dir.with_extension("scratch");
    let _usually_missing = fs::remove_dir_all(&view);
    let result = read(&view);
    if let Err(error) = fs::remove_dir_all(&view) {
        tracing::warn!("cannot remove {}: {error}", view.display());
    }
    result
}

/// Reads all table files to find a damaged one. `None` also if the search fails.
fn find_damaged_table(dir: &Path) -> Option<Finding> {
    let rejected = with_view(dir, |view| rejected_tables(dir, view))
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

/// Removes what a crash has left of unsynced writes to the manifest and the WAL, from the first gap
/// on. If either lacks something that was synced, returns that damage and changes no file.
fn prepare_recovery(dir: &Path, sizes: &Sizes, mark: Option<&Mark>) -> io::Result<Option<Finding>> {
    if current::is_new(dir, mark)? {
        return Ok(None);
    }
    if let Some(finding) = current::check_manifest(dir, mark)? {
        return Ok(Some(finding));
    }
    let manifest = Manifest::current(dir)?;
    let prefix = Prefix::read(dir, &manifest, mark)?;
    if manifest.is_torn {
        // The watermark may be behind. RocksDB deletes files only after it has synced the record
        // that replaces them, so the torn part can go if no file of the rest is missing.
        let (path, readable) = (manifest.path(dir), manifest.readable_bytes);
        let has_tables = |view: &Path| Ok::<_, io::Error>(open_listed(dir, view, sizes)?.is_ok());
        // A store that is being created may lack column families, and then cannot be opened
        // read-only.
        let is_rest_whole = prefix.damage.is_none()
            && (current::is_being_created(dir, mark)? || with_view(dir, has_tables)?);
        if !is_rest_whole {
            let problem = format!("it is truncated or corrupt at byte {readable}");
            return Ok(Some(Finding::new(FileKind::Manifest, &path, &problem)));
        }
        integrity::truncate(&path, readable)?;
    }
    if prefix.damage.is_none() {
        prefix.discard_rest()?;
    }
    Ok(prefix.damage)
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
        let prepared = prepare_recovery(dir, sizes, read_mark(dir, damage)?.as_ref());
        if let Some(finding) = prepared.map_err(StoreError::file(dir))? {
            return Err(mark_damaged(dir, damage, &finding));
        }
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
    /// written to the new WAL. From that row's sequence number an earlier release can see that no
    /// write up to the watermark is missing, without opening the database a second time.
    pub(crate) fn flush_for_stop(&self) -> Result<(), StoreError> {
        self.write_buffers()?;
        let mut batch = self.batch();
        batch.put(Family::Meta, keys::STOPPED_AT, &Timestamp::now().0.to_be_bytes());
        self.write(batch, false)?;
        self.watermark.checkpoint().map_err(StoreError::file(self.dir()))
    }
}
