//! Sends a campaign and transactional mail to a seeded model of the Internet, and compares the
//! arrival times with the best possible ones.
//!
//! The sender is Convoy or Postfix, each with its own built-in defaults for delivery. A [`Trial`]
//! uses fixed addresses and the names of real providers, so it runs only in a simulation or in
//! namespaces of its own.

mod best;
mod figures;
mod model;
mod servers;

use std::collections::HashSet;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

pub use self::figures::Figures;
use self::model::{CAMPAIGN_RATE, CLOSED, Model, NETWORK, SILENT};
use self::servers::Servers;
use super::features::{INIT_DOMAIN, init_settings};
use super::flow::Workload;
use super::results::{Metric, Sample};
use super::source::Amount;
use super::systems::System;
use super::testbed::Bench;
use crate::client::Client;
use crate::cluster::{Cluster, ClusterSpec, fresh_directory};
use crate::dns::Zone;
use crate::isolation;
use crate::network::{Loss, Network};
use crate::node::program;
use crate::programs::{Postfix, run};
use crate::simulation::control::{self, Packets, is_simulated};
use crate::topology::Topology;

/// The size of the benchmark's campaign.
pub const CAMPAIGN: u32 = 3000;
/// A run of the benchmark ends after this time, even if mail is still queued.
const TIME_LIMIT: Duration = Duration::from_secs(900);
/// The number of sessions that submit the mail.
const SESSIONS: usize = 9;
const DNS_TTL_S: u16 = 300;
/// The time after the last message in which a duplicate would still be noticed.
const SETTLING_TIME: Duration = Duration::from_secs(5);

/// One sender in one copy of the model.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Trial {
    /// It draws the model.
    pub seed: u32,
    /// The number of messages in the campaign.
    pub campaign: u32,
    /// The run ends after this time, even if mail is still queued.
    pub time_limit: Duration,
    /// The number of Convoy's nodes, or `None` for Postfix.
    pub nodes: Option<u8>,
    /// The `mtad` of the nodes.
    pub mtad: PathBuf,
    /// Further lines for their configuration.
    pub lines: String,
    /// The sender's directory, which is emptied first.
    pub directory: String,
}

enum Sender {
    Convoy(Cluster),
    /// Postfix and its queue directory. The network has the address from which it sends.
    Postfix {
        _postfix: Postfix,
        queue: PathBuf,
        _network: Network,
    },
}

impl Trial {
    /// Runs the trial in this process, which must be simulated or isolated.
    ///
    /// # Errors
    ///
    /// Fails if it is neither, or if the sender does not start or refuses a message.
    pub async fn run_here(&self) -> Result<Figures> {
        if !is_simulated() {
            isolation::prepare().await?;
        }
        let directory = fresh_directory(&self.directory)?;
        let model = Model::draw(self.seed, self.campaign);
        let network = connect(&model, self.nodes.unwrap_or(0)).await?;
        let zone = Zone::with_ttl(DNS_TTL_S);
        for (name, entry) in &model.records {
            zone.publish(name.clone().leak(), entry.clone());
        }
        zone.serve_at(SocketAddr::new(network.host(), 53)).await?;
        let servers = Servers::start(model).await?;
        let (sender, listeners) = match self.nodes {
            Some(nodes) => {
                let starting = start_convoy(&self.mtad, nodes, network, &directory, &self.lines);
                let cluster = Box::pin(starting).await?;
                let listeners = cluster.listeners();
                (Sender::Convoy(cluster), listeners)
            }
            None => start_postfix(network, &directory).await?,
        };
        let (began, mut sessions) = (Instant::now(), JoinSet::new());
        for (first, listener) in (0..SESSIONS).zip(listeners.into_iter().cycle()) {
            sessions.spawn(submit(Arc::clone(&servers), listener, first, began));
        }
        sessions.join_all().await.into_iter().collect::<Result<()>>()?;
        let is_done =
            || servers.log().fates.iter().all(|it| it.has_bounced || !it.arrivals.is_empty());
        while !is_done() && began.elapsed() < self.time_limit {
            sleep(Duration::from_secs(1)).await;
        }
        sleep(SETTLING_TIME).await;
        let queued = match &sender {
            Sender::Convoy(cluster) => cluster.queued().await?,
            Sender::Postfix { queue, .. } => queued_by_postfix(queue)?,
        };
        let log = servers.log();
        Ok(Figures::of(&servers.model, &log, began, queued))
    }
}

