//! File system abstraction for the accounting files. Every change is on stable storage when the
//! call returns, except for `write_unsynced`.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use convoy_base::clock::Timestamp;
use convoy_state::durable;

/// A file system. Clones refer to the same file system.
pub(crate) trait Disk: Clone + Send + Sync + 'static {
    /// An open file, which stays readable after it is renamed or removed.
    type Held: ReadHandle;

    /// A directory lock that other nodes on this machine can detect. Dropping it releases the lock.
    type Claim: Send + 'static;

    /// Takes a shared lock to show that this node writes to a directory. Returns `None` if the
    /// directory does not exist.
    fn lock_directory(&self, directory: &Path) -> io::Result<Option<Self::Claim>>;

    /// Whether this node is the only one that holds a lock on the directory.
    fn is_sole_writer(&self, claim: &Self::Claim) -> io::Result<bool>;

    /// Opens a file for reading. Returns `None` if it does not exist.
    fn open_for_reading(&self, path: &Path) -> io::Result<Option<Self::Held>>;

    /// The length of a file in bytes, or `None` if it does not exist.
    fn length(&self, path: &Path) -> io::Result<Option<u64>>;

    /// The content of a small file, or `None` if it does not exist.
    fn read(&self, path: &Path) -> io::Result<Option<Vec<u8>>>;

    /// Creates a file with this content, replacing any existing file. Creates the directory if
    /// necessary.
    fn create(&mut self, path: &Path, content: &[u8], mode: Mode) -> io::Result<()>;

    /// Extends a file with zeros to at least `length` bytes. Creates the file if it does not exist.
    fn pad(&mut self, path: &Path, length: u64, mode: Mode) -> io::Result<()>;

    /// Overwrites a file in place, which is cheaper than creating a new one because the file keeps
    /// its disk blocks. A crash may leave old bytes after the new ones. Fails with `NotFound` if
    /// the file does not exist.
    fn overwrite(&mut self, path: &Path, bytes: &[u8]) -> io::Result<()>;

    /// Writes `bytes` at offset `at` and syncs them. Existing data from that offset on is kept if
    /// it matches where the two overlap, because a process tailing the file has already read it;
    /// otherwise it is truncated. Fails with `UnexpectedEof` if the file is shorter than `at` and
    /// with `NotFound` if it does not exist; both mean that another process changed it.
    fn write_at(&mut self, path: &Path, at: u64, bytes: &[u8]) -> io::Result<()>;

    /// Like `write_at`, but without fsync: the bytes are readable immediately but may be lost if
    /// the machine fails.
    fn write_unsynced(&mut self, path: &Path, at: u64, bytes: &[u8]) -> io::Result<()>;

    /// Renames a file, creating the target directory if necessary. Fails with `NotFound` if the
    /// file does not exist.
    fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()>;

    /// Removes a file if it exists.
    fn remove(&mut self, path: &Path) -> io::Result<()>;

    /// Lists the names in a directory with their modification times.
    fn list(&self, directory: &Path) -> io::Result<Vec<(String, Timestamp)>>;
}

/// A file that is open for reading.
pub(crate) trait ReadHandle: Send + 'static {
    /// The file's current length in bytes.
    fn length(&self) -> io::Result<u64>;

    /// Reads `length` bytes at offset `at`. Fails with `UnexpectedEof` if the file is too short.
    fn read_at(&self, at: u64, length: usize) -> io::Result<Vec<u8>>;
}

/// The read permissions of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// Readable by owner and group.
    Group,
    /// Readable by all users (`world-readable`).
    World,
}

/// The real file system. Files are reopened for every write, because they may be renamed or removed
/// at any time, and rows must not be written to a file that can no longer be found.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SystemDisk;

impl ReadHandle for File {
    fn length(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn read_at(&self, at: u64, length: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; length];
        self.read_exact_at(&mut bytes, at)?;
        Ok(bytes)
    }
}

impl Disk for SystemDisk {
    type Held = File;
    type Claim = File;

    fn lock_directory(&self, directory: &Path) -> io::Result<Option<File>> {
        let Some(claim) = absent_is_none(File::open(directory))? else { return Ok(None) };
        claim.try_lock_shared()?;
        Ok(Some(claim))
    }

    fn is_sole_writer(&self, claim: &File) -> io::Result<bool> {
        let alone = claim.try_lock().is_ok();
        // `try_lock` releases the shared lock whether or not it obtains the exclusive one, so take
        // the shared lock again.
        claim.try_lock_shared()?;
        Ok(alone)
    }

