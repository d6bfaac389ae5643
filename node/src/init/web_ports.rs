//! Chooses the loopback ports of the web console and of the metrics.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};

use anyhow::{Context as _, Result, ensure};

use super::names::CLUSTER_PORT;
use super::options::{InitOptions, Ports};

const FIRST_PORT: u16 = 8080;
/// The number of pairs of ports among which the cluster port chooses.
const PAIRS: u16 = 700;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct WebPorts {
    /// The port of the console, which is served on 127.0.0.1 and ::1.
    pub(super) console: u16,
    pub(super) metrics: SocketAddr,
}

impl WebPorts {
    /// Takes the ports of the options, or else the next ones that are free.
    pub(super) fn new(
        options: &InitOptions,
        ports: Ports,
        is_free: impl Fn(SocketAddr) -> bool,
    ) -> Result<Self> {
        let localhost = IpAddr::from(Ipv4Addr::LOCALHOST);
        let own = options.listen_address.filter(IpAddr::is_loopback).unwrap_or(localhost);
        let mut taken = vec![ports.smtp, ports.submission, ports.tls, ports.cluster];
        for port in [options.console_port, options.metrics_port].into_iter().flatten() {
            ensure!(!taken.contains(&port), "two listeners would use port {port}");
            taken.push(port);
        }
        // Nodes on one machine differ in their cluster ports or addresses, and may not run yet.
        let of_address = match own {
            IpAddr::V4(own) => own.octets()[3].saturating_sub(1),
            IpAddr::V6(_) => 0,
        };
        let pair = ports.cluster.abs_diff(CLUSTER_PORT) % PAIRS + u16::from(of_address);
        let first = FIRST_PORT + 2 * pair;
        let mut choose = |given: Option<u16>, address: IpAddr, from: u16| {
            let fits = |port: &u16| !taken.contains(port) && is_free((address, *port).into());
            let port = given.or_else(|| (from..u16::MAX).find(fits));
            taken.extend(port);
            port.context("no port is free: give --console-port and --metrics-port")
        };
        let console = choose(options.console_port, localhost, first)?;
        let metrics = choose(options.metrics_port, own, first + 1)?;
        Ok(Self { console, metrics: SocketAddr::new(own, metrics) })
    }
}

/// Whether no other program listens on an address.
pub(super) fn is_free(address: SocketAddr) -> bool {
    !TcpListener::bind(address).is_err_and(|error| error.kind() == std::io::ErrorKind::AddrInUse)
}
