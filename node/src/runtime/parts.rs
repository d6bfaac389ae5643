//! What a node is made of, started in order: accounting, limits, delivery, and reception last, so
//! that nothing is accepted before it can be kept and sent.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, Result};
use arc_swap::ArcSwap;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::cluster_rpc::Listening;
use super::doubting::{Doubting, keep_doubts};
use super::encryption::Encryption;
use super::log::Log;
use super::names::Names;
use super::opened::Opened;
use super::repeats::{self, Teller};
use super::rpc::ToCollector;
use super::threads::Threads;
use super::webhooks::ToWebServers;
use super::{certificates, stewardship};
use crate::accounting::{Accounting, Foundation};
use crate::admin::ports::RunState;
use crate::clock::Timestamp;
use crate::cluster::credentials::Credentials;
use crate::cluster::doubt::Foreign;
use crate::cluster::egress::{self, Tunnels};
use crate::cluster::limits;
use crate::cluster::steward::Steward;
use crate::config::{Config, InForce};
use crate::delivery::{Delivery, Doors};
use crate::dns::Resolve;
use crate::id::QueueName;
use crate::ingress::{Ingress, Surroundings, WarmingUp};
use crate::queue::Queue;
use crate::queue::cluster::Description;
use crate::queue::door::Meta as _;
use crate::queue::raft::Peers;
use crate::tls::post::Posting;
use crate::tls::tickets::TicketSecrets;

/// What outlives a reload and is asked by administration.
pub(super) struct Parts {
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

        let (teller, telling) = repeats::teller();
        doubting.push(runtime.spawn(repeats::run(telling, queue.clone(), Arc::clone(&peers))));
        let around = around_ingress(&queue, &names, &delivery, &tunnels, teller);
        let ticket_secrets = Arc::<TicketSecrets>::default();
        let (swap, secrets) = (Arc::clone(&config), Arc::clone(&ticket_secrets));
        let ingress =
            Ingress::start_on_hold(swap, queue.clone(), secrets, threads.arbiters(), around);
        let ingress = Arc::new(ingress.context("cannot accept mail")?);
        let (description, described) = watch::channel(None);
        let steward = stewardship::steward(&queue, &delivery, described);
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
