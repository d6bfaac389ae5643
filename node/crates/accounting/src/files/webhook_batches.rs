//! Pending webhook batches: the finished files that have not been posted yet. The dated files
//! written for one configured path are called a series.
//!
//! The pending batches are all files of the series from its first batch up to, but excluding, the
//! open file. The checkpoint records only those two names and the checksums of the newest batches,
//! so its size stays bounded while the web server is down. Once a batch is posted, an entry in the
//! group's log removes it on every replica.

use std::collections::HashMap;
use std::io;
use std::path::Path;

use crate::files::disk::Disk;
use crate::files::naming::Naming;
use crate::wire;

/// The date and number in a file name. Files are written in this order.
type FileOrder = (String, u64);

/// The range of files in a series that are pending webhook batches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PendingBatches {
    naming: Naming,
    first: FileOrder,
    /// Date and number of the next file to be created; the exclusive end of the range.
    next: FileOrder,
    open: Option<String>,
}

impl PendingBatches {
    /// Returns `None` if the series does not belong to a webhook.
    pub(crate) fn of(base: &Path, series: &wire::Series) -> Option<Self> {
        let naming = Naming::new(base, &series.path);
        let first = file_order(&naming, &series.posts_from)?;
        let next = (series.date.clone(), u64::from(series.next_number));
        let open = series.open.as_ref().map(|open| open.name.clone());
        Some(Self { naming, first, next, open })
    }

    /// Whether `name` is the name of a finished batch.
    pub(crate) fn contains(&self, name: &str) -> bool {
        let is_open = self.open.as_deref() == Some(name);
        !is_open && file_order(&self.naming, name).is_some_and(|t| self.first <= t && t < self.next)
    }

    /// The directory that holds the batches.
    pub(crate) fn directory(&self) -> &Path {
        &self.naming.directory
    }

    /// Lists the names of the batches, oldest first.
    pub(crate) fn list(&self, disk: &impl Disk) -> io::Result<Vec<String>> {
        let listed = match disk.list(&self.naming.directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            listed => listed?,
        };
        let names = listed.into_iter().map(|(name, _)| name);
        let mut batches: Vec<String> = names.filter(|name| self.contains(name)).collect();
        batches.sort_by_cached_key(|name| file_order(&self.naming, name));
        Ok(batches)
    }
}

fn file_order(naming: &Naming, name: &str) -> Option<FileOrder> {
    naming.parts(name).map(|(date, number)| (date.to_owned(), number))
}

/// Adds all pending batches on disk to a copy of the checkpoint, for callers that need the complete
/// list of files.
pub(crate) fn add_all_batches(
    disk: &impl Disk,
    base: &Path,
    ledger: &mut wire::Ledger,
) -> io::Result<()> {
    for series in &mut ledger.series {
        let Some(pending) = PendingBatches::of(base, series) else { continue };
        let known = series.closed.drain(..).filter(|file| file.checksum.is_some());
        let mut known: HashMap<_, _> = known.map(|file| (file.name.clone(), file)).collect();
        for name in pending.list(disk)? {
            // The batch may just have been posted and removed.
            let Some(length_bytes) = disk.length(&pending.directory().join(&name))? else {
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
    fn pending_batches_are_the_finished_files_from_the_first_batch_on() {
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
        assert_eq!(PendingBatches::of(base, &series), None);
        series.posts_from = "h-2026-01-01-9999.csv".to_owned();
        let pending = PendingBatches::of(base, &series).expect("a series of batches");
        assert_eq!(pending.list(&disk).expect("a list"), [""; 0]);
        for name in [
            "h-2026-01-01-9998.csv",
            "h-2026-01-01-10000.csv",
            "h-2026-01-01-9999.csv",
            "h-2026-01-02-0010.csv",
            "h-2026-01-02-0011.csv",
            // Created, but not in the checkpoint yet.
            "h-2026-01-02-0012.csv",
            "h-2026-01-03-0000.csv",
            "other-2026-01-02-0000.csv",
            "h-2026-01-02-0001.csv.partial",
        ] {
            disk.create(&base.join("hooks").join(name), b"x", Mode::Group).expect("a file");
        }
        let expected = ["h-2026-01-01-9999.csv", "h-2026-01-01-10000.csv", "h-2026-01-02-0010.csv"];
        assert_eq!(pending.list(&disk).expect("a list"), expected);
        let mut ledger = wire::Ledger { series: vec![series], ..wire::Ledger::default() };
        add_all_batches(&disk, base, &mut ledger).expect("the batches can be listed");
        let listed_names: Vec<_> =
            ledger.series[0].closed.iter().map(|f| f.name.as_str()).collect();
        assert_eq!(listed_names, expected);
    }
}
