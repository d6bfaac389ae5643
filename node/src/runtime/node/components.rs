//! The components of a node, started in order: accounting, limits, delivery, and ingress last, so
//! that no mail is accepted before it can be stored and sent.

use std::io;
use std::sync::Arc;

use anyhow::{Context, Result};
use arc_swap::ArcSwap;
use convoy_accounting::{Accounting, AccountingSetup, BreakerSetup};
use convoy_admin::{Ports, notifications, webhooks};
use convoy_base::clock::Timestamp;
use convoy_base::id::QueueName;
use convoy_cluster::dependencies::{Monitor, MonitorDeps};
use convoy_cluster::egress::{self, Tunnels};
use convoy_cluster::in_doubt::{Journal, PeerTransactions};
use convoy_cluster::membership::reconciler::Reconciler;
use convoy_cluster::pki::credentials::Credentials;
use convoy_cluster::remote_lookups::server::LookupServer;
use convoy_cluster::tls::acme::Acme;
use convoy_cluster::{floating, limits};
use convoy_config::Config;
use convoy_delivery::route::departures::ConfiguredDepartures;
use convoy_delivery::{Delivery, DeliveryDeps};
use convoy_dns::Resolve;
use convoy_http::post::{HttpPoster, with_connection_reuse};
use convoy_ingress::{Ingress, IngressDeps, SuppressionDeps, WarmUpDeps};
use convoy_interfaces::Snapshots;
use convoy_outbound::nodes::Lookups;
use convoy_state::api::{DeliverySource, Meta as _, Peers};
use convoy_state::learning::LearningOutbox;
use convoy_state::watchdog::Affects;
use convoy_store::Queue;
use convoy_tls::acceptor::tickets::TicketSecrets;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tracing::warn;

use crate::runtime::adapters::dependencies::ComponentsAdapter;
use crate::runtime::adapters::event_webhooks::EventWebhookAdapter;
use crate::runtime::adapters::hooks::HookAdapter;
use crate::runtime::adapters::notifications::NotificationAdapter;
use crate::runtime::adapters::webhooks::WebhookAdapter;
use crate::runtime::cluster::admission::Admission;
use crate::runtime::cluster::bootstrap::ClusterListenerState;
use crate::runtime::cluster::dedup::{self, Announcer};
use crate::runtime::cluster::description::Describer;
use crate::runtime::cluster::in_doubt::{InDoubtTracking, start_in_doubt_tracking};
use crate::runtime::cluster::tls_policies::TlsServices;
use crate::runtime::config::certificates::{CertificateState, CertificateWatcher};
use crate::runtime::config::reload::Reloader;
use crate::runtime::log::Log;
use crate::runtime::partitions;
use crate::runtime::resolvers::Resolvers;
use crate::runtime::run_state::RunStateCell;
use crate::runtime::servers::rpc::CollectorConnector;
use crate::runtime::startup::OpenedNode;
use crate::runtime::threads::Threads;

/// The objects that reconfigure, drain and describe the running node.
pub(super) struct Controls {
    pub(super) started: Timestamp,
    pub(super) log: Arc<Log>,
    pub(super) run_state: Arc<RunStateCell>,
    pub(super) admission: Arc<Admission>,
    pub(super) describer: Arc<Describer>,
    pub(super) reconciler: Arc<Reconciler>,
    pub(super) reloader: Arc<Reloader>,
    pub(super) certificates: Arc<CertificateState>,
    pub(super) certificate_watcher: Arc<CertificateWatcher>,
    pub(super) acme: Arc<Acme>,
    pub(super) listener_state: watch::Sender<ClusterListenerState>,
}

/// The components that accept, store and send mail. They survive reloads.
pub(super) struct Components {
    pub(super) runtime: Handle,
    /// The configuration at startup. Some of its settings apply until the next restart.
    pub(super) started_with: Arc<Config>,
    pub(super) config: Arc<ArcSwap<Config>>,
    pub(super) credentials: Arc<Credentials>,
    pub(super) queue: Arc<Queue>,
    /// Connections to the other nodes.
    pub(super) peers: Arc<dyn Peers>,
    pub(super) resolvers: Arc<Resolvers>,
    pub(super) accounting: Arc<Accounting>,
    pub(super) limits: Arc<limits::Driver>,
    /// The in-doubt deliveries that other nodes have reported.
    pub(super) peer_transactions: Arc<PeerTransactions>,
    /// MTA-STS policies and TLS reports.
    pub(super) tls: Arc<TlsServices>,
    pub(super) floating: Arc<floating::Driver>,
    pub(super) tunnels: Arc<Tunnels>,
    /// Finds out whether a failure is this node's own.
    pub(super) monitor: Monitor,
    /// Tells which addresses this machine has.
    machine: Arc<dyn egress::AddressCheck>,
    pub(super) delivery: Arc<Delivery>,
    pub(super) ingress: Arc<Ingress>,
    /// The secrets that protect the TLS session tickets issued to clients.
    pub(super) ticket_secrets: Arc<TicketSecrets>,
}

