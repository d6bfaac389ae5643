//! Mail ingress: listeners, connections, admission control, and submission of messages to the
//! queue.
//!
//! This module owns the inbound sockets and permits. It replies `250` only after the queue confirms
//! that the message is stored. It is independent of delivery.
//!
//! Modules import each other in one direction only. From the top down:
//!
//! 1. The channels: `smtp`, whose listeners also start `http`, then `test_message`, `preview`,
//!    `unsubscribe` and `pickup`.
//! 2. What channels share: `mail_merge`, `accepted`, `tls_handshake` and `proxy_protocol`.
//! 3. `context`, the shared state and the path to the queue, and its `deps`.
//! 4. `submission`, which composes a message, then `filter`, `policy`, `admission` and `tenants`.
//! 5. `vmta`, `qualify`, `replies`, `orders` and `metrics`.

mod accepted;
mod address_watch;
mod admission;
mod context;
mod deps;
pub mod filter;
mod http;
mod mail_merge;
mod metrics;
mod orders;
mod pickup;
mod policy;
mod preview;
mod proxy_protocol;
mod qualify;
mod replies;
pub mod sink;
pub mod smtp;
mod submission;
mod syn_filter;
mod tenants;
mod test_message;
mod tls_handshake;
mod unsubscribe;
mod vmta;

use std::collections::HashMap;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use actix::{Actor, Addr};
use actix_rt::ArbiterHandle;
use arc_swap::ArcSwap;
use bytes::Bytes;
use convoy_base::clock::monotonic;
use convoy_base::id::MessageId;
use convoy_base::serial::Mutex;
use convoy_config::model::api::{API_SOURCE, ApiListener};
use convoy_config::model::http_proxy::HttpProxy;
use convoy_config::settings::{Config, ServerTls, SmtpListener};
use convoy_message::address::Address;
use convoy_proto::admin::{PreflightRequest, SendTestRequest, TestMessage};
use convoy_proto::submission::{SubmitReply, SubmitRequest};
use convoy_state::api::Inbox;
use convoy_state::dependencies::Dependencies;
use convoy_state::local_address::TrackAddress;
use convoy_state::model::Composed;
use convoy_tls::TlsError;
use convoy_tls::acceptor::acme::AcmeSlot;
use convoy_tls::acceptor::tickets::TicketSecrets;
use convoy_tls::acceptor::{self, ListenerTlsConfig};
use convoy_tls::cert::inventory::CertInfo;
use hyper::body::Body;
use tokio::sync::{oneshot, watch};
use tracing::{info, warn};

use self::accepted::{ListenerProtocol, ListenerState};
use self::admission::memory;
pub use self::admission::memory::Usage as MemoryUsage;
use self::context::{CommitTimeouts, IngressContext, Phase};
pub use self::deps::{IngressDeps, StartManagementRequest};
pub use self::http::grpc::{
    FieldCounter, GrpcBody, GrpcCaller, GrpcRefusal, MAX_GRPC_REQUEST_BYTES,
};
use self::http::grpc::{GrpcEndpoint, party_of_key};
pub use self::metrics::{Counters, IngressStats};
use self::orders::Order;
use self::policy::auth::CertificateUsers;
use self::smtp::listener::{self, Listener, Stop};
pub use self::submission::dedup::{DedupPeers, DedupStatus, DedupUpdate};
pub use self::submission::suppression::SuppressionDeps;
pub use self::submission::warm_up::{CanQueueSend, WarmUpDeps};
pub use self::vmta::{FindDiverted, IsAddressUsable};

/// How often a graceful shutdown checks whether the last connection has ended.
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Why ingress cannot start or reload with the given configuration.
#[derive(Debug, thiserror::Error)]
pub enum IngressError {
    /// A listening socket cannot be opened.
    #[error("cannot listen on {address}: {source}")]
    Listen {
        /// The configured address.
        address: SocketAddr,
        /// The error from the operating system.
        source: std::io::Error,
    },
    /// Certificates or ciphers cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// An implicit TLS listener has no certificate.
    #[error("the listener on {0} needs a certificate (smtp-server-tls-certificate)")]
    NoCertificate(SocketAddr),
    /// There is no thread to serve connections.
    #[error("no worker thread is available to serve connections")]
    NoArbiter,
}

