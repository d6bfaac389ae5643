//! A listener: an actor that accepts connections on one socket and hands them to the arbiters.
//!
//! It owns the accept loop and the round-robin choice of arbiter. It handles [`Stop`] and sends no
//! messages; each connection runs as its own task.

use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener as StdListener, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use actix::{
    Actor, ActorContext, AsyncContext, Context, Handler, Message, SpawnHandle, WrapFuture,
};
use actix_rt::ArbiterHandle;
use arc_swap::ArcSwap;
use convoy_base::descriptors::{self, Consumer};
use convoy_config::settings::{Config, SmtpListener};
use convoy_smtp::reply::Reply;
use convoy_tls::acceptor::ListenerTlsConfig;
use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::TcpListener;
use tracing::{info, warn};

use super::connection::{self, AcceptedConnection};
use crate::admission::ConnectionPermit;
use crate::context::IngressContext;
use crate::http;

/// The listen backlog: connections that the kernel queues until they are accepted.
const BACKLOG: i32 = 1024;
/// The reply text when no connection slot is free.
pub(crate) const TOO_MANY_CONNECTIONS: &str = "too many connections, try again later";
/// Pause after a failed accept, for example when file descriptors run out.
pub(crate) const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// How often to check for a free connection slot while a client is waiting.
pub(crate) const SLOT_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The protocol that a listener serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ListenerProtocol {
    Smtp,
    /// HTTP, always over implicit TLS.
    Http,
}

impl ListenerProtocol {
    /// The protocol's label in certificate listings.
    pub(crate) const fn label(self) -> &'static str {
        match self {
            Self::Smtp => "smtp",
            Self::Http => "api",
        }
    }
}

/// A listener's configuration. A reload replaces it as a whole, and open connections switch to it
/// between messages.
pub(crate) struct ListenerState {
    /// The protocol that the listener serves.
    pub(crate) protocol: ListenerProtocol,
    pub(crate) settings: SmtpListener,
    pub(crate) tls: Option<Arc<ListenerTlsConfig>>,
}

/// Opens a listening socket. IPv6 sockets are IPv6-only, so that `0.0.0.0` and `[::]` can both be
/// configured with the same port.
pub fn bind(address: SocketAddr) -> io::Result<StdListener> {
    listen(new_socket(address)?, address)
}

/// Like [`bind`], but the address need not be on this machine yet if it is a floating address, or
/// may turn out to be one because the node still lacks the shared configuration.
pub fn bind_floating(
    address: SocketAddr,
    config: &Config,
    has_shared_config: bool,
) -> io::Result<StdListener> {
    let may_float = config.floating.group_of(address.ip()).is_some()
        || (!has_shared_config && config.server.cluster_listener.is_some());
    match bind(address) {
        Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable && may_float => {
            let socket = new_socket(address)?;
            match address {
                SocketAddr::V4(_) => socket.set_freebind_v4(true)?,
                SocketAddr::V6(_) => socket.set_freebind_v6(true)?,
            }
            listen(socket, address)
        }
        bound => bound,
    }
}

/// Whether `address` is not a floating address and cannot be bound on this machine.
#[must_use]
pub fn is_foreign(address: IpAddr, config: &Config) -> bool {
    config.floating.group_of(address).is_none()
        && UdpSocket::bind((address, 0))
            .is_err_and(|error| error.kind() == io::ErrorKind::AddrNotAvailable)
}

fn new_socket(address: SocketAddr) -> io::Result<Socket> {
    Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))
}

fn listen(socket: Socket, address: SocketAddr) -> io::Result<StdListener> {
    if address.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

/// The listener actor. It shares the socket with its creator, so it can be restarted from the same
/// arguments.
pub(crate) struct Listener {
    socket: Arc<StdListener>,
    state: Arc<ArcSwap<ListenerState>>,
    shared: Arc<IngressContext>,
    arbiters: Arc<[ArbiterHandle]>,
    accepting: Option<SpawnHandle>,
}

impl Listener {
    pub(crate) fn new(
        socket: Arc<StdListener>,
        state: Arc<ArcSwap<ListenerState>>,
        shared: Arc<IngressContext>,
        arbiters: Arc<[ArbiterHandle]>,
    ) -> Self {
        Self { socket, state, shared, arbiters, accepting: None }
    }
}

impl Actor for Listener {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Self::Context) {
        let socket = self.socket.try_clone().and_then(TcpListener::from_std);
        let socket = match socket {
            Ok(socket) => socket,
            Err(error) => {
                warn!("cannot use a listening socket: {error}");
                return context.stop();
            }
        };
        let acceptor = Acceptor {
            socket,
            state: Arc::clone(&self.state),
            shared: Arc::clone(&self.shared),
            arbiters: Arc::clone(&self.arbiters),
        };
        self.accepting = Some(context.spawn(acceptor.run().into_actor(self)));
    }
}

/// The message that makes a listener stop accepting connections.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct Stop;

impl Handler<Stop> for Listener {
    type Result = ();

    fn handle(&mut self, _stop: Stop, context: &mut Self::Context) {
        if let Some(accepting) = self.accepting.take() {
            context.cancel_future(accepting);
        }
        context.stop();
    }
}

