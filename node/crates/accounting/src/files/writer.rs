//! The file writer: appends rows to this node's accounting files, and names, numbers and rotates
//! them.
//!
//! A job (one entry of the group's log) is complete once the checkpoint (`wire::Ledger`) records
//! it. The files are synced first and then the checkpoint, for many jobs at a time. A crash can
//! leave rows and files that the checkpoint on disk does not list; the jobs are then replayed with
//! the same result. A failed write is retried until it succeeds, so no row is ever skipped.
//!
//! Other threads read the most recently published checkpoint in order to send the files in a
//! snapshot.

mod install;
mod repair;
mod replaced_member;
mod retention;
mod sync;
mod verify;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use convoy_base::clock::Timestamp;
use convoy_base::id::GroupId;
use convoy_message::Record;
use convoy_state::machine::MachineError;
use convoy_state::model::OutboxPosition;
use tracing::{error, warn};

use super::checkpoint::CheckpointSlots;
use super::disk::{Disk, Mode};
use super::integrity::{self, Integrity, ListedFile};
use super::naming;
use super::output::{self, AccountingFileStats, OutFile, RowBuffer};
use super::rotation::{self, Rotations, finish};
use super::snapshot::SnapshotFiles;
use crate::files::rewind;
use crate::files::webhook_batches::{self, PendingBatches};
use crate::model::{AccountingDirs, Marks};
use crate::wire;

/// Maximum size of unsynced rows. One second of rows exceeds it only at very high sending rates.
const MAX_UNSYNCED_BYTES: usize = 4 << 20;

/// The retry policy for file system errors.
pub(crate) trait IoRetryPolicy: Send + 'static {
    /// Reports the failure `what` and waits before the next attempt. Returns false if the caller
    /// should give up because the node is stopping.
    fn failed(&mut self, what: &str) -> bool;

    /// Reports that a retry has succeeded.
    fn recovered(&mut self);
}

/// The changes to the files that one log entry requires.
pub(crate) struct Job<'a> {
    pub index: u64,
    pub now: Timestamp,
    pub utc_offset_s: i32,
    /// Random ID of the accounting log, which distinguishes it from the log of another cluster.
    pub log_id: u64,
    /// A new layout of the files, which takes effect with this entry.
    pub layout: Option<&'a wire::Layout>,
    pub rotate: Option<&'a wire::Rotate>,
    /// Webhook batches that their web servers have accepted.
    pub posted: &'a [wire::Posted],
    pub rows: &'a [&'a Record],
    /// The high-water marks after these rows.
    pub marks: &'a Marks,
}

pub(crate) struct FileWriter<D: Disk> {
    disk: D,
    dirs: AccountingDirs,
    retry_policy: Box<dyn IoRetryPolicy>,
    ledger: wire::Ledger,
    /// Holds the checkpoint as published to other threads, its slots on disk, and the damage log.
    integrity: Arc<Integrity>,
    /// Whether the checkpoint on disk matches the one in memory. Moving a finished file does not
    /// count as a difference.
    synced: bool,
    unsynced: BTreeMap<PathBuf, Unsynced>,
    /// Whether crash recovery has made the files consistent with the checkpoint.
    repaired: bool,
    files: Vec<OutFile>,
    /// Files that could not be moved, remembered so that each failure is logged only once.
    failed_moves: HashSet<String>,
    /// By configured path, the period in which a webhook's batches are not checked for their age.
    expiry_pauses: HashMap<String, Range<u64>>,
    /// Directory locks that show other nodes on this machine which directories are in use.
    directory_locks: HashMap<PathBuf, D::Claim>,
    /// Whether the existing files were written by another cluster.
    has_other_cluster_files: bool,
}

impl<D: Disk> FileWriter<D> {
    pub(crate) fn new(disk: D, dirs: AccountingDirs, retry_policy: Box<dyn IoRetryPolicy>) -> Self {
        Self {
            disk,
            dirs,
            retry_policy,
            ledger: wire::Ledger::default(),
            integrity: Arc::default(),
            synced: true,
            unsynced: BTreeMap::new(),
            expiry_pauses: HashMap::new(),
            repaired: false,
            files: Vec::new(),
            failed_moves: HashSet::new(),
            directory_locks: HashMap::new(),
            has_other_cluster_files: false,
        }
    }

