//! Sanity checks for a configured certificate chain: order, signatures, validity dates,
//! completeness and names.
//!
//! This module reads no files. A problem is fatal only if it makes every verifying client reject
//! the chain, whatever the current date. All other problems are warnings, because a node must be
//! able to start with an expired certificate.

use convoy_base::clock::Timestamp;
use convoy_base::expiry::warning_start;
use rustls::crypto::aws_lc_rs;
use rustls::server::ParsedCertificate;
use rustls_pki_types::CertificateDer;
use x509_parser::certificate::X509Certificate;
use x509_parser::x509::X509Version;

use super::summary::{self, one_line, parse};
use crate::suite::error_text;

/// OID of the TLS Feature (must-staple) extension, which requires OCSP stapling (RFC 7633).
const TLS_FEATURE: &str = "1.3.6.1.5.5.7.1.24";

/// A problem in a chain that may make peers reject it. The messages name no file, and call the leaf
/// "the certificate".
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChainProblem {
    /// A certificate was not signed by the key of the next one in the chain.
    #[error(
        "the signature on {subject} was not made by the key of {issuer}, which follows it in the \
         chain"
    )]
    Signature {
        /// The subject of the certificate with the bad signature.
        subject: String,
        /// The subject of the next certificate in the chain.
        issuer: String,
    },
    /// A certificate has an obsolete or uncommon signature algorithm.
    #[error("the signature on {subject} uses an algorithm that clients do not accept ({kind})")]
    OtherSignature {
        /// The subject of the certificate.
        subject: String,
        /// The OID of the algorithm.
        kind: String,
    },
    /// An issuer in the chain is not a CA.
    #[error("{issuer} signs the certificate before it, but is not a CA")]
    NotAnAuthority {
        /// The subject of the issuer's certificate.
        issuer: String,
    },
    /// A certificate is unrelated to the chain.
    #[error("{subject} does not belong to the chain and is sent needlessly")]
    Stray {
        /// The subject of the unrelated certificate.
        subject: String,
    },
    /// The chain ends before it reaches a CA that clients know.
    #[error(
        "the certificate of its issuer {issuer} is missing from the file: clients cannot verify \
         the chain"
    )]
    NoIssuer {
        /// The name of the missing issuer.
        issuer: String,
    },
    /// A certificate has expired.
    #[error("{whose} has expired")]
    Expired {
        /// A phrase that identifies the certificate.
        whose: String,
    },
    /// A certificate is not valid yet.
    #[error("{whose} is not valid yet")]
    NotYetValid {
        /// A phrase that identifies the certificate.
        whose: String,
    },
    /// A certificate expires soon.
    #[error("{whose} expires on {day}")]
    ExpiresSoon {
        /// A phrase that identifies the certificate.
        whose: String,
        /// The expiry date as `YYYY-MM-DD`, in the local time zone.
        day: String,
    },
    /// The certificate does not cover this host's name.
    #[error("the certificate is not for {host}, but for {}", summary::abbreviate_names(names))]
    WrongName {
        /// The host name that the certificate should cover.
        host: String,
        /// The names that it does cover.
        names: Vec<String>,
    },
    /// The certificate covers no host name.
    #[error(
        "the certificate is not valid for any host: it has no subjectAltName, and clients ignore \
         the common name"
    )]
    NoName,
    /// The certificate's extended key usage excludes its configured purpose.
    #[error(
        "the certificate is not for {}: its extended key usage lacks {}, so peers that verify it \
         will reject it", use_.role_name(), use_.purpose()
    )]
    WrongUse {
        /// The configured purpose.
        use_: CertPurpose,
    },
    /// The certificate has a feature that some clients do not support.
    #[error("some clients cannot use the certificate: {why}")]
    Unusable {
        /// The error from the TLS library.
        why: String,
    },
    /// The certificate requires OCSP stapling, which Convoy does not implement.
    #[error(
        "the certificate requires OCSP stapling (must-staple), which is not supported: some \
         clients will reject it"
    )]
    Staple,
}

/// The purpose for which a certificate is configured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CertPurpose {
    /// A listener presents it to clients.
    Server,
    /// Outbound connections present it to other servers.
    Client,
    /// A user presents it to this server, which compares it with the configured copy and consults
    /// no CA.
    User,
}

