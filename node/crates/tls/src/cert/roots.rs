//! Files of certificate authorities.

use std::path::Path;
use std::sync::Arc;

use rustls::RootCertStore;
use rustls::server::ParsedCertificate;
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, UnixTime};
use x509_parser::x509::X509Version;

use super::summary;
use crate::{TlsError, read};

/// Why a file of authorities or certificates cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RootsFault {
    /// There is no `BEGIN CERTIFICATE`.
    #[error("no certificate in this file")]
    Empty,
    /// A block is not what it says.
    #[error("damaged certificate: {0}")]
    Damaged(String),
}

/// The authorities that a chain may end in.
#[derive(Debug)]
pub struct Roots {
    store: Arc<RootCertStore>,
    certificates: Vec<CertificateDer<'static>>,
    skipped: usize,
}

impl Roots {
    /// Reads a PEM file of one or more certificates. Bundles hold relics: what cannot be parsed is
    /// skipped and counted.
    ///
    /// # Errors
    /// When the file cannot be read or no certificate of it can be used.
    pub fn load(path: &Path) -> Result<Self, TlsError> {
        let certificates = certificates(path)?;
        let (issuers, others): (Vec<_>, Vec<_>) = certificates.iter().cloned().partition(may_issue);
        let mut store = RootCertStore::empty();
        let (added, skipped) = store.add_parsable_certificates(issuers);
        if added == 0 && others.is_empty() {
            let fault = RootsFault::Damaged("no certificate in this file can be read".to_owned());
            return Err(TlsError::Roots { path: path.to_owned(), fault });
        }
        Ok(Self { store: Arc::new(store), certificates, skipped })
    }

    /// The authorities that the system trusts. None when it has no list, or an empty one.
    #[must_use]
    pub fn system() -> Option<Self> {
        let found = rustls_native_certs::load_native_certs();
        for error in &found.errors {
            tracing::warn!("the system's certificate authorities: {error}");
        }
        let mut store = RootCertStore::empty();
        let (added, skipped) = store.add_parsable_certificates(found.certs);
        // A server's own certificate is not looked for among thousands of authorities.
        let certificates = Vec::new();
        (added > 0).then(|| Self { store: Arc::new(store), certificates, skipped })
    }

    /// How many certificates of the file were skipped because they cannot be parsed.
    #[must_use]
    pub const fn skipped(&self) -> usize {
        self.skipped
    }

    /// The anchors for webpki; none where the file holds no authority.
    #[must_use]
    pub const fn store(&self) -> &Arc<RootCertStore> {
        &self.store
    }

    /// Those of the file that may vouch for others.
    pub(crate) fn issuers(&self) -> impl Iterator<Item = &CertificateDer<'static>> {
        self.certificates.iter().filter(|der| may_issue(der))
    }

    /// The certificates of the file.
    #[must_use]
    pub fn certificates(&self) -> &[CertificateDer<'static>] {
        &self.certificates
    }

    /// Does the file hold exactly this certificate, and is it within its dates? webpki refuses an
    /// authority as server, which is what a plain `openssl req -x509` makes; a file that names the
    /// server's own certificate means that it is to be trusted.
    pub(crate) fn pins(&self, end_entity: &CertificateDer<'_>, now: UnixTime) -> bool {
        self.certificates.iter().any(|known| known.as_ref() == end_entity.as_ref())
            && ParsedCertificate::try_from(end_entity).is_ok()
            && summary::is_in_date(end_entity, now)
    }
}

/// May it vouch for others? Who has the key of a server's or client's own certificate must not
/// become an authority by being trusted, which is what an anchor is to webpki.
fn may_issue(der: &CertificateDer<'_>) -> bool {
    // The store judges what cannot be read.
    let Some(parsed) = summary::parse(der) else { return true };
    let self_issued = parsed.subject().as_raw() == parsed.issuer().as_raw();
    let signs = parsed.key_usage().ok().flatten().is_some_and(|usage| usage.value.key_cert_sign());
    match parsed.basic_constraints() {
        Ok(Some(constraints)) => constraints.value.ca,
        // Old roots say nothing of it.
        Ok(None) => signs || self_issued && parsed.version() == X509Version::V1,
        Err(_) => false,
    }
}

/// Where systems keep the public authorities.
const SYSTEM_BUNDLES: [&str; 3] =
    ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/cert.pem"];

/// Does this machine know an authority with this name (DER)? Clients elsewhere most likely know
/// it, too. Reads a file.
pub(crate) fn is_known_here(name: &[u8]) -> bool {
    let named = |der: &CertificateDer<'_>| {
        summary::parse(der).is_some_and(|known| known.subject().as_raw() == name)
    };
    let holds = |path: &&str| certificates(Path::new(path)).is_ok_and(|all| all.iter().any(named));
    SYSTEM_BUNDLES.iter().any(holds)
}

/// The certificates of a PEM file, in its order; at least one. Other blocks are skipped.
///
/// # Errors
/// When the file cannot be read, holds none, or a block is not base64.
pub fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let content = read(path)?;
    let failed = |fault| TlsError::Roots { path: path.to_owned(), fault };
    let found = CertificateDer::pem_slice_iter(&content)
        .collect::<Result<Vec<_>, _>>()
        .map_err(|error| failed(RootsFault::Damaged(error.to_string())))?;
    if found.is_empty() { Err(failed(RootsFault::Empty)) } else { Ok(found) }
}
