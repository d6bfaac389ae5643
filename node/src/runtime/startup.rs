//! The first phase of startup: the steps that may have to wait for other nodes.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use convoy_accounting::AccountingSetup;
use convoy_cluster::pki::credentials::Credentials;
use convoy_cluster::rpc::dial::transport;
use convoy_cluster::{clock, probe};
use convoy_config::{ActiveConfigVersion, Config};
use convoy_state::api::{Meta as _, Peers};
use convoy_state::damage::DamageLog;
use convoy_state::meta::model::Change;
use convoy_store::db::FatalHook;
use convoy_store::repair::rebuild;
use convoy_store::{Queue, QueueOptions};
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tracing::info;

use super::cluster::duplicates::Claim;
use super::cluster::lost_spool::recorder::Recorder;
use super::cluster::{bootstrap, former, lost_spool};
use super::config::versions::{LocalConfig, foreign_listeners, newest_usable, print};
use super::queue_options::{accounting_setup, options};
use super::servers::cluster_rpc::RaftOnlyServer;
use super::{level, repair};

/// How long a new member waits for the shared configuration.
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a starting member waits for a version that makes a listener's address a floating one.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);

/// How often to check whether a rebuild has restored the cluster's state.
const REBUILD_POLL: Duration = Duration::from_millis(50);
/// How often a new member announces its address if that has changed.
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(2);

/// A node whose queue is open and whose configuration is known, but which does not yet accept or
/// send mail.
pub(super) struct OpenedNode {
    /// The node's own configuration file.
    pub(super) path: PathBuf,
    pub(super) credentials: Arc<Credentials>,
    pub(super) accounting_setup: AccountingSetup,
    pub(super) peers: Arc<dyn Peers>,
    pub(super) queue: Arc<Queue>,
    pub(super) config: Config,
    pub(super) in_force: ActiveConfigVersion,
    /// The tasks that probe the other nodes and keep the time.
    pub(super) tasks: [JoinHandle<()>; 2],
}

impl OpenedNode {
    /// Opens the queue, waiting for other nodes if necessary.
    pub(super) async fn new(
        opening: LocalConfig,
        credentials: &Arc<Credentials>,
        runtime: &Handle,
        fatal: FatalHook,
        damage: &DamageLog,
    ) -> Result<Self> {
        let local = &opening.local;
        former::set_aside(&local.server.spool, credentials)?;
        let checking = runtime.spawn(Claim::check(local.server.clone(), Arc::clone(credentials)));
        let claim = checking.await.context("the async runtime has shut down")??;
        let accounting_setup =
            accounting_setup(local)?.reporting_to(damage.clone(), credentials.card().is_some());
        let peers: Arc<dyn Peers> = transport(credentials);
        let spool = &local.server.spool;
        if rebuild::is_rebuilding(&repair::store_dir(spool)) {
            peers.learn(&repair::peers(spool, credentials));
        }
        let options = options(
            local,
            credentials,
            &accounting_setup,
            &peers,
            fatal.clone(),
            repair::store_dir(spool),
        )?;
        let queue = open_queue(options, spool, credentials, damage, runtime).await?;
        claim.record(&queue);
        runtime.spawn(repair::record_peers(spool.clone(), Arc::downgrade(&queue)));
        let path = opening.path.clone();
        lost_spool::note_store(spool);
        let recorder = Recorder::new(&path, &local.server, queue.me(), credentials.card());
        runtime.spawn(recorder.run(queue.cluster()));
        let settled = load_full_config(opening, Arc::clone(credentials), Arc::clone(&queue));
        let (config, in_force) =
            runtime.spawn(settled).await.context("the async runtime has shut down")??;
        runtime.spawn(claim.watch(Arc::downgrade(&queue), fatal));
        // Raising the level is a proposal, which needs a confirmed time.
        let probing = runtime.spawn(probe::run(queue.me(), Arc::clone(&peers), queue.health()));
        let tasks = [probing, start_clock(&config.server.spool, &queue, runtime)];
        let raising =
            level::reach(config.server.clone(), Arc::clone(credentials), Arc::clone(&queue));
        runtime.spawn(raising).await.context("the async runtime has shut down")??;
        let credentials = Arc::clone(credentials);
        Ok(Self { path, credentials, accounting_setup, peers, queue, config, in_force, tasks })
    }
}

/// Starts the task that decides which time the node uses. A single node has decided on return.
fn start_clock(spool: &Path, queue: &Arc<Queue>, runtime: &Handle) -> JoinHandle<()> {
    let beats = Arc::clone(queue);
    let deps = clock::ClockDeps {
        meta: queue.clone(),
        heartbeat_times: Box::new(move || beats.heartbeat_times()),
        groups: queue.clone(),
    };
    runtime.spawn(clock::start(spool, deps))
}

async fn open_queue(
    options: QueueOptions,
    spool: &Path,
    credentials: &Arc<Credentials>,
    damage: &DamageLog,
    runtime: &Handle,
) -> Result<Arc<Queue>> {
    let dir = options.dir.clone();
    let opening = runtime.spawn(Queue::open_reporting(options, damage.clone()));
    let opened = opening.await.context("the async runtime has shut down")?;
    let opened = opened.with_context(|| {
        // RocksDB reports a full disk only as text, so the disk is measured.
        let advice = convoy_store::missing_space(&dir).map(|bytes| {
            format!(" (its disk is full: delete {} MB of other files)", bytes.div_ceil(1_000_000))
        });
        format!("cannot open the queue in {}{}", spool.display(), advice.unwrap_or_default())
    })?;
    let credentials = Arc::clone(credentials);
    runtime
        .spawn_blocking(move || credentials.note_started())
        .await
        .context("the async runtime has shut down")??;
    Ok(opened)
}

