//! The ballast file, which holds the disk space that a node needs to start on a full disk.
//!
//! Opening the store flushes its write-ahead log, so the file grows with the write buffers. A
//! running node gives up only what the next start does not need, because the program that fills the
//! disk may take that space. After a start has used the file, a part is allocated again at once.

use std::fs::{self, OpenOptions};
use std::io;
use std::path::Path;
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use rustix::fs::{FallocateFlags, fallocate};

use super::integrity::wal_bytes;
use super::reserve::{Usage, unit};

/// The name of the file in the store's directory.
const NAME: &str = "BALLAST";
/// The file shrinks only after it has been too large for this long, and not at every flush.
const SHRINK_AFTER: Duration = Duration::from_secs(10);

/// The space to flush the write buffers in, and to finish the first messages.
fn needed_bytes(usage: &Usage) -> u64 {
    (unit(usage.total) / 8).max(8 << 20) + usage.unwritten
}

/// The size with room for a compaction, and for the buffers to grow until the next measurement.
fn wanted_bytes(usage: &Usage) -> u64 {
    let unit = unit(usage.total);
    let spare = (usage.unwritten + usage.tables).min(unit);
    (needed_bytes(usage) + spare).next_multiple_of(unit / 16)
}

/// How much more free space the store in `dir` needs to be sure of a start.
pub(crate) fn missing_bytes(dir: &Path, disk: &Usage) -> u64 {
    // The directory may not exist yet.
    let unwritten = wal_bytes(dir).unwrap_or(0);
    needed_bytes(&Usage { unwritten, ..*disk }).saturating_sub(disk.free)
}

/// Deletes the file if the store in `dir` needs its space to open. If the file is too small,
/// RocksDB's old diagnostic logs are deleted too.
pub(super) fn release_if_needed(dir: &Path, disk: &Usage) -> io::Result<()> {
    let (unwritten, path) = (wal_bytes(dir)?, dir.join(NAME));
    if missing_bytes(dir, disk) > length(&path) {
        for file in fs::read_dir(dir)? {
            let file = file?;
            if file.file_name().as_encoded_bytes().starts_with(b"LOG.old.") {
                release(&file.path())?;
            }
        }
    }
    if disk.free < wanted_bytes(&Usage { unwritten, ..*disk }) && path.exists() {
        tracing::warn!("the disk is full; deleting {} to make room for the start", path.display());
        release(&path)?;
    }
    Ok(())
}

fn release(path: &Path) -> io::Result<()> {
    // Truncate first, because some file systems free the blocks of a deleted file later.
    OpenOptions::new().write(true).open(path)?.set_len(0)?;
    fs::remove_file(path)
}

fn length(path: &Path) -> u64 {
    fs::metadata(path).map_or(0, |file| file.len())
}

/// Keeps the file at the size that the store needs.
#[derive(Default)]
pub(super) struct Ballast {
    oversized_since: Option<Instant>,
    has_warned: bool,
}

impl Ballast {
    /// Resizes the file as far as there is room beside the space that is `promised` to other
    /// writes, and returns `usage` as it is afterwards.
    pub(super) fn adjust(&mut self, dir: &Path, usage: Usage, promised: u64) -> Usage {
        let path = dir.join(NAME);
        let before = length(&path);
        let left = Usage { free: usage.free.saturating_sub(promised), ..usage };
        let mut ballast = self.next_size(before, &left, monotonic());
        if ballast != before
            && let Err(error) = resize(&path, before, ballast)
        {
            ballast = before;
            if !std::mem::replace(&mut self.has_warned, true) {
                let path = path.display();
                tracing::warn!("cannot allocate {path}, a start on a full disk may fail: {error}");
            }
        }
        Usage { ballast, free: (usage.free + before).saturating_sub(ballast), ..usage }
    }

    fn next_size(&mut self, size: u64, usage: &Usage, now: Instant) -> u64 {
        if usage.for_finishing() == 0 {
            return size.min(needed_bytes(usage));
        }
        let (wanted, room) = (wanted_bytes(usage), usage.for_replication());
        if wanted >= size || room == 0 {
            self.oversized_since = None;
            // On a full disk, two thirds of the room are left to the writes that finish mail.
            let least = needed_bytes(usage).min((size + usage.for_finishing()) / 3);
            return if wanted.saturating_sub(size) < room { wanted } else { size.max(least) };
        }
        let since = *self.oversized_since.get_or_insert(now);
        if now < since + SHRINK_AFTER {
            return size;
        }
        self.oversized_since = None;
        wanted
    }
}

fn resize(path: &Path, from: u64, to: u64) -> io::Result<()> {
    let file = OpenOptions::new().write(true).create(true).truncate(false).open(path)?;
    if to < from {
        return file.set_len(to);
    }
    fallocate(&file, FallocateFlags::empty(), from, to - from).or_else(|error| {
        // A failed call may have allocated a part.
        file.set_len(from)?;
        Err(error.into())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn the_file_follows_the_write_buffers_and_keeps_what_a_start_needs_on_a_full_disk() {
        let (mut ballast, mut size, start) = (Ballast::default(), 0, monotonic());
        for (second, free, unwritten, expected) in [
            (0, 2, 0, 0),
            (0, 20, 0, 6),
            (0, 14, 0, 6),
            (0, 200, 0, 16),
            (1, 9000, 0, 16),
            (2, 9000, 100, 216),
            (3, 9000, 0, 216),
            (13, 9000, 0, 16),
            (14, 9000, 20, 56),
            (15, 50, 0, 56),
            (98, 50, 0, 56),
            (99, 0, 10, 26),
        ] {
            let (free, unwritten) = (free * MIB, unwritten * MIB);
            let usage = Usage { total: 1 << 40, free, unwritten, ..Usage::default() };
            size = ballast.next_size(size, &usage, start + Duration::from_secs(second));
            assert_eq!(size / MIB, expected, "at {second} s");
        }
    }

    #[test]
    fn a_start_deletes_the_old_logs_only_if_the_ballast_is_too_small() {
        let all = ["000007.log", NAME, "LOG", "LOG.old.1"];
        for (free, ballast, missing, expected) in [
            (99, 1, 0, &all[..]),
            (1, 9, 7, &["000007.log", "LOG", "LOG.old.1"]),
            (0, 1, 8, &["000007.log", "LOG"]),
        ] {
            let dir = tempfile::tempdir().unwrap();
            for name in all {
                fs::write(dir.path().join(name), "").unwrap();
            }
            resize(&dir.path().join(NAME), u64::MAX, ballast * MIB).unwrap();
            let disk = Usage { free: free * MIB, ..Usage::default() };
            assert_eq!(missing_bytes(dir.path(), &disk), missing * MIB);
            release_if_needed(dir.path(), &disk).unwrap();
            let left: Vec<_> =
                all.into_iter().filter(|one| dir.path().join(one).exists()).collect();
            assert_eq!(left, expected, "{free} {ballast}");
        }
    }
}
