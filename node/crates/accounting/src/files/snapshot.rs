//! Snapshot transfer of accounting files: how one replica sends them and another receives them.
//!
//! The checkpoint is sent first and lists the files that follow, with their lengths. These are the
//! open files, the files waiting to be moved, and the newest of the rotated files that stay in
//! place. Files that were already moved are not sent. Received files are stored under temporary
//! names next to the files they will replace, so that installing them is a rename.
//!
//! All pending webhook batches are sent. There may be thousands, so each is opened only when it is
//! about to be sent. A batch that was posted in the meantime is omitted; the log entries after the
//! snapshot remove it.
//!
//! Damaged files are never sent. Files are verified while they are sent, and a checksum mismatch
//! aborts the snapshot. The next snapshot omits the file; if it is an open file, the receiver
//! fetches it from another replica.

mod receive;

use std::collections::{HashMap, VecDeque};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use convoy_state::machine::{FilePart, Files, HeldFiles, MachineError, ReceivedFiles};
use prost::Message as _;

use self::receive::{CHECKPOINT_KEY, IncomingFiles, io_error};
pub(crate) use self::receive::{discard, load};
use super::checkpoint::MISMATCH;
use super::disk::{Disk, ReadHandle};
use super::integrity::{self, Integrity, ListedFile, key, listed_files};
use super::naming::Naming;
use crate::files::webhook_batches;
use crate::model::AccountingDirs;
use crate::wire;

/// Maximum number of files that one snapshot keeps open. Older files are omitted.
const MAX_OPEN_FILES: usize = 256;
/// Maximum number of attempts to open files that are being renamed concurrently.
const MAX_OPEN_ATTEMPTS: usize = 10;

/// Gives snapshots access to the accounting files of a replica.
pub(crate) struct SnapshotFiles<D> {
    disk: D,
    dirs: AccountingDirs,
    integrity: Arc<Integrity>,
}

impl<D: Disk> SnapshotFiles<D> {
    /// Creates the handle. `integrity` supplies the file writer's latest checkpoint.
    pub(crate) const fn new(disk: D, dirs: AccountingDirs, integrity: Arc<Integrity>) -> Self {
        Self { disk, dirs, integrity }
    }

    /// Opens the files that a checkpoint lists. The returned flag is true if none of the files
    /// still being written is missing.
    fn open_files(&self, mut ledger: wire::Ledger) -> io::Result<(OutgoingFiles<D>, bool)> {
        webhook_batches::add_all_batches(&self.disk, &self.dirs.base, &mut ledger)?;
        let mut complete = true;
        let mut outgoing = VecDeque::new();
        for (number, one) in ledger.series.iter_mut().enumerate() {
            let directory = Naming::new(&self.dirs.base, &one.path).directory;
            let mut add_file = |name: &str, length: &mut u64| -> io::Result<bool> {
                if outgoing.len() >= MAX_OPEN_FILES
                    || self.integrity.is_damaged(&directory.join(name))
                {
                    return Ok(false);
                }
                let Some(file) = self.disk.open_for_reading(&directory.join(name))? else {
                    return Ok(false);
                };
                let actual_length = file.length()?;
                if *length == 0 {
                    *length = actual_length;
                }
                if actual_length < *length {
                    return Ok(false);
                }
                let content = Content::File(file);
                outgoing.push_back(OutgoingFile::new(key(number, name), content, *length));
                Ok(true)
            };
            if let Some(open) = &mut one.open
                && !add_file(&open.name, &mut open.length_bytes)?
            {
                complete = false;
                open.withheld = true;
                // The receiver will have to fetch the withheld file from another replica. If the
                // file has no checksum, that copy could not be verified, so remove the file from
                // the snapshot's checkpoint.
                one.open.take_if(|open| open.checksum.is_none());
            }
            let posts = !one.posts_from.is_empty();
            let closed = (!posts).then_some(&mut one.closed);
            for list in std::iter::once(&mut one.finished).chain(closed) {
                let mut kept = VecDeque::new();
                for mut file in std::mem::take(list).into_iter().rev() {
                    if add_file(&file.name, &mut file.length_bytes)? {
                        kept.push_front(file);
                    }
                }
                *list = kept.into();
            }
            one.begun.clear();
            one.abandoned.clear();
            let is_intact =
                |file: &&wire::Finished| !self.integrity.is_damaged(&directory.join(&file.name));
            let batches = one.closed.iter().filter(|_| posts).filter(is_intact);
            outgoing.extend(batches.map(|file| {
                let content = Content::Unopened(directory.join(&file.name));
                OutgoingFile::new(key(number, &file.name), content, file.length_bytes)
            }));
        }
        let files = listed_files(&ledger, &self.dirs.base);
        let files = files.into_iter().map(|file| (file.key.clone(), file)).collect();
        let ledger = Bytes::from(ledger.encode_to_vec());
        let length_bytes = ledger.len() as u64;
        let content = Content::Checkpoint(ledger);
        outgoing.push_front(OutgoingFile::new(CHECKPOINT_KEY.to_owned(), content, length_bytes));
        let (disk, integrity) = (self.disk.clone(), Arc::clone(&self.integrity));
        Ok((OutgoingFiles { disk, remaining: outgoing, files, checksum: 0, integrity }, complete))
    }
}