/// Starts nodes as `mtad init` installs them, but with the built-in defaults for delivery, and with
/// these further lines. The harness's address is their name server, and may relay.
pub(crate) async fn start_convoy(
    mtad: &Path,
    nodes: u8,
    network: Network,
    directory: &Path,
    lines: &str,
) -> Result<Cluster> {
    let (settings, host) = (init_settings(mtad, directory).await?, network.host());
    let (before, rest) = settings.split_once("<domain *>").context("no <domain *>")?;
    let (_, after) = rest.split_once("</domain>").context("no </domain>")?;
    let shared = format!(
        "{before}{after}name-server {host}\n\
         smtp-server-tls-certificate {init}/tls-certificate.pem\n\
         smtp-server-tls-key {init}/tls-key.pem\n\
         <source {host}>\n require-auth no\n always-allow-relaying yes\n</source>\n{lines}\n",
        init = directory.join("init").display(),
    );
    let (topology, program) = (Topology::Namespaces(network), Some(mtad.to_owned()));
    let spec = ClusterSpec { topology, program, ..ClusterSpec::new(nodes, directory, shared) };
    Cluster::bootstrap(spec).await
}

/// Creates a network for this many nodes, on which they reach the addresses of the model.
async fn connect(model: &Model, nodes: u8) -> Result<Network> {
    let mut network = Network::with_base([192, 0, 2])?;
    if let Some(last) = nodes.checked_sub(1) {
        network.grow(last)?;
    }
    if is_simulated() {
        let served = model.receivers.iter().flat_map(|it| &it.addresses);
        for address in served.chain(&[SILENT, CLOSED]) {
            control::add_address(None, IpAddr::V4(*address), 24)?;
        }
        let silent = Packets { destination: Some(SILENT.into()), ..Packets::default() };
        control::lose(silent, Loss::Dropped)?;
        return Ok(network);
    }
    let ([a, b, c], host) = (NETWORK, network.host());
    let mut script = format!(
        "ip route add local {a}.{b}.{c}.0/24 dev lo\nnft add table ip internet\n\
         nft add chain ip internet input '{{ type filter hook input priority 0; }}'\n\
         nft add rule ip internet input ip daddr {SILENT} drop\n"
    );
    for node in 0..nodes {
        script += &format!("ip -n {} route replace default via {host}\n", network.namespace(node));
    }
    run("sh", &["-ec", &script]).await?;
    Ok(network)
}

/// Starts Postfix with the delivery settings of Debian's package.
async fn start_postfix(network: Network, directory: &Path) -> Result<(Sender, Vec<SocketAddr>)> {
    let (host, resolver) = (network.host(), directory.join("resolv.conf"));
    std::fs::write(&resolver, format!("nameserver {host}\n"))?;
    // The process has a mount namespace of its own.
    run("mount", &["-n", "--bind", &resolver.display().to_string(), "/etc/resolv.conf"]).await?;
    let settings = format!(
        "disable_dns_lookups = no\nsmtp_host_lookup = dns\nsmtp_bind_address = {host}\n\
         smtp_tls_security_level = may\n\
         smtp_tls_session_cache_database = btree:${{data_directory}}/smtp_scache"
    );
    let listener = SocketAddr::from(([127, 0, 0, 1], 587));
    let service = format!("{listener} inet n - n - - smtpd");
    let postfix = Postfix::start(directory, &settings, &service).await?;
    let queue = directory.join("postfix/queue");
    Ok((Sender::Postfix { _postfix: postfix, queue, _network: network }, vec![listener]))
}