    fn open_for_reading(&self, path: &Path) -> io::Result<Option<File>> {
        absent_is_none(File::open(path))
    }

    fn length(&self, path: &Path) -> io::Result<Option<u64>> {
        absent_is_none(fs::metadata(path).map(|m| m.len()))
    }

    fn read(&self, path: &Path) -> io::Result<Option<Vec<u8>>> {
        absent_is_none(fs::read(path))
    }

    fn create(&mut self, path: &Path, content: &[u8], mode: Mode) -> io::Result<()> {
        create_synced(path, mode, true, |mut file| file.write_all(content))
    }

    fn pad(&mut self, path: &Path, length: u64, mode: Mode) -> io::Result<()> {
        create_synced(path, mode, false, |file| {
            if file.metadata()?.len() < length { file.set_len(length) } else { Ok(()) }
        })
    }

    fn overwrite(&mut self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let file = OpenOptions::new().write(true).open(path)?;
        file.write_all_at(bytes, 0)?;
        if file.metadata()?.len() > bytes.len() as u64 {
            file.set_len(bytes.len() as u64)?;
        }
        file.sync_data()
    }

    fn write_at(&mut self, path: &Path, at: u64, bytes: &[u8]) -> io::Result<()> {
        write(path, at, bytes)?.sync_data()
    }

    fn write_unsynced(&mut self, path: &Path, at: u64, bytes: &[u8]) -> io::Result<()> {
        write(path, at, bytes).map(drop)
    }

    fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        // Check that the source exists first, so that a `NotFound` error refers to the source file
        // and not to the target directory.
        fs::metadata(from)?;
        durable::create_directory(parent(to), 0o777)?;
        durable::rename(from, to)
    }

    fn remove(&mut self, path: &Path) -> io::Result<()> {
        durable::remove(path)
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<(String, Timestamp)>> {
        let mut found = Vec::new();
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            // The entry may be removed while the directory is being listed.
            let Some(metadata) = absent_is_none(entry.metadata())? else { continue };
            let since = metadata.modified()?.duration_since(UNIX_EPOCH);
            let millis = u64::try_from(since.unwrap_or_default().as_millis()).unwrap_or(u64::MAX);
            found.push((entry.file_name().to_string_lossy().into_owned(), Timestamp(millis)));
        }
        Ok(found)
    }
}

/// Opens or creates a file, lets `fill` write it, and syncs the file and its directory.
fn create_synced(
    path: &Path,
    mode: Mode,
    truncate: bool,
    fill: impl FnOnce(&File) -> io::Result<()>,
) -> io::Result<()> {
    durable::create_directory(parent(path), 0o777)?;
    let bits = match mode {
        Mode::Group => 0o640,
        Mode::World => 0o644,
    };
    let file =
        OpenOptions::new().write(true).create(true).truncate(truncate).mode(bits).open(path)?;
    fill(&file)?;
    correct_mtime(&file);
    if mode == Mode::World {
        // The process's umask must not override `world-readable`.
        file.set_permissions(fs::Permissions::from_mode(bits))?;
    }
    file.sync_all()?;
    // Sync even if the file already existed: an earlier attempt may have failed at this step.
    durable::sync_parent(path)
}

fn write(path: &Path, at: u64, bytes: &[u8]) -> io::Result<File> {
    let file = OpenOptions::new().read(true).write(true).open(path)?;
    let rest = file.metadata()?.len().checked_sub(at).ok_or(io::ErrorKind::UnexpectedEof)?;
    let mut existing = vec![0; usize::try_from(rest).unwrap_or(usize::MAX).min(bytes.len())];
    file.read_exact_at(&mut existing, at)?;
    if !bytes.starts_with(&existing) {
        file.set_len(at)?;
    }
    file.write_all_at(bytes, at)?;
    correct_mtime(&file);
    Ok(file)
}

/// Replaces the modification time that a wrong system clock has given a file, because
/// `delete-after` counts from it.
fn correct_mtime(file: &File) {
    let now = Timestamp::now();
    if now.as_secs().abs_diff(Timestamp::system().as_secs()) > 1 {
        // This fails only for a file of another user, which is no reason to stop accounting.
        let _ = file.set_modified(UNIX_EPOCH + Duration::from_millis(now.as_millis()));
    }
}

fn absent_is_none<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(e) if matches!(e.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
            Ok(None)
        }
        Err(e) => Err(e),
    }
}

fn parent(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    }
}
