//! The kinds of SMTP client that a configuration distinguishes: each network on each listener.

use std::collections::{BTreeSet, HashMap};
use std::net::{Ipv4Addr, Ipv6Addr};

use ipnet::{IpNet, Ipv4Net};

use crate::resolve::layers::{Settings, View};
use crate::schema::directive::Scope;
use crate::settings::{Config, SmtpListener};

/// The maximum number of combinations of a network and a kind of listener that are examined.
const MAX_CLIENTS: usize = 200_000;

/// The properties of a listener that decide what its clients may do.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ListenerKind<'a> {
    source: Option<&'a str>,
    pub(super) tls: ListenerTls,
    reach: Reach,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ListenerTls {
    NoCertificate,
    /// TLS is offered to clients whose source has `allow-starttls yes`.
    StartTls,
    Implicit,
}

/// The clients that can connect to a listener.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Reach {
    LoopbackV4,
    LoopbackV6,
    Anywhere,
}

impl<'a> ListenerKind<'a> {
    pub(super) fn of(listener: &'a SmtpListener) -> Self {
        let tls = match (&listener.tls, listener.immediate_tls) {
            (_, true) => ListenerTls::Implicit,
            (Some(_), false) => ListenerTls::StartTls,
            (None, false) => ListenerTls::NoCertificate,
        };
        let address = listener.address.ip();
        let reach = match address.is_loopback() && listener.proxies.is_none() {
            true if address.is_ipv4() => Reach::LoopbackV4,
            true => Reach::LoopbackV6,
            false => Reach::Anywhere,
        };
        Self { source: listener.source.as_deref(), tls, reach }
    }

    fn is_reachable_from(self, network: IpNet) -> bool {
        let address = network.addr();
        match self.reach {
            Reach::LoopbackV4 => address.is_loopback() && address.is_ipv4(),
            Reach::LoopbackV6 => address.is_loopback() && address.is_ipv6(),
            Reach::Anywhere => true,
        }
    }
}

/// The clients of one network on one kind of listener, before they log in.
pub(super) struct Client<'a> {
    pub(super) listener: ListenerKind<'a>,
    /// Whether the clients are on this host.
    pub(super) is_local: bool,
    pub(super) source: View<'a>,
}

impl Client<'_> {
    pub(super) fn can_encrypt(&self) -> bool {
        match self.listener.tls {
            ListenerTls::NoCertificate => false,
            ListenerTls::StartTls => self.source.flag("allow-starttls"),
            ListenerTls::Implicit => true,
        }
    }
}

/// Every kind of client that gets SMTP service, or `None` if there are too many kinds to examine.
pub(super) fn all(config: &Config) -> Option<Vec<Client<'_>>> {
    let table = &config.rules.sources;
    let listeners: BTreeSet<_> = config.listeners.iter().map(ListenerKind::of).collect();
    let sections: HashMap<IpNet, &Settings> =
        table.networks.iter().map(|(network, settings)| (*network, settings)).collect();
    let builtin = [
        IpNet::V4(Ipv4Net::default()),
        IpNet::V4(Ipv4Addr::LOCALHOST.into()),
        IpNet::V6(Ipv6Addr::LOCALHOST.into()),
    ];
    let networks: BTreeSet<IpNet> = sections.keys().copied().chain(builtin).collect();
    if listeners.len().saturating_mul(networks.len()) > MAX_CLIENTS {
        return None;
    }
    let mut clients = Vec::new();
    for network in networks {
        let inherited: Vec<&Settings> =
            enclosing(network).filter_map(|wider| sections.get(&wider).copied()).collect();
        for &listener in listeners.iter().filter(|kind| kind.is_reachable_from(network)) {
            let named = listener.source.and_then(|name| table.named.get(name));
            let layers = named.into_iter().chain(inherited.iter().copied()).chain([&table.base]);
            let source = View::new(Scope::Source, layers.collect());
            if source.flag("smtp-service") {
                clients.push(Client { listener, is_local: network.addr().is_loopback(), source });
            }
        }
    }
    Some(clients)
}

/// A network and all networks that contain it, in order of precedence. `0/0` contains IPv6 too.
pub(super) fn enclosing(network: IpNet) -> impl Iterator<Item = IpNet> {
    let everything = network.addr().is_ipv6().then(|| IpNet::V4(Ipv4Net::default()));
    std::iter::successors(Some(network), IpNet::supernet).chain(everything)
}
