//! Sets up a scenario: the network, the cluster, its addresses and the load.

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tokio::process::{Child, Command};

use super::command::{self, Cloud};
use super::mail::{self, HOST, LIMITED_DOMAIN, LIMITED_RECEIVER, MANY, PER_MINUTE, Routes};
use super::mail::{home_addresses, ipv4, ipv6};
use super::watcher::Watcher;
use super::{Goal, Setup, TIME_LIMIT, shell};
use crate::client::submit;
use crate::history::{At, Limit, Rule, Sent};
use crate::invariants::Violation;
use crate::load::{Load, Source};
use crate::network::Network;
use crate::node::eventually;
use crate::shim::Shim;
use crate::test_run::{RunSpec, TestRun};
use crate::topology::Topology;

pub(super) const NODES: [u8; 3] = [0, 1, 2];
/// The node that the steps apply to.
pub(super) const FIRST: u8 = 0;
/// The last octet of an address that is configured as floating, but is static on the first node.
pub(super) const STATIC: u8 = 110;
/// The port of the listeners on the first node's floating addresses.
pub(super) const LISTENER_PORT: u16 = 2525;
/// Runs a program as the same user, but without any capability.
const NO_CAPABILITIES: [&str; 3] = ["setpriv", "--bounding-set=-all", "--inh-caps=-all"];

/// A cluster under load, and what has been observed in it.
pub(super) struct Site {
    pub(super) setup: Setup,
    pub(super) directory: PathBuf,
    pub(super) run: TestRun,
    pub(super) watcher: Watcher,
    pub(super) routes: Routes,
    pub(super) cloud: Cloud,
    /// The lines of the shared configuration that make addresses float.
    pub(super) floating: String,
    pub(super) sources: Vec<Source>,
    /// The messages that steps have submitted.
    pub(super) singles: Vec<Sent>,
    pub(super) times: Vec<(Goal, Duration)>,
    /// The violations that a starved node would explain.
    pub(super) disturbances: Vec<Violation>,
    /// The programs beside the nodes, which run until the end.
    pub(super) programs: Vec<Child>,
    spaces: Vec<String>,
    /// The part of the nodes' own configuration that they share.
    shared: String,
}

impl Site {
    /// Starts everything, and waits until mail has left from every source address.
    pub(super) async fn start(setup: Setup, directory: &Path) -> Result<Self> {
        let mut network = network().await?;
        let spaces: Vec<String> = NODES.map(|node| network.namespace(node)).into();
        if setup.is_unprivileged {
            network.wrap_commands(&NO_CAPABILITIES);
        }
        let cloud = Cloud::new(directory)?;
        let local = command::local_configuration(setup, &cloud);
        let mut spec = RunSpec::new(3, Topology::Namespaces(network), directory.into(), Vec::new());
        spec.extra_config = format!("{}{local}", mail::COMMON);
        spec.shim = Some(Shim::build(directory)?);
        let mut run = TestRun::start(spec).await?;
        mail::start_receivers(&mut run).await?;
        let shared = run.cluster.shared().strip_suffix(&local).context("no local settings")?;
        let mut site = Self {
            shared: shared.to_owned(),
            watcher: Watcher::start(&spaces, run.start, directory).await?,
            programs: command::start_services(setup, &run.cluster, &spaces).await?,
            directory: directory.to_owned(),
            routes: Routes::new(setup),
            floating: String::new(),
            sources: Vec::new(),
            singles: Vec::new(),
            times: Vec::new(),
            disturbances: Vec::new(),
            setup,
            run,
            cloud,
            spaces,
        };
        if setup.floats {
            site.float_addresses().await?;
        } else {
            site.add_static_addresses().await?;
        }
        site.start_mail().await?;
        Ok(site)
    }

    async fn float_addresses(&mut self) -> Result<()> {
        self.shell(FIRST, &add_static(ipv4(STATIC))).await?;
        self.floating = format!("floating-address {}\n", ipv4(STATIC));
        for node in NODES {
            for address in home_addresses(node) {
                let line = format!("floating-address {address} group=g{node}");
                self.floating += &format!("{line} prefer={}\n", self.id(node));
            }
        }
        let many = self.setup.many.map(|many| many.directive(self.id(FIRST)));
        self.floating += &many.unwrap_or_default();
        self.push().await?;
        let count = self.setup.many.map_or(0, |_| MANY) + 2 * NODES.len();
        self.watcher
            .until("all addresses to have an owner", |seen| {
                NODES.iter().map(|node| seen.floating_on(*node).len()).sum::<usize>() == count
            })
            .await?;
        self.listen_on_floating_addresses().await
    }

    async fn listen_on_floating_addresses(&self) -> Result<()> {
        let line = |address| format!("smtp-listener {}\n", SocketAddr::new(address, LISTENER_PORT));
        let lines = home_addresses(FIRST).map(line).concat();
        for node in NODES {
            let path = self.run.cluster.member(node).directory.join("config");
            std::fs::write(&path, std::fs::read_to_string(&path)? + &lines)?;
            self.run.cluster.mtactl(node, &["reload"]).await?;
        }
        Ok(())
    }

