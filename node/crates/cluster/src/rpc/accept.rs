//! The cluster listener: accepts TLS connections from nodes, operators and nodes that want to join.
//!
//! A client without a currently valid certificate of this cluster is rejected during or immediately
//! after the handshake, and logged. A removed node gets a short-lived connection on which every
//! call fails with a message that says so. An established connection is closed when its node is
//! removed, or when its operator's certificate expires or is revoked.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use convoy_base::clock::{Timestamp, monotonic};
use convoy_base::counters;
use convoy_base::descriptors::{self, Consumer, Lease};
use convoy_base::fair_share::{GRACE, Party, Slots};
use convoy_base::id::{NodeId, Peer};
use convoy_base::serial::{Mutex, Part, Scope};
use convoy_state::meta::model::Cluster;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use rustls::server::Acceptor;
use rustls_pki_types::CertificateDer;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::server::Connected;
use tracing::warn;

use super::dial::{Socket, buffered};
use super::rejection_log::{self, RejectionLog};
use super::transport::count_sent;
use crate::pki::credentials::{Credentials, JOIN_PROTOCOL, LoadedCredentials};
use crate::pki::subject::{self, Subject, Validity};

/// Timeout for the TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of concurrent handshakes. The address that has most gives way to another.
const MAX_HANDSHAKES: u64 = 128;
/// Maximum number of concurrent connections from non-members: joining or removed nodes.
const MAX_NON_MEMBERS: usize = 16;
/// Maximum lifetime of a non-member's connection, which only needs to make one call.
const NON_MEMBER_LIFETIME: Duration = Duration::from_secs(60);
/// Number of accepted connections that may wait for the gRPC server.
const ACCEPT_QUEUE: usize = 16;
/// Delay after an `accept` error, such as running out of file descriptors.
const ACCEPT_ERROR_DELAY: Duration = Duration::from_millis(100);

/// The identity of the caller, which services read from the request's extensions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Caller {
    /// A node or operator authenticated by a certificate.
    Known(Peer),
    /// An unauthenticated node that wants to join.
    Stranger(SocketAddr),
    /// A node that has been removed from the cluster. It only receives an error that says so.
    Removed(NodeId),
}

/// An accepted connection and the identity of its caller.
pub struct Connection {
    stream: TlsStream<Socket>,
    caller: Caller,
    /// Resolves when the connection must be closed.
    must_close: BoxFuture<'static, ()>,
    _permit: Option<tokio::sync::OwnedSemaphorePermit>,
    /// The file descriptor lease. `None` for a member, because connections between nodes use the
    /// process's reserved descriptors.
    _lease: Option<Lease>,
}

impl Connection {
    const fn is_of_a_node(&self) -> bool {
        matches!(self.caller, Caller::Known(Peer::Node(_)))
    }
}

impl Connected for Connection {
    type ConnectInfo = Caller;

    fn connect_info(&self) -> Caller {
        self.caller.clone()
    }
}