/// Counts the queue files. One that moves meanwhile is found in a later directory of the list.
fn queued_by_postfix(queue: &Path) -> Result<usize> {
    let mut pending = ["active", "incoming", "deferred", "active", "incoming"]
        .map(|name| queue.join(name))
        .to_vec();
    let mut names = HashSet::new();
    while let Some(path) = pending.pop() {
        if path.is_dir() {
            pending.extend(std::fs::read_dir(path)?.flatten().map(|entry| entry.path()));
        } else {
            names.extend(path.file_name().map(ToOwned::to_owned));
        }
    }
    Ok(names.len())
}

/// Submits one session's share of the mail, each message at its time.
async fn submit(servers: Arc<Servers>, to: SocketAddr, first: usize, began: Instant) -> Result<()> {
    let mut client = Client::connect(to).await?;
    client.ehlo().await?;
    let body = format!("{}\n", "The news of the week. ".repeat(40)).repeat(2);
    for message in servers.model.mail.iter().skip(first).step_by(SESSIONS) {
        sleep_until(began + Duration::from_secs_f64(message.due_s)).await;
        let user = if message.is_campaign { "news" } else { "accounts" };
        let from = format!("{user}@{INIT_DOMAIN}");
        let text = format!("From: {from}\nTo: {}\nSubject: News\n\n{body}", message.to);
        let reply = client.message(&from, &[&message.to], &text).await?;
        ensure!(reply.code == 250, "the sender has refused {}: {reply:?}", message.to);
    }
    client.send("QUIT").await
}

/// Measures the systems at the same time, each in a process with namespaces of its own. With a
/// time as the amount, the campaign is cut to what is submitted within that time.
pub async fn measure(
    bench: &Bench,
    systems: &[System],
    workload: &Workload,
) -> Vec<Result<Sample>> {
    let (campaign, time_limit) = match workload.amount {
        Amount::Messages(count) => (count, TIME_LIMIT),
        Amount::Time(time) => {
            (CAMPAIGN.min((time.as_secs_f64() / 2.0 * f64::from(CAMPAIGN_RATE)) as u32), time)
        }
    };
    let start = |system: &System| {
        let directory = bench.directory.join(format!("{system:?}").to_lowercase());
        let trial = Trial {
            seed: bench.seed,
            campaign,
            time_limit,
            nodes: system.nodes(),
            mtad: bench.mtad(*system),
            lines: bench.lines.join("\n"),
            directory: directory.display().to_string(),
        };
        run_isolated(trial, bench.keep)
    };
    // A set that is dropped ends its processes.
    let mut running = JoinSet::new();
    for (at, trial) in systems.iter().map(start).enumerate() {
        running.spawn(async move { (at, trial.await) });
    }
    let mut results = running.join_all().await;
    results.sort_by_key(|it| it.0);
    results.into_iter().map(|it| it.1).collect()
}

async fn run_isolated(trial: Trial, keeps_files: bool) -> Result<Sample> {
    let mut command = isolation::command(&program("bench"));
    command.args(["--isolated", &serde_json::to_string(&trial)?]);
    let output = command.output().await.context("cannot run unshare")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
    let figures: Figures = serde_json::from_slice(&output.stdout)?;
    if let Some(fault) = figures.fault() {
        anyhow::bail!("{fault}: no result");
    }
    if !keeps_files {
        std::fs::remove_dir_all(&trial.directory)?;
    }
    let metrics = [
        (Metric::ArrivedP50, figures.campaign_s[0]),
        (Metric::ArrivedP90, figures.campaign_s[1]),
        (Metric::ArrivedP99, figures.campaign_s[2]),
        (Metric::TransactionalP90, figures.transactional_p90_s),
        (Metric::Attempts, figures.attempts),
        (Metric::ConnectionsPerMessage, figures.connections),
        (Metric::Throttled, figures.throttled),
        (Metric::NotArrived, figures.missing as f64),
    ];
    Ok(Sample { metrics: metrics.into(), internet: Some(figures), ..Sample::default() })
}
