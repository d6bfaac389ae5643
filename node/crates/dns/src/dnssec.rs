//! DNSSEC-validated lookups: results with their security status (RFC 4033 5, as interpreted by RFC
//! 7672 2.1).

use std::net::IpAddr;

use futures_util::future::BoxFuture;

use crate::tlsa::Tlsa;
use crate::{Mx, Resolve};

/// The DNSSEC status of a response. A bogus response is reported as an error instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Security {
    /// The zone is unsigned, so an on-path attacker could have forged the response.
    Insecure,
    /// The response has a valid chain of signatures from a trust anchor.
    Secure,
}

impl std::fmt::Display for Security {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Insecure => "insecure",
            Self::Secure => "secure",
        })
    }
}

/// A possibly empty set of records, with its DNSSEC status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Signed<T> {
    /// Empty when the name or the type does not exist.
    pub records: Vec<T>,
    /// The weakest status among the records and the aliases that lead to them. If there are no
    /// records, this is the status of the negative response.
    pub security: Security,
}

/// A host's addresses in one family, with their DNSSEC status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignedHost {
    /// The addresses, with the weakest status among their records and the aliases that lead to
    /// them.
    pub addresses: Signed<IpAddr>,
    /// The end of the CNAME chain, if the host is an alias.
    pub canonical: Option<Canonical>,
}

/// The canonical name that a CNAME chain leads to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Canonical {
    /// The last name, lower case, without the final dot.
    pub name: String,
    /// The DNSSEC status of the first CNAME record only.
    pub first: Security,
}

/// A DNSSEC lookup produced no trustworthy response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DnssecError {
    /// Signatures are wrong or missing.
    #[error("the answer does not validate")]
    Bogus,
    /// The name servers failed or did not respond. A validating name server also reports a bogus
    /// response as a failure.
    #[error("{0}")]
    Failed(String),
}

/// A resolver that validates DNSSEC.
pub trait Validate: Resolve {
    /// Whether the name servers return signatures now; `None` if that is unknown.
    fn has_signatures(&self) -> BoxFuture<'_, Option<bool>> {
        Box::pin(std::future::ready(None))
    }

    /// MX records of `domain`.
    fn signed_mx(&self, domain: String) -> BoxFuture<'_, Result<Signed<Mx>, DnssecError>>;

    /// Addresses of `host`, of one family.
    fn signed_host(
        &self,
        host: String,
        ipv6: bool,
    ) -> BoxFuture<'_, Result<SignedHost, DnssecError>>;

    /// The TLSA records at the name `owner`, for example `_25._tcp.mx.example`.
    fn signed_tlsa(&self, owner: String) -> BoxFuture<'_, Result<Signed<Tlsa>, DnssecError>>;
}
