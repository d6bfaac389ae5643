//! The way in: listeners, connections, admission, and the submission of messages to the queue.
//!
//! Owns sockets and permits. Answers `250` only when the queue says that the message is stored.
//! Knows nothing of delivery.

mod admission;
mod context;
mod http;
mod metrics;
mod pickup;
mod policy;
pub mod sink;
pub mod smtp;
mod submission;

use std::collections::HashMap;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use actix::{Actor, Addr};
use actix_rt::ArbiterHandle;
use arc_swap::ArcSwap;
use convoy_base::clock::monotonic;
use convoy_config::model::api::{API_SOURCE, ApiListener};
use convoy_config::settings::{Config, ServerTls, SmtpListener};
use convoy_dns::Resolve;
use convoy_dns::mx_cache::Exchangers;
use convoy_state::api::Inbox;
use convoy_state::meta::model::Cluster;
use convoy_tls::TlsError;
use convoy_tls::acceptor::tickets::TicketSecrets;
use convoy_tls::acceptor::{self, Acceptance};
use convoy_tls::cert::inventory::Facts;
use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::info;

pub use self::admission::memory::Usage as MemoryUsage;
use self::admission::{allocator_purge, memory};
use self::context::{Patience, Phase, Shared};
pub use self::metrics::{Counters, Figures};
use self::policy::auth::CertificateUsers;
use self::smtp::listener::{self, Listener, ListenerState, Speech, Stop};
pub use self::submission::dedup::{Others, Told, ToldFate};
pub use self::submission::vmta::Living;
pub use self::submission::warm_up::{IsFree, WarmingUp};

/// How often a drain looks whether the last connection has ended.
const DRAIN_STEP: Duration = Duration::from_millis(20);

/// Why mail cannot be accepted as configured.
#[derive(Debug, thiserror::Error)]
pub enum IngressError {
    /// A socket cannot be opened.
    #[error("cannot listen on {address}: {source}")]
    Listen {
        /// As configured.
        address: SocketAddr,
        /// What the system said.
        source: std::io::Error,
    },
    /// Certificates or ciphers cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// A listener speaks TLS at once and has no certificate.
    #[error("the listener on {0} needs a certificate (smtp-server-tls-certificate)")]
    NoCertificate(SocketAddr),
    /// There is no thread to serve connections.
    #[error("no arbiter to serve connections")]
    NoArbiter,
}

/// All listeners and their connections.
pub struct Ingress {
    shared: Arc<Shared>,
    ticket_secrets: Arc<TicketSecrets>,
    arbiters: Arc<[ArbiterHandle]>,
    phase: watch::Sender<Phase>,
    listeners: Mutex<Vec<Running>>,
}

/// One listener at work.
struct Running {
    /// As configured; port 0 stays 0 here.
    configured: SocketAddr,
    bound: Bound,
    state: Arc<ArcSwap<ListenerState>>,
    actor: Addr<Listener>,
}

impl Running {
    fn stop(&self) {
        // The mailbox is full only when a stop is in it already.
        let _ = self.actor.try_send(Stop);
    }
}

/// An open socket.
#[derive(Clone)]
struct Bound {
    socket: Arc<TcpListener>,
    address: SocketAddr,
}

/// Where the socket of a configured listener comes from.
enum Socket {
    /// It is open already, at this place.
    Open(usize),
    /// It was opened for it.
    New(Bound),
}

/// What ingress asks about the mail that comes in, and whom it tells.
pub struct Surroundings {
    /// Which addresses can send now: members of pools without one get no mail.
    pub living: Living,
    /// The other nodes, where a client may come again.
    pub others: Option<Arc<dyn Others>>,
    /// What checks of who sends ask.
    pub resolver: Arc<dyn Resolve>,
    /// The members of the cluster.
    pub members: watch::Receiver<Arc<Cluster>>,
    /// Which domains have a queue together. Without them each has its own.
    pub exchangers: Option<Arc<Exchangers>>,
    /// Without it no mail goes by cold virtual MTAs.
    pub warming_up: Option<WarmingUp>,
}

#[cfg(test)]
impl Surroundings {
    /// Those of a node that only takes mail.
    fn alone(resolver: Arc<dyn Resolve>) -> Self {
        let living: Living = Arc::new(|_| true);
        let (_, members) = watch::channel(Arc::default());
        Self { living, others: None, resolver, members, exchangers: None, warming_up: None }
    }
}

impl Ingress {
    /// Opens the configured listeners and accepts mail. Listeners and connections run on
    /// `arbiters` in turn. Session tickets are made of `ticket_secrets`.
    ///
    /// # Errors
    ///
    /// When a socket, a certificate or a cipher list cannot be used; then nothing listens.
    pub fn start(
        config: Arc<ArcSwap<Config>>,
        inbox: Arc<dyn Inbox>,
        ticket_secrets: Arc<TicketSecrets>,
        arbiters: Vec<ArbiterHandle>,
        around: Surroundings,
    ) -> Result<Self, IngressError> {
        let ingress = Self::start_on_hold(config, inbox, ticket_secrets, arbiters, around)?;
        ingress.end_hold(false);
        Ok(ingress)
    }