    /// Publishes the checkpoint and reports damage through `integrity`. Call this before `open`.
    pub(crate) fn reporting_to(self, integrity: Arc<Integrity>) -> Self {
        Self { integrity, ..self }
    }

    /// Loads the checkpoint and resumes the files that it lists. `log_id`, `layout` and `marks`
    /// come from the group's state, which may be older than the checkpoint.
    pub(crate) fn open(
        &mut self,
        log_id: Option<u64>,
        layout: &wire::Layout,
        marks: &Marks,
    ) -> Result<(), MachineError> {
        if self.integrity.slots.lock().is_none() {
            self.discard_received();
        }
        let directory = self.dirs.checkpoint.clone();
        let loaded = self.retry("read the accounting checkpoint", |disk| {
            CheckpointSlots::load(disk, directory.clone())
        })?;
        *self.integrity.slots.lock() = Some(loaded.0);
        self.integrity.verify_checkpoint(&mut self.disk);
        self.ledger = loaded.1;
        self.files = self.out_files(layout);
        self.lock_directories();
        let recovered = self.recover_if_behind(marks);
        self.try_repair();
        if let Some(log_id) = log_id {
            self.bind_to_log(log_id);
        }
        if self.add_checksums() || recovered {
            self.store_amended();
        }
        self.publish();
        Ok(())
    }

    /// Returns the handle through which snapshots send and receive the files.
    pub(crate) fn snapshot_files(&self) -> SnapshotFiles<D> {
        SnapshotFiles::new(self.disk.clone(), self.dirs.clone(), Arc::clone(&self.integrity))
    }

    fn publish(&self) {
        self.integrity.ledger.lock().clone_from(&self.ledger);
    }

    fn out_files(&self, layout: &wire::Layout) -> Vec<OutFile> {
        let files = layout.files.iter().filter(|definition| definition.command.is_empty());
        files.map(|definition| OutFile::new(&self.dirs.base, definition)).collect()
    }

    fn lock_directories(&mut self) {
        let directories = self.files.iter().map(|file| file.naming.directory.clone());
        for directory in directories.collect::<Vec<_>>() {
            self.lock_directory(&directory);
        }
    }

    fn mark(&self, group: GroupId) -> OutboxPosition {
        let mark = self.ledger.marks.iter().find(|m| m.partition == group.0);
        wire::position(mark.and_then(|m| m.upto))
    }

    /// Binds the checkpoint to the log with this ID. A checkpoint of a different log is discarded,
    /// and its files are left untouched.
    fn bind_to_log(&mut self, log_id: u64) {
        if self.ledger.founding != 0 && self.ledger.founding != log_id {
            warn!("the accounting checkpoint belongs to another cluster, starting new files");
            self.ledger = wire::Ledger::default();
            self.has_other_cluster_files = true;
        }
        self.ledger.founding = log_id;
    }

    /// Detects a change of log or a rewind of the store. Call this before selecting the entry's
    /// rows, with the high-water marks from before the entry.
    pub(crate) fn prepare_entry(
        &mut self,
        entry: &wire::Entry,
        log_id: u64,
        index: u64,
        marks: &Marks,
    ) {
        self.bind_to_log(log_id);
        if rewind::detect_rewind(&mut self.ledger, index, Timestamp(entry.now_ms), marks) {
            warn!(
                "the store is older than the accounting files, rows already in the files will be \
                 skipped"
            );
        }
    }

    /// Whether this row is already in the files even though the group's state does not record it.
    pub(crate) fn has_row(&self, partition: GroupId, at: OutboxPosition, row: &Record) -> bool {
        rewind::has_row(&self.ledger, partition, at, row.logged_at)
    }

    /// Applies a log entry to the files, unless it has already been applied.
    pub(crate) fn apply(&mut self, job: &Job<'_>) -> Result<(), MachineError> {
        self.bind_to_log(job.log_id);
        let before = job.layout.map(|layout| {
            let files = self.out_files(layout);
            std::mem::replace(&mut self.files, files)
        });
        if job.index <= self.ledger.applied {
            return Ok(());
        }
        self.repair()?;
        let mut next = self.ledger.clone();
        next.applied = job.index;
        next.latest_ms = next.latest_ms.max(next.now_ms).max(job.now.as_millis());
        next.now_ms = rotation::time_after(Timestamp(next.now_ms), job.now).as_millis();
        next.marks = wire::marks(job.marks);
        for series_entry in &mut next.series {
            series_entry.begun.clear();
            series_entry.abandoned.clear();
            // Check that the open file is intact before rotating it. A file that is missing after
            // rotation is not reported as damaged, because the operator is assumed to have removed
            // it.
            self.keep_open(series_entry)?;
        }
        if let Some(before) = before {
            self.finish_changed(&mut next, &before);
        }
        let posted = self.forget_posted(job.posted, &mut next);
        self.finish_due(&mut next, job);
        let files = std::mem::take(&mut self.files);
        let written = files.iter().try_for_each(|file| self.write(file, &mut next, job));
        self.files = files;
        written?;
        self.advance(next)?;
        self.remove_forgotten(&posted)?;
        self.move_finished();
        Ok(())
    }

