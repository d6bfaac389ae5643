//! Raises the cluster level of a starting node to [`OLDEST_LEVEL`], below which it does not serve.
//!
//! The meta group refuses a level until every member has reported that it can read it. A single node
//! therefore passes at once, and a stopped cluster when its last node has started with this release.
//! Until then the node only takes part in Raft, in the old format, so members that still run an old
//! release keep working.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use convoy_base::clock::monotonic;
use convoy_base::id::NodeId;
use convoy_cluster::pki::credentials::Credentials;
use convoy_config::settings::Server;
use convoy_state::api::{Meta as _, RaftGroups as _};
use convoy_state::format::{OLDEST_LEVEL, formats};
use convoy_state::meta::model::{Change, Cluster, NodeDescription};
use convoy_store::Queue;
use sd_notify::NotifyState;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use super::adapters::health::notify_systemd;
use super::output::print_line;
use super::servers::cluster_rpc::RaftOnlyServer;
use super::servers::waiting::refuse_calls;

const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// A proposal may wait for a leader that has gone.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(2);
/// Nodes that start together need this long to elect a leader and to report their versions.
const PATIENCE: Duration = Duration::from_secs(3);

/// Resolves when the node may serve. There is no timeout, because a restart would not upgrade the
/// other members. Must be called within the multi-thread runtime.
pub(super) async fn reach(
    server: Server,
    credentials: Arc<Credentials>,
    queue: Arc<Queue>,
) -> Result<()> {
    queue.init_level().await.context("cannot set the level of the new store")?;
    let cluster = || Arc::clone(&queue.cluster().borrow());
    let found = cluster().level;
    if found >= OLDEST_LEVEL {
        return Ok(());
    }
    let mut early = None;
    if let Some(address) = server.cluster_listener.filter(|_| cluster().members.len() > 1) {
        let started = RaftOnlyServer::start(address, &credentials, &queue).await;
        early = Some(started.with_context(|| format!("cluster-listener {address}"))?);
    }
    let (began, mut reported, mut socket) = (monotonic(), Vec::new(), JoinSet::new());
    let mut last_error = None;
    while cluster().level < OLDEST_LEVEL {
        let (known, me) = (cluster(), queue.me());
        let old = known.members.iter().filter(|(_, member)| member.level < OLDEST_LEVEL);
        let mut awaited: Vec<NodeId> = old.map(|it| *it.0).filter(|node| *node != me).collect();
        let raise = || awaited.is_empty().then(|| Change::raise_level(OLDEST_LEVEL));
        if let Some(change) = description(&known, &server, &queue).or_else(raise) {
            // The next round shows whether it has taken effect.
            if let Ok(Err(error)) = timeout(PROPOSAL_TIMEOUT, queue.change(change)).await
                && last_error.replace(error.to_string()) != last_error
            {
                info!("the cluster level cannot be raised yet: {error}");
            }
        }
        if monotonic() - began > PATIENCE && cluster().level < OLDEST_LEVEL {
            give_up_leadership(&queue, &awaited).await;
            if awaited.is_empty() {
                // They can all read the level, so a quorum is missing.
                awaited.extend(known.members.keys().filter(|node| **node != me));
            }
            if awaited != reported {
                let (path, text) = (server.admin_socket.clone(), report(&known, &awaited));
                socket.shutdown().await;
                socket.spawn(async move {
                    if let Err(error) = refuse_calls(&path, text).await {
                        warn!("mtactl cannot show why this node waits: {error:#}");
                    }
                });
                reported = awaited;
            }
        }
        sleep(RETRY_INTERVAL).await;
    }
    socket.shutdown().await;
    if let Some(early) = early {
        early.stop().await;
    }
    info!("the cluster level was raised from {found} to {}", cluster().level);
    Ok(())
}

/// The change that records this node's release and address, unless the cluster has them. The node
/// counts as leaving, so that the members of an old release give it no leadership.
fn description(cluster: &Cluster, server: &Server, queue: &Queue) -> Option<Change> {
    let known = cluster.members.get(&queue.me())?.description();
    let own = NodeDescription {
        address: server.reached_at().unwrap_or_else(|| known.address.clone()),
        level: formats().newest,
        version: convoy_base::version().to_owned(),
        leaving: cluster.members.len() > 1,
        ..known.clone()
    };
    let is_due = own != known && !queue.health().process().may_be_duplicate();
    is_due.then(|| Change::describe(queue.me(), &own))
}

/// Hands the groups that this node has won in an election to `old` members, which send their mail.
async fn give_up_leadership(queue: &Queue, old: &[NodeId]) {
    for group in queue.figures().into_iter().map(|status| status.group) {
        if let Some(to) = queue.successors(group).into_iter().find(|node| old.contains(node))
            && let Err(error) = queue.transfer(group, to).await
        {
            tracing::debug!("{to} does not take over {group} yet: {error}");
        }
    }
}

/// Logs what the node waits for, and returns that text.
fn report(cluster: &Cluster, awaited: &[NodeId]) -> String {
    let names = awaited.iter().map(|node| format!("{node} ({})", cluster.shown_name(*node)));
    let text = format!(
        "not ready: waiting for {}. The cluster is at level {}, and this release needs level \
         {OLDEST_LEVEL}. Either start every node with this release, or go back to the previous \
         release here and upgrade by way of 0.6.0 and `mtactl cluster upgrade --finish`. If a \
         member is lost permanently, go back and remove it with `mtactl cluster remove`",
        names.collect::<Vec<_>>().join(", "),
        cluster.level
    );
    warn!("{text}");
    print_line(format_args!("mtad: {text}"));
    notify_systemd(NotifyState::Status(&text));
    // The operator upgrades the next node only after `systemctl start` has returned.
    notify_systemd(NotifyState::Ready);
    text
}
