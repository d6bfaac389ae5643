//! The operator's tasks, each as `docs/how-to/cluster.md` describes it.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use tokio::time::{Instant, sleep};

use crate::chaos::engine::POLL_INTERVAL;
use crate::chaos::engine::addresses::LISTENER;
use crate::cluster::{Cluster, Status};
use crate::node::eventually;

/// How long the cluster may take to move replicas and leaderships.
const MOVE_TIMEOUT: Duration = Duration::from_secs(180);

/// One task of an operator. Nodes are numbered from 0, in the order in which they were added.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Task {
    /// Drains this node, stops it and starts it again.
    DrainAndRestart(u8),
    /// Stops the node that has the floating listener, without a drain, and starts it again.
    RestartListenerOwner,
    /// Pushes a changed configuration.
    Push,
    /// Adds this many nodes, and waits until each of them leads a group.
    Add(u8),
    /// Removes this node from the cluster, and then stops it.
    Remove(u8),
    /// Drains and stops the node that has the floating listener, and replaces it with another
    /// machine.
    ReplaceListenerOwner,
    /// Replaces the cluster's CA, and forgets the old one.
    RotateCa,
}

impl Task {
    /// Does the task, and waits until the cluster can lose any node.
    pub(super) async fn execute(self, cluster: &mut Cluster) -> Result<()> {
        match self {
            Self::DrainAndRestart(node) => {
                drain_and_stop(cluster, node).await?;
                cluster.restart(node).await?;
            }
            Self::RestartListenerOwner => {
                let node = listener_owner(cluster).await?;
                cluster.terminate(node).await?;
                cluster.restart(node).await?;
            }
            Self::Push => {
                push(cluster, "<domain pushed.example>\n max-smtp-out 7\n</domain>\n").await?;
            }
            Self::Add(count) => add(cluster, count).await?,
            Self::Remove(node) => {
                let id = cluster.member(node).id.clone();
                cluster.mtactl(first(cluster)?, &["cluster", "remove", &id]).await?;
                wait_until_dropped(cluster, node).await?;
                cluster.retire(node).await?;
            }
            Self::ReplaceListenerOwner => {
                let node = listener_owner(cluster).await?;
                drain_and_stop(cluster, node).await?;
                cluster.wipe(node)?;
                cluster.replace(node).await?;
                wait_until_dropped(cluster, node).await?;
            }
            Self::RotateCa => rotate_ca(cluster).await?,
        }
        cluster.wait_healthy().await?;
        wait_for(cluster, "a node to spare", |status| status.can_lose_any > 0).await
    }
}

/// The node on which the operator runs the commands that work on any node.
pub(super) fn first(cluster: &Cluster) -> Result<u8> {
    cluster.all_running().first().copied().context("no node is running")
}

async fn wait_for(cluster: &Cluster, what: &str, holds: impl Fn(&Status) -> bool) -> Result<()> {
    let end = Instant::now() + MOVE_TIMEOUT;
    loop {
        let status = cluster.status().await;
        if status.as_ref().is_ok_and(&holds) {
            return Ok(());
        }
        ensure!(Instant::now() < end, "timed out waiting for {what}: {status:?}");
        sleep(POLL_INTERVAL).await;
    }
}

/// A removed node never learns of its removal, so another one is asked.
async fn wait_until_dropped(cluster: &Cluster, node: u8) -> Result<()> {
    let other = cluster.all_running().into_iter().find(|other| *other != node);
    let (other, id) = (other.context("no other node is running")?, &cluster.member(node).id);
    let end = Instant::now() + MOVE_TIMEOUT;
    while cluster.status_of(other).await?.members.iter().any(|member| member.id == *id) {
        ensure!(Instant::now() < end, "{id} is still a member");
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

async fn listener_owner(cluster: &mut Cluster) -> Result<u8> {
    let nodes = cluster.all_running();
    let network = &*cluster.topology.network()?;
    let has = |node: &u8| network.has_address(*node, network.on(LISTENER)).unwrap_or(false);
    eventually("an owner of the listener", async || nodes.iter().copied().find(has)).await
}

async fn drain_and_stop(cluster: &mut Cluster, node: u8) -> Result<()> {
    wait_for(cluster, "a node to spare", |status| status.can_lose_any > 0).await?;
    cluster.mtactl(node, &["drain"]).await?;
    cluster.terminate(node).await
}

async fn add(cluster: &mut Cluster, count: u8) -> Result<()> {
    let mut ids: Vec<String> = Vec::new();
    for _ in 0..count {
        let node = cluster.join().await?;
        ids.push(cluster.member(node).id.clone());
    }
    let lead = |status: &Status| ids.iter().all(|id| !status.led_by(id).is_empty());
    wait_for(cluster, "the new nodes to lead groups", lead).await
}

/// Pushes the shared part of a node's configuration, with these further lines.
pub(super) async fn push(cluster: &Cluster, lines: &str) -> Result<()> {
    let node = first(cluster)?;
    let directory = &cluster.member(node).directory;
    let path = directory.with_file_name("pushed");
    std::fs::write(&path, std::fs::read_to_string(directory.join("config"))? + lines)?;
    cluster.mtactl(node, &["config", "push", "--shared-part", &path.display().to_string()]).await?;
    cluster.wait_healthy().await
}

async fn rotate_ca(cluster: &Cluster) -> Result<()> {
    let node = first(cluster)?;
    cluster.mtactl(node, &["cluster", "ca", "replace"]).await?;
    cluster.mtactl(node, &["cluster", "operator", "ops", "--role", "admin"]).await?;
    cluster.mtactl(node, &["cluster", "ca", "forget"]).await.map(drop)
}

/// Fails if a node has exited by itself.
pub(super) fn check_exits(cluster: &mut Cluster) -> Result<()> {
    for node in cluster.all_running() {
        if cluster.has_ended(node)? {
            let errors = std::fs::read_to_string(cluster.member(node).directory.join("stderr"))?;
            bail!("node {node} has exited: {}", errors.trim());
        }
    }
    Ok(())
}