    /// Like [`Self::start`], but no client is greeted and no file is picked up before
    /// [`Self::end_hold`].
    ///
    /// # Errors
    ///
    /// As [`Self::start`].
    pub fn start_on_hold(
        config: Arc<ArcSwap<Config>>,
        inbox: Arc<dyn Inbox>,
        ticket_secrets: Arc<TicketSecrets>,
        arbiters: Vec<ArbiterHandle>,
        around: Surroundings,
    ) -> Result<Self, IngressError> {
        if arbiters.is_empty() {
            return Err(IngressError::NoArbiter);
        }
        let (phase, watched) = watch::channel(Phase::OnHold);
        let ingress = Self {
            shared: Arc::new(Shared::new(config, inbox, watched, Patience::default(), around)),
            ticket_secrets,
            arbiters: arbiters.into(),
            phase,
            listeners: Mutex::new(Vec::new()),
        };
        ingress.reconfigure()?;
        Ok(ingress)
    }

    /// Takes over the current configuration: listeners that went are closed, new ones opened,
    /// certificates read again. Open connections take it over from one message to the next.
    ///
    /// # Errors
    ///
    /// As [`Self::start`]; then all is as it was before.
    pub fn reconfigure(&self) -> Result<(), IngressError> {
        let config = self.shared.config.load_full();
        let users = CertificateUsers::load(&config)?;
        let states = states(&config, !users.is_empty(), &self.ticket_secrets)?;
        let mut listeners = self.listeners.lock();
        let mut kept: Vec<usize> = (0..listeners.len()).collect();
        let mut plan = Vec::with_capacity(states.len());
        for state in states {
            let address = state.settings.address;
            let same = kept.iter().position(|n| listeners[*n].configured == address);
            let socket = match same {
                Some(at) => Socket::Open(kept.remove(at)),
                None => Socket::New(bind(address)?),
            };
            plan.push((state, socket));
        }
        // Nothing fails from here on.
        let mut old: Vec<Option<Running>> = listeners.drain(..).map(Some).collect();
        for (state, socket) in plan {
            let running = match socket {
                Socket::New(bound) => Some(self.listen(state, bound)),
                Socket::Open(n) => old[n].take().map(|running| {
                    running.state.store(Arc::new(state));
                    self.revived(running)
                }),
            };
            listeners.extend(running);
        }
        for gone in old.into_iter().flatten() {
            info!("no longer listening on {}", gone.bound.address);
            gone.stop();
        }
        self.shared.certificate_users.store(Arc::new(users));
        self.shared.reconfigured();
        Ok(())
    }

    /// Makes listeners again whose actor has ended by a panic.
    pub fn revive(&self) {
        let mut listeners = self.listeners.lock();
        let running = std::mem::take(&mut *listeners);
        listeners.extend(running.into_iter().map(|running| self.revived(running)));
    }

