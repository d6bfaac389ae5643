//! File system operations for the pickup directory. All functions block and must run on a blocking
//! thread.
//!
//! Directory contents are treated as hostile: only regular files are opened, symbolic links are not
//! followed, and no name can lead out of the directory.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File, Metadata, OpenOptions, TryLockError};
use std::io::{self, ErrorKind, Read as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use convoy_base::id::MessageId;
use convoy_config::settings::Pickup;
use convoy_state::durable;
use rustix::fs::{Access, Mode, OFlags, access};

use super::watch::FileStamp;

/// The permissions of a file that is copied to the bad directory. Only the owner has access,
/// because the file may contain any user's mail.
const PRIVATE_MODE: u32 = 0o600;
/// The sticky bit: only the owner of a file or of its directory may remove the file.
const STICKY: u32 = 0o1000;

/// Why a file was not imported.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ImportError {
    /// The file is permanently invalid.
    Invalid(String),
    /// A problem with this file must be resolved first; retry later.
    RetryLater(String),
    /// The file is being written, has disappeared or must wait briefly; retry soon.
    RetrySoon,
    /// No file can be imported at the moment.
    AllBlocked(String),
}

impl FileStamp {
    fn of(metadata: &Metadata) -> Self {
        Self {
            inode: metadata.ino(),
            size_bytes: metadata.size(),
            mtime: (metadata.mtime(), metadata.mtime_nsec()),
            ctime: (metadata.ctime(), metadata.ctime_nsec()),
        }
    }
}

/// Creates the pickup directory and the bad directory, to which invalid files are moved, if they
/// are missing.
pub(super) fn prepare(pickup: &Pickup) -> io::Result<()> {
    durable::create_directory(&pickup.directory, 0o777)?;
    durable::create_directory(&pickup.bad_directory, 0o777)
}

/// Lists the names of possible message files. Skips directories, and names that begin with a dot,
/// which mark incomplete files.
pub(super) fn names(directory: &Path) -> io::Result<impl Iterator<Item = OsString> + use<>> {
    let hidden = |name: &OsStr| name.as_bytes().starts_with(b".");
    // An unreadable entry is skipped, and seen again in the next scan.
    let entries = fs::read_dir(directory)?.flatten();
    let files = entries.filter(|entry| !entry.file_type().is_ok_and(|kind| kind.is_dir()));
    Ok(files.map(|entry| entry.file_name()).filter(move |name| !hidden(name)))
}

/// Returns a file's metadata, without following symbolic links.
pub(super) fn stamp(path: &Path) -> Option<FileStamp> {
    fs::symlink_metadata(path).ok().map(|metadata| FileStamp::of(&metadata))
}

/// Reads a file, provided that it still matches `stamp` and that this process may also remove it.
pub(super) fn read(path: &Path, stamp: FileStamp, max_bytes: u64) -> Result<Vec<u8>, ImportError> {
    let metadata = fs::symlink_metadata(path).map_err(gone_or)?;
    if FileStamp::of(&metadata) != stamp {
        return Err(ImportError::RetrySoon);
    }
    check_removable(path, &metadata)?;
    if !metadata.is_file() {
        return Err(ImportError::Invalid("not a regular file".to_owned()));
    }
    if stamp.size_bytes > max_bytes {
        return Err(ImportError::Invalid(format!("the file has more than {max_bytes} bytes")));
    }
    let file = open(path).map_err(|error| match error.kind() {
        ErrorKind::PermissionDenied => {
            ImportError::Invalid(format!("cannot read the file: {error}"))
        }
        _ => gone_or(error),
    })?;
    // A writer may lock the file while writing it in place. If the file system does not support
    // locks, the file is treated as unlocked.
    if matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)) {
        return Err(ImportError::RetrySoon);
    }
    let mut content = Vec::with_capacity(usize::try_from(stamp.size_bytes).unwrap_or_default());
    let same = || file.metadata().is_ok_and(|metadata| FileStamp::of(&metadata) == stamp);
    if !same() {
        return Err(ImportError::RetrySoon);
    }
    let failed = |error| ImportError::RetryLater(format!("cannot read the file: {error}"));
    (&file).take(stamp.size_bytes + 1).read_to_end(&mut content).map_err(failed)?;
    if content.len() as u64 == stamp.size_bytes && same() {
        Ok(content)
    } else {
        Err(ImportError::RetrySoon)
    }
}

fn gone_or(error: io::Error) -> ImportError {
    match error.kind() {
        ErrorKind::NotFound => ImportError::RetrySoon,
        _ => ImportError::RetryLater(error.to_string()),
    }
}

/// Opens a file without following a symbolic link and without blocking on a FIFO.
fn open(path: &Path) -> io::Result<File> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    Ok(rustix::fs::open(path, flags, Mode::empty())?.into())
}

/// Checks that the file can be removed. An imported file that stays in place would be sent again
/// later.
fn check_removable(path: &Path, file: &Metadata) -> Result<(), ImportError> {
    let directory = path.parent().unwrap_or(path);
    let unusable =
        |error: io::Error| ImportError::AllBlocked(format!("{}: {error}", directory.display()));
    access(directory, Access::WRITE_OK | Access::EXEC_OK).map_err(|e| unusable(e.into()))?;
    let about = fs::metadata(directory).map_err(unusable)?;
    let me = fs::metadata("/proc/self").map_err(unusable)?.uid();
    if about.mode() & STICKY == 0 || me == 0 || [about.uid(), file.uid()].contains(&me) {
        return Ok(());
    }
    Err(ImportError::RetryLater(
        "the directory's sticky bit allows only the file's owner to remove it".to_owned(),
    ))
}

