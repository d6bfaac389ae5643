//! File change detection: decides which files in the pickup directory are complete and which must
//! wait. It works from names and calls `stat` on as few files as possible.

use std::collections::{HashMap, HashSet};
use std::ffi::{OsStr, OsString};
use std::time::Duration;

use convoy_base::clock::Instant;

/// A file counts as complete once it is closed, and has been unchanged for this long.
const QUIET_PERIOD: Duration = Duration::from_secs(1);
/// The same for a file that has been renamed into place. Its writer may only have to flush it.
pub(super) const RENAMED_QUIET_PERIOD: Duration = Duration::from_millis(80);
/// Maximum number of names examined and tracked per scan.
const MAX_TRACKED_FILES: usize = 10_000;
/// Maximum number of files imported per scan.
pub(super) const MAX_FILES_PER_SCAN: usize = 256;

/// File metadata that changes whenever the file is written, renamed or replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FileStamp {
    pub(super) inode: u64,
    pub(super) size_bytes: u64,
    /// The mtime, in seconds and nanoseconds.
    pub(super) mtime: (i64, i64),
    /// The ctime, in seconds and nanoseconds. Users cannot set it.
    pub(super) ctime: (i64, i64),
}

impl FileStamp {
    /// Whether this is the same file with the same content, ignoring permission changes.
    pub(super) fn has_content_of(self, other: Self) -> bool {
        let content = |stamp: Self| (stamp.inode, stamp.size_bytes, stamp.mtime);
        content(self) == content(other)
    }
}

/// A file that is complete and ready to import.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ReadyFile {
    pub(super) name: OsString,
    pub(super) stamp: FileStamp,
    /// Whether the message is already stored, so that the file only has to be removed.
    pub(super) stored: bool,
}

#[derive(Clone, Copy, Debug)]
struct TrackedFile {
    stamp: FileStamp,
    not_before: Instant,
    stored: bool,
}

impl TrackedFile {
    /// Whether the file is unchanged. Once the file's message is stored, permission changes are
    /// ignored, since an operator may change the permissions so that the file can be removed.
    fn matches(&self, stamp: FileStamp) -> bool {
        self.stamp == stamp || (self.stored && self.stamp.has_content_of(stamp))
    }
}

/// The tracked state of the files in a directory.
#[derive(Debug, Default)]
pub(super) struct FileTracker {
    seen: HashMap<OsString, TrackedFile>,
    pub(super) open: super::open_files::OpenFiles,
    /// The names that files were given before this scan and after the previous one.
    pub(super) renamed: HashSet<OsString>,
}

impl FileTracker {
    /// Takes the names in the directory and returns at most [`MAX_FILES_PER_SCAN`] complete files.
    /// `stamp` fetches the metadata of one file.
    pub(super) fn scan(
        &mut self,
        now: Instant,
        names: impl Iterator<Item = OsString>,
        stamp: impl Fn(&OsStr) -> Option<FileStamp>,
    ) -> Vec<ReadyFile> {
        let mut before = std::mem::take(&mut self.seen);
        // While an imported file cannot be removed, import no other files. Their removal might fail
        // too, and every file that is left behind would be imported again after a restart.
        let stuck = before.values().any(|file| file.stored);
        let mut found = Vec::new();
        for name in names.take(MAX_TRACKED_FILES) {
            let is_renamed = self.renamed.contains(&name);
            let known = before.remove(&name).filter(|file| file.stored || !is_renamed);
            let waits = |file: &TrackedFile| {
                now < file.not_before
                    || (!file.stored && self.open.contains(&name))
                    || found.len() >= MAX_FILES_PER_SCAN
                    || (stuck && !file.stored)
            };
            if let Some(file) = known.filter(waits) {
                self.seen.insert(name, file);
                continue;
            }
            let Some(stamp) = stamp(&name) else { continue };
            let file = match known.filter(|file| file.matches(stamp)) {
                Some(file) => {
                    found.push(ReadyFile { name: name.clone(), stamp, stored: file.stored });
                    file
                }
                None => {
                    let quiet = if is_renamed { RENAMED_QUIET_PERIOD } else { QUIET_PERIOD };
                    TrackedFile { stamp, not_before: now + quiet, stored: false }
                }
            };
            self.seen.insert(name, file);
        }
        found
    }

    /// Whether the last scan saw a file with this name.
    pub(super) fn knows(&self, name: &OsStr) -> bool {
        self.seen.contains_key(name)
    }

