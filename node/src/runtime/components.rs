//! The components of a node, started in order: accounting, limits, delivery, and ingress last, so
//! that no mail is accepted before it can be stored and sent.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, Result};
use arc_swap::ArcSwap;
use convoy_accounting::{Accounting, AccountingSetup};
use convoy_admin::ports::RunState;
use convoy_base::clock::Timestamp;
use convoy_base::id::QueueName;
use convoy_cluster::egress::{self, Tunnels};
use convoy_cluster::in_doubt::PeerTransactions;
use convoy_cluster::limits;
use convoy_cluster::membership::reconciler::Reconciler;
use convoy_cluster::pki::credentials::Credentials;
use convoy_config::{ActiveConfigVersion, Config};
use convoy_delivery::{Delivery, DeliveryDeps};
use convoy_dns::Resolve;
use convoy_http::post::HttpPoster;
use convoy_ingress::{Ingress, IngressDeps, WarmUpDeps};
use convoy_state::api::{Meta as _, Peers};
use convoy_state::meta::model::NodeDescription;
use convoy_store::Queue;
use convoy_tls::acceptor::tickets::TicketSecrets;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::adapters::dns::Resolvers;
use super::adapters::webhooks::WebhookAdapter;
use super::cluster::dedup::{self, Announcer};
use super::cluster::in_doubt::{InDoubtTracking, start_in_doubt_tracking};
use super::cluster::reconciler;
use super::cluster::tls_policies::TlsServices;
use super::config::certificates;
use super::log::Log;
use super::servers::cluster_rpc::ClusterListenerState;
use super::servers::rpc::CollectorConnector;
use super::startup::OpenedNode;
use super::threads::Threads;

/// The node's long-lived components, which survive reloads and which the admin service queries.
pub(crate) struct Parts {
    pub(super) path: PathBuf,
    pub(super) started: Timestamp,
    /// The configuration at startup. Some of its settings apply until the next restart.
    pub(super) started_with: Arc<Config>,
    pub(super) config: Arc<ArcSwap<Config>>,
    pub(super) log: Arc<Log>,
    pub(super) names: Arc<Resolvers>,
    pub(super) queue: Arc<Queue>,
    /// Connections to the other nodes.
    pub(super) peers: Arc<dyn Peers>,
    pub(super) accounting: Arc<Accounting>,
    pub(super) delivery: Arc<Delivery>,
    pub(super) limits: Arc<limits::Driver>,
    pub(super) tunnels: Arc<Tunnels>,
    /// MTA-STS policies and TLS reports.
    pub(super) encryption: Arc<TlsServices>,
    pub(super) ingress: Arc<Ingress>,
    /// The secrets that protect the TLS session tickets issued to clients.
    pub(super) ticket_secrets: Arc<TicketSecrets>,
    /// The results of loading the certificate files.
    pub(super) certificates: certificates::CertificateState,
    /// The in-doubt deliveries that other nodes have reported.
    pub(super) foreign: Arc<PeerTransactions>,
    pub(super) runtime: Handle,
    pub(super) credentials: Arc<Credentials>,
    pub(super) listening: watch::Sender<ClusterListenerState>,
    pub(super) steward: Arc<Reconciler>,
    pub(super) description: watch::Sender<Option<NodeDescription>>,
    /// Serializes reloads.
    pub(super) reloading: tokio::sync::Mutex<()>,
    /// The version of the shared configuration that the node runs with.
    pub(super) in_force: watch::Sender<ActiveConfigVersion>,
    /// Whether startup is complete, which requires that a partition has had a leader.
    pub(super) is_open: Mutex<bool>,
    state: Mutex<RunState>,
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

impl Parts {
    /// Starts the components.
    pub(super) async fn start(
        opened: OpenedNode,
        log: Arc<Log>,
        threads: &Threads,
    ) -> Result<(Arc<Self>, Tasks)> {
        let runtime = threads.runtime().clone();
        let OpenedNode { path, credentials, foundation, peers, queue, config, in_force } = opened;
        init_level(&queue, &runtime).await?;
        let started_with = Arc::new(config);
        let config = Arc::new(ArcSwap::new(Arc::clone(&started_with)));

        let inside = runtime.enter();
        let (names, lookup_task) = Resolvers::new(&started_with.server)?;
        let accounting = start_accounting(&foundation, &queue, &config, &names.usual);
        drop(inside);
        let limits = limits::Driver::new(limits::LeaseDriverDeps {
            meta: queue.clone(),
            work: queue.clone(),
            peers: Arc::clone(&peers),
            partitions: partitions(&queue),
        });
        let limiting = runtime.spawn(Arc::clone(&limits).run());
        let InDoubtTracking { journal, foreign, tasks: mut doubting } =
            start_in_doubt_tracking(&started_with.server.spool, &queue, &runtime).await?;
        let encryption = TlsServices::new(&queue, &names.usual, &config, &runtime);
        let tunnels = Arc::new(Tunnels::start(
            Arc::clone(&config),
            queue.as_ref(),
            Arc::clone(&peers),
            Arc::new(egress::BindCheck),
            &runtime,
        ));
        let doors = DeliveryDeps {
            work: queue.clone(),
            doubts: journal,
            resolver: Arc::clone(&names.usual),
            exchangers: Arc::clone(&names.exchangers),
            validator: Arc::clone(&names.validating),
            policies: encryption.policies.clone(),
            reports: encryption.counter.clone(),
            shared: limits.clone(),
            egress: tunnels.clone(),
        };
        let delivery = Delivery::start(Arc::clone(&config), doors, threads.arbiters());
        let delivery = Arc::new(delivery);

        let (teller, pending_announcements) = dedup::announcer();
        doubting.push(runtime.spawn(dedup::run(
            pending_announcements,
            queue.clone(),
            Arc::clone(&peers),
        )));
        let deps = ingress_deps(&queue, &names, &delivery, &tunnels, teller);
        let ticket_secrets = Arc::<TicketSecrets>::default();
        let (swap, secrets) = (Arc::clone(&config), Arc::clone(&ticket_secrets));
        let ingress =
            Ingress::start_on_hold(swap, queue.clone(), secrets, threads.arbiters(), deps);
        let ingress = Arc::new(ingress.context("cannot accept mail")?);
        let (description, described) = watch::channel(None);
        let steward = reconciler::new_reconciler(&queue, &delivery, described);
        let tasks = Tasks {
            until_shutdown: vec![runtime.spawn(lookup_task)],
            limiting,
            until_drained: doubting,
        };
        let parts = Self {
            path,
            started: Timestamp::now(),
            started_with,
            config,
            log,
            names: Arc::new(names),
            queue,
            peers,
            accounting,
            delivery,
            limits,
            tunnels,
            encryption,
            ingress,
            ticket_secrets,
            certificates: certificates::CertificateState::default(),
            foreign,
            runtime,
            credentials,
            listening: watch::Sender::new(ClusterListenerState::Off),
            steward,
            description,
            reloading: tokio::sync::Mutex::new(()),
            in_force: watch::Sender::new(in_force),
            is_open: Mutex::new(false),
            state: Mutex::new(RunState::Running),
        };
        Ok((Arc::new(parts), tasks))
    }

