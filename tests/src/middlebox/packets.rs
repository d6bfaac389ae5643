//! The TCP layer of the middlebox: a packet filter at the receivers' end of the bridge. It knows a
//! node by its Ethernet address, so a fault stays with the node when a floating address moves.

use anyhow::{Context, Result};
use serde_json::Value;

use super::addresses::{default_source, ethernet, server};
use super::draw::{Draw, Extent, FAULTY_RECEIVER, Way};
use super::fault::{Misbehaviour, Stage};
use crate::programs::run;
use crate::simulation::control::is_simulated;

const SYN: &str = "tcp flags & (syn | ack) == syn";

/// Creates the filter, and begins to count connections.
pub(super) async fn start() -> Result<()> {
    if is_simulated() {
        return Ok(());
    }
    let commands = format!(
        "add table ip middlebox; add counter ip middlebox hits; \
         add set ip middlebox clients {{ type ipv4_addr . inet_service; flags dynamic; }}; \
         add chain ip middlebox watch {{ type filter hook input priority 0; }}; \
         add chain ip middlebox fault {{ type filter hook input priority 1; }}; \
         add rule ip middlebox watch ip daddr {} tcp dport 25 {SYN} \
         add @clients {{ ip saddr . tcp sport }}",
        server(FAULTY_RECEIVER)
    );
    run("nft", &[commands.as_str()]).await.map(drop)
}

/// The filter rule of a draw; `None` if its fault is in another layer.
pub(super) fn rule(draw: Draw, way: Way, node: u8) -> Option<String> {
    let packets = match draw.stage {
        Stage::Connect => SYN,
        Stage::AnyPacket => "",
        Stage::LargePacket => "meta length gt 1000",
        _ => return None,
    };
    let from = format!("ether saddr {}", ethernet(node));
    let to = format!("ip daddr {}", server(FAULTY_RECEIVER));
    let path = match (way, draw.extent) {
        (Way::Receiver, _) => to,
        (Way::Node, Extent::AllTraffic) => from,
        (Way::Node, Extent::ConfiguredSource) => {
            format!("{from} ip saddr != {}", default_source(node))
        }
        (Way::Node, Extent::OneReceiver) => format!("{from} {to}"),
    };
    let action = match draw.misbehaviour {
        Misbehaviour::Reset => "reject with tcp reset",
        Misbehaviour::Unreachable => "reject with icmp type host-unreachable",
        _ => "drop",
    };
    Some(format!("{path} tcp dport 25 {packets} counter name hits {action}"))
}

pub(super) async fn switch(rule: &str, is_on: bool) -> Result<()> {
    let add = format!("add rule ip middlebox fault {rule}");
    let command = if is_on { add.as_str() } else { "flush chain ip middlebox fault" };
    run("nft", &[command]).await.map(drop)
}

/// Whether the rule has matched a packet.
pub(super) async fn has_hit() -> Result<bool> {
    Ok(list("counter", "hits").await?["packets"].as_u64().context("no packet count")? > 0)
}

/// The number of connections that were begun to the faulty receiver, whether or not they opened.
pub(super) async fn connections() -> Result<usize> {
    if is_simulated() {
        return Ok(0);
    }
    Ok(list("set", "clients").await?["elem"].as_array().map_or(0, Vec::len))
}

async fn list(kind: &str, name: &str) -> Result<Value> {
    let text = run("nft", &["--json", "list", kind, "ip", "middlebox", name]).await?;
    let listed: Value = serde_json::from_str(&text)?;
    listed["nftables"][1].get(kind).cloned().with_context(|| format!("no {kind} in {text}"))
}