    /// Closes files that are no longer configured or whose format has changed.
    fn finish_changed(&self, next: &mut wire::Ledger, before: &[OutFile]) {
        for series_entry in &mut next.series {
            let old = before.iter().find(|f| f.definition.path == series_entry.path);
            let new = self.files.iter().find(|f| f.definition.path == series_entry.path);
            let move_to = old.or(new).map_or("", |f| f.definition.move_to.as_str());
            let same = match (old, new) {
                (Some(old), Some(new)) => output::same_format(&old.definition, &new.definition),
                (None, Some(_)) => true,
                (_, None) => false,
            };
            if !same {
                finish(series_entry, move_to);
            }
            // If a webhook has become a plain file, its pending batches are left to the operator. A
            // webhook that was removed from the configuration keeps them, and resumes if it is
            // added again.
            if new.is_some_and(|f| f.definition.post_interval_s.is_none()) {
                series_entry.posts_from.clear();
            }
        }
    }

    /// Closes the files that are due for rotation: at midnight, after `move-interval`, or on the
    /// operator's command.
    fn finish_due(&self, next: &mut wire::Ledger, job: &Job<'_>) {
        let now = Timestamp(next.now_ms);
        let today = naming::date(now, job.utc_offset_s);
        for file in &self.files {
            let definition = &file.definition;
            let Some(series_entry) = next.series.iter_mut().find(|s| s.path == definition.path)
            else {
                continue;
            };
            let requested = job.rotate.is_some_and(|rotate| rotation::selects(rotate, definition));
            if requested || rotation::is_due(series_entry, definition, now, &today) {
                finish(series_entry, &definition.move_to);
            }
        }
        next.series.retain(|series_entry| {
            let configured =
                self.files.iter().any(|file| file.definition.path == series_entry.path);
            let closed = configured && !series_entry.closed.is_empty();
            let waits = !series_entry.finished.is_empty() || !series_entry.posts_from.is_empty();
            series_entry.open.is_some() || waits || closed || series_entry.date >= today
        });
    }

    fn write(
        &mut self,
        file: &OutFile,
        next: &mut wire::Ledger,
        job: &Job<'_>,
    ) -> Result<(), MachineError> {
        let mut rows = file.format.rows(job.rows, job.utc_offset_s).peekable();
        if rows.peek().is_none() {
            return Ok(());
        }
        let now = Timestamp(next.now_ms);
        let today = naming::date(now, job.utc_offset_s);
        let mut writer = RowBuffer {
            file,
            series: output::series(next, &file.definition.path),
            now,
            today,
            waiting: None,
        };
        for (kind, row) in rows {
            if writer.is_full(row.len()) {
                self.flush(&mut writer)?;
                finish(writer.series, &file.definition.move_to);
            }
            writer.add(kind, &row);
        }
        self.flush(&mut writer)
    }

