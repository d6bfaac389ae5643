//! Batches that go because web servers have them: by an entry of the log, or because a snapshot does
//! not have them any more.
//!
//! The ledger names them first, as files that a start removes; so a crash leaves none behind that
//! would be posted again.

use std::collections::HashSet;
use std::path::{Path, PathBuf};

use convoy_state::machine::MachineError;
use tracing::warn;

use super::Archive;
use super::replaced_member::set_aside;
use crate::export::webhook_batches::{self, Staged};
use crate::files::disk::Disk;
use crate::files::snapshot::{self, Item};
use crate::wire;

impl<D: Disk> Archive<D> {
    /// Lets a ledger forget batches that were posted. Gives the files to remove when it is written.
    pub(super) fn forget_posted(
        &self,
        posted: &[wire::Posted],
        next: &mut wire::Ledger,
    ) -> Vec<PathBuf> {
        let mut gone = Vec::new();
        for batch in posted {
            let Some(series) = next.series.iter_mut().find(|s| s.path == batch.path) else {
                continue;
            };
            let staged = Staged::of(&self.place.base, series);
            let Some(staged) = staged.filter(|staged| staged.holds(&batch.name)) else { continue };
            series.closed.retain(|file| file.name != batch.name);
            series.begun.push(batch.name.clone());
            gone.push(staged.directory().join(&batch.name));
        }
        gone
    }

    /// Removes files that the ledger has forgotten.
    pub(super) fn remove_forgotten(&mut self, gone: &[PathBuf]) -> Result<(), MachineError> {
        gone.iter().try_for_each(|path| {
            self.insist("remove a batch that was posted", |disk| disk.remove(path))
        })
    }

    /// Files that the ledger knows, and batches.
    pub(super) fn own_paths(&mut self) -> Result<HashSet<PathBuf>, MachineError> {
        let (base, mut ledger) = (self.place.base.clone(), self.ledger.clone());
        self.insist("list accounting files", |disk| {
            webhook_batches::tell_all(disk, &base, &mut ledger)
        })?;
        Ok(snapshot::items(&ledger, &base).into_iter().map(|item| item.path).collect())
    }

    /// Lets the ledger of a snapshot forget the batches here that the snapshot does not have: they
    /// were posted while this node was away. Gives the files to remove when it is written. Those of
    /// another log, or of an earlier life of this node, keep their records under another name.
    pub(super) fn forget_missing(
        &mut self,
        items: &[Item],
        next: &mut wire::Ledger,
        same_log: bool,
    ) -> Result<Vec<PathBuf>, MachineError> {
        let there: HashSet<&Path> = items.iter().map(|item| item.path.as_path()).collect();
        let mut gone = Vec::new();
        for series in &mut next.series {
            let Some(staged) = Staged::of(&self.place.base, series) else { continue };
            for name in self.insist("list accounting files", |disk| staged.list(disk))? {
                let path = staged.directory().join(&name);
                if there.contains(path.as_path()) {
                    continue;
                }
                if same_log {
                    series.begun.push(name);
                    gone.push(path);
                } else {
                    let other = self.insist("rename a batch", |disk| set_aside(disk, &path))?;
                    warn!("{} was posted already: it is {} now.", path.display(), other.display());
                }
            }
        }
        Ok(gone)
    }
}
