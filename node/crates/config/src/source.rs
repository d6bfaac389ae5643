//! File access for the configuration: the main file and the files that it includes. All
//! configuration I/O goes through this module.
//!
//! The relative name of an included file is resolved against the directory of the including file.
//! Other crates read the files that directives name with [`open`].

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::{Component, Path, PathBuf};
use std::sync::{Arc, Weak};

use convoy_base::serial::Mutex;
use zeroize::Zeroizing;

/// The maximum size of a configuration file, in bytes.
pub const MAX_FILE_BYTES: usize = 64 * 1024 * 1024;

/// The opened copies that any configuration in this process holds. They never reach a disk.
static COPIES: Mutex<BTreeMap<PathBuf, Weak<Zeroizing<Vec<u8>>>>> = Mutex::new(BTreeMap::new());

/// The content of a sealed copy, which can be read under its path until all clones are dropped.
#[derive(Clone)]
pub struct OpenedCopy(Arc<Zeroizing<Vec<u8>>>);

impl OpenedCopy {
    /// `path` must be different for different content.
    pub(crate) fn new(path: &str, content: Zeroizing<Vec<u8>>) -> Self {
        let mut all = COPIES.lock();
        if all.len().is_power_of_two() {
            all.retain(|_, it| it.strong_count() > 0);
        }
        let known = all.entry(path.into()).or_default();
        let content = known.upgrade().unwrap_or_else(|| Arc::new(content));
        *known = Arc::downgrade(&content);
        Self(content)
    }

    fn at(path: &Path) -> Option<Self> {
        COPIES.lock().get(path)?.upgrade().map(Self)
    }
}

impl AsRef<[u8]> for OpenedCopy {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl std::fmt::Debug for OpenedCopy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("OpenedCopy")
    }
}

/// Opens a file that a directive names, or the cluster's copy of it. Also returns its size.
///
/// # Errors
/// Fails if the file cannot be opened.
pub fn open(path: &Path) -> io::Result<(Box<dyn Read>, u64)> {
    if let Some(copy) = OpenedCopy::at(path) {
        let size = copy.0.len() as u64;
        return Ok((Box::new(io::Cursor::new(copy)), size));
    }
    let file = std::fs::File::open(path)?;
    let size = file.metadata()?.len();
    Ok((Box::new(file), size))
}

/// Reads and decodes a text file with [`open`].
///
/// # Errors
/// Fails if the file cannot be read, is larger than `max_bytes`, or is not text.
pub fn read_text(path: &Path, max_bytes: u64) -> io::Result<String> {
    let bytes = convoy_text::read_limited(open(path)?.0, max_bytes)?;
    Ok(convoy_text::decode(&bytes)?.into_owned())
}

/// Reads configuration files.
pub trait Files {
    /// Reads the content of a file.
    ///
    /// # Errors
    /// Fails if the file cannot be read or is larger than [`MAX_FILE_BYTES`].
    fn read(&self, path: &Path) -> io::Result<Vec<u8>>;

    /// Checks that a file can be included, before it is opened.
    ///
    /// # Errors
    /// Fails for a pipe or a device, from which a read may never return.
    fn check_included(&self, _path: &Path) -> io::Result<()> {
        Ok(())
    }

    /// The files that match a pattern with `*`, `?` and `[...]`, sorted by name.
    ///
    /// # Errors
    /// Fails if the pattern is malformed or a directory cannot be read.
    fn glob(&self, pattern: &Path) -> io::Result<Vec<PathBuf>>;

    /// The system's host name, for a configuration without `host-name`.
    fn host_name(&self) -> String;

    /// The value of an environment variable that holds a secret.
    fn variable(&self, _name: &str) -> Option<Vec<u8>> {
        None
    }
}

/// The local file system.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemFiles;

/// The file in which Linux exposes the host name.
const HOST_NAME_FILE: &str = "/proc/sys/kernel/hostname";

