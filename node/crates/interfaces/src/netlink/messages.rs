//! The payloads of rtnetlink(7) messages about links, addresses and routes: a fixed header, then
//! attributes. Attributes that Convoy does not need are skipped.

use std::net::IpAddr;

use ipnet::IpNet;
use netlink_packet_core::{
    DefaultNla, NLM_F_CREATE, NLM_F_EXCL, NLM_F_REPLACE, Nla as _, NlasIterator, parse_ip,
};

use crate::control::LIFETIME;
use crate::snapshot::{Address, Link, Mac};

/// The sizes of `ifinfomsg`, `ifaddrmsg` and `rtmsg`.
const LINK_HEADER: usize = 16;
const ADDRESS_HEADER: usize = 8;
const ROUTE_HEADER: usize = 12;
/// The size of `rtnexthop`, which begins with the length of the hop.
const HOP_HEADER: usize = 8;

/// A deprecated address is floating if it has at most this many seconds left.
const FLOATING_SECONDS_MAX: u32 = 10;

#[derive(Clone, Debug)]
pub(crate) struct Request {
    pub(crate) kind: u16,
    pub(crate) flags: u16,
    pub(crate) payload: Vec<u8>,
}

impl Request {
    pub(super) fn links() -> Self {
        Self { kind: libc::RTM_GETLINK, flags: 0, payload: vec![0; LINK_HEADER] }
    }

    pub(super) fn addresses() -> Self {
        Self { kind: libc::RTM_GETADDR, flags: 0, payload: vec![0; ADDRESS_HEADER] }
    }

    pub(super) fn routes() -> Self {
        Self { kind: libc::RTM_GETROUTE, flags: 0, payload: vec![0; ROUTE_HEADER] }
    }

    pub(super) fn local_routes() -> Self {
        let payload = vec![0, 0, 0, 0, libc::RT_TABLE_LOCAL, 0, 0, libc::RTN_LOCAL, 0, 0, 0, 0];
        Self { kind: libc::RTM_GETROUTE, flags: 0, payload }
    }

    /// Adds an address. It fails if the interface already has it.
    pub(crate) fn add(address: &Address, scope: u8) -> Self {
        Self::for_address(libc::RTM_NEWADDR, NLM_F_CREATE | NLM_F_EXCL, address, scope).expiring()
    }

    /// Starts the lifetime of an address again.
    pub(crate) fn renew(address: &Address, scope: u8) -> Self {
        Self::for_address(libc::RTM_NEWADDR, NLM_F_REPLACE, address, scope).expiring()
    }

    pub(crate) fn delete(address: &Address) -> Self {
        Self::for_address(libc::RTM_DELADDR, 0, address, 0)
    }

    fn for_address(kind: u16, flags: u16, address: &Address, scope: u8) -> Self {
        let family = if address.ip.is_ipv4() { libc::AF_INET } else { libc::AF_INET6 };
        let mut payload = vec![family as u8, address.network.prefix_len(), 0, scope];
        payload.extend_from_slice(&address.link.to_ne_bytes());
        Self { kind, flags, payload }
            .with(libc::IFA_LOCAL, octets(address.ip))
            .with(libc::IFA_ADDRESS, octets(address.network.addr()))
    }

    /// A preferred lifetime of zero keeps an IPv6 address from becoming the default source.
    /// Duplicate address detection would make it unusable for over a second.
    fn expiring(self) -> Self {
        let lifetimes = [0, LIFETIME.as_secs() as u32, 0, 0].map(u32::to_ne_bytes).concat();
        let flags = libc::IFA_F_NODAD | libc::IFA_F_NOPREFIXROUTE;
        self.with(libc::IFA_CACHEINFO, lifetimes).with(libc::IFA_FLAGS, flags.to_ne_bytes().into())
    }

    fn with(mut self, kind: u16, value: Vec<u8>) -> Self {
        let emitted = DefaultNla::new(kind, value).emit(&mut self.payload);
        emitted.expect("an address or its options fit into an attribute");
        self
    }
}

fn octets(ip: IpAddr) -> Vec<u8> {
    match ip {
        IpAddr::V4(ip) => ip.octets().into(),
        IpAddr::V6(ip) => ip.octets().into(),
    }
}

/// Parses the value of the attribute `kind`.
fn attribute<T>(attributes: &[u8], kind: u16, parse: fn(&[u8]) -> Option<T>) -> Option<T> {
    let mut all = NlasIterator::new(attributes).ok()?;
    parse(all.find(|attribute| attribute.kind_bare() == kind)?.value())
}

