//! What the system keeps in memory of write-ahead logs.
//!
//! They are read after a crash and never else, but the system keeps what is written until memory is
//! short. Each write would get pages that nothing has touched for long, which costs more than the write
//! itself, in a virtual machine much more. And the logs would push out what is read.

use std::fs::{self, File};
use std::io;
use std::num::NonZero;
use std::path::{Path, PathBuf};

use rustix::fs::{Advice, fadvise};

use super::Database;
use crate::db::StoreError;

/// The end of a log stays: a write into a page that is gone would have to read it first.
const END_BYTES: u64 = 2 << 20;

impl Database {
    /// Tells the system that nobody will read what the write-ahead logs have by now.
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
        // RocksDB has done with it.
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

    /// Bytes that this thread has had from disks.
    fn from_disks() -> u64 {
        let io = fs::read_to_string("/proc/thread-self/io").unwrap();
        io.lines().find_map(|line| line.strip_prefix("read_bytes: ")).unwrap().parse().unwrap()
    }

    #[test]
    fn a_log_is_on_the_disk_only() {
        // Unlike /tmp, it is never in memory.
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
