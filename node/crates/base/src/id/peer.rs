//! The identity of a peer on the cluster listener.

use std::fmt;
use std::str::FromStr;

use super::NodeId;

/// An operator's permission level. Each role includes the permissions of the preceding roles.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Role {
    /// Has read-only access to everything.
    Monitor,
    /// May also modify queues, jobs and messages, and run reload and rotate commands.
    Operator,
    /// Has all permissions.
    Admin,
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Monitor => "monitor",
            Self::Operator => "operator",
            Self::Admin => "admin",
        })
    }
}

/// The error returned when a string is not a role name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the role must be monitor, operator or admin")]
pub struct UnknownRole;

impl FromStr for Role {
    type Err = UnknownRole;

    fn from_str(word: &str) -> Result<Self, UnknownRole> {
        match word {
            "monitor" => Ok(Self::Monitor),
            "operator" => Ok(Self::Operator),
            "admin" => Ok(Self::Admin),
            _ => Err(UnknownRole),
        }
    }
}

/// A peer authenticated by a certificate that the cluster issued.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Peer {
    /// A cluster node.
    Node(NodeId),
    /// A person or script that administers the cluster.
    Operator {
        /// The name in the operator's certificate.
        name: String,
        /// The operator's permission level.
        role: Role,
    },
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(node) => node.fmt(f),
            Self::Operator { name, role } => write!(f, "{name} ({role})"),
        }
    }
}