impl Files for SystemFiles {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        convoy_text::read_limited(open(path)?.0, MAX_FILE_BYTES as u64)
    }

    fn check_included(&self, path: &Path) -> io::Result<()> {
        let is_null = || std::fs::canonicalize(path).is_ok_and(|it| it == Path::new("/dev/null"));
        if OpenedCopy::at(path).is_some() || std::fs::metadata(path)?.is_file() || is_null() {
            return Ok(());
        }
        Err(io::Error::new(io::ErrorKind::InvalidInput, "it is not a regular file"))
    }

    fn glob(&self, pattern: &Path) -> io::Result<Vec<PathBuf>> {
        let pattern = pattern.to_str().ok_or(io::ErrorKind::InvalidInput)?;
        let found = glob::glob(pattern).map_err(|e| invalid_pattern(&e))?;
        let mut paths = Vec::new();
        for path in found {
            let path = path.map_err(io::Error::from)?;
            if path.is_file() {
                paths.push(path);
            }
        }
        paths.sort();
        Ok(paths)
    }

    fn host_name(&self) -> String {
        let name = std::fs::read_to_string(HOST_NAME_FILE).unwrap_or_default();
        let name = name.trim();
        if name.is_empty() { "localhost".to_owned() } else { name.to_ascii_lowercase() }
    }

    fn variable(&self, name: &str) -> Option<Vec<u8>> {
        std::env::var_os(name).map(std::ffi::OsString::into_encoded_bytes)
    }
}

/// An in-memory set of files.
#[derive(Clone, Debug, Default)]
pub struct MemoryFiles {
    files: BTreeMap<PathBuf, Vec<u8>>,
}

impl MemoryFiles {
    /// Adds a file.
    #[must_use]
    pub fn with(mut self, path: impl Into<PathBuf>, content: impl Into<Vec<u8>>) -> Self {
        self.files.insert(path.into(), content.into());
        self
    }
}

impl Files for MemoryFiles {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        self.files.get(&normalized(path)).cloned().ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn glob(&self, pattern: &Path) -> io::Result<Vec<PathBuf>> {
        let pattern = pattern.to_str().ok_or(io::ErrorKind::InvalidInput)?;
        let pattern = glob::Pattern::new(pattern).map_err(|e| invalid_pattern(&e))?;
        let options = glob::MatchOptions { require_literal_separator: true, ..Default::default() };
        let matches = |path: &&PathBuf| pattern.matches_path_with(path, options);
        Ok(self.files.keys().filter(matches).cloned().collect())
    }

    fn host_name(&self) -> String {
        "localhost".to_owned()
    }
}

fn invalid_pattern(error: &glob::PatternError) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, error.msg)
}

/// Removes `.` and `..` from a path lexically, without resolving symbolic links.
#[must_use]
pub fn normalized(path: &Path) -> PathBuf {
    let mut parts = PathBuf::new();
    for part in path.components() {
        match part {
            Component::CurDir => {}
            Component::ParentDir if parts.file_name().is_some() => {
                parts.pop();
            }
            Component::ParentDir if parts.has_root() => {}
            Component::ParentDir
            | Component::Normal(_)
            | Component::RootDir
            | Component::Prefix(_) => parts.push(part),
        }
    }
    parts
}

/// A path as one argument of a directive.
#[must_use]
pub fn quoted(path: &Path) -> String {
    let text = path.to_string_lossy();
    if !text.contains(|c: char| c.is_whitespace() || ",\"'\\".contains(c)) {
        return text.into_owned();
    }
    format!("\"{}\"", text.replace('\\', r"\\").replace('"', "\\\""))
}

/// Resolves the name `included` relative to the directory of the file `from`.
#[must_use]
pub fn resolve(from: &Path, included: &str) -> PathBuf {
    from.parent().unwrap_or_else(|| Path::new("")).join(included)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relative_names_resolve_against_the_including_file() {
        assert_eq!(resolve(Path::new("/etc/c/config"), "d/*.conf"), Path::new("/etc/c/d/*.conf"));
        assert_eq!(resolve(Path::new("/etc/c/config"), "/x"), Path::new("/x"));
        assert_eq!(resolve(Path::new("config"), "x"), Path::new("x"));
    }

    #[test]
    fn names_are_normalized() {
        for (name, expected) in
            [("a/./b/../c", "a/c"), ("../a", "../a"), ("/a/../../b", "/b"), ("a/b/../..", "")]
        {
            assert_eq!(normalized(Path::new(name)), Path::new(expected), "{name}");
        }
    }

    #[test]
    fn glob_returns_sorted_files_and_skips_directories() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["b.conf", "a.conf", "c.txt"] {
            std::fs::write(dir.path().join(name), name).unwrap();
        }
        std::fs::create_dir(dir.path().join("d.conf")).unwrap();
        let found = SystemFiles.glob(&dir.path().join("*.conf")).unwrap();
        assert_eq!(found, [dir.path().join("a.conf"), dir.path().join("b.conf")]);
        assert_eq!(SystemFiles.read(&found[0]).unwrap(), b"a.conf");
        assert!(SystemFiles.glob(Path::new("/x/[")).is_err());
    }
}
