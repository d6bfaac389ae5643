//! What a node is made of, started in order: accounting, limits, delivery, and reception last, so
//! that nothing is accepted before it can be kept and sent.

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

/// What outlives a reload and is asked by administration.
pub(crate) struct Parts {
    pub(super) path: PathBuf,
    pub(super) started: Timestamp,
    /// The configuration at the start, of which some holds until the next one.
    pub(super) started_with: Arc<Config>,
    pub(super) config: Arc<ArcSwap<Config>>,
    pub(super) log: Arc<Log>,
    pub(super) names: Arc<Names>,
    pub(super) queue: Arc<Queue>,
    /// The way to other nodes.
    pub(super) peers: Arc<dyn Peers>,
    pub(super) accounting: Arc<Accounting>,
    pub(super) delivery: Arc<Delivery>,
    pub(super) limits: Arc<limits::Driver>,
    pub(super) tunnels: Arc<Tunnels>,
    /// Policies and reports of encryption.
    pub(super) encryption: Arc<Encryption>,
    pub(super) ingress: Arc<Ingress>,
    /// What session tickets of clients are made of.
    pub(super) ticket_secrets: Arc<TicketSecrets>,
    /// What came of loading certificates.
    pub(super) certificates: certificates::Standing,
    /// What other nodes have told that they have in doubt.
    pub(super) foreign: Arc<Foreign>,
    pub(super) runtime: Handle,
    pub(super) credentials: Arc<Credentials>,
    pub(super) listening: watch::Sender<Listening>,
    pub(super) steward: Arc<Steward>,
    pub(super) description: watch::Sender<Option<Description>>,
    /// One reload at a time.
    pub(super) reloading: tokio::sync::Mutex<()>,
    /// The version of the shared configuration that the node runs with.
    pub(super) in_force: watch::Sender<InForce>,
    /// The start is complete: a partition has had a leader since.
    pub(super) is_open: Mutex<bool>,
    state: Mutex<RunState>,
}

/// Tasks that run beside the parts.
pub(super) struct Tasks {
    /// They end when the node begins to stop.
    pub(super) watching: Vec<JoinHandle<()>>,
    /// Shares limits with other nodes, until the last session has gone.
    pub(super) limiting: JoinHandle<()>,
    /// They go on until the last session has reported.
    pub(super) doubting: Vec<JoinHandle<()>>,
}

impl Parts {
    /// Starts them.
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

    /// Ends a drain. A node that stops goes on with that.
    pub(super) fn undrain(&self) {
        let mut state = self.state.lock();
        if *state == RunState::Draining {
            *state = RunState::Running;
        }
    }
}

/// Starts a new store at the newest level, before any mail is accepted.
async fn init_level(queue: &Arc<Queue>, runtime: &Handle) -> Result<()> {
    let queue = Arc::clone(queue);
    let raised = runtime.spawn(async move { queue.init_level().await }).await;
    raised.context("the runtime ended")?.context("cannot set the level of the new store")
}

/// To be called within the multi-thread runtime.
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

/// What reception asks of the other parts.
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

/// Into how many the queue is split.
pub(super) fn partitions(queue: &Queue) -> u32 {
    let groups = queue.groups();
    let partitions = groups.iter().filter(|(group, _)| group.is_partition()).count();
    u32::try_from(partitions).unwrap_or(u32::MAX)
}