/// All listeners and their connections.
pub struct Ingress {
    shared: Arc<IngressContext>,
    ticket_secrets: Arc<TicketSecrets>,
    /// The ACME certificate, which all TLS listeners prefer to their files.
    acme: Arc<AcmeSlot>,
    arbiters: Arc<[ArbiterHandle]>,
    phase: watch::Sender<Phase>,
    listeners: Mutex<Vec<RunningListener>>,
}

/// A running listener.
struct RunningListener {
    /// The address as configured. If the configured port is 0, this holds 0 and not the port that
    /// the system assigned.
    configured: SocketAddr,
    bound: BoundSocket,
    state: Arc<ArcSwap<ListenerState>>,
    actor: Addr<Listener>,
}

impl RunningListener {
    fn stop(&self) {
        // A failure can be ignored: the actor's mailbox is full only if it already holds a stop
        // message.
        let _ = self.actor.try_send(Stop);
    }
}

/// A listening socket and its actual address.
#[derive(Clone)]
struct BoundSocket {
    socket: Arc<TcpListener>,
    address: SocketAddr,
}

/// Where a configured listener gets its socket during a reload.
enum SocketSource {
    /// Reuses the socket of the running listener at this index.
    Open(usize),
    /// Uses a newly opened socket.
    New(BoundSocket),
}

impl Ingress {
    /// Opens the configured listeners and starts accepting mail. Listeners and connections are
    /// spread over `arbiters` round-robin. TLS session tickets are derived from `ticket_secrets`.
    ///
    /// # Errors
    ///
    /// Fails if a socket, certificate or cipher list cannot be used. No listener is left open in
    /// that case.
    pub fn start(
        config: Arc<ArcSwap<Config>>,
        inbox: Arc<dyn Inbox>,
        ticket_secrets: Arc<TicketSecrets>,
        arbiters: Vec<ArbiterHandle>,
        deps: impl Into<IngressDeps>,
    ) -> Result<Self, IngressError> {
        let ingress = Self::start_on_hold(config, inbox, ticket_secrets, arbiters, deps)?;
        ingress.end_hold(false);
        Ok(ingress)
    }

    /// Like [`Self::start`], but greets no client and picks up no file until [`Self::end_hold`] is
    /// called.
    ///
    /// # Errors
    ///
    /// See [`Self::start`].
    pub fn start_on_hold(
        config: Arc<ArcSwap<Config>>,
        inbox: Arc<dyn Inbox>,
        ticket_secrets: Arc<TicketSecrets>,
        arbiters: Vec<ArbiterHandle>,
        deps: impl Into<IngressDeps>,
    ) -> Result<Self, IngressError> {
        if arbiters.is_empty() {
            return Err(IngressError::NoArbiter);
        }
        let (phase, watched) = watch::channel(Phase::OnHold);
        let ingress = Self {
            shared: Arc::new(IngressContext::new(
                config,
                inbox,
                watched,
                CommitTimeouts::default(),
                deps.into(),
            )),
            ticket_secrets,
            acme: Arc::default(),
            arbiters: arbiters.into(),
            phase,
            listeners: Mutex::new(Vec::new()),
        };
        ingress.reconfigure()?;
        Ok(ingress)
    }

