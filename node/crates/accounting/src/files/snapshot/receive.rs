//! The receiving side of a snapshot transfer of accounting files.

use std::collections::HashMap;
use std::io;
use std::path::PathBuf;

use convoy_state::machine::{FilePart, MachineError, ReceivedFiles};
use prost::Message as _;
use tracing::warn;

use crate::files::checkpoint;
use crate::files::disk::{Disk, Mode};
use crate::files::integrity::{ListedFile, listed_files};
use crate::files::naming::Naming;
use crate::model::AccountingDirs;
use crate::wire;

/// Maximum size of a received checkpoint, far above any real one.
const MAX_CHECKPOINT_BYTES: usize = 16 << 20;
/// The key of the checkpoint among the files of a snapshot. All other keys contain a slash.
pub(super) const CHECKPOINT_KEY: &str = "ledger";

/// The files of a snapshot that is being received. Dropping this removes any that were not
/// installed.
pub(super) struct IncomingFiles<D: Disk> {
    disk: D,
    dirs: AccountingDirs,
    state: ReceiveState,
}

enum ReceiveState {
    /// The bytes of the checkpoint received so far.
    Checkpoint(Vec<u8>),
    /// The files that the checkpoint lists, each with the number of bytes received.
    Files(HashMap<String, (ListedFile, u64)>),
}

impl<D: Disk> IncomingFiles<D> {
    pub(super) fn begin(mut disk: D, dirs: AccountingDirs) -> io::Result<Self> {
        discard(&mut disk, &dirs)?;
        Ok(Self { disk, dirs, state: ReceiveState::Checkpoint(Vec::new()) })
    }

    /// Handles the complete checkpoint. It is stored before any file, so that startup after a crash
    /// knows which files to remove.
    fn expect_files(&mut self, bytes: &[u8]) -> Result<(), MachineError> {
        let ledger = wire::Ledger::decode(bytes).map_err(|e| {
            inconsistent(format!("cannot decode the accounting checkpoint of a snapshot: {e}"))
        })?;
        for one in &ledger.series {
            let naming = Naming::new(&self.dirs.base, &one.path);
            let finished = one.finished.iter().chain(&one.closed).map(|file| &file.name);
            let mut names = finished.chain(one.open.iter().map(|open| &open.name));
            if let Some(name) = names.find(|name| !naming.owns(name)) {
                return Err(inconsistent(format!(
                    "{name:?} is not an accounting file of {}",
                    one.path
                )));
            }
        }
        let path = incoming(&self.dirs);
        let encoded = checkpoint::encode(0, &ledger);
        self.disk.create(&path, &encoded, Mode::Group).map_err(io_error)?;
        let files = listed_files(&ledger, &self.dirs.base);
        let files = files.into_iter().map(|item| (item.key.clone(), (item, 0))).collect();
        self.state = ReceiveState::Files(files);
        Ok(())
    }

    fn write_file(&mut self, part: &FilePart) -> Result<(), MachineError> {
        let ReceiveState::Files(files) = &mut self.state else {
            return Err(inconsistent(
                "received an accounting file before the checkpoint".to_owned(),
            ));
        };
        let Some((item, written)) = files.get_mut(&part.name) else {
            return Err(inconsistent(format!("the checkpoint does not list {:?}", part.name)));
        };
        let end = part.offset + part.bytes.len() as u64;
        if part.offset != *written || end > item.length_bytes {
            return Err(inconsistent(format!(
                "unexpected byte range {} to {end} of {:?}",
                part.offset, part.name
            )));
        }
        if part.offset == 0 {
            self.disk.create(&item.staged, &part.bytes, item.mode).map_err(io_error)?;
        } else {
            self.disk.write_at(&item.staged, part.offset, &part.bytes).map_err(io_error)?;
        }
        *written = end;
        Ok(())
    }
}

impl<D: Disk> ReceivedFiles for IncomingFiles<D> {
    fn write(&mut self, part: &FilePart) -> Result<(), MachineError> {
        match &mut self.state {
            ReceiveState::Checkpoint(bytes) if part.name == CHECKPOINT_KEY => {
                let fits = bytes.len() + part.bytes.len() <= MAX_CHECKPOINT_BYTES;
                if part.offset != bytes.len() as u64 || !fits {
                    return Err(inconsistent(
                        "the accounting checkpoint arrived out of order or is too large".to_owned(),
                    ));
                }
                bytes.extend_from_slice(&part.bytes);
                Ok(())
            }
            ReceiveState::Checkpoint(bytes) => {
                let bytes = std::mem::take(bytes);
                self.expect_files(&bytes)?;
                self.write_file(part)
            }
            ReceiveState::Files(_) => self.write_file(part),
        }
    }

    fn complete(&mut self) -> Result<(), MachineError> {
        if let ReceiveState::Checkpoint(bytes) = &mut self.state {
            let bytes = std::mem::take(bytes);
            if bytes.is_empty() {
                return Ok(());
            }
            self.expect_files(&bytes)?;
        }
        let ReceiveState::Files(files) = &self.state else { return Ok(()) };
        for (item, written) in files.values() {
            if item.may_be_gone && *written == 0 {
                continue;
            }
            let actual_length = self.disk.length(&item.staged).map_err(io_error)?;
            if *written != item.length_bytes || actual_length != Some(*written) {
                return Err(inconsistent(format!("{:?} was not received completely", item.name)));
            }
        }
        Ok(())
    }
}

impl<D: Disk> Drop for IncomingFiles<D> {
    fn drop(&mut self) {
        // If the files were installed, there is nothing left to remove.
        if let Err(e) = discard(&mut self.disk, &self.dirs) {
            warn!("cannot remove the accounting files of a received snapshot: {e}");
        }
    }
}

const fn inconsistent(what: String) -> MachineError {
    MachineError::Inconsistent(what)
}

/// The path at which a received checkpoint is kept until it is installed.
fn incoming(dirs: &AccountingDirs) -> PathBuf {
    dirs.checkpoint.join("incoming")
}

/// Loads the checkpoint of a received snapshot, if there is one.
pub(crate) fn load(disk: &impl Disk, dirs: &AccountingDirs) -> io::Result<Option<wire::Ledger>> {
    let bytes = disk.read(&incoming(dirs))?;
    Ok(bytes.and_then(|bytes| checkpoint::decode(&bytes)).map(|(_, ledger)| ledger))
}

/// Removes received files that were not installed.
pub(crate) fn discard(disk: &mut impl Disk, dirs: &AccountingDirs) -> io::Result<()> {
    // If the received checkpoint is incomplete, there are no files to remove, because it is stored
    // before any of the files that it lists.
    for item in load(disk, dirs)?.iter().flat_map(|ledger| listed_files(ledger, &dirs.base)) {
        disk.remove(&item.staged)?;
    }
    disk.remove(&incoming(dirs))
}

pub(super) fn io_error(source: io::Error) -> MachineError {
    MachineError::Io { context: "accounting files of a snapshot".to_owned(), source }
}