impl<D: Disk> Files for SnapshotFiles<D> {
    fn hold(&self) -> Result<Box<dyn HeldFiles>, MachineError> {
        let mut tries = 0;
        loop {
            tries += 1;
            let ledger = self.integrity.ledger.lock().clone();
            let (outgoing, complete) = self.open_files(ledger.clone()).map_err(io_error)?;
            // A listed file can be missing for two reasons. If it has just been rotated and moved,
            // the checkpoint has changed, so try again. If the checkpoint is unchanged, another
            // process removed the file and a retry would not help; rows will soon go to a new file.
            if complete || tries == MAX_OPEN_ATTEMPTS || *self.integrity.ledger.lock() == ledger {
                return Ok(Box::new(outgoing));
            }
        }
    }

    fn receive(&self) -> Result<Box<dyn ReceivedFiles>, MachineError> {
        let received =
            IncomingFiles::begin(self.disk.clone(), self.dirs.clone()).map_err(io_error)?;
        Ok(Box::new(received))
    }
}

/// The files of a snapshot that remain to be sent, in sending order.
struct OutgoingFiles<D: Disk> {
    disk: D,
    remaining: VecDeque<OutgoingFile<D::Held>>,
    /// The expected length and checksum of each file, by key.
    files: HashMap<String, ListedFile>,
    /// Running checksum of the bytes sent so far from the current file.
    checksum: u32,
    integrity: Arc<Integrity>,
}

struct OutgoingFile<H> {
    key: String,
    content: Content<H>,
    sent_bytes: u64,
    /// The number of bytes to send, even if the file grows in the meantime.
    length_bytes: u64,
}

impl<H> OutgoingFile<H> {
    const fn new(key: String, content: Content<H>, length_bytes: u64) -> Self {
        Self { key, content, sent_bytes: 0, length_bytes }
    }
}

enum Content<H> {
    Checkpoint(Bytes),
    File(H),
    /// A file that is not opened until it is about to be sent.
    Unopened(PathBuf),
}

impl<H: ReadHandle> Content<H> {
    fn read_at(&self, at: u64, length: usize) -> io::Result<Bytes> {
        match self {
            Self::File(file) => file.read_at(at, length).map(Bytes::from),
            Self::Checkpoint(bytes) => {
                let at = usize::try_from(at).map_err(|_| io::ErrorKind::UnexpectedEof)?;
                Ok(bytes.slice(at..at + length))
            }
            Self::Unopened(_) => Err(io::ErrorKind::NotFound.into()),
        }
    }
}

impl<D: Disk> OutgoingFiles<D> {
    /// Opens the next file if it is not open yet, skipping files that no longer exist.
    fn open_next(&mut self) -> io::Result<()> {
        while let Some(current) = self.remaining.front_mut()
            && let Content::Unopened(path) = &current.content
        {
            match self.disk.open_for_reading(path)? {
                Some(file) if file.length()? >= current.length_bytes => {
                    current.content = Content::File(file);
                }
                Some(_) | None => drop(self.remaining.pop_front()),
            }
        }
        Ok(())
    }
}

impl<D: Disk> HeldFiles for OutgoingFiles<D> {
    fn next_part(&mut self, limit: usize) -> Result<Option<FilePart>, MachineError> {
        self.open_next().map_err(io_error)?;
        let Some(current) = self.remaining.front_mut() else { return Ok(None) };
        let left = current.length_bytes - current.sent_bytes;
        let length = usize::try_from(left).unwrap_or(usize::MAX).min(limit);
        let bytes = current.content.read_at(current.sent_bytes, length).map_err(io_error)?;
        let part = FilePart { name: current.key.clone(), offset: current.sent_bytes, bytes };
        current.sent_bytes += length as u64;
        self.checksum = integrity::extend(self.checksum, &part.bytes);
        if current.sent_bytes == current.length_bytes {
            self.remaining.pop_front();
            let sent = std::mem::take(&mut self.checksum);
            if let Some(file) = self.files.get(&part.name)
                && file.checksum.is_some_and(|expected| expected != sent)
            {
                self.integrity.report(file, MISMATCH);
                let what = format!("{}: {MISMATCH}", file.path.display());
                return Err(io_error(io::Error::new(io::ErrorKind::InvalidData, what)));
            }
        }
        Ok(Some(part))
    }
}

#[cfg(test)]
mod tests;