    /// Applies the current configuration: closes removed listeners, opens new ones and reloads
    /// certificates. Open connections switch to the new configuration between messages.
    ///
    /// # Errors
    ///
    /// See [`Self::start`]. On error, nothing is changed.
    pub fn reconfigure(&self) -> Result<(), IngressError> {
        let config = self.shared.config.load_full();
        let users = CertificateUsers::load(&config)?;
        let states = listener_states(&config, !users.is_empty(), &self.ticket_secrets, &self.acme)?;
        let mut listeners = self.listeners.lock();
        let mut kept: Vec<usize> = (0..listeners.len()).collect();
        let mut plan = Vec::with_capacity(states.len());
        let addresses: Vec<_> = states.iter().map(|state| state.settings.address).collect();
        let leaving = listeners.iter().filter(|it| !addresses.contains(&it.configured));
        let leaving: Vec<_> = leaving.map(|it| &*it.bound.socket).collect();
        for state in states {
            let address = state.settings.address;
            let same = kept.iter().position(|n| listeners[*n].configured == address);
            let socket = match same {
                Some(at) => SocketSource::Open(kept.remove(at)),
                None => SocketSource::New(bind(address, &config, &self.shared, &leaving)?),
            };
            plan.push((state, socket));
        }
        // No step below can fail, so the reload is all or nothing.
        let mut old: Vec<Option<RunningListener>> = listeners.drain(..).map(Some).collect();
        for (state, socket) in plan {
            let running = match socket {
                SocketSource::New(bound) => Some(self.listen(state, bound)),
                SocketSource::Open(n) => old[n].take().map(|running| {
                    running.state.store(Arc::new(state));
                    self.restart_if_stopped(running)
                }),
            };
            listeners.extend(running);
        }
        for gone in old.into_iter().flatten() {
            info!("no longer listening on {}", gone.bound.address);
            gone.stop();
        }
        for address in listeners.iter().map(|running| running.bound.address) {
            if listener::is_foreign(address.ip(), &config) {
                warn!(
                    "no client can reach the listener on {address}: its address is neither on this \
                     machine nor a floating-address"
                );
            }
        }
        self.shared.certificate_users.store(Arc::new(users));
        self.shared.sessions.tell_all(Order::Reconfigure);
        Ok(())
    }

    /// Makes the HTTP listeners serve the rest of SparkPost's API. Only the first call has an
    /// effect.
    pub fn serve_management(&self, start: StartManagementRequest) {
        self.shared.management.get_or_init(|| start);
    }

    /// Makes new connections end when their local address moves away. Only the first call has an
    /// effect.
    pub fn track_addresses(&self, track: TrackAddress) {
        self.shared.track_address.get_or_init(|| track);
    }

    /// Makes new connections to these addresses wait in TCP, until a later call leaves them out.
    pub fn close_addresses(&self, closed: &std::collections::BTreeSet<std::net::IpAddr>) {
        for RunningListener { bound, .. } in self.listeners.lock().iter() {
            if let Err(error) = syn_filter::apply(&bound.socket, bound.address, closed) {
                tracing::warn!("cannot filter the connections to {}: {error}", bound.address);
            }
        }
    }

    /// Reports the results of content filters to `dependencies`. Only the first call has an effect.
    pub fn report_to(&self, dependencies: Arc<dyn Dependencies>) {
        self.shared.filters.dependencies.get_or_init(|| dependencies);
    }

    /// Calls `count` for each report by mail that suppresses its recipient. Only the first call has
    /// an effect.
    pub fn count_bounces_with(&self, count: context::BounceCounter) {
        self.shared.count_bounce.get_or_init(|| count);
    }

    /// Has a content filter scan a test message.
    ///
    /// # Errors
    ///
    /// Returns the reason if the filter does not answer.
    pub async fn check_filter(&self, name: &str) -> Result<(), String> {
        self.shared.filters.check(&self.shared.config.load_full(), name).await
    }

    /// Restarts listeners whose actor has panicked.
    pub fn revive(&self) {
        let mut listeners = self.listeners.lock();
        let running = std::mem::take(&mut *listeners);
        listeners.extend(running.into_iter().map(|running| self.restart_if_stopped(running)));
    }