/// The node's background tasks, grouped by when they are stopped.
pub(super) struct Tasks {
    /// Tasks that are aborted when shutdown begins.
    pub(super) until_shutdown: Vec<JoinHandle<()>>,
    /// The task that shares limits with other nodes. It runs until the last session has ended.
    pub(super) limiting: JoinHandle<()>,
    /// Tasks that run until the last session has reported its result.
    pub(super) until_drained: Vec<JoinHandle<()>>,
}

impl Components {
    /// Starts the components.
    pub(super) async fn start(opened: OpenedNode, threads: &Threads) -> Result<(Self, Tasks)> {
        let runtime = threads.runtime().clone();
        let OpenedNode { credentials, accounting_setup, peers, queue, config, tasks, .. } = opened;
        let started_with = Arc::new(config);
        let config = Arc::new(ArcSwap::new(Arc::clone(&started_with)));

        let inside = runtime.enter();
        let (resolvers, lookup_task) = Resolvers::new(&started_with.server)?;
        let accounting = start_accounting(&accounting_setup, &queue, &config, &resolvers.default);
        drop(inside);
        configure_queue(&queue, &config, &resolvers);
        let (limits, limiting) = start_limits(&queue, &peers, &started_with.server.spool, &runtime);
        let InDoubtTracking { journal, peer_transactions, tasks: mut until_drained } =
            start_in_doubt_tracking(&started_with.server.spool, &queue, &runtime).await?;
        until_drained.extend(tasks);
        let tls = TlsServices::new(&queue, &resolvers.default, &config, &runtime);
        let machine = watch_interfaces();
        let floating = new_floating(&config, &queue, machine.clone());
        let machine = address_check(machine);
        let leased = floating.address_check(Arc::clone(&machine));
        let tunnels = start_tunnels(&config, &queue, leased, &runtime);
        let monitor = start_monitor(&config, &queue, &peers, &resolvers, &runtime);
        tunnels.report_to(Arc::new(monitor.clone()));
        let deps = delivery_deps(&queue, journal, &resolvers, &tls, &limits, &tunnels);
        let delivery = Arc::new(Delivery::start(Arc::clone(&config), deps, threads.arbiters()));
        delivery.report_to(Arc::new(monitor.clone()));
        delivery.use_nodes(Arc::new(monitor.clone()));

        let (announcer, pending) = dedup::announcer();
        until_drained.push(runtime.spawn(dedup::run(pending, queue.clone(), Arc::clone(&peers))));
        let deps = ingress_deps(&queue, &resolvers, &delivery, &tunnels, announcer);
        let ticket_secrets = Arc::<TicketSecrets>::default();
        let (swap, secrets) = (Arc::clone(&config), Arc::clone(&ticket_secrets));
        let ingress =
            Ingress::start_on_hold(swap, queue.clone(), secrets, threads.arbiters(), deps);
        let ingress = Arc::new(ingress.context("cannot accept mail")?);
        connect_ingress(&ingress, &queue, &delivery, Arc::clone(&tunnels), &monitor);

        let attempts = Arc::clone(delivery.inconclusive());
        until_drained.push(runtime.spawn(accounting.send_inconclusive(queue.me(), attempts)));
        let until_shutdown = vec![runtime.spawn(lookup_task)];
        let components = Self {
            runtime,
            started_with,
            config,
            credentials,
            queue,
            peers,
            resolvers: Arc::new(resolvers),
            accounting,
            limits,
            peer_transactions,
            tls,
            floating,
            tunnels,
            monitor,
            machine,
            delivery,
            ingress,
            ticket_secrets,
        };
        Ok((components, Tasks { until_shutdown, limiting, until_drained }))
    }

