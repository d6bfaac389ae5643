//! Trust stores: CA certificates loaded from a file or from the system.

use std::path::Path;
use std::sync::Arc;

use rustls::RootCertStore;
use rustls::server::ParsedCertificate;
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, UnixTime};
use x509_parser::x509::X509Version;

pub use super::error::CaFileError;
use super::summary;
use crate::cert::error::{TlsError, read};

/// A set of trusted CAs and pinned certificates.
#[derive(Debug)]
pub struct Roots {
    store: Arc<RootCertStore>,
    certificates: Vec<CertificateDer<'static>>,
    skipped: usize,
}

impl Roots {
    /// Reads a PEM file with one or more certificates. CA bundles often contain obsolete entries,
    /// so unparsable ones are skipped and counted.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be read or contains no usable certificate.
    pub fn load(path: &Path) -> Result<Self, TlsError> {
        let certificates = certificates(path)?;
        let (issuers, others): (Vec<_>, Vec<_>) = certificates.iter().cloned().partition(may_issue);
        let mut store = RootCertStore::empty();
        let (added, skipped) = store.add_parsable_certificates(issuers);
        if added == 0 && others.is_empty() {
            let fault = CaFileError::Damaged("no certificate in this file can be read".to_owned());
            return Err(TlsError::Roots { path: path.to_owned(), fault });
        }
        Ok(Self { store: Arc::new(store), certificates, skipped })
    }

    /// Loads the system's trusted CAs. Returns `None` if there are none.
    #[must_use]
    pub fn system() -> Option<Self> {
        let found = rustls_native_certs::load_native_certs();
        for error in &found.errors {
            tracing::warn!("cannot load some of the system's CA certificates: {error}");
        }
        let mut store = RootCertStore::empty();
        let (added, skipped) = store.add_parsable_certificates(found.certs);
        // Keep no copies of the certificates: they are needed for pinning, which is not supported
        // for the system store because it may hold thousands of CAs.
        let certificates = Vec::new();
        (added > 0).then(|| Self { store: Arc::new(store), certificates, skipped })
    }

    /// How many certificates of the file were skipped because they cannot be parsed.
    #[must_use]
    pub const fn skipped(&self) -> usize {
        self.skipped
    }

    /// The trust anchors for webpki. Empty if the file contains no CA.
    #[must_use]
    pub const fn store(&self) -> &Arc<RootCertStore> {
        &self.store
    }

    /// The certificates in the file that may act as CAs.
    pub(crate) fn issuers(&self) -> impl Iterator<Item = &CertificateDer<'static>> {
        self.certificates.iter().filter(|der| may_issue(der))
    }

    /// The certificates of the file.
    #[must_use]
    pub fn certificates(&self) -> &[CertificateDer<'static>] {
        &self.certificates
    }

    /// Whether the certificate is pinned, which means that this exact certificate is in the file,
    /// and is within its validity period. Pinning lets an operator trust a server by listing its
    /// own certificate. Normal verification would not always work for that: a plain `openssl req
    /// -x509` creates a CA certificate, and webpki rejects a CA certificate as an end entity.
    pub(crate) fn pins(&self, end_entity: &CertificateDer<'_>, now: UnixTime) -> bool {
        self.certificates.iter().any(|known| known.as_ref() == end_entity.as_ref())
            && ParsedCertificate::try_from(end_entity).is_ok()
            && summary::is_in_date(end_entity, now)
    }
}

/// Whether a certificate may act as a CA. webpki treats every trust anchor as a CA, so a pinned
/// server or client certificate must not become one: the holder of its key could then issue trusted
/// certificates.
fn may_issue(der: &CertificateDer<'_>) -> bool {
    // Pass unparsable certificates on to the store, which skips and counts them.
    let Some(parsed) = summary::parse(der) else { return true };
    let self_issued = parsed.subject().as_raw() == parsed.issuer().as_raw();
    let signs = parsed.key_usage().ok().flatten().is_some_and(|usage| usage.value.key_cert_sign());
    match parsed.basic_constraints() {
        Ok(Some(constraints)) => constraints.value.ca,
        // Old root certificates have no basic constraints extension.
        Ok(None) => signs || self_issued && parsed.version() == X509Version::V1,
        Err(_) => false,
    }
}

/// Common locations of the system's CA bundle.
const SYSTEM_BUNDLES: [&str; 3] =
    ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/cert.pem"];

/// Whether the system's CA bundle has a CA with this DER-encoded name. If so, remote clients most
/// likely trust it too. This reads a file.
pub(crate) fn is_in_system_bundle(name: &[u8]) -> bool {
    let named = |der: &CertificateDer<'_>| {
        summary::parse(der).is_some_and(|known| known.subject().as_raw() == name)
    };
    let holds = |path: &&str| certificates(Path::new(path)).is_ok_and(|all| all.iter().any(named));
    SYSTEM_BUNDLES.iter().any(holds)
}

/// Loads the certificates of a PEM file in order, skipping other blocks.
///
/// # Errors
///
/// Fails if the file cannot be read, contains no certificate, or has a block that is not Base64.
pub fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let content = read(path)?;
    let failed = |fault| TlsError::Roots { path: path.to_owned(), fault };
    let found = CertificateDer::pem_slice_iter(&content)
        .collect::<Result<Vec<_>, _>>()
        .map_err(|error| failed(CaFileError::Damaged(error.to_string())))?;
    if found.is_empty() { Err(failed(CaFileError::Empty)) } else { Ok(found) }
}