fn ip(bytes: &[u8]) -> Option<IpAddr> {
    parse_ip(bytes).ok()
}

fn u32_at(bytes: &[u8], offset: usize) -> Option<u32> {
    Some(u32::from_ne_bytes(*bytes.get(offset..)?.first_chunk()?))
}

pub(crate) fn link(payload: &[u8]) -> Option<Link> {
    let (header, attributes) = payload.split_at_checked(LINK_HEADER)?;
    let flags = u32_at(header, 8)?;
    let has = |flag: i32| flags & flag.cast_unsigned() != 0;
    let is_ethernet = u16::from_ne_bytes([header[2], header[3]]) == libc::ARPHRD_ETHER;
    let name = |bytes: &[u8]| Some(String::from_utf8_lossy(bytes).trim_end_matches('\0').into());
    let mac = attribute(attributes, libc::IFLA_ADDRESS, |bytes| bytes.try_into().ok().map(Mac));
    Some(Link {
        index: u32_at(header, 4)?,
        name: attribute(attributes, libc::IFLA_IFNAME, name)?,
        is_up: has(libc::IFF_UP),
        has_carrier: has(libc::IFF_LOWER_UP),
        mac: mac.filter(|_| is_ethernet && !has(libc::IFF_NOARP)),
    })
}

pub(crate) fn address(payload: &[u8]) -> Option<Address> {
    let (header, attributes) = payload.split_at_checked(ADDRESS_HEADER)?;
    let has = |flag: u32| u32::from(header[2]) & flag != 0;
    // An IPv6 address has `IFA_LOCAL` only if it has a peer.
    let peer = attribute(attributes, libc::IFA_ADDRESS, ip);
    let local = attribute(attributes, libc::IFA_LOCAL, ip).or(peer)?;
    let valid_seconds = attribute(attributes, libc::IFA_CACHEINFO, |bytes| u32_at(bytes, 4));
    let is_tentative = has(libc::IFA_F_TENTATIVE) && !has(libc::IFA_F_OPTIMISTIC);
    Some(Address {
        ip: local,
        link: u32_at(header, 4)?,
        network: IpNet::new(peer.unwrap_or(local), header[1]).ok()?,
        is_usable: !is_tentative && !has(libc::IFA_F_DADFAILED),
        is_floating: has(libc::IFA_F_DEPRECATED)
            && valid_seconds.is_some_and(|seconds| seconds <= FLOATING_SECONDS_MAX),
    })
}

/// The network of a `local` route, unless it is the route that the kernel makes for one address.
pub(crate) fn local_route(payload: &[u8]) -> Option<IpNet> {
    let (header, attributes) = payload.split_first_chunk::<ROUTE_HEADER>()?;
    let [family, length, _, _, table, protocol, _, kind, ..] = *header;
    if table != libc::RT_TABLE_LOCAL || kind != libc::RTN_LOCAL {
        return None;
    }
    let unspecified = match i32::from(family) {
        libc::AF_INET => IpAddr::from([0_u8; 4]),
        libc::AF_INET6 => IpAddr::from([0_u8; 16]),
        _ => return None,
    };
    let destination = attribute(attributes, libc::RTA_DST, ip).unwrap_or(unspecified);
    let network = IpNet::new(destination, length).ok()?;
    (protocol != libc::RTPROT_KERNEL || length < network.max_prefix_len()).then_some(network)
}

/// The gateways of a default route or of a configured one, if it has any. The other routes of a
/// routing daemon can be very many, and keep changing.
pub(crate) fn gateways(payload: &[u8]) -> Option<Vec<IpAddr>> {
    let (header, attributes) = payload.split_first_chunk::<ROUTE_HEADER>()?;
    let [_, length, _, _, _, protocol, ..] = *header;
    if length != 0 && !matches!(protocol, libc::RTPROT_BOOT | libc::RTPROT_STATIC) {
        return None;
    }
    let single = attribute(attributes, libc::RTA_GATEWAY, ip).map(|gateway| vec![gateway]);
    single.or_else(|| attribute(attributes, libc::RTA_MULTIPATH, gateways_of_hops))
}

fn gateways_of_hops(mut hops: &[u8]) -> Option<Vec<IpAddr>> {
    let mut gateways = Vec::new();
    while let Some(length) = hops.first_chunk::<2>() {
        let (hop, rest) = hops.split_at_checked(usize::from(u16::from_ne_bytes(*length)))?;
        gateways.extend(attribute(hop.get(HOP_HEADER..)?, libc::RTA_GATEWAY, ip));
        hops = rest;
    }
    Some(gateways)
}
