//! The mail of a scenario: its source addresses, receivers, configuration and load.
//!
//! A route is a virtual MTA or a pool, and the number of a message determines its route.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use anyhow::Result;

use super::{Many, Setup, TIME_LIMIT};
use crate::history::Recipient;
use crate::load::{Load, Pace};
use crate::receiver::{Receiver, ReceiverPolicy};
use crate::sink::Tls;
use crate::test_message;
use crate::test_run::TestRun;

/// The last part of the address of the bridge, on which the receivers listen.
pub(super) const HOST: u8 = 254;
/// The node's own configuration and the pushed one both have these settings.
pub(super) const COMMON: &str = "<source 0/0>\n process-x-virtual-mta yes\n</source>\n\
    <source ::/0>\n always-allow-relaying yes\n process-x-virtual-mta yes\n</source>\n\
    <acct-file deferrals.csv>\n records t, tq\n</acct-file>\n";
/// The receivers' domains for IPv4 and IPv6: those of the load, and those that a step can stall.
const DOMAINS: [&str; 4] = ["v4.example", "v6.example", "stalled4.example", "stalled6.example"];
/// The domain to which the first address has a backlog, behind a limit of [`PER_MINUTE`].
pub(super) const LIMITED_DOMAIN: &str = "limited.example";
pub(super) const LIMITED_RECEIVER: u8 = 4;
pub(super) const PER_MINUTE: u32 = 60;
/// Messages per second on each route.
const RATE: f64 = 1.5;
const IDS_PER_ROUTE: u32 = 100_000;
/// The number of addresses in a range of [`Many`].
pub(super) const MANY: usize = 1000;

/// An address of the bridge's IPv4 network.
pub(super) fn ipv4(last: u8) -> IpAddr {
    Ipv4Addr::new(192, 0, 2, last).into()
}

/// An address of the bridge's IPv6 network.
pub(super) fn ipv6(last: u8) -> IpAddr {
    Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, last.into()).into()
}

/// The source addresses with which a node begins.
pub(super) fn home_addresses(node: u8) -> [IpAddr; 2] {
    [ipv4(101 + node), ipv6(101 + node)]
}

/// The number of the receiver that a step can stall for this source address.
pub(super) fn stalled_receiver(source: IpAddr) -> u8 {
    2 + u8::from(source.is_ipv6())
}

impl Many {
    /// The line of the configuration. `first_node` is the id of the first node.
    pub(super) fn directive(self, first_node: &str) -> String {
        const IPV4: &str = "198.18.4.1-198.18.7.232";
        match self {
            Self::Ipv4 => format!("floating-address {IPV4} group=g0\n"),
            Self::Ipv6 => "floating-address 2001:db8::1:1-2001:db8::1:3e8\n".to_owned(),
            Self::Ungrouped => format!("floating-address {IPV4} prefer={first_node}\n"),
        }
    }

    /// The addresses that send mail: one from each end. All of them together would overflow the
    /// table of neighbours, whose size is a setting of the machine.
    fn senders(self) -> [IpAddr; 2] {
        match self {
            Self::Ipv4 | Self::Ungrouped => [[198, 18, 4, 1], [198, 18, 7, 232]].map(IpAddr::from),
            Self::Ipv6 => [1, 0x3e8].map(|n| IpAddr::from([0x2001, 0xdb8, 0, 0, 0, 0, 1, n])),
        }
    }
}

/// The routes of a scenario: one virtual MTA for each source address, and then a pool.
pub(super) struct Routes {
    pub(super) sources: Vec<IpAddr>,
}

impl Routes {
    /// The routes that are members of the pool: the IPv4 addresses of the first two nodes.
    const POOL: [usize; 2] = [0, 2];

    pub(super) fn new(setup: Setup) -> Self {
        let many = setup.many.into_iter().flat_map(Many::senders);
        Self { sources: (0..3).flat_map(home_addresses).chain(many).collect() }
    }

