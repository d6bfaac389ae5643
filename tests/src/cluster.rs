//! A test cluster of real `mtad` processes: bootstrap and join, and killing, pausing, restarting,
//! wiping and replacing nodes.

mod health;
mod lifecycle;
mod status;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rustix::process::Signal;
use tokio::time::{Instant, sleep};

pub use self::status::{GroupStatus, MemberStatus, Status};
use crate::client::submit;
use crate::disk::SmallDisk;
use crate::node::{Launch, Node, eventually, json, mtactl_as, program};
use crate::proxy::{LinkConditions, Proxy};
use crate::shim::{Control, Shim};
use crate::throttle::Throttle;
use crate::topology::Topology;

/// How long a cluster may take to become healthy.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(120);
/// The interval between status polls.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// If set, the `worker-threads` of every node that this process starts. The directive is
/// node-local, so it cannot be part of the shared configuration, which tests push.
pub static WORKER_THREADS: OnceLock<u16> = OnceLock::new();

/// The shared directive with which a cluster keeps its leaders on a busy machine.
pub const STEADY_LEADERS: &str = "cluster-election-timeout 2s\n";

/// The specification of a cluster to start.
pub struct ClusterSpec {
    /// The initial number of nodes. A single node runs standalone, without a cluster.
    pub nodes: u8,
    /// The network on which the nodes run.
    pub topology: Topology,
    /// The parent of the nodes' directories.
    pub directory: PathBuf,
    /// The configuration that all nodes share.
    pub shared: String,
    /// A fault injection library to preload into every node.
    pub shim: Option<Shim>,
    /// If set, every node gets its own file system of this many MiB.
    pub disk_mib: Option<u32>,
    /// Whether to put a proxy in front of every cluster listener.
    pub proxies: bool,
    /// The round-trip time that each node's proxy has from the start.
    pub round_trip: Duration,
    /// An alternative `mtad` binary for each node's first start. Its `mtactl` must be in the same
    /// directory.
    pub program: Option<PathBuf>,
}

impl ClusterSpec {
    /// A specification for nodes on loopback, without fault injection.
    #[must_use]
    pub fn new(nodes: u8, directory: &Path, shared: String) -> Self {
        Self {
            nodes,
            topology: Topology::loopback(),
            directory: directory.to_owned(),
            shared,
            shim: None,
            disk_mib: None,
            proxies: false,
            round_trip: Duration::ZERO,
            program: None,
        }
    }

    /// Like [`Self::new`], with [`STEADY_LEADERS`]. Use it unless failover is the test's subject.
    #[must_use]
    pub fn steady(nodes: u8, directory: &Path, mut shared: String) -> Self {
        if nodes > 1 {
            shared += STEADY_LEADERS;
        }
        Self::new(nodes, directory, shared)
    }
}

/// A running cluster. Nodes are numbered from 0 in the order in which they were added, and numbers
/// are never reused.
pub struct Cluster {
    /// The network on which the nodes run.
    pub topology: Topology,
    members: Vec<Member>,
    plan: Template,
}

/// The settings that apply to every node.
struct Template {
    directory: PathBuf,
    shared: String,
    shim: Option<Shim>,
    disk_mib: Option<u32>,
    proxies: bool,
    round_trip: Duration,
    program: Option<PathBuf>,
    clustered: bool,
}

/// A node of the cluster, running or not.
pub struct Member {
    /// The node's directory.
    pub directory: PathBuf,
    /// The address of its SMTP listener.
    pub smtp: SocketAddr,
    /// The address of its cluster listener.
    pub peer: SocketAddr,
    /// Its id in the cluster, such as `n1`; empty until it has joined.
    pub id: String,
    launch: Launch,
    state: State,
    proxy: Option<Proxy>,
    // Declared after `state`, so that the process is killed before the disk is unmounted.
    disk: Option<SmallDisk>,
}

enum State {
    Running(Node),
    Paused(Node),
    /// Stopped, and expected to restart.
    Down,
    /// Permanently removed.
    Gone,
}

