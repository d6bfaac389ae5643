//! Is a chain what clients need to verify it? Order, signatures, dates, completeness, names.
//!
//! Judges and reads no file. A flaw that no client that verifies could overlook, and that time
//! did not bring about, refuses the chain; the others are told, because a node has to start with
//! a certificate that ran out.

use convoy_base::clock::Timestamp;
use rustls::crypto::aws_lc_rs;
use rustls::server::ParsedCertificate;
use rustls_pki_types::CertificateDer;
use x509_parser::certificate::X509Certificate;
use x509_parser::x509::X509Version;

use super::summary::{self, one_line, parse};
use crate::suite::error_text;

/// Extension by which a certificate demands a stapled answer (RFC 7633).
const TLS_FEATURE: &str = "1.3.6.1.5.5.7.1.24";
/// A certificate with less than this to live is warned of.
const SHORT_LIFE_S: i64 = 14 * 24 * 3600;

/// What clients may stumble over. Names no file; the leaf is just "the certificate".
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Flaw {
    /// Another key has signed it than that of the issuer behind it.
    #[error(
        "the signature on {subject} was not made by the key of {issuer}, which stands behind it"
    )]
    Signature {
        /// Which certificate.
        subject: String,
        /// The one behind it.
        issuer: String,
    },
    /// It has a signature of a kind that is old or rare.
    #[error("the signature on {subject} is of a kind that clients do not accept ({kind})")]
    OtherSignature {
        /// Which certificate.
        subject: String,
        /// Identifier of the algorithm.
        kind: String,
    },
    /// One that signs others may not.
    #[error("{issuer} signs the certificate before it, but is not an authority")]
    NotAnAuthority {
        /// Which certificate.
        issuer: String,
    },
    /// Nothing connects it to the others.
    #[error("{subject} does not belong to the chain and is sent in vain")]
    Stray {
        /// Which certificate.
        subject: String,
    },
    /// The chain ends where clients do not know how to go on.
    #[error(
        "the certificate of its issuer {issuer} is missing in the file: clients that verify \
             will not find it"
    )]
    NoIssuer {
        /// Who would come next.
        issuer: String,
    },
    /// Past its date.
    #[error("{whose} has expired")]
    Expired {
        /// Which certificate.
        whose: String,
    },
    /// Before its date.
    #[error("{whose} is not valid yet")]
    NotYetValid {
        /// Which certificate.
        whose: String,
    },
    /// It will expire soon.
    #[error("{whose} expires on {day}")]
    ExpiresSoon {
        /// Which certificate.
        whose: String,
        /// `YYYY-MM-DD` in the local zone.
        day: String,
    },
    /// It is for other hosts.
    #[error("the certificate is not for {host}, but for {}", summary::some(names))]
    WrongName {
        /// Where it is used.
        host: String,
        /// Whom it is for.
        names: Vec<String>,
    },
    /// It is for no host at all.
    #[error(
        "the certificate is for no host: it has no subjectAltName, and its common name does not \
         count"
    )]
    NoName,
    /// It says what it may be used for, and this is something else.
    #[error(
        "the certificate is not for {}: its extended key usage lacks {}, so that who verifies \
         it refuses it", use_.whom(), use_.purpose()
    )]
    WrongUse {
        /// What it is used for.
        use_: Use,
    },
    /// It has something that not all clients understand.
    #[error("some clients cannot use the certificate: {why}")]
    Unusable {
        /// What the library says of it.
        why: String,
    },
    /// It promises something that is not given.
    #[error(
        "the certificate wants an OCSP answer sent along (must-staple), which is not done: some \
         clients refuse it"
    )]
    Staple,
}

/// Who shows a certificate, and to whom.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Use {
    /// A listener, to clients.
    Server,
    /// Deliveries, to other servers.
    Client,
    /// A user, to this server, which compares it and asks no authority.
    User,
}

impl Use {
    const fn whom(self) -> &'static str {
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

impl Flaw {
    /// Can nobody verify the chain, now and ever?
    #[must_use]
    pub const fn is_fatal(&self) -> bool {
        matches!(self, Self::Signature { .. })
    }