    /// Whether mail for this recipient may leave from this address.
    pub(super) fn allows(&self, to: Recipient, source: IpAddr) -> bool {
        match self.sources.get((to.id / IDS_PER_ROUTE) as usize) {
            Some(own) => *own == source,
            None => Self::POOL.iter().any(|member| self.sources[*member] == source),
        }
    }

    /// The configuration of the routes and the receivers' domains. A queue that fails waits for
    /// ten minutes, so a scenario passes only if moves make no queue wait.
    pub(super) fn configuration(&self, receivers: &[Receiver]) -> String {
        let mut text = String::new();
        for (n, source) in self.sources.iter().enumerate() {
            text +=
                &format!("<virtual-mta route{n}>\n smtp-source-host {source}\n</virtual-mta>\n");
        }
        let members = Self::POOL.map(|n| format!(" virtual-mta route{n}\n")).concat();
        let pool = self.sources.len();
        text += &format!("<virtual-mta-pool route{pool}>\n{members}</virtual-mta-pool>\n");
        for Receiver { domain, address, .. } in receivers {
            // The higher limit is never reached, but its shares must follow a move in time.
            let rate = if domain == LIMITED_DOMAIN { PER_MINUTE } else { 3000 };
            text += &format!(
                "<domain {domain}>\n smtp-hosts [{}]:{}\n retry-after 10m\n \
                 source-ip-max-msg-rate {}/32 {rate}/m\n</domain>\n",
                address.ip(),
                address.port(),
                self.sources[0]
            );
        }
        text
    }

    /// A continuous load for each route.
    pub(super) fn loads(&self, nodes: &[SocketAddr]) -> Vec<Load> {
        let load = |route| Load {
            pace: Pace::Open(RATE),
            connections: nodes.len(),
            returns_home: true,
            total: (RATE * TIME_LIMIT.as_secs_f64()) as u32,
            ..self.load(route, nodes)
        };
        (0..=self.sources.len()).map(load).collect()
    }

    /// One message from `source`, which is submitted to `node`. Each needs another `number`.
    pub(super) fn single(&self, source: IpAddr, node: SocketAddr, number: u32) -> Load {
        let route = self.sources.iter().position(|own| *own == source).unwrap_or_default();
        let load = self.load(route, &[node]);
        Load { first_id: load.first_id + IDS_PER_ROUTE / 2 + number, connections: 1, ..load }
    }

    fn load(&self, route: usize, nodes: &[SocketAddr]) -> Load {
        let is_ipv6 = self.sources.get(route).is_some_and(IpAddr::is_ipv6);
        Load {
            text,
            first_id: route as u32 * IDS_PER_ROUTE,
            retries: 300,
            ..Load::new(nodes.to_vec(), &[DOMAINS[usize::from(is_ipv6)]], 1)
        }
    }
}

fn text(id: u32, size: usize) -> String {
    format!("x-virtual-mta: route{}\r\n{}", id / IDS_PER_ROUTE, test_message::text(id, size))
}

/// A policy that delays the reply to the final dot by this many milliseconds.
pub(super) fn delayed(least: u64, most: u64) -> ReceiverPolicy {
    let delay = Duration::from_millis(least)..=Duration::from_millis(most);
    ReceiverPolicy { delay, ..ReceiverPolicy::default() }
}

/// Starts the receivers. They are slow enough for a move to meet transactions in flight.
pub(super) async fn start_receivers(run: &mut TestRun) -> Result<()> {
    let hosts = [ipv4(HOST), ipv6(HOST)].into_iter().cycle();
    for ((domain, host), number) in DOMAINS.into_iter().chain([LIMITED_DOMAIN]).zip(hosts).zip(0..)
    {
        let (log, policy) = (&run.receiver_log, delayed(200, 500));
        let receiver = Receiver::start(log, number, domain, host, Tls::NotOffered, policy).await?;
        run.receivers.push(receiver);
    }
    Ok(())
}