    /// Bound addresses, in the order of the configuration: those for SMTP, then those for HTTP.
    #[must_use]
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.listeners.lock().iter().map(|running| running.bound.address).collect()
    }

    /// Takes what another node tells of a submission.
    pub fn hear(&self, told: Told) {
        self.shared.tokens.hear(monotonic(), told);
    }

    /// What came in so far.
    #[must_use]
    pub fn counters(&self) -> Arc<Counters> {
        Arc::clone(&self.shared.counters)
    }

    /// Greets the clients that wait, or answers them `421` when `declining`.
    pub fn end_hold(&self, declining: bool) {
        self.phase.send_if_modified(|phase| {
            let is_held = *phase == Phase::OnHold;
            if is_held {
                *phase = if declining { Phase::Declining } else { Phase::Running };
            }
            is_held
        });
    }

    /// Do new clients have to wait for their greeting?
    #[must_use]
    pub fn is_on_hold(&self) -> bool {
        *self.phase.borrow() == Phase::OnHold
    }

    /// Are new clients greeted with `220`?
    #[must_use]
    pub fn is_serving(&self) -> bool {
        !self.shared.declines()
    }

    /// Answers new connections `421`, and ends open ones after their transaction, until it is told
    /// to accept mail again. Listeners stay open.
    pub fn decline(&self, declining: bool) {
        self.phase.send_if_modified(|phase| {
            let next = match (*phase, declining) {
                (Phase::Running, true) => Phase::Declining,
                (Phase::Declining, false) => Phase::Running,
                (other, _) => other,
            };
            let changed = *phase != next;
            *phase = next;
            changed
        });
    }

    /// Protocol and bound address of listeners with certificates, and these.
    #[must_use]
    pub fn certificates(&self) -> Vec<(String, Vec<Facts>)> {
        let listeners = self.listeners.lock();
        let shown = |running: &Running| {
            let state = running.state.load();
            let place = format!("{} {}", state.speech.word(), running.bound.address);
            Some((place, state.tls.as_ref()?.certificates.clone()))
        };
        listeners.iter().filter_map(shown).collect()
    }

    /// Takes messages out of the files of the pickup directory, until [`Self::drain`]. For a runtime
    /// of several threads.
    pub fn pick_up(&self) -> impl Future<Output = ()> + Send + use<> {
        pickup::run(Arc::clone(&self.shared))
    }

    /// Are no new messages taken, as the process has too much memory?
    #[must_use]
    pub fn is_low_on_memory(&self) -> bool {
        self.shared.memory.is_short()
    }

    /// What memory the process has, as it was seen last.
    #[must_use]
    pub fn memory(&self) -> MemoryUsage {
        self.shared.memory.usage()
    }

    /// Looks how much memory the process has (`max-memory-usage-percent`), and gives back what long
    /// messages leave behind, as long as it is polled. For a runtime of several threads.
    pub fn watch_memory(&self) -> impl Future<Output = ()> + Send + use<> {
        let shared = Arc::clone(&self.shared);
        async move {
            tokio::join!(memory::watch(Arc::clone(&shared)), allocator_purge::watch(shared));
        }
    }

    /// Stops listening, lets connections finish their transactions, answers `421`; ends what is
    /// left after `grace`. Files that are being picked up are waited for, too.
    pub async fn drain(&self, grace: Duration) {
        self.close_listeners();
        // Nobody listening to the phase means that there is no connection.
        let _ = self.phase.send(Phase::Draining);
        let idle = async {
            self.no_connections().await;
            drop(self.shared.picking_up.lock().await);
        };
        if tokio::time::timeout(grace, idle).await.is_err() {
            let _ = self.phase.send(Phase::Ending);
            let open = self.shared.counters.figures().connections;
            info!("{open} connections did not finish in time and are closed");
        }
    }

    fn close_listeners(&self) {
        for running in self.listeners.lock().drain(..) {
            running.stop();
        }
    }

    async fn no_connections(&self) {
        while self.shared.counters.figures().connections > 0 {
            tokio::time::sleep(DRAIN_STEP).await;
        }
    }

    fn listen(&self, state: ListenerState, bound: Bound) -> Running {
        let configured = state.settings.address;
        let state = Arc::new(ArcSwap::from_pointee(state));
        let actor = self.actor(&bound, &state);
        info!("listening on {}", bound.address);
        Running { configured, bound, state, actor }
    }

    fn revived(&self, running: Running) -> Running {
        if running.actor.connected() {
            return running;
        }
        let actor = self.actor(&running.bound, &running.state);
        Running { actor, ..running }
    }

    fn actor(&self, bound: &Bound, state: &Arc<ArcSwap<ListenerState>>) -> Addr<Listener> {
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

fn bind(address: SocketAddr) -> Result<Bound, IngressError> {
    let failed = |source| IngressError::Listen { address, source };
    let socket = listener::bind(address).map_err(failed)?;
    let address = socket.local_addr().map_err(failed)?;
    Ok(Bound { socket: Arc::new(socket), address })
}

/// The listeners of a configuration, with their certificates loaded.
fn states(
    config: &Config,
    ask_certificate: bool,
    secrets: &Arc<TicketSecrets>,
) -> Result<Vec<ListenerState>, IngressError> {
    let mut loaded: HashMap<ServerTls, Arc<Acceptance>> = HashMap::new();
    let smtp = config.listeners.iter();
    let smtp = smtp.map(|settings| state(settings, ask_certificate, secrets, &mut loaded));
    let mut states = smtp.collect::<Result<Vec<_>, _>>()?;
    for listener in &config.api.listeners {
        states.push(api_state(listener, secrets)?);
    }
    Ok(states)
}

/// A listener for HTTP is one for TLS at once.
fn api_state(
    listener: &ApiListener,
    secrets: &Arc<TicketSecrets>,
) -> Result<ListenerState, IngressError> {
    let settings = SmtpListener {
        address: listener.address,
        source: Some(API_SOURCE.to_owned()),
        awaits_slot: false,
        immediate_tls: true,
        tls: Some(listener.tls.clone()),
        proxies: None,
    };
    let tls = Some(Arc::new(acceptor::load_for_http(&listener.tls, secrets)?));
    Ok(ListenerState { speech: Speech::Http, settings, tls })
}

fn state(
    settings: &SmtpListener,
    ask_certificate: bool,
    secrets: &Arc<TicketSecrets>,
    loaded: &mut HashMap<ServerTls, Arc<Acceptance>>,
) -> Result<ListenerState, IngressError> {
    let tls = match &settings.tls {
        None if settings.immediate_tls => {
            return Err(IngressError::NoCertificate(settings.address));
        }
        None => None,
        Some(tls) => Some(match loaded.get(tls) {
            Some(setup) => Arc::clone(setup),
            None => {
                let setup = Arc::new(acceptor::load(tls, ask_certificate, secrets)?);
                loaded.insert(tls.clone(), Arc::clone(&setup));
                setup
            }
        }),
    };
    Ok(ListenerState { speech: Speech::Smtp, settings: settings.clone(), tls })
}

#[cfg(test)]
mod tests;
