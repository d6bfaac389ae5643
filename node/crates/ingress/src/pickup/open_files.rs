//! Knows which files of the pickup directory a process has open, and may not have finished,
//! and which have been renamed into place.
//!
//! inotify reports that for the processes of all users. What was opened before the watch began is
//! found in `/proc`, as far as this node's user may look there.

use std::collections::{HashMap, HashSet};
use std::ffi::{OsStr, OsString};
use std::fs;
use std::io::ErrorKind;
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
use tokio::net::unix::pipe::Receiver;

#[derive(Debug, Default)]
pub(super) struct OpenFiles {
    watch: Option<OwnedFd>,
    /// The open files, each with whether it has been written, so that a reader's end is not taken
    /// for the writer's.
    open: HashMap<OsString, bool>,
    /// The state of the file that is being renamed.
    moved: Option<bool>,
    /// The names that files have been given since the last scan.
    pub(super) renamed: HashSet<OsString>,
}

impl OpenFiles {
    pub(super) fn contains(&self, name: &OsStr) -> bool {
        self.open.contains_key(name)
    }

    /// Catches up with the directory. Performs blocking I/O.
    pub(super) fn update(&mut self, directory: &Path) {
        if !self.read_events() {
            self.watch = watch(directory).ok();
            self.open = writers(directory).map(|name| (name, true)).collect();
        }
    }

    /// Waits until a file is renamed into the directory, which may be forever.
    pub(super) async fn rename(&mut self) {
        // Only the readiness of this descriptor is used.
        let register =
            |it: &OwnedFd| it.try_clone().and_then(Receiver::from_owned_fd_unchecked).ok();
        let events = self.watch.as_ref().and_then(register);
        while self.renamed.is_empty() {
            let Some(events) = events.as_ref().filter(|_| self.watch.is_some()) else {
                return std::future::pending().await;
            };
            let is_ready = events.readable().await.is_ok();
            let _cleared = events.try_io(|| Err::<(), _>(ErrorKind::WouldBlock.into()));
            if !(is_ready && self.read_events()) {
                self.watch = None;
            }
        }
    }

    /// Returns false if there is no watch, or it has missed events.
    fn read_events(&mut self) -> bool {
        let Some(watch) = &self.watch else { return false };
        let mut buffer = [MaybeUninit::uninit(); 8192];
        let mut events = inotify::Reader::new(watch, &mut buffer);
        loop {
            let event = match events.next() {
                Ok(event) => event,
                Err(error) => return error == rustix::io::Errno::AGAIN,
            };
            let is = |flags| event.events().intersects(flags);
            if is(ReadFlags::QUEUE_OVERFLOW | ReadFlags::IGNORED | ReadFlags::MOVE_SELF) {
                return false;
            }
            let Some(name) = event.file_name().filter(|_| !is(ReadFlags::ISDIR)) else { continue };
            let name = OsStr::from_bytes(name.to_bytes());
            let (before, moved) = (self.open.remove(name), self.moved.take());
            let after = match before {
                _ if is(ReadFlags::OPEN) => before.or(Some(false)),
                Some(_) if is(ReadFlags::MODIFY) => Some(true),
                Some(true) if is(ReadFlags::CLOSE_NOWRITE) => before,
                _ if is(ReadFlags::MOVED_TO) => moved,
                _ => None,
            };
            self.renamed.extend(is(ReadFlags::MOVED_TO).then(|| name.to_owned()));
            self.moved = before.filter(|_| is(ReadFlags::MOVED_FROM));
            self.open.extend(after.map(|is_written| (name.to_owned(), is_written)));
        }
    }
}

fn watch(directory: &Path) -> rustix::io::Result<OwnedFd> {
    let watch = inotify::init(CreateFlags::NONBLOCK | CreateFlags::CLOEXEC)?;
    let uses = WatchFlags::OPEN | WatchFlags::MODIFY | WatchFlags::CLOSE;
    let ends = WatchFlags::MOVE | WatchFlags::DELETE | WatchFlags::MOVE_SELF;
    inotify::add_watch(&watch, directory, uses | ends | WatchFlags::EXCL_UNLINK)?;
    Ok(watch)
}

/// The files of the directory that a visible process has open for writing.
fn writers(directory: &Path) -> impl Iterator<Item = OsString> {
    let directory = directory.canonicalize().ok();
    let entries = |path: &Path| fs::read_dir(path).into_iter().flatten().flatten();
    let descriptors =
        entries(Path::new("/proc")).flat_map(move |it| entries(&it.path().join("fd")));
    descriptors.filter_map(move |link| {
        let target =
            fs::read_link(link.path()).ok().filter(|it| it.parent() == directory.as_deref())?;
        let may_write = link.metadata().ok()?.mode() & 0o200 != 0;
        target.file_name().filter(|_| may_write).map(OsStr::to_owned)
    })
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn a_file_is_open_until_its_writer_closes_it() {
        let directory = tempfile::tempdir().unwrap();
        let (path, mut files) = (|name: &str| directory.path().join(name), OpenFiles::default());
        let mut open = || {
            files.update(directory.path());
            let names = ["early", "empty", "read", "renamed", "linked"];
            Vec::from_iter(names.into_iter().filter(|name| files.contains(name.as_ref()))).join(" ")
        };
        let early = fs::File::create(path("early")).unwrap();
        assert_eq!(open(), "early");
        let mut held = ["empty", "read", ".part"].map(|name| fs::File::create(path(name)).unwrap());
        held[1..].iter_mut().for_each(|file| file.write_all(b"half").unwrap());
        fs::read(path("read")).unwrap();
        fs::rename(path(".part"), path("renamed")).unwrap();
        fs::write(path(".whole"), "all").unwrap();
        fs::hard_link(path(".whole"), path("linked")).unwrap();
        assert_eq!(open(), "early empty read renamed");
        drop((early, held));
        assert_eq!(open(), "");
    }
}
