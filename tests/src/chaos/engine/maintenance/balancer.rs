//! HAProxy in front of the nodes, with the shipped configuration.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};

use crate::cluster::Cluster;
use crate::node::eventually;
use crate::programs::{Haproxy, free_port};

/// The path of the shipped configuration, from the directory `tests`.
const SHIPPED: &str = "../deploy/haproxy/haproxy.cfg";
/// A node waits for a load balancer only if that has checked it twice.
const TWO_CHECKS: Duration = Duration::from_millis(4_500);

/// What the shipped configuration requires of each node, for SMTP without implicit TLS.
pub(super) fn node_directives(balancer: IpAddr) -> String {
    format!(
        "smtp-listener 0.0.0.0:2525 proxy-protocol=yes\nproxy-trusted-source {balancer}\n\
         health-listener 0.0.0.0:8081\n"
    )
}

/// Starts HAProxy for this many machines, and returns it with the address of its SMTP frontend.
/// Waits until it has noticed which of them are not yet nodes.
pub(super) async fn start(
    cluster: &Cluster,
    machines: u8,
    directory: &Path,
) -> Result<(Haproxy, SocketAddr)> {
    let servers: Vec<IpAddr> = (0..machines).map(|node| cluster.topology.address(node)).collect();
    let (text, fronts) = configuration(cluster.topology.host(), &servers)?;
    let front = *fronts.first().context("HAProxy has no frontend")?;
    let haproxy = Haproxy::start(directory, &text, &[front]).await?;
    tokio::time::sleep(TWO_CHECKS).await;
    for node in cluster.all().len()..servers.len() {
        let line = format!("smtp/node{node} is DOWN");
        let noticed = async || haproxy.output_text().contains(&line).then_some(());
        eventually(&line, noticed).await.with_context(|| haproxy.output_text())?;
    }
    Ok((haproxy, front))
}

/// The shipped configuration and the addresses of its frontends. Only what depends on the machine
/// is changed: the addresses, the log, and the number of connections, which needs descriptors.
fn configuration(host: IpAddr, servers: &[IpAddr]) -> Result<(String, Vec<SocketAddr>)> {
    let (mut text, mut fronts) = (String::new(), Vec::new());
    let shipped = std::fs::read_to_string(crate::package_directory().join(SHIPPED));
    for line in shipped.context(SHIPPED)?.lines() {
        let words: Vec<&str> = line.split_whitespace().collect();
        match words.as_slice() {
            ["log", "/dev/log", ..] => text += " log stdout format raw local0\n",
            ["maxconn", _] => text += " maxconn 400\n",
            ["bind", _] => {
                let front = SocketAddr::new(host, free_port()?);
                text += &format!(" bind {front}\n");
                fronts.push(front);
            }
            ["server", "mx1", address, options @ ..] => {
                let (_, port) = address.split_once(':').context("a server has no port")?;
                let options = options.join(" ");
                for (node, address) in servers.iter().enumerate() {
                    text += &format!(" server node{node} {address}:{port} {options}\n");
                }
            }
            ["server", ..] => {}
            _ => text += &format!("{line}\n"),
        }
    }
    Ok((text, fronts))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_configuration_keeps_its_checks_and_names_only_the_tests_addresses() {
        let servers = [1, 2].map(|last| IpAddr::from([127, 0, 0, last]));
        let (text, fronts) = configuration(IpAddr::from([127, 0, 0, 9]), &servers).unwrap();
        assert_eq!(fronts.len(), text.matches(" bind ").count());
        assert!(text.contains(" server node1 127.0.0.2:2525"), "{text}");
        assert!(text.contains("GET /health/ready") && text.contains("port 8081"), "{text}");
        assert!(!text.contains("192.0.2.") && !text.contains("/dev/log"), "{text}");
    }
}
