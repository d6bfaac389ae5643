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

use super::checkpoint::{CheckpointSlots, MISMATCH, MISSING};
use super::disk::{Disk, Mode, ReadHandle};
use super::naming::Naming;
use crate::wire;

/// Chunk size for reading files.
pub(crate) const CHUNK_BYTES: usize = 256 << 10;

/// An accounting file that a checkpoint lists.
#[derive(Clone, Debug)]
pub(crate) struct ListedFile {
    /// The file's name within a snapshot.
    pub key: String,
    /// The configured path of the file's series.
    pub series: String,
    pub name: String,
    /// The file's final path.
    pub path: PathBuf,
    /// The temporary path of a received file, used until all files have arrived.
    pub staged: PathBuf,
    pub length_bytes: u64,
    pub mode: Mode,
    /// Whether a snapshot may omit the file: a webhook batch may have been posted, or the sender
    /// may have withheld the file.
    pub may_be_gone: bool,
    /// CRC-32 of the first `length_bytes` bytes, or `None` if an older release wrote the file.
    pub checksum: Option<u32>,
    /// Whether rows are still being appended to the file.
    pub is_open: bool,
}

/// The files that a checkpoint lists.
pub(crate) fn listed_files(ledger: &wire::Ledger, base: &Path) -> Vec<ListedFile> {
    let mut items = Vec::new();
    for (number, one) in ledger.series.iter().enumerate() {
        let finished = one.finished.iter().chain(&one.closed).map(|file| ListedFile {
            may_be_gone: !one.posts_from.is_empty(),
            checksum: file.checksum,
            ..listed_file(one, base, &file.name, file.length_bytes)
        });
        let all = open_file(one, base).into_iter().chain(finished);
        items.extend(all.map(|item| ListedFile { key: key(number, &item.name), ..item }));
    }
    items
}

/// The open file of a series. Its `key` is left empty.
pub(crate) fn open_file(series: &wire::Series, base: &Path) -> Option<ListedFile> {
    series.open.as_ref().map(|open| ListedFile {
        may_be_gone: open.withheld,
        checksum: open.checksum,
        is_open: true,
        ..listed_file(series, base, &open.name, open.length_bytes)
    })
}

fn listed_file(series: &wire::Series, base: &Path, name: &str, length_bytes: u64) -> ListedFile {
    let directory = Naming::new(base, &series.path).directory;
    ListedFile {
        key: String::new(),
        series: series.path.clone(),
        name: name.to_owned(),
        path: directory.join(name),
        staged: directory.join(format!(".{name}.incoming")),
        length_bytes,
        mode: if series.world_readable { Mode::World } else { Mode::Group },
        may_be_gone: false,
        checksum: None,
        is_open: false,
    }
}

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
        listed_files(&self.ledger.lock(), &self.base)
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

/// Builds a file's snapshot key. It includes the series, because two series in different
/// directories may use the same file name.
pub(super) fn key(series: usize, name: &str) -> String {
    format!("{series}/{name}")
}