impl CertPurpose {
    const fn role_name(self) -> &'static str {
        match self {
            Self::Server => "servers",
            Self::Client | Self::User => "clients",
        }
    }

    const fn purpose(self) -> &'static str {
        match self {
            Self::Server => "serverAuth",
            Self::Client | Self::User => "clientAuth",
        }
    }
}

impl ChainProblem {
    /// Whether this problem makes every client fail to verify the chain, whatever the current date.
    #[must_use]
    pub const fn is_fatal(&self) -> bool {
        matches!(self, Self::Signature { .. })
    }

    /// Whether the problem depends on the current time.
    #[must_use]
    pub const fn is_of_time(&self) -> bool {
        matches!(self, Self::Expired { .. } | Self::NotYetValid { .. } | Self::ExpiresSoon { .. })
    }
}

/// Checks a chain in the order in which it is sent. `is_root` returns whether clients already trust
/// a CA with the given DER-encoded name.
pub(crate) fn chain_problems(
    chain: &[CertificateDer<'_>],
    purpose: CertPurpose,
    now: Timestamp,
    is_root: impl Fn(&[u8]) -> bool,
) -> Vec<ChainProblem> {
    let parsed: Vec<_> = chain.iter().map_while(parse).collect();
    let mut flaws = Vec::new();
    let linked = links(&parsed, &mut flaws);
    if let [only] = &parsed[..linked]
        && purpose != CertPurpose::User
        && !is_self_issued(only)
        && !is_root(only.issuer().as_raw())
    {
        flaws.push(ChainProblem::NoIssuer { issuer: one_line(only.issuer()) });
    }
    if let (Some(der), Some(leaf)) = (chain.first(), parsed.first())
        && purpose != CertPurpose::User
    {
        flaws.extend(unusable(der).map(|why| ChainProblem::Unusable { why }));
        flaws.extend(wrong_use(leaf, purpose));
    }
    for (n, certificate) in parsed[..linked].iter().enumerate() {
        let validity = certificate.validity();
        let (from, until) = (validity.not_before.timestamp(), validity.not_after.timestamp());
        flaws.extend(validity_problem(n, || one_line(certificate.subject()), (from, until), now));
    }
    let stray = parsed[linked..].iter().filter(|one| !parsed.iter().any(|of| is_issuer(one, of)));
    flaws.extend(stray.map(|one| ChainProblem::Stray { subject: one_line(one.subject()) }));
    flaws
}

/// Checks that each certificate is followed by its issuer's certificate. Returns the number of
/// certificates at the start of the chain that are linked in this way.
fn links(chain: &[X509Certificate<'_>], flaws: &mut Vec<ChainProblem>) -> usize {
    for (n, pair) in chain.windows(2).enumerate() {
        let [subject, issuer] = pair else { continue };
        if is_self_issued(subject) || subject.issuer().as_raw() != issuer.subject().as_raw() {
            return n + 1;
        }
        let name = || one_line(subject.subject());
        match is_signed_by(subject, issuer) {
            Some(true) => {}
            Some(false) => flaws.push(ChainProblem::Signature {
                subject: name(),
                issuer: one_line(issuer.subject()),
            }),
            None => {
                let kind = subject.signature_algorithm.algorithm.to_id_string();
                flaws.push(ChainProblem::OtherSignature { subject: name(), kind });
            }
        }
        if !issuer.is_ca() {
            flaws.push(ChainProblem::NotAnAuthority { issuer: one_line(issuer.subject()) });
        }
    }
    chain.len()
}

fn is_self_issued(certificate: &X509Certificate<'_>) -> bool {
    certificate.subject().as_raw() == certificate.issuer().as_raw()
}

/// Whether `one` is a different certificate from `of` and its subject is the issuer named in `of`.
/// A chain may hold several such certificates, each offering an alternative verification path.
fn is_issuer(one: &X509Certificate<'_>, of: &X509Certificate<'_>) -> bool {
    one.tbs_certificate.as_ref() != of.tbs_certificate.as_ref()
        && one.subject().as_raw() == of.issuer().as_raw()
}

/// The reason why rustls cannot parse the certificate. rustls is as strict as the strictest
/// clients, so some of them would reject it too. X.509 version 1, which `openssl x509 -req`
/// creates, is not reported, because that limitation is specific to rustls.
fn unusable(der: &CertificateDer<'_>) -> Option<String> {
    let is_old = parse(der).is_some_and(|parsed| parsed.version() == X509Version::V1);
    let error = ParsedCertificate::try_from(der).err().filter(|_| !is_old)?;
    Some(error_text::describe(&error))
}

/// Problems with the leaf's extensions for the configured purpose.
fn wrong_use(leaf: &X509Certificate<'_>, purpose: CertPurpose) -> Vec<ChainProblem> {
    let mut flaws = Vec::new();
    if let Ok(Some(purposes)) = leaf.extended_key_usage() {
        let purposes = purposes.value;
        let named = if purpose == CertPurpose::Server {
            purposes.server_auth
        } else {
            purposes.client_auth
        };
        if !named && !purposes.any {
            flaws.push(ChainProblem::WrongUse { use_: purpose });
        }
    }
    let staples = leaf.extensions().iter().any(|known| known.oid.to_id_string() == TLS_FEATURE);
    if staples && purpose == CertPurpose::Server {
        flaws.push(ChainProblem::Staple);
    }
    flaws
}

/// Whether the issuer's key made the signature. Returns `None` if the algorithm is not supported.
pub(crate) fn is_signed_by(
    subject: &X509Certificate<'_>,
    issuer: &X509Certificate<'_>,
) -> Option<bool> {
    let message = subject.tbs_certificate.as_ref();
    let key = issuer.public_key();
    let (public, signature) = (&key.subject_public_key.data, &subject.signature_value.data);
    let all = aws_lc_rs::default_provider().signature_verification_algorithms.all;
    // Find the signature algorithm by searching the start of the signed data for its identifier and
    // parameters, which follow the version and the serial number.
    let mut matching = all
        .iter()
        .filter(|known| contains_near_start(message, known.signature_alg_id().as_ref(), 40))
        .peekable();
    matching.peek()?;
    Some(matching.any(|known| {
        contains_near_start(key.raw, known.public_key_alg_id().as_ref(), 8)
            && known.verify_signature(public, message, signature).is_ok()
    }))
}

/// Whether `part` occurs in `der` after at most `max_offset` bytes of leading data.
pub(crate) fn contains_near_start(der: &[u8], part: &[u8], max_offset: usize) -> bool {
    (2..=max_offset).any(|at| der.get(at..).is_some_and(|rest| rest.starts_with(part)))
}

/// Checks the validity period, in seconds since the epoch, of the certificate at index `n` of a
/// chain.
pub(crate) fn validity_problem(
    n: usize,
    subject: impl FnOnce() -> String,
    (from, until): (i64, i64),
    now: Timestamp,
) -> Option<ChainProblem> {
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    let at = |seconds: i64| Timestamp(u64::try_from(seconds).unwrap_or(0).saturating_mul(1000));
    let whose = || match n {
        0 => "the certificate".to_owned(),
        _ => format!("the certificate of {}", subject()),
    };
    if now > until {
        Some(ChainProblem::Expired { whose: whose() })
    } else if now < from {
        Some(ChainProblem::NotYetValid { whose: whose() })
    } else if at(now) > warning_start(at(from), at(until)) {
        let day = at(until).local().strftime("%Y-%m-%d").to_string();
        Some(ChainProblem::ExpiresSoon { whose: whose(), day })
    } else {
        None
    }
}

/// Returns a problem if none of the leaf certificates covers `host`.
pub(crate) fn wrong_name<'a>(
    leaves: impl IntoIterator<Item = &'a CertificateDer<'a>>,
    host: &str,
) -> Option<ChainProblem> {
    let mut names = Vec::new();
    for leaf in leaves {
        // A certificate that cannot be parsed is reported separately, so do not also report its
        // names.
        if summary::covers(leaf, host) || unusable(leaf).is_some() {
            return None;
        }
        names.extend(parse(leaf).iter().flat_map(summary::names));
    }
    let host = host.to_owned();
    Some(if names.is_empty() {
        ChainProblem::NoName
    } else {
        ChainProblem::WrongName { host, names }
    })
}

#[cfg(test)]
mod tests;
