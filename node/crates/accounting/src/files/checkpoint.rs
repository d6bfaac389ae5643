//! Checkpoint storage. The checkpoint (`wire::Ledger`) records what the accounting files contain.
//! It is kept in two identical slots, `ledger.0` and `ledger.1`, which are written one after the
//! other. One slot is therefore intact after any crash, and a damaged slot can be restored from the
//! other.

use std::io;
use std::path::{Path, PathBuf};

use convoy_state::damage::{DamageLog, FileKind};
use prost::Message as _;
use rustix::io::Errno;
use tracing::warn;

use super::disk::{Disk, Mode};
use crate::wire;

/// Size of a slot's header: the sequence number, the checkpoint's length, and a checksum.
const HEADER_BYTES: usize = 16;
/// Problem description for a file whose content has changed.
pub(crate) const MISMATCH: &str = "checksum mismatch";
/// Problem description for a file that does not exist.
pub(crate) const MISSING: &str = "the file is missing";

/// The two on-disk slots of the checkpoint, and the content last written to them.
#[derive(Debug)]
pub(crate) struct CheckpointSlots {
    directory: PathBuf,
    sequence: u64,
    /// The expected content of both slots; empty before the first write.
    bytes: Vec<u8>,
}

impl CheckpointSlots {
    /// Reads the newest intact slot. If neither slot is intact, the checkpoint is empty.
    pub(crate) fn load(disk: &impl Disk, directory: PathBuf) -> io::Result<(Self, wire::Ledger)> {
        let read = |slot| read_slot(disk, &directory.join(slot_name(slot)));
        let newest = [read(0)?, read(1)?].into_iter().flatten().max_by_key(|slot| slot.0);
        let bytes = newest.as_ref().map(|(sequence, ledger)| encode(*sequence, ledger));
        let (sequence, ledger) = newest.unwrap_or_default();
        Ok((Self { directory, sequence, bytes: bytes.unwrap_or_default() }, ledger))
    }

    /// Writes the checkpoint to both slots.
    pub(crate) fn store(&mut self, disk: &mut impl Disk, ledger: &wire::Ledger) -> io::Result<()> {
        let sequence = self.sequence + 1;
        let bytes = encode(sequence, ledger);
        // Write the slot `sequence % 2` first, because older releases write each checkpoint to that
        // slot only.
        for slot in [sequence % 2, self.sequence % 2] {
            write_slot(disk, &self.directory.join(slot_name(slot)), &bytes)?;
        }
        (self.sequence, self.bytes) = (sequence, bytes);
        Ok(())
    }

    /// Rewrites any slot that is damaged or holds an older checkpoint. Damage is also reported to
    /// `damage`.
    pub(crate) fn check(&self, disk: &mut impl Disk, damage: &DamageLog) {
        if self.bytes.is_empty() {
            return;
        }
        for path in [0, 1].map(|slot| self.directory.join(slot_name(slot))) {
            if disk.read(&path).is_ok_and(|bytes| bytes.as_ref() == Some(&self.bytes)) {
                // The slot is intact. If an earlier repair failed, a later write has fixed it.
                damage.repaired(&path);
                continue;
            }
            match read_slot(disk, &path) {
                Ok(Ok((sequence, _))) if sequence < self.sequence => {}
                // After the very first checkpoint, one slot may not exist yet, which is not damage.
                Ok(Err(_)) if self.sequence == 1 => {}
                Ok(Err(problem)) => damage.found(FileKind::Accounting, &path, problem),
                Ok(Ok(_)) | Err(_) => continue,
            }
            match write_slot(disk, &path, &self.bytes) {
                Ok(()) => damage.repaired(&path),
                Err(error) => warn!("cannot write {}: {error}", path.display()),
            }
        }
    }
}

/// Reads a slot. Returns its sequence number and checkpoint, or a description of its damage.
fn read_slot(
    disk: &impl Disk,
    path: &Path,
) -> io::Result<Result<(u64, wire::Ledger), &'static str>> {
    match disk.read(path) {
        Ok(bytes) => Ok(bytes.ok_or(MISSING).and_then(|bytes| decode(&bytes).ok_or(MISMATCH))),
        Err(error) if Errno::from_io_error(&error) == Some(Errno::IO) => {
            Ok(Err("the file cannot be read"))
        }
        Err(error) => Err(error),
    }
}

fn write_slot(disk: &mut impl Disk, path: &Path, bytes: &[u8]) -> io::Result<()> {
    match disk.overwrite(path, bytes) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            disk.create(path, bytes, Mode::Group)
        }
        written => written,
    }
}

fn slot_name(slot: u64) -> String {
    format!("ledger.{slot}")
}

/// Encodes a checkpoint with its sequence number and a checksum over both.
pub(crate) fn encode(sequence: u64, ledger: &wire::Ledger) -> Vec<u8> {
    let body = ledger.encode_to_vec();
    let length = u32::try_from(body.len()).expect("a checkpoint is far smaller than 4 GiB");
    let mut bytes = Vec::with_capacity(HEADER_BYTES + body.len());
    bytes.extend(sequence.to_be_bytes());
    bytes.extend(length.to_be_bytes());
    bytes.extend(checksum(sequence, &body).to_be_bytes());
    bytes.extend(body);
    bytes
}

/// Decodes a sequence number and checkpoint. Returns `None` if the data is truncated or corrupt.
pub(crate) fn decode(bytes: &[u8]) -> Option<(u64, wire::Ledger)> {
    let (head, rest) = bytes.split_at_checked(HEADER_BYTES)?;
    let sequence = u64::from_be_bytes(head[..8].try_into().ok()?);
    let length = u32::from_be_bytes(head[8..12].try_into().ok()?);
    let crc = u32::from_be_bytes(head[12..].try_into().ok()?);
    let body = rest.get(..usize::try_from(length).ok()?)?;
    if checksum(sequence, body) != crc {
        return None;
    }
    Some((sequence, wire::Ledger::decode(body).ok()?))
}

fn checksum(sequence: u64, body: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&sequence.to_be_bytes());
    hasher.update(body);
    hasher.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::disk::SystemDisk;

    #[test]
    fn torn_slot_falls_back_to_the_other_slot() {
        let directory = tempfile::tempdir().unwrap();
        let path = || directory.path().to_owned();
        let ledger = |applied| wire::Ledger { applied, ..wire::Ledger::default() };
        let (mut slots, empty) = CheckpointSlots::load(&SystemDisk, path()).unwrap();
        assert_eq!(empty, wire::Ledger::default());
        for applied in 1..=5 {
            slots.store(&mut SystemDisk, &ledger(applied)).unwrap();
            assert_eq!(CheckpointSlots::load(&SystemDisk, path()).unwrap().1, ledger(applied));
        }
        let newest = directory.path().join("ledger.1");
        let whole = std::fs::read(&newest).unwrap();
        for cut in [0, 7, HEADER_BYTES, whole.len() - 1] {
            std::fs::write(&newest, &whole[..cut]).unwrap();
            assert_eq!(
                CheckpointSlots::load(&SystemDisk, path()).unwrap().1,
                ledger(5),
                "cut {cut}"
            );
        }
        let mut flipped = whole;
        flipped[0] ^= 1;
        std::fs::write(&newest, &flipped).unwrap();
        assert_eq!(CheckpointSlots::load(&SystemDisk, path()).unwrap().1, ledger(5));
    }
}
