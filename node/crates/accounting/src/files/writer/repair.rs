//! Crash recovery: makes the files consistent with the checkpoint at startup. Leftovers of a crash
//! are removed, but rows beyond a file's recorded length are kept: the log replay is about to write
//! the same rows again, and a process tailing the file has already read them.

use std::io;
use std::path::Path;
use std::sync::Arc;

use convoy_state::machine::MachineError;
use tracing::error;

use super::verify::length_problem;
use super::{FileWriter, finish};
use crate::files::disk::Disk;
use crate::files::integrity::{self, Integrity};
use crate::files::naming::Naming;
use crate::wire;

impl<D: Disk> FileWriter<D> {
    /// Attempts crash recovery once, without retrying, because an unusable directory must not block
    /// the node's startup. Such a directory only blocks the writer later, when there are rows to
    /// write.
    pub(super) fn try_repair(&mut self) {
        let Self { disk, dirs, ledger, integrity, .. } = self;
        let result = repair(disk, &dirs.base, ledger, integrity);
        if let Err(e) = &result {
            error!("cannot recover the accounting files at startup: {e}");
        }
        self.repaired = result.is_ok();
    }

    /// Retries crash recovery until it succeeds, unless it has already succeeded.
    pub(super) fn repair(&mut self) -> Result<(), MachineError> {
        if self.repaired {
            return Ok(());
        }
        let (base, integrity) = (self.dirs.base.clone(), Arc::clone(&self.integrity));
        let mut ledger = self.ledger.clone();
        self.retry("make the accounting files consistent with the checkpoint", |disk| {
            repair(disk, &base, &mut ledger, &integrity)
        })?;
        self.ledger = ledger;
        self.repaired = true;
        Ok(())
    }
}

fn repair(
    disk: &mut impl Disk,
    base: &Path,
    ledger: &mut wire::Ledger,
    integrity: &Integrity,
) -> io::Result<()> {
    for one in &mut ledger.series {
        let directory = Naming::new(base, &one.path).directory;
        while let Some(name) = one.begun.last() {
            disk.remove(&directory.join(name))?;
            one.begun.pop();
        }
        while let Some(name) = one.abandoned.last() {
            abandon(disk, &directory, name)?;
            one.abandoned.pop();
        }
        check_open(disk, base, one, integrity)?;
    }
    Ok(())
}

/// Renames an incomplete file to `<name>.partial`. A file stays incomplete if its remaining rows
/// were covered by a snapshot that did not include the file.
fn abandon(disk: &mut impl Disk, directory: &Path, name: &str) -> io::Result<()> {
    match disk.rename(&directory.join(name), &directory.join(format!("{name}.partial"))) {
        Ok(()) => {
            error!(
                "accounting file {name} is complete only on other nodes, renamed it to \
                 {name}.partial"
            );
            Ok(())
        }
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(e) => Err(e),
    }
}

/// Closes an open file that is missing or truncated, unless another replica can supply it.
fn check_open(
    disk: &impl Disk,
    base: &Path,
    one: &mut wire::Series,
    integrity: &Integrity,
) -> io::Result<()> {
    if let Some(file) = integrity::open_file(one, base)
        && !integrity.can_fetch(file.checksum)
        && let Some(problem) = length_problem(disk.length(&file.path)?, &file)
    {
        integrity.report(&file, &problem);
        finish(one, "");
    }
    Ok(())
}
