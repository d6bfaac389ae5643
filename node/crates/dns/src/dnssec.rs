//! Answers with what DNSSEC says of them (RFC 4033 5, in the view of RFC 7672 2.1).

use std::net::IpAddr;

use futures_util::future::BoxFuture;

use crate::tlsa::Tlsa;
use crate::{Mx, Resolve};

/// What may be made of an answer. An answer that does not validate is an error and no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Security {
    /// The zone is not signed: somebody on the way may have made it up.
    Insecure,
    /// Signed, from a trust anchor down.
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

/// Records, possibly none, and what may be made of that.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Signed<T> {
    /// Empty when the name or the type does not exist.
    pub records: Vec<T>,
    /// Of the weakest record on the way, or of the denial.
    pub security: Security,
}

/// Addresses of one family.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignedHost {
    /// Addresses with the weakest of their records and of the aliases that lead there.
    pub addresses: Signed<IpAddr>,
    /// The name at the end, when the host is an alias.
    pub canonical: Option<Canonical>,
}

/// Where an alias leads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Canonical {
    /// The last name, lower case, without the final dot.
    pub name: String,
    /// Of the first CNAME record alone.
    pub first: Security,
}

/// There is no answer that could be relied on.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unanswered {
    /// Signatures are wrong or missing.
    #[error("the answer does not validate")]
    Bogus,
    /// The name servers fail, or nobody answers. Validating name servers say so of an answer that
    /// does not validate.
    #[error("{0}")]
    Failed(String),
}

/// A resolver that validates.
pub trait Validate: Resolve {
    /// MX records of `domain`.
    fn signed_mx(&self, domain: String) -> BoxFuture<'_, Result<Signed<Mx>, Unanswered>>;

    /// Addresses of `host`, of one family.
    fn signed_host(
        &self,
        host: String,
        ipv6: bool,
    ) -> BoxFuture<'_, Result<SignedHost, Unanswered>>;

    /// TLSA records at `owner`, `_25._tcp.mx.example`.
    fn signed_tlsa(&self, owner: String) -> BoxFuture<'_, Result<Signed<Tlsa>, Unanswered>>;
}
