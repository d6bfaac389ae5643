//! The events and outcomes of the TLS policy decision.

use std::fmt;

use convoy_message::Status;

use super::labels::PlaintextReason;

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

/// The reason why a certificate failed verification.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum VerifyFailure {
    /// The chain does not lead to a trusted CA.
    Untrusted,
    /// The certificate has expired or is not valid yet.
    Expired,
    /// The certificate does not cover the host name.
    WrongName,
    /// No TLSA record matches the certificate.
    Tlsa,
    /// The signature is bad, or the certificate has another defect.
    Other,
}

impl VerifyFailure {
    pub(super) const fn result(self) -> ResultType {
        match self {
            Self::Untrusted => ResultType::CertificateNotTrusted,
            Self::Expired => ResultType::CertificateExpired,
            Self::WrongName => ResultType::CertificateHostMismatch,
            Self::Tlsa => ResultType::TlsaInvalid,
            Self::Other => ResultType::ValidationFailure,
        }
    }
}

/// The verification result of a completed handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum HandshakeResult {
    /// A TLSA record matches.
    Matched,
    /// The chain and host name are valid.
    Verified,
    /// Verification failed, but the connection is encrypted.
    Unverified(VerifyFailure),
}

/// An event during TLS negotiation that requires a decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Event {
    /// The reply to EHLO lists STARTTLS.
    Offered,
    /// The reply to EHLO does not list STARTTLS, or EHLO was rejected.
    NotOffered,
    /// The server replied to STARTTLS with 4xx or 5xx, so the session is still in plaintext.
    Refused,
    /// The handshake failed, data arrived between the 220 reply and the handshake, or the reply to
    /// STARTTLS was malformed.
    HandshakeFailed,
    /// The handshake was aborted because the certificate failed verification.
    Unverified(VerifyFailure),
    /// The handshake completed.
    Secured(HandshakeResult),
}

/// The action that the session takes next.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Step {
    /// Send STARTTLS.
    StartTls,
    /// Continue in plaintext on this connection.
    ClearHere(PlaintextReason),
    /// Reconnect and continue in plaintext. The host is recorded as having broken TLS.
    ClearOnNewConnection(PlaintextReason),
    /// Continue over TLS.
    GoOn,
    /// Skip this host and try the next one.
    Leave(SkipHost),
}

/// The reason for skipping a host, and its effect on the message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SkipHost {
    /// Whether the message bounces, rather than being deferred, if no other host is left.
    pub bounces: bool,
    /// The enhanced status code.
    pub status: Status,
    /// A phrase that describes the failure.
    pub reason: &'static str,
    /// A phrase to append to `reason` that says why there is no fallback to plaintext.
    pub held: &'static str,
}

impl SkipHost {
    /// The full explanation for logs and delivery status, without a full stop.
    #[must_use]
    pub fn text(&self) -> String {
        format!("{}{}", self.reason, self.held)
    }

    pub(super) const fn held(self, held: &'static str) -> Self {
        Self { held, ..self }
    }
}

/// The result to count in the domain's TLS report (RFC 8460).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TlsRptResult {
    /// Nothing is counted: the result is not known yet, or the domain's policy does not apply.
    Nothing,
    /// The session was encrypted as the policy requires.
    Success,
    /// The session did not meet the policy.
    Failure(ResultType),
}

/// The result of the TLS policy decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Decision {
    /// The next action.
    pub step: Step,
    /// The result to count for this connection in TLS reports.
    pub told: TlsRptResult,
}

/// The certificate verification that a policy requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RequiredVerification {
    /// None. The verification result is only recorded.
    Nothing,
    /// The chain and host name must be valid.
    Pkix,
    /// A TLSA record must match.
    Tlsa,
}

pub(super) const fn leave(leave: SkipHost, result: ResultType) -> Decision {
    Decision { step: Step::Leave(leave), told: TlsRptResult::Failure(result) }
}

/// Defers with status `4.7.detail`: 4 is "security features not supported", and 5 is "cryptographic
/// failure" (RFC 3463 3.8).
pub(super) const fn defer(detail: u16, reason: &'static str) -> SkipHost {
    SkipHost { bounces: false, status: Status(4, 7, detail), reason, held: "" }
}

/// Bounces with status `5.7.10`, "encryption needed" (RFC 8689 4.2.1).
pub(super) const fn bounce(reason: &'static str) -> SkipHost {
    SkipHost { bounces: true, status: Status(5, 7, 10), reason, held: "" }
}
