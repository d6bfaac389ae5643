//! Egress routing: which nodes own which source addresses.
//!
//! A session runs on the leader of its partition. If its source address is on another node, the
//! connection is tunnelled through that node. The cluster provides the tunnels by implementing
//! [`Egress`].

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use std::{fmt, io};

use convoy_base::id::NodeId;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;

/// A byte stream to a server through another node. An error that wraps `TunnelBroken` means that
/// the tunnel failed, not the server.
pub trait Io: AsyncRead + AsyncWrite + Send + Unpin + 'static {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Io for T {}

/// The nodes on which a source address is configured.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Places {
    /// Whether this node has the address.
    pub here: bool,
    /// The other reachable nodes that have the address.
    pub nodes: Vec<NodeId>,
    /// The node that last had the address, if no live node has it now.
    pub had: Option<NodeId>,
}

impl Places {
    /// Whether any live node has the address, so that mail can be sent from it.
    #[must_use]
    pub const fn is_somewhere(&self) -> bool {
        self.here || !self.nodes.is_empty()
    }
}

/// Formats the reason why a source address that is on no live node cannot be used. The text starts
/// with the address.
pub(crate) struct Nowhere<'a>(pub(crate) IpAddr, pub(crate) &'a Places);

impl fmt::Display for Nowhere<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "source address {} exists on no node that is up", self.0)?;
        match self.1.had {
            Some(node) => write!(f, "; {node} had it"),
            None => Ok(()),
        }
    }
}

/// The parameters of a connection that another node opens for this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Route {
    /// The source address of the connection.
    pub source: IpAddr,
    /// The server to connect to.
    pub destination: SocketAddr,
    /// The connect timeout.
    pub timeout: Duration,
}

/// An open connection that is tunnelled through another node.
pub struct Tunnel {
    /// The local address of the connection on that node.
    pub local: SocketAddr,
    /// The tunnelled stream. A single task must do both the reading and the writing.
    pub stream: Box<dyn Io>,
    /// Becomes true when the other node is about to stop; the session then ends after its current
    /// message. It is only updated while the stream is being read.
    pub leaving: watch::Receiver<bool>,
}

/// Why a tunnel could not be opened.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoTunnel {
    /// The other node cannot reach the server, for the given reason. Another server may work.
    #[error("{0}")]
    Server(String),
    /// The other node is down or does not have the address, as the text explains. Another source
    /// address may work.
    #[error("{0}")]
    Node(String),
}

/// The error for a tunnel that broke through no fault of the server.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Cut(pub String);

impl From<Cut> for io::Error {
    fn from(cut: Cut) -> Self {
        Self::other(cut)
    }
}

/// Whether `error` is a failure of the tunnel rather than of the server.
pub(crate) fn is_cut(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|inner| inner.is::<Cut>())
}

/// Locates source addresses in the cluster and opens connections from addresses on other nodes.
pub trait Egress: Send + Sync + 'static {
    /// The nodes that currently have `source`. This call is cheap.
    fn places(&self, source: IpAddr) -> Places;

    /// Connects through `node`. The future may be dropped at any time.
    fn connect(&self, node: NodeId, route: Route) -> BoxFuture<'static, Result<Tunnel, NoTunnel>>;

    /// Reports that this node could not bind to an address that it was believed to have. Returns
    /// true if other addresses should be tried instead.
    fn missing(&self, source: IpAddr) -> bool;

    /// A watch that changes whenever an unavailable source address becomes available again.
    fn changes(&self) -> watch::Receiver<u64>;
}

/// Egress for a standalone node: every source address is assumed to be local.
#[derive(Debug, Default)]
pub struct Alone {
    changes: watch::Sender<u64>,
}

impl Egress for Alone {
    fn places(&self, _: IpAddr) -> Places {
        Places { here: true, ..Places::default() }
    }

    fn connect(&self, node: NodeId, _: Route) -> BoxFuture<'static, Result<Tunnel, NoTunnel>> {
        std::future::ready(Err(NoTunnel::Node(format!("{node} is not known")))).boxed()
    }

    fn missing(&self, _: IpAddr) -> bool {
        false
    }

    fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }
}
