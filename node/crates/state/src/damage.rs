//! A registry of the damaged files that a node has found, for its log, `status` and metrics.
//!
//! The store, accounting and the identity files all report here. A record stays for a day after its
//! repair, so that an alert can fire even when the repair is faster than a metrics scrape.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::serial::Mutex;

/// The maximum number of records. Beyond it, the oldest record of a repaired file is dropped first.
const MAX_RECORDS: usize = 100;
/// How long a record is shown after its repair.
const SHOWN_FOR: Duration = Duration::from_secs(24 * 3600);

/// The kind of a damaged file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileKind {
    /// A write-ahead log of the store.
    Log,
    /// A table (SST) file of the store.
    Table,
    /// A blob file of the store, which holds message bodies.
    Blob,
    /// A file that lists the files of the store, or records how far the store was written.
    Manifest,
    /// An accounting file, or the checkpoint file that belongs to the accounting files.
    Accounting,
    /// The identity, certificate or key of the node.
    Identity,
}

impl FileKind {
    /// The name of this kind in `status` and in metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Log => "log",
            Self::Table => "table",
            Self::Blob => "blob",
            Self::Manifest => "manifest",
            Self::Accounting => "accounting",
            Self::Identity => "identity",
        }
    }
}

/// The repair state of a damaged file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repair {
    /// The node is fetching an intact copy.
    Pending,
    /// The node has an intact copy of everything that the file held.
    Done,
    /// No intact copy exists; the damaged data is lost.
    Impossible,
}

impl Repair {
    /// The name of this state in `status` and in metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Pending => "repairing",
            Self::Done => "repaired",
            Self::Impossible => "lost",
        }
    }
}

/// A file that is missing, truncated or corrupt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// The kind of file.
    pub kind: FileKind,
    /// The path of the file.
    pub path: PathBuf,
    /// A description of the damage.
    pub problem: String,
    /// The repair state.
    pub repair: Repair,
    /// When the damage was found, or when its repair ended.
    pub changed_at: Timestamp,
}

/// The damage that a node has found. Clones share the records.
#[derive(Clone, Debug, Default)]
pub struct DamageLog(Arc<Mutex<Vec<Damage>>>);

impl DamageLog {
    /// Records and logs that a file is damaged and that its repair begins. Repeating a report while
    /// the repair is pending, or after it proved impossible, changes nothing.
    pub fn found(&self, kind: FileKind, path: &Path, problem: &str) {
        let mut records = self.0.lock();
        let is_open = |known: &Damage| known.path == path && known.repair != Repair::Done;
        if records.iter().any(is_open) {
            return;
        }
        tracing::error!("damaged {} file {}: {problem}", kind.name(), path.display());
        records.retain(|known| known.path != path);
        if records.len() >= MAX_RECORDS {
            let repaired = records.iter().position(|known| known.repair == Repair::Done);
            records.remove(repaired.unwrap_or(0));
        }
        records.push(Damage {
            kind,
            path: path.to_owned(),
            problem: problem.to_owned(),
            repair: Repair::Pending,
            changed_at: Timestamp::now(),
        });
    }

    /// Records and logs that the node has an intact copy of the file's data again.
    pub fn repaired(&self, path: &Path) {
        if self.end(path, Repair::Done) {
            tracing::info!("the damage in {} is repaired", path.display());
        }
    }

    /// Records and logs that no intact copy exists.
    pub fn lost(&self, path: &Path) {
        if self.end(path, Repair::Impossible) {
            tracing::error!("the damage in {} cannot be repaired: no good copy", path.display());
        }
    }

    fn end(&self, path: &Path, repair: Repair) -> bool {
        let mut records = self.0.lock();
        let is_pending =
            |known: &&mut Damage| known.path == path && known.repair == Repair::Pending;
        let Some(known) = records.iter_mut().find(is_pending) else { return false };
        (known.repair, known.changed_at) = (repair, Timestamp::now());
        true
    }

    /// The repair state of a file; `None` if it is not known to be damaged.
    #[must_use]
    pub fn state(&self, path: &Path) -> Option<Repair> {
        self.0.lock().iter().find(|known| known.path == path).map(|known| known.repair)
    }

    /// Drops the record of a file that an operator has removed or restored.
    pub fn forget(&self, path: &Path) {
        self.0.lock().retain(|known| known.path != path);
    }

    /// All records, oldest first.
    #[must_use]
    pub fn records(&self) -> Vec<Damage> {
        let now = Timestamp::now();
        let mut records = self.0.lock();
        records.retain(|one| one.repair != Repair::Done || now.since(one.changed_at) < SHOWN_FOR);
        records.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn states(log: &DamageLog) -> Vec<Repair> {
        log.records().iter().map(|damage| damage.repair).collect()
    }

    #[test]
    fn a_file_has_one_record_and_a_loss_is_final() {
        let (log, path) = (DamageLog::default(), Path::new("000012.blob"));
        log.found(FileKind::Blob, path, "checksum mismatch");
        log.found(FileKind::Blob, path, "checksum mismatch");
        assert_eq!(states(&log), [Repair::Pending]);
        log.repaired(path);
        assert_eq!(states(&log), [Repair::Done]);
        log.found(FileKind::Blob, path, "checksum mismatch");
        log.lost(path);
        log.found(FileKind::Blob, path, "checksum mismatch");
        log.repaired(path);
        assert_eq!(states(&log), [Repair::Impossible]);
    }

    #[test]
    fn repaired_records_are_evicted_first() {
        let log = DamageLog::default();
        let path = |n: usize| PathBuf::from(format!("{n}.sst"));
        (0..MAX_RECORDS).for_each(|n| log.found(FileKind::Table, &path(n), "missing"));
        log.repaired(&path(7));
        log.found(FileKind::Table, &path(MAX_RECORDS), "missing");
        assert_eq!(states(&log), [Repair::Pending; MAX_RECORDS]);
    }
}