    /// The server of this node's lookups for the other nodes.
    pub(super) fn lookup_server(&self) -> LookupServer {
        let own = Lookups {
            resolver: Arc::clone(&self.resolvers.default),
            validator: Arc::clone(&self.resolvers.validating),
            sts_policies: self.tls.policies.clone(),
        };
        LookupServer::new(own, Arc::clone(&self.config))
    }

    /// The service of replicated webhooks.
    pub(super) fn webhooks(&self, ports: &Arc<Ports>) -> webhooks::Service {
        let transport = EventWebhookAdapter {
            config: Arc::clone(&self.config),
            posting: HttpPoster::new(Arc::clone(&self.resolvers.default)),
            meta: self.queue.clone(),
            machine: Arc::clone(&self.machine),
        };
        webhooks::Service::new(Arc::clone(ports), Arc::new(transport))
    }

    /// The service that sends notifications of findings.
    pub(super) fn notifications(&self, ports: &Arc<Ports>) -> notifications::Service {
        let transport = NotificationAdapter {
            config: Arc::clone(&self.config),
            posting: HttpPoster::new(Arc::clone(&self.resolvers.default)),
            inbox: self.queue.clone(),
        };
        notifications::Service::new(Arc::clone(ports), Arc::new(transport))
    }

    /// The task of the circuit breakers.
    pub(super) fn circuit_breakers(&self) -> impl Future<Output = ()> + use<> {
        self.accounting.run_breakers(BreakerSetup {
            config: Arc::clone(&self.config),
            meta: self.queue.clone(),
            pauses: self.queue.watch_pause_rules(),
            inbox: self.queue.clone(),
            compose: Box::new(convoy_delivery::operator_mails),
        })
    }
}

/// Makes the queue's choice of partitions and its history follow the configuration.
fn configure_queue(queue: &Arc<Queue>, config: &Arc<ArcSwap<Config>>, resolvers: &Resolvers) {
    let (config, mx_cache) = (Arc::clone(config), Arc::clone(&resolvers.mx_cache));
    queue.enable_affinity(Arc::new(ConfiguredDepartures { config: Arc::clone(&config), mx_cache }));
    queue.enable_history(move || config.load().history.is_some());
}

/// Connects ingress to the components that were started before it.
fn connect_ingress(
    ingress: &Arc<Ingress>,
    queue: &Arc<Queue>,
    delivery: &Arc<Delivery>,
    tunnels: Arc<Tunnels>,
    monitor: &Monitor,
) {
    ingress.track_addresses(Arc::new(move |address| tunnels.use_inbound(address)));
    ingress.report_to(Arc::new(monitor.clone()));
    let (ingress, delivery) = (Arc::downgrade(ingress), Arc::downgrade(delivery));
    if let Some(ingress) = ingress.upgrade() {
        let delivery = delivery.clone();
        ingress.count_bounces_with(Box::new(move |row| {
            delivery.upgrade().inspect(|delivery| delivery.count_bounce(row));
        }));
    }
    monitor.set_components(Box::new(ComponentsAdapter { ingress: ingress.clone(), delivery }));
    queue.watch_memory(move || ingress.upgrade().is_some_and(|it| it.is_low_on_memory()));
}

fn start_monitor(
    config: &Arc<ArcSwap<Config>>,
    queue: &Arc<Queue>,
    peers: &Arc<dyn Peers>,
    resolvers: &Resolvers,
    runtime: &Handle,
) -> Monitor {
    Monitor::new(MonitorDeps {
        me: queue.me(),
        peers: Arc::clone(peers),
        health: queue.health(),
        config: Arc::clone(config),
        resolver: Arc::clone(&resolvers.default),
        runtime: runtime.clone(),
    })
}

/// Starts accounting. Must be called within the multi-thread runtime.
fn start_accounting(
    setup: &AccountingSetup,
    queue: &Arc<Queue>,
    config: &Arc<ArcSwap<Config>>,
    resolver: &Arc<dyn Resolve>,
) -> Arc<Accounting> {
    let posting = with_connection_reuse(Arc::clone(resolver));
    let webhooks = WebhookAdapter { config: Arc::clone(config), posting };
    let socket = config.load().server.admin_socket.clone();
    let collector = CollectorConnector { meta: queue.clone(), peers: queue.peers(), socket };
    setup.report_to(queue.health());
    Arc::new(Accounting::start(
        setup,
        Arc::new(LearningOutbox::new(queue.clone(), queue.clone())),
        queue.clone(),
        Arc::clone(config),
        Arc::new(collector),
        Arc::new(webhooks),
    ))
}

