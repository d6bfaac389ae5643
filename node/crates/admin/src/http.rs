//! The HTTP/1.1 server of the health, ACME and management ports, with limits on connections,
//! time and size. It passes each request to the site's axum router.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use bytes::Bytes;
use convoy_base::clock::monotonic;
use convoy_base::descriptors::{self, Consumer};
use convoy_base::fair_share::{GRACE, Party, Slot, Slots, network_of};
use convoy_config::model::http_proxy::HttpProxy;
use convoy_smtp::proxy::{self, Header, ParseProgress};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{CACHE_CONTROL, CONNECTION, CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{HeaderMap, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use rustls::{ServerConfig, ServerConnection};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tower::ServiceExt as _;
use tracing::warn;

/// Maximum number of concurrent connections from known clients, and again from unknown ones.
const MAX_CONNECTIONS: u64 = 64;
/// Maximum number of known clients that wait for a slot without a time limit.
const MAX_PATIENT_CLIENTS: usize = 128;
/// Timeout for the PROXY header, which a proxy sends immediately.
const PROXY_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for receiving a request's head, which also limits how long a connection may idle.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum lifetime of a connection, even a busy one, so that its slot is freed for other clients.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(60);
/// The age from which a connection is closed after a response. A client that reuses
/// connections therefore has over 30 seconds of [`CONNECTION_TIMEOUT`] left for each request.
const REUSE_LIMIT: Duration = Duration::from_secs(10);
/// Maximum size of a request's head.
const MAX_HEAD_BYTES: usize = 16 * 1024;
/// Delay after a failed accept, for example when file descriptors have run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// The first byte of a TLS handshake. No HTTP method begins with it.
const HANDSHAKE: u8 = 0x16;

pub(crate) const PLAIN: &str = "text/plain; charset=utf-8";

/// An HTTP response with its complete body.
pub(crate) type HttpResponse = Response<Full<Bytes>>;

/// The extension of every request.
#[derive(Clone, Copy)]
pub(crate) struct Arrival {
    /// The address of the socket, which no proxy can report.
    pub(crate) socket: IpAddr,
    pub(crate) client: IpAddr,
    pub(crate) encrypted: bool,
}

/// The request handler of a listener.
pub(crate) trait Site: Send + Sync + 'static {
    /// The site's name in log messages.
    const NAME: &'static str;
    /// The file descriptor budget that its connections are charged to.
    const CONSUMER: Consumer = Consumer::Web;
    /// Maximum number of concurrent connections from one IPv4 address or IPv6 /64 network. Further
    /// ones are closed.
    const MAX_PER_CLIENT: usize = usize::MAX;
    /// Whether a connection stays open after a response.
    const KEEP_ALIVE: bool = true;

    /// Whether the client is known. Unknown clients have a separate connection limit, so that they
    /// cannot use up all slots.
    fn is_known_client(&self, _client: IpAddr) -> bool {
        true
    }

    /// The proxies that are trusted to report their clients.
    fn proxy(&self) -> HttpProxy {
        HttpProxy::default()
    }

    /// The party of the valid credential in a request's headers, if there is one.
    fn party(&self, _headers: &HeaderMap) -> Option<Party> {
        None
    }

    /// The TLS configuration for clients that begin with a handshake, if the site offers TLS.
    fn tls(&self) -> Option<Arc<ServerConfig>> {
        None
    }

    /// Called with the result of a client's TLS handshake.
    fn on_handshake(&self, _client: IpAddr, _ended: Result<&ServerConnection, &io::Error>) {}

    /// The handlers of its paths.
    fn routes(self: Arc<Self>) -> Router;
}

/// A running HTTP listener. It stops when dropped.
#[derive(Debug)]
pub(crate) struct Listener {
    address: SocketAddr,
    task: JoinHandle<()>,
}

impl Listener {
    /// Starts serving `site` on `socket`. Must be called within the multi-thread runtime.
    ///
    /// # Errors
    ///
    /// When the socket has no address.
    pub(crate) fn start<S: Site>(socket: TcpListener, site: Arc<S>) -> io::Result<Self> {
        let address = socket.local_addr()?;
        Ok(Self { address, task: tokio::spawn(accept(socket, site)) })
    }

    /// The local address of the listener.
    pub(crate) const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Stops the listener, and returns once the address can be bound again.
    pub(crate) async fn close(mut self) {
        self.task.abort();
        let _ended = (&mut self.task).await;
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Counts the connections of each client, as the clones of one `Arc` per client.
#[derive(Default)]
struct ClientCounts(HashMap<IpAddr, Arc<()>>);

impl ClientCounts {
    /// Counts a connection until the result is dropped. `None` if the client already has `max`.
    fn admit(&mut self, client: IpAddr, max: usize) -> Option<Arc<()>> {
        self.0.retain(|_, count| Arc::strong_count(count) > 1);
        let count = self.0.entry(network_of(client)).or_default();
        (Arc::strong_count(count) <= max).then(|| Arc::clone(count))
    }
}

/// The connection slots of one listener.
struct Admission {
    known: Slots,
    unknown: Slots,
    patient: Semaphore,
}

impl Admission {
    async fn slot(&self, client: IpAddr, is_known: bool) -> Option<Slot> {
        let slots = if is_known { &self.known } else { &self.unknown };
        let newcomer = slots.arrive(Party::address(client));
        let patience = if is_known { self.patient.try_acquire().ok() } else { None };
        if patience.is_some() { Some(newcomer.slot().await) } else { newcomer.slot_in_time().await }
    }
}

async fn accept<S: Site>(socket: TcpListener, site: Arc<S>) {
    let admission = Arc::new(Admission {
        known: Slots::new(MAX_CONNECTIONS),
        unknown: Slots::new(MAX_CONNECTIONS),
        patient: Semaphore::new(MAX_PATIENT_CLIENTS),
    });
    let (mut clients, router) = (ClientCounts::default(), Arc::clone(&site).routes());
    // Dropping the set aborts all connections when this task ends.
    let mut connections = JoinSet::new();
    loop {
        let (stream, peer) = match socket.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                warn!("accepting a connection to the {} failed: {error}", S::NAME);
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        while connections.try_join_next().is_some() {}
        let peer = peer.ip().to_canonical();
        let Some(counted) = clients.admit(peer, S::MAX_PER_CLIENT) else { continue };
        let descriptor = match site.is_known_client(peer) {
            true => Some(descriptors::lease(S::CONSUMER).await),
            false => descriptors::try_lease(S::CONSUMER),
        };
        let Some(descriptor) = descriptor else { continue };
        let (site, admission) = ((Arc::clone(&site), router.clone()), Arc::clone(&admission));
        connections.spawn(async move {
            admit(stream, peer, site, &admission).await;
            drop((descriptor, counted));
        });
    }
}

/// Finds the client of a connection, and serves it for as long as it has a slot.
async fn admit<S: Site>(
    mut stream: TcpStream,
    peer: IpAddr,
    (site, router): (Arc<S>, Router),
    admission: &Admission,
) {
    let proxy = site.proxy();
    let client = if proxy.has_protocol && proxy.trusted.hold(peer) {
        match timeout(PROXY_TIMEOUT, read_proxy_header(&mut stream)).await {
            Ok(Some(Header::Proxied { source, .. })) => source.ip().to_canonical(),
            Ok(Some(Header::NoAddresses)) => peer,
            Ok(None) | Err(_) => return,
        }
    } else {
        peer
    };
    let Some(slot) = admission.slot(client, site.is_known_client(client)).await else { return };
    let slot = Arc::new(slot);
    let serving = Box::pin(serve(stream, client, (site, router), Arc::clone(&slot)));
    tokio::select! {
        biased;
        // Errors and timeouts caused by a slow or non-HTTP client are not worth logging.
        _ended = timeout(CONNECTION_TIMEOUT, serving) => {}
        () = slot.overdue(GRACE) => {}
    }
}

/// Reads the PROXY header byte by byte, so that the stream is left just after it.
async fn read_proxy_header(stream: &mut TcpStream) -> Option<Header> {
    let mut reader = proxy::Reader::default();
    loop {
        let byte = stream.read_u8().await.ok()?;
        match reader.feed(&[byte]) {
            Ok(ParseProgress::Incomplete) => {}
            Ok(ParseProgress::Complete { header, .. }) => return Some(header),
            Err(error) => {
                let proxy = stream.peer_addr().ok()?;
                warn!("closed the connection from proxy {proxy}: {error}");
                return None;
            }
        }
    }
}

/// Serves one connection, with TLS if the client starts a handshake and the site has a certificate.
async fn serve<S: Site>(
    stream: TcpStream,
    client: IpAddr,
    site: (Arc<S>, Router),
    slot: Arc<Slot>,
) {
    let Ok(socket) = stream.peer_addr() else { return };
    let socket = socket.ip().to_canonical();
    let Some(config) = site.0.tls() else {
        return serve_http(stream, (socket, client, false), site, slot).await;
    };
    let mut first = [0];
    let Ok(Ok(1)) = timeout(HEAD_TIMEOUT, stream.peek(&mut first)).await else { return };
    if first != [HANDSHAKE] {
        return serve_http(stream, (socket, client, false), site, slot).await;
    }
    let handshake = TlsAcceptor::from(config).accept(stream);
    let ended = timeout(HEAD_TIMEOUT, handshake).await.unwrap_or_else(|late| Err(late.into()));
    site.0.on_handshake(client, ended.as_ref().map(|stream| stream.get_ref().1));
    if let Ok(stream) = ended {
        serve_http(stream, (socket, client, true), site, slot).await;
    }
}

async fn serve_http<S, T>(
    stream: T,
    (socket, peer, is_tls): (IpAddr, IpAddr, bool),
    (site, router): (Arc<S>, Router),
    slot: Arc<Slot>,
) where
    S: Site,
    T: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let (opened, watched) = (monotonic(), Arc::clone(&slot));
    let service = service_fn(move |mut request: Request<Incoming>| {
        let (router, slot) = (router.clone(), Arc::clone(&slot));
        let headers = request.headers();
        let values =
            |name: &'static str| headers.get_all(name).into_iter().map(HeaderValue::as_bytes);
        let (client, encrypted) = match site.proxy().client(peer, values) {
            Some(reported) => (reported.address, is_tls || reported.is_https),
            None => (peer, is_tls),
        };
        slot.assign(site.party(headers).unwrap_or_else(|| Party::address(client)));
        request.extensions_mut().insert(Arrival { socket, client, encrypted });
        async move {
            let _busy = slot.busy();
            router.oneshot(request.map(Body::new)).await.map(|mut response| {
                if monotonic().duration_since(opened) >= REUSE_LIMIT {
                    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
                }
                response
            })
        }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .keep_alive(S::KEEP_ALIVE)
        .header_read_timeout(HEAD_TIMEOUT)
        .max_buf_size(MAX_HEAD_BYTES)
        .serve_connection(TokioIo::new(stream), service);
    let mut connection = pin!(connection);
    tokio::select! {
        _ended = connection.as_mut() => return,
        () = watched.revoked() => {}
    }
    connection.as_mut().graceful_shutdown();
    let _ended = connection.await;
}

/// Builds a response that must not be cached.
pub(crate) fn reply(status: StatusCode, kind: &'static str, text: String) -> HttpResponse {
    let mut reply = Response::new(Full::new(Bytes::from(text)));
    *reply.status_mut() = status;
    let headers = reply.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    reply
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;

    use super::*;

    fn spawn(stream: tokio::io::DuplexStream, site: impl Site) {
        let slot = Arc::new(Slots::new(0).exempt(Party::Operator));
        let (local, site) = (IpAddr::from([127, 0, 0, 1]), Arc::new(site));
        let site = (Arc::clone(&site), site.routes());
        tokio::spawn(serve_http(stream, (local, local, false), site, slot));
    }

    struct OneRequest;

    impl Site for OneRequest {
        const NAME: &'static str = "one request";
        const KEEP_ALIVE: bool = false;

        fn routes(self: Arc<Self>) -> Router {
            Router::new().fallback(async || ())
        }
    }

    #[tokio::test]
    async fn without_keep_alive_the_connection_is_closed_after_the_response() {
        let (mut client, server) = tokio::io::duplex(4096);
        spawn(server, OneRequest);
        client.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
        let mut response = String::new();
        timeout(HEAD_TIMEOUT / 2, client.read_to_string(&mut response)).await.unwrap().unwrap();
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    }

    #[test]
    fn a_client_at_its_limit_leaves_room_for_others() {
        let mut clients = ClientCounts::default();
        let mut admit = |address: &str| clients.admit(address.parse().unwrap(), 2);
        let held = [admit("2001:db8::1").unwrap(), admit("2001:db8::2").unwrap()];
        assert!(admit("2001:db8::3").is_none());
        assert!(admit("2001:db8:0:1::1").is_some() && admit("192.0.2.1").is_some());
        drop(held);
        assert!(admit("2001:db8::3").is_some());
    }
}
