//! Handling of files left by a cluster member whose disk was lost. The replacement node receives
//! all rows again from the group's log. If the old files stayed, the rows would exist twice, and
//! the new files would have different names than on the other replicas. The old files are therefore
//! renamed.

use std::io;
use std::path::Path;

use convoy_state::machine::MachineError;
use tracing::info;

use super::{FileWriter, set_aside};
use crate::files::disk::{Disk, ReadHandle as _};

impl<D: Disk> FileWriter<D> {
    /// Takes a shared lock on a directory, which shows other nodes on this machine that this node
    /// writes to it.
    pub(super) fn lock_directory(&mut self, directory: &Path) {
        if self.directory_locks.contains_key(directory) {
            return;
        }
        // A failure to lock is safe to ignore: without the lock, this node never renames existing
        // files in the directory.
        if let Ok(Some(claim)) = self.disk.lock_directory(directory) {
            self.directory_locks.insert(directory.to_owned(), claim);
        }
    }

    fn is_sole_writer(&self, directory: &Path) -> bool {
        let claim = self.directory_locks.get(directory);
        claim.is_some_and(|claim| self.disk.is_sole_writer(claim).unwrap_or(false))
    }

    /// Whether a file already exists at `path`. If the existing file begins with `start` (the
    /// header and first rows of the new file), this node wrote it before losing its store; that
    /// file is renamed, which frees the name.
    pub(super) fn is_taken(
        &mut self,
        path: &Path,
        header_bytes: usize,
        start: &[u8],
    ) -> Result<bool, MachineError> {
        let existing =
            self.retry("check for an existing accounting file", |disk| disk.length(path))?;
        let Some(length) = existing else { return Ok(false) };
        let directory = path.parent().unwrap_or(path).to_owned();
        // A file that has only a header, or that cannot be read, cannot be identified as ours.
        let is_former = !self.has_other_cluster_files
            && length > header_bytes as u64
            && begins_with(&self.disk, path, start).unwrap_or(false)
            && self.is_sole_writer(&directory);
        if is_former {
            let other = self.retry("rename an accounting file", |disk| set_aside(disk, path))?;
            info!(
                "rewriting {}, the existing file was renamed to {}",
                path.display(),
                other.display()
            );
        }
        Ok(!is_former)
    }
}

fn begins_with(disk: &impl Disk, path: &Path, start: &[u8]) -> io::Result<bool> {
    let Some(existing) = disk.open_for_reading(path)? else { return Ok(false) };
    let length = usize::try_from(existing.length()?).unwrap_or(usize::MAX).min(start.len());
    Ok(existing.read_at(0, length)? == start[..length])
}
