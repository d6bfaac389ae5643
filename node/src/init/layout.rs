//! The places of a new node's files: those of the systemd service, or one directory for all.

use std::path::{Component, Path, PathBuf};

use anyhow::{Context as _, Result, ensure};

pub(super) const CONFIG_FILE: &str = "config";
pub(super) const CERTIFICATE_FILE: &str = "tls-certificate.pem";
pub(super) const KEY_FILE: &str = "tls-key.pem";
pub(super) const DKIM_FILE: &str = "dkim.conf";
pub(super) const SEALING_KEY_FILE: &str = "sealing.key";
pub(super) const TOKEN_FILE: &str = "join-token";
pub(super) const ZONE_FILE: &str = "dns-records.zone";

/// The configuration directory of `mtad.service`.
const SERVICE_DIRECTORY: &str = "/etc/convoy";
/// The maximum length of a Unix socket's path in bytes, without the final NUL (unix(7)).
const SOCKET_PATH_MAX: usize = 107;

/// The absolute paths of a node. All are valid UTF-8.
#[derive(Clone, Debug)]
pub(super) struct Layout {
    /// Whether the node runs as the systemd service.
    pub(super) is_service: bool,
    /// The directory of the configuration.
    pub(super) directory: PathBuf,
    pub(super) spool: PathBuf,
    /// The directory of the log and the accounting files.
    pub(super) logs: PathBuf,
    pub(super) socket: PathBuf,
    /// The directory of the accounting files, if an existing node has them elsewhere.
    pub(super) accounting: Option<PathBuf>,
}

impl Layout {
    pub(super) fn new(out: &Path) -> Result<Self> {
        let directory = absolute(out).with_context(|| format!("cannot resolve {out:?}"))?;
        let service = Path::new(SERVICE_DIRECTORY);
        let resolved = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
        if resolved(&directory) == resolved(service) {
            return Ok(Self {
                is_service: true,
                directory: service.to_owned(),
                spool: "/var/lib/convoy".into(),
                logs: "/var/log/convoy".into(),
                socket: "/run/convoy/mtad.sock".into(),
                accounting: None,
            });
        }
        let is_forbidden = |c: char| c == '#' || c.is_control();
        ensure!(
            directory.to_str().is_some_and(|text| !text.contains(is_forbidden)),
            "{directory:?} cannot be written in a configuration file: choose a directory whose \
             path is UTF-8, without # and control characters"
        );
        let socket = directory.join("mtad.sock");
        ensure!(
            socket.as_os_str().len() <= SOCKET_PATH_MAX,
            "{} is too long for a Unix socket, whose path has at most {SOCKET_PATH_MAX} bytes: \
             choose a shorter directory, or a symbolic link to this one",
            socket.display()
        );
        let (spool, logs) = (directory.join("spool"), directory.clone());
        Ok(Self { is_service: false, directory, spool, logs, socket, accounting: None })
    }

    pub(super) fn accounting(&self) -> &PathBuf {
        self.accounting.as_ref().unwrap_or(&self.logs)
    }

    /// The path of a file in the configuration's directory.
    pub(super) fn file(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }
}

/// Makes a path absolute and removes `.` and `..`. Symbolic links are resolved only before a `..`.
fn absolute(path: &Path) -> std::io::Result<PathBuf> {
    let mut result = PathBuf::new();
    for component in std::path::absolute(path)?.components() {
        result.push(component);
        if component == Component::ParentDir {
            result = result.canonicalize()?;
        }
    }
    Ok(result)
}