/// Starts the task that shares limits with the other nodes.
fn start_limits(
    queue: &Arc<Queue>,
    peers: &Arc<dyn Peers>,
    spool: &std::path::Path,
    runtime: &Handle,
) -> (Arc<limits::Driver>, JoinHandle<()>) {
    let limits = limits::Driver::new(limits::LeaseDriverDeps {
        meta: queue.clone(),
        work: queue.clone(),
        peers: Arc::clone(peers),
        partitions: partitions::count(queue),
        debt_file: Some(spool.join("rate-debts")),
    });
    let (health, running) = (queue.health(), Arc::clone(&limits).run());
    let task = runtime.spawn(health.watchdog().watch("limits task", Affects::Partitions, running));
    (limits, task)
}

/// Subscribes to the machine's interfaces and addresses; `None` if the kernel does not allow it.
fn watch_interfaces() -> Option<Snapshots> {
    let warn = |error: &io::Error| {
        warn!(
            "cannot read the machine's addresses from netlink: {error}; source addresses are \
             tested by binding to them, and this node takes no floating address"
        );
    };
    convoy_interfaces::watch().inspect_err(warn).ok()
}

/// Creates the driver of floating addresses, whose view delivery needs from its start.
fn new_floating(
    config: &Arc<ArcSwap<Config>>,
    queue: &Arc<Queue>,
    machine: Option<Snapshots>,
) -> Arc<floating::Driver> {
    let raft = Arc::clone(queue);
    floating::Driver::new(floating::FloatingDeps {
        meta: queue.clone(),
        voters: Box::new(move || raft.meta_voters()),
        peers: queue.peers(),
        config: Arc::clone(config),
        machine: machine.unwrap_or_else(|| watch::channel(Arc::default()).1),
    })
}

/// Starts the tunnels to the source addresses of other nodes.
fn start_tunnels(
    config: &Arc<ArcSwap<Config>>,
    queue: &Queue,
    machine: Arc<dyn egress::AddressCheck>,
    runtime: &Handle,
) -> Arc<Tunnels> {
    Arc::new(Tunnels::start(Arc::clone(config), queue, queue.peers(), machine, runtime))
}

fn address_check(machine: Option<Snapshots>) -> Arc<dyn egress::AddressCheck> {
    match machine {
        Some(machine) => Arc::new(egress::NetlinkCheck(machine)),
        None => Arc::new(egress::BindCheck),
    }
}

/// The dependencies of delivery on the other components.
fn delivery_deps(
    queue: &Arc<Queue>,
    journal: Arc<Journal>,
    resolvers: &Resolvers,
    tls: &TlsServices,
    limits: &Arc<limits::Driver>,
    tunnels: &Arc<Tunnels>,
) -> DeliveryDeps {
    DeliveryDeps {
        work: queue.clone(),
        doubts: journal,
        resolver: Arc::clone(&resolvers.default),
        exchangers: Arc::clone(&resolvers.mx_cache),
        validator: Arc::clone(&resolvers.validating),
        policies: tls.policies.clone(),
        reports: tls.counter.clone(),
        shared: limits.clone(),
        egress: tunnels.clone(),
        lists: Some(queue.clone()),
    }
}

/// The dependencies of ingress on the other components.
fn ingress_deps(
    queue: &Arc<Queue>,
    resolvers: &Resolvers,
    delivery: &Arc<Delivery>,
    tunnels: &Arc<Tunnels>,
    announcer: Arc<Announcer>,
) -> IngressDeps {
    let (addresses, sending) = (Arc::clone(tunnels), Arc::clone(delivery));
    let routing = Arc::clone(delivery);
    IngressDeps {
        living: Arc::new(move |address| addresses.lives(address)),
        others: Some(announcer),
        resolver: Arc::clone(&resolvers.default),
        members: queue.cluster(),
        mx_cache: Some(Arc::clone(&resolvers.mx_cache)),
        suppression: Some(SuppressionDeps { lists: queue.clone(), meta: queue.clone() }),
        hooks: Some(Arc::new(HookAdapter(with_connection_reuse(Arc::clone(&resolvers.default))))),
        diverted: Some(Arc::new(move |config, envelope| routing.divert_new(config, envelope))),
        warming_up: Some(WarmUpDeps {
            meta: queue.clone(),
            is_free: Arc::new(move |queue: &QueueName| sending.is_free(queue)),
            exchangers: Arc::clone(&resolvers.mx_cache),
        }),
    }
}
