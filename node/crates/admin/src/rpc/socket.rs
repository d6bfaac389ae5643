//! The admin Unix socket for `mtactl`. Any client that can open it has the admin role, so its mode
//! is 0660.

use std::fs::Permissions;
use std::io;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::{Path, PathBuf};

use tokio::net::{UnixListener, UnixStream};

/// Why the socket cannot be bound.
#[derive(Debug, thiserror::Error)]
pub enum SocketError {
    /// Another process is listening on it.
    #[error("{0}: another mtad is running")]
    InUse(PathBuf),
    /// The path exists and is not a socket. It is not removed.
    #[error("{0} exists and is not a socket: remove it or change admin-socket")]
    NotASocket(PathBuf),
    /// A system call failed.
    #[error("admin-socket {path}: {source}")]
    Io {
        /// The socket's path.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
}

/// Listens on `path`, creating its directory and replacing a stale socket from an earlier run.
///
/// # Errors
///
/// See [`SocketError`].
pub async fn bind(path: &Path) -> Result<UnixListener, SocketError> {
    let failed = |source| SocketError::Io { path: path.to_owned(), source };
    if let Some(directory) = path.parent() {
        tokio::fs::create_dir_all(directory).await.map_err(failed)?;
    }
    match tokio::fs::symlink_metadata(path).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(failed(error)),
        Ok(there) if !there.file_type().is_socket() => {
            return Err(SocketError::NotASocket(path.to_owned()));
        }
        Ok(_) => {
            if UnixStream::connect(path).await.is_ok() {
                return Err(SocketError::InUse(path.to_owned()));
            }
            tokio::fs::remove_file(path).await.map_err(failed)?;
        }
    }
    let listener = UnixListener::bind(path).map_err(failed)?;
    tokio::fs::set_permissions(path, Permissions::from_mode(0o660)).await.map_err(failed)?;
    Ok(listener)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_stale_socket_is_replaced_and_a_live_one_is_not() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("run/mtad.sock");
        let first = bind(&path).await.unwrap();
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o660);
        assert!(matches!(bind(&path).await, Err(SocketError::InUse(_))));
        drop(first);
        bind(&path).await.unwrap();
    }

    #[tokio::test]
    async fn a_regular_file_at_the_path_is_not_removed() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("mtad.sock");
        std::fs::write(&path, "precious").unwrap();
        assert!(matches!(bind(&path).await, Err(SocketError::NotASocket(_))));
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "precious");
    }
}