    /// Writes the buffered rows to the open file, creating a new file if none is open.
    fn flush(&mut self, writer: &mut RowBuffer<'_>) -> Result<(), MachineError> {
        let Some(waiting) = writer.waiting.take() else { return Ok(()) };
        loop {
            if writer.series.open.is_none() {
                self.create_file(writer, &waiting.bytes)?;
            }
            let open = writer.series.open.as_mut().expect("a file has just been created");
            let path = writer.file.naming.directory.join(&open.name);
            let at = open.length_bytes;
            let written = self.retry("write to an accounting file", |disk| {
                match disk.write_unsynced(&path, at, &waiting.bytes) {
                    Err(e) if is_interference(&e) => Ok(false),
                    result => result.map(|()| true),
                }
            })?;
            if written {
                open.length_bytes += waiting.bytes.len() as u64;
                open.checksum = open.checksum.map(|sum| integrity::extend(sum, &waiting.bytes));
                open.rows += waiting.rows;
                for of_type in &waiting.counts {
                    output::count(&mut open.counts, &of_type.r#type, of_type.rows);
                }
                open.last_row_ms = writer.now.as_millis();
                let (_, unsynced) = self.unsynced.entry(path).or_insert_with(|| begin(at));
                unsynced.extend_from_slice(&waiting.bytes);
                return Ok(());
            }
            if !self.keep_open(writer.series)? {
                finish(writer.series, &writer.file.definition.move_to);
            }
        }
    }

    /// Creates a file with the day's next free number. The name is recorded in the checkpoint
    /// before the file is created. Any file that the checkpoint does not list therefore cannot have
    /// been created by this writer.
    fn create_file(&mut self, writer: &mut RowBuffer<'_>, rows: &[u8]) -> Result<(), MachineError> {
        let OutFile { definition, format, naming } = writer.file;
        let series = &mut *writer.series;
        if series.date < writer.today {
            series.date.clone_from(&writer.today);
            series.next_number = 0;
        }
        let header = format.header();
        let start = [&header[..], rows].concat();
        let moved = self.dirs.base.join(&definition.move_to);
        let mut places = vec![&naming.directory];
        places.extend((!definition.move_to.is_empty()).then_some(&moved));
        let name = loop {
            let name = naming.file(&series.date, series.next_number);
            series.next_number += 1;
            let mut taken = !definition.move_to.is_empty()
                && rotation::is_used_by_other_series(&self.ledger, &definition.path, &name);
            for dirs in &places {
                self.lock_directory(dirs);
                taken = taken || self.is_taken(&dirs.join(&name), header.len(), &start)?;
            }
            if !taken {
                break name;
            }
        };
        series.world_readable = definition.world_readable;
        if definition.post_interval_s.is_some() && series.posts_from.is_empty() {
            series.posts_from.clone_from(&name);
        }
        let mut announced = self.ledger.clone();
        output::series(&mut announced, &definition.path).begun.push(name.clone());
        self.commit(announced)?;
        let mode = if definition.world_readable { Mode::World } else { Mode::Group };
        let path = naming.directory.join(&name);
        let what = format!("create the accounting file {}", path.display());
        self.retry(&what, |disk| disk.create(&path, &header, mode))?;
        // The directory may have just been created, so lock it now.
        self.lock_directory(&naming.directory);
        series.open = Some(wire::Segment {
            name,
            length_bytes: header.len() as u64,
            opened_ms: writer.now.as_millis(),
            rows: 0,
            last_row_ms: 0,
            counts: Vec::new(),
            checksum: Some(integrity::extend(0, &header)),
            withheld: false,
        });
        self.delete_old(writer);
        Ok(())
    }

    /// Retries `operation` until it succeeds or the node stops. Accepted rows must be written, so
    /// the group waits in the meantime.
    fn retry<T>(
        &mut self,
        what: &str,
        mut operation: impl FnMut(&mut D) -> io::Result<T>,
    ) -> Result<T, MachineError> {
        let mut failed = false;
        loop {
            match operation(&mut self.disk) {
                Ok(value) => {
                    if failed {
                        self.retry_policy.recovered();
                    }
                    return Ok(value);
                }
                Err(source) => {
                    failed = true;
                    if !self.retry_policy.failed(&format!("cannot {what}: {source}")) {
                        return Err(MachineError::Io { context: what.to_owned(), source });
                    }
                }
            }
        }
    }

    /// Index of the last log entry that has been written to the files.
    pub(crate) const fn applied(&self) -> u64 {
        self.ledger.applied
    }

    /// The latest timestamp of any applied entry.
    pub(crate) const fn now(&self) -> Timestamp {
        Timestamp(self.ledger.now_ms)
    }

    /// The status of each configured file.
    pub(crate) fn file_stats(&self) -> Vec<AccountingFileStats> {
        let series = |path: &str| self.ledger.series.iter().find(|s| s.path == path);
        let stats = |file: &OutFile| file.stats(&self.dirs.base, series(&file.definition.path));
        self.files.iter().map(stats).collect()
    }

    /// The open files with their rotation settings.
    pub(crate) fn rotations(&self) -> Rotations {
        Rotations::new(self.files.iter().filter_map(|file| {
            let series_entry =
                self.ledger.series.iter().find(|s| s.path == file.definition.path)?;
            Some((file.definition.clone(), series_entry.clone()))
        }))
    }
}

fn is_interference(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof)
}

