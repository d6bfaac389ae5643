//! A client's name by forward-confirmed reverse DNS (RFC 8601 2.7.3), for the `iprev` check and for
//! milters.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use convoy_base::clock::Instant;
use convoy_dns::{DnsError, Family};

use super::dns::TracingResolver;

/// Maximum number of a client's PTR names that are resolved.
const MAX_PTR_NAMES: usize = 10;
/// How long an address is not looked up again after a timeout.
const SILENT_FOR: Duration = Duration::from_secs(60);
/// Maximum number of such addresses.
const MAX_SILENT: usize = 4096;

/// The result of looking up a client's name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ClientName {
    /// This PTR name resolves to the client's address.
    Confirmed(String),
    /// No PTR name resolves to the address. This is the first of them.
    Unconfirmed(String),
    /// The address has no PTR record.
    Missing,
    /// A query has failed. `pointer` is the first PTR name, if that is known.
    Undecided { pointer: Option<String>, why: String },
}

impl ClientName {
    pub(super) async fn look_up(look: &mut TracingResolver<'_>, client: IpAddr) -> Self {
        let names = match look.names(client).await {
            Ok(names) => names,
            Err(DnsError::Temporary(why)) => return Self::Undecided { pointer: None, why },
            Err(DnsError::NoSuchDomain | DnsError::NoRecords) => return Self::Missing,
        };
        let (pointer, mut failure) = (names.first().cloned(), None);
        for name in names.into_iter().take(MAX_PTR_NAMES) {
            match look.addresses(name.clone(), Family::of(&client)).await {
                Ok(found) if found.contains(&client) => return Self::Confirmed(name),
                Err(DnsError::Temporary(why)) => failure = Some(why),
                Ok(_) | Err(DnsError::NoSuchDomain | DnsError::NoRecords) => {}
            }
        }
        match failure {
            Some(why) => Self::Undecided { pointer, why },
            None => pointer.map_or(Self::Missing, Self::Unconfirmed),
        }
    }

    /// The name of an address that needs no lookup.
    pub(super) fn of_localhost(client: IpAddr) -> Option<Self> {
        let is_localhost = client == Ipv4Addr::LOCALHOST || client == Ipv6Addr::LOCALHOST;
        is_localhost.then(|| Self::Confirmed("localhost".to_owned()))
    }

    /// Drops a name that is not a host name. The client's network chooses it, and a milter could
    /// mistake it for an address or copy it into a header field.
    pub(super) fn sanitized(self) -> Self {
        match self {
            _ if self.pointer().is_none_or(is_host_name) => self,
            Self::Undecided { why, .. } => Self::Undecided { pointer: None, why },
            Self::Confirmed(_) | Self::Unconfirmed(_) | Self::Missing => Self::Missing,
        }
    }

    /// The name, if it resolves to the address.
    pub(crate) fn confirmed(&self) -> Option<&str> {
        self.pointer().filter(|_| matches!(self, Self::Confirmed(_)))
    }

    /// The PTR name, whether or not it resolves to the address.
    pub(crate) fn pointer(&self) -> Option<&str> {
        match self {
            Self::Confirmed(name) | Self::Unconfirmed(name) => Some(name),
            Self::Undecided { pointer, .. } => pointer.as_deref(),
            Self::Missing => None,
        }
    }
}

fn is_host_name(name: &str) -> bool {
    name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
        && name.bytes().any(|byte| byte.is_ascii_alphabetic())
}

/// The addresses whose lookup has recently timed out, and when. The resolver caches no timeouts,
/// so each message of such a client would wait for one.
#[derive(Default)]
pub(super) struct SilentAddresses(HashMap<IpAddr, Instant>);

impl SilentAddresses {
    pub(super) fn contains(&self, now: Instant, address: IpAddr) -> bool {
        self.0.get(&address).is_some_and(|since| now < *since + SILENT_FOR)
    }

    pub(super) fn insert(&mut self, now: Instant, address: IpAddr) {
        if self.0.len() >= MAX_SILENT {
            self.0.clear();
        }
        self.0.insert(address, now);
    }
}

#[cfg(test)]
mod tests {
    use convoy_base::clock::monotonic;

    use super::*;

    #[test]
    fn only_host_names_are_passed_on() {
        let name = |text: &str| ClientName::Confirmed(text.to_owned());
        assert_eq!(name("mx-1_a.example").sanitized(), name("mx-1_a.example"));
        for text in ["", "127.0.0.1", r"\[127.0.0.1\]", r"a\010b.example", "a b.example"] {
            assert_eq!(name(text).sanitized(), ClientName::Missing, "{text}");
        }
    }

    #[test]
    fn silent_addresses_expire_and_are_bounded() {
        let (mut silent, now) = (SilentAddresses::default(), monotonic());
        let address = |number: usize| IpAddr::from((number as u32).to_be_bytes());
        silent.insert(now, address(0));
        assert!(silent.contains(now + SILENT_FOR / 2, address(0)));
        assert!(!silent.contains(now, address(1)));
        assert!(!silent.contains(now + SILENT_FOR, address(0)));
        (0..2 * MAX_SILENT).for_each(|number| silent.insert(now, address(number)));
        assert!(silent.0.len() <= MAX_SILENT);
    }
}
