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
pub(crate) mod wal;
pub(crate) mod watermark;

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use convoy_state::damage::FileKind;

use self::finding::Finding;
use self::wal::Item;
use self::watermark::Mark;

/// The file that names the manifest.
const CURRENT: &str = "CURRENT";

/// The result of a check of the WAL files.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Logs {
    /// The WAL files hold every synced write that is not in a table file.
    Complete,
    /// The WAL files end before this sequence number. That is damage, unless the table files
    /// contain all writes up to that number.
    EndBefore(u64, Finding),
    /// A synced write is unreadable.
    Damaged(Finding),
}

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
    match readable_bytes(&path) {
        Ok(readable) if readable >= synced => Ok(None),
        Ok(readable) => found(&path, &format!("it is truncated or corrupt at byte {readable}")),
        Err(error) if is_damage(&error) => {
            found(&path, &format!("{}; {CURRENT} names it", problem_of(&error)))
        }
        Err(error) => Err(error),
    }
}

/// The length of the readable prefix of a file in the WAL format, up to its first corrupt record.
fn readable_bytes(path: &Path) -> io::Result<u64> {
    let (mut readable, mut is_flawed) = (0, false);
    wal::read(File::open(path)?, |item| match item {
        Item::Record { end, .. } if !is_flawed => readable = end,
        Item::Record { .. } | Item::Flaw { .. } => is_flawed = true,
    })?;
    Ok(readable)
}

/// The first unreadable position in the WAL files.
struct Flaw {
    finding: Finding,
    /// The sequence number of the last write before the unreadable position, in the same file.
    before: Option<u64>,
    /// The sequence number of the first readable write after the unreadable position.
    after: Option<u64>,
}

/// Checks that the WAL files hold all writes up to the watermark. Older versions do not update the
/// watermark; if it is out of date (`is_current` is false), all writes up to the last readable one
/// are also taken to be synced.
pub(crate) fn check_logs(dir: &Path, mark: Option<&Mark>, is_current: bool) -> io::Result<Logs> {
    let (last, flaw) = read_logs(dir)?;
    let marked = mark.map_or(0, |mark| mark.sequence);
    let synced = if is_current { marked } else { marked.max(last) };
    let Some(Flaw { finding, before, after }) = flaw else {
        if last >= synced {
            return Ok(Logs::Complete);
        }
        let path = file_path(dir, mark.map_or(0, |mark| mark.log), "log");
        let newest = numbered(dir, "log")?.pop().map(|(_, newest)| newest);
        let path = newest.filter(|newest| *newest > path).unwrap_or(path);
        let problem = if path.exists() { "it is truncated" } else { "it is missing" };
        return Ok(Logs::EndBefore(synced, Finding::new(FileKind::Log, &path, problem)));
    };
    Ok(match (before, after) {
        (Some(before), _) if before < synced => Logs::Damaged(finding),
        (None, Some(after)) if after <= synced => Logs::Damaged(finding),
        (None, _) => Logs::EndBefore(synced, finding),
        (Some(_), None) => Logs::Complete,
        (Some(_), Some(_)) => {
            tracing::warn!("{finding}; the writes after that point may not have been synced");
            Logs::Complete
        }
    })
}

/// Returns the highest sequence number in the WAL files, and their first unreadable position.
fn read_logs(dir: &Path) -> io::Result<(u64, Option<Flaw>)> {
    let (mut last, mut flaw) = (0, None::<Flaw>);
    for (_, path) in numbered(dir, "log")? {
        let file = match File::open(&path) {
            // A running store has deleted the file since it was listed.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            opened => opened?,
        };
        let mut before = None;
        wal::read(file, |item| match item {
            Item::Record { bytes, .. } => {
                let Some(sequences) = wal::sequences(bytes) else { return };
                before = Some(*sequences.end());
                last = last.max(*sequences.end());
                if let Some(flaw) = &mut flaw {
                    flaw.after.get_or_insert(*sequences.start());
                }
            }
            Item::Flaw { at } => {
                let problem = format!("it is truncated or corrupt at byte {at}");
                let finding = Finding::new(FileKind::Log, &path, &problem);
                flaw.get_or_insert(Flaw { finding, before, after: None });
            }
        })?;
    }
    Ok((last, flaw))
}

/// True for a missing file and for a sector that the disk cannot read.
pub(crate) fn is_damage(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::NotFound
        || error.raw_os_error() == Some(rustix::io::Errno::IO.raw_os_error())
}

fn problem_of(error: &io::Error) -> String {
    if error.kind() == io::ErrorKind::NotFound { "it is missing".into() } else { error.to_string() }
}
