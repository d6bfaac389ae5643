//! The accounting files in snapshots of their group: what one replica sends, and how another one
//! receives it.
//!
//! The ledger goes first: it tells which files follow and how long they are. They are those being
//! written, those that wait for being moved, and the newest of those that stay where they are. What
//! was moved before is not sent again. Received files lie beside the ones that they will replace,
//! under names of their own, so that taking them up is renaming (`archive/install.rs`).
//!
//! Batches for web servers are all sent, and there may be thousands: each is opened when its turn
//! comes. One that was posted meanwhile is left out, and the log behind the snapshot removes it.
//!
//! No damaged file is sent. Files are verified as they go out, and a mismatch ends the snapshot. The
//! next one leaves the file out; if it is an open one, the receiver fetches it from another replica.

mod receive;

use std::collections::{HashMap, VecDeque};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use convoy_state::machine::{FilePart, Files, HeldFiles, MachineError, ReceivedFiles};
use prost::Message as _;

use self::receive::Received;
use super::checkpoint;
use super::disk::{Disk, Held, Mode};
use super::integrity::{self, Integrity, MISMATCH};
use super::naming::Naming;
use super::writer::Place;
use crate::export::webhook_batches;
use crate::wire;

/// The name of the ledger among the files of a snapshot; those of the others have a slash.
const LEDGER: &str = "ledger";
/// Files that one snapshot holds. Older ones are left out.
const HELD_MAX: usize = 256;
/// How often to look again at files that are being renamed.
const HOLD_TRIES: usize = 10;

/// The files of a replica, as snapshots see them.
pub(crate) struct Cargo<D> {
    disk: D,
    place: Place,
    integrity: Arc<Integrity>,
}

/// One file of a snapshot.
#[derive(Clone, Debug)]
pub(crate) struct Item {
    /// Its name in the snapshot.
    pub key: String,
    /// The configured path of its series.
    pub series: String,
    pub name: String,
    /// Where it belongs.
    pub path: PathBuf,
    /// Where it waits until all files are there.
    pub staged: PathBuf,
    pub length_bytes: u64,
    pub mode: Mode,
    /// A batch for a web server, which may have been posted; or a file that is withheld.
    pub may_be_gone: bool,
    /// CRC-32 of its first `length_bytes`; none when an older release wrote it.
    pub checksum: Option<u32>,
    /// Rows are still appended to it.
    pub is_open: bool,
}

/// The files that go with a ledger.
pub(crate) fn items(ledger: &wire::Ledger, base: &Path) -> Vec<Item> {
    let mut items = Vec::new();
    for (number, one) in ledger.series.iter().enumerate() {
        let finished = one.finished.iter().chain(&one.closed).map(|file| Item {
            may_be_gone: !one.posts_from.is_empty(),
            checksum: file.checksum,
            ..item(one, base, &file.name, file.length_bytes)
        });
        let all = open_item(one, base).into_iter().chain(finished);
        items.extend(all.map(|item| Item { key: key(number, &item.name), ..item }));
    }
    items
}

/// The open file of a series, without a key.
pub(crate) fn open_item(series: &wire::Series, base: &Path) -> Option<Item> {
    series.open.as_ref().map(|open| Item {
        may_be_gone: open.withheld,
        checksum: open.checksum,
        is_open: true,
        ..item(series, base, &open.name, open.length_bytes)
    })
}

fn item(series: &wire::Series, base: &Path, name: &str, length_bytes: u64) -> Item {
    let directory = Naming::new(base, &series.path).directory;
    Item {
        key: String::new(),
        series: series.path.clone(),
        name: name.to_owned(),
        path: directory.join(name),
        staged: directory.join(format!(".{name}.incoming")),
        length_bytes,
        mode: if series.world_readable { Mode::World } else { Mode::Group },
        may_be_gone: false,
        checksum: None,
        is_open: false,
    }
}

/// Files of two series may have the same name, in different directories.
fn key(series: usize, name: &str) -> String {
    format!("{series}/{name}")
}

/// Where the ledger of a snapshot waits until it is installed.
fn incoming(place: &Place) -> PathBuf {
    place.ledger.join("incoming")
}

/// The ledger of a snapshot that has arrived, if there is one.
pub(crate) fn load(disk: &impl Disk, place: &Place) -> io::Result<Option<wire::Ledger>> {
    let bytes = disk.read(&incoming(place))?;
    Ok(bytes.and_then(|bytes| checkpoint::decode(&bytes)).map(|(_, ledger)| ledger))
}

/// Removes what has arrived and was not installed.
pub(crate) fn discard(disk: &mut impl Disk, place: &Place) -> io::Result<()> {
    // A ledger that is not whole was to come before any file.
    for item in load(disk, place)?.iter().flat_map(|ledger| items(ledger, &place.base)) {
        disk.remove(&item.staged)?;
    }
    disk.remove(&incoming(place))
}

impl<D: Disk> Cargo<D> {
    /// `integrity` tells what the archive has in its files.
    pub(crate) const fn new(disk: D, place: Place, integrity: Arc<Integrity>) -> Self {
        Self { disk, place, integrity }
    }