/// Loads the complete configuration of a starting node, using the newest shared version that is
/// valid on this node. Must be called within the multi-thread runtime.
///
/// # Errors
///
/// Fails if no version is usable or the node's file is rejected. The diagnostics have then been
/// printed.
pub(crate) async fn load_full_config(
    opening: LocalConfig,
    credentials: Arc<Credentials>,
    queue: Arc<Queue>,
) -> Result<(Config, ActiveConfigVersion)> {
    let LocalConfig { path, standalone: alone, local } = opening;
    let joined = credentials.card().is_some_and(|card| !card.founder);
    if queue.awaits_rebuild_of_meta() {
        await_rebuild(&local, &credentials, &queue).await?;
    }
    if joined && !queue.cluster().borrow().members.contains_key(&queue.me()) {
        await_admission(&local, &credentials, &queue).await?;
    }
    let cluster = Arc::clone(&queue.cluster().borrow());
    let Some(active) = cluster.configuration.as_ref().map(|c| c.version) else {
        print(&alone.diagnostics);
        let Some(config) = alone.config else { bail!("{} is refused", path.display()) };
        return Ok((config, ActiveConfigVersion::default()));
    };
    let known = newest_usable(&path, &cluster, active, &*queue).await?;
    if cluster.members.len() < 2 || foreign_listeners(&known.0).next().is_none() {
        return Ok(known);
    }
    Ok(catch_up(&path, &local, &credentials, &queue, active).await?.unwrap_or(known))
}

/// Waits for a version after `active` with which all listeners can be opened. A node that was down
/// when `floating-address` was pushed could otherwise never start with a listener on that address.
async fn catch_up(
    path: &Path,
    local: &Config,
    credentials: &Arc<Credentials>,
    queue: &Arc<Queue>,
    mut active: u64,
) -> Result<Option<(Config, ActiveConfigVersion)>> {
    let Some(address) = local.server.cluster_listener else { return Ok(None) };
    let early = RaftOnlyServer::start(address, credentials, queue)
        .await
        .with_context(|| format!("cluster-listener {address}"))?;
    info!("a listener's address is not on this machine, waiting for a newer shared configuration");
    let mut watched = queue.cluster();
    let newer = async {
        loop {
            let cluster = Arc::clone(&watched.borrow_and_update());
            if let Some(newer) = cluster.configuration.as_ref().filter(|it| it.version > active) {
                active = newer.version;
                let loaded = newest_usable(path, &cluster, active, &**queue).await.ok()?;
                if foreign_listeners(&loaded.0).next().is_none() {
                    return Some(loaded);
                }
            }
            watched.changed().await.ok()?;
        }
    };
    let found = timeout(CATCH_UP_TIMEOUT, newer).await.ok().flatten();
    early.stop().await;
    Ok(found)
}

/// Waits until a rebuilt store has the cluster's current members and configuration. There is no
/// timeout, because a restart would not bring the peers back.
async fn await_rebuild(
    local: &Config,
    credentials: &Arc<Credentials>,
    queue: &Arc<Queue>,
) -> Result<()> {
    let address = local.server.cluster_listener.context("a member needs a cluster-listener")?;
    let early = RaftOnlyServer::start(address, credentials, queue)
        .await
        .with_context(|| format!("cluster-listener {address}"))?;
    info!("waiting for the other nodes to send the cluster's state");
    while queue.awaits_rebuild_of_meta() {
        tokio::time::sleep(REBUILD_POLL).await;
    }
    early.stop().await;
    Ok(())
}

/// Waits until this node's admission is applied locally, and with it every configuration pushed
/// earlier. Only then does the node know the cluster's current configuration.
async fn await_admission(
    local: &Config,
    credentials: &Arc<Credentials>,
    queue: &Arc<Queue>,
) -> Result<()> {
    let address = local.server.cluster_listener.context("a member needs a cluster-listener")?;
    let early = RaftOnlyServer::start(address, credentials, queue)
        .await
        .with_context(|| format!("cluster-listener {address}"))?;
    info!("waiting for the cluster's shared configuration");
    let me = queue.me();
    let mut cluster = queue.cluster();
    let admitted = cluster.wait_for(|cluster| cluster.members.contains_key(&me));
    let admitted = async {
        tokio::select! {
            known = timeout(ADMISSION_TIMEOUT, admitted) => known.is_ok_and(|known| known.is_ok()),
            () = announce_address(local, credentials, queue) => false,
        }
    };
    let in_time = admitted.await;
    early.stop().await;
    if !in_time {
        bail!(
            "the cluster did not reach this node at {} within {} s: check that cluster-listener \
             and cluster-address are correct",
            local.server.reached_at().unwrap_or_default(),
            ADMISSION_TIMEOUT.as_secs()
        );
    }
    Ok(())
}

/// Announces this node's address if it has changed since the join. Otherwise a new member that
/// moved before the cluster first reached it would wait in vain. Runs until it is dropped.
async fn announce_address(local: &Config, credentials: &Credentials, queue: &Queue) {
    let joined_as = credentials.card().map(|card| card.address);
    let Some(address) = local.server.reached_at().filter(|now| Some(now) != joined_as.as_ref())
    else {
        return std::future::pending().await;
    };
    let description = bootstrap::description(&local.server.host_name, address);
    loop {
        // Ignore a failure and retry: the change succeeds once this node has learnt from a member
        // which node is the leader.
        let _later = queue.change(Change::describe(queue.me(), &description)).await;
        tokio::time::sleep(ANNOUNCE_INTERVAL).await;
    }
}
