//! Bringing files in line with the ledger after a start: what a crash left behind goes, but for rows
//! at the end of a file. They are about to come again, and who follows the file has read them.

use std::io;
use std::path::Path;
use std::sync::Arc;

use convoy_state::machine::MachineError;
use tracing::error;

use super::check::shortfall;
use super::{Archive, finish};
use crate::files::disk::Disk;
use crate::files::integrity::Integrity;
use crate::files::naming::Naming;
use crate::files::snapshot;
use crate::wire;

impl<D: Disk> Archive<D> {
    /// Tries once. A directory that cannot be used holds up the rows, when there are some, and not
    /// the start of the node.
    pub(super) fn repair_if_it_works(&mut self) {
        let Self { disk, place, ledger, integrity, .. } = self;
        let result = repair(disk, &place.base, ledger, integrity);
        if let Err(e) = &result {
            error!("Error looking after accounting files: {e}");
        }
        self.repaired = result.is_ok();
    }

    /// Tries until it works, unless it has.
    pub(super) fn repair(&mut self) -> Result<(), MachineError> {
        if self.repaired {
            return Ok(());
        }
        let (base, integrity) = (self.place.base.clone(), Arc::clone(&self.integrity));
        let mut ledger = self.ledger.clone();
        self.insist("bring accounting files in line with the ledger", |disk| {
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

/// A file that ends too early, since its other rows came in a snapshot without it, does not keep
/// the name of a whole one.
fn abandon(disk: &mut impl Disk, directory: &Path, name: &str) -> io::Result<()> {
    match disk.rename(&directory.join(name), &directory.join(format!("{name}.partial"))) {
        Ok(()) => {
            error!("The rest of accounting file {name} is on other nodes only: {name}.partial.");
            Ok(())
        }
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(e) => Err(e),
    }
}

/// Ends an open file that is missing or truncated, unless another replica can supply it.
fn check_open(
    disk: &impl Disk,
    base: &Path,
    one: &mut wire::Series,
    integrity: &Integrity,
) -> io::Result<()> {
    if let Some(file) = snapshot::open_item(one, base)
        && !integrity.can_fetch(file.checksum)
        && let Some(problem) = shortfall(disk.length(&file.path)?, &file)
    {
        integrity.report(&file, &problem);
        finish(one, "");
    }
    Ok(())
}