    /// Takes hold of all files of a ledger. Says also whether those being written are all there.
    fn take(&self, mut ledger: wire::Ledger) -> io::Result<(Cases<D>, bool)> {
        webhook_batches::tell_all(&self.disk, &self.place.base, &mut ledger)?;
        let mut whole = true;
        let mut cases = VecDeque::new();
        for (number, one) in ledger.series.iter_mut().enumerate() {
            let directory = Naming::new(&self.place.base, &one.path).directory;
            let mut pack = |name: &str, length: &mut u64| -> io::Result<bool> {
                if cases.len() >= HELD_MAX || self.integrity.is_damaged(&directory.join(name)) {
                    return Ok(false);
                }
                let Some(file) = self.disk.hold(&directory.join(name))? else { return Ok(false) };
                let there = file.length()?;
                if *length == 0 {
                    *length = there;
                }
                if there < *length {
                    return Ok(false);
                }
                let content = Content::File(file);
                let key = key(number, name);
                cases.push_back(Case { key, content, sent_bytes: 0, length_bytes: *length });
                Ok(true)
            };
            if let Some(open) = &mut one.open
                && !pack(&open.name, &mut open.length_bytes)?
            {
                whole = false;
                open.withheld = true;
                // The receiver could not verify a copy from elsewhere.
                one.open.take_if(|open| open.checksum.is_none());
            }
            let posts = !one.posts_from.is_empty();
            let closed = (!posts).then_some(&mut one.closed);
            for list in std::iter::once(&mut one.finished).chain(closed) {
                let mut kept = VecDeque::new();
                for mut file in std::mem::take(list).into_iter().rev() {
                    if pack(&file.name, &mut file.length_bytes)? {
                        kept.push_front(file);
                    }
                }
                *list = kept.into();
            }
            one.begun.clear();
            one.abandoned.clear();
            let is_sound =
                |file: &&wire::Finished| !self.integrity.is_damaged(&directory.join(&file.name));
            let batches = one.closed.iter().filter(|_| posts).filter(is_sound);
            cases.extend(batches.map(|file| Case {
                key: key(number, &file.name),
                content: Content::Later(directory.join(&file.name)),
                sent_bytes: 0,
                length_bytes: file.length_bytes,
            }));
        }
        let files = items(&ledger, &self.place.base);
        let files = files.into_iter().map(|file| (file.key.clone(), file)).collect();
        let ledger = Bytes::from(ledger.encode_to_vec());
        let length_bytes = ledger.len() as u64;
        let content = Content::Ledger(ledger);
        cases.push_front(Case { key: LEDGER.to_owned(), content, sent_bytes: 0, length_bytes });
        let (disk, integrity) = (self.disk.clone(), Arc::clone(&self.integrity));
        Ok((Cases { disk, cases, files, checksum: 0, integrity }, whole))
    }
}

impl<D: Disk> Files for Cargo<D> {
    fn hold(&self) -> Result<Box<dyn HeldFiles>, MachineError> {
        let mut tries = 0;
        loop {
            tries += 1;
            let ledger = self.integrity.ledger.lock().clone();
            let (cases, whole) = self.take(ledger.clone()).map_err(io_error)?;
            // A file that is not where the ledger says has just been finished and moved, which the
            // ledger then knows; or somebody else removed it, and rows go to a new one soon.
            if whole || tries == HOLD_TRIES || *self.integrity.ledger.lock() == ledger {
                return Ok(Box::new(cases));
            }
        }
    }

    fn receive(&self) -> Result<Box<dyn ReceivedFiles>, MachineError> {
        let received = Received::begin(self.disk.clone(), self.place.clone()).map_err(io_error)?;
        Ok(Box::new(received))
    }
}

fn io_error(source: io::Error) -> MachineError {
    MachineError::Io { context: "accounting files of a snapshot".to_owned(), source }
}

/// Files on their way out, in the order in which they go.
struct Cases<D: Disk> {
    disk: D,
    cases: VecDeque<Case<D::Held>>,
    /// What they should hold, by key.
    files: HashMap<String, Item>,
    /// Of what has been sent of the first one.
    checksum: u32,
    integrity: Arc<Integrity>,
}

struct Case<H> {
    key: String,
    content: Content<H>,
    sent_bytes: u64,
    /// No more than this is sent, however the file grows.
    length_bytes: u64,
}

enum Content<H> {
    Ledger(Bytes),
    File(H),
    /// Opened when its turn comes.
    Later(PathBuf),
}

impl<H: Held> Content<H> {
    fn read_at(&self, at: u64, length: usize) -> io::Result<Bytes> {
        match self {
            Self::File(file) => file.read_at(at, length).map(Bytes::from),
            Self::Ledger(bytes) => {
                let at = usize::try_from(at).map_err(|_| io::ErrorKind::UnexpectedEof)?;
                Ok(bytes.slice(at..at + length))
            }
            Self::Later(_) => Err(io::ErrorKind::NotFound.into()),
        }
    }
}

impl<D: Disk> Cases<D> {
    /// Opens the next file that has waited for it; leaves out those that are gone.
    fn open_next(&mut self) -> io::Result<()> {
        while let Some(case) = self.cases.front_mut()
            && let Content::Later(path) = &case.content
        {
            match self.disk.hold(path)? {
                Some(file) if file.length()? >= case.length_bytes => {
                    case.content = Content::File(file);
                }
                Some(_) | None => drop(self.cases.pop_front()),
            }
        }
        Ok(())
    }
}

impl<D: Disk> HeldFiles for Cases<D> {
    fn next_part(&mut self, limit: usize) -> Result<Option<FilePart>, MachineError> {
        self.open_next().map_err(io_error)?;
        let Some(case) = self.cases.front_mut() else { return Ok(None) };
        let left = case.length_bytes - case.sent_bytes;
        let length = usize::try_from(left).unwrap_or(usize::MAX).min(limit);
        let bytes = case.content.read_at(case.sent_bytes, length).map_err(io_error)?;
        let part = FilePart { name: case.key.clone(), offset: case.sent_bytes, bytes };
        case.sent_bytes += length as u64;
        self.checksum = integrity::extend(self.checksum, &part.bytes);
        if case.sent_bytes == case.length_bytes {
            self.cases.pop_front();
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