    /// The bound addresses in configuration order: SMTP listeners first, then HTTP listeners.
    #[must_use]
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.listeners.lock().iter().map(|running| running.bound.address).collect()
    }

    /// Applies a deduplication update received from another node.
    pub fn hear(&self, told: DedupUpdate) {
        self.shared.dedup.apply_update(monotonic(), told);
    }

    /// The counters of inbound traffic.
    #[must_use]
    pub fn counters(&self) -> Arc<Counters> {
        Arc::clone(&self.shared.counters)
    }

    /// For each reason, how often the mail of tenants has been rejected since startup.
    #[must_use]
    pub fn tenant_refusals(&self) -> Vec<(&'static str, u64)> {
        self.shared.tenants.refusals.counts()
    }

    /// For each content filter and verdict, the number of messages since startup.
    #[must_use]
    pub fn filter_verdicts(&self) -> Vec<(String, &'static str, u64)> {
        self.shared.filters.counts(&self.shared.config.load())
    }

    /// Composes the message of a preflight check for one recipient, without storing it.
    ///
    /// # Errors
    ///
    /// Returns the reason if the request is invalid or the message would be rejected.
    pub fn compose_message(
        &self,
        request: &PreflightRequest,
        to: Address,
    ) -> Result<Composed, String> {
        preview::compose(&self.shared, request, to)
    }

    /// Queues a test message for `to` under `id`.
    ///
    /// # Errors
    ///
    /// Returns the reason if the request is invalid or the message is not accepted.
    pub async fn send_test(
        &self,
        request: SendTestRequest,
        to: Address,
        id: MessageId,
    ) -> Result<TestMessage, String> {
        let (shared, (done, result)) = (Arc::clone(&self.shared), oneshot::channel());
        self.arbiters[0].spawn_fn(move || {
            actix_rt::spawn(async move {
                let _gone =
                    done.send(Box::pin(test_message::submit(&shared, request, to, id)).await);
            });
        });
        result.await.unwrap_or_else(|_| Err("mtad is stopping".to_owned()))
    }

    /// Checks the `authorization` metadata of a call whose request has not been read yet. An
    /// invalid key counts as a failed login.
    ///
    /// # Errors
    ///
    /// Fails unless the key may submit mail, or if its tenant is suspended.
    pub fn check_api_key(&self, field: &[u8]) -> Result<(), GrpcRefusal> {
        self.grpc().check_api_key(field)
    }

    /// Wraps the body of a gRPC call. `key` is the call's `authorization` metadata.
    pub fn grpc_body<B, E>(
        &self,
        key: Option<&[u8]>,
        inner: B,
        to_error: fn(GrpcRefusal) -> E,
    ) -> GrpcBody<E>
    where
        B: Body<Data = Bytes, Error = E> + Send + Unpin + 'static,
        E: Send + 'static,
    {
        GrpcBody::new(&self.shared, party_of_key(&self.shared, key), inner, to_error)
    }

    /// Stores a message that was submitted over gRPC. Once storing has begun, it continues even if
    /// the future is dropped.
    ///
    /// # Errors
    ///
    /// Fails if the caller or the message is refused, or if it is unknown whether the message is
    /// stored.
    pub async fn submit_request(
        &self,
        caller: GrpcCaller<'_>,
        request: SubmitRequest,
    ) -> Result<SubmitReply, GrpcRefusal> {
        self.grpc().submit(caller, request).await
    }

    fn grpc(&self) -> GrpcEndpoint<'_> {
        GrpcEndpoint { shared: &self.shared, arbiters: &self.arbiters }
    }

    /// Ends the hold that `start_on_hold` began. Waiting clients are greeted, or get `421` if
    /// `declining` is set.
    pub fn end_hold(&self, declining: bool) {
        let next = if declining { Phase::Declining } else { Phase::Running };
        self.change_phase(|phase| phase == Phase::OnHold, next);
    }

    /// Whether the hold that `start_on_hold` began is still in effect, so that new clients must
    /// wait for the greeting.
    #[must_use]
    pub fn is_on_hold(&self) -> bool {
        *self.phase.borrow() == Phase::OnHold
    }

    /// Whether new clients are greeted with `220`.
    #[must_use]
    pub fn is_serving(&self) -> bool {
        !self.shared.is_declining()
    }

    /// Stops or resumes accepting mail. While `declining` is set, new connections get `421` and
    /// open ones are closed after their current transaction. Listeners stay open.
    pub fn decline(&self, declining: bool) {
        let next = if declining { Phase::Declining } else { Phase::Running };
        self.change_phase(|phase| matches!(phase, Phase::Running | Phase::Declining), next);
    }

    /// Enters the phase `next` if the current one allows it, and tells the connections.
    fn change_phase(&self, allows: fn(Phase) -> bool, next: Phase) {
        self.phase.send_if_modified(|phase| {
            let changes = allows(*phase) && *phase != next;
            if changes {
                *phase = next;
                self.shared.sessions.tell_all(match next {
                    Phase::Running => Order::Resume,
                    Phase::OnHold | Phase::Declining | Phase::Draining => Order::Drain,
                    Phase::Ending => Order::Close,
                });
            }
            changes
        });
    }

    /// The slot from which the listeners take the ACME certificate.
    #[must_use]
    pub fn acme_slot(&self) -> Arc<AcmeSlot> {
        Arc::clone(&self.acme)
    }

    /// For each TLS listener, its protocol and bound address, and the details of its certificates.
    #[must_use]
    pub fn certificates(&self) -> Vec<(String, Vec<CertInfo>)> {
        let listeners = self.listeners.lock();
        let shown = |running: &RunningListener| {
            let state = running.state.load();
            let place = format!("{} {}", state.protocol.label(), running.bound.address);
            Some((place, self.acme.in_use(&state.tls.as_ref()?.certificates)))
        };
        listeners.iter().filter_map(shown).collect()
    }

    /// Imports messages from the pickup directory until [`Self::drain`] is called. Must run on a
    /// multi-threaded runtime.
    pub fn pick_up(&self) -> impl Future<Output = ()> + Send + use<> {
        pickup::run(Arc::clone(&self.shared))
    }

    /// Whether new messages are refused because the process uses too much memory.
    #[must_use]
    pub fn is_low_on_memory(&self) -> bool {
        self.shared.memory.is_short()
    }

    /// The most recent measurement of the process's memory usage.
    #[must_use]
    pub fn memory(&self) -> MemoryUsage {
        self.shared.memory.usage()
    }

    /// Monitors memory usage (`max-memory-usage-percent`) for as long as the future is polled. Must
    /// run on a multi-threaded runtime.
    pub fn watch_memory(&self) -> impl Future<Output = ()> + Send + use<> {
        let shared = Arc::clone(&self.shared);
        async move { memory::watch(&shared.memory, &shared.config).await }
    }

    /// Shuts down gracefully: stops listening, lets connections finish their transactions and then
    /// replies `421`. Also waits for pickup files that are being imported. Connections still open
    /// after `grace` are closed.
    pub async fn drain(&self, grace: Duration) {
        self.close_listeners();
        self.change_phase(|_| true, Phase::Draining);
        let idle = async {
            self.wait_for_no_connections().await;
            drop(self.shared.picking_up.lock().await);
        };
        if tokio::time::timeout(grace, idle).await.is_err() {
            self.change_phase(|_| true, Phase::Ending);
            let open = self.shared.counters.figures().connections;
            info!("closing {open} connections that did not finish within the grace period");
        }
    }

    fn close_listeners(&self) {
        for running in self.listeners.lock().drain(..) {
            running.stop();
        }
    }

    async fn wait_for_no_connections(&self) {
        while self.shared.counters.figures().connections > 0 {
            tokio::time::sleep(DRAIN_POLL_INTERVAL).await;
        }
    }

    fn listen(&self, state: ListenerState, bound: BoundSocket) -> RunningListener {
        let configured = state.settings.address;
        let state = Arc::new(ArcSwap::from_pointee(state));
        let actor = self.start_actor(&bound, &state);
        info!("listening on {}", bound.address);
        RunningListener { configured, bound, state, actor }
    }

    fn restart_if_stopped(&self, running: RunningListener) -> RunningListener {
        if running.actor.connected() {
            return running;
        }
        let actor = self.start_actor(&running.bound, &running.state);
        RunningListener { actor, ..running }
    }

    fn start_actor(
        &self,
        bound: &BoundSocket,
        state: &Arc<ArcSwap<ListenerState>>,
    ) -> Addr<Listener> {
        let listener = Listener::new(
            Arc::clone(&bound.socket),
            Arc::clone(state),
            Arc::clone(&self.shared),
            Arc::clone(&self.arbiters),
        );
        let turn = usize::from(bound.address.port()) % self.arbiters.len();
        Listener::start_in_arbiter(&self.arbiters[turn], |_| listener)
    }
}

