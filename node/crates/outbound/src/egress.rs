//! Egress routing: which nodes own which source addresses.
//!
//! A session runs on the leader of its partition. If its source address is on another node, the
//! connection is tunnelled through that node. The cluster provides the tunnels by implementing
//! [`Egress`].

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use std::{fmt, io};

use convoy_base::id::NodeId;
use convoy_state::local_address::LocalAddress;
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
pub struct SourceLocation {
    /// Whether this node has the address.
    pub here: bool,
    /// The other reachable nodes that have the address.
    pub nodes: Vec<NodeId>,
    /// The node that last had the address, if no live node has it now.
    pub had: Option<NodeId>,
}

impl SourceLocation {
    /// Whether any live node has the address, so that mail can be sent from it.
    #[must_use]
    pub const fn is_somewhere(&self) -> bool {
        self.here || !self.nodes.is_empty()
    }
}

/// Formats the reason why a source address that is on no live node cannot be used. The text starts
/// with the address.
pub struct SourceUnavailable<'a>(pub IpAddr, pub &'a SourceLocation);

impl fmt::Display for SourceUnavailable<'_> {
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
pub struct TunnelRoute {
    /// The source address of the connection. If it is unspecified, the other node chooses one.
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
    /// Becomes true when the other node is about to stop or to give up the address; the session
    /// then ends after its current message. It is only updated while the stream is being read.
    pub leaving: watch::Receiver<bool>,
}

/// Why a tunnel could not be opened.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OpenTunnelError {
    /// The other node cannot reach the server, for the given reason. Another server may work.
    #[error("{0}")]
    Server(String),
    /// The other node is down or does not have the address, as the text explains. Another source
    /// address may work.
    #[error("{0}")]
    Node(String),
}

/// The error for a connection that broke through no fault of the server: its tunnel has failed, its
/// source address is gone, or the network of our node has reset it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct TunnelBroken(pub String);

impl From<TunnelBroken> for io::Error {
    fn from(cut: TunnelBroken) -> Self {
        Self::other(cut)
    }
}

/// Whether `error` is a failure on our side rather than of the server.
pub fn is_interruption(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|inner| inner.is::<TunnelBroken>())
}

/// Locates source addresses in the cluster and opens connections from addresses on other nodes.
pub trait Egress: Send + Sync + 'static {
    /// The nodes that currently have `source`. This call is cheap.
    fn places(&self, source: IpAddr) -> SourceLocation;

    /// Connects through `node`. The future may be dropped at any time.
    fn connect(
        &self,
        node: NodeId,
        route: TunnelRoute,
    ) -> BoxFuture<'static, Result<Tunnel, OpenTunnelError>>;

    /// Reports that this node could not bind to an address that it was believed to have. Returns
    /// true if other addresses should be tried instead.
    fn missing(&self, source: IpAddr) -> bool;

    /// A watch that changes whenever a source address appears on a node.
    fn changes(&self) -> watch::Receiver<u64>;

    /// Whether `source` is a floating address that a node holds or is about to hold. While it
    /// cannot be used, its mail waits and is neither deferred nor rerouted. This call is cheap.
    fn fails_over(&self, _source: IpAddr) -> bool {
        false
    }

    /// Registers a connection from `source` on this node, unless addresses are not tracked.
    fn use_outbound(&self, _source: IpAddr) -> Option<LocalAddress> {
        None
    }

    /// Like [`Self::use_outbound`]. The connection also ends if this node no longer reaches
    /// `server`.
    fn use_connection(&self, source: IpAddr, _server: SocketAddr) -> Option<LocalAddress> {
        self.use_outbound(source)
    }

    /// Notes that this connection is open. From now on, an unreachable `server` ends it only if
    /// it hangs itself.
    fn note_open(&self, _used: &mut LocalAddress, _local: SocketAddr, _server: SocketAddr) {}

    /// Whether `source` is a floating address whose node waits for slow sessions in order to give
    /// it up. This call is cheap.
    fn is_about_to_move(&self, _source: IpAddr) -> bool {
        false
    }

    /// Whether `source` is only on nodes that cannot reach the servers which other nodes reach.
    /// This call is cheap.
    fn is_cut_off(&self, _source: IpAddr) -> bool {
        false
    }
}

/// Whether mail may be assigned to `source`: a live node has it and can send, or is about to.
pub fn is_in_service(egress: &dyn Egress, source: IpAddr) -> bool {
    (egress.places(source).is_somewhere() && !egress.is_cut_off(source))
        || egress.fails_over(source)
}

/// Egress for a standalone node: every source address is assumed to be local.
#[derive(Debug, Default)]
pub struct LocalEgress {
    changes: watch::Sender<u64>,
}

impl Egress for LocalEgress {
    fn places(&self, _: IpAddr) -> SourceLocation {
        SourceLocation { here: true, ..SourceLocation::default() }
    }

    fn connect(
        &self,
        node: NodeId,
        _: TunnelRoute,
    ) -> BoxFuture<'static, Result<Tunnel, OpenTunnelError>> {
        std::future::ready(Err(OpenTunnelError::Node(format!("{node} is not known")))).boxed()
    }

    fn missing(&self, _: IpAddr) -> bool {
        false
    }

    fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }
}
