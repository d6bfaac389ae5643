//! Deferred fsync of the accounting files and the checkpoint.
//!
//! Rows are written immediately, so that other processes can tail a file. They are synced later,
//! because every fsync here delays the store's own fsyncs, which mail has to wait for.
//!
//! The store notifies the writer when it is about to persist the group's state. The log entries
//! that this state covers will not be replayed afterwards, so the writer syncs the files at that
//! point, and then the checkpoint. A crash before that point loses nothing: the entries are
//! replayed and their rows are written at the same offsets. When a file is created, closed or about
//! to be removed, the sync is immediate.

use std::sync::Arc;

use convoy_state::machine::MachineError;

use super::{FileWriter, MAX_UNSYNCED_BYTES, is_interference};
use crate::files::disk::Disk;
use crate::wire;

impl<D: Disk> FileWriter<D> {
    /// Adopts `next` as the checkpoint after an entry has been written. Syncs immediately if the
    /// set of files has changed or too much data is unsynced.
    pub(super) fn advance(&mut self, next: wire::Ledger) -> Result<(), MachineError> {
        let unsynced: usize = self.unsynced.values().map(|(_, rows)| rows.len()).sum();
        if unsynced > MAX_UNSYNCED_BYTES || !same_files(&self.ledger, &next) {
            return self.commit(next);
        }
        self.ledger = next;
        self.synced = false;
        self.publish();
        Ok(())
    }

    /// Syncs all entries applied so far to stable storage.
    pub(crate) fn sync(&mut self) -> Result<(), MachineError> {
        if self.synced { Ok(()) } else { self.commit(self.ledger.clone()) }
    }

    /// Syncs the files, then writes the checkpoint that describes them to stable storage.
    pub(super) fn commit(&mut self, ledger: wire::Ledger) -> Result<(), MachineError> {
        self.sync_files()?;
        let integrity = Arc::clone(&self.integrity);
        // Verify the old checkpoint first, because overwriting it would hide damage that the scrub
        // has not detected yet.
        integrity.verify_checkpoint(&mut self.disk);
        self.retry("write the accounting checkpoint", |disk| {
            let mut slots = integrity.slots.lock();
            slots
                .as_mut()
                .expect("the file writer is opened before it is used")
                .store(disk, &ledger)
        })?;
        self.ledger = ledger;
        self.synced = true;
        self.publish();
        Ok(())
    }

    /// Rewrites the unsynced rows in place and syncs them. The rewrite is needed because a failed
    /// fsync may discard the dirty data, and the next fsync would not report that.
    fn sync_files(&mut self) -> Result<(), MachineError> {
        for (path, (at, rows)) in std::mem::take(&mut self.unsynced) {
            self.retry("write to an accounting file", |disk| {
                match disk.write_at(&path, at, &rows) {
                    // Another process removed the file, and the rows went with it.
                    Err(e) if is_interference(&e) => Ok(()),
                    written => written,
                }
            })?;
        }
        Ok(())
    }
}

/// Whether both checkpoints list the same files, ignoring the lengths of open files.
fn same_files(one: &wire::Ledger, other: &wire::Ledger) -> bool {
    let files = |ledger: &wire::Ledger| {
        let mut series = ledger.series.clone();
        for open in series.iter_mut().filter_map(|one| one.open.as_mut()) {
            let name = std::mem::take(&mut open.name);
            *open = wire::Segment { name, ..wire::Segment::default() };
        }
        series
    };
    files(one) == files(other)
}

#[cfg(test)]
mod tests;
