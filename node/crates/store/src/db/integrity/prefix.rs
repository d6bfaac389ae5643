//! Finds the writes in the WAL files that follow each other without a gap.
//!
//! Unsynced data reaches the disk in any order. RocksDB stops at a corrupt record, but not at a file
//! that ends early between two records, at a missing file, or at zeros in place of a record. It
//! would replay the later writes without the earlier ones. Every write has the next sequence number,
//! so the numbers show each such gap.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};

use convoy_state::damage::FileKind;

use super::finding::Finding;
use super::manifest::Manifest;
use super::wal::{self, Item};
use super::watermark::Mark;
use super::{file_path, numbered, truncate};

/// A WAL file that is not obsolete.
#[derive(Debug)]
pub(crate) struct Log {
    pub path: PathBuf,
    /// The length of the part that belongs to the prefix.
    pub kept_bytes: u64,
    /// What follows that part.
    rest: Option<Rest>,
    /// The length that the manifest records as synced. It may end within a record, because a sync
    /// can begin while a large record is being written.
    synced_bytes: u64,
    /// Whether the file is shorter than that, or has a gap between the records within that length.
    lacks_synced_bytes: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rest {
    Unreadable,
    AfterGap,
}

/// The writes up to the first gap.
#[derive(Debug, Default)]
pub(crate) struct Prefix {
    pub logs: Vec<Log>,
    /// Names the damaged file if the prefix lacks a write that is known to have been synced.
    pub damage: Option<Finding>,
    /// The sequence number that continues the prefix; `None` before its first write.
    next: Option<u64>,
    /// The sequence number of the first readable write after the gap.
    pub after_gap: Option<u64>,
}

impl Prefix {
    /// Reads the WAL files in `dir`, and changes none of them.
    pub(crate) fn read(dir: &Path, manifest: &Manifest, mark: Option<&Mark>) -> io::Result<Self> {
        let mut prefix = Self::default();
        for (number, path) in numbered(dir, "log")? {
            if number < manifest.first_log {
                continue;
            }
            match prefix.add(number, path, manifest) {
                // A running store has deleted the file since it was listed.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                added => added?,
            }
        }
        let damaged = prefix.incomplete_closed_log(dir, manifest).or_else(|| {
            prefix.lacks_synced_write(manifest, mark).then(|| prefix.file_at_gap(dir, mark))
        });
        prefix.damage = damaged.map(|path| prefix.finding(&path));
        Ok(prefix)
    }

    fn add(&mut self, number: u64, path: PathBuf, manifest: &Manifest) -> io::Result<()> {
        let (mut kept_bytes, mut rest) = (0, None);
        // Some column families may have been flushed far beyond the start of the oldest file.
        let may_begin_at = |first| number == manifest.first_log || first <= manifest.flushed + 1;
        let file = File::open(&path)?;
        let synced_bytes = manifest.closed_logs.get(&number).copied().unwrap_or(0);
        let mut lacks_synced_bytes = file.metadata()?.len() < synced_bytes;
        wal::read(file, |item| {
            let Item::Record { bytes, end } = item else {
                rest.get_or_insert(Rest::Unreadable);
                self.next.get_or_insert(manifest.flushed + 1);
                return;
            };
            let Some(sequences) = wal::sequences(bytes) else { return };
            let (first, last) = sequences.into_inner();
            let follows = self.next.map_or_else(|| may_begin_at(first), |next| first == next);
            if follows && rest.is_none() {
                (kept_bytes, self.next) = (end, Some(last + 1));
            } else {
                rest.get_or_insert(Rest::AfterGap);
                self.after_gap.get_or_insert(first);
                lacks_synced_bytes |= end <= synced_bytes;
            }
        })?;
        self.logs.push(Log { path, kept_bytes, rest, synced_bytes, lacks_synced_bytes });
        Ok(())
    }

    fn log(&self, path: &Path) -> Option<&Log> {
        self.logs.iter().find(|log| log.path == path)
    }

    fn incomplete_closed_log(&self, dir: &Path, manifest: &Manifest) -> Option<PathBuf> {
        let mut paths = manifest.closed_logs.keys().map(|number| file_path(dir, *number, "log"));
        paths.find(|path| self.log(path).is_none_or(|log| log.lacks_synced_bytes))
    }

    fn lacks_synced_write(&self, manifest: &Manifest, mark: Option<&Mark>) -> bool {
        // RocksDB syncs the WAL before it flushes.
        let synced = manifest.flushed.max(mark.map_or(0, |mark| mark.sequence));
        // A version that keeps no watermark may have opened the store since, and then any readable
        // write may have been synced. Every start flushes the WAL and creates a manifest.
        let is_current = mark.is_some_and(|mark| {
            mark.manifest == manifest.number
                || mark.log >= manifest.first_log
                || mark.sequence > manifest.flushed
        });
        self.next.unwrap_or(manifest.flushed + 1) <= synced
            || self.after_gap.is_some_and(|first| first <= synced || !is_current)
    }

    /// The file that should continue the prefix.
    fn file_at_gap(&self, dir: &Path, mark: Option<&Mark>) -> PathBuf {
        let marked = file_path(dir, mark.map_or(0, |mark| mark.log), "log");
        let log = match self.logs.iter().position(|log| log.rest.is_some()) {
            Some(at) if self.logs[at].rest == Some(Rest::Unreadable) => self.logs.get(at),
            Some(at) => self.logs[..=at].iter().rfind(|log| log.kept_bytes > 0),
            None => self.logs.last().filter(|log| log.path > marked),
        };
        log.map_or(marked, |log| log.path.clone())
    }

    fn finding(&self, path: &Path) -> Finding {
        let problem = match self.log(path) {
            None => "it is missing".to_owned(),
            Some(Log { rest: None, .. }) => "it is truncated".to_owned(),
            Some(log) => format!("it is truncated or corrupt at byte {}", log.kept_bytes),
        };
        Finding::new(FileKind::Log, path, &problem)
    }

    /// Removes all that follows the prefix. A crash midway leaves the same prefix.
    pub(crate) fn discard_rest(&self) -> io::Result<()> {
        self.logs.iter().filter(|log| log.rest.is_some()).try_for_each(Log::discard_rest)
    }
}

impl Log {
    fn discard_rest(&self) -> io::Result<()> {
        let (path, mut length) = (&self.path, self.kept_bytes);
        tracing::warn!(
            "discarding {} from byte {length} on: these writes are incomplete or follow a gap, and \
             are not recorded as synced",
            path.display()
        );
        if length < self.synced_bytes {
            // RocksDB requires the recorded length, and skips zeros.
            length = self.synced_bytes.next_multiple_of(wal::BLOCK_BYTES as u64);
            let mut file = File::options().write(true).open(path)?;
            file.seek(SeekFrom::Start(self.kept_bytes))?;
            io::copy(&mut io::repeat(0).take(length - self.kept_bytes), &mut file)?;
        }
        truncate(path, length)
    }
}
