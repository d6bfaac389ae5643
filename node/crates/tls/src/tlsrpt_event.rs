//! What deliveries tell about encryption, for TLS reports (RFC 8460). Pure values.
//!
//! A session notes a [`TlsEvent`] when it knows how its encryption ended, once per connection.
//! How events are counted and reported is behind [`TlsReports`].

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use crate::mta_sts::Policy;

/// Why a session was not encrypted as its policy asked (RFC 8460 4.3).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ResultType {
    /// The server does not offer STARTTLS.
    StarttlsNotSupported,
    /// The certificate is for other names.
    CertificateHostMismatch,
    /// The certificate has expired.
    CertificateExpired,
    /// The certificate does not chain to a trusted authority.
    CertificateNotTrusted,
    /// Anything else that went wrong with TLS.
    ValidationFailure,
    /// TLSA records that cannot be used, or that the certificate does not match.
    TlsaInvalid,
    /// DNSSEC records that do not validate.
    DnssecInvalid,
    /// DANE was demanded, and no usable TLSA records were found.
    DaneRequired,
    /// The policy cannot be fetched.
    StsPolicyFetchError,
    /// The policy was fetched and cannot be used, or names none of the domain's servers.
    StsPolicyInvalid,
    /// The policy's web server has no valid certificate.
    StsWebpkiInvalid,
}

impl ResultType {
    /// The word that reports use.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::StarttlsNotSupported => "starttls-not-supported",
            Self::CertificateHostMismatch => "certificate-host-mismatch",
            Self::CertificateExpired => "certificate-expired",
            Self::CertificateNotTrusted => "certificate-not-trusted",
            Self::ValidationFailure => "validation-failure",
            Self::TlsaInvalid => "tlsa-invalid",
            Self::DnssecInvalid => "dnssec-invalid",
            Self::DaneRequired => "dane-required",
            Self::StsPolicyFetchError => "sts-policy-fetch-error",
            Self::StsPolicyInvalid => "sts-policy-invalid",
            Self::StsWebpkiInvalid => "sts-webpki-invalid",
        }
    }
}

impl fmt::Display for ResultType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.word())
    }
}

/// Which policy a session was held to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PolicyUsed {
    /// MTA-STS; none while the domain's policy could not be fetched and none was known.
    Sts(Option<Arc<Policy>>),
    /// DANE.
    Tlsa {
        /// The records as a zone file has them: `3 1 1 1F85…`.
        records: Vec<String>,
    },
    /// Neither.
    NoPolicyFound,
}

/// How a session's encryption ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Encrypted as the policy asks; without a policy, encrypted.
    Success,
    /// Not so, whether mail was delivered or not.
    Failure {
        /// Why.
        result: ResultType,
        /// What exactly, as the log says it; empty when there is nothing to add.
        detail: String,
    },
}

/// One session and its encryption.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsEvent {
    /// The recipients' domain, lower case, A-labels: its owner gets the report.
    pub domain: String,
    /// The policy that it was held to.
    pub policy: PolicyUsed,
    /// The server's name; empty when none was reached.
    pub mx_host: String,
    /// The server's address; none when none was reached.
    pub receiving_ip: Option<IpAddr>,
    /// Our address; none when none was bound.
    pub sending_ip: Option<IpAddr>,
    /// How it ended.
    pub outcome: Outcome,
}

/// Who counts.
pub trait TlsReports: Send + Sync + 'static {
    /// Counts an event. Never blocks and never fails: what finds no room is dropped and counted
    /// as dropped.
    fn note(&self, event: TlsEvent);
}
