//! Name resolution: the trait that delivery uses, its hickory implementation, and the order of
//! mail exchangers (RFC 5321 5.1, RFC 7505).

pub mod dnssec;
pub mod evict;
pub mod hickory;
pub mod mx_cache;
pub mod mx_route;
pub mod precache;
pub mod tlsa;

use std::net::IpAddr;

use futures_util::future::BoxFuture;

/// One MX record.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Mx {
    /// Lower is tried first.
    pub preference: u16,
    /// The exchanger, lower case, without the final dot; empty for a null MX (RFC 7505).
    pub host: String,
}

/// A family of addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Family {
    /// A records.
    V4,
    /// AAAA records.
    V6,
}

impl Family {
    /// IPv6, or else IPv4.
    #[must_use]
    pub const fn of_ipv6(is_ipv6: bool) -> Self {
        if is_ipv6 { Self::V6 } else { Self::V4 }
    }

    /// That of an address.
    #[must_use]
    pub const fn of(address: &IpAddr) -> Self {
        match address {
            IpAddr::V4(_) => Self::V4,
            IpAddr::V6(_) => Self::V6,
        }
    }
}

/// Why a look-up gave nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DnsError {
    /// The name does not exist (NXDOMAIN).
    #[error("no such domain")]
    NoSuchDomain,
    /// The name exists, without records of this type.
    #[error("no records")]
    NoRecords,
    /// Server failure, refusal, time-out: try again later.
    #[error("{0}")]
    Temporary(String),
}

impl DnsError {
    /// What went wrong, if it may go well another time.
    #[must_use]
    pub fn temporary(self) -> Option<String> {
        match self {
            Self::NoSuchDomain | Self::NoRecords => None,
            Self::Temporary(why) => Some(why),
        }
    }
}

/// A resolver.
pub trait Resolve: Send + Sync + 'static {
    /// MX records of `domain`, in no particular order. CNAMEs are followed.
    fn mx(&self, domain: String) -> BoxFuture<'_, Result<Vec<Mx>, DnsError>>;

    /// Addresses of `host`, IPv6 and IPv4. CNAMEs are followed.
    fn addresses(&self, host: String) -> BoxFuture<'_, Result<Vec<IpAddr>, DnsError>>;

    /// Addresses of `host` in one family alone, whatever became of the question for the other one.
    fn addresses_in(
        &self,
        host: String,
        family: Family,
    ) -> BoxFuture<'_, Result<Vec<IpAddr>, DnsError>> {
        Box::pin(async move {
            let mut found = self.addresses(host).await?;
            found.retain(|address| Family::of(address) == family);
            if found.is_empty() { Err(DnsError::NoRecords) } else { Ok(found) }
        })
    }

    /// Hosts of the MX records of `domain`. One without a name says that there is none (RFC 7505).
    fn exchangers(&self, domain: String) -> BoxFuture<'_, Result<Vec<String>, DnsError>> {
        Box::pin(async move {
            let hosts = self.mx(domain).await?.into_iter().map(|mx| mx.host);
            Ok(hosts.filter(|host| !host.is_empty()).collect())
        })
    }

    /// Names that reverse resolution gives for `address`.
    fn names(&self, address: IpAddr) -> BoxFuture<'_, Result<Vec<String>, DnsError>>;

    /// TXT records of `name`, each with its parts joined. What is no UTF-8 is left out. A resolver
    /// that knows hosts alone has none.
    fn texts(&self, _name: String) -> BoxFuture<'_, Result<Vec<String>, DnsError>> {
        Box::pin(std::future::ready(Err(DnsError::NoRecords)))
    }

    /// Forgets what is cached.
    fn clear_cache(&self);

    /// Forgets what is cached of this name (lower case, DNS form) alone. A resolver without a cache has
    /// nothing to forget.
    fn forget(&self, _name: &str) {}
}
