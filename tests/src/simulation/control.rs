//! The harness's commands to the simulated world, which `library/control.c` executes.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use anyhow::{Context, Result};
use rustix::process::Signal;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep_until};

use crate::network::Loss;

const DEVICE: &str = "/dev/simulation";
/// Stands for every machine in a rule.
const ANY_MACHINE: i16 = -1;

/// What the library has observed so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct World {
    /// A hash of the thread and the time of every turn, the sizes of all packets, and the logs.
    pub digest: u64,
    /// How often a thread has got the turn.
    pub turns: u64,
    /// The seconds that were skipped instead of simulated.
    pub skipped_s: u64,
    /// How often a node has added an address that another still had.
    pub address_conflicts: u32,
}

/// Selects packets. A field that is `None` matches all.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Packets {
    pub(crate) from_node: Option<u8>,
    pub(crate) to_node: Option<u8>,
    pub(crate) source: Option<IpAddr>,
    pub(crate) destination: Option<IpAddr>,
    pub(crate) port: Option<u16>,
    pub(crate) segments: Segments,
}

/// Selects TCP segments.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum Segments {
    #[default]
    All,
    Syn,
    /// Those with over 1,000 bytes.
    Large,
}

/// Whether this process is part of a simulation.
pub(crate) fn is_simulated() -> bool {
    std::env::var_os("SIMULATION_SEED").is_some()
}

/// The harness runs on machine 0.
fn machine(node: Option<u8>) -> i16 {
    node.map_or(0, |node| i16::from(node) + 1)
}

/// The environment variable that starts a program on a node's machine.
pub(crate) fn placement(node: u8) -> (String, String) {
    ("SIMULATION_MACHINE".to_owned(), machine(Some(node)).to_string())
}

fn execute(command: &str) -> io::Result<()> {
    std::fs::write(DEVICE, command)
}

pub(crate) fn world() -> Result<World> {
    Ok(serde_json::from_slice(&std::fs::read(DEVICE)?)?)
}

/// Gives a static address to a node, or to the harness.
pub(crate) fn add_address(node: Option<u8>, address: IpAddr, prefix: u8) -> Result<()> {
    Ok(execute(&format!("address {} {address} {prefix}", machine(node)))?)
}

pub(crate) fn has_address(node: u8, address: IpAddr) -> Result<bool> {
    match execute(&format!("has {} {address}", machine(Some(node)))) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        found => Ok(found.map(|()| true)?),
    }
}

/// Loses these packets until [`heal`].
pub(crate) fn lose(packets: Packets, loss: Loss) -> Result<()> {
    add_rule(packets, &format!("{loss:?}"))
}

/// Answers these packets with ICMP "host unreachable" until [`heal`].
pub(crate) fn reject(packets: Packets) -> Result<()> {
    add_rule(packets, "Unreachable")
}

fn add_rule(packets: Packets, fate: &str) -> Result<()> {
    let Packets { from_node, to_node, source, destination, port, segments } = packets;
    let [from, to] = [from_node, to_node].map(|it| it.map_or(ANY_MACHINE, |_| machine(it)));
    let [source, destination] =
        [source, destination].map(|it| it.map_or_else(|| "*".to_owned(), |it| it.to_string()));
    let port = port.unwrap_or(0);
    let rule = format!("rule {from} {to} {source} {destination} {port} {segments:?} {fate}");
    execute(&rule).context(rule)
}

pub(crate) fn heal() -> Result<()> {
    Ok(execute("heal")?)
}

/// Reads a node's metrics. They include real CPU times and disk space, so their length is kept out
/// of the digest.
pub(crate) async fn metrics(listener: SocketAddr) -> Result<String> {
    execute(&format!("unhashed {}", listener.port()))?;
    let page = crate::node::get(listener, "/metrics").await;
    execute("unhashed 0")?;
    page
}

/// Advances all clocks at once, in whole seconds. To the nodes, that is a pause of all of them.
pub(crate) async fn skip(time: Duration) -> Result<()> {
    let end = Instant::now() + time;
    execute(&format!("skip {}", time.as_secs()))?;
    sleep_until(end).await;
    Ok(())
}

/// Sends a signal. The kernel would deliver it at a moment that the seed does not determine.
pub(crate) fn signal(pid: u32, signal: Signal) -> io::Result<()> {
    execute(&format!("signal {pid} {}", signal.as_raw()))
}
