//! What delivery needs from the cluster in order to try mail from another node, and what it tells
//! the cluster about each node's attempts.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use convoy_base::id::NodeId;
use convoy_dns::Resolve;
use convoy_dns::dnssec::Validate;
use convoy_tls::mta_sts::StsPolicies;
use futures_util::future::BoxFuture;

/// The nodes and the addresses that an attempt has used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodePath {
    /// The node that has looked up the route.
    pub resolver: NodeId,
    /// The node that has connected. It equals `resolver` if there is no host.
    pub node: NodeId,
    /// The configured source address, or `None` for the node's default address.
    pub source: Option<IpAddr>,
    /// The server, or `None` if the attempt has not got past its lookups.
    pub host: Option<SocketAddr>,
}

/// The result of an attempt with real mail.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observation {
    /// The domain whose route was used. Behind `smtp-hosts`, many domains have the same host.
    pub domain: String,
    /// Whether the MX records of `domain` decide the route.
    pub is_from_dns: bool,
    /// How the attempt was made.
    pub path: NodePath,
    /// Whether the attempt has failed or is overdue. Otherwise the server has accepted a message.
    pub has_failed: bool,
}

/// The lookups of one node. A node that does not answer yields temporary errors.
#[derive(Clone)]
pub struct Lookups {
    /// Its resolver without DNSSEC validation.
    pub resolver: Arc<dyn Resolve>,
    /// Its validating resolver.
    pub validator: Arc<dyn Validate>,
    /// Its MTA-STS policies.
    pub sts_policies: Arc<dyn StsPolicies>,
}

/// How a node presents itself to a server if no source address is configured.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DefaultSource {
    /// The address that its system chooses, or `None` if it has no route to the server.
    pub address: Option<IpAddr>,
    /// Its `host-name`.
    pub host_name: String,
}

/// The nodes of the cluster, as senders of this node's mail.
pub trait Nodes: Send + Sync + 'static {
    /// This node.
    fn me(&self) -> NodeId;

    /// This node and the reachable ones that can look up and connect for it. Those without an
    /// outage come first. Among equals, this node precedes the others, whose
    /// order is stable. This call is cheap.
    fn senders(&self) -> Vec<NodeId>;

    /// The lookups of another node.
    fn lookups(&self, node: NodeId) -> Lookups;

    /// How another node would connect to `host`, or `None` if that node does not answer.
    fn default_source(
        &self,
        node: NodeId,
        host: SocketAddr,
    ) -> BoxFuture<'_, Option<DefaultSource>>;

    /// Records the result of an attempt. Answers about a recipient, sender or message are not
    /// reported, nor is throttling. A connection reports a success at most once a second. This call
    /// is cheap.
    fn observe(&self, observation: Observation);

    /// Whether a failure may be final although no second node has seen it. That requires a node
    /// without peers on which other hosts that have accepted mail still work, or, if `host` is
    /// `None`, on which the names of other such domains still resolve.
    fn confirms_alone(&self, domain: String, host: Option<IpAddr>) -> BoxFuture<'static, bool>;
}
