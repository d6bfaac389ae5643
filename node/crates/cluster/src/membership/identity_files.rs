//! The identity files in `SPOOL/cluster`: the node's identity, its certificate and key, and the CA
//! certificate.
//!
//! Every file is replaced atomically and synced. A second copy is written before the files and
//! confirmed after them, so that startup can complete an interrupted write and restore a damaged
//! file.

mod copy;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use convoy_base::id::NodeId;
use convoy_state::durable;
use serde_json::{Value, json};

pub(crate) use self::copy::{FileDamage, Inspection, inspect};

pub(crate) const IDENTITY: &str = "identity.json";
pub(crate) const CA_PEM: &str = "authority.pem";
/// Certificate and key in one file, so that they are replaced together.
pub(crate) const NODE_PEM: &str = "node.pem";
/// The key of a node that is joining.
const PENDING: &str = "joining.pem";
const FORMAT: u64 = 1;

/// The identity of a node within its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeIdentity {
    /// The cluster's ID.
    pub cluster: String,
    /// The node's ID.
    pub node: NodeId,
    /// How many partitions the queue has.
    pub partitions: u32,
    /// Whether this node bootstrapped the cluster. Such a node leads its Raft groups from the
    /// start, whereas other nodes wait to be added to them.
    pub founder: bool,
    /// Whether the node has already run with this ID, in which case its queue must exist at
    /// startup.
    pub started: bool,
    /// The `HOST:PORT` that the node advertised to the other nodes.
    pub address: String,
    /// The members at the time of joining, used to reach them until the current list arrives.
    pub members: BTreeMap<NodeId, String>,
    /// The hexadecimal CA fingerprint from the token with which the node joined.
    pub joined_by: String,
}

/// The content of all identity files.
#[derive(Clone)]
pub struct IdentityFiles {
    /// The node's identity.
    pub card: NodeIdentity,
    /// The CA certificate, followed by those of the next or previous CA during a rotation.
    pub authority_pem: String,
    /// The node's certificate and key.
    pub own_pem: String,
}

/// An error from reading or writing the identity files.
#[derive(Debug, thiserror::Error)]
pub enum IdentityFilesError {
    /// A file system operation failed.
    #[error("{}: {source}", path.display())]
    Io {
        /// The affected file or directory.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// A file is damaged.
    #[error("{}: {what}", path.display())]
    Damaged {
        /// The damaged file.
        path: PathBuf,
        /// A description of the damage.
        what: String,
    },
}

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

/// Replaces the node's identity and keeps its certificates.
///
/// # Errors
///
/// See [`IdentityFilesError`].
pub fn write_identity(directory: &Path, card: &NodeIdentity) -> Result<(), IdentityFilesError> {
    let source = io::ErrorKind::NotFound.into();
    let kept = read(directory)?
        .ok_or(IdentityFilesError::Io { path: directory.join(IDENTITY), source })?;
    write(directory, &IdentityFiles { card: card.clone(), ..kept })
}

fn replace(directory: &Path, name: &str, content: &str) -> Result<(), IdentityFilesError> {
    let path = directory.join(name);
    durable::replace(&path, 0o600, &[content.as_bytes()])
        .map_err(|source| IdentityFilesError::Io { path, source })
}

fn identity_json(card: &NodeIdentity) -> Value {
    let members: serde_json::Map<String, Value> =
        card.members.iter().map(|(node, at)| (node.0.to_string(), at.clone().into())).collect();
    json!({
        "format": FORMAT,
        "cluster": card.cluster,
        "node": card.node.0,
        "partitions": card.partitions,
        "founder": card.founder,
        "started": card.started,
        "address": card.address,
        "members": members,
        "joinedBy": card.joined_by,
    })
}

fn parse(text: &str) -> Result<NodeIdentity, String> {
    let object: Value = serde_json::from_str(text).map_err(|error| error.to_string())?;
    let missing = |what: &str| format!("`{what}` is missing");
    let number = |what: &str| object[what].as_u64().ok_or_else(|| missing(what));
    let word = |what: &str| object[what].as_str().ok_or_else(|| missing(what));
    let flag = |what: &str| object[what].as_bool().ok_or_else(|| missing(what));
    if number("format")? != FORMAT {
        return Err("it was written by a newer mtad".to_owned());
    }
    let members = object["members"].as_object().ok_or_else(|| missing("members"))?;
    let member = |(node, address): (&String, &Value)| {
        Some((NodeId(node.parse().ok()?), address.as_str()?.to_owned()))
    };
    Ok(NodeIdentity {
        cluster: word("cluster")?.to_owned(),
        node: NodeId(number("node")?),
        partitions: u32::try_from(number("partitions")?).map_err(|_| missing("partitions"))?,
        founder: flag("founder")?,
        started: flag("started")?,
        address: word("address")?.to_owned(),
        members: members.iter().filter_map(member).collect(),
        joined_by: object["joinedBy"].as_str().unwrap_or_default().to_owned(),
    })
}

#[cfg(test)]
mod copy_tests;

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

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
