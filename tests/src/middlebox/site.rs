//! The network, the middlebox and the cluster of one run, and what can be read from the cluster.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use convoy_proto::machine::{ListMachinesRequest, Machine};
use tokio::time::{Instant, timeout};

use super::addresses::{self, FIRST_STATIC, FLOATING, NAME_SERVER, NETWORK, WRONG_HOST};
use super::draw::{Draw, NODES, RECEIVERS, Sources, Way};
use super::history::Message;
use super::injector::Injector;
use super::{configuration, name_server, smtp};
use crate::certificates::TestCa;
use crate::chaos::floating::Watcher;
use crate::client::submit;
use crate::cluster::{Cluster, ClusterSpec};
use crate::network::Network;
use crate::node::{eventually, program};
use crate::objects::Objects;
use crate::simulation::control::is_simulated;
use crate::topology::Topology;
use crate::{programs, rows};

const CALL_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct Site {
    pub(super) cluster: Cluster,
    pub(super) injector: Arc<Injector>,
    /// The drawn node.
    pub(super) node: u8,
    submitted: usize,
}

impl Site {
    pub(super) async fn start(
        draw: Draw,
        way: Way,
        mtad: Option<PathBuf>,
        directory: &Path,
    ) -> Result<Self> {
        let (network, start) = (network().await?, Instant::now());
        let spaces: Vec<String> = (0..NODES).map(|node| network.namespace(node)).collect();
        let watcher = if is_simulated() {
            None
        } else {
            Some(Watcher::start(&spaces, start, directory).await?)
        };
        let trace = File::options().create(true).append(true).open(directory.join("trace"))?;
        let injector = Arc::new(Injector::new(draw, way, watcher, start, trace));
        let (ca, ca_file) = (TestCa::new("Receivers")?, directory.join("ca.pem"));
        std::fs::write(&ca_file, ca.pem())?;
        name_server::start(Arc::clone(&injector)).await?;
        smtp::start(Arc::clone(&injector), &ca).await?;

        let mtad = mtad.unwrap_or_else(|| program("mtad"));
        let shared = configuration::shared(draw, &mtad, directory, &ca_file).await?;
        let own = format!("queue-partitions {NODES}\nworker-threads 1\n{shared}");
        let mut spec = ClusterSpec::new(NODES, directory, own);
        spec.topology = Topology::Namespaces(network);
        spec.program = Some(mtad);
        let cluster = Box::pin(Cluster::bootstrap(spec)).await?;
        cluster.settle_leaders().await?;

        let node = cluster.wait_leader(&format!("p{}", draw.partition)).await?;
        let id = &cluster.member(node).id;
        injector.node.get_or_init(|| node);
        injector.note(&format!("{way:?}: {draw}; the drawn node is node{node}, {id}"));
        let path = directory.join("cluster.conf").display().to_string();
        std::fs::write(&path, shared + &configuration::virtual_mta(draw.sources, node, id))?;
        cluster.mtactl(0, &["config", "push", path.as_str()]).await?;
        cluster.wait_healthy().await?;
        let site = Self { cluster, injector, node, submitted: 0 };
        site.place_address().await?;
        Ok(site)
    }

    /// Waits until the floating address, if there is one, is on the drawn node.
    pub(super) async fn place_address(&self) -> Result<()> {
        if self.injector.draw.sources != Sources::Floating {
            return Ok(());
        }
        let owner = async || self.injector.owner(FLOATING);
        if eventually("an owner of the floating address", owner).await? != self.node {
            let (address, id) = (FLOATING.to_string(), self.cluster.member(self.node).id.as_str());
            self.injector.note("mtactl moves the floating address to the drawn node");
            let words = ["address", "move", address.as_str(), id, "--timeout", "20s"];
            self.cluster.mtactl(self.node, &words).await?;
        }
        Ok(())
    }