/// Removes a file whose message is stored, unless another file has replaced it in the meantime.
pub(super) fn remove(path: &Path, stamp: FileStamp) -> io::Result<()> {
    match self::stamp(path) {
        Some(now) if now.has_content_of(stamp) => durable::remove(path),
        Some(_) | None => Ok(()),
    }
}

/// Moves a file to the bad directory and returns its new path. Never overwrites a file there.
pub(super) fn move_to_bad_directory(path: &Path, bad_directory: &Path) -> io::Result<PathBuf> {
    let name = path.file_name().unwrap_or_default();
    let mut target = bad_directory.join(name);
    if fs::symlink_metadata(&target).is_ok() {
        let mut other = name.to_owned();
        other.push(format!(".{}", MessageId::generate()));
        target = bad_directory.join(other);
    }
    match durable::rename(path, &target) {
        Err(error) if error.kind() == ErrorKind::CrossesDevices => copy(path, &target)?,
        other => other?,
    }
    Ok(target)
}

/// Moves a file to another file system by copying and then removing it.
fn copy(path: &Path, target: &Path) -> io::Result<()> {
    let mut from = open(path)?;
    if !from.metadata()?.is_file() {
        return Err(io::Error::other("only regular files can be moved to another file system"));
    }
    let mut to = OpenOptions::new().write(true).create_new(true).mode(PRIVATE_MODE).open(target)?;
    let copied = io::copy(&mut from, &mut to)
        .and_then(|_| to.sync_all())
        .and_then(|()| durable::sync_parent(target));
    if copied.is_err() {
        // Remove the incomplete copy. It does no harm if that fails.
        let _left = fs::remove_file(target);
    }
    copied.and_then(|()| durable::remove(path))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt as _, symlink};
    use std::os::unix::net::UnixListener;

    use super::*;

    fn listed(directory: &Path) -> Vec<String> {
        let mut names: Vec<_> =
            names(directory).unwrap().map(|name| name.into_string().unwrap()).collect();
        names.sort();
        names
    }

    #[test]
    fn only_unchanged_regular_files_are_read() {
        let place = tempfile::tempdir().unwrap();
        let at = |name: &str| place.path().join(name);
        fs::write(at("file"), "text").unwrap();
        fs::write(at(".hidden"), "text").unwrap();
        fs::create_dir(at("directory")).unwrap();
        symlink(at("file"), at("link")).unwrap();
        let _socket = UnixListener::bind(at("socket")).unwrap();
        assert_eq!(listed(place.path()), ["file", "link", "socket"]);

        let read_now =
            |name: &str, max_bytes| read(&at(name), stamp(&at(name)).unwrap(), max_bytes);
        assert_eq!(read_now("file", 4), Ok(b"text".to_vec()));
        for (name, max_bytes) in [("file", 3), ("link", 100), ("socket", 100)] {
            assert!(matches!(read_now(name, max_bytes), Err(ImportError::Invalid(_))), "{name}");
        }
        let before = stamp(&at("file")).unwrap();
        let writer = OpenOptions::new().append(true).open(at("file")).unwrap();
        writer.lock().unwrap();
        assert_eq!(
            read_now("file", 9),
            Err(ImportError::RetrySoon),
            "a writer has locked the file"
        );
        drop(writer);
        fs::write(at("file"), "longer").unwrap();
        assert_eq!(read(&at("file"), before, 9), Err(ImportError::RetrySoon));
        remove(&at("file"), before).unwrap();
        assert!(at("file").exists(), "a replaced file must not be removed");
        remove(&at("file"), stamp(&at("file")).unwrap()).unwrap();
        assert_eq!(
            read(&at("file"), before, 9),
            Err(ImportError::RetrySoon),
            "the file was removed"
        );
    }

    #[test]
    fn moving_to_the_bad_directory_overwrites_nothing() {
        let place = tempfile::tempdir().unwrap();
        let at = |name: &str| place.path().join(name);
        let pickup =
            Pickup { directory: at("in"), bad_directory: at("sub/bad"), remove_dot: false };
        prepare(&pickup).unwrap();
        for text in ["one", "two"] {
            fs::write(at("in/a"), text).unwrap();
            let target = move_to_bad_directory(&at("in/a"), &pickup.bad_directory).unwrap();
            assert_eq!(fs::read_to_string(target).unwrap(), text);
        }
        assert_eq!(listed(&pickup.bad_directory).len(), 2);
        fs::write(at("in/a"), "three").unwrap();
        copy(&at("in/a"), &at("sub/bad/b")).unwrap();
        assert_eq!(fs::read_to_string(at("sub/bad/b")).unwrap(), "three");
        assert_eq!(
            fs::metadata(at("sub/bad/b")).unwrap().permissions().mode() & 0o777,
            PRIVATE_MODE
        );
        assert!(listed(&pickup.directory).is_empty());
    }
}
