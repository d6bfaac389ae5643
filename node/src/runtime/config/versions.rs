//! Selection of the shared configuration's version at startup.
//!
//! The shared configuration is kept in the store, but the store's location is set in the node's own
//! file. Startup therefore first reads that file on its own. If the file is valid, or at least its
//! node-local settings are, startup opens the store and then loads the complete configuration.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use convoy_admin::ports::Refusal;
use convoy_cluster::pki::credentials::Credentials;
use convoy_config::{ActiveConfigVersion, Bundle, Config, Diagnostic};
use convoy_ingress::smtp::listener::is_foreign;
use convoy_state::api::Meta;
use convoy_state::meta::model::{Change, Cluster, Configuration};
use convoy_store::Queue;
use tokio::time::timeout;
use tracing::{error, info, warn};

use super::check::{self, Checked, Shared};
use crate::runtime::cluster::bootstrap;
use crate::runtime::servers::cluster_rpc::RaftOnlyServer;

/// A node's own configuration file, as loaded before the store is open.
pub(crate) struct LocalConfig {
    pub(crate) path: PathBuf,
    /// The file loaded on its own: either a complete configuration, or the node's part in a cluster
    /// that has no shared configuration yet.
    standalone: Checked,
    /// The node-local settings needed to open the store.
    pub(crate) local: Config,
}

/// How long a new member waits for the shared configuration.
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a starting member waits for a version that makes a listener's address a floating one.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);

/// How often to check whether a rebuild has restored the cluster's state.
const REBUILD_POLL: Duration = Duration::from_millis(50);
/// How often a new member announces its address if that has changed.
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(2);

/// Loads the node's own file for startup. Returns `None` if no shared configuration could make it
/// valid; the diagnostics have then been printed.
pub(crate) fn open(path: &Path, joining: bool) -> Option<LocalConfig> {
    let alone = check::read(path, None);
    let local = alone.config.clone().or_else(|| {
        // The file is not valid on its own, but the missing settings may be in the shared
        // configuration, which is unknown until the store is open. That is possible only if the
        // node is joining, or already has a store or cluster files.
        let possible = |config: &Config| {
            let exists = |name| config.server.spool.join(name).is_dir();
            let joins = joining || config.server.cluster_join.is_some();
            joins || exists("store") || exists("cluster")
        };
        check::read_local(path).filter(possible)
    });
    if local.is_none() {
        print(&alone.diagnostics);
    }
    Some(LocalConfig { path: path.to_owned(), standalone: alone, local: local? })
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

/// The listeners whose address is neither on this machine nor a floating address.
pub(super) fn foreign_listeners(config: &Config) -> impl Iterator<Item = SocketAddr> {
    let smtp = config.listeners.iter().map(|listener| listener.address);
    let api = config.api.listeners.iter().map(|listener| listener.address);
    smtp.chain(api).filter(|address| is_foreign(address.ip(), config))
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

async fn newest_usable(
    path: &Path,
    cluster: &Cluster,
    active: u64,
    meta: &dyn Meta,
) -> Result<(Config, ActiveConfigVersion)> {
    let mut refused = String::new();
    for version in cluster.history.iter().rev().map(|note| note.version) {
        let Some(configuration) = meta.configuration(version).await else { continue };
        let shared = shared(configuration)?;
        let path = path.to_owned();
        let checked = check::on_blocking_thread(move || check::read(&path, Some(&shared))).await?;
        print(&checked.diagnostics);
        if let Some(config) = checked.config {
            if version != active {
                warn!("version {version} of the configuration is in effect instead of {active}");
            }
            return Ok((config, ActiveConfigVersion { version, tried: active, refused }));
        }
        error!("version {version} of the configuration is refused");
        if version == active {
            refused = reason(&checked.diagnostics);
        }
    }
    bail!("{} is refused with every version of the cluster's configuration", path.display())
}

/// The active version of the shared configuration, if there is one.
pub(crate) fn active(meta: &dyn Meta) -> Result<Option<Shared>, Refusal> {
    let active = meta.cluster().borrow().configuration.clone();
    active.map(shared).transpose()
}

fn shared(configuration: Configuration) -> Result<Shared, Refusal> {
    let version = configuration.version;
    let bundle = Bundle::new(configuration.files)
        .map_err(|error| Refusal::Failed(format!("configuration, version {version}: {error}")))?;
    Ok(Shared { bundle, version: Some(version) })
}

/// The first error, with the number of further errors.
pub(crate) fn reason(diagnostics: &[Diagnostic]) -> String {
    let mut errors = diagnostics.iter().filter(|diagnostic| diagnostic.is_error());
    let first = errors.next().map(first_line).unwrap_or_default();
    match errors.count() {
        0 => first,
        more => format!("{first} (and {more} more)"),
    }
}

pub(crate) fn first_line(diagnostic: &Diagnostic) -> String {
    diagnostic.to_string().lines().next().unwrap_or_default().to_owned()
}

fn print(diagnostics: &[Diagnostic]) {
    for diagnostic in diagnostics {
        eprintln!("{diagnostic}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bootstrap_node_may_refer_to_sources_that_will_be_shared_later() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("node.conf");
        let (spool, log) = (directory.path().join("spool"), directory.path().join("mtad.log"));
        let own = format!(
            "spool {}\nlog-file {}\nsmtp-listener 127.0.0.1:2525 source=customers\n",
            spool.display(),
            log.display()
        );
        let founder = format!("{own}cluster-listener 127.0.0.1:2526\n");
        // Whether the file is accepted and, if so, whether it still needs the shared part.
        let begins = |text: &str| {
            std::fs::write(&path, text).unwrap();
            open(&path, false).map(|opening| opening.standalone.config.map(|config| config.is_part))
        };
        assert_eq!(begins(&founder), Some(Some(true)));
        let named = "<source customers>\n always-allow-relaying yes\n</source>\n";
        assert_eq!(begins(&format!("{founder}{named}")), Some(Some(false)));
        assert_eq!(begins(&own), None, "without a cluster there is no shared part");
    }
}
