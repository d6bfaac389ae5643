//! The types and constants for adding addresses to suppression lists automatically, after bounces,
//! complaints and unsubscribes.

use std::time::Duration;

use crate::address::unquoted;

/// The header field whose token proves that a report concerns mail that this cluster sent.
pub const REFERENCE_FIELD: &str = "X-Convoy-Ref";

/// Maximum bytes of the reason of a learned entry.
const MAX_REASON_BYTES: usize = 200;
/// The source of a bounce about the recipient's domain. The list shows it as `bounce`.
pub const DOMAIN_BOUNCE: &str = "domain-bounce";
/// The source of a bounce that needs a second observation. It is stored like [`DOMAIN_BOUNCE`].
pub const UNCONFIRMED_BOUNCE: &str = "unconfirmed-bounce";
/// How long the entry for either lasts. It repeats the answer of one server, which may be wrong or
/// may change.
pub const DOMAIN_LIFETIME: Duration = Duration::from_secs(7 * 24 * 3600);

/// The ways in which addresses are added to a suppression list without an operator.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LearningOptions {
    /// `suppress-hard-bounces`.
    pub hard_bounces: bool,
    /// `suppress-complaints`.
    pub complaints: bool,
    /// `one-click-unsubscribe`.
    pub one_click: bool,
}

/// An entry for a suppression list, which an accounting row carries until it is stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Learned {
    /// The tenant whose list gets the entry; empty for the global list.
    pub tenant: String,
    /// The recipient.
    pub address: String,
    /// `bounce`, [`DOMAIN_BOUNCE`], [`UNCONFIRMED_BOUNCE`] or `complaint`.
    pub source: String,
    /// One line that describes the event.
    pub reason: String,
}

impl Learned {
    /// An entry for a hard bounce.
    #[must_use]
    pub fn bounce(tenant: &str, address: &str, diagnostic: &str) -> Box<Self> {
        Self::new(tenant, address, "bounce", diagnostic)
    }

    /// An entry for a hard bounce that expires unless it is confirmed.
    #[must_use]
    pub fn unconfirmed_bounce(tenant: &str, address: &str, diagnostic: &str) -> Box<Self> {
        Self::new(tenant, address, UNCONFIRMED_BOUNCE, diagnostic)
    }

    /// An entry for a hard bounce that is about the domain.
    #[must_use]
    pub fn domain_bounce(tenant: &str, address: &str, diagnostic: &str) -> Box<Self> {
        Self::new(tenant, address, DOMAIN_BOUNCE, diagnostic)
    }

    /// An entry for an FBL complaint.
    #[must_use]
    pub fn complaint(tenant: &str, address: &str, feedback_type: &str) -> Box<Self> {
        Self::new(tenant, address, "complaint", feedback_type)
    }

    fn new(tenant: &str, address: &str, source: &str, reason: &str) -> Box<Self> {
        let reason = &reason[..reason.floor_char_boundary(MAX_REASON_BYTES)];
        Box::new(Self {
            tenant: tenant.to_owned(),
            address: address.to_owned(),
            source: source.to_owned(),
            reason: reason.replace(char::is_control, " "),
        })
    }
}

/// Whether two addresses differ only in case, quoting or the form of an internationalised domain.
#[must_use]
pub fn is_same_address(one: &str, other: &str) -> bool {
    let key = |address: &str| {
        let address = unquoted(address);
        let (local, domain) = address.rsplit_once('@')?;
        Some((local.to_lowercase(), crate::address::domain_key(domain)))
    };
    key(one).is_some_and(|one| Some(one) == key(other))
}
