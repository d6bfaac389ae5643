//! The operations on floating addresses, and the choice between doing them in this process and
//! asking the address service.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::net::IpAddr;
use std::time::Duration;

use convoy_base::clock::Instant;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::snapshot::Mac;

/// The lifetime that [`AddressControl::hold`] gives an address. The kernel can remove the address
/// up to a second late, plus timer slack.
pub const LIFETIME: Duration = Duration::from_secs(2);

/// The maximum number of addresses in one call.
pub const ADDRESSES_MAX: usize = 4096;

/// An address, and the index of the interface that it belongs on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Placement {
    pub address: IpAddr,
    pub link: u32,
}

/// Why an operation failed for an address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Failure {
    /// The next call may well succeed.
    #[error("the address could not be written in time")]
    Late,
    #[error("the machine has the address statically")]
    Static,
    #[error("no floating-address-network of the address service contains the address")]
    NotAllowed,
    /// The process has no rights, and the address service did not answer. A request that got no
    /// answer may still have been carried out before its deadline.
    #[error("{0}")]
    Unavailable(String),
    #[error("{0}")]
    Kernel(String),
}

/// The addresses for which an operation failed. It succeeded for all others.
pub type Failures = BTreeMap<IpAddr, Failure>;

/// Another machine that answers for an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Conflict {
    pub address: IpAddr,
    pub mac: Mac,
}

/// How this process changes addresses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Access {
    /// It has `CAP_NET_ADMIN` and `CAP_NET_RAW`.
    Direct,
    /// It asks the address service, which accepts addresses in these networks.
    Service(Vec<IpNet>),
}

impl Access {
    #[must_use]
    pub fn allows(&self, address: IpAddr) -> bool {
        match self {
            Self::Direct => true,
            Self::Service(networks) => networks.iter().any(|network| network.contains(&address)),
        }
    }
}

/// Changes the machine's floating addresses. Static addresses are never changed or removed.
///
/// Every method blocks. The caller must let `hold` return before it calls `remove` for the same
/// address. A change reaches [`crate::watch`] a moment after the call has returned.
pub trait AddressControl: Debug + Send + Sync {
    /// Whether addresses can be changed now.
    ///
    /// # Errors
    ///
    /// Says why not, and what the operator can do.
    fn access(&self) -> Result<Access, Failure>;

    /// Adds or renews addresses for [`LIFETIME`]. Nothing is written after `deadline`, and a write
    /// that turns out to have been late is undone by removing the address.
    ///
    /// An address is announced to the neighbours when it is added, and again during some of the
    /// renewals that follow. Announcements thus end with the lease.
    fn hold(&self, placements: &[Placement], deadline: Instant) -> Failures;

    /// Removes addresses. An address that is not among the failures is gone from the machine.
    fn remove(&self, addresses: &[IpAddr]) -> Failures;

    /// Asks with ARP and neighbour solicitations which other machines have these addresses. It
    /// takes about a second, and may run beside the other methods.
    ///
    /// # Errors
    ///
    /// Fails if the probes cannot be sent.
    fn probe_conflicts(&self, placements: &[Placement]) -> Result<Vec<Conflict>, Failure>;
}

/// The same failure for each of `addresses`.
pub(crate) fn fail_all(addresses: impl IntoIterator<Item = IpAddr>, failure: &Failure) -> Failures {
    addresses.into_iter().map(|address| (address, failure.clone())).collect()
}
