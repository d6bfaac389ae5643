//! The reasons why a requested DKIM signature cannot be made.

use convoy_mailauth::dkim::SignError;
use convoy_secret::seal::SealError;

/// The names of the causes of missing signatures in metrics, indexed by [`SigningFailure::cause`].
pub(super) const CAUSES: [&str; 7] = [
    "no-key",
    "no-from",
    "bad-key",
    "malformed-header",
    "signing-failed",
    "sealed-key",
    "unknown-tenant",
];

/// Why a requested signature could not be made.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SigningFailure {
    #[error("neither Sender nor From has an address with a domain")]
    NoAuthor,
    #[error("no domain-key matches {0}")]
    NoKey(String),
    #[error("the tenant {tenant} has no active DKIM key for {domain}")]
    NoTenantKey { tenant: String, domain: String },
    #[error("the tenant {0} has no sender domains, and From may align with operator-dkim-domain")]
    OperatorAsAuthor(String),
    #[error("this node does not know the tenant {0}")]
    UnknownTenant(String),
    #[error("this node has lost contact with the cluster's keys")]
    Outdated,
    #[error("this node cannot open the DKIM key {name}: {cause}")]
    Sealed { name: String, cause: SealError },
    #[error("cannot use the message's x-dkim-key: {0}")]
    BadKey(String),
    #[error(transparent)]
    Unsignable(#[from] SignError),
}

impl SigningFailure {
    pub(super) const fn cause(&self) -> usize {
        match self {
            Self::NoKey(_) | Self::NoTenantKey { .. } | Self::OperatorAsAuthor(_) => 0,
            Self::NoAuthor | Self::Unsignable(SignError::NoFrom) => 1,
            Self::BadKey(_) => 2,
            Self::Unsignable(SignError::Malformed) => 3,
            Self::Unsignable(SignError::Failed) => 4,
            Self::Sealed { .. } | Self::Outdated => 5,
            Self::UnknownTenant(_) => 6,
        }
    }

    /// Whether the fault is this node's, so that the message waits whatever the settings say.
    pub(crate) const fn is_local(&self) -> bool {
        matches!(
            self,
            Self::Sealed { .. }
                | Self::Outdated
                | Self::UnknownTenant(_)
                | Self::Unsignable(SignError::Failed)
        )
    }

    pub(super) const fn is_lack_of_key(&self) -> bool {
        matches!(self, Self::NoKey(_) | Self::NoAuthor)
    }
}
