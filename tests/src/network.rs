//! Network namespaces, one per node, on a common bridge. Nodes can be partitioned from each other
//! in either direction, while the host, which runs the load generator and the receivers, still
//! reaches them all.
//!
//! All resources are named after this process and removed when it ends. Those left behind by a
//! killed process are removed by the next one. In a simulation, the same addresses and faults are
//! commands to the simulated network instead.

mod outside;

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

use anyhow::{Context, Result, ensure};

pub use self::outside::Loss;
use crate::simulation::control::{self, Packets, is_simulated};

const PREFIX: &str = "cvy";
const HOST: u8 = 254;
/// The last octet of a proxy's address exceeds that of its node by this much.
const PROXY_OFFSET: u8 = 128;

static NEXT: AtomicU32 = AtomicU32::new(0);

/// Whether a rule applies to the packets that a node receives or to those that it sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Hook {
    Input,
    Output,
}

/// A bridge and the namespaces on it; removed when dropped.
#[derive(Debug)]
pub struct Network {
    /// `cvy<process>x<number>`; interface names have at most 15 characters.
    name: String,
    base: [u8; 3],
    namespaces: u8,
    /// The rules of the packet filters, each with its node.
    rules: Vec<(u8, Hook, String)>,
    /// The arguments of `ip` that remove the routes and neighbours of the current faults.
    undo: BTreeSet<Vec<String>>,
    has_proxies: bool,
    wrapper: Vec<String>,
}

impl Network {
    /// Checks whether network namespaces can be used on this machine.
    ///
    /// # Errors
    ///
    /// Returns the reason if they cannot.
    pub fn available() -> Result<(), String> {
        if is_simulated() {
            return Ok(());
        }
        if !rustix::process::geteuid().is_root() {
            return Err("network namespaces need root".to_owned());
        }
        for tool in ["ip", "nft"] {
            let found = Command::new(tool).arg("-V").output().is_ok_and(|out| out.status.success());
            if !found {
                return Err(format!("the program {tool} is missing"));
            }
        }
        // A sandbox may forbid namespaces even for root.
        let number = NEXT.fetch_add(1, Ordering::SeqCst);
        let probe = format!("{PREFIX}{}p{number}", std::process::id());
        ip(&["netns", "add", &probe])
            .map_err(|error| format!("cannot create a network namespace: {error:#}"))?;
        let rules = in_namespace(&probe, &["nft", "list", "ruleset"]);
        ip(&["netns", "del", &probe]).map_err(|error| format!("{error:#}"))?;
        rules.map_err(|error| format!("cannot use the packet filter: {error:#}"))
    }

    /// Creates a bridge on an unused subnet.
    ///
    /// # Errors
    ///
    /// Fails if the bridge cannot be created.
    pub fn new() -> Result<Self> {
        if is_simulated() {
            return Self::with_base([10, 0, 0]);
        }
        sweep();
        Self::with_base(free_base()?)
    }

    /// Creates a bridge on the /24 subnet that begins with these octets.
    ///
    /// # Errors
    ///
    /// Fails if the bridge cannot be created.
    pub fn with_base(base: [u8; 3]) -> Result<Self> {
        let number = NEXT.fetch_add(1, Ordering::SeqCst);
        let name = format!("{PREFIX}{}x{number}", std::process::id());
        let (rules, undo, wrapper) = Default::default();
        let network = Self { name, base, namespaces: 0, rules, undo, has_proxies: false, wrapper };
        if !is_simulated() {
            ip(&["link", "add", &network.bridge(), "type", "bridge"])?;
            ip(&["link", "set", &network.bridge(), "up"])?;
        }
        network.assign(None, network.host())?;
        Ok(network)
    }

    /// Gives an address to a node, or else to the host.
    fn assign(&self, node: Option<u8>, address: IpAddr) -> Result<()> {
        let (prefix, options) =
            if address.is_ipv6() { (64, &["nodad"][..]) } else { (24, &[][..]) };
        if is_simulated() {
            return control::add_address(node, address, prefix);
        }
        let (address, space) = (format!("{address}/{prefix}"), node.map(|it| self.namespace(it)));
        let device = if node.is_some() { "eth0".to_owned() } else { self.bridge() };
        let place = space.as_deref().map_or_else(Vec::new, |space| vec!["-n", space]);
        ip(&[&place[..], &["addr", "add", &address, "dev", &device], options].concat())
    }

    /// The name of the bridge.
    #[must_use]
    pub fn bridge(&self) -> String {
        format!("{}b", self.name)
    }

    /// The name of a node's namespace. Its interface on the bridge is `eth0`.
    #[must_use]
    pub fn namespace(&self, node: u8) -> String {
        format!("{}n{node}", self.name)
    }

