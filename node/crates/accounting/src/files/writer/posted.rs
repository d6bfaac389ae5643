//! Removal of posted webhook batches, either because a log entry marks them as posted or because a
//! snapshot no longer contains them.
//!
//! The checkpoint first lists them among the files to remove at startup, so a crash cannot leave a
//! batch behind that would be posted again.

use std::collections::HashSet;
use std::path::{Path, PathBuf};

use convoy_state::machine::MachineError;
use tracing::warn;

use super::FileWriter;
use super::replaced_member::set_aside;
use crate::export::webhook_batches::{self, PendingBatches};
use crate::files::disk::Disk;
use crate::files::snapshot::{self, ListedFile};
use crate::wire;

impl<D: Disk> FileWriter<D> {
    /// Removes posted batches from the checkpoint `next`. Returns the files to delete once that
    /// checkpoint has been written.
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
            let staged = PendingBatches::of(&self.dirs.base, series);
            let Some(staged) = staged.filter(|staged| staged.contains(&batch.name)) else {
                continue;
            };
            series.closed.retain(|file| file.name != batch.name);
            series.begun.push(batch.name.clone());
            gone.push(staged.directory().join(&batch.name));
        }
        gone
    }

    /// Deletes files that the checkpoint no longer lists.
    pub(super) fn remove_forgotten(&mut self, gone: &[PathBuf]) -> Result<(), MachineError> {
        gone.iter().try_for_each(|path| {
            self.retry("remove a posted webhook batch", |disk| disk.remove(path))
        })
    }

    /// The paths of all files that the checkpoint lists, and of all pending webhook batches.
    pub(super) fn own_paths(&mut self) -> Result<HashSet<PathBuf>, MachineError> {
        let (base, mut ledger) = (self.dirs.base.clone(), self.ledger.clone());
        self.retry("list accounting files", |disk| {
            webhook_batches::add_all_batches(disk, &base, &mut ledger)
        })?;
        Ok(snapshot::listed_files(&ledger, &base).into_iter().map(|item| item.path).collect())
    }

    /// Handles local batches that a snapshot does not contain: they were posted while this node was
    /// away. Returns the files to delete once the snapshot's checkpoint `next` has been written.
    /// Batches of another log, or of a previous incarnation of this node, are renamed instead, so
    /// that their records are kept.
    pub(super) fn forget_missing(
        &mut self,
        items: &[ListedFile],
        next: &mut wire::Ledger,
        same_log: bool,
    ) -> Result<Vec<PathBuf>, MachineError> {
        let in_snapshot: HashSet<&Path> = items.iter().map(|item| item.path.as_path()).collect();
        let mut gone = Vec::new();
        for series in &mut next.series {
            let Some(staged) = PendingBatches::of(&self.dirs.base, series) else { continue };
            for name in self.retry("list accounting files", |disk| staged.list(disk))? {
                let path = staged.directory().join(&name);
                if in_snapshot.contains(path.as_path()) {
                    continue;
                }
                if same_log {
                    series.begun.push(name);
                    gone.push(path);
                } else {
                    let other =
                        self.retry("rename a webhook batch", |disk| set_aside(disk, &path))?;
                    warn!(
                        "{} was already posted and has been renamed to {}",
                        path.display(),
                        other.display()
                    );
                }
            }
        }
        Ok(gone)
    }
}
