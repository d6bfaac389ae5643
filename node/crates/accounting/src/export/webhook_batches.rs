//! Batches for a web server on their way: the finished files of a series that it does not have yet.
//!
//! They are what lies in the directory between the first batch and the one being written. The
//! ledger names those two, and holds checksums of only the newest, so that its size is bounded while
//! the server is away; a batch that was posted is removed by an entry of the group's log, on every
//! replica.

use std::collections::HashMap;
use std::io;
use std::path::Path;

use crate::files::disk::Disk;
use crate::files::naming::Naming;
use crate::wire;

/// Day and number in the name of a file, in whose order files are written.
type Turn = (String, u64);

/// Which files of a series are such batches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Staged {
    naming: Naming,
    first: Turn,
    /// The turn of the next file; whatever has it is not finished.
    next: Turn,
    open: Option<String>,
}

impl Staged {
    /// None when the files are not for a web server.
    pub(crate) fn of(base: &Path, series: &wire::Series) -> Option<Self> {
        let naming = Naming::new(base, &series.path);
        let first = turn(&naming, &series.posts_from)?;
        let next = (series.date.clone(), u64::from(series.next_number));
        let open = series.open.as_ref().map(|open| open.name.clone());
        Some(Self { naming, first, next, open })
    }

    /// Is this the name of a finished batch?
    pub(crate) fn holds(&self, name: &str) -> bool {
        let is_open = self.open.as_deref() == Some(name);
        !is_open && turn(&self.naming, name).is_some_and(|t| self.first <= t && t < self.next)
    }

    /// Where they are.
    pub(crate) fn directory(&self) -> &Path {
        &self.naming.directory
    }

    /// Their names, the oldest first.
    pub(crate) fn list(&self, disk: &impl Disk) -> io::Result<Vec<String>> {
        let listed = match disk.list(&self.naming.directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            listed => listed?,
        };
        let names = listed.into_iter().map(|(name, _)| name);
        let mut batches: Vec<String> = names.filter(|name| self.holds(name)).collect();
        batches.sort_by_cached_key(|name| turn(&self.naming, name));
        Ok(batches)
    }
}

fn turn(naming: &Naming, name: &str) -> Option<Turn> {
    naming.parts(name).map(|(date, number)| (date.to_owned(), number))
}

/// Names all batches in a ledger that is to tell which files there are.
pub(crate) fn tell_all(disk: &impl Disk, base: &Path, ledger: &mut wire::Ledger) -> io::Result<()> {
    for series in &mut ledger.series {
        let Some(staged) = Staged::of(base, series) else { continue };
        let known = series.closed.drain(..).filter(|file| file.checksum.is_some());
        let mut known: HashMap<_, _> = known.map(|file| (file.name.clone(), file)).collect();
        for name in staged.list(disk)? {
            // One that has just been posted is gone.
            let Some(length_bytes) = disk.length(&staged.directory().join(&name))? else {
                continue;
            };
            let unlisted = wire::Finished { name, length_bytes, ..wire::Finished::default() };
            series.closed.push(known.remove(&unlisted.name).unwrap_or(unlisted));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::disk::Mode;
    use crate::files::memory_disk::MemoryDisk;

    #[test]
    fn batches_are_finished_files_from_the_first_one_on() {
        let mut disk = MemoryDisk::new(1);
        let base = Path::new("/base");
        let mut series = wire::Series {
            path: "hooks/h.csv".to_owned(),
            date: "2026-01-02".to_owned(),
            next_number: 12,
            open: Some(wire::Segment {
                name: "h-2026-01-02-0011.csv".to_owned(),
                ..Default::default()
            }),
            ..wire::Series::default()
        };
        assert_eq!(Staged::of(base, &series), None);
        series.posts_from = "h-2026-01-01-9999.csv".to_owned();
        let staged = Staged::of(base, &series).expect("a series of batches");
        assert_eq!(staged.list(&disk).expect("a list"), [""; 0]);
        for name in [
            "h-2026-01-01-9998.csv",
            "h-2026-01-01-10000.csv",
            "h-2026-01-01-9999.csv",
            "h-2026-01-02-0010.csv",
            "h-2026-01-02-0011.csv",
            // Begun, and not in the ledger yet.
            "h-2026-01-02-0012.csv",
            "h-2026-01-03-0000.csv",
            "other-2026-01-02-0000.csv",
            "h-2026-01-02-0001.csv.partial",
        ] {
            disk.create(&base.join("hooks").join(name), b"x", Mode::Group).expect("a file");
        }
        let expected = ["h-2026-01-01-9999.csv", "h-2026-01-01-10000.csv", "h-2026-01-02-0010.csv"];
        assert_eq!(staged.list(&disk).expect("a list"), expected);
        let mut ledger = wire::Ledger { series: vec![series], ..wire::Ledger::default() };
        tell_all(&disk, base, &mut ledger).expect("a ledger");
        let told: Vec<_> = ledger.series[0].closed.iter().map(|f| f.name.as_str()).collect();
        assert_eq!(told, expected);
    }
}