    async fn add_static_addresses(&self) -> Result<()> {
        for node in NODES {
            self.shell(node, &home_addresses(node).map(add_static).join("; ")).await?;
        }
        self.push().await
    }

    async fn start_mail(&mut self) -> Result<()> {
        let listeners = self.run.cluster.listeners();
        // One recipient for each second that a scenario may take.
        let backlog: Vec<_> =
            (0..TIME_LIMIT.as_secs()).map(|n| format!("{n}@{LIMITED_DOMAIN}")).collect();
        let backlog: Vec<_> = backlog.iter().map(String::as_str).collect();
        for (to, listener) in backlog.chunks(100).zip(listeners.iter().cycle()) {
            let text = "x-virtual-mta: route0\nSubject: x\n\nhello";
            let accepted = async || submit(*listener, to, text).await.ok();
            eventually("the node to accept mail", accepted).await?;
        }
        let rule = Rule::Recipients(PER_MINUTE, Duration::from_secs(60));
        self.run.limits.push(Limit { receiver: LIMITED_RECEIVER, source: None, rule });
        let loads = self.routes.loads(&listeners);
        self.sources = loads.into_iter().map(|load| self.run.send(load)).collect();
        self.limited_mail_flows().await?;
        self.mail_flows().await
    }

    /// Waits for a new message of the backlog behind the rate limit.
    pub(super) async fn limited_mail_flows(&self) -> Result<()> {
        let (log, now) = (&self.run.receiver_log, self.run.now());
        let next = async || log.first_accepted(now, |t| t.receiver == LIMITED_RECEIVER);
        eventually("mail under the rate limit", next).await.map(drop)
    }

    /// The whole shared configuration.
    pub(super) fn configuration(&self) -> String {
        let routes = self.routes.configuration(&self.run.receivers);
        format!("{}{routes}{}", self.shared, self.floating)
    }

    pub(super) async fn push(&self) -> Result<()> {
        let path = self.directory.join("cluster.conf");
        std::fs::write(&path, self.configuration())?;
        self.run.cluster.mtactl(FIRST, &["config", "push", &path.display().to_string()]).await?;
        self.run.cluster.wait_healthy().await
    }

    pub(super) fn id(&self, node: u8) -> &str {
        &self.run.cluster.member(node).id
    }

    /// A command that runs `program` in a node's namespace.
    pub(super) fn command(&self, node: u8, program: &str) -> Command {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.spaces[usize::from(node)], program]);
        command.current_dir(&self.directory).kill_on_drop(true);
        command
    }

    /// Runs a shell script in a node's namespace, and returns its standard output.
    pub(super) async fn shell(&self, node: u8, script: &str) -> Result<String> {
        let output = self.command(node, "sh").args(["-ec", script]).output().await?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "on node {node}, `{script}` failed: {text}{errors}");
        Ok(text)
    }

    /// Waits for a message from `source` that began after `after`, and returns when it arrived.
    pub(super) async fn mail_from(&self, source: IpAddr, after: At) -> Result<At> {
        eventually(&format!("mail from {source} after {after:.1?}"), async || {
            self.run.receiver_log.first_accepted(after, |t| t.source == source && t.began > after)
        })
        .await
    }

    /// Waits for a new message from every source address.
    pub(super) async fn mail_flows(&self) -> Result<()> {
        let now = self.run.now();
        for source in &self.routes.sources {
            self.mail_from(*source, now).await?;
        }
        Ok(())
    }

    /// The load of one further message from `source`, which is submitted to `listener`.
    pub(super) fn single(&self, source: IpAddr, listener: SocketAddr) -> Load {
        self.routes.single(source, listener, self.singles.len() as u32)
    }

    /// Submits a single message, and fails unless it is accepted.
    pub(super) async fn submit(&mut self, load: Load) -> Result<()> {
        let listener = load.nodes[0];
        let sent = self.run.send(load).finish().await;
        ensure!(sent.iter().all(Sent::is_accepted), "{listener} accepted no mail: {sent:?}");
        self.singles.extend(sent);
        Ok(())
    }
}

/// The command that adds a static address.
pub(super) fn add_static(address: IpAddr) -> String {
    let option = if address.is_ipv6() { " nodad" } else { "" };
    format!("ip address add {} dev eth0{option}", with_prefix(address))
}

/// An address with the prefix length of the bridge's network.
pub(super) fn with_prefix(address: IpAddr) -> String {
    format!("{address}/{}", if address.is_ipv6() { 64 } else { 24 })
}

/// A bridge with two IPv4 networks and an IPv6 network.
async fn network() -> Result<Network> {
    let mut network = Network::with_base([192, 0, 2])?;
    network.grow(2)?;
    let addresses = |ip: &str, last: u8, device: &str| {
        format!(
            "{ip} address add 198.18.0.{last}/16 dev {device}\n\
             {ip} address add {}/64 dev {device} nodad\n",
            ipv6(last)
        )
    };
    let of_node = |node| addresses(&format!("ip -n {}", network.namespace(node)), node + 1, "eth0");
    shell(&(addresses("ip", HOST, &network.bridge()) + &NODES.map(of_node).concat())).await?;
    Ok(network)
}
