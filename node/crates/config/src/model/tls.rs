//! TLS settings of listeners and of outbound connections.

use std::path::PathBuf;

use crate::syntax::tls_groups::KeyGroup;

/// Certificate, versions and ciphers offered to clients.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ServerTls {
    /// `smtp-server-tls-certificate` or `tls-certificate`: the first one. Its path is empty if the
    /// listener has only the ACME certificate; [`Self::certificate_files`] then omits it.
    pub certificate: CertificateFile,
    /// `acme-host-name`.
    pub acme_names: Vec<String>,
    /// The other certificates, selected by the client's SNI name.
    pub further_certificates: Vec<CertificateFile>,
    /// `smtp-server-tls-key` or `tls-key`: the keys for certificate files that contain no key.
    pub key_files: Vec<CertificateFile>,
    /// `smtp-server-tls-ca-file` or `tls-ca-file`: the CA certificates for verifying client
    /// certificates.
    pub ca_file: Option<PathBuf>,
    /// `smtp-server-tls-crl-file` or `tls-crl-file` (Convoy extension): certificate revocation
    /// lists.
    pub crl_file: Option<PathBuf>,
    /// `smtp-server-tls-require-client-certificate` or `tls-require-client-certificate` (Convoy
    /// extension): the handshake fails without a valid client certificate.
    pub require_client_certificate: bool,
    /// Which versions may be negotiated.
    pub versions: TlsVersions,
    /// OpenSSL cipher string for TLS 1.2.
    pub ciphers: String,
    /// OpenSSL names of TLS 1.3 cipher suites, separated by colons; `None` means all.
    pub ciphersuites: Option<String>,
    /// `smtp-server-tls-groups` or `tls-groups`: the accepted key exchange groups.
    pub groups: Vec<KeyGroup>,
}

impl ServerTls {
    /// The certificate files, in the configured order.
    pub fn certificate_files(&self) -> impl Iterator<Item = &CertificateFile> {
        let all = std::iter::once(&self.certificate).chain(&self.further_certificates);
        all.filter(|file| !file.path.as_os_str().is_empty())
    }
}

/// A PEM file with certificate chain and private key, and the key's password.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct CertificateFile {
    /// The path of the PEM file.
    pub path: PathBuf,
    /// The password that decrypts the private key.
    pub password: Option<String>,
}

/// Never prints the password.
impl std::fmt::Debug for CertificateFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CertificateFile").field("path", &self.path).finish_non_exhaustive()
    }
}

/// Which of the supported TLS versions are enabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct TlsVersions {
    /// TLS 1.2.
    pub v1_2: bool,
    /// TLS 1.3.
    pub v1_3: bool,
}

/// `tls-fallback` (Convoy extension): when failed opportunistic TLS falls back to plaintext.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TlsFallback {
    /// Fall back in the same attempt.
    AtOnce,
    /// Fall back after the queue has waited for its first retry interval.
    AfterDelay,
    /// Never fall back. Only servers that do not offer STARTTLS receive plaintext.
    Never,
}

/// TLS settings for outbound connections.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ClientTls {
    /// `smtp-client-certificate`.
    pub certificate: Option<CertificateFile>,
    /// `smtp-tls-ca-file`: verify chain and name against these roots.
    pub ca_file: Option<PathBuf>,
    /// Which versions may be negotiated.
    pub versions: TlsVersions,
    /// OpenSSL cipher string for TLS 1.2.
    pub ciphers: String,
    /// OpenSSL names of TLS 1.3 cipher suites; `None` means all.
    pub ciphersuites: Option<String>,
    /// `smtp-tls-groups`: key exchange groups, in order of preference.
    pub groups: Vec<KeyGroup>,
}
