//! Reads the trace that `trace.c` writes: every change of a node's files, and every sync.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use rustix::time::{ClockId, clock_gettime};
use tokio::time::Instant;

use super::EXEMPT_FILES;
use crate::history::At;

/// The position of a file or directory in [`Trace::inodes`]. Unlike an inode number, it is never
/// used again.
pub(super) type Id = usize;
/// A directory, and a name in it.
pub(super) type Entry = (Id, String);

/// The node's directory.
pub(super) const ROOT: Id = 0;

/// Something that a process did at a time, and when a sync made it durable.
pub(super) struct Change<T> {
    pub(super) what: T,
    pub(super) made: At,
    pub(super) synced: At,
}

/// A change of a file's content.
pub(super) enum Edit {
    Write { offset: usize, bytes: Vec<u8> },
    Truncate(usize),
}

/// An atomic change of directories: what each entry names afterwards. A rename has two entries.
pub(super) type Links = Vec<(Entry, Option<Id>)>;

/// A file or directory.
pub(super) struct Inode {
    /// The path under which it was created.
    pub(super) path: PathBuf,
    pub(super) is_directory: bool,
    created: At,
    pub(super) edits: Vec<Change<Edit>>,
}

impl Inode {
    fn kind(&self) -> String {
        self.path.to_string_lossy().replace(|c: char| c.is_ascii_digit(), "")
    }
}

/// A successful call of `fsync` or `fdatasync`.
#[derive(Clone, Debug)]
pub struct SyncCall {
    /// The path under which the file or directory was created.
    pub path: PathBuf,
    /// That path without its digits.
    pub kind: String,
    /// The call covers the changes before this time.
    pub began: At,
    /// They are durable after this time.
    pub ended: At,
    /// Whether the file had a successor of its kind before the call, and both had unsynced data
    /// just before its end.
    pub is_overtaken: bool,
    pub(super) inode: Id,
}

/// All that the processes of a node did to its directory.
#[derive(Default)]
pub struct Trace {
    /// The syncs, in the order in which they ended.
    pub syncs: Vec<SyncCall>,
    pub(super) inodes: Vec<Inode>,
    pub(super) links: Vec<Change<Links>>,
}

/// Whether the file with this name is left out: the harness's files, and those without state that
/// are written by calls that the library cannot see.
pub(super) fn is_untraced(name: &str) -> bool {
    EXEMPT_FILES.contains(&name) || name == "BALLAST" || name.split('.').next() == Some("LOG")
}

pub(super) fn path(directory: &Path) -> PathBuf {
    directory.with_extension("trace")
}

impl Trace {
    /// Blocks all changes by the node in `directory` until the result is dropped. A node that is
    /// killed at another time may have made a change that it has not recorded.
    ///
    /// # Errors
    ///
    /// Fails if the node has no trace.
    pub fn freeze(directory: &Path) -> Result<File> {
        let file = File::open(path(directory))?;
        file.lock()?;
        Ok(file)
    }

    /// Reads the trace of the stopped node in `directory`, with times relative to `start`.
    ///
    /// # Errors
    ///
    /// Fails unless the trace reproduces the directory, as after a call that bypasses the library.
    pub fn read(directory: &Path, start: Instant) -> Result<Self> {
        let mut reader = Reader { start: monotonic_time(start), ..Reader::default() };
        reader.add_inode(fs::metadata(directory)?.ino(), ".".into(), true);
        let mut file = BufReader::new(File::open(path(directory))?);
        while !file.fill_buf()?.is_empty() {
            reader.read_record(&mut file)?;
        }
        reader.trace.final_image().compare(directory).context("the trace is incomplete")?;
        Ok(reader.trace)
    }

    /// Deletes the trace of the stopped node in `directory`, which is no longer traced.
    ///
    /// # Errors
    ///
    /// Fails if the node has no trace.
    pub fn discard(directory: &Path) -> Result<()> {
        fs::remove_file(path(directory))?;
        // The library cannot open a directory for writing, and then records nothing.
        Ok(fs::create_dir(path(directory))?)
    }

    fn add_sync(&mut self, inode: Id, began: At, ended: At) {
        let (path, kind) = (self.inodes[inode].path.clone(), self.inodes[inode].kind());
        let is_dirty = |file: &Inode| file.edits.last().is_some_and(|edit| edit.synced > ended);
        let is_overtaken = is_dirty(&self.inodes[inode])
            && self.inodes[inode + 1..]
                .iter()
                .any(|it| it.created < began && is_dirty(it) && it.kind() == kind);
        self.syncs.push(SyncCall { path, kind, began, ended, is_overtaken, inode });
        let edits = self.inodes[inode].edits.iter_mut().rev().take_while(|it| it.synced > ended);
        edits.filter(|edit| edit.made < began).for_each(|edit| edit.synced = ended);
        for change in self.links.iter_mut().filter(|it| it.made < began && it.synced > ended) {
            if change.what.iter().any(|((directory, _), _)| *directory == inode) {
                change.synced = ended;
            }
        }
    }
}