    /// Submits a message of 3 KB for each receiver to a node.
    pub(super) async fn submit_round(&mut self, node: u8) -> Result<()> {
        let body = format!("{}\n", "x".repeat(900)).repeat(3);
        let text = format!("x-virtual-mta: out\nSubject: x\n\n{body}");
        let (injector, listener) = (&self.injector, self.cluster.member(node).smtp);
        for receiver in 0..RECEIVERS {
            let number = self.submitted;
            self.submitted += 1;
            let message = Message { receiver, ..Message::default() };
            injector.history(|history| history.messages.insert(number, message));
            let to = addresses::recipient(number, receiver);
            timeout(CALL_TIMEOUT, submit(listener, &[to.as_str()], &text)).await??;
            injector.update(Some(number), |message| message.accepted = Some(injector.now()));
            injector.note(&format!("node {node} has accepted {to}"));
        }
        Ok(())
    }

    /// Records the findings that `mtactl top` would show on another node than the drawn one.
    pub(super) async fn read_health(&self) -> Result<()> {
        let directory = &self.cluster.member((self.node + 1) % NODES).directory;
        let mut client = Objects::connect(directory, CALL_TIMEOUT).await?.machines();
        for machine in client.list(ListMachinesRequest {}).await?.into_inner().machines {
            self.record_health(&machine);
        }
        Ok(())
    }

    fn record_health(&self, machine: &Machine) {
        let node = self.cluster.by_id(&format!("n{}", machine.node));
        let (Some(node), Some(report)) = (node, &machine.report) else { return };
        if let Some(impairment) = report.impairments.first() {
            let text = format!("node {node} was impaired: {}", impairment.detail);
            self.injector.history(|history| history.starvation = Some(text));
        }
        for finding in &machine.findings {
            self.injector.note(&format!("health: {}", finding.text));
            // The other findings are about the machine's clock, disk and load.
            if report.outages.iter().any(|outage| finding.text.contains(outage.detail.as_str())) {
                self.injector.history(|history| {
                    history.named.entry(node).or_insert_with(|| finding.text.clone());
                });
            }
        }
    }

    /// Records which recipients have bounced, and which are suppressed.
    pub(super) async fn read_results(&self) -> Result<()> {
        let rows = rows::read(&self.cluster.member(0).directory, "acct")?;
        anyhow::ensure!(!rows.is_empty(), "the accounting files are empty");
        for row in rows.iter().filter(|row| row["type"] == "b") {
            self.injector.update(addresses::message_of(&row["rcpt"]), |it| it.has_bounced = true);
        }
        let list = self.cluster.json(0, &["suppress", "list"]).await?;
        for entry in list["entry"].as_array().into_iter().flatten() {
            let number = entry["address"].as_str().and_then(addresses::message_of);
            self.injector.update(number, |it| it.is_suppressed = true);
        }
        Ok(())
    }

    /// Writes the cluster's view of itself to a file.
    pub(super) async fn save_health(&self, path: &Path) -> Result<()> {
        let mut text = String::new();
        for command in
            ["top", "cluster status", "address list", "show disabled sources", "why r0.example"]
        {
            let words: Vec<&str> = command.split(' ').collect();
            let output = self.cluster.mtactl_any(&words).await;
            let output = output.unwrap_or_else(|error| error.to_string());
            text += &format!("$ mtactl {command}\n{output}\n");
        }
        Ok(std::fs::write(path, text)?)
    }
}

/// A bridge with the servers' addresses, and the nodes with their static addresses.
async fn network() -> Result<Network> {
    let mut network = Network::with_base(NETWORK)?;
    network.grow(NODES - 1)?;
    for node in 0..NODES {
        let (space, ethernet) = (network.namespace(node), addresses::ethernet(node));
        let words = ["-n", space.as_str(), "link", "set", "eth0", "address", ethernet.as_str()];
        if !is_simulated() {
            programs::run("ip", &words).await?;
        }
        network.add_address(node, FIRST_STATIC + node)?;
    }
    for address in (0..RECEIVERS).map(addresses::server).chain([NAME_SERVER, WRONG_HOST]) {
        network.add_server(address)?;
    }
    Ok(network)
}