    /// Skips a file until the given time.
    pub(super) fn defer(&mut self, name: &OsStr, until: Instant, stored: bool) {
        if let Some(file) = self.seen.get_mut(name) {
            file.not_before = until;
            file.stored = stored;
        }
    }

    /// Forgets a removed file, so that a new file with the same name is tracked afresh.
    pub(super) fn forget(&mut self, name: &OsStr) {
        self.seen.remove(name);
    }
}

#[cfg(test)]
mod tests {
    use convoy_base::clock::monotonic;

    use super::*;

    const STAMP: FileStamp = FileStamp { inode: 1, size_bytes: 5, mtime: (1, 0), ctime: (1, 0) };

    /// A fake directory with a manually advanced clock.
    struct Case {
        watch: FileTracker,
        now: Instant,
        files: Vec<(&'static str, FileStamp)>,
    }

    impl Case {
        fn new(files: &[(&'static str, FileStamp)]) -> Self {
            Self { watch: FileTracker::default(), now: monotonic(), files: files.to_vec() }
        }

        /// Advances the clock by `ms`, scans, and returns the names of the complete files.
        fn after(&mut self, ms: u64) -> Vec<String> {
            self.now += Duration::from_millis(ms);
            let names = self.files.iter().map(|(name, _)| OsString::from(name));
            let stamp = |name: &OsStr| {
                self.files.iter().find(|(known, _)| *known == name).map(|(_, stamp)| *stamp)
            };
            let found = self.watch.scan(self.now, names, stamp);
            found.into_iter().map(|file| file.name.into_string().unwrap()).collect()
        }
    }

    #[test]
    fn a_file_is_complete_when_it_did_not_change_for_a_second() {
        let mut case = Case::new(&[("a", STAMP), ("b", STAMP)]);
        assert!(case.after(0).is_empty());
        case.files[1].1.size_bytes += 1;
        assert!(case.after(900).is_empty());
        assert_eq!(case.after(200), ["a"], "b was written to");
        assert_eq!(case.after(1000), ["a", "b"]);
        case.watch.forget(OsStr::new("a"));
        assert_eq!(case.after(0), ["b"], "this is a new file named a");
        // File b is replaced by one that differs only in ctime.
        case.files[1].1.ctime = (1, 1);
        assert_eq!(case.after(1000), ["a"]);
    }

    #[test]
    fn a_deferred_file_does_not_delay_others() {
        let mut case = Case::new(&[("a", STAMP), ("b", STAMP)]);
        case.after(0);
        assert_eq!(case.after(1000), ["a", "b"]);
        let until = case.now + Duration::from_secs(60);
        case.watch.defer(OsStr::new("a"), until, false);
        assert_eq!(case.after(59_000), ["b"]);
        assert_eq!(case.after(1000), ["a", "b"]);
    }

    #[test]
    fn no_file_is_imported_while_a_stored_file_cannot_be_removed() {
        let mut case = Case::new(&[("a", STAMP), ("b", STAMP)]);
        case.after(0);
        assert_eq!(case.after(1000), ["a", "b"]);
        case.watch.defer(OsStr::new("a"), case.now, true);
        // A permission change does not make it a different file.
        case.files[0].1.ctime = (9, 9);
        assert_eq!(case.after(1000), ["a"]);
        case.watch.forget(OsStr::new("a"));
        case.files.remove(0);
        assert_eq!(case.after(0), ["b"]);
    }

    #[test]
    fn a_scan_is_bounded_and_avoids_needless_stat_calls() {
        let asked = std::cell::Cell::new(0);
        let stamp = |_: &OsStr| {
            asked.set(asked.get() + 1);
            Some(STAMP)
        };
        let names = || (0..3 * MAX_TRACKED_FILES).map(|n| OsString::from(n.to_string()));
        let (mut watch, now) = (FileTracker::default(), monotonic());
        assert!(watch.scan(now, names(), stamp).is_empty());
        assert_eq!(asked.replace(0), MAX_TRACKED_FILES);
        assert!(watch.scan(now, names(), stamp).is_empty());
        assert_eq!(asked.replace(0), 0, "no file is due yet");
        assert_eq!(watch.scan(now + QUIET_PERIOD, names(), stamp).len(), MAX_FILES_PER_SCAN);
        assert_eq!(asked.get(), MAX_FILES_PER_SCAN);
        assert_eq!(watch.seen.len(), MAX_TRACKED_FILES);
    }
}
