//! File operations that survive a power cut once they have returned. All block on disk I/O.
//!
//! A file gets its name only after its content is synced, and the directory is synced after that.
//! Temporary files begin with a dot, which hides them from wildcards and pickup directories. One
//! that a crash has left is never in the way.

use std::ffi::OsString;
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::Path;

/// Replaces a file atomically. The umask applies to `mode`.
pub fn replace(path: &Path, mode: u32, pieces: &[&[u8]]) -> io::Result<()> {
    let fill = |mut file: &File| pieces.iter().try_for_each(|piece| file.write_all(piece));
    write_beside(path, ".new", mode, fill, |temporary| fs::rename(temporary, path))
}

/// Creates a file atomically, and fails if it exists. It is private unless `fill` changes that.
pub fn create_new(path: &Path, fill: impl FnOnce(&File) -> io::Result<()>) -> io::Result<()> {
    let link = |temporary: &Path| match fs::hard_link(temporary, path) {
        Ok(()) => fs::remove_file(temporary),
        Err(error) if path.symlink_metadata().is_ok() => Err(error),
        // Some file systems have no hard links.
        Err(_) => fs::rename(temporary, path),
    };
    write_beside(path, &format!(".{}.new", std::process::id()), 0o600, fill, link)
}

fn write_beside(
    path: &Path,
    suffix: &str,
    mode: u32,
    fill: impl FnOnce(&File) -> io::Result<()>,
    publish: impl FnOnce(&Path) -> io::Result<()>,
) -> io::Result<()> {
    let mut name = OsString::from(".");
    name.push(path.file_name().ok_or(ErrorKind::InvalidInput)?);
    name.push(suffix);
    let temporary = path.with_file_name(name);
    let _usually_missing = fs::remove_file(&temporary);
    let file = File::options().write(true).create_new(true).mode(mode).open(&temporary)?;
    let written = fill(&file).and_then(|()| file.sync_all()).and_then(|()| publish(&temporary));
    if written.is_err() {
        let _left_behind = fs::remove_file(&temporary);
    }
    written.and_then(|()| sync_parent(path))
}

/// Renames a file whose content is synced.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_parent(to)?;
    if from.parent() == to.parent() { Ok(()) } else { sync_parent(from) }
}

/// Removes a file if it exists.
pub fn remove(path: &Path) -> io::Result<()> {
    let absent = [ErrorKind::NotFound, ErrorKind::NotADirectory];
    ignoring(&absent, fs::remove_file(path))?;
    // An earlier attempt may have ended between the two steps.
    ignoring(&absent, sync_parent(path))
}

/// Creates a directory with its parents, unless it exists. The umask applies to `mode`.
pub fn create_directory(path: &Path, mode: u32) -> io::Result<()> {
    if path.as_os_str().is_empty() || path.is_dir() {
        return Ok(());
    }
    DirBuilder::new().recursive(true).mode(mode).create(path)?;
    sync_ancestors(path).inspect_err(|_| {
        // The next attempt would take the directory as synced.
        let _in_use = fs::remove_dir(path);
    })
}

/// Syncs the directories that lead to `path` in its file system. Any of them may be new.
pub fn sync_ancestors(path: &Path) -> io::Result<()> {
    let path = path.canonicalize()?;
    let device = path.metadata()?.dev();
    for ancestor in path.ancestors().skip(1) {
        if ancestor.metadata()?.dev() != device {
            break;
        }
        // This user has not created a directory that it cannot read.
        ignoring(&[ErrorKind::PermissionDenied], sync_directory(ancestor))?;
    }
    Ok(())
}

/// Syncs the directory that has, or had, the name `path`.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    sync_directory(parent.unwrap_or(Path::new(".")))
}

fn sync_directory(directory: &Path) -> io::Result<()> {
    // Some network file systems have no fsync for directories, and answer `EINVAL`.
    ignoring(&[ErrorKind::InvalidInput], File::open(directory)?.sync_all())
}

fn ignoring(kinds: &[ErrorKind], result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if kinds.contains(&error.kind()) { Ok(()) } else { Err(error) })
}

#[cfg(test)]
mod tests {
    use convoy_base::id::MessageId;

    use super::*;

    fn in_new_directory(test: impl FnOnce(&Path)) {
        let root = std::env::temp_dir().join(format!("durable-{}", MessageId::generate()));
        create_directory(&root.join("a/b"), 0o700).unwrap();
        test(&root.join("a/b"));
        fs::remove_dir_all(root).unwrap();
    }

    #[test]
    fn a_leftover_temporary_file_is_neither_in_the_way_nor_written_to() {
        in_new_directory(|directory| {
            let [path, other, leftover] = ["key", "other", ".key.new"].map(|it| directory.join(it));
            fs::write(&other, "other").unwrap();
            fs::hard_link(&other, leftover).unwrap();
            replace(&path, 0o600, &[b"n", b"ew"]).unwrap();
            assert_eq!([&path, &other].map(|it| fs::read_to_string(it).unwrap()), ["new", "other"]);
            assert_eq!(path.metadata().unwrap().mode() & 0o777, 0o600);
            for gone in [&path, &path, &directory.join("missing/key")] {
                remove(gone).unwrap();
            }
            assert_eq!(directory.read_dir().unwrap().count(), 1);
        });
    }

    #[test]
    fn a_new_file_appears_whole_and_replaces_nothing() {
        in_new_directory(|directory| {
            let path = directory.join("config");
            let interrupted = create_new(&path, |mut file| {
                file.write_all(b"half")?;
                assert!(!path.exists());
                Err(ErrorKind::StorageFull.into())
            });
            assert!(interrupted.is_err() && !path.exists());
            create_new(&path, |mut file| file.write_all(b"first")).unwrap();
            let refused = create_new(&path, |mut file| file.write_all(b"second")).unwrap_err();
            assert_eq!(refused.kind(), ErrorKind::AlreadyExists);
            assert_eq!(fs::read_to_string(&path).unwrap(), "first");
            assert_eq!(directory.read_dir().unwrap().count(), 1);
        });
    }
}
