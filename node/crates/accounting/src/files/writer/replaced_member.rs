//! Files that a member wrote here before its disk was lost. The node in its place gets all rows
//! again, out of the group's log: beside the old files they would be there twice, and under other
//! names than on the other replicas. So the old ones give way.

use std::io;
use std::path::{Path, PathBuf};

use convoy_state::machine::MachineError;
use tracing::info;

use super::Archive;
use crate::files::disk::{Disk, Held as _};

impl<D: Disk> Archive<D> {
    /// Says to other nodes on this machine that this one writes to a directory.
    pub(super) fn claim(&mut self, directory: &Path) {
        if self.claims.contains_key(directory) {
            return;
        }
        // Without a claim, files that are there stay as they are.
        if let Ok(Some(claim)) = self.disk.claim(directory) {
            self.claims.insert(directory.to_owned(), claim);
        }
    }

    fn is_alone(&self, directory: &Path) -> bool {
        let claim = self.claims.get(directory);
        claim.is_some_and(|claim| self.disk.is_alone(claim).unwrap_or(false))
    }

    /// Has another file this name? One that begins with `start`, the header and the first rows of
    /// the file to be, is from an earlier life of this node and gets another name.
    pub(super) fn is_taken(
        &mut self,
        path: &Path,
        header_bytes: usize,
        start: &[u8],
    ) -> Result<bool, MachineError> {
        let there = self.insist("look for accounting files", |disk| disk.length(path))?;
        let Some(length) = there else { return Ok(false) };
        let directory = path.parent().unwrap_or(path).to_owned();
        // Nobody is known by a header alone, and who cannot be read is nobody we know.
        let is_former = !self.others_were_here
            && length > header_bytes as u64
            && begins_with(&self.disk, path, start).unwrap_or(false)
            && self.is_alone(&directory);
        if is_former {
            let other = self.insist("rename an accounting file", |disk| set_aside(disk, path))?;
            info!(
                "{} is written again; what was there is {} now.",
                path.display(),
                other.display()
            );
        }
        Ok(!is_former)
    }
}

fn begins_with(disk: &impl Disk, path: &Path, start: &[u8]) -> io::Result<bool> {
    let Some(there) = disk.hold(path)? else { return Ok(false) };
    let length = usize::try_from(there.length()?).unwrap_or(usize::MAX).min(start.len());
    Ok(there.read_at(0, length)? == start[..length])
}

/// Gives a file a name that no series has; tells it.
pub(super) fn set_aside(disk: &mut impl Disk, path: &Path) -> io::Result<PathBuf> {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let mut number = 1;
    let other = loop {
        let other = path.with_file_name(format!("{name}.other-{number}"));
        if disk.length(&other)?.is_none() {
            break other;
        }
        number += 1;
    };
    disk.rename(path, &other)?;
    Ok(other)
}
