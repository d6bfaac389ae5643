//! Why a peer's certificate is not accepted.

use rustls::{CertificateError, Error};
use rustls_pki_types::CertificateDer;

use super::summary;
use crate::policy::VerifyFailure;

/// The reason why a certificate failed verification.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CertError {
    /// The issuer is not a trusted CA.
    #[error("the certificate's issuer {issuer} is not trusted")]
    UnknownIssuer {
        /// The issuer's name, formatted like `openssl x509`.
        issuer: String,
    },
    /// The certificate is self-signed.
    #[error("the certificate is self-signed")]
    SelfSigned,
    /// The certificate has expired.
    #[error("the certificate has expired")]
    Expired,
    /// The certificate is not valid yet.
    #[error("the certificate is not valid yet")]
    NotYetValid,
    /// The certificate does not cover the host name.
    #[error(
        "the certificate is not for {expected} but for {}",
        summary::abbreviate_names(presented)
    )]
    WrongName {
        /// The expected host name.
        expected: String,
        /// Names in subjectAltName.
        presented: Vec<String>,
    },
    /// The certificate has no host name in subjectAltName. The common name is ignored (RFC 9525).
    #[error("the certificate for {expected} has no subjectAltName{}", cn(common_name.as_deref()))]
    NoName {
        /// The expected host name.
        expected: String,
        /// The common name, which other software might have matched.
        common_name: Option<String>,
    },
    /// No TLSA record matches the certificate or a CA in its chain.
    #[error("the certificate matches no TLSA record")]
    NoTlsaRecord,
    /// The peer's handshake signature is invalid or of a type that cannot be checked.
    #[error("the peer's signature cannot be verified")]
    Signature,
    /// Any other defect of the certificate.
    #[error("the certificate cannot be used: {0}")]
    Other(String),
}

fn cn(common_name: Option<&str>) -> String {
    let text = |cn| format!(" (its common name {cn} does not count)");
    common_name.map(text).unwrap_or_default()
}

impl CertError {
    /// Classifies the failure for the policy decision and TLS reports.
    #[must_use]
    pub const fn cause(&self) -> VerifyFailure {
        match self {
            Self::UnknownIssuer { .. } | Self::SelfSigned => VerifyFailure::Untrusted,
            Self::Expired | Self::NotYetValid => VerifyFailure::Expired,
            Self::WrongName { .. } | Self::NoName { .. } => VerifyFailure::WrongName,
            Self::NoTlsaRecord => VerifyFailure::Tlsa,
            Self::Signature | Self::Other(_) => VerifyFailure::Other,
        }
    }

    /// Converts a rustls error about `end_entity`.
    pub(crate) fn of(error: &Error, end_entity: &CertificateDer<'_>) -> Self {
        let Error::InvalidCertificate(error) = error else {
            return Self::Other(error.to_string());
        };
        match error {
            CertificateError::Expired | CertificateError::ExpiredContext { .. } => Self::Expired,
            CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
                Self::NotYetValid
            }
            CertificateError::UnknownIssuer => Self::unknown_issuer(end_entity),
            CertificateError::NotValidForNameContext { expected, .. } => {
                Self::name(&expected.to_str(), end_entity)
            }
            CertificateError::BadSignature => Self::Signature,
            // webpki reports this when a server presents a CA certificate as its own, which is what
            // a plain `openssl req -x509` creates.
            CertificateError::Other(other) if other.to_string() == "CaUsedAsEndEntity" => {
                Self::unknown_issuer(end_entity)
            }
            other => Self::Other(other.to_string()),
        }
    }

    fn unknown_issuer(end_entity: &CertificateDer<'_>) -> Self {
        match summary::parse(end_entity) {
            Some(c) if c.issuer().as_raw() == c.subject().as_raw() => Self::SelfSigned,
            Some(c) => Self::UnknownIssuer { issuer: summary::one_line(c.issuer()) },
            None => Self::Other("it cannot be read".to_owned()),
        }
    }

    fn name(expected: &str, end_entity: &CertificateDer<'_>) -> Self {
        let expected = expected.to_owned();
        let parsed = summary::parse(end_entity);
        let presented = parsed.as_ref().map(summary::names).unwrap_or_default();
        if presented.is_empty() {
            let common_name = parsed.as_ref().and_then(summary::common_name);
            return Self::NoName { expected, common_name };
        }
        Self::WrongName { expected, presented }
    }
}
