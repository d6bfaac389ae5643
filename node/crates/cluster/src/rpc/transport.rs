//! The cluster transport: connections to the other nodes.
//!
//! Each node has two connections to every other node: one for control messages, log entries and
//! commands, and one for bulk data, so that a snapshot cannot delay a heartbeat. Connections are
//! made on demand and remade when they break. A broken connection is the first sign that a node has
//! failed, because the operating system closes a dead process's sockets immediately.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use convoy_base::counters;
use convoy_base::id::NodeId;
use convoy_base::serial::{Mutex, Part, Scope};
use convoy_state::api::{DEFAULT_ELECTION_TIMEOUT, Peers};
use futures_util::future::BoxFuture;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::{Channel, Endpoint, Uri};
use tracing::{info, warn};

/// Timeout for establishing a connection until the node has the shared configuration. A new member
/// fetches that over links whose round-trip time it does not know.
const FIRST_CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Interval and timeout of HTTP/2 keep-alive pings.
pub(crate) const KEEPALIVE: Duration = Duration::from_secs(2);
/// HTTP/2 flow control windows, per call and per connection.
const STREAM_WINDOW: u32 = 4 << 20;
const CONNECTION_WINDOW: u32 = 16 << 20;

/// A byte stream between two nodes.
pub trait Io: AsyncRead + AsyncWrite + Send + Unpin + 'static {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Io for T {}

/// Makes connections to other nodes.
pub trait Dial: Send + Sync + 'static {
    /// Connects to `HOST:PORT`. Fails if the server there is not `node`.
    fn dial(&self, node: NodeId, address: String) -> BoxFuture<'static, io::Result<Box<dyn Io>>>;
}

/// The nodes whose control connection has broken and has not been re-established.
type Lost = Arc<Mutex<HashSet<NodeId>>>;

/// The configured election timeout, which is also the timeout for establishing a connection. It is
/// unset until the configuration is applied.
type ElectionTimeout = Arc<Mutex<Option<Duration>>>;

/// Connections to all nodes.
pub struct Transport {
    dial: Arc<dyn Dial>,
    known: Mutex<Known>,
    lost: Lost,
    election_timeout: ElectionTimeout,
}

#[derive(Default)]
struct Known {
    addresses: BTreeMap<NodeId, String>,
    channels: HashMap<(NodeId, Purpose), Connection>,
}

struct Connection {
    channel: Channel,
    /// The channel reports its node as lost only while this is kept. A channel that has been
    /// replaced closes when its last call ends, which says nothing about the node.
    _reports: Option<Arc<Lost>>,
}

/// What a connection is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Purpose {
    Control,
    Bulk,
}

impl Transport {
    /// Creates a transport that knows no node addresses yet.
    #[must_use]
    pub fn new(dial: Arc<dyn Dial>) -> Arc<Self> {
        Arc::new(Self {
            dial,
            known: Mutex::default(),
            lost: Lost::default(),
            election_timeout: ElectionTimeout::default(),
        })
    }

    fn get(&self, node: NodeId, purpose: Purpose) -> Result<Channel, String> {
        let mut known = self.known.lock();
        let Some(address) = known.addresses.get(&node).cloned() else {
            return Err(format!("{node} is not known"));
        };
        let connection = known.channels.entry((node, purpose)).or_insert_with(|| {
            // Track only the control connection: the bulk connection may not be remade for days.
            let reports = (purpose == Purpose::Control).then(|| Arc::new(Arc::clone(&self.lost)));
            let lost = reports.as_ref().map(Arc::downgrade).unwrap_or_default();
            let timeout = Arc::clone(&self.election_timeout);
            let channel = connect_lazily(Arc::clone(&self.dial), node, address, lost, timeout);
            Connection { channel, _reports: reports }
        });
        Ok(connection.channel.clone())
    }
}

impl Peers for Transport {
    fn channel(&self, node: NodeId) -> Result<Channel, String> {
        self.get(node, Purpose::Control)
    }

    fn bulk(&self, node: NodeId) -> Result<Channel, String> {
        self.get(node, Purpose::Bulk)
    }

    fn learn(&self, addresses: &BTreeMap<NodeId, String>) {
        if addresses.is_empty() {
            // A new member has not received the cluster's member list yet, so keep the addresses
            // that it was given when it joined.
            return;
        }
        let mut known = self.known.lock();
        let Known { addresses: old, channels } = &mut *known;
        channels.retain(|(node, _), _| old.get(node) == addresses.get(node));
        old.clone_from(addresses);
    }

    fn known(&self) -> Vec<NodeId> {
        self.known.lock().addresses.keys().copied().collect()
    }

    fn renew(&self, node: NodeId) {
        self.known.lock().channels.retain(|(of, _), _| *of != node);
    }

    fn is_lost(&self, node: NodeId) -> bool {
        self.lost.lock().contains(&node)
    }

    fn election_timeout(&self) -> Duration {
        self.election_timeout.lock().unwrap_or(DEFAULT_ELECTION_TIMEOUT)
    }

    fn set_election_timeout(&self, timeout: Duration) {
        *self.election_timeout.lock() = Some(timeout);
    }
}

/// A connection wrapper that adds the node to `lost`, if it is alive, when the other side closes
/// the connection.
struct MonitoredIo {
    io: Box<dyn Io>,
    node: NodeId,
    lost: Weak<Lost>,
}

/// One task encrypts and transfers all that a connection carries.
const PART: Part = Part::task("connection to a node", Scope::Peer).frequent();

