//! The identity files in `SPOOL/cluster`: the node's identity, its certificate and key, and the CA
//! certificate.
//!
//! Every file is replaced atomically and synced. A second copy is written before the files and
//! confirmed after them, so that startup can complete an interrupted write and restore a damaged
//! file.

mod content;
mod copy;

use std::fs;
use std::path::Path;

use convoy_state::durable;

use self::content::PENDING;
pub(crate) use self::content::{CA_PEM, IDENTITY, NODE_PEM};
pub use self::content::{IdentityFiles, IdentityFilesError, NodeIdentity};
pub(crate) use self::copy::{FileDamage, Inspection, inspect};

/// Reads the identity files. Returns `None` if the node belongs to no cluster.
///
/// # Errors
///
/// See [`IdentityFilesError`].
pub fn read(directory: &Path) -> Result<Option<IdentityFiles>, IdentityFilesError> {
    Ok(inspect(directory, |_| Ok(()))?.map(|found| found.kept))
}

/// Writes all identity files.
///
/// # Errors
///
/// See [`IdentityFilesError`].
pub fn write(directory: &Path, kept: &IdentityFiles) -> Result<(), IdentityFilesError> {
    let failed = |source| IdentityFilesError::Io { path: directory.to_owned(), source };
    create_directory(directory)?;
    replace(directory, copy::COPY, &copy::copy_text(kept, true))?;
    // Write the node's certificate before the CA file. After a crash in between, the outdated CA
    // file makes the node renew its certificate again. In the opposite order, the node would keep a
    // certificate from a CA that the other nodes are about to stop trusting.
    replace(directory, NODE_PEM, &kept.own_pem)?;
    replace(directory, CA_PEM, &kept.authority_pem)?;
    replace(directory, IDENTITY, &copy::identity_text(kept))?;
    replace(directory, copy::COPY, &copy::copy_text(kept, false))?;
    durable::remove(&directory.join(PENDING)).map_err(failed)
}

fn create_directory(directory: &Path) -> Result<(), IdentityFilesError> {
    let failed = |source| IdentityFilesError::Io { path: directory.to_owned(), source };
    durable::create_directory(directory, 0o700).map_err(failed)?;
    durable::sync_parent(directory).map_err(failed)
}

/// The key of a node whose join was started but not completed.
#[must_use]
pub fn pending_key(directory: &Path) -> Option<String> {
    fs::read_to_string(directory.join(PENDING)).ok()
}

/// Stores the key of a node that is starting to join.
///
/// # Errors
///
/// See [`IdentityFilesError`].
pub fn store_pending_key(directory: &Path, pem: &str) -> Result<(), IdentityFilesError> {
    create_directory(directory)?;
    replace(directory, PENDING, pem)
}

fn replace(directory: &Path, name: &str, content: &str) -> Result<(), IdentityFilesError> {
    let path = directory.join(name);
    durable::replace(&path, 0o600, &[content.as_bytes()])
        .map_err(|source| IdentityFilesError::Io { path, source })
}

#[cfg(test)]
mod copy_tests;

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use convoy_base::id::NodeId;

    use super::*;

    fn kept() -> IdentityFiles {
        let card = NodeIdentity {
            cluster: "c1".to_owned(),
            node: NodeId(3),
            partitions: 8,
            founder: false,
            started: true,
            address: "mx3:2526".to_owned(),
            members: [(NodeId(1), "mx1:2526".to_owned())].into(),
            joined_by: "ab01".to_owned(),
        };
        IdentityFiles { card, authority_pem: "authority".to_owned(), own_pem: "own".to_owned() }
    }

    #[test]
    fn files_round_trip_and_are_readable_only_by_the_owner() {
        let spool = tempfile::tempdir().unwrap();
        let directory = spool.path().join("cluster");
        assert!(read(&directory).unwrap().is_none());
        for round in 0..2 {
            // A temporary file left by an interrupted write must not cause a failure.
            write(&directory, &kept()).unwrap();
            fs::write(directory.join(".node.pem.new"), "half").unwrap();
            let found = read(&directory).unwrap().unwrap();
            assert_eq!(found.card, kept().card, "round {round}");
            assert_eq!(
                (found.authority_pem.as_str(), found.own_pem.as_str()),
                ("authority", "own")
            );
        }
        for name in [IDENTITY, CA_PEM, NODE_PEM, copy::COPY] {
            let mode = fs::metadata(directory.join(name)).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600, "{name}");
        }
        assert_eq!(fs::metadata(&directory).unwrap().permissions().mode() & 0o777, 0o700);
    }

    #[test]
    fn node_certificate_is_written_before_the_ca_file() {
        let spool = tempfile::tempdir().unwrap();
        let directory = spool.path().join("cluster");
        write(&directory, &kept()).unwrap();
        // A file cannot be renamed over a directory, so the write stops here as it would in a
        // crash.
        fs::remove_file(directory.join(NODE_PEM)).unwrap();
        fs::create_dir(directory.join(NODE_PEM)).unwrap();
        let newer = IdentityFiles { authority_pem: "newer".to_owned(), ..kept() };
        assert!(write(&directory, &newer).is_err());
        assert_eq!(fs::read_to_string(directory.join(CA_PEM)).unwrap(), "authority");
    }

    #[test]
    fn damaged_identity_file_is_reported() {
        let spool = tempfile::tempdir().unwrap();
        for (content, expected) in [
            ("{", "EOF"),
            ("{\"format\": 2}", "newer mtad"),
            ("{\"format\": 1}", "`members` is missing"),
        ] {
            fs::write(spool.path().join(IDENTITY), content).unwrap();
            let error = read(spool.path()).err().unwrap().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
