//! When files and ledger get to stable storage.
//!
//! Rows are written at once, so that programs can follow a file, and synced later: each sync holds up
//! those of the store, for which mail waits. The store tells when its state is about to be written.
//! From then on it does not come back to the entries before, so files are synced then, and the ledger
//! after them. Until then a crash costs nothing: the entries come again, and their rows go where they
//! were. Where a file begins, ends or is about to go, nothing waits.

use std::sync::Arc;

use convoy_state::machine::MachineError;

use super::{Archive, is_interference};
use crate::files::disk::Disk;
use crate::wire;

/// Bytes of rows that may wait. Only when very much is sent, a second brings more.
const UNSYNCED_BYTES: usize = 4 << 20;

/// Rows at the end of a file that may not be on stable storage, and where they begin.
pub(super) type Unsynced = (u64, Vec<u8>);

impl<D: Disk> Archive<D> {
    /// An entry is in the files. When there are other files now than before, or too much waits, they
    /// are on stable storage afterwards.
    pub(super) fn advance(&mut self, next: wire::Ledger) -> Result<(), MachineError> {
        let unsynced: usize = self.unsynced.values().map(|(_, rows)| rows.len()).sum();
        if unsynced > UNSYNCED_BYTES || !same_files(&self.ledger, &next) {
            return self.commit(next);
        }
        self.ledger = next;
        self.settled = false;
        self.publish();
        Ok(())
    }

    /// Brings all entries so far to stable storage.
    pub(crate) fn settle(&mut self) -> Result<(), MachineError> {
        if self.settled { Ok(()) } else { self.commit(self.ledger.clone()) }
    }

    /// Puts a ledger on stable storage, after the files that it tells of.
    pub(super) fn commit(&mut self, ledger: wire::Ledger) -> Result<(), MachineError> {
        self.sync_files()?;
        let integrity = Arc::clone(&self.integrity);
        // The write would hide damage that the scrub has not seen yet.
        integrity.check_ledger(&mut self.disk);
        self.insist("write the accounting ledger", |disk| {
            let mut slots = integrity.slots.lock();
            slots.as_mut().expect("the archive is opened before it is used").store(disk, &ledger)
        })?;
        self.ledger = ledger;
        self.settled = true;
        self.publish();
        Ok(())
    }

    /// Writes the rows again that wait, over themselves, and syncs them. A sync that fails may lose
    /// what it was to bring to the disk, and the next one would not say so.
    fn sync_files(&mut self) -> Result<(), MachineError> {
        for (path, (at, rows)) in std::mem::take(&mut self.unsynced) {
            self.insist("write to an accounting file", |disk| {
                match disk.write_at(&path, at, &rows) {
                    // Whoever took the file away has its rows.
                    Err(e) if is_interference(&e) => Ok(()),
                    written => written,
                }
            })?;
        }
        Ok(())
    }
}

/// Do both ledgers tell of the same files, however long those are that are being written?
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
