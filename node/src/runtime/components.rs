//! The components of a node, started in order: accounting, limits, delivery, and ingress last, so
//! that no mail is accepted before it can be stored and sent.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, Result};
use arc_swap::ArcSwap;
use convoy_accounting::{Accounting, Foundation};
use convoy_admin::ports::RunState;
use convoy_base::clock::Timestamp;
use convoy_base::id::QueueName;
use convoy_cluster::egress::{self, Tunnels};
use convoy_cluster::in_doubt::Foreign;
use convoy_cluster::limits;
use convoy_cluster::membership::reconciler::Steward;
use convoy_cluster::pki::credentials::Credentials;
use convoy_config::{Config, InForce};
use convoy_delivery::{Delivery, Doors};
use convoy_dns::Resolve;
use convoy_http::post::Posting;
use convoy_ingress::{Ingress, Surroundings, WarmingUp};
use convoy_state::api::{Meta as _, Peers};
use convoy_state::meta::model::Description;
use convoy_store::Queue;
use convoy_tls::acceptor::tickets::TicketSecrets;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::adapters::dns::Names;
use super::adapters::webhooks::ToWebServers;
use super::cluster::dedup::{self, Teller};
use super::cluster::in_doubt::{Doubting, keep_doubts};
use super::cluster::reconciler;
use super::cluster::tls_policies::Encryption;
use super::config::certificates;
use super::log::Log;
use super::servers::cluster_rpc::Listening;
use super::servers::rpc::ToCollector;
use super::startup::Opened;
use super::threads::Threads;

/// The node's long-lived components, which survive reloads and which the admin service queries.
pub(crate) struct Parts {
    pub(super) path: PathBuf,
    pub(super) started: Timestamp,
    /// The configuration at startup. Some of its settings apply until the next restart.
    pub(super) started_with: Arc<Config>,
    pub(super) config: Arc<ArcSwap<Config>>,
    pub(super) log: Arc<Log>,
    pub(super) names: Arc<Names>,
    pub(super) queue: Arc<Queue>,
    /// Connections to the other nodes.
    pub(super) peers: Arc<dyn Peers>,
    pub(super) accounting: Arc<Accounting>,
    pub(super) delivery: Arc<Delivery>,
    pub(super) limits: Arc<limits::Driver>,
    pub(super) tunnels: Arc<Tunnels>,
    /// MTA-STS policies and TLS reports.
    pub(super) encryption: Arc<Encryption>,
    pub(super) ingress: Arc<Ingress>,
    /// The secrets that protect the TLS session tickets issued to clients.
    pub(super) ticket_secrets: Arc<TicketSecrets>,
    /// The results of loading the certificate files.
    pub(super) certificates: certificates::Standing,
    /// The in-doubt deliveries that other nodes have reported.
    pub(super) foreign: Arc<Foreign>,
    pub(super) runtime: Handle,
    pub(super) credentials: Arc<Credentials>,
    pub(super) listening: watch::Sender<Listening>,
    pub(super) steward: Arc<Steward>,
    pub(super) description: watch::Sender<Option<Description>>,
    /// Serializes reloads.
    pub(super) reloading: tokio::sync::Mutex<()>,
    /// The version of the shared configuration that the node runs with.
    pub(super) in_force: watch::Sender<InForce>,
    /// Whether startup is complete, which requires that a partition has had a leader.
    pub(super) is_open: Mutex<bool>,
    state: Mutex<RunState>,
}

/// The node's background tasks, grouped by when they are stopped.
pub(super) struct Tasks {
    /// Tasks that are aborted when shutdown begins.
    pub(super) watching: Vec<JoinHandle<()>>,
    /// The task that shares limits with other nodes. It runs until the last session has ended.
    pub(super) limiting: JoinHandle<()>,
    /// Tasks that run until the last session has reported its result.
    pub(super) doubting: Vec<JoinHandle<()>>,
}

impl Parts {
    /// Starts the components.
    pub(super) async fn start(
        opened: Opened,
        log: Arc<Log>,
        threads: &Threads,
    ) -> Result<(Arc<Self>, Tasks)> {
        let runtime = threads.runtime().clone();
        let Opened { path, credentials, foundation, peers, queue, config, in_force } = opened;
        init_level(&queue, &runtime).await?;
        let started_with = Arc::new(config);
        let config = Arc::new(ArcSwap::new(Arc::clone(&started_with)));

        let inside = runtime.enter();
        let (names, looking) = Names::new(&started_with.server)?;
        let accounting = start_accounting(&foundation, &queue, &config, &names.usual);
        drop(inside);
        let limits = limits::Driver::new(limits::Surroundings {
            meta: queue.clone(),
            work: queue.clone(),
            peers: Arc::clone(&peers),
            partitions: partitions(&queue),
        });
        let limiting = runtime.spawn(Arc::clone(&limits).run());
        let Doubting { journal, foreign, tasks: mut doubting } =
            keep_doubts(&started_with.server.spool, &queue, &runtime).await?;
        let encryption = Encryption::new(&queue, &names.usual, &config, &runtime);
        let tunnels = Arc::new(Tunnels::start(
            Arc::clone(&config),
            queue.as_ref(),
            Arc::clone(&peers),
            Arc::new(egress::System),
            &runtime,
        ));
        let doors = Doors {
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

        let (teller, telling) = dedup::teller();
        doubting.push(runtime.spawn(dedup::run(telling, queue.clone(), Arc::clone(&peers))));
        let around = around_ingress(&queue, &names, &delivery, &tunnels, teller);
        let ticket_secrets = Arc::<TicketSecrets>::default();
        let (swap, secrets) = (Arc::clone(&config), Arc::clone(&ticket_secrets));
        let ingress =
            Ingress::start_on_hold(swap, queue.clone(), secrets, threads.arbiters(), around);
        let ingress = Arc::new(ingress.context("cannot accept mail")?);
        let (description, described) = watch::channel(None);
        let steward = reconciler::steward(&queue, &delivery, described);
        let tasks = Tasks { watching: vec![runtime.spawn(looking)], limiting, doubting };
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
            certificates: certificates::Standing::default(),
            foreign,
            runtime,
            credentials,
            listening: watch::Sender::new(Listening::Off),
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
    foundation: &Foundation,
    queue: &Arc<Queue>,
    config: &Arc<ArcSwap<Config>>,
    resolver: &Arc<dyn Resolve>,
) -> Arc<Accounting> {
    let posting = Posting::new(Arc::clone(resolver));
    let to_web_servers = ToWebServers { config: Arc::clone(config), posting };
    let socket = config.load().server.admin_socket.clone();
    let to_collector = ToCollector { meta: queue.clone(), peers: queue.peers(), socket };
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
fn around_ingress(
    queue: &Arc<Queue>,
    names: &Names,
    delivery: &Arc<Delivery>,
    tunnels: &Arc<Tunnels>,
    teller: Arc<Teller>,
) -> Surroundings {
    let (addresses, sending) = (Arc::clone(tunnels), Arc::clone(delivery));
    Surroundings {
        living: Arc::new(move |address| addresses.lives(address)),
        others: Some(teller),
        resolver: Arc::clone(&names.usual),
        members: queue.cluster(),
        exchangers: Some(Arc::clone(&names.exchangers)),
        warming_up: Some(WarmingUp {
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
