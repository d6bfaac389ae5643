//! Servers outside the cluster: their addresses on the bridge, and the ways in which a node can
//! lose its path to them.

use std::net::{Ipv6Addr, SocketAddr};

use super::*;

/// An Ethernet address that no interface on the bridge has.
const NO_INTERFACE: &str = "02:00:00:00:00:01";

/// How a path fails. Each way also affects the connections that are open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// Packets vanish after they have left the node.
    Dropped,
    /// Every packet is answered with a TCP reset.
    Reset,
    /// There is no route: a new connection fails at once, and an open one hangs.
    NoRoute,
}

impl Network {
    /// The address with this last part in the bridge's IPv6 network.
    #[must_use]
    pub fn on_ipv6(&self, last: u8) -> IpAddr {
        let [a, b, c] = self.base.map(u16::from);
        Ipv6Addr::new(0xfd00, a, b, c, 0, 0, 0, last.into()).into()
    }

    /// Gives each existing node an IPv6 address.
    ///
    /// # Errors
    ///
    /// Fails if an address cannot be added.
    pub fn enable_ipv6(&self) -> Result<()> {
        (0..self.namespaces).try_for_each(|node| self.assign(Some(node), self.on_ipv6(node + 1)))
    }

    /// Gives the host another address on the bridge.
    ///
    /// # Errors
    ///
    /// Fails if the address cannot be added.
    pub fn add_server(&self, address: IpAddr) -> Result<()> {
        self.assign(None, address)
    }

    /// Whether a node's interface has this address now.
    ///
    /// # Errors
    ///
    /// Fails if `ip` cannot be run.
    pub fn has_address(&self, node: u8, address: IpAddr) -> Result<bool> {
        if is_simulated() {
            return control::has_address(node, address);
        }
        let words = ["-n", &self.namespace(node), "addr", "show", "to", &address.to_string()];
        Ok(!Command::new("ip").args(words).output()?.stdout.is_empty())
    }

    /// Breaks a node's path to a server until [`Network::heal`].
    ///
    /// # Errors
    ///
    /// Fails if the kernel rejects the change.
    pub fn lose_path(&mut self, node: u8, server: IpAddr, loss: Loss) -> Result<()> {
        if is_simulated() {
            let (node, server, all) = (Some(node), Some(server), Packets::default());
            control::lose(Packets { from_node: node, destination: server, ..all }, loss)?;
            return control::lose(Packets { to_node: node, source: server, ..all }, Loss::Dropped);
        }
        let (family, to) = (family(server), server.to_string());
        match loss {
            // The node's kernel would know of packets that its own filter drops.
            Loss::Dropped => {
                let entry = [to.as_str(), "lladdr", NO_INTERFACE, "dev", "eth0"];
                self.change(node, "neigh", &entry)?;
            }
            Loss::NoRoute => self.change(node, "route", &["unreachable", &to])?,
            Loss::Reset => {
                let rule = format!("{family} daddr {to} meta l4proto tcp reject with tcp reset");
                return self.add_rule(node, Hook::Output, rule);
            }
        }
        self.add_rule(node, Hook::Input, format!("{family} saddr {to} drop"))
    }

    /// Makes one port of a server refuse a node's connections until [`Network::heal`].
    ///
    /// # Errors
    ///
    /// Fails if the packet filter rejects the rule.
    pub fn refuse(&mut self, node: u8, server: SocketAddr) -> Result<()> {
        let (family, to, port) = (family(server.ip()), server.ip(), server.port());
        if is_simulated() {
            let (from_node, destination, port) = (Some(node), Some(to), Some(port));
            let packets = Packets { from_node, destination, port, ..Packets::default() };
            return control::lose(packets, Loss::Reset);
        }
        let rule = format!("{family} daddr {to} tcp dport {port} reject with tcp reset");
        self.add_rule(node, Hook::Output, rule)
    }

    /// Adds a route or a neighbour to a node, and notes how to remove it.
    fn change(&mut self, node: u8, object: &str, entry: &[&str]) -> Result<()> {
        let space = self.namespace(node);
        let command = |verb| [&["-n", &space, object, verb], entry].concat();
        ip(&command("replace"))?;
        self.undo.insert(command("del").into_iter().map(str::to_owned).collect());
        Ok(())
    }
}

const fn family(address: IpAddr) -> &'static str {
    if address.is_ipv6() { "ip6" } else { "ip" }
}
