//! An in-memory file system for tests that can simulate a power failure during any change. Unsynced
//! data is then lost wholly or in part. A process that is merely killed still finds everything it
//! wrote.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use convoy_base::clock::Timestamp;
use convoy_base::serial::Mutex;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};

use super::disk::{Disk, Mode, ReadHandle};

/// A handle; clones share the files.
#[derive(Clone, Debug)]
pub(crate) struct MemoryDisk(Arc<Mutex<Content>>);

#[derive(Debug)]
struct Content {
    files: BTreeMap<PathBuf, Vec<u8>>,
    /// The last synced content of each file that has unsynced changes.
    synced: BTreeMap<PathBuf, Vec<u8>>,
    syncs: usize,
    random: Xoshiro256PlusPlus,
    /// Number of changes left before the power fails, or `None` if no failure is scheduled.
    changes_left: Option<u64>,
    /// Whether the power has failed.
    powered_off: bool,
    /// Whether the next fsync of rows fails and discards them.
    fail_next_sync: bool,
}

impl MemoryDisk {
    pub(crate) fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(Content {
            files: BTreeMap::new(),
            synced: BTreeMap::new(),
            syncs: 0,
            random: Xoshiro256PlusPlus::seed_from_u64(seed),
            changes_left: None,
            powered_off: false,
            fail_next_sync: false,
        })))
    }

    /// Schedules a power failure during the change that follows the next `changes` changes.
    pub(crate) fn fail_after(&self, changes: u64) {
        self.0.lock().changes_left = Some(changes);
    }

    /// Makes the next fsync of rows fail and discard them.
    pub(crate) fn fail_next_sync(&self) {
        self.0.lock().fail_next_sync = true;
    }

    /// Whether the power has failed.
    pub(crate) fn is_powered_off(&self) -> bool {
        self.0.lock().powered_off
    }

    /// Restores the power. Returns whether it had failed.
    pub(crate) fn restart(&self) -> bool {
        let mut content = self.0.lock();
        content.changes_left = None;
        if content.powered_off {
            content.lose_unsynced();
        }
        std::mem::take(&mut content.powered_off)
    }

    /// Creates an independent disk with the same files.
    pub(crate) fn copy(&self, seed: u64) -> Self {
        let copy = Self::new(seed);
        copy.0.lock().files = self.files();
        copy
    }

    /// The path and content of every file.
    pub(crate) fn files(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        self.0.lock().files.clone()
    }

    /// The number of fsync calls so far.
    pub(crate) fn syncs(&self) -> usize {
        self.0.lock().syncs
    }
}

impl Content {
    /// Counts one change. Returns true if the power fails during it.
    fn fails_now(&mut self) -> io::Result<bool> {
        self.check_power()?;
        match &mut self.changes_left {
            Some(0) => {
                self.powered_off = true;
                Ok(true)
            }
            Some(left) => {
                *left -= 1;
                Ok(false)
            }
            None => Ok(false),
        }
    }

    fn check_power(&self) -> io::Result<()> {
        if self.powered_off { Err(io::Error::other("the power has failed")) } else { Ok(()) }
    }

    /// Simulates a torn write: returns a prefix of `bytes`, possibly followed by zeros.
    fn torn(&mut self, bytes: &[u8]) -> Vec<u8> {
        let mut left = bytes[..self.random.random_range(0..=bytes.len())].to_vec();
        if self.random.random_bool(0.2) {
            left.resize(bytes.len(), 0);
        }
        left
    }

    fn lose_unsynced(&mut self) {
        for (path, before) in std::mem::take(&mut self.synced) {
            let Some(now) = self.files.remove(&path) else { continue };
            let same = before.iter().zip(&now).take_while(|(one, other)| one == other).count();
            let left = if self.random.random_bool(0.3) {
                before
            } else {
                [&now[..same], &self.torn(&now[same..])].concat()
            };
            self.files.insert(path, left);
        }
    }
}

fn power_fails<T>() -> io::Result<T> {
    Err(io::Error::other("the power failed during this operation"))
}

impl ReadHandle for Vec<u8> {
    fn length(&self) -> io::Result<u64> {
        Ok(self.len() as u64)
    }

    fn read_at(&self, at: u64, length: usize) -> io::Result<Vec<u8>> {
        let at = usize::try_from(at).expect("test files are small");
        let bytes = self.get(at..at + length).ok_or(io::ErrorKind::UnexpectedEof)?;
        Ok(bytes.to_vec())
    }
}

impl Disk for MemoryDisk {
    type Held = Vec<u8>;
    type Claim = ();

    fn lock_directory(&self, _: &Path) -> io::Result<Option<()>> {
        Ok(Some(()))
    }

