//! The events that deliveries record for TLS reports (TLSRPT, RFC 8460). These are plain data
//! types.
//!
//! A session records one [`TlsEvent`] per connection, once the result of TLS negotiation is known.
//! Counting and reporting are behind the [`TlsReports`] trait.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use crate::mta_sts::Policy;

/// The reason why a session did not meet its TLS policy (RFC 8460 4.3).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ResultType {
    /// The server does not offer STARTTLS.
    StarttlsNotSupported,
    /// The certificate does not cover the host name.
    CertificateHostMismatch,
    /// The certificate has expired.
    CertificateExpired,
    /// The certificate does not chain to a trusted CA.
    CertificateNotTrusted,
    /// Any other TLS failure.
    ValidationFailure,
    /// The TLSA records are unusable, or the certificate does not match them.
    TlsaInvalid,
    /// DNSSEC validation failed.
    DnssecInvalid,
    /// DANE was required, but no usable TLSA records were found.
    DaneRequired,
    /// The policy cannot be fetched.
    StsPolicyFetchError,
    /// The policy was fetched but is invalid, or lists none of the domain's MX hosts.
    StsPolicyInvalid,
    /// The policy's web server has no valid certificate.
    StsWebpkiInvalid,
}

impl ResultType {
    /// The `result-type` keyword used in reports.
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

/// The policy that applied to a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PolicyUsed {
    /// MTA-STS. The policy is `None` if it could not be fetched and none was cached.
    Sts(Option<Arc<Policy>>),
    /// DANE.
    Tlsa {
        /// The TLSA records in zone file format: `3 1 1 1F85…`.
        records: Vec<String>,
    },
    /// The domain has neither an MTA-STS policy nor TLSA records.
    NoPolicyFound,
}

/// The result of a session's TLS negotiation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The session was encrypted and met the policy, if there was one.
    Success,
    /// The session did not meet the policy, whether or not mail was delivered.
    Failure {
        /// The type of failure.
        result: ResultType,
        /// Details of the failure as they are logged. May be empty.
        detail: String,
    },
}

/// The TLS result of one session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsEvent {
    /// The recipient domain, in lower case with A-labels. Its owner receives the report.
    pub domain: String,
    /// The policy that applied to the session.
    pub policy: PolicyUsed,
    /// The server's name, or empty if no server was reached.
    pub mx_host: String,
    /// The server's address, or `None` if no server was reached.
    pub receiving_ip: Option<IpAddr>,
    /// The local address, or `None` if none was bound.
    pub sending_ip: Option<IpAddr>,
    /// The result of TLS negotiation.
    pub outcome: Outcome,
}

/// A collector of events for TLS reports.
pub trait TlsReports: Send + Sync + 'static {
    /// Counts an event. This never blocks or fails: if there is no capacity, the event is dropped
    /// and counted as dropped.
    fn note(&self, event: TlsEvent);
}