impl Drop for Ingress {
    fn drop(&mut self) {
        self.shared.sessions.tell_all(Order::Close);
    }
}

fn bind(
    address: SocketAddr,
    config: &Config,
    shared: &IngressContext,
    leaving: &[&TcpListener],
) -> Result<BoundSocket, IngressError> {
    let failed = |source| IngressError::Listen { address, source };
    let socket = match listener::bind_floating(address, config, shared.has_shared_config()) {
        Err(error) if error.kind() == std::io::ErrorKind::AddrInUse && !leaving.is_empty() => {
            listener::bind_beside(address, leaving)
        }
        bound => bound,
    };
    let socket = socket.map_err(failed)?;
    let address = socket.local_addr().map_err(failed)?;
    Ok(BoundSocket { socket: Arc::new(socket), address })
}

/// Builds the state of each configured listener and loads its certificates.
fn listener_states(
    config: &Config,
    ask_certificate: bool,
    secrets: &Arc<TicketSecrets>,
    acme: &Arc<AcmeSlot>,
) -> Result<Vec<ListenerState>, IngressError> {
    let mut loaded: HashMap<ServerTls, Arc<ListenerTlsConfig>> = HashMap::new();
    let smtp = config.listeners.iter();
    let smtp = smtp
        .map(|settings| smtp_listener_state(settings, ask_certificate, secrets, acme, &mut loaded));
    let mut states = smtp.collect::<Result<Vec<_>, _>>()?;
    for (listener, proxy) in config.api.listeners.iter().zip(config.api.proxies()) {
        states.push(api_listener_state(listener, proxy, secrets, acme)?);
    }
    Ok(states)
}