    /// The address with this last octet in the bridge's IPv4 network.
    #[must_use]
    pub fn on(&self, last: u8) -> IpAddr {
        let [a, b, c] = self.base;
        IpAddr::V4(Ipv4Addr::new(a, b, c, last))
    }

    /// The host's address on the bridge, where the load generator and the receivers run.
    #[must_use]
    pub fn host(&self) -> IpAddr {
        self.on(HOST)
    }

    /// The address of a node; nodes are numbered from 0.
    #[must_use]
    pub fn address(&self, node: u8) -> IpAddr {
        self.on(node + 1)
    }

    /// Adds an address with the last octet `last` to an existing node, and returns it.
    ///
    /// # Errors
    ///
    /// Fails if the address cannot be added.
    pub fn add_address(&self, node: u8, last: u8) -> Result<IpAddr> {
        let address = self.on(last);
        self.assign(Some(node), address)?;
        Ok(address)
    }

    /// Gives the host the [`proxy_address`] of a node, and returns it. Cuts then apply to packets
    /// from that address as to the node's own.
    ///
    /// # Errors
    ///
    /// Fails if the address cannot be added.
    pub fn add_proxy_address(&mut self, node: u8) -> Result<IpAddr> {
        let address = proxy_address(self.address(node));
        self.assign(None, address)?;
        self.has_proxies = true;
        Ok(address)
    }

    /// The command prefix that runs a program in a node's namespace.
    #[must_use]
    pub fn command_prefix(&self, node: u8) -> Vec<String> {
        if is_simulated() {
            return Vec::new();
        }
        let enter = ["ip", "netns", "exec", &self.namespace(node)].map(str::to_owned);
        [&enter[..], &self.wrapper[..]].concat()
    }

    /// Adds these words to every [`Network::command_prefix`].
    pub fn wrap_commands(&mut self, words: &[&str]) {
        self.wrapper = words.iter().map(|&word| word.to_owned()).collect();
    }

    /// Creates the namespaces up to and including this node's.
    ///
    /// # Errors
    ///
    /// Fails if a namespace cannot be created.
    pub fn grow(&mut self, node: u8) -> Result<()> {
        while self.namespaces <= node {
            if !is_simulated() {
                self.add(self.namespaces)?;
            }
            self.assign(Some(self.namespaces), self.address(self.namespaces))?;
            self.namespaces += 1;
        }
        Ok(())
    }

    fn add(&self, node: u8) -> Result<()> {
        let (space, bridge) = (self.namespace(node), self.bridge());
        let outside = format!("{}v{node}", self.name);
        ip(&["netns", "add", &space])?;
        let pair = ["peer", "name", "eth0", "netns", &space];
        ip(&[&["link", "add", &outside, "type", "veth"], &pair[..]].concat())?;
        ip(&["link", "set", &outside, "master", &bridge, "up"])?;
        ["eth0", "lo"].iter().try_for_each(|link| ip(&["-n", &space, "link", "set", link, "up"]))
    }

    /// Drops packets from node `from` to node `to`. The other direction stays open.
    ///
    /// # Errors
    ///
    /// Fails if the packet filter rejects the rule.
    pub fn cut(&mut self, from: u8, to: u8) -> Result<()> {
        self.drop_packets(from, to, None)
    }

    /// Drops the packets from node `from` to one port of node `to`. Connections that `to` opens
    /// still work.
    ///
    /// # Errors
    ///
    /// As [`Network::cut`].
    pub fn cut_port(&mut self, from: u8, to: u8, port: u16) -> Result<()> {
        self.drop_packets(from, to, Some(port))
    }

    fn drop_packets(&mut self, from: u8, to: u8, port: Option<u16>) -> Result<()> {
        let own = self.address(from);
        let mut sources = [own].into_iter().chain(self.has_proxies.then(|| proxy_address(own)));
        if is_simulated() {
            let all = Packets { to_node: Some(to), port, ..Packets::default() };
            let lose = |it| control::lose(Packets { source: Some(it), ..all }, Loss::Dropped);
            return sources.try_for_each(lose);
        }
        let sources = Vec::from_iter(sources.map(|it| it.to_string())).join(", ");
        let port = port.map(|port| format!("tcp dport {port}")).unwrap_or_default();
        self.add_rule(to, Hook::Input, format!("ip saddr {{ {sources} }} {port} drop"))
    }

    fn add_rule(&mut self, node: u8, hook: Hook, rule: String) -> Result<()> {
        self.rules.push((node, hook, rule));
        self.filter(node)
    }