/// The reason for rejecting a connection.
#[derive(Debug, thiserror::Error)]
enum Rejection {
    #[error("this node belongs to no cluster")]
    NoCluster,
    #[error("the TLS handshake timed out")]
    HandshakeTimeout,
    #[error("too many TLS handshakes are in progress")]
    TooManyHandshakes,
    #[error("{0}")]
    Handshake(#[from] io::Error),
    #[error(transparent)]
    NoSubject(#[from] subject::NoSubject),
    #[error("the certificate belongs to cluster {0}")]
    OtherCluster(String),
    #[error("{0} is no longer a member")]
    Removed(NodeId),
    #[error("the credentials of {0} were revoked")]
    Revoked(Peer),
    #[error("too many connections from joining or removed nodes")]
    TooManyNonMembers,
    #[error("this node has no file descriptor to spare")]
    NoDescriptor,
}

/// Accepts connections until the returned stream is dropped.
#[must_use]
pub fn accept(
    listener: TcpListener,
    credentials: Arc<Credentials>,
    cluster: watch::Receiver<Arc<Cluster>>,
) -> ReceiverStream<io::Result<Connection>> {
    let (ready, accepted) = mpsc::channel(ACCEPT_QUEUE);
    let acceptor = Arc::new(ClusterAcceptor {
        credentials,
        cluster,
        handshakes: Slots::new(MAX_HANDSHAKES),
        non_members: Arc::new(Semaphore::new(MAX_NON_MEMBERS)),
        rejections: Mutex::default(),
    });
    tokio::spawn(run(listener, acceptor, ready));
    ReceiverStream::new(accepted)
}

async fn run(
    listener: TcpListener,
    acceptor: Arc<ClusterAcceptor>,
    ready: mpsc::Sender<io::Result<Connection>>,
) {
    let mut summary_tick = tokio::time::interval(rejection_log::PERIOD);
    summary_tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        let next = async {
            let lease = descriptors::lease(Consumer::Handshake).await;
            (lease, listener.accept().await)
        };
        let (lease, accepted) = tokio::select! {
            () = ready.closed() => return,
            _ = summary_tick.tick() => {
                let lines = acceptor.rejections.lock().summarize(monotonic());
                lines.iter().for_each(|line| warn!("{line}"));
                continue;
            }
            next = next => next,
        };
        let (tcp, from) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                warn!("cannot accept a connection on the cluster listener: {error}");
                tokio::time::sleep(ACCEPT_ERROR_DELAY).await;
                continue;
            }
        };
        let (acceptor, ready) = (Arc::clone(&acceptor), ready.clone());
        tokio::spawn(async move {
            let _lease = lease;
            match acceptor.admit_in_turn(tcp, from).await {
                // Sending fails only if the server has stopped.
                Ok(connection) => drop(ready.send(Ok(connection)).await),
                Err(refused) => acceptor.log_rejection(from, &refused),
            }
        });
    }
}

struct ClusterAcceptor {
    credentials: Arc<Credentials>,
    cluster: watch::Receiver<Arc<Cluster>>,
    handshakes: Slots,
    non_members: Arc<Semaphore>,
    rejections: Mutex<RejectionLog>,
}

impl ClusterAcceptor {
    fn log_rejection(&self, from: SocketAddr, why: &Rejection) {
        let line = self.rejections.lock().record(from.ip(), &why.to_string(), monotonic());
        if let Some(line) = line {
            warn!("{line}");
        }
    }

    async fn admit_in_turn(
        &self,
        tcp: TcpStream,
        from: SocketAddr,
    ) -> Result<Connection, Rejection> {
        let newcomer = self.handshakes.arrive(Party::address(from.ip()));
        let slot = newcomer.slot_in_time().await.ok_or(Rejection::TooManyHandshakes)?;
        tokio::select! {
            biased;
            admitted = self.admit(tcp, from) => admitted,
            () = slot.overdue(GRACE) => Err(Rejection::TooManyHandshakes),
        }
    }

    async fn admit(&self, tcp: TcpStream, from: SocketAddr) -> Result<Connection, Rejection> {
        let loaded = self.credentials.loaded().ok_or(Rejection::NoCluster)?;
        let handshake = tokio::time::timeout(HANDSHAKE_TIMEOUT, tls_handshake(tcp, &loaded));
        let (stream, joins) = handshake.await.map_err(|_| Rejection::HandshakeTimeout)??;
        if joins {
            return self.serve_briefly(stream, Caller::Stranger(from));
        }
        let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let certificate = certificate.ok_or(subject::NoSubject)?;
        match self.identify(certificate, &loaded) {
            Ok((peer, must_close)) => {
                let _lease = match peer {
                    Peer::Node(_) => None,
                    Peer::Operator { .. } => Some(lease(Consumer::Admin)?),
                };
                Ok(Connection {
                    stream,
                    caller: Caller::Known(peer),
                    must_close,
                    _permit: None,
                    _lease,
                })
            }
            Err(Rejection::Removed(node)) => {
                // Serve the node so that it learns of its removal. Otherwise it, and its operator,
                // would assume that the cluster is down.
                self.log_rejection(from, &Rejection::Removed(node));
                self.serve_briefly(stream, Caller::Removed(node))
            }
            Err(refused) => Err(refused),
        }
    }

    /// Creates a short-lived connection for a non-member.
    fn serve_briefly(
        &self,
        stream: TlsStream<Socket>,
        caller: Caller,
    ) -> Result<Connection, Rejection> {
        let permit = Arc::clone(&self.non_members).try_acquire_owned();
        let permit = permit.map_err(|_| Rejection::TooManyNonMembers)?;
        let must_close = tokio::time::sleep(NON_MEMBER_LIFETIME).boxed();
        let _lease = Some(lease(Consumer::Joining)?);
        Ok(Connection { stream, caller, must_close, _permit: Some(permit), _lease })
    }