/// The reading of the monotonic clock at `instant`.
fn monotonic_time(instant: Instant) -> Duration {
    let estimate = |_| {
        let now = clock_gettime(ClockId::Monotonic);
        Duration::new(now.tv_sec as u64, now.tv_nsec as u32).saturating_sub(instant.elapsed())
    };
    // An estimate is too early by the time between its two readings.
    (0..100).map(estimate).max().unwrap_or_default()
}

/// The values of `enum kind` in `trace.c`.
const CREATE: u64 = 0;
const MKDIR: u64 = 1;
const LINK: u64 = 2;
const REMOVE: u64 = 3;
const RENAME: u64 = 4;
const WRITE: u64 = 5;
const TRUNCATE: u64 = 6;
const SYNC_BEGIN: u64 = 7;
const SYNC_END: u64 = 8;

#[derive(Default)]
struct Reader {
    trace: Trace,
    start: Duration,
    now: At,
    by_number: HashMap<u64, Id>,
    entries: HashMap<Entry, Option<Id>>,
    /// When each thread began its last sync.
    syncing: HashMap<u64, At>,
}

impl Reader {
    fn read_record(&mut self, file: &mut impl BufRead) -> Result<()> {
        let mut head = [[0; 8]; 5];
        file.read_exact(head.as_flattened_mut())?;
        let [kind, ns, number, value, size] = head.map(u64::from_ne_bytes);
        let mut bytes = vec![0; usize::try_from(size)?];
        file.read_exact(&mut bytes)?;
        // The times also give the order of the records, so no two may be equal.
        self.now = At::from_nanos(ns).saturating_sub(self.start).max(self.now + At::from_nanos(1));
        if matches!(kind, CREATE | MKDIR) {
            self.by_number.remove(&value);
        }
        let Some(&id) = self.by_number.get(&number) else { return Ok(()) };
        let other = self.by_number.get(&value).copied();
        match kind {
            CREATE | MKDIR => self.create((id, String::from_utf8(bytes)?), value, kind == MKDIR),
            LINK | REMOVE => self.link(vec![((id, String::from_utf8(bytes)?), other)]),
            RENAME => self.rename(id, other, str::from_utf8(&bytes)?)?,
            WRITE => self.edit(id, Edit::Write { offset: usize::try_from(value)?, bytes }),
            TRUNCATE => self.edit(id, Edit::Truncate(usize::try_from(value)?)),
            SYNC_BEGIN => drop(self.syncing.insert(value, self.now)),
            SYNC_END => self.trace.add_sync(id, self.syncing[&value], self.now),
            _ => bail!("the trace has a record of the unknown kind {kind}"),
        }
        Ok(())
    }

    fn add_inode(&mut self, number: u64, path: PathBuf, is_directory: bool) -> Id {
        let id = self.trace.inodes.len();
        self.trace.inodes.push(Inode { path, is_directory, created: self.now, edits: Vec::new() });
        self.by_number.insert(number, id);
        id
    }

    fn create(&mut self, entry: Entry, number: u64, is_directory: bool) {
        if !is_untraced(&entry.1) {
            let path = self.trace.inodes[entry.0].path.join(&entry.1);
            let id = self.add_inode(number, path, is_directory);
            self.link(vec![(entry, Some(id))]);
        }
    }

    fn rename(&mut self, from: Id, to: Option<Id>, names: &str) -> Result<()> {
        let (old, new) = names.split_once('/').context("a rename has only one name")?;
        let to = to.with_context(|| format!("{old} was moved to an untraced directory"))?;
        let old = (from, old.to_owned());
        let moved = self.entries.get(&old).copied().flatten();
        self.link(vec![(old, None), ((to, new.to_owned()), moved)]);
        Ok(())
    }

    fn link(&mut self, what: Links) {
        self.entries.extend(what.iter().cloned());
        self.trace.links.push(Change { what, made: self.now, synced: At::MAX });
    }

    fn edit(&mut self, id: Id, what: Edit) {
        self.trace.inodes[id].edits.push(Change { what, made: self.now, synced: At::MAX });
    }
}
