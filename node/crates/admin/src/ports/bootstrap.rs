//! What makes a cluster of a node, and lets others in.

use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::id::{NodeId, Role};
use convoy_state::meta::model::Serial;
use futures_util::future::BoxFuture;

use super::Refusal;

/// A cluster that was made.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Founded {
    /// Its name.
    pub cluster: String,
    /// `HOST:PORT` of this node, as the others are told.
    pub address: String,
}

/// A way in: for one node, or for an operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pass {
    /// The token, or the credentials as PEM.
    pub text: String,
    /// Not good any more from then on.
    pub expires_at: Timestamp,
}

/// Which credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Revoke {
    /// All of this operator.
    Operator(String),
    /// One.
    Serial(Serial),
}

/// A step in replacing the cluster's authority.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Succession {
    /// Makes the next one, which is used when all nodes trust it.
    Begin,
    /// Forgets the one before.
    End,
}

/// Making a cluster, and letting others in.
pub trait FoundingPort: Send + Sync + 'static {
    /// Makes a cluster of this node, reached by the others at `address` or at what the
    /// configuration says.
    fn init(&self, address: Option<String>) -> BoxFuture<'_, Result<Founded, Refusal>>;

    /// A token with which one node joins, in place of another if wanted.
    fn token(
        &self,
        ttl: Duration,
        replaces: Option<NodeId>,
    ) -> BoxFuture<'_, Result<Pass, Refusal>>;

    /// Credentials for an operator elsewhere.
    fn operator(
        &self,
        name: &str,
        role: Role,
        ttl: Duration,
    ) -> BoxFuture<'_, Result<Pass, Refusal>>;

    /// Takes back all credentials of an operator, or one by its number; gives how many that were.
    fn revoke(&self, what: Revoke) -> BoxFuture<'_, Result<u64, Refusal>>;

    /// Replaces the authority.
    fn succession(&self, step: Succession) -> BoxFuture<'_, Result<(), Refusal>>;

    /// `HOST:PORT` of this node, as the others are told.
    fn address(&self) -> String;
}
