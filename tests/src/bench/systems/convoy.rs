//! Convoy as the system under test: one node, or a cluster on this machine.

use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use tokio::time::Instant;

use super::{Kind, Running, Shutdown, SystemSetup};
use crate::bench::campaign::SENDER_DOMAIN;
use crate::cluster::{Cluster, ClusterSpec};
use crate::programs::free_port;
use crate::shim::Shim;
use crate::signature::SELECTOR;

/// Starts nodes of this build, or of another `program`.
pub(super) async fn start(
    setting: &SystemSetup,
    nodes: u8,
    program: Option<PathBuf>,
) -> Result<Running> {
    // Only a single node gets an implicit TLS listener: cluster nodes share their configuration and
    // cannot all bind the same port.
    let encrypted: Option<SocketAddr> =
        if nodes == 1 { Some(([127, 0, 0, 1], free_port()?).into()) } else { None };
    let mut shared = configuration(setting, nodes);
    if setting.init_settings.is_some() {
        shared += "smtp-source-host 127.0.0.1\n";
    }
    if let Some(address) = encrypted {
        shared += &format!("smtp-listener {address} tls=yes\n");
    }
    let spec = ClusterSpec::new(nodes, &setting.directory, shared);
    let shim = setting.sync_delay.map(|_| Shim::build(&setting.directory)).transpose()?;
    let spec = ClusterSpec { proxies: setting.has_proxies, shim, program, ..spec };
    let cluster = Cluster::bootstrap(spec).await?;
    if let Some(delay) = setting.sync_delay {
        for number in cluster.all() {
            // Nodes that share the machine have only a part of its cores each.
            cluster.control(number)?.slow(delay * u32::from(nodes))?;
        }
    }
    let members = cluster.all().into_iter().filter(|_| nodes > 1);
    Ok(Running {
        peers: members.map(|number| cluster.member(number).peer).collect(),
        listeners: cluster.listeners(),
        encrypted: encrypted.into_iter().collect(),
        processes: processes(&cluster)?,
        kind: Kind::Convoy(Box::new(cluster)),
    })
}

fn processes(cluster: &Cluster) -> Result<Vec<u32>> {
    let processes = cluster.all().into_iter().map(|number| cluster.pid(number));
    processes.collect::<Option<_>>().context("a node has exited")
}

pub(super) async fn metrics(cluster: &Cluster) -> Result<Vec<String>> {
    let mut pages = Vec::new();
    for number in cluster.all() {
        pages.push(cluster.node(number)?.get_health("/metrics").await?);
    }
    Ok(pages)
}

pub(super) async fn stop(mut cluster: Cluster) -> Result<()> {
    for number in cluster.all_running() {
        cluster.signal_stop(number)?;
    }
    for number in cluster.all_running() {
        let status = cluster.wait_ended(number).await?;
        ensure!(status.success(), "a node exited with {status}");
    }
    Ok(())
}

/// Restarts a single node. Returns the time of the restart and the new process id.
pub(super) async fn restart(cluster: &mut Cluster, end: Shutdown) -> Result<(Instant, Vec<u32>)> {
    ensure!(cluster.all().len() == 1, "only a single node can be restarted, not a whole cluster");
    match end {
        Shutdown::Graceful => cluster.terminate(0).await?,
        Shutdown::Killed => _ = cluster.kill(0).await?,
    }
    let began = Instant::now();
    cluster.restart(0).await?;
    Ok((began, processes(cluster)?))
}

/// Convoy's configuration. Accounting is on, as in any real deployment. Retries are quick, because
/// the benchmark waits for every message. Each node gets as many concurrent deliveries as the other
/// servers.
pub(super) fn configuration(setting: &SystemSetup, nodes: u8) -> String {
    let accounting = "<acct-file acct.csv>\n records d, b\n</acct-file>\n";
    // The settings of `mtad init` have their own accounting. Later lines override their values.
    let mut text = setting.init_settings.as_deref().unwrap_or(accounting).to_owned();
    for (number, hop) in setting.hops.iter().enumerate() {
        let (ip, port) = (hop.ip(), hop.port());
        text +=
            &format!("<domain d{number}.bench.example>\n smtp-hosts [{ip}]:{port}\n</domain>\n");
    }
    if nodes > 3 {
        // Two partitions per node, so that every node leads the same number.
        text += &format!("queue-partitions {}\n", 2 * nodes);
    }
    // Nodes on other machines serve only the benchmark.
    let clients = setting.hosts.as_ref().map(|hosts| hosts.local.to_string());
    if clients.is_some() {
        text += "<source 0/0>\n smtp-service no\n</source>\n";
    }
    let clients = clients.as_deref().unwrap_or("0/0");
    let mut domain = String::new();
    if let Some(key) = &setting.dkim_key {
        text += &format!("domain-key {SELECTOR}, {SENDER_DOMAIN}, {}\n", key.display());
        domain += " dkim-sign yes\n";
    }
    if let Some(limit) = setting.rate_limit {
        domain += &format!(" max-msg-rate {limit}/s\n");
    }
    text + &format!(
        "smtp-server-tls-certificate {}\ntotal-max-smtp-in 2000\n\
         <source {clients}>\n smtp-service yes\n always-allow-relaying yes\n allow-starttls yes\n\
         \x20require-auth no\n allow-mailmerge yes\n</source>\n\
         <domain *>\n{domain} smtp-hosts [{}]:{}\n use-starttls yes\n require-starttls yes\n\
         \x20retry-after 1s\n retry-recipients-after 1s\n max-smtp-out {}\n</domain>\n\
         health-listener 127.0.0.1:0\n{}\n",
        setting.certificate.display(),
        setting.target.ip(),
        setting.target.port(),
        50 * u32::from(nodes),
        setting.lines.join("\n")
    )
}
