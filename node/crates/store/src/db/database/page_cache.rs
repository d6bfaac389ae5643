//! Page cache eviction for the write-ahead logs.
//!
//! The logs are read only after a crash, but the kernel caches written pages until memory is short.
//! Without eviction, each write would need pages that have not been used recently, and obtaining
//! those costs more than the write itself, much more in a virtual machine. The logs would also
//! displace cached data that is actually read.

use std::fs::{self, File};
use std::io;
use std::num::NonZero;
use std::path::{Path, PathBuf};

use rustix::fs::{Advice, fadvise};

use super::Database;
use crate::db::StoreError;

/// The number of bytes at the end of a log that stay cached, because a write to an evicted page
/// would have to read the page first.
const END_BYTES: u64 = 2 << 20;

impl Database {
    /// Advises the kernel to drop the write-ahead logs from the page cache.
    pub(crate) fn uncache_logs(&self) -> Result<(), StoreError> {
        let all =
            logs(self.db.path()).and_then(|logs| logs.iter().try_for_each(|log| uncache(log)));
        all.map_err(|error| StoreError::Files(error.to_string()))
    }
}

fn logs(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let paths = fs::read_dir(directory)?.map(|file| Ok(file?.path()));
    let mut paths: Vec<_> = paths.collect::<io::Result<_>>()?;
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
    Ok(paths)
}

fn uncache(path: &Path) -> io::Result<()> {
    let file = match File::open(path) {
        // RocksDB has deleted the file in the meantime.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        opened => opened?,
    };
    let Some(length) = NonZero::new(file.metadata()?.len().saturating_sub(END_BYTES)) else {
        return Ok(());
    };
    Ok(fadvise(&file, 0, Some(length), Advice::DontNeed)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::db::database::{Family, Sizes};

    /// The number of bytes that this thread has read from disk.
    fn from_disks() -> u64 {
        let io = fs::read_to_string("/proc/thread-self/io").unwrap();
        io.lines().find_map(|line| line.strip_prefix("read_bytes: ")).unwrap().parse().unwrap()
    }

    #[test]
    fn an_evicted_wal_is_read_from_the_disk() {
        // Unlike /tmp, /var/tmp is never a memory file system.
        let dir = tempfile::tempdir_in("/var/tmp").unwrap();
        let database = Database::open(dir.path(), &Sizes::default()).unwrap();
        let mut batch = database.batch();
        batch.put(Family::Body, b"body", &vec![7; 20 << 20]);
        database.write(batch, true).unwrap();
        database.uncache_logs().unwrap();
        let before = from_disks();
        let log = fs::read(&logs(dir.path()).unwrap()[0]).unwrap();
        assert!(log.len() > 20 << 20);
        assert!(from_disks() - before > 10 << 20);
    }
}
