//! The connection pool that all node-to-node RPC uses.

use std::collections::BTreeMap;

use convoy_base::id::NodeId;
use tonic::transport::Channel;

/// The longest message between nodes, in bytes: an entry of one long command and its bodies.
pub const MESSAGE_BYTES: usize = 64 << 20;

/// The way to other nodes. The cluster's transport implements it.
pub trait Peers: Send + Sync + 'static {
    /// The connection for control and log entries. The error says why there is none.
    fn channel(&self, node: NodeId) -> Result<Channel, String>;

    /// The connection for what is long.
    fn bulk(&self, node: NodeId) -> Result<Channel, String>;

    /// Where nodes are, `HOST:PORT` each. Nodes that are not named are not known any more.
    fn learn(&self, addresses: &BTreeMap<NodeId, String>);

    /// Makes the connections to a node anew: calls have failed again and again.
    fn renew(&self, node: NodeId);

    /// Nodes whose addresses are known.
    fn known(&self) -> Vec<NodeId> {
        Vec::new()
    }

    /// Has the connection for control to a node been ended by the other side, and none been made
    /// since? Its program has ended then, or the way to it is broken.
    fn is_lost(&self, _node: NodeId) -> bool {
        false
    }
}

/// The peers of a node that is alone.
#[derive(Clone, Copy, Debug, Default)]
pub struct Alone;

impl Peers for Alone {
    fn channel(&self, node: NodeId) -> Result<Channel, String> {
        Err(format!("{node} is not known"))
    }

    fn bulk(&self, node: NodeId) -> Result<Channel, String> {
        self.channel(node)
    }

    fn learn(&self, _: &BTreeMap<NodeId, String>) {}

    fn renew(&self, _: NodeId) {}
}
