//! SNI certificate selection for a listener.
//!
//! The certificates are loaded as a set, and one unusable file fails the whole set. A client is
//! never rejected for the name that it requests, because senders request whatever name the MX
//! record gave.

use std::path::PathBuf;
use std::sync::Arc;

use convoy_base::clock::Timestamp;
use convoy_config::settings::ServerTls;
use rustls::crypto::aws_lc_rs;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::{CertifiedKey, SigningKey};
use rustls::{CipherSuite, SignatureAlgorithm, SignatureScheme};
use rustls_pki_types::{CertificateDer, PrivatePkcs8KeyDer};

use crate::cert::chain::{CertPurpose, ChainProblem};
use crate::cert::error::TlsError;
use crate::cert::inventory::CertInfo;
use crate::cert::{chain, key, summary};
use crate::suite::openssl_names;

/// The same for the certificate that a listener without a file presents until then.
pub(super) const PLACEHOLDER_LABEL: &str = "ACME placeholder";

/// One certificate of a set.
#[derive(Debug)]
pub(crate) struct CertificateEntry {
    pub(crate) path: PathBuf,
    pub(crate) certified: Arc<CertifiedKey>,
    pub(crate) warnings: Vec<String>,
}

impl CertificateEntry {
    pub(crate) fn leaf(&self) -> Option<&CertificateDer<'static>> {
        self.certified.cert.first()
    }
}

/// The certificates of a listener; at least one.
#[derive(Debug)]
pub(crate) struct Certificates {
    members: Vec<CertificateEntry>,
}

impl Certificates {
    /// Loads all certificate files. If there are none, the set is a placeholder until ACME has
    /// supplied a certificate.
    ///
    /// # Errors
    ///
    /// Fails if any file is unusable. The error names the file and the cause.
    pub(crate) fn load(tls: &ServerTls) -> Result<Self, TlsError> {
        let mut files = tls.certificate_files().peekable();
        if files.peek().is_none() {
            return Ok(Self { members: vec![placeholder(&tls.acme_names)?] });
        }
        let member = |file| {
            let loaded = key::load_with(file, &tls.key_files)?;
            let (certified, warnings) = (loaded.certified, loaded.warnings);
            let flaws = chain::chain_problems(
                &certified.cert,
                CertPurpose::Server,
                Timestamp::now(),
                |_| true,
            );
            if let Some(flaw) = flaws.into_iter().find(ChainProblem::is_fatal) {
                return Err(TlsError::Chain { path: file.path.clone(), flaw });
            }
            Ok(CertificateEntry { path: file.path.clone(), certified, warnings })
        };
        Ok(Self { members: files.map(member).collect::<Result<_, TlsError>>()? })
    }

    /// Describes each certificate, with its warnings.
    pub(crate) fn facts(&self, now: Timestamp) -> Vec<CertInfo> {
        let facts = |member: &CertificateEntry| {
            CertInfo::of(
                &member.path,
                &member.certified.cert,
                CertPurpose::Server,
                &member.warnings,
                now,
            )
        };
        self.members.iter().filter_map(facts).collect()
    }

    /// Chooses the first certificate that covers `name` and that the client supports. Failing that,
    /// it chooses the first one whose key type the client supports.
    fn choose(
        &self,
        name: Option<&str>,
        client: &ClientCapabilities<'_>,
    ) -> Option<&Arc<CertifiedKey>> {
        let named = |member: &&CertificateEntry| {
            name.zip(member.leaf()).is_some_and(|(name, leaf)| summary::covers(leaf, name))
        };
        let usable = |member: &&CertificateEntry| client.can_use(member.certified.key.as_ref());
        let mut covering = self.members.iter().filter(named).peekable();
        let first = covering.peek().copied().or_else(|| self.members.first())?;
        let chosen = covering.find(usable).or_else(|| self.members.iter().find(usable));
        Some(&chosen.unwrap_or(first).certified)
    }
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.choose(hello.server_name(), &ClientCapabilities::of(&hello)).cloned()
    }
}

/// The signature schemes and cipher suites that a client offers.
pub(super) struct ClientCapabilities<'a> {
    schemes: &'a [SignatureScheme],
    suites: &'a [CipherSuite],
}

impl<'a> ClientCapabilities<'a> {
    pub(super) fn of(hello: &'a ClientHello<'_>) -> Self {
        Self { schemes: hello.signature_schemes(), suites: hello.cipher_suites() }
    }

    pub(super) fn can_use(&self, key: &dyn SigningKey) -> bool {
        let offers = |rows: &'static [openssl_names::SuiteName], word: &str| {
            rows.iter().any(|row| row.name.contains(word) && self.suites.contains(&row.suite))
        };
        // A TLS 1.2 cipher suite works with only one key type, which appears in the suite's name.
        // TLS 1.3 suites work with any key.
        let word = match key.algorithm() {
            SignatureAlgorithm::RSA => "-RSA-",
            _ => "-ECDSA-",
        };
        key.choose_scheme(self.schemes).is_some()
            && (offers(&openssl_names::TLS13, "TLS_") || offers(&openssl_names::TLS12, word))
    }
}

pub(super) fn certify(
    chain: Vec<CertificateDer<'static>>,
    key: &[u8],
) -> Result<Arc<CertifiedKey>, rustls::Error> {
    let key = PrivatePkcs8KeyDer::from(key.to_vec()).into();
    CertifiedKey::from_der(chain, key, &aws_lc_rs::default_provider()).map(Arc::new)
}

/// Generates the self-signed certificate of a listener that has no certificate file.
fn placeholder(names: &[String]) -> Result<CertificateEntry, TlsError> {
    let failed = |error: rcgen::Error| TlsError::Setup(error.to_string());
    let key = rcgen::KeyPair::generate().map_err(failed)?;
    let mut params = rcgen::CertificateParams::new(names).map_err(failed)?;
    params.distinguished_name.push(rcgen::DnType::CommonName, PLACEHOLDER_LABEL);
    let certificate = params.self_signed(&key).map_err(failed)?;
    Ok(CertificateEntry {
        path: PathBuf::from(PLACEHOLDER_LABEL),
        certified: certify(vec![certificate.der().clone()], key.serialized_der())?,
        warnings: vec!["it is self-signed, and in use until the ACME CA has issued one".to_owned()],
    })
}

#[cfg(test)]
mod tests;