impl AsyncRead for MonitoredIo {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let _step = PART.step();
        let before = buffer.filled().len();
        let read = Pin::new(&mut *self.io).poll_read(cx, buffer);
        counters::PEER_BYTES_RECEIVED.add(buffer.filled().len() - before);
        let ended = match &read {
            Poll::Pending => false,
            Poll::Ready(Ok(())) => buffer.filled().len() == before && buffer.remaining() > 0,
            Poll::Ready(Err(_)) => true,
        };
        if ended && self.lost.upgrade().is_some_and(|lost| lost.lock().insert(self.node)) {
            warn!("lost the connection to {}: it has stopped or is unreachable", self.node);
        }
        read
    }
}

/// Adds the result of a write to the bytes that were sent to other nodes.
pub(super) fn count_sent(written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
    if let Poll::Ready(Ok(bytes)) = written {
        counters::PEER_BYTES_SENT.add(bytes);
    }
    written
}

impl AsyncWrite for MonitoredIo {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let _step = PART.step();
        count_sent(Pin::new(&mut *self.io).poll_write(cx, bytes))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let _step = PART.step();
        count_sent(Pin::new(&mut *self.io).poll_write_vectored(cx, slices))
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.io).poll_shutdown(cx)
    }
}

fn connect_lazily(
    dial: Arc<dyn Dial>,
    node: NodeId,
    address: String,
    lost: Weak<Lost>,
    timeout: ElectionTimeout,
) -> Channel {
    // The connector ignores the URI, which only exists because HTTP/2 requires one, and dials
    // `address`.
    let connector = tower::service_fn(move |_: Uri| {
        let (dialing, lost) = (dial.dial(node, address.clone()), lost.clone());
        let timeout = timeout.lock().unwrap_or(FIRST_CONNECT_TIMEOUT);
        async move {
            // Apply the timeout here and not on the endpoint, so that callers can tell that the
            // node never received the call.
            let io = tokio::time::timeout(timeout, dialing)
                .await
                .map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "it does not answer"))??;
            if lost.upgrade().is_some_and(|lost| lost.lock().remove(&node)) {
                info!("reconnected to {node}");
            }
            Ok::<_, io::Error>(TokioIo::new(MonitoredIo { io, node, lost }))
        }
    });
    Endpoint::from_static("http://node.convoy.internal")
        .http2_keep_alive_interval(KEEPALIVE)
        .keep_alive_timeout(KEEPALIVE)
        .keep_alive_while_idle(true)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .connect_with_connector_lazy(connector)
}

#[cfg(test)]
mod tests {
    use convoy_proto::peer::LeadersRequest;
    use convoy_proto::peer::peer_client::PeerClient;
    use convoy_store::raft::network::is_connect_error;
    use tokio::io::AsyncReadExt as _;

    use super::*;

    /// Simulates a node that closes each connection as soon as it receives data.
    struct ClosingDial;

    impl Dial for ClosingDial {
        fn dial(&self, _: NodeId, _: String) -> BoxFuture<'static, io::Result<Box<dyn Io>>> {
            let (near, mut far) = tokio::io::duplex(1 << 10);
            tokio::spawn(async move { far.read_u8().await });
            Box::pin(async move { Ok(Box::new(near) as Box<dyn Io>) })
        }
    }

    /// Simulates a machine that is powered off.
    struct HangingDial;

    impl Dial for HangingDial {
        fn dial(&self, _: NodeId, _: String) -> BoxFuture<'static, io::Result<Box<dyn Io>>> {
            Box::pin(std::future::pending())
        }
    }

    /// Simulates a machine on which no node is running.
    struct RefusingDial;

    impl Dial for RefusingDial {
        fn dial(&self, _: NodeId, _: String) -> BoxFuture<'static, io::Result<Box<dyn Io>>> {
            Box::pin(std::future::ready(Err(io::ErrorKind::ConnectionRefused.into())))
        }
    }

    #[tokio::test]
    async fn call_counts_as_not_received_only_if_connecting_failed() {
        let node = NodeId(2);
        let dials: [(Arc<dyn Dial>, bool); 3] = [
            (Arc::new(HangingDial), true),
            (Arc::new(RefusingDial), true),
            (Arc::new(ClosingDial), false),
        ];
        for (dial, expected) in dials {
            let transport = Transport::new(dial);
            transport.set_election_timeout(DEFAULT_ELECTION_TIMEOUT);
            transport.learn(&[(node, "there:1".to_owned())].into());
            let mut client = PeerClient::new(transport.channel(node).unwrap());
            let failed = client.leaders(LeadersRequest::default()).await.unwrap_err();
            assert_eq!(is_connect_error(&failed), expected, "{failed}");
        }
    }

    #[tokio::test]
    async fn the_end_of_a_replaced_connection_does_not_mean_that_the_node_is_lost() {
        let (transport, node) = (Transport::new(Arc::new(ClosingDial)), NodeId(2));
        transport.learn(&[(node, "there:1".to_owned())].into());
        let mut client = PeerClient::new(transport.channel(node).unwrap());
        transport.renew(node);
        assert!(client.leaders(LeadersRequest::default()).await.is_err());
        assert!(!transport.is_lost(node));
    }

    #[tokio::test]
    async fn only_the_control_connection_detects_a_lost_node() {
        let (transport, node) = (Transport::new(Arc::new(ClosingDial)), NodeId(2));
        transport.learn(&[(node, "there:1".to_owned())].into());
        for (channel, expected) in [(transport.bulk(node), false), (transport.channel(node), true)]
        {
            let mut client = PeerClient::new(channel.unwrap());
            assert!(client.leaders(LeadersRequest::default()).await.is_err());
            assert_eq!(transport.is_lost(node), expected);
        }
    }
}
