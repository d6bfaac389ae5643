//! Descriptions of the certificates in use, for display to operators.

use std::path::{Path, PathBuf};

use convoy_base::clock::Timestamp;
use convoy_base::expiry;
use rustls_pki_types::CertificateDer;
use sha2::{Digest as _, Sha256};
use x509_parser::certificate::X509Certificate;
use x509_parser::public_key::PublicKey;

use super::summary::{self, one_line};
use super::{chain, roots};
use crate::cert::chain::CertPurpose;

/// A description of a certificate chain, with warnings about it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertInfo {
    /// The file that holds the certificate. Empty if it does not come from a configured file.
    pub path: PathBuf,
    /// The leaf certificate.
    pub leaf: ChainEntry,
    /// The host names and addresses that the certificate covers.
    pub names: Vec<String>,
    /// The key type, such as `ECDSA P-256`, `RSA 2048` or `Ed25519`.
    pub key: String,
    /// The issuer certificates, in the order in which they are sent.
    pub issuers: Vec<ChainEntry>,
    /// Warnings that do not depend on the current time. They do not name the file.
    warnings: Vec<String>,
    der: CertificateDer<'static>,
}

/// One certificate of a chain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChainEntry {
    /// The subject, formatted like `openssl x509 -nameopt compat`.
    pub subject: String,
    /// The issuer, in the same format as the subject.
    pub issuer: String,
    /// The serial number in hexadecimal.
    pub serial: String,
    /// SHA-256 over the certificate, as `openssl x509 -fingerprint -sha256` prints it.
    pub fingerprint: String,
    /// Start of the validity period.
    pub from: Timestamp,
    /// End of the validity period.
    pub until: Timestamp,
}

impl CertInfo {
    /// Describes a chain in the order in which it is sent. Returns `None` if it is empty or its
    /// leaf is malformed.
    #[must_use]
    pub fn of(
        path: &Path,
        sent: &[CertificateDer<'_>],
        used: CertPurpose,
        warnings: &[String],
        now: Timestamp,
    ) -> Option<Self> {
        let (leaf, issuers) = sent.split_first()?;
        let parsed = summary::parse(leaf)?;
        let flaws = chain::chain_problems(sent, used, now, roots::is_in_system_bundle);
        let permanent =
            flaws.iter().filter(|problem| !problem.is_of_time()).map(ToString::to_string);
        Some(Self {
            path: path.to_owned(),
            leaf: link(leaf)?,
            names: summary::names(&parsed),
            key: kind(&parsed),
            issuers: issuers.iter().filter_map(link).collect(),
            warnings: warnings.iter().cloned().chain(permanent).collect(),
            der: leaf.clone().into_owned(),
        })
    }

    /// Checks that at least one of a listener's certificates, `set`, covers `host`. If none does,
    /// adds a warning to the first certificate.
    pub fn compare(set: &mut [Self], host: &str) {
        let problem = chain::wrong_name(set.iter().map(|facts| &facts.der), host);
        if let (Some(problem), Some(first)) = (problem, set.first_mut()) {
            first.warnings.push(problem.to_string());
        }
    }

    /// Whether the certificate is valid for the host name.
    #[must_use]
    pub fn covers(&self, host: &str) -> bool {
        summary::covers(&self.der, host)
    }

    /// All warnings that apply at `now`. They do not name the file.
    #[must_use]
    pub fn warnings(&self, now: Timestamp) -> Vec<String> {
        self.warnings.iter().cloned().chain(self.dates(now)).collect()
    }

    /// Warnings about the validity dates of the chain at `now`.
    pub fn dates(&self, now: Timestamp) -> impl Iterator<Item = String> {
        let links = std::iter::once(&self.leaf).chain(&self.issuers).enumerate();
        links.filter_map(move |(n, link)| {
            let seconds = |at: Timestamp| i64::try_from(at.as_secs()).unwrap_or(i64::MAX);
            let dates = (seconds(link.from), seconds(link.until));
            let problem = chain::validity_problem(n, || link.subject.clone(), dates, now)?;
            Some(problem.to_string())
        })
    }

    /// The earliest expiry time in the chain.
    #[must_use]
    pub fn until(&self) -> Timestamp {
        let ends = self.issuers.iter().map(|link| link.until);
        ends.fold(self.leaf.until, Timestamp::min)
    }

    /// The time after which a certificate in the chain causes expiry warnings.
    #[must_use]
    pub fn warning_start(&self) -> Timestamp {
        let start = |link: &ChainEntry| expiry::warning_start(link.from, link.until);
        self.issuers.iter().map(start).fold(start(&self.leaf), Timestamp::min)
    }
}

fn link(der: &CertificateDer<'_>) -> Option<ChainEntry> {
    let parsed = summary::parse(der)?;
    let at = |seconds: i64| Timestamp(u64::try_from(seconds).unwrap_or(0).saturating_mul(1000));
    let validity = parsed.validity();
    Some(ChainEntry {
        subject: one_line(parsed.subject()),
        issuer: one_line(parsed.issuer()),
        serial: parsed.raw_serial_as_string(),
        fingerprint: fingerprint(der),
        from: at(validity.not_before.timestamp()),
        until: at(validity.not_after.timestamp()),
    })
}

/// SHA-256 in hexadecimal with colons.
fn fingerprint(der: &CertificateDer<'_>) -> String {
    let digest = Sha256::digest(der.as_ref());
    digest.iter().map(|byte| format!("{byte:02X}")).collect::<Vec<_>>().join(":")
}

/// Key type names by the OID of the curve or algorithm.
const KINDS: [(&str, &str); 4] = [
    ("1.2.840.10045.3.1.7", "ECDSA P-256"),
    ("1.3.132.0.34", "ECDSA P-384"),
    ("1.3.132.0.35", "ECDSA P-521"),
    ("1.3.101.112", "Ed25519"),
];

fn kind(certificate: &X509Certificate<'_>) -> String {
    let key = certificate.public_key();
    if let Ok(PublicKey::RSA(rsa)) = key.parsed() {
        return format!("RSA {}", rsa.key_size());
    }
    let curve = key.algorithm.parameters.as_ref().and_then(|any| any.as_oid().ok());
    let identifier = curve.unwrap_or_else(|| key.algorithm.algorithm.clone()).to_id_string();
    let known = KINDS.iter().find(|(known, _)| *known == identifier);
    known.map_or(identifier.clone(), |(_, name)| (*name).to_owned())
}

#[cfg(test)]
mod tests;
