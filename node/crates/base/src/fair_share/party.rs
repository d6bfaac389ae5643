//! The tenants and other clients between which a resource is shared.

use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

/// The client on whose behalf a resource is used.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Party {
    /// A tenant, by name.
    Tenant(Arc<str>),
    /// All trusted clients that have no tenant, and the node itself.
    Operator,
    /// An unauthenticated client; see [`Party::address`]. All addresses together count as one party
    /// against the other kinds, and divide that party's share between them.
    Address(IpAddr),
}

impl Party {
    /// The party of a trusted client or of a message. An empty name means no tenant.
    #[must_use]
    pub fn of(tenant: Option<&str>) -> Self {
        let tenant = tenant.filter(|name| !name.is_empty());
        tenant.map_or(Self::Operator, |name| Self::Tenant(name.into()))
    }

    /// The party of an unauthenticated client.
    #[must_use]
    pub fn address(client: IpAddr) -> Self {
        Self::Address(network_of(client))
    }

    /// Whether the party is unauthenticated.
    #[must_use]
    pub const fn is_address(&self) -> bool {
        matches!(self, Self::Address(_))
    }
}

/// The IPv4 address, or the /64 prefix for IPv6, since one client typically controls all of it.
#[must_use]
pub fn network_of(client: IpAddr) -> IpAddr {
    match client.to_canonical() {
        address @ IpAddr::V4(_) => address,
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
    }
}