/// The accept loop.
struct Acceptor {
    socket: TcpListener,
    state: Arc<ArcSwap<ListenerState>>,
    shared: Arc<IngressContext>,
    arbiters: Arc<[ArbiterHandle]>,
}

impl Acceptor {
    async fn run(self) {
        self.shared.hold_ended().await;
        for turn in (0..self.arbiters.len()).cycle() {
            match self.socket.accept().await {
                Ok((stream, peer)) => {
                    if let Ok(stream) = stream.into_std() {
                        self.dispatch(stream, peer, turn).await;
                    }
                }
                Err(error) => {
                    warn!("cannot accept a connection: {error}");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    async fn dispatch(&self, stream: std::net::TcpStream, peer: SocketAddr, turn: usize) {
        let Some((listener, permit)) = self.admit(&stream, peer).await else { return };
        let speech = listener.protocol;
        let place = Arc::clone(&self.state);
        let accepted =
            AcceptedConnection { stream, peer, listener, current_listener: place, permit };
        let shared = Arc::clone(&self.shared);
        let serve = move || {
            match speech {
                ListenerProtocol::Smtp => actix_rt::spawn(connection::serve(shared, accepted)),
                ListenerProtocol::Http => actix_rt::spawn(http::serve(shared, accepted)),
            };
        };
        if !self.arbiters[turn].spawn_fn(serve) {
            warn!("a connection thread has exited, dropped a connection");
        }
    }

    /// Acquires a connection permit and returns it with the listener's state at that moment, or
    /// `None` if the client was refused. While one client waits for a slot, no further connections
    /// are accepted.
    async fn admit(
        &self,
        stream: &std::net::TcpStream,
        peer: SocketAddr,
    ) -> Option<(Arc<ListenerState>, ConnectionPermit)> {
        loop {
            // Load the state on each attempt, because a reload may happen while the client waits.
            let listener = self.state.load_full();
            let settings = &listener.settings;
            if !self.is_allowed(settings, stream, peer) {
                return None;
            }
            let Some(descriptor) = descriptors::try_lease(Consumer::Inbound) else {
                self.shared.counters.refuse_connection();
                refuse_if_plaintext(settings, stream, TOO_MANY_CONNECTIONS);
                return None;
            };
            let permit = self
                .try_slot(settings.awaits_slot)
                .map(|permit| permit.with_descriptor(descriptor));
            if permit.is_none() && settings.awaits_slot {
                tokio::time::sleep(SLOT_POLL_INTERVAL).await;
                continue;
            }
            let permit = permit.and_then(|mut permit| {
                // Behind a proxy, the client address is not known until the PROXY header has been
                // read, so the `<source-group>` limit is checked later, by the connection.
                let is_known = settings.proxies.is_none();
                let client = peer.ip().to_canonical();
                let has_place =
                    !is_known || self.shared.admit_to_group(settings, client, &mut permit);
                has_place.then_some(permit)
            });
            if permit.is_none() {
                refuse_if_plaintext(settings, stream, TOO_MANY_CONNECTIONS);
            }
            return Some((listener, permit?));
        }
    }

    /// Whether connections from this peer are allowed now, regardless of free slots. If not, the
    /// connection is refused here.
    fn is_allowed(
        &self,
        settings: &SmtpListener,
        stream: &std::net::TcpStream,
        peer: SocketAddr,
    ) -> bool {
        if settings.proxies.as_ref().is_some_and(|proxies| !proxies.hold(peer.ip())) {
            info!("refused {peer} on {}: not a proxy-trusted-source", settings.address);
            return false;
        }
        if self.shared.is_declining() {
            refuse_if_plaintext(settings, stream, "this server takes no mail now, try another one");
            return false;
        }
        true
    }

    /// Acquires a permit if a slot is free. If the client `waits` for a slot, a failed attempt is
    /// not counted as a refused connection.
    fn try_slot(&self, waits: bool) -> Option<ConnectionPermit> {
        let total_max = self.shared.config.load().server.total_max_smtp_in;
        let is_full = || self.shared.counters.figures().connections >= u64::from(total_max);
        if waits && is_full() {
            return None;
        }
        self.shared.admission.connection(total_max)
    }
}

/// Sends the refusal on plaintext listeners only, since a client that expects TLS could not read
/// it.
fn refuse_if_plaintext(settings: &SmtpListener, stream: &std::net::TcpStream, why: &'static str) {
    if !settings.immediate_tls {
        refuse(stream, why);
    }
}

/// The `421` reply sent instead of the greeting to a refused client.
pub(crate) fn refusal(why: &'static str) -> bytes::BytesMut {
    let mut line = bytes::BytesMut::new();
    Reply::new(421, 3, 2, why).write(&mut line);
    line
}

/// Sends a `421` refusal and shuts the socket down. The line normally fits in the empty send buffer
/// of a new socket. If the write fails anyway, the client sees the connection close, which it
/// treats like a `421`.
pub(crate) fn refuse(mut stream: &std::net::TcpStream, why: &'static str) {
    let _ = io::Write::write(&mut stream, &refusal(why));
    let _ = stream.shutdown(std::net::Shutdown::Write);
}
