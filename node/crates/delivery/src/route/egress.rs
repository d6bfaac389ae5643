//! Source addresses and the nodes on which they exist.
//!
//! A session runs on the node that leads the partition. Its connection may begin at another node,
//! which has the source address: then its bytes go through a tunnel to that node. How tunnels are
//! made is not known here; the cluster implements [`Egress`].

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use std::{fmt, io};

use convoy_base::id::NodeId;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;

/// A byte stream to a server through another node. An error that holds a [`Cut`] says that the
/// way to the server is gone, and not the server.
pub trait Io: AsyncRead + AsyncWrite + Send + Unpin + 'static {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Io for T {}

/// Where a source address exists.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Places {
    /// On this node.
    pub here: bool,
    /// On these others, which can be reached.
    pub nodes: Vec<NodeId>,
    /// Who had it last, when it exists nowhere now.
    pub had: Option<NodeId>,
}

impl Places {
    /// Can mail be sent from the address at all?
    #[must_use]
    pub const fn is_somewhere(&self) -> bool {
        self.here || !self.nodes.is_empty()
    }
}

/// Why an address that exists on no node that is up cannot be used. Begins with the address.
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

/// A connection that another node opens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Route {
    /// Local address of the connection.
    pub source: IpAddr,
    /// The server.
    pub destination: SocketAddr,
    /// The server has this long to accept it.
    pub timeout: Duration,
}

/// An open connection that begins at another node.
pub struct Tunnel {
    /// Its address on that node.
    pub local: SocketAddr,
    /// Its bytes. Read and written by one task.
    pub stream: Box<dyn Io>,
    /// Becomes true when the node is about to stop: the session ends after the present message.
    /// Changes only while the bytes are read.
    pub leaving: watch::Receiver<bool>,
}

/// Why there is no tunnel.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoTunnel {
    /// The server cannot be reached from there; as a phrase. Another server may do.
    #[error("{0}")]
    Server(String),
    /// The node is gone, or does not have the address; as a phrase. Another address may do.
    #[error("{0}")]
    Node(String),
}

/// A tunnel that ended without the server's doing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Cut(pub String);

impl From<Cut> for io::Error {
    fn from(cut: Cut) -> Self {
        Self::other(cut)
    }
}

/// Was the way to the server lost, rather than the server?
pub(crate) fn is_cut(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|inner| inner.is::<Cut>())
}

/// Knows where source addresses exist, and makes connections from those of other nodes.
pub trait Egress: Send + Sync + 'static {
    /// Where an address exists now. Cheap.
    fn places(&self, source: IpAddr) -> Places;

    /// Connects through `node`. May be dropped at any time.
    fn connect(&self, node: NodeId, route: Route) -> BoxFuture<'static, Result<Tunnel, NoTunnel>>;

    /// This node could not send from an address that was said to exist here. True when other
    /// addresses are to be tried in its place.
    fn missing(&self, source: IpAddr) -> bool;

    /// Changes when an address exists again that did not.
    fn changes(&self) -> watch::Receiver<u64>;
}

/// A node alone: every address is here, or nowhere.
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