    pub(super) fn state(&self) -> RunState {
        match *self.state.lock() {
            RunState::Running if self.config.load().is_part => RunState::Starting,
            state => state,
        }
    }

    pub(super) fn set_state(&self, state: RunState) {
        *self.state.lock() = state;
    }

    /// Ends a drain. Has no effect on a node that is shutting down.
    pub(super) fn undrain(&self) {
        let mut state = self.state.lock();
        if *state == RunState::Draining {
            *state = RunState::Running;
        }
    }
}

/// Initializes a new store to the newest cluster format version, before any mail is accepted.
async fn init_level(queue: &Arc<Queue>, runtime: &Handle) -> Result<()> {
    let queue = Arc::clone(queue);
    let raised = runtime.spawn(async move { queue.init_level().await }).await;
    raised
        .context("the async runtime has shut down")?
        .context("cannot set the level of the new store")
}

/// Starts accounting. Must be called within the multi-thread runtime.
fn start_accounting(
    foundation: &AccountingSetup,
    queue: &Arc<Queue>,
    config: &Arc<ArcSwap<Config>>,
    resolver: &Arc<dyn Resolve>,
) -> Arc<Accounting> {
    let posting = HttpPoster::new(Arc::clone(resolver));
    let to_web_servers = WebhookAdapter { config: Arc::clone(config), posting };
    let socket = config.load().server.admin_socket.clone();
    let to_collector = CollectorConnector { meta: queue.clone(), peers: queue.peers(), socket };
    let accounting = Accounting::start(
        foundation,
        queue.clone(),
        queue.clone(),
        Arc::clone(config),
        Arc::new(to_collector),
        Arc::new(to_web_servers),
    );
    accounting.give_way(queue.me(), queue.clone());
    Arc::new(accounting)
}

/// The dependencies of ingress on the other components.
fn ingress_deps(
    queue: &Arc<Queue>,
    names: &Resolvers,
    delivery: &Arc<Delivery>,
    tunnels: &Arc<Tunnels>,
    teller: Arc<Announcer>,
) -> IngressDeps {
    let (addresses, sending) = (Arc::clone(tunnels), Arc::clone(delivery));
    IngressDeps {
        living: Arc::new(move |address| addresses.lives(address)),
        others: Some(teller),
        resolver: Arc::clone(&names.usual),
        members: queue.cluster(),
        exchangers: Some(Arc::clone(&names.exchangers)),
        warming_up: Some(WarmUpDeps {
            meta: queue.clone(),
            is_free: Arc::new(move |queue: &QueueName| sending.is_free(queue)),
            exchangers: Arc::clone(&names.exchangers),
        }),
    }
}

/// The number of queue partitions.
pub(super) fn partitions(queue: &Queue) -> u32 {
    let groups = queue.groups();
    let partitions = groups.iter().filter(|(group, _)| group.is_partition()).count();
    u32::try_from(partitions).unwrap_or(u32::MAX)
}
