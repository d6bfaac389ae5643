//! Checksum verification of accounting files, and tracking of damaged ones.
//!
//! The checkpoint holds a CRC-32 of every file that it lists. The file writer, snapshots, webhooks
//! and the scrub all verify files against it and report damage here. The scrub then repairs the
//! reported files.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use convoy_base::serial::Mutex;
use convoy_state::damage::{DamageLog, FileKind, Repair};

use super::checkpoint::CheckpointSlots;
use super::disk::{Disk, ReadHandle};
use super::snapshot::{self, ListedFile};
use crate::wire;

/// Chunk size for reading files.
pub(crate) const CHUNK_BYTES: usize = 256 << 10;
/// Problem description for a file whose content has changed.
pub(crate) const MISMATCH: &str = "checksum mismatch";
/// Problem description for a file that does not exist.
pub(crate) const MISSING: &str = "the file is missing";

/// The checkpoint and damage state, shared by all accounting components of a node.
#[derive(Debug, Default)]
pub(crate) struct Integrity {
    pub damage: DamageLog,
    /// Base directory for relative paths of accounting files.
    pub base: PathBuf,
    /// The checkpoint that the file writer published last.
    pub ledger: Mutex<wire::Ledger>,
    /// The checkpoint's slots on disk; `None` until the file writer is opened.
    pub slots: Mutex<Option<CheckpointSlots>>,
    /// Whether there are other replicas, which may have good copies.
    has_peers: AtomicBool,
    /// Damaged files that wait for a good copy.
    awaiting_repair: Mutex<BTreeMap<PathBuf, ListedFile>>,
}

impl Integrity {
    pub(crate) fn new(base: PathBuf, damage: DamageLog, has_peers: bool) -> Self {
        Self { base, damage, has_peers: has_peers.into(), ..Self::default() }
    }

    pub(crate) fn set_has_peers(&self, has_peers: bool) {
        self.has_peers.store(has_peers, Ordering::Relaxed);
    }

    /// Whether a file with this checksum can be fetched from another replica. Without a checksum,
    /// the copy could not be verified.
    pub(crate) fn can_fetch(&self, checksum: Option<u32>) -> bool {
        checksum.is_some() && self.has_peers.load(Ordering::Relaxed)
    }

    /// The files that the checkpoint lists.
    pub(crate) fn files(&self) -> Vec<ListedFile> {
        snapshot::listed_files(&self.ledger.lock(), &self.base)
    }

    /// The file at `path`, if the checkpoint lists it.
    pub(crate) fn file(&self, path: &Path) -> Option<ListedFile> {
        self.files().into_iter().find(|file| file.path == path)
    }

    /// Records a damaged file as awaiting repair, or as lost if no good copy can be fetched.
    pub(crate) fn report(&self, file: &ListedFile, problem: &str) {
        if !self.can_fetch(file.checksum) {
            return self.report_lost(&file.path, problem);
        }
        self.damage.found(FileKind::Accounting, &file.path, problem);
        if self.is_being_repaired(&file.path) {
            self.awaiting_repair.lock().insert(file.path.clone(), file.clone());
        }
    }

    pub(crate) fn report_lost(&self, path: &Path, problem: &str) {
        self.damage.found(FileKind::Accounting, path, problem);
        self.damage.lost(path);
    }

    pub(crate) fn is_being_repaired(&self, path: &Path) -> bool {
        self.damage.state(path) == Some(Repair::Pending)
    }

    pub(crate) fn is_damaged(&self, path: &Path) -> bool {
        self.damage.state(path).is_some_and(|state| state != Repair::Done)
    }

    /// The damaged files that wait for a good copy.
    pub(crate) fn awaiting_repair(&self) -> Vec<ListedFile> {
        let mut wanted = self.awaiting_repair.lock();
        wanted.retain(|path, _| self.is_being_repaired(path));
        wanted.values().cloned().collect()
    }

    /// Verifies both copies of the checkpoint and restores a damaged one.
    pub(crate) fn verify_checkpoint(&self, disk: &mut impl Disk) {
        if let Some(slots) = &*self.slots.lock() {
            slots.check(disk, &self.damage);
        }
    }
}

/// The checksum of a file after `bytes` are appended to it.
pub(crate) fn extend(checksum: u32, bytes: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new_with_initial(checksum);
    hasher.update(bytes);
    hasher.finalize()
}

/// Passes the first `length` bytes of a file to `each`, in chunks.
pub(crate) fn read_chunks(
    file: &impl ReadHandle,
    length: u64,
    mut each: impl FnMut(Vec<u8>) -> io::Result<()>,
) -> io::Result<()> {
    (0..length).step_by(CHUNK_BYTES).try_for_each(|at| {
        let bytes = usize::try_from(length - at).unwrap_or(usize::MAX).min(CHUNK_BYTES);
        each(file.read_at(at, bytes)?)
    })
}

/// The checksum of the first `length` bytes of a file. `throttle` is called with the size of each
/// chunk.
pub(crate) fn checksum_of(
    file: &impl ReadHandle,
    length: u64,
    mut throttle: impl FnMut(usize) -> io::Result<()>,
) -> io::Result<u32> {
    let mut checksum = 0;
    read_chunks(file, length, |chunk| {
        checksum = extend(checksum, &chunk);
        throttle(chunk.len())
    })?;
    Ok(checksum)
}

/// Verifies a file and describes its damage, if any. A finished file that is missing does not count
/// as damaged, because operators move and delete such files. An `Err` means that the file could not
/// be verified, not that it is damaged.
pub(crate) fn verify_file(
    disk: &impl Disk,
    file: &ListedFile,
    throttle: impl FnMut(usize) -> io::Result<()>,
) -> io::Result<Option<String>> {
    let Some(held) = disk.open_for_reading(&file.path)? else {
        return Ok(file.is_open.then(|| MISSING.to_owned()));
    };
    let length = held.length()?;
    if length < file.length_bytes {
        return Ok(Some(truncated(length, file.length_bytes)));
    }
    let Some(expected) = file.checksum else { return Ok(None) };
    match checksum_of(&held, file.length_bytes, throttle) {
        Ok(found) => Ok((found != expected).then(|| MISMATCH.to_owned())),
        Err(error) if error.kind() == io::ErrorKind::Interrupted => Err(error),
        Err(error) => Ok(Some(format!("the file cannot be read: {error}"))),
    }
}

/// Problem description for a file that is too short.
pub(crate) fn truncated(length: u64, expected: u64) -> String {
    format!("truncated to {length} of {expected} bytes")
}
