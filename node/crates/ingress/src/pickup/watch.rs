//! Which files of a directory are complete, and which of them wait. Decides from names, and from what
//! the system says of as few files as possible.

use std::collections::HashMap;
use std::ffi::{OsStr, OsString};
use std::time::Duration;

use convoy_base::clock::Instant;

/// A file that has not changed for so long is complete.
const QUIET: Duration = Duration::from_secs(1);
/// Names that are looked at in one turn, and remembered.
const NAMES_MAX: usize = 10_000;
/// Files that are taken in one turn.
pub(super) const TURN_MAX: usize = 256;

/// What changes whenever a file does, be it written, renamed or replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stamp {
    pub(super) inode: u64,
    pub(super) size_bytes: u64,
    /// When it was written: seconds and nanoseconds.
    pub(super) written: (i64, i64),
    /// When anything about it changed. Nobody can set this time.
    pub(super) changed: (i64, i64),
}

impl Stamp {
    /// Is it the same file with the same bytes, whatever became of its rights?
    pub(super) fn has_content_of(self, other: Self) -> bool {
        let content = |stamp: Self| (stamp.inode, stamp.size_bytes, stamp.written);
        content(self) == content(other)
    }
}

/// A file that is complete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Found {
    pub(super) name: OsString,
    pub(super) stamp: Stamp,
    /// Its message is stored already, and it has only to go.
    pub(super) stored: bool,
}

#[derive(Clone, Copy, Debug)]
struct Seen {
    stamp: Stamp,
    not_before: Instant,
    stored: bool,
}

impl Seen {
    /// Is it still the same? A stored file may be given other rights so that it can be removed.
    fn is(&self, stamp: Stamp) -> bool {
        self.stamp == stamp || (self.stored && self.stamp.has_content_of(stamp))
    }
}

/// What is known of the files of a directory.
#[derive(Debug, Default)]
pub(super) struct Watch {
    seen: HashMap<OsString, Seen>,
}

impl Watch {
    /// Takes the names in the directory; gives files that are complete, at most [`TURN_MAX`]. `stamp`
    /// asks the system about one.
    pub(super) fn look(
        &mut self,
        now: Instant,
        names: impl Iterator<Item = OsString>,
        stamp: impl Fn(&OsStr) -> Option<Stamp>,
    ) -> Vec<Found> {
        let mut before = std::mem::take(&mut self.seen);
        // While one stays that was stored, others might stay as well, and come again after a restart.
        let stuck = before.values().any(|file| file.stored);
        let mut found = Vec::new();
        for name in names.take(NAMES_MAX) {
            let known = before.remove(&name);
            let waits = |file: &Seen| {
                now < file.not_before || found.len() >= TURN_MAX || (stuck && !file.stored)
            };
            if let Some(file) = known.filter(waits) {
                self.seen.insert(name, file);
                continue;
            }
            let Some(stamp) = stamp(&name) else { continue };
            let file = match known.filter(|file| file.is(stamp)) {
                Some(file) => {
                    found.push(Found { name: name.clone(), stamp, stored: file.stored });
                    file
                }
                None => Seen { stamp, not_before: now + QUIET, stored: false },
            };
            self.seen.insert(name, file);
        }
        found
    }

    /// Was there a file of this name at the last look?
    pub(super) fn knows(&self, name: &OsStr) -> bool {
        self.seen.contains_key(name)
    }

    /// Leaves a file alone until then.
    pub(super) fn put_off(&mut self, name: &OsStr, until: Instant, stored: bool) {
        if let Some(file) = self.seen.get_mut(name) {
            file.not_before = until;
            file.stored = stored;
        }
    }

    /// A file is gone; another one may come under its name.
    pub(super) fn forget(&mut self, name: &OsStr) {
        self.seen.remove(name);
    }
}

#[cfg(test)]
mod tests {
    use convoy_base::clock::monotonic;

    use super::*;

    const STAMP: Stamp = Stamp { inode: 1, size_bytes: 5, written: (1, 0), changed: (1, 0) };

    /// A directory whose time stands still between looks.
    struct Case {
        watch: Watch,
        now: Instant,
        files: Vec<(&'static str, Stamp)>,
    }

    impl Case {
        fn new(files: &[(&'static str, Stamp)]) -> Self {
            Self { watch: Watch::default(), now: monotonic(), files: files.to_vec() }
        }

        /// Names found complete after `ms` more.
        fn after(&mut self, ms: u64) -> Vec<String> {
            self.now += Duration::from_millis(ms);
            let names = self.files.iter().map(|(name, _)| OsString::from(name));
            let stamp = |name: &OsStr| {
                self.files.iter().find(|(known, _)| *known == name).map(|(_, stamp)| *stamp)
            };
            let found = self.watch.look(self.now, names, stamp);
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
        assert_eq!(case.after(0), ["b"], "another a has come");
        // Replaced by one that looks the same.
        case.files[1].1.changed = (1, 1);
        assert_eq!(case.after(1000), ["a"]);
    }

    #[test]
    fn a_file_that_is_put_off_waits_and_others_do_not() {
        let mut case = Case::new(&[("a", STAMP), ("b", STAMP)]);
        case.after(0);
        assert_eq!(case.after(1000), ["a", "b"]);
        let until = case.now + Duration::from_secs(60);
        case.watch.put_off(OsStr::new("a"), until, false);
        assert_eq!(case.after(59_000), ["b"]);
        assert_eq!(case.after(1000), ["a", "b"]);
    }

    #[test]
    fn while_a_stored_file_stays_nothing_else_is_taken() {
        let mut case = Case::new(&[("a", STAMP), ("b", STAMP)]);
        case.after(0);
        assert_eq!(case.after(1000), ["a", "b"]);
        case.watch.put_off(OsStr::new("a"), case.now, true);
        // Its rights were changed, which makes no other file of it.
        case.files[0].1.changed = (9, 9);
        assert_eq!(case.after(1000), ["a"]);
        case.watch.forget(OsStr::new("a"));
        case.files.remove(0);
        assert_eq!(case.after(0), ["b"]);
    }

    #[test]
    fn a_turn_is_bounded_and_files_are_not_asked_about_in_vain() {
        let asked = std::cell::Cell::new(0);
        let stamp = |_: &OsStr| {
            asked.set(asked.get() + 1);
            Some(STAMP)
        };
        let names = || (0..3 * NAMES_MAX).map(|n| OsString::from(n.to_string()));
        let (mut watch, now) = (Watch::default(), monotonic());
        assert!(watch.look(now, names(), stamp).is_empty());
        assert_eq!(asked.replace(0), NAMES_MAX);
        assert!(watch.look(now, names(), stamp).is_empty());
        assert_eq!(asked.replace(0), 0, "it is too early for all of them");
        assert_eq!(watch.look(now + QUIET, names(), stamp).len(), TURN_MAX);
        assert_eq!(asked.get(), TURN_MAX);
        assert_eq!(watch.seen.len(), NAMES_MAX);
    }
}
