//! A listener: an actor that accepts connections on one socket and hands them to the arbiters.
//!
//! It owns the accept loop and the round-robin choice of arbiter. It handles [`Stop`] and sends no
//! messages; it starts an actor for each SMTP connection, and a task for each HTTP connection.

mod entrance;

use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener as StdListener, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use actix::{
    Actor, ActorContext, AsyncContext, Context, Handler, Message, SpawnHandle, WrapFuture,
};
use actix_rt::ArbiterHandle;
use arc_swap::ArcSwap;
use convoy_config::settings::Config;
use socket2::{Domain, Protocol, SockRef, Socket, Type};
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tracing::warn;

use self::entrance::Entrance;
use super::connection;
use crate::accepted::{AcceptedConnection, ListenerProtocol, ListenerState};
use crate::context::IngressContext;
use crate::http;

/// The listen backlog: connections that the kernel queues until they are accepted.
const BACKLOG: i32 = 1024;
/// Pause after a failed accept, for example when file descriptors run out.
pub(crate) const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// With `await-slot`, the number of clients that wait for a slot. Further ones stay in the backlog.
const MAX_AWAITING: usize = 64;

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

/// Like [`bind`], for an address that overlaps those of listeners which are about to be closed.
/// The port thus stays open, and they remain if the reload fails.
pub(crate) fn bind_beside(
    address: SocketAddr,
    leaving: &[&StdListener],
) -> io::Result<StdListener> {
    let share = |shares| leaving.iter().try_for_each(|it| SockRef::from(it).set_reuse_port(shares));
    let socket = new_socket(address)?;
    socket.set_reuse_port(true)?;
    share(true)?;
    let bound = listen(socket, address);
    share(false)?;
    SockRef::from(bound.as_ref().map_err(io::Error::kind)?).set_reuse_port(false)?;
    bound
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
        let entrance =
            Entrance { state: Arc::clone(&self.state), shared: Arc::clone(&self.shared) };
        let awaiting = Arc::new(Semaphore::new(MAX_AWAITING));
        let acceptor =
            Acceptor { socket, entrance, awaiting, arbiters: Arc::clone(&self.arbiters) };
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
    entrance: Entrance,
    awaiting: Arc<Semaphore>,
    arbiters: Arc<[ArbiterHandle]>,
}

impl Acceptor {
    async fn run(self) {
        self.entrance.shared.hold_ended().await;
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

    /// Admits a connection in a task of its own, so that a client that waits delays no other.
    async fn dispatch(&self, stream: std::net::TcpStream, peer: SocketAddr, turn: usize) {
        let awaits_slot = self.entrance.state.load().settings.awaits_slot;
        let awaiting =
            if awaits_slot { Arc::clone(&self.awaiting).acquire_owned().await.ok() } else { None };
        let Some(descriptor) = self.entrance.check(&stream, peer) else { return };
        let (entrance, arbiter) = (self.entrance.clone(), self.arbiters[turn].clone());
        actix_rt::spawn(async move {
            let accepted = entrance.admit(stream, peer, descriptor).await;
            drop(awaiting);
            if let Some(accepted) = accepted {
                serve_on(&arbiter, entrance.shared, accepted);
            }
        });
    }
}

fn serve_on(arbiter: &ArbiterHandle, shared: Arc<IngressContext>, accepted: AcceptedConnection) {
    let serve = move || match accepted.listener.protocol {
        ListenerProtocol::Smtp => connection::start(shared, accepted),
        ListenerProtocol::Http => drop(actix_rt::spawn(http::serve(shared, accepted))),
    };
    if !arbiter.spawn_fn(serve) {
        warn!("a connection thread has exited, dropped a connection");
    }
}
