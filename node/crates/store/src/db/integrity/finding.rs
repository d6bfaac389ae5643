//! The description of a damaged store file, and the marker files that preserve it across a restart.

use std::path::{Path, PathBuf};
use std::{fmt, fs, io};

use convoy_state::damage::FileKind;
use rocksdb::ErrorKind;

use super::file_path;

/// The name of the marker file in a store that has stopped because of damage.
pub(crate) const DAMAGED: &str = "DAMAGED";
/// The name of the marker file in a store that replaces a damaged one and is being filled by its
/// peers.
pub(crate) const REBUILD: &str = "REBUILD";

/// A damaged file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Finding {
    pub kind: FileKind,
    pub path: PathBuf,
    pub problem: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} file {}: {}", self.kind.name(), self.path.display(), self.problem)
    }
}

impl Finding {
    pub(crate) fn new(kind: FileKind, path: &Path, problem: &str) -> Self {
        Self { kind, path: path.to_owned(), problem: problem.to_owned() }
    }

    /// The damage that an error of RocksDB reports. A full disk or a failed write is not damage.
    pub(crate) fn of(dir: &Path, error: &rocksdb::Error) -> Option<Self> {
        let text: &str = error.as_ref();
        let is_unreadable = text.contains("No such file")
            || text.contains("Input/output error")
                && ["While pread", "While reading"].iter().any(|words| text.contains(words));
        let is_damage = error.kind() == ErrorKind::Corruption || is_unreadable;
        is_damage.then(|| Self::in_text(dir, text))
    }

    /// Identifies the damaged file from the text of an error, which is the only place where RocksDB
    /// names the file, if it does at all.
    fn in_text(dir: &Path, text: &str) -> Self {
        let kinds = [("sst", FileKind::Table), ("blob", FileKind::Blob), ("log", FileKind::Log)];
        let named = kinds.into_iter().find_map(|(extension, kind)| {
            Some((kind, file_path(dir, number_before(text, extension)?, extension)))
        });
        let wal = || Some((FileKind::Log, file_path(dir, log_number(text)?, "log")));
        // Remove the directory path first, so that words in it cannot affect the classification.
        let words = text.replace(&*dir.to_string_lossy(), "").to_lowercase();
        let (kind, path) = named.or_else(wal).unwrap_or_else(|| {
            if words.contains("manifest") {
                let manifest = super::manifest(dir).ok().flatten();
                (FileKind::Manifest, manifest.map_or_else(|| dir.to_owned(), |(_, path)| path))
            } else if words.contains("blob") {
                (FileKind::Blob, super::blob::unknown_file(dir))
            } else if words.contains("wal") {
                (FileKind::Log, dir.join("*.log"))
            } else {
                (FileKind::Table, dir.join("*.sst"))
            }
        });
        Self::new(kind, &path, text)
    }

    /// Writes this finding to the marker file `name` and syncs it.
    pub(crate) fn write(&self, dir: &Path, name: &str) -> io::Result<()> {
        let path = dir.join(name);
        fs::write(
            &path,
            format!("{}\n{}\n{}\n", self.kind.name(), self.path.display(), self.problem),
        )?;
        fs::File::open(&path)?.sync_all()?;
        fs::File::open(dir)?.sync_all()
    }

    /// Reads the marker file `name`. An existing file yields a finding even if its content is
    /// malformed.
    pub(crate) fn read(dir: &Path, name: &str) -> Option<Self> {
        let marker = dir.join(name);
        let text = marker.exists().then(|| fs::read_to_string(&marker).unwrap_or_default())?;
        let kinds = [FileKind::Log, FileKind::Table, FileKind::Blob, FileKind::Manifest];
        let mut lines = text.splitn(3, '\n');
        let kind = lines.next().and_then(|name| kinds.into_iter().find(|kind| kind.name() == name));
        let path = lines.next().map_or(dir, Path::new);
        let problem = lines.next().map_or("the cause was not recorded", str::trim_end);
        Some(Self::new(kind.unwrap_or(FileKind::Manifest), path, problem))
    }
}

/// The number of the first `NUMBER.extension` in a text.
fn number_before(text: &str, extension: &str) -> Option<u64> {
    text.match_indices(&format!(".{extension}")).find_map(|(at, _)| {
        let digits = text[..at].rsplit(|c: char| !c.is_ascii_digit()).next()?;
        digits.parse().ok().filter(|_| digits.len() >= 6)
    })
}

fn log_number(text: &str) -> Option<u64> {
    let (_, rest) = text.split_once("log number: ")?;
    rest.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_of_rocksdb_name_their_file() {
        let dir = Path::new("/blob/wal");
        for (text, kind, name) in [
            (
                "block checksum mismatch in /blob/wal/000012.sst offset 0",
                FileKind::Table,
                "000012.sst",
            ),
            ("Missing WAL with log number: 9.", FileKind::Log, "000009.log"),
            ("No such file or directory: /blob/wal/000031.blob", FileKind::Blob, "000031.blob"),
            ("Blob CRC mismatch", FileKind::Blob, "*.blob"),
            ("bad entry in block of /blob/wal", FileKind::Table, "*.sst"),
        ] {
            assert_eq!(Finding::in_text(dir, text), Finding::new(kind, &dir.join(name), text));
        }
    }
}
