//! The files of an existing server, whose configuration directory may have been copied elsewhere.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use convoy_config::source::normalized;
use convoy_config::{Files, SystemFiles};

/// The usual directories of a configuration. A copy stands for them.
const HOMES: [&str; 2] = ["/etc/pmta", "/etc/convoy"];

pub(super) struct ServerFiles {
    /// The main file, as an absolute path.
    pub(super) main: PathBuf,
    /// Whether the server is this machine.
    is_local: bool,
    /// The files of another server that were read from this machine's own directories.
    pub(super) borrowed: RefCell<BTreeSet<PathBuf>>,
}

impl ServerFiles {
    pub(super) fn new(main: &Path, is_local: bool) -> io::Result<Self> {
        let main = normalized(&std::path::absolute(main)?);
        Ok(Self { main, is_local, borrowed: RefCell::default() })
    }

    /// Where the file or pattern is that the server knows as `path`.
    pub(super) fn place(&self, path: &Path) -> PathBuf {
        let home = self.main.parent().unwrap_or(&self.main);
        let path = normalized(&home.join(path));
        let is_pattern = path.to_string_lossy().contains(['*', '?', '[']);
        let exists = |it: &Path| it.exists() || is_pattern && it.parent().is_some_and(Path::is_dir);
        if path.starts_with(home) || self.is_local && exists(&path) {
            return path;
        }
        if let Some(rest) = HOMES.iter().find_map(|it| path.strip_prefix(it).ok()) {
            return home.join(rest);
        }
        let below = home.join(path.strip_prefix("/").unwrap_or(&path));
        if exists(&below) {
            return below;
        }
        self.borrowed.borrow_mut().extend((!self.is_local).then(|| path.clone()));
        path
    }
}

impl Files for ServerFiles {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        SystemFiles.read(&self.place(path))
    }

    fn check_included(&self, path: &Path) -> io::Result<()> {
        let place = self.place(path);
        SystemFiles.check_included(&place).map_err(|error| match place == path {
            true => error,
            false => io::Error::new(error.kind(), format!("{}: {error}", place.display())),
        })
    }

    fn glob(&self, pattern: &Path) -> io::Result<Vec<PathBuf>> {
        SystemFiles.glob(&self.place(pattern))
    }

    fn host_name(&self) -> String {
        SystemFiles.host_name()
    }

    fn variable(&self, name: &str) -> Option<Vec<u8>> {
        SystemFiles.variable(name)
    }
}
