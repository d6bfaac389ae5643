//! A throwaway CA for tests, and the certificates that it issues.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, KeyUsagePurpose,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

type ClientBuilder = rustls::ConfigBuilder<rustls::ClientConfig, rustls::client::WantsClientCert>;

/// A CA that exists for the duration of one test.
#[derive(Debug)]
pub struct TestCa {
    issuer: CertifiedIssuer<'static, KeyPair>,
}

/// A certificate and its private key, as PEM.
#[derive(Clone, Debug)]
pub struct Identity {
    /// Certificate chain, leaf first.
    pub certificate_pem: String,
    /// Private key, PKCS#8.
    pub key_pem: String,
}

impl TestCa {
    /// Creates a self-signed CA.
    ///
    /// # Errors
    ///
    /// Fails if key generation fails.
    pub fn new(name: &str) -> Result<Self> {
        let mut params = CertificateParams::new(Vec::new())?;
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let issuer = CertifiedIssuer::self_signed(
            params,
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?,
        )?;
        Ok(Self { issuer })
    }

    /// The CA certificate, as PEM.
    #[must_use]
    pub fn pem(&self) -> String {
        self.issuer.pem()
    }

    /// Issues a certificate for these names.
    ///
    /// # Errors
    ///
    /// Fails if a name is invalid or key generation fails.
    pub fn issue(&self, names: &[&str]) -> Result<Identity> {
        self.issue_for(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?, names)
    }

    /// Issues a certificate with a 2048-bit RSA key, as most mail servers have.
    ///
    /// # Errors
    ///
    /// As [`Self::issue`].
    pub fn issue_rsa(&self, names: &[&str]) -> Result<Identity> {
        self.issue_for(&KeyPair::generate_for(&rcgen::PKCS_RSA_SHA256)?, names)
    }

    fn issue_for(&self, key: &KeyPair, names: &[&str]) -> Result<Identity> {
        let names: Vec<String> = names.iter().map(|&n| n.to_owned()).collect();
        let mut params = CertificateParams::new(names.clone())?;
        let common = names.first().context("a certificate needs a name")?;
        params.distinguished_name.push(DnType::CommonName, common);
        let certificate = params.signed_by(key, &self.issuer)?;
        Ok(Identity {
            certificate_pem: format!("{}{}", certificate.pem(), self.issuer.pem()),
            key_pem: key.serialize_pem(),
        })
    }
}

impl Identity {
    /// Writes the certificate and key to one file, as PowerMTA's directives expect.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be written.
    pub fn write(&self, path: &Path) -> Result<PathBuf> {
        std::fs::write(path, format!("{}{}", self.certificate_pem, self.key_pem))
            .with_context(|| format!("cannot write {}", path.display()))?;
        restrict(path)?;
        Ok(path.to_owned())
    }

    /// A rustls client configuration that presents this certificate and trusts only the given CA.
    ///
    /// # Errors
    ///
    /// Fails if rustls rejects the certificate or the CA.
    pub fn client_config(&self, ca_pem: &str) -> Result<Arc<rustls::ClientConfig>> {
        let chain = CertificateDer::pem_slice_iter(self.certificate_pem.as_bytes())
            .collect::<Result<Vec<_>, _>>()?;
        let key = PrivateKeyDer::from_pem_slice(self.key_pem.as_bytes())?;
        Ok(Arc::new(trusting(ca_pem)?.with_client_auth_cert(chain, key)?))
    }

    /// A rustls server configuration with this certificate. With `require_client_ca`, clients must
    /// present a certificate from that CA.
    ///
    /// # Errors
    ///
    /// Fails if rustls rejects the certificate.
    pub fn server_config(
        &self,
        require_client_ca: Option<&TestCa>,
    ) -> Result<Arc<rustls::ServerConfig>> {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let chain = CertificateDer::pem_slice_iter(self.certificate_pem.as_bytes())
            .collect::<Result<Vec<_>, _>>()?;
        let key = PrivateKeyDer::from_pem_slice(self.key_pem.as_bytes())?;
        let builder = rustls::ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_safe_default_protocol_versions()?;
        let builder = match require_client_ca {
            None => builder.with_no_client_auth(),
            Some(authority) => {
                let mut roots = rustls::RootCertStore::empty();
                roots.add(CertificateDer::from_pem_slice(authority.pem().as_bytes())?)?;
                let verifier = rustls::server::WebPkiClientVerifier::builder_with_provider(
                    Arc::new(roots),
                    provider,
                )
                .build()?;
                builder.with_client_cert_verifier(verifier)
            }
        };
        Ok(Arc::new(builder.with_single_cert(chain, key)?))
    }
}

/// A rustls client configuration that trusts only the given CA.
///
/// # Errors
///
/// Fails if rustls rejects the CA certificate.
pub fn client_config(ca_pem: &str) -> Result<Arc<rustls::ClientConfig>> {
    Ok(Arc::new(trusting(ca_pem)?.with_no_client_auth()))
}

fn trusting(ca_pem: &str) -> Result<ClientBuilder> {
    use rustls::crypto::aws_lc_rs::kx_group::{SECP256R1, SECP384R1, X25519, X25519MLKEM768};
    // Most SMTP clients list X25519 first, and rustls changes its own order between releases.
    let kx_groups = vec![X25519, SECP256R1, SECP384R1, X25519MLKEM768];
    let default = rustls::crypto::aws_lc_rs::default_provider();
    let provider = Arc::new(rustls::crypto::CryptoProvider { kx_groups, ..default });
    let mut roots = rustls::RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(ca_pem.as_bytes()) {
        roots.add(certificate?)?;
    }
    Ok(rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots))
}

#[cfg(unix)]
fn restrict(path: &Path) -> Result<()> {
    use std::os::unix::fs::PermissionsExt as _;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o600))?;
    Ok(())
}