    /// Does it come and go with time?
    #[must_use]
    pub const fn is_of_time(&self) -> bool {
        matches!(self, Self::Expired { .. } | Self::NotYetValid { .. } | Self::ExpiresSoon { .. })
    }
}

/// Looks at a chain in the order in which it is sent. `is_root` tells whether clients know an
/// authority of this name (DER) already.
pub(crate) fn flaws(
    chain: &[CertificateDer<'_>],
    used: Use,
    now: Timestamp,
    is_root: impl Fn(&[u8]) -> bool,
) -> Vec<Flaw> {
    let parsed: Vec<_> = chain.iter().map_while(parse).collect();
    let mut flaws = Vec::new();
    let linked = links(&parsed, &mut flaws);
    if let [only] = &parsed[..linked]
        && used != Use::User
        && !is_self_issued(only)
        && !is_root(only.issuer().as_raw())
    {
        flaws.push(Flaw::NoIssuer { issuer: one_line(only.issuer()) });
    }
    if let (Some(der), Some(leaf)) = (chain.first(), parsed.first())
        && used != Use::User
    {
        flaws.extend(unusable(der).map(|why| Flaw::Unusable { why }));
        flaws.extend(wrong_use(leaf, used));
    }
    for (n, certificate) in parsed[..linked].iter().enumerate() {
        let validity = certificate.validity();
        let (from, until) = (validity.not_before.timestamp(), validity.not_after.timestamp());
        flaws.extend(date(n, || one_line(certificate.subject()), (from, until), now));
    }
    let stray = parsed[linked..].iter().filter(|one| !parsed.iter().any(|of| is_issuer(one, of)));
    flaws.extend(stray.map(|one| Flaw::Stray { subject: one_line(one.subject()) }));
    flaws
}

/// How many certificates from the leaf on are followed by their issuer's; judges each link.
fn links(chain: &[X509Certificate<'_>], flaws: &mut Vec<Flaw>) -> usize {
    for (n, pair) in chain.windows(2).enumerate() {
        let [subject, issuer] = pair else { continue };
        if is_self_issued(subject) || subject.issuer().as_raw() != issuer.subject().as_raw() {
            return n + 1;
        }
        let name = || one_line(subject.subject());
        match is_signed_by(subject, issuer) {
            Some(true) => {}
            Some(false) => {
                flaws.push(Flaw::Signature { subject: name(), issuer: one_line(issuer.subject()) })
            }
            None => {
                let kind = subject.signature_algorithm.algorithm.to_id_string();
                flaws.push(Flaw::OtherSignature { subject: name(), kind });
            }
        }
        if !issuer.is_ca() {
            flaws.push(Flaw::NotAnAuthority { issuer: one_line(issuer.subject()) });
        }
    }
    chain.len()
}

fn is_self_issued(certificate: &X509Certificate<'_>) -> bool {
    certificate.subject().as_raw() == certificate.issuer().as_raw()
}

/// Is it that of the issuer of another one? Where that has two, this is another way to verify.
fn is_issuer(one: &X509Certificate<'_>, of: &X509Certificate<'_>) -> bool {
    one.tbs_certificate.as_ref() != of.tbs_certificate.as_ref()
        && one.subject().as_raw() == of.issuer().as_raw()
}

/// Why the library, which is as strict as the strictest clients, does not read it. That it reads
/// none of version 1, which `openssl x509 -req` makes, is its own affair.
fn unusable(der: &CertificateDer<'_>) -> Option<String> {
    let is_old = parse(der).is_some_and(|parsed| parsed.version() == X509Version::V1);
    let error = ParsedCertificate::try_from(der).err().filter(|_| !is_old)?;
    Some(error_text::words(&error))
}

/// What extensions of a leaf say against its use.
fn wrong_use(leaf: &X509Certificate<'_>, used: Use) -> Vec<Flaw> {
    let mut flaws = Vec::new();
    if let Ok(Some(purposes)) = leaf.extended_key_usage() {
        let purposes = purposes.value;
        let named = if used == Use::Server { purposes.server_auth } else { purposes.client_auth };
        if !named && !purposes.any {
            flaws.push(Flaw::WrongUse { use_: used });
        }
    }
    let staples = leaf.extensions().iter().any(|known| known.oid.to_id_string() == TLS_FEATURE);
    if staples && used == Use::Server {
        flaws.push(Flaw::Staple);
    }
    flaws
}

/// Has the issuer's key made the signature? None where its kind cannot be checked.
pub(crate) fn is_signed_by(
    subject: &X509Certificate<'_>,
    issuer: &X509Certificate<'_>,
) -> Option<bool> {
    let message = subject.tbs_certificate.as_ref();
    let key = issuer.public_key();
    let (public, signature) = (&key.subject_public_key.data, &subject.signature_value.data);
    let all = aws_lc_rs::default_provider().signature_verification_algorithms.all;
    // Version and serial number stand before the algorithm, which is given with its parameters.
    let mut fitting = all
        .iter()
        .filter(|known| begins(message, known.signature_alg_id().as_ref(), 40))
        .peekable();
    fitting.peek()?;
    Some(fitting.any(|known| {
        begins(key.raw, known.public_key_alg_id().as_ref(), 8)
            && known.verify_signature(public, message, signature).is_ok()
    }))
}

/// Does `part` stand in `der` after at most `most` bytes of headers and the like?
pub(crate) fn begins(der: &[u8], part: &[u8], most: usize) -> bool {
    (2..=most).any(|at| der.get(at..).is_some_and(|rest| rest.starts_with(part)))
}

/// What is to be said about the dates, in seconds since 1970, of number `n` of a chain.
pub(crate) fn date(
    n: usize,
    subject: impl FnOnce() -> String,
    (from, until): (i64, i64),
    now: Timestamp,
) -> Option<Flaw> {
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    let whose = || match n {
        0 => "the certificate".to_owned(),
        _ => format!("the certificate of {}", subject()),
    };
    if now > until {
        Some(Flaw::Expired { whose: whose() })
    } else if now < from {
        Some(Flaw::NotYetValid { whose: whose() })
    } else if until - now < SHORT_LIFE_S {
        let end = Timestamp(u64::try_from(until).unwrap_or_default().saturating_mul(1000));
        let day = end.local().strftime("%Y-%m-%d").to_string();
        Some(Flaw::ExpiresSoon { whose: whose(), day })
    } else {
        None
    }
}

/// The flaw of a set of which no certificate is for `host`.
pub(crate) fn wrong_name<'a>(
    leaves: impl IntoIterator<Item = &'a CertificateDer<'a>>,
    host: &str,
) -> Option<Flaw> {
    let mut names = Vec::new();
    for leaf in leaves {
        // Of one that cannot be read, more than its names is wrong.
        if summary::covers(leaf, host) || unusable(leaf).is_some() {
            return None;
        }
        names.extend(parse(leaf).iter().flat_map(summary::names));
    }
    let host = host.to_owned();
    Some(if names.is_empty() { Flaw::NoName } else { Flaw::WrongName { host, names } })
}

#[cfg(test)]
mod tests;