fn report_interference(path: &Path) {
    error!("accounting file {} was removed or truncated by another process", path.display());
}

// Removal of posted webhook batches, either because a log entry marks them as posted or because a
// snapshot no longer contains them.
//
// Before a batch is deleted, it is added to the checkpoint's list of files to remove at startup. A
// crash therefore cannot leave a batch behind that would be posted again.

impl<D: Disk> FileWriter<D> {
    /// Removes posted batches from the checkpoint `next`. Returns the files to delete once that
    /// checkpoint has been written.
    fn forget_posted(&self, posted: &[wire::Posted], next: &mut wire::Ledger) -> Vec<PathBuf> {
        let mut gone = Vec::new();
        for batch in posted {
            let Some(series) = next.series.iter_mut().find(|s| s.path == batch.path) else {
                continue;
            };
            let staged = PendingBatches::of(&self.dirs.base, series);
            let Some(staged) = staged.filter(|staged| staged.contains(&batch.name)) else {
                continue;
            };
            series.closed.retain(|file| file.name != batch.name);
            series.begun.push(batch.name.clone());
            gone.push(staged.directory().join(&batch.name));
        }
        gone
    }

    /// Deletes files that the checkpoint no longer lists.
    fn remove_forgotten(&mut self, gone: &[PathBuf]) -> Result<(), MachineError> {
        gone.iter().try_for_each(|path| {
            self.retry("remove a posted webhook batch", |disk| disk.remove(path))
        })
    }

    /// The paths of all files that the checkpoint lists, and of all pending webhook batches.
    fn own_paths(&mut self) -> Result<HashSet<PathBuf>, MachineError> {
        let (base, mut ledger) = (self.dirs.base.clone(), self.ledger.clone());
        self.retry("list accounting files", |disk| {
            webhook_batches::add_all_batches(disk, &base, &mut ledger)
        })?;
        Ok(integrity::listed_files(&ledger, &base).into_iter().map(|item| item.path).collect())
    }

    /// Handles local webhook batches that a received snapshot does not contain, which means that
    /// they were posted while this node was out of contact. Returns the files to delete once the
    /// snapshot's checkpoint `next` has been written. If `same_log` is false, the batches come from
    /// another accounting log or from before this node lost its store; they are then renamed
    /// instead of deleted, so that their records are kept.
    fn forget_missing(
        &mut self,
        items: &[ListedFile],
        next: &mut wire::Ledger,
        same_log: bool,
    ) -> Result<Vec<PathBuf>, MachineError> {
        let in_snapshot: HashSet<&Path> = items.iter().map(|item| item.path.as_path()).collect();
        let mut gone = Vec::new();
        for series in &mut next.series {
            let Some(staged) = PendingBatches::of(&self.dirs.base, series) else { continue };
            for name in self.retry("list accounting files", |disk| staged.list(disk))? {
                let path = staged.directory().join(&name);
                if in_snapshot.contains(path.as_path()) {
                    continue;
                }
                if same_log {
                    series.begun.push(name);
                    gone.push(path);
                } else {
                    let other =
                        self.retry("rename a webhook batch", |disk| set_aside(disk, &path))?;
                    warn!(
                        "{} was already posted and has been renamed to {}",
                        path.display(),
                        other.display()
                    );
                }
            }
        }
        Ok(gone)
    }
}

/// The offset and content of the rows at the end of a file that may not be on stable storage yet.
type Unsynced = (u64, Vec<u8>);

/// No rows at offset `at`, with room for a second of ordinary traffic, since growing copies them.
fn begin(at: u64) -> Unsynced {
    (at, Vec::with_capacity(MAX_UNSYNCED_BYTES / 4))
}

/// Renames a file to an unused name that belongs to no series, and returns the new path.
fn set_aside(disk: &mut impl Disk, path: &Path) -> io::Result<PathBuf> {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let mut number = 1;
    let other = loop {
        let other = path.with_file_name(format!("{name}.other-{number}"));
        if disk.length(&other)?.is_none() {
            break other;
        }
        number += 1;
    };
    disk.rename(path, &other)?;
    Ok(other)
}

#[cfg(test)]
mod tests;
