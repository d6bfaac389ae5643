//! Convoy as the system under test on other machines, with one node on each.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tokio::time::{Instant, sleep};

use super::{Kind, Running, SystemSetup, convoy};
use crate::bench::hosts::{Hosts, Machine, quoted};
use crate::cluster::{Status, host_name};
use crate::programs::free_port;

/// The names of the files in a node's working directory.
const CERTIFICATE: &str = "server.pem";
const DKIM_KEY: &str = "dkim.pem";
/// How long the cluster may take to become healthy, and to balance its leaders.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(super) async fn start(setting: &SystemSetup) -> Result<Running> {
    let hosts = setting.hosts.as_ref().context("--host was not given")?;
    let machines = hosts.machines.as_slice();
    // These ports are free here. On a host that uses one of them, the node does not start.
    let (smtp, peer) = (free_port()?, free_port()?);
    install(setting, machines, smtp, peer).await?;
    let (first, others) = machines.split_first().context("there is no host")?;
    first.shell.run("start_node").await?;
    if !others.is_empty() {
        first.shell.run("ctl cluster init").await?;
        let contact = SocketAddr::new(first.address, peer);
        for other in others {
            let token = quoted(first.shell.run("ctl cluster token").await?.trim());
            // Other users of the host could read the token in the node's arguments.
            let join = format!("export MTAD_TOKEN={token}; start_node --join {contact}");
            other.shell.run(&format!("{join} && unset MTAD_TOKEN")).await?;
        }
        wait_healthy(first, machines.len(), false).await?;
        first.shell.run("ctl cluster balance").await?;
        wait_healthy(first, machines.len(), true).await?;
    }
    Ok(Running {
        listeners: machines.iter().map(|machine| SocketAddr::new(machine.address, smtp)).collect(),
        encrypted: Vec::new(),
        processes: machines.iter().map(|machine| machine.shell.process).collect(),
        peers: Vec::new(),
        kind: Kind::Remote(Arc::clone(hosts)),
    })
}

/// Gives each machine an empty working directory with the configuration of its node.
async fn install(setting: &SystemSetup, machines: &[Machine], smtp: u16, peer: u16) -> Result<()> {
    let dkim_key = setting.dkim_key.as_ref().map(|_| DKIM_KEY.into());
    let relative = SystemSetup { certificate: CERTIFICATE.into(), dkim_key, ..setting.clone() };
    let shared = convoy::configuration(&relative, u8::try_from(machines.len())?);
    for (Machine { address, shell }, number) in machines.iter().zip(0..) {
        let mut config = format!(
            "spool spool\nlog-file mtad.log\nadmin-socket mtad.sock\nhost-name {}\n\
             smtp-listener {address}:{smtp}\n{shared}",
            host_name(number)
        );
        if setting.init_settings.is_some() {
            config += &format!("smtp-source-host {address}\n");
        }
        if machines.len() > 1 {
            config += &format!("cluster-listener {address}:{peer}\n");
        }
        shell.run("reset_node").await?;
        shell.upload("config", config.as_bytes()).await?;
        shell.upload(CERTIFICATE, &std::fs::read(&setting.certificate)?).await?;
        if let Some(key) = &setting.dkim_key {
            shell.upload(DKIM_KEY, &std::fs::read(key)?).await?;
        }
    }
    Ok(())
}

/// Waits until the cluster has this many nodes and is healthy, and optionally balanced.
async fn wait_healthy(first: &Machine, nodes: usize, balanced: bool) -> Result<()> {
    let end = Instant::now() + HEALTH_TIMEOUT;
    loop {
        let problem = match first.shell.run("ctl --json cluster status").await {
            Ok(text) => problem(&Status::parse(&text)?, nodes, balanced),
            Err(error) => Some(format!("{error:#}")),
        };
        let Some(why) = problem else { return Ok(()) };
        ensure!(Instant::now() < end, "the cluster is not healthy: {why}");
        sleep(POLL_INTERVAL).await;
    }
}

fn problem(status: &Status, nodes: usize, balanced: bool) -> Option<String> {
    let ids: Vec<&str> = status.members.iter().map(|member| member.id.as_str()).collect();
    if ids.len() < nodes {
        return Some(format!("it has only the members {ids:?}"));
    }
    status.health_problem(&ids).or_else(|| status.imbalance(&ids).filter(|_| balanced))
}

/// Runs a function of the shell on every host, and returns the outputs.
pub(super) async fn on_all(hosts: &Hosts, function: &str) -> Result<Vec<String>> {
    let mut outputs = Vec::new();
    for machine in &hosts.machines {
        outputs.push(machine.shell.run(function).await?);
    }
    Ok(outputs)
}
