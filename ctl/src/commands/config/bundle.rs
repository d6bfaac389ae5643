//! Configuration bundling: reads a file and all its includes on the machine where `mtactl` runs.
//! Only the node can parse the configuration language, so it reports which included files are
//! needed.

use std::collections::HashSet;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use convoy_proto::admin::{ConfigBundle, ConfigFile};

use crate::error::Error;

/// Maximum total size of all files, in bytes.
pub(crate) const LARGEST: u64 = 48 << 20;
const MAX_FILES: usize = 50_000;

/// Collects the files of a configuration bundle.
pub(crate) struct BundleBuilder {
    /// Directory of the main file.
    root: PathBuf,
    bundle: ConfigBundle,
    /// The names of the files that have been looked for.
    names: HashSet<String>,
    remaining_bytes: u64,
    /// The version that the main file names; 0 if it names none.
    pub(crate) base_version: u64,
    /// This machine's name, and the path of the main file.
    pub(crate) origin: String,
}

impl BundleBuilder {
    /// Starts a bundle with the main file; `-` is standard input.
    pub(crate) fn begin(file: &Path) -> Result<Self, Error> {
        let root = match file.parent() {
            Some(parent) if parent != Path::new("") => parent.to_owned(),
            Some(_) | None => PathBuf::from("."),
        };
        let (bundle, names) = Default::default();
        let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
        let path = std::path::absolute(file).ok().filter(|_| file != Path::new("-"));
        let origin = format!("{}:{}", host.trim(), path.as_deref().unwrap_or(file).display());
        let mut gathered =
            Self { root, bundle, names, remaining_bytes: LARGEST, base_version: 0, origin };
        let name = match file.file_name() {
            Some(name) if file != Path::new("-") => name.to_string_lossy().into_owned(),
            Some(_) | None => "stdin".to_owned(),
        };
        let mut text = gathered.text(file)?.ok_or_else(|| not_found(file))?;
        gathered.base_version = super::stamp::take(&mut text);
        gathered.names.insert(name.clone());
        gathered.bundle.files.push(ConfigFile { name, text });
        Ok(gathered)
    }

    /// Returns the bundle collected so far.
    pub(crate) fn bundle(&self) -> ConfigBundle {
        self.bundle.clone()
    }

    /// Adds the includes that the node reported as missing. A file that does not exist here either
    /// is skipped: the node reports it, with the line that includes it.
    pub(crate) fn add(&mut self, missing: &[String]) -> Result<(), Error> {
        for name in missing {
            if name.contains(['*', '?', '[']) {
                for found in self.matching(name)? {
                    self.file(found)?;
                }
            } else {
                self.file(name.clone())?;
            }
            self.bundle.asked.push(name.clone());
        }
        Ok(())
    }

    fn file(&mut self, name: String) -> Result<(), Error> {
        if !self.names.insert(name.clone()) {
            return Ok(());
        }
        let path = self.root.join(&name);
        if let Some(text) = self.text(&path)? {
            self.bundle.files.push(ConfigFile { name, text });
        }
        if self.bundle.files.len() > MAX_FILES {
            let said = format!("with this file, the configuration has more than {MAX_FILES} files");
            return Err(Error::file(&path, &said));
        }
        Ok(())
    }

    /// Names of the files that match a glob pattern. They are absolute if the pattern is, and
    /// otherwise relative to the main file's directory.
    fn matching(&self, pattern: &str) -> Result<Vec<String>, Error> {
        let wrong = |error: &dyn std::fmt::Display| Error::Local(format!("{pattern}: {error}"));
        let root = glob::Pattern::escape(&self.root.to_string_lossy());
        let whole = Path::new(&root).join(pattern);
        let found = glob::glob(&whole.to_string_lossy()).map_err(|error| wrong(&error))?;
        let mut names = Vec::new();
        for path in found {
            let path = path.map_err(|error| wrong(&error))?;
            if path.is_file() {
                let name = path.strip_prefix(&self.root).ok().filter(|_| !pattern.starts_with('/'));
                let name = name.unwrap_or(&path);
                names.push(name.to_string_lossy().into_owned());
            }
        }
        Ok(names)
    }

    /// Reads a file within the remaining size budget. Returns `None` if it does not exist.
    fn text(&mut self, path: &Path) -> Result<Option<String>, Error> {
        let local = |error: &dyn std::fmt::Display| Error::file(path, error);
        let mut bytes = Vec::new();
        let limit = self.remaining_bytes + 1;
        if path == Path::new("-") {
            std::io::stdin().take(limit).read_to_end(&mut bytes).map_err(|e| local(&e))?;
        } else {
            match std::fs::File::open(path) {
                Ok(file) => file.take(limit).read_to_end(&mut bytes).map_err(|e| local(&e))?,
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
                Err(error) => return Err(local(&error)),
            };
        }
        self.remaining_bytes =
            self.remaining_bytes.checked_sub(bytes.len() as u64).ok_or_else(|| {
                let most = LARGEST >> 20;
                local(&format!("with this file, the configuration is larger than {most} MiB"))
            })?;
        decoded(path, &bytes).map(Some)
    }
}

/// Converts a file to UTF-8. Only the node knows which kind of file it is, and so whether invalid
/// bytes matter.
pub(super) fn decoded(path: &Path, bytes: &[u8]) -> Result<String, Error> {
    Ok(convoy_text::decode(bytes).map_err(|error| Error::file(path, error))?.into_owned())
}

fn not_found(file: &Path) -> Error {
    Error::Local(format!("{}: there is no such file", file.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_sent_as_utf8() {
        let wide: Vec<u8> = "\u{feff}# ü\ra\r".encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [&wide[..], "# ü\na\n\x1a".as_bytes()] {
            assert_eq!(decoded(Path::new("f"), bytes).unwrap(), "# ü\na\n");
        }
        let error = decoded(Path::new("f"), b"PK\x03\x04").unwrap_err().to_string();
        assert!(error.contains(".xlsx"), "{error}");
    }

    #[test]
    fn missing_includes_are_added_under_the_names_the_node_used() {
        let root = std::env::temp_dir().join(format!("mtactl-gather-{}", std::process::id()));
        std::fs::create_dir_all(root.join("d[1]")).unwrap();
        for name in ["main.conf", "a.conf", "d[1]/x.conf", "d[1]/y.txt"] {
            std::fs::write(root.join(name), name).unwrap();
        }
        let mut gathered = BundleBuilder::begin(&root.join("main.conf")).unwrap();
        let missing = ["a.conf", "d[[]1]/*.conf", "none.conf", "../none/*"].map(str::to_owned);
        gathered.add(&missing).unwrap();
        let bundle = gathered.bundle();
        let names: Vec<_> = bundle.files.iter().map(|file| file.name.as_str()).collect();
        assert_eq!(names, ["main.conf", "a.conf", "d[1]/x.conf"]);
        assert_eq!(bundle.files[2].text, "d[1]/x.conf");
        assert_eq!(bundle.asked, missing);
        let absolute = gathered.matching(&format!("{}/a.*", root.display())).unwrap();
        assert_eq!(absolute, [root.join("a.conf").display().to_string()]);
        assert!(BundleBuilder::begin(&root.join("none.conf")).is_err());
        std::fs::remove_dir_all(&root).unwrap();
    }
}
