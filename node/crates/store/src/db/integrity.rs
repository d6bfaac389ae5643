//! Integrity checks of the store's files that RocksDB does not make itself.
//!
//! RocksDB cannot distinguish a torn tail of its write-ahead log (WAL) from damage: it stops at the
//! first record that it cannot read, and drops the rest. The [`watermark`] says how far the WAL and
//! the manifest were on stable storage, so anything unreadable before that point is damage. The
//! checks run before RocksDB opens the store, because opening it deletes the WAL.
//!
//! Only unsynced writes can therefore vanish unnoticed. A replica that has lost data does not vote
//! on the basis of its remaining log (ADR 8), and a damaged body is never replicated.

pub(crate) mod blob;
pub(crate) mod finding;
pub(crate) mod manifest;
pub(crate) mod prefix;
pub(crate) mod wal;
pub(crate) mod watermark;

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use convoy_state::damage::FileKind;

use self::finding::Finding;
use self::manifest::Manifest;
use self::watermark::Mark;

/// The file that names the manifest.
const CURRENT: &str = "CURRENT";

/// The numbers and paths of the files named `NUMBER.extension`, in ascending order.
pub(crate) fn numbered(dir: &Path, extension: &str) -> io::Result<Vec<(u64, PathBuf)>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        let number = path.file_stem().and_then(|stem| stem.to_str()?.parse().ok());
        if let Some(number) = number
            && path.extension().is_some_and(|found| found == extension)
        {
            files.push((number, path));
        }
    }
    files.sort_unstable();
    Ok(files)
}

/// The total size of the WAL files.
pub(crate) fn wal_bytes(dir: &Path) -> io::Result<u64> {
    // A file may be deleted after it was listed.
    let size = |(_, path): (u64, PathBuf)| fs::metadata(path).map_or(0, |file| file.len());
    Ok(numbered(dir, "log")?.into_iter().map(size).sum())
}

/// The path that RocksDB gives to a numbered file.
pub(crate) fn file_path(dir: &Path, number: u64, extension: &str) -> PathBuf {
    dir.join(format!("{number:06}.{extension}"))
}

/// The number and path of the manifest that `CURRENT` names, if it names one.
pub(crate) fn manifest(dir: &Path) -> io::Result<Option<(u64, PathBuf)>> {
    let text = fs::read(dir.join(CURRENT))?;
    let name = str::from_utf8(&text).ok().and_then(|text| text.strip_suffix('\n'));
    let named = |name: &str| Some((name.strip_prefix("MANIFEST-")?.parse().ok()?, dir.join(name)));
    Ok(name.and_then(named))
}

/// True if the directory holds no part of a store yet.
pub(crate) fn is_new(dir: &Path, mark: Option<&Mark>) -> io::Result<bool> {
    let has = |extension| Ok::<_, io::Error>(!numbered(dir, extension)?.is_empty());
    Ok(mark.is_none() && !dir.join(CURRENT).exists() && !has("sst")? && !has("log")?)
}

/// Checks `CURRENT` and the manifest that it names.
pub(crate) fn check_manifest(dir: &Path, mark: Option<&Mark>) -> io::Result<Option<Finding>> {
    let found =
        |path: &Path, problem: &str| Ok(Some(Finding::new(FileKind::Manifest, path, problem)));
    let current = dir.join(CURRENT);
    let (number, path) = match manifest(dir) {
        Ok(Some(named)) => named,
        Ok(None) => return found(&current, "it does not name a manifest"),
        Err(error) if is_damage(&error) => return found(&current, &problem_of(&error)),
        Err(error) => return Err(error),
    };
    if mark.is_some_and(|mark| number < mark.manifest) {
        return found(&current, "it names an outdated manifest");
    }
    let synced = mark.filter(|mark| mark.manifest == number).map_or(1, |mark| mark.manifest_bytes);
    match Manifest::read(dir, number).map(|manifest| manifest.readable_bytes) {
        Ok(readable) if readable >= synced => Ok(None),
        Ok(readable) => found(&path, &format!("it is truncated or corrupt at byte {readable}")),
        Err(error) if is_damage(&error) => {
            found(&path, &format!("{}; {CURRENT} names it", problem_of(&error)))
        }
        Err(error) => Err(error),
    }
}

/// Shortens a file, and syncs it.
pub(crate) fn truncate(path: &Path, length: u64) -> io::Result<()> {
    let file = File::options().write(true).open(path)?;
    file.set_len(length)?;
    file.sync_all()
}

/// True for a missing file and for a sector that the disk cannot read.
pub(crate) fn is_damage(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::NotFound
        || error.raw_os_error() == Some(rustix::io::Errno::IO.raw_os_error())
}

fn problem_of(error: &io::Error) -> String {
    if error.kind() == io::ErrorKind::NotFound { "it is missing".into() } else { error.to_string() }
}