impl Cluster {
    /// Starts the nodes, bootstraps the cluster and waits until it is healthy.
    ///
    /// # Errors
    ///
    /// Fails if a node or a command fails, or the cluster does not become healthy in time.
    pub async fn bootstrap(plan: ClusterSpec) -> Result<Self> {
        let ClusterSpec {
            nodes,
            topology,
            directory,
            shared,
            shim,
            disk_mib,
            proxies,
            round_trip,
            program,
        } = plan;
        let clustered = nodes > 1;
        let plan =
            Template { directory, shared, shim, disk_mib, proxies, round_trip, program, clustered };
        let mut cluster = Self { topology, members: Vec::new(), plan };
        let first = cluster.prepare().await?;
        cluster.start(first).await?;
        if clustered {
            cluster.mtactl(first, &["cluster", "init"]).await?;
        }
        cluster.learn_id(first).await?;
        for _ in 1..nodes {
            cluster.join().await?;
        }
        cluster.wait_healthy().await?;
        cluster.balance_leaders().await?;
        Ok(cluster)
    }

    /// Balances group leadership across the nodes now, instead of waiting for the automatic
    /// rebalancing.
    async fn balance_leaders(&self) -> Result<()> {
        if !self.plan.clustered {
            return Ok(());
        }
        // With more than three nodes, a preferred leader may still be receiving its replica.
        let balance = async || self.mtactl_any(&["cluster", "balance"]).await.ok();
        eventually("a balancing of the leaders", balance).await?;
        let end = Instant::now() + HEALTH_TIMEOUT;
        loop {
            let status = self.status().await?;
            let imbalance = status.imbalance(&self.running_ids());
            let Some(why) = imbalance else { return self.wait_healthy().await };
            ensure!(Instant::now() < end, "{why}");
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Creates the directory and configuration for one more node, and returns its number.
    async fn prepare(&mut self) -> Result<u8> {
        let number = u8::try_from(self.members.len())?;
        self.topology.grow(number)?;
        let directory = self.plan.directory.join(format!("node{number}"));
        std::fs::create_dir_all(&directory)?;
        let mount = |mib| SmallDisk::mount(&directory, mib);
        let disk = self.plan.disk_mib.map(mount).transpose()?;
        if disk.is_some() {
            // The harness's own records must not depend on free space on the node's disk.
            for name in ["stderr", "chaos-synced"] {
                std::os::unix::fs::symlink(directory.with_extension(name), directory.join(name))?;
            }
        }
        let (smtp, peer) = (self.topology.free_port(number)?, self.topology.free_port(number)?);
        let mut launch = Launch {
            directory: directory.clone(),
            command_prefix: self.topology.command_prefix(number),
            program: self.plan.program.clone(),
            ..Launch::default()
        };
        if let Some(shim) = &self.plan.shim {
            launch.environment = shim.environment(&directory)?;
        }
        launch.environment.extend(self.topology.environment(number));
        let proxy = if self.plan.proxies {
            let proxy = self.topology.start_proxy(number, peer).await?;
            proxy.set(LinkConditions::round_trip(self.plan.round_trip));
            Some(proxy)
        } else {
            None
        };
        let (id, state) = (String::new(), State::Down);
        let member = Member { directory, smtp, peer, id, launch, state, proxy, disk };
        std::fs::write(member.directory.join("config"), self.configuration(&member, number))?;
        self.members.push(member);
        Ok(number)
    }

    fn configuration(&self, member: &Member, number: u8) -> String {
        let (directory, smtp, peer) = (member.directory.display(), member.smtp, member.peer);
        let contact = member.proxy.as_ref().map_or(peer, |proxy| proxy.address);
        let cluster = if self.plan.clustered {
            format!("cluster-listener {peer}\ncluster-address {contact}\n")
        } else {
            String::new()
        };
        let threads = WORKER_THREADS.get().map(|count| format!("worker-threads {count}\n"));
        let threads = threads.unwrap_or_default();
        format!(
            "spool {directory}/spool\nlog-file {directory}/mtad.log\n\
             admin-socket {directory}/mtad.sock\nhost-name {}\nsmtp-listener {smtp}\n\
             {threads}{cluster}{}",
            host_name(number),
            self.plan.shared
        )
    }

    /// Starts a new node, joins it to the cluster and returns its number.
    ///
    /// # Errors
    ///
    /// Fails if no join token is issued or the node does not become ready.
    pub async fn join(&mut self) -> Result<u8> {
        let contact = self.running().context("no node is running")?;
        self.join_at(contact).await
    }

    /// Starts a new node that joins through the node `contact`, and returns its number.
    ///
    /// # Errors
    ///
    /// As [`Cluster::join`].
    pub async fn join_at(&mut self, contact: u8) -> Result<u8> {
        let token = self.mtactl(contact, &["cluster", "token"]).await?;
        self.join_with(contact, token.trim()).await
    }

    async fn join_with(&mut self, contact: u8, token: &str) -> Result<u8> {
        let contact = self.member(contact).peer;
        let number = self.prepare().await?;
        self.restart_with(number, &["--join", &contact.to_string(), "--token", token]).await?;
        self.learn_id(number).await?;
        Ok(number)
    }

    /// Asks a node for its id, which changes when it joins again.
    ///
    /// # Errors
    ///
    /// Fails if the node does not respond.
    pub async fn learn_id(&mut self, number: u8) -> Result<()> {
        let reply = self.json(number, &["status"]).await?;
        let id = reply["mta"]["hostId"].as_u64();
        let id = id.with_context(|| format!("no node id in {reply}"))?;
        self.member_mut(number).id = format!("n{id}");
        Ok(())
    }

    async fn start(&mut self, number: u8) -> Result<()> {
        let member = self.member_mut(number);
        let node = Node::launch(&member.launch).await;
        let node = node.with_context(|| {
            let log = std::fs::read_to_string(member.directory.join("mtad.log"));
            format!("node {number}; its log ends:\n{}", last_lines(&log.unwrap_or_default(), 30))
        })?;
        member.state = State::Running(node);
        Ok(())
    }

    /// The node with this number.
    ///
    /// # Panics
    ///
    /// Panics if no node has this number.
    #[must_use]
    pub fn member(&self, number: u8) -> &Member {
        &self.members[usize::from(number)]
    }

    fn member_mut(&mut self, number: u8) -> &mut Member {
        &mut self.members[usize::from(number)]
    }

    /// Numbers of the nodes for which `wanted` holds.
    fn numbers(&self, wanted: impl Fn(&State) -> bool) -> Vec<u8> {
        let members = self.members.iter().zip(0..);
        members.filter(|(member, _)| wanted(&member.state)).map(|(_, number)| number).collect()
    }

    /// The nodes that are running and not paused.
    #[must_use]
    pub fn all_running(&self) -> Vec<u8> {
        self.numbers(|state| matches!(state, State::Running(_)))
    }

    /// Nodes that belong to the cluster, running or not.
    #[must_use]
    pub fn all(&self) -> Vec<u8> {
        self.numbers(|state| !matches!(state, State::Gone))
    }

    fn running(&self) -> Option<u8> {
        self.all_running().first().copied()
    }

    /// The node with this id.
    #[must_use]
    pub fn by_id(&self, id: &str) -> Option<u8> {
        let found = self.members.iter().position(|member| member.id == id);
        found.and_then(|number| u8::try_from(number).ok())
    }

    /// The SMTP listeners of all nodes that belong to the cluster.
    #[must_use]
    pub fn listeners(&self) -> Vec<SocketAddr> {
        self.all().into_iter().map(|number| self.member(number).smtp).collect()
    }

    /// Runs `mtactl` against a node.
    ///
    /// # Errors
    ///
    /// Fails if `mtactl` fails.
    pub async fn mtactl(&self, number: u8, arguments: &[&str]) -> Result<String> {
        let Member { directory, launch, .. } = self.member(number);
        let mtad = launch.program.clone().unwrap_or_else(|| program("mtad"));
        mtactl_as(&mtad.with_file_name("mtactl"), directory, arguments).await
    }

    /// Runs `mtactl --json` against a node and returns the `data` of its output.
    ///
    /// # Errors
    ///
    /// Fails if `mtactl` fails.
    pub async fn json(&self, number: u8, arguments: &[&str]) -> Result<serde_json::Value> {
        json(&self.member(number).directory, arguments).await
    }

    /// Submits a short message to a node.
    ///
    /// # Errors
    ///
    /// Fails if the node does not accept it.
    pub async fn submit_to(&self, number: u8, to: &str) -> Result<()> {
        submit(self.member(number).smtp, &[to], "Subject: x\n\nhello").await.map(drop)
    }

    /// Runs `mtactl` against one running node after another until it succeeds.
    ///
    /// # Errors
    ///
    /// Returns the last error if it fails on all nodes.
    pub async fn mtactl_any(&self, arguments: &[&str]) -> Result<String> {
        let mut last = anyhow::anyhow!("no node is running");
        for number in self.all_running() {
            match self.mtactl(number, arguments).await {
                Ok(text) => return Ok(text),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// Pauses queues, also if some nodes cannot confirm that.
    ///
    /// # Errors
    ///
    /// Fails if no node has stored the pause.
    pub async fn pause_despite_faults(&self, queues: &str) -> Result<()> {
        let mut last = anyhow::anyhow!("no node is running");
        for number in self.all_running() {
            match self.mtactl(number, &["pause", "queue", queues]).await {
                Err(error) if !format!("{error:#}").contains("has not confirmed") => last = error,
                _ => return Ok(()),
            }
        }
        Err(last)
    }

    /// The cluster status according to the first node that responds.
    ///
    /// # Errors
    ///
    /// Fails if no node responds.
    pub async fn status(&self) -> Result<Status> {
        Status::parse(&self.mtactl_any(&["--json", "cluster", "status"]).await?)
    }

    /// The cluster status according to this node.
    ///
    /// # Errors
    ///
    /// Fails if the node does not respond.
    pub async fn status_of(&self, number: u8) -> Result<Status> {
        Status::parse(&self.mtactl(number, &["--json", "cluster", "status"]).await?)
    }

    /// The node that leads a group.
    ///
    /// # Errors
    ///
    /// Fails if the group has no leader or no node responds.
    pub async fn leader(&self, group: &str) -> Result<u8> {
        let status = self.status().await?;
        let leader = status.leader(group).with_context(|| format!("{group} has no leader"))?;
        self.by_id(leader).with_context(|| format!("{leader} is not a node of this cluster"))
    }

    /// The number of queued recipients that the cluster reports.
    ///
    /// # Errors
    ///
    /// Fails if no node responds.
    pub async fn queued(&self) -> Result<usize> {
        let reply: serde_json::Value =
            serde_json::from_str(&self.mtactl_any(&["--json", "status"]).await?)?;
        let count = |kind: &str| {
            let found = reply.pointer(&format!("/data/status/queue/{kind}/rcp"));
            found.and_then(serde_json::Value::as_u64)
        };
        let (smtp, other) = (count("smtp"), count("other"));
        let total = smtp.with_context(|| format!("no queue in {reply}"))? + other.unwrap_or(0);
        Ok(usize::try_from(total)?)
    }
}

/// The host name that a node sends in `EHLO`.
#[must_use]
pub fn host_name(number: u8) -> String {
    format!("node{number}.cluster.example")
}

/// The node that sends this host name in `EHLO`.
#[must_use]
pub fn node_named(name: &str) -> Option<u8> {
    name.strip_prefix("node")?.strip_suffix(".cluster.example")?.parse().ok()
}

fn last_lines(text: &str, count: usize) -> String {
    let lines: Vec<_> = text.lines().collect();
    lines[lines.len().saturating_sub(count)..].join("\n")
}

/// Creates an empty directory for a cluster, removing the files of any earlier run.
///
/// # Errors
///
/// Fails if the old files cannot be removed.
pub fn fresh_directory(name: &str) -> Result<PathBuf> {
    let directory = std::env::temp_dir().join(name);
    crate::disk::sweep(&directory);
    if directory.exists() {
        std::fs::remove_dir_all(&directory)
            .with_context(|| format!("cannot remove {}", directory.display()))?;
    }
    std::fs::create_dir_all(&directory)?;
    Ok(Path::new(&directory).to_owned())
}
