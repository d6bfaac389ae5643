//! The ballast file, which holds the disk space that a node needs to start on a full disk.
//!
//! Opening the store flushes its write-ahead log, so the file grows with the write buffers. A
//! running node gives up only what the next start does not need, because the program that fills the
//! disk may take that space.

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

/// Deletes the file if the store in `dir` needs its space to open.
pub(super) fn release_if_needed(dir: &Path, disk: &Usage) -> io::Result<()> {
    let (unwritten, path) = (wal_bytes(dir)?, dir.join(NAME));
    if disk.free < wanted_bytes(&Usage { unwritten, ..*disk }) && path.exists() {
        tracing::warn!("the disk is full; deleting {} to make room for the start", path.display());
        // Truncate first, because some file systems free the blocks of a deleted file later.
        OpenOptions::new().write(true).open(&path)?.set_len(0)?;
        fs::remove_file(&path)?;
    }
    Ok(())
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
        let before = fs::metadata(&path).map_or(0, |file| file.len());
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
            return if wanted.saturating_sub(size) < room { wanted } else { size };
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
            (0, 200, 0, 0),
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
}
