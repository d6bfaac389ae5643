//! The names and the content of the identity files.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;

use convoy_base::id::NodeId;
use serde_json::{Value, json};

pub(crate) const IDENTITY: &str = "identity.json";
pub(crate) const CA_PEM: &str = "authority.pem";
/// Certificate and key in one file, so that they are replaced together.
pub(crate) const NODE_PEM: &str = "node.pem";
/// The key of a node that is joining.
pub(super) const PENDING: &str = "joining.pem";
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

pub(super) fn identity_json(card: &NodeIdentity) -> Value {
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

pub(crate) fn parse(text: &str) -> Result<NodeIdentity, String> {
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