    /// Partitions the network: drops packets in both directions between the nodes in `one` and
    /// those in `other`.
    ///
    /// # Errors
    ///
    /// As [`Network::cut`].
    pub fn partition(&mut self, one: &[u8], other: &[u8]) -> Result<()> {
        for &a in one {
            for &b in other {
                self.cut(a, b)?;
                self.cut(b, a)?;
            }
        }
        Ok(())
    }

    /// Restores connectivity between all nodes, and from them to all servers.
    ///
    /// # Errors
    ///
    /// Fails if the packet filter rejects the change.
    pub fn heal(&mut self) -> Result<()> {
        if is_simulated() {
            return control::heal();
        }
        for words in std::mem::take(&mut self.undo) {
            ip(&words.iter().map(String::as_str).collect::<Vec<_>>())?;
        }
        let concerned: BTreeSet<u8> = self.rules.drain(..).map(|(node, ..)| node).collect();
        concerned.into_iter().try_for_each(|node| self.filter(node))
    }

    /// Rewrites the packet filter rules of a node's namespace to match the current faults.
    fn filter(&self, node: u8) -> Result<()> {
        let chain = |hook: Hook, name: &str| {
            let own = self.rules.iter().filter(|rule| (rule.0, rule.1) == (node, hook));
            let rules = own.map(|(.., rule)| rule.as_str()).collect::<Vec<_>>().join("\n");
            let kind = format!("type filter hook {name} priority 0; policy accept;");
            format!("chain {name} {{\n{kind}\n{rules}\n}}\n")
        };
        let chains = chain(Hook::Input, "input") + &chain(Hook::Output, "output");
        // Older versions of nft require a newline after every brace.
        let text = format!(
            "table inet chaos {{}}\nflush table inet chaos\ndelete table inet chaos\n\
             table inet chaos {{\n{chains}}}\n"
        );
        in_namespace(&self.namespace(node), &["nft", &text])
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        if is_simulated() {
            return;
        }
        for node in 0..=self.namespaces {
            // Errors are ignored, because the namespace may never have been created.
            let _ = ip(&["netns", "del", &self.namespace(node)]);
        }
        let _ = ip(&["link", "del", &self.bridge()]);
    }
}

/// The host's address from which proxies forward the packets of the node with this address.
#[must_use]
pub fn proxy_address(node: IpAddr) -> IpAddr {
    let IpAddr::V4(node) = node else { return node };
    let [a, b, c, last] = node.octets();
    Ipv4Addr::new(a, b, c, last | PROXY_OFFSET).into()
}

/// Removes the namespaces and links left behind by processes that no longer exist.
pub fn sweep() {
    let spaces = std::fs::read_dir("/run/netns").into_iter().flatten();
    let links = std::fs::read_dir("/sys/class/net").into_iter().flatten();
    let name = |entry: std::io::Result<std::fs::DirEntry>| {
        entry.ok().map(|entry| entry.file_name().to_string_lossy().into_owned())
    };
    for space in spaces.filter_map(name).filter(|name| is_orphan(name)) {
        let _ = ip(&["netns", "del", &space]);
    }
    for link in links.filter_map(name).filter(|name| is_orphan(name)) {
        let _ = ip(&["link", "del", &link]);
    }
}

/// Whether this namespace or link belongs to a test process that no longer exists.
fn is_orphan(name: &str) -> bool {
    let digits: String = name
        .strip_prefix(PREFIX)
        .unwrap_or_default()
        .chars()
        .take_while(char::is_ascii_digit)
        .collect();
    !digits.is_empty() && !Path::new("/proc").join(digits).exists()
}

/// The first three octets of a /24 subnet that no interface or route uses.
fn free_base() -> Result<[u8; 3]> {
    let output = Command::new("ip").args(["-4", "route", "show", "table", "all"]).output()?;
    let routes = String::from_utf8_lossy(&output.stdout).into_owned();
    let random: u16 = rand::random();
    (0..=u16::MAX)
        .map(|n| n.wrapping_add(random).to_be_bytes())
        .map(|[b, c]| [10, b, c])
        .find(|[a, b, c]| !routes.contains(&format!("{a}.{b}.{c}.")))
        .context("no free network in 10.0.0.0/8")
}

fn ip(arguments: &[&str]) -> Result<()> {
    run("ip", arguments)
}

fn in_namespace(space: &str, command: &[&str]) -> Result<()> {
    run("ip", &[&["netns", "exec", space], command].concat())
}

fn run(program: &str, arguments: &[&str]) -> Result<()> {
    let output = Command::new(program).args(arguments).output().context(program.to_owned())?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{program} {}: {errors}", arguments.join(" "));
    Ok(())
}