    /// Identifies the holder of a certificate that has already been verified against the CA. Also
    /// returns a future that resolves when the connection must be closed.
    fn identify(
        &self,
        certificate: &CertificateDer<'_>,
        loaded: &LoadedCredentials,
    ) -> Result<(Peer, BoxFuture<'static, ()>), Rejection> {
        let subject = Subject::of(certificate)?;
        if subject.cluster != loaded.card.cluster {
            return Err(Rejection::OtherCluster(subject.cluster));
        }
        let must_close = match &subject.peer {
            Peer::Node(node) => {
                let node = *node;
                if is_removed(&self.cluster.borrow(), node) {
                    return Err(Rejection::Removed(node));
                }
                let mut cluster = self.cluster.clone();
                async move {
                    // If the sender was dropped, the node is stopping and the server closes the
                    // connections itself.
                    if cluster.wait_for(|known| is_removed(known, node)).await.is_err() {
                        std::future::pending::<()>().await;
                    }
                    warn!("closing the cluster connection of {node}: it is no longer a member");
                }
                .boxed()
            }
            Peer::Operator { .. } => {
                let validity = Validity::of(certificate).ok_or(subject::NoSubject)?;
                let serial = subject::serial_of(certificate).ok_or(subject::NoSubject)?;
                if self.cluster.borrow().is_revoked(&serial) {
                    return Err(Rejection::Revoked(subject.peer));
                }
                let (mut cluster, operator) = (self.cluster.clone(), subject.peer.clone());
                let revoked = async move {
                    if cluster.wait_for(|known| known.is_revoked(&serial)).await.is_err() {
                        std::future::pending::<()>().await;
                    }
                    warn!(
                        "closing the cluster connection of {operator}: its credentials were revoked"
                    );
                };
                let expired = tokio::time::sleep(validity.until.since(Timestamp::now()));
                async move {
                    tokio::select! {
                        () = revoked => {}
                        () = expired => {}
                    }
                }
                .boxed()
            }
        };
        Ok((subject.peer, must_close))
    }
}

fn lease(consumer: Consumer) -> Result<Lease, Rejection> {
    descriptors::try_lease(consumer).ok_or(Rejection::NoDescriptor)
}

/// Whether a node has been removed. Node IDs are assigned in sequence and never reused, so an ID
/// beyond those known here belongs to a node that other members have just admitted.
fn is_removed(cluster: &Cluster, node: NodeId) -> bool {
    node.0 < cluster.next_node && !cluster.members.contains_key(&node)
}

/// Performs the TLS handshake. The returned flag is true if the client wants to join.
async fn tls_handshake(
    tcp: TcpStream,
    loaded: &LoadedCredentials,
) -> io::Result<(TlsStream<Socket>, bool)> {
    tcp.set_nodelay(true)?;
    let start = LazyConfigAcceptor::new(Acceptor::default(), buffered(tcp)).await?;
    let joins = start
        .client_hello()
        .alpn()
        .is_some_and(|mut offered| offered.any(|protocol| protocol == JOIN_PROTOCOL));
    let config = if joins { &loaded.joining } else { &loaded.server };
    Ok((start.into_stream(Arc::clone(config)).await?, joins))
}

/// One task encrypts and transfers all that a connection carries.
const PART: Part = Part::task("connection from a node", Scope::Peer).frequent();

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let _step = PART.step();
        if self.must_close.poll_unpin(cx).is_ready() {
            self.must_close = std::future::ready(()).boxed();
            let error = io::Error::new(
                io::ErrorKind::ConnectionAborted,
                "the connection is no longer authorised",
            );
            return Poll::Ready(Err(error));
        }
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(cx, buffer);
        if self.is_of_a_node() {
            counters::PEER_BYTES_RECEIVED.add(buffer.filled().len() - before);
        }
        read
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let _step = PART.step();
        let written = Pin::new(&mut self.stream).poll_write(cx, bytes);
        if self.is_of_a_node() { count_sent(written) } else { written }
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let _step = PART.step();
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, slices);
        if self.is_of_a_node() { count_sent(written) } else { written }
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