/// Builds the state of an HTTP listener, which always uses implicit TLS.
fn api_listener_state(
    listener: &ApiListener,
    proxy: &HttpProxy,
    secrets: &Arc<TicketSecrets>,
    acme: &Arc<AcmeSlot>,
) -> Result<ListenerState, IngressError> {
    let settings = SmtpListener {
        address: listener.address,
        source: Some(API_SOURCE.to_owned()),
        awaits_slot: false,
        immediate_tls: true,
        tls: Some(listener.tls.clone()),
        proxies: proxy.has_protocol.then(|| proxy.trusted.clone()),
    };
    let tls = Some(acme.attach_listener(acceptor::load_for_http(&listener.tls, secrets)?));
    Ok(ListenerState { protocol: ListenerProtocol::Http, settings, tls, http_proxy: proxy.clone() })
}

fn smtp_listener_state(
    settings: &SmtpListener,
    ask_certificate: bool,
    secrets: &Arc<TicketSecrets>,
    acme: &Arc<AcmeSlot>,
    loaded: &mut HashMap<ServerTls, Arc<ListenerTlsConfig>>,
) -> Result<ListenerState, IngressError> {
    let tls = match &settings.tls {
        None if settings.immediate_tls => {
            return Err(IngressError::NoCertificate(settings.address));
        }
        None => None,
        Some(tls) => Some(match loaded.get(tls) {
            Some(setup) => Arc::clone(setup),
            None => {
                let setup = acme.attach_listener(acceptor::load(tls, ask_certificate, secrets)?);
                loaded.insert(tls.clone(), Arc::clone(&setup));
                setup
            }
        }),
    };
    let (settings, http_proxy) = (settings.clone(), HttpProxy::default());
    Ok(ListenerState { protocol: ListenerProtocol::Smtp, settings, tls, http_proxy })
}

#[cfg(test)]
mod tests;
