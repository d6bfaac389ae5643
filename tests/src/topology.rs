//! The network topology of a test cluster: loopback addresses or network namespaces.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use anyhow::{Result, bail};

use crate::network::{Network, proxy_address};
use crate::proxy::Proxy;
use crate::simulation::control;

/// The network on which the nodes run.
#[derive(Debug)]
pub enum Topology {
    /// Each node has its own address in 127.0.0.0/8.
    Loopback([u8; 3]),
    /// Each node has its own network namespace.
    Namespaces(Network),
}

impl Topology {
    /// A random loopback subnet, so that concurrent tests do not collide.
    #[must_use]
    pub fn loopback() -> Self {
        let [a, b]: [u8; 2] = rand::random();
        Self::Loopback([127, 1 + a % 254, b])
    }

    /// Network namespaces on a new bridge.
    ///
    /// # Errors
    ///
    /// Fails if they cannot be created.
    pub fn namespaces() -> Result<Self> {
        Ok(Self::Namespaces(Network::new()?))
    }

    /// The address on which receivers listen.
    #[must_use]
    pub fn host(&self) -> IpAddr {
        match self {
            Self::Loopback([a, b, c]) => IpAddr::V4(Ipv4Addr::new(*a, *b, *c, 254)),
            Self::Namespaces(network) => network.host(),
        }
    }

    /// The address of a node; nodes are numbered from 0.
    #[must_use]
    pub fn address(&self, node: u8) -> IpAddr {
        match self {
            Self::Loopback([a, b, c]) => IpAddr::V4(Ipv4Addr::new(*a, *b, *c, node + 1)),
            Self::Namespaces(network) => network.address(node),
        }
    }

    /// The command prefix that runs a program in a node's network.
    #[must_use]
    pub fn command_prefix(&self, node: u8) -> Vec<String> {
        match self {
            Self::Loopback(_) => Vec::new(),
            Self::Namespaces(network) => network.command_prefix(node),
        }
    }

    /// The environment variable that does the same in a simulation.
    #[must_use]
    pub fn environment(&self, node: u8) -> Option<(String, String)> {
        let has_machines = matches!(self, Self::Namespaces(_)) && control::is_simulated();
        has_machines.then(|| control::placement(node))
    }

    /// Prepares the network for a node.
    ///
    /// # Errors
    ///
    /// Fails if its namespace cannot be created.
    pub fn grow(&mut self, node: u8) -> Result<()> {
        match self {
            Self::Loopback(_) => Ok(()),
            Self::Namespaces(network) => network.grow(node),
        }
    }

    /// Reserves a port for a node, which stays reserved across restarts.
    ///
    /// # Errors
    ///
    /// Fails if no port is free.
    pub fn free_port(&self, node: u8) -> Result<SocketAddr> {
        // The host cannot bind a namespace's address to test a port, so test it on localhost. All
        // ports are free inside a new namespace anyway.
        let probed = match self {
            Self::Loopback(_) => self.address(node),
            Self::Namespaces(_) => Ipv4Addr::LOCALHOST.into(),
        };
        Ok(SocketAddr::new(self.address(node), crate::ports::reserve(probed)?))
    }

    /// Starts a proxy in front of a node's listener. Partitions also apply to its traffic.
    ///
    /// # Errors
    ///
    /// Fails if its address cannot be added or bound.
    pub async fn start_proxy(&mut self, node: u8, listener: SocketAddr) -> Result<Proxy> {
        match self {
            Self::Loopback(_) => Proxy::start(SocketAddr::new(listener.ip(), 0), listener).await,
            Self::Namespaces(network) => {
                let address = SocketAddr::new(network.add_proxy_address(node)?, 0);
                Proxy::start_with_source(address, listener, proxy_address).await
            }
        }
    }

    /// The namespace network, which can inject partitions.
    ///
    /// # Errors
    ///
    /// Fails on loopback, where nodes cannot be partitioned.
    pub fn network(&mut self) -> Result<&mut Network> {
        match self {
            Self::Loopback(_) => bail!("nodes on loopback cannot be partitioned"),
            Self::Namespaces(network) => Ok(network),
        }
    }
}