    fn is_sole_writer(&self, (): &()) -> io::Result<bool> {
        Ok(true)
    }

    fn open_for_reading(&self, path: &Path) -> io::Result<Option<Vec<u8>>> {
        self.read(path)
    }

    fn length(&self, path: &Path) -> io::Result<Option<u64>> {
        let content = self.0.lock();
        content.check_power()?;
        Ok(content.files.get(path).map(|bytes| bytes.len() as u64))
    }

    fn read(&self, path: &Path) -> io::Result<Option<Vec<u8>>> {
        let content = self.0.lock();
        content.check_power()?;
        Ok(content.files.get(path).cloned())
    }

    fn create(&mut self, path: &Path, bytes: &[u8], _: Mode) -> io::Result<()> {
        let mut content = self.0.lock();
        let fails = content.fails_now()?;
        content.synced.remove(path);
        if fails {
            if content.random.random_bool(0.7) {
                let torn = content.torn(bytes);
                content.files.insert(path.to_owned(), torn);
            }
            return power_fails();
        }
        content.files.insert(path.to_owned(), bytes.to_vec());
        content.syncs += 1;
        Ok(())
    }

    fn pad(&mut self, path: &Path, length: u64, mode: Mode) -> io::Result<()> {
        let mut bytes = self.read(path)?.unwrap_or_default();
        bytes.resize(bytes.len().max(usize::try_from(length).expect("test files are small")), 0);
        self.create(path, &bytes, mode)
    }

    fn overwrite(&mut self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let mut content = self.0.lock();
        let fails = content.fails_now()?;
        let torn = if fails { content.torn(bytes) } else { bytes.to_vec() };
        let file = content.files.get_mut(path).ok_or(io::ErrorKind::NotFound)?;
        let rest = file.split_off(torn.len().min(file.len()));
        *file = [torn, rest].concat();
        content.syncs += 1;
        if fails { power_fails() } else { Ok(()) }
    }

    fn write_at(&mut self, path: &Path, at: u64, bytes: &[u8]) -> io::Result<()> {
        self.write_unsynced(path, at, bytes)?;
        let mut content = self.0.lock();
        let before = content.synced.remove(path);
        if std::mem::take(&mut content.fail_next_sync) {
            content.files.extend(before.map(|before| (path.to_owned(), before)));
            return Err(io::Error::other("no space left for the written data"));
        }
        content.syncs += 1;
        Ok(())
    }

    fn write_unsynced(&mut self, path: &Path, at: u64, bytes: &[u8]) -> io::Result<()> {
        let mut content = self.0.lock();
        let fails = content.fails_now()?;
        let torn = if fails { content.torn(bytes) } else { bytes.to_vec() };
        let mut file = content.files.get(path).cloned().ok_or(io::ErrorKind::NotFound)?;
        let at = usize::try_from(at).expect("test files are small");
        let there = file.get(at..).ok_or(io::ErrorKind::UnexpectedEof)?;
        if there.iter().zip(&torn).any(|(one, other)| one != other) {
            file.truncate(at);
        }
        let end = file.len().max(at + torn.len());
        file.resize(end, 0);
        file[at..at + torn.len()].copy_from_slice(&torn);
        let before = content.files.insert(path.to_owned(), file).expect("the file existed above");
        content.synced.entry(path.to_owned()).or_insert(before);
        if fails { power_fails() } else { Ok(()) }
    }

    fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        let mut content = self.0.lock();
        content.check_power()?;
        if !content.files.contains_key(from) {
            return Err(io::ErrorKind::NotFound.into());
        }
        let fails = content.fails_now()?;
        if !fails || content.random.random_bool(0.5) {
            let bytes = content.files.remove(from).expect("the file existed above");
            content.files.insert(to.to_owned(), bytes);
            let before = content.synced.remove(from);
            content.synced.remove(to);
            content.synced.extend(before.map(|before| (to.to_owned(), before)));
        }
        if fails { power_fails() } else { Ok(()) }
    }

    fn remove(&mut self, path: &Path) -> io::Result<()> {
        let mut content = self.0.lock();
        let fails = content.fails_now()?;
        if !fails || content.random.random_bool(0.5) {
            content.files.remove(path);
            content.synced.remove(path);
        }
        if fails { power_fails() } else { Ok(()) }
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<(String, Timestamp)>> {
        let content = self.0.lock();
        content.check_power()?;
        let inside = content.files.keys().filter(|path| path.parent() == Some(directory));
        let names = inside.filter_map(|path| path.file_name());
        Ok(names.map(|n| (n.to_string_lossy().into_owned(), Timestamp(u64::MAX))).collect())
    }
}
