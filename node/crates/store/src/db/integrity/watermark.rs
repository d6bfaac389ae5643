//! The file `WATERMARK`, which records how far the store is known to be on stable storage.
//!
//! The file is updated after every sync of the WAL, before the synced writes are acknowledged, so
//! it is exact after a crash of the process. The file itself is synced only once a second (a
//! checkpoint), so after a power failure it may be up to a second behind. It is never ahead.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use convoy_base::serial::Mutex;
use convoy_state::durable;

use super::manifest::Manifest;
use super::{manifest, numbered};

/// The name of the file in the store's directory.
pub(crate) const NAME: &str = "WATERMARK";
/// The name of a new file until it is synced. A power failure could leave it filled with zeros.
const UNSYNCED_NAME: &str = ".WATERMARK.new";

/// The content of the file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Mark {
    /// All writes up to this RocksDB sequence number are synced.
    pub sequence: u64,
    /// The number of the newest WAL file at the last checkpoint, used to name the file if it is
    /// missing.
    pub log: u64,
    /// The number of the manifest at the last checkpoint.
    pub manifest: u64,
    /// The synced length of that manifest.
    pub manifest_bytes: u64,
}

impl Mark {
    /// Reads the file; `None` if there is none. A corrupt one is an error of kind `InvalidData`.
    pub(crate) fn read(dir: &Path) -> io::Result<Option<Self>> {
        match fs::read(dir.join(NAME)) {
            // An earlier release has crashed between the creation of the file and its first write.
            Ok(bytes) if bytes.is_empty() => Ok(None),
            Ok(bytes) => Self::decode(&bytes).map(Some).ok_or(io::ErrorKind::InvalidData.into()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn encode(self) -> Vec<u8> {
        let numbers = [self.sequence, self.log, self.manifest, self.manifest_bytes];
        let mut bytes = numbers.map(u64::to_be_bytes).concat();
        bytes.extend(crc32fast::hash(&bytes).to_be_bytes());
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let numbers: [[u8; 8]; 4] = bytes.as_chunks().0.try_into().ok()?;
        let [sequence, log, manifest, manifest_bytes] = numbers.map(u64::from_be_bytes);
        let mark = Self { sequence, log, manifest, manifest_bytes };
        (mark.encode() == bytes).then_some(mark)
    }
}

/// The open watermark file.
pub(crate) struct Watermark {
    dir: PathBuf,
    file: File,
    mark: Mutex<Mark>,
    /// The mark at the last checkpoint. This lock is held for the duration of a checkpoint.
    synced: Mutex<Mark>,
}

impl Watermark {
    /// Starts the file for a store that was just opened, and has synced everything up to `sequence`.
    pub(crate) fn create(dir: &Path, sequence: u64) -> io::Result<Self> {
        let is_new = !fs::metadata(dir.join(NAME)).is_ok_and(|file| file.len() > 0);
        let path = dir.join(if is_new { UNSYNCED_NAME } else { NAME });
        let file = OpenOptions::new().write(true).create(true).truncate(is_new).open(&path)?;
        let mark = Mark { sequence, ..Mark::default() };
        let length = mark.encode().len() as u64;
        let this = Self { dir: dir.to_owned(), file, mark: mark.into(), synced: Mutex::default() };
        this.checkpoint()?;
        this.file.set_len(length)?;
        if is_new {
            durable::rename(&path, &dir.join(NAME))?;
        }
        Ok(this)
    }

    /// The current mark.
    pub(crate) fn mark(&self) -> Mark {
        *self.mark.lock()
    }

    /// Records that all writes up to `sequence` are synced.
    pub(crate) fn advance(&self, sequence: u64) -> io::Result<()> {
        self.write(|mark| mark.sequence = mark.sequence.max(sequence)).map(drop)
    }

    /// True if the mark has advanced since the last checkpoint.
    pub(crate) fn is_ahead(&self) -> bool {
        *self.synced.lock() != self.mark()
    }

    /// Records the newest WAL file and the length of the manifest, and syncs the file.
    pub(crate) fn checkpoint(&self) -> io::Result<()> {
        let mut synced = self.synced.lock();
        let log = numbered(&self.dir, "log")?.pop().map_or(0, |(number, _)| number);
        let (manifest, path) = manifest(&self.dir)?.ok_or(io::ErrorKind::InvalidData)?;
        let file = File::open(&path)?;
        let mut manifest_bytes = file.metadata()?.len();
        if (manifest, manifest_bytes) != (synced.manifest, synced.manifest_bytes) {
            // RocksDB may be in the middle of writing a manifest record, and may not have synced
            // the last one. So count only complete records, and sync the manifest here.
            manifest_bytes = Manifest::read(&self.dir, manifest)?.readable_bytes;
            file.sync_data()?;
        }
        if manifest == synced.manifest {
            manifest_bytes = manifest_bytes.max(synced.manifest_bytes);
        } else {
            // RocksDB may not have synced the rename of `CURRENT` yet.
            File::open(&self.dir)?.sync_all()?;
        }
        let mark = self.write(|mark| *mark = Mark { log, manifest, manifest_bytes, ..*mark })?;
        self.file.sync_data()?;
        *synced = mark;
        Ok(())
    }

    /// Writes the mark again and syncs it, which allocates no space.
    pub(crate) fn rewrite(&self) -> io::Result<()> {
        self.write(|_| ())?;
        self.file.sync_data()
    }

    fn write(&self, change: impl FnOnce(&mut Mark)) -> io::Result<Mark> {
        let mut mark = self.mark.lock();
        change(&mut mark);
        self.file.write_all_at(&mark.encode(), 0)?;
        Ok(*mark)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_file_gets_its_name_only_with_a_synced_mark() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        assert!(Watermark::create(dir, 7).is_err(), "there is no manifest");
        assert!(!dir.join(NAME).exists());

        fs::write(dir.join(UNSYNCED_NAME), [0; 99]).unwrap();
        let _store = rocksdb::DB::open_default(dir).unwrap();
        Watermark::create(dir, 7).unwrap().advance(8).unwrap();
        assert_eq!(Mark::read(dir).unwrap().unwrap().sequence, 8);
        assert!(!dir.join(UNSYNCED_NAME).exists());
    }
}
