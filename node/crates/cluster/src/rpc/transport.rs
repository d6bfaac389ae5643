//! Connections to the other nodes of the cluster.
//!
//! Every node has two connections to every other one: one for control, log entries and commands,
//! and one for what is long, so that a snapshot does not hold up a heartbeat. Connections are made
//! when they are needed and made again when they break. One that breaks is the first sign that a
//! node has died: the system closes what a process leaves behind at once.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use convoy_base::id::NodeId;
use convoy_state::api::Peers;
use futures_util::future::BoxFuture;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::{Channel, Endpoint, Uri};
use tracing::{info, warn};

/// A connection that takes longer to make has failed.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// A node that does not answer a ping is gone.
const KEEPALIVE: Duration = Duration::from_secs(2);
/// Bytes that one call, and that all calls of a connection, may have on their way.
const STREAM_WINDOW: u32 = 4 << 20;
const CONNECTION_WINDOW: u32 = 16 << 20;

/// A byte stream between two nodes.
pub trait Io: AsyncRead + AsyncWrite + Send + Unpin + 'static {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Io for T {}

/// Makes connections to other nodes.
pub trait Dial: Send + Sync + 'static {
    /// Connects to `HOST:PORT`, where `node` is expected: anybody else is an error.
    fn dial(&self, node: NodeId, address: String) -> BoxFuture<'static, io::Result<Box<dyn Io>>>;
}

/// Nodes to which the connection for control has broken, and none was made since.
type Lost = Arc<Mutex<HashSet<NodeId>>>;

/// Connections to all nodes.
pub struct Transport {
    dial: Arc<dyn Dial>,
    known: Mutex<Known>,
    lost: Lost,
}

#[derive(Default)]
struct Known {
    addresses: BTreeMap<NodeId, String>,
    channels: HashMap<(NodeId, Purpose), Channel>,
}

/// What a connection is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Purpose {
    Control,
    Bulk,
}

impl Transport {
    /// Knows nobody yet.
    #[must_use]
    pub fn new(dial: Arc<dyn Dial>) -> Arc<Self> {
        Arc::new(Self { dial, known: Mutex::default(), lost: Lost::default() })
    }

    fn get(&self, node: NodeId, purpose: Purpose) -> Result<Channel, String> {
        let mut known = self.known.lock();
        let Some(address) = known.addresses.get(&node).cloned() else {
            return Err(format!("{node} is not known"));
        };
        let channel = known.channels.entry((node, purpose)).or_insert_with(|| {
            // The other one may not be made again for days.
            let lost = (purpose == Purpose::Control).then(|| Arc::clone(&self.lost));
            connect_lazily(Arc::clone(&self.dial), node, address, lost)
        });
        Ok(channel.clone())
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
            // A new member goes on with those that it was told of when it joined.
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
}

/// A connection that tells when the other side ends it, if somebody wants to know.
struct Noted {
    io: Box<dyn Io>,
    node: NodeId,
    lost: Option<Lost>,
}

impl AsyncRead for Noted {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = Pin::new(&mut *self.io).poll_read(cx, buffer);
        let ended = match &read {
            Poll::Pending => false,
            Poll::Ready(Ok(())) => buffer.filled().len() == before && buffer.remaining() > 0,
            Poll::Ready(Err(_)) => true,
        };
        if ended && self.lost.as_ref().is_some_and(|lost| lost.lock().insert(self.node)) {
            warn!("{} does not answer any more: it has stopped, or is cut off", self.node);
        }
        read
    }
}

impl AsyncWrite for Noted {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.io).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.io).poll_write_vectored(cx, slices)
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
    lost: Option<Lost>,
) -> Channel {
    // The address is the dialer's; the URI is only what HTTP/2 wants to see.
    let connector = tower::service_fn(move |_: Uri| {
        let (dialing, lost) = (dial.dial(node, address.clone()), lost.clone());
        async move {
            // Were it the endpoint's limit, nobody could tell that the node has heard of no call.
            let io = tokio::time::timeout(CONNECT_TIMEOUT, dialing)
                .await
                .map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "it does not answer"))??;
            if lost.as_ref().is_some_and(|lost| lost.lock().remove(&node)) {
                info!("{node} answers again");
            }
            Ok::<_, io::Error>(TokioIo::new(Noted { io, node, lost }))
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
    use convoy_store::raft::network::is_unheard;
    use tokio::io::AsyncReadExt as _;

    use super::*;

    /// A node that ends each connection when it hears something.
    struct Ending;

    impl Dial for Ending {
        fn dial(&self, _: NodeId, _: String) -> BoxFuture<'static, io::Result<Box<dyn Io>>> {
            let (near, mut far) = tokio::io::duplex(1 << 10);
            tokio::spawn(async move { far.read_u8().await });
            Box::pin(async move { Ok(Box::new(near) as Box<dyn Io>) })
        }
    }

    /// A machine that is switched off.
    struct Silent;

    impl Dial for Silent {
        fn dial(&self, _: NodeId, _: String) -> BoxFuture<'static, io::Result<Box<dyn Io>>> {
            Box::pin(std::future::pending())
        }
    }

    /// One on which no node runs.
    struct Refusing;

    impl Dial for Refusing {
        fn dial(&self, _: NodeId, _: String) -> BoxFuture<'static, io::Result<Box<dyn Io>>> {
            Box::pin(std::future::ready(Err(io::ErrorKind::ConnectionRefused.into())))
        }
    }

    #[tokio::test]
    async fn only_who_is_connected_to_may_have_heard_of_a_call() {
        let node = NodeId(2);
        let dials: [(Arc<dyn Dial>, bool); 3] =
            [(Arc::new(Silent), true), (Arc::new(Refusing), true), (Arc::new(Ending), false)];
        for (dial, expected) in dials {
            let transport = Transport::new(dial);
            transport.learn(&[(node, "there:1".to_owned())].into());
            let mut client = PeerClient::new(transport.channel(node).unwrap());
            let failed = client.leaders(LeadersRequest::default()).await.unwrap_err();
            assert_eq!(is_unheard(&failed), expected, "{failed}");
        }
    }

    #[tokio::test]
    async fn only_the_connection_for_control_tells_of_a_death() {
        let (transport, node) = (Transport::new(Arc::new(Ending)), NodeId(2));
        transport.learn(&[(node, "there:1".to_owned())].into());
        for (channel, expected) in [(transport.bulk(node), false), (transport.channel(node), true)]
        {
            let mut client = PeerClient::new(channel.unwrap());
            assert!(client.leaders(LeadersRequest::default()).await.is_err());
            assert_eq!(transport.is_lost(node), expected);
        }
    }
}
