//! Checks that a directory has a store, and a readable manifest.

use std::io;
use std::path::Path;

use convoy_state::damage::FileKind;

use super::finding::Finding;
use super::manifest::Manifest;
use super::watermark::Mark;
use super::{CURRENT, is_damage, manifest, numbered};

/// True if the directory holds no part of a store yet.
pub(crate) fn is_new(dir: &Path, mark: Option<&Mark>) -> io::Result<bool> {
    let has = |extension| Ok::<_, io::Error>(!numbered(dir, extension)?.is_empty());
    Ok(mark.is_none() && !dir.join(CURRENT).exists() && !has("sst")? && !has("log")?)
}

/// True if the first start of a store has not ended: it has no watermark and no data.
pub(crate) fn is_being_created(dir: &Path, mark: Option<&Mark>) -> io::Result<bool> {
    let mut data_bytes = 0;
    for extension in ["sst", "blob", "log"] {
        for (_, path) in numbered(dir, extension)? {
            data_bytes += path.metadata()?.len();
        }
    }
    Ok(mark.is_none() && data_bytes == 0)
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

fn problem_of(error: &io::Error) -> String {
    if error.kind() == io::ErrorKind::NotFound { "it is missing".into() } else { error.to_string() }
}
