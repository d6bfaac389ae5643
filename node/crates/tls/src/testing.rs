//! Test fixtures for TLS: CAs, certificates, temporary files and default settings.

#![allow(clippy::unwrap_used, reason = "only tests call this code")]

pub mod web_server;

use std::path::PathBuf;
use std::sync::Arc;

use convoy_base::clock::Timestamp;
use convoy_config::model::tls_groups::KeyGroup;
use convoy_config::settings::{CertificateFile, ClientTls, ServerTls, TlsVersions};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DistinguishedName,
    DnType, IsCa, Issuer, KeyIdMethod, KeyPair, RevokedCertParams, SerialNumber,
};
use tokio_rustls::TlsAcceptor;

use crate::acceptor::tickets::TicketSecrets;

pub const BOTH: TlsVersions = TlsVersions { v1_2: true, v1_3: true };
pub const ONLY_1_2: TlsVersions = TlsVersions { v1_2: true, v1_3: false };
pub const ONLY_1_3: TlsVersions = TlsVersions { v1_2: false, v1_3: true };

/// A test CA.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    /// The CA's certificate.
    pub pem: String,
}

impl Authority {
    pub fn new(name: &str) -> Self {
        let mut parameters = named(name, &[]);
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let pem = parameters.self_signed(&key).unwrap().pem();
        Self { issuer: Issuer::new(parameters, key), pem }
    }

    /// Creates an intermediate CA issued by this one.
    pub fn under(&self, name: &str) -> Self {
        let mut parameters = named(name, &[]);
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        self.with(parameters)
    }

    /// Issues a certificate with these parameters and returns an issuer that signs with its key,
    /// whether or not it is a CA.
    pub fn with(&self, parameters: CertificateParams) -> Self {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let pem = parameters.signed_by(&key, &self.issuer).unwrap().pem();
        Self { issuer: Issuer::new(parameters, key), pem }
    }

    /// Creates a CRL that revokes these serial numbers and is valid until `until`.
    pub fn revoke(&self, serials: &[u64], until: Timestamp) -> String {
        let at = |at: Timestamp| {
            rcgen::date_time_ymd(1970, 1, 1) + std::time::Duration::from_secs(at.as_secs())
        };
        let revoked = |serial: &u64| RevokedCertParams {
            serial_number: SerialNumber::from(*serial),
            revocation_time: rcgen::date_time_ymd(2024, 1, 1),
            reason_code: None,
            invalidity_date: None,
        };
        let list = CertificateRevocationListParams {
            this_update: rcgen::date_time_ymd(2024, 1, 1),
            next_update: at(until),
            crl_number: SerialNumber::from(1),
            issuing_distribution_point: None,
            revoked_certs: serials.iter().map(revoked).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        list.signed_by(&self.issuer).unwrap().pem().unwrap()
    }

    /// Issues a certificate and returns it with its key, in PEM.
    pub fn issue(&self, parameters: &CertificateParams) -> String {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let certificate = parameters.signed_by(&key, &self.issuer).unwrap();
        format!("{}{}", certificate.pem(), key.serialize_pem())
    }
}

/// Parameters of a certificate with a common name and host names.
pub fn named(common_name: &str, hosts: &[&str]) -> CertificateParams {
    let hosts: Vec<String> = hosts.iter().map(|host| (*host).to_owned()).collect();
    let mut parameters = CertificateParams::new(hosts).unwrap();
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::CommonName, common_name);
    parameters
}

/// Creates a self-signed certificate and returns it with its key, in PEM.
pub fn self_signed(parameters: &CertificateParams) -> String {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    format!("{}{}", parameters.self_signed(&key).unwrap().pem(), key.serialize_pem())
}

/// A temporary directory for the files of one test.
pub struct Files(tempfile::TempDir);

impl Files {
    #[expect(clippy::new_without_default, reason = "it creates a directory")]
    pub fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub fn write(&self, name: &str, content: &str) -> PathBuf {
        let path = self.path(name);
        std::fs::write(&path, content).unwrap();
        let private = std::os::unix::fs::PermissionsExt::from_mode(0o600);
        std::fs::set_permissions(&path, private).unwrap();
        path
    }

    pub fn certificate(&self, name: &str, content: &str) -> CertificateFile {
        CertificateFile { path: self.write(name, content), password: None }
    }

    /// Default server settings with this certificate.
    pub fn server(&self, certificate: &str) -> ServerTls {
        ServerTls {
            certificate: self.certificate("server.pem", certificate),
            acme_names: Vec::new(),
            further_certificates: Vec::new(),
            key_files: Vec::new(),
            ca_file: None,
            crl_file: None,
            require_client_certificate: false,
            versions: BOTH,
            ciphers: "HIGH:!ADH:@STRENGTH".to_owned(),
            ciphersuites: None,
            groups: KeyGroup::ALL.to_vec(),
        }
    }
}

/// Default client settings.
pub fn client() -> ClientTls {
    ClientTls {
        certificate: None,
        ca_file: None,
        versions: BOTH,
        ciphers: "HIGH:!ADH:@STRENGTH".to_owned(),
        ciphersuites: None,
        groups: vec![
            KeyGroup::X25519,
            KeyGroup::X25519MlKem768,
            KeyGroup::Secp256r1,
            KeyGroup::Secp384r1,
            KeyGroup::Secp521r1,
        ],
    }
}

/// The server's half of a connection.
pub type ServerHalf = tokio_rustls::server::TlsStream<tokio::io::DuplexStream>;

/// Accepts a TLS connection on one end of an in-memory pipe, and returns the other end for the
/// client.
pub fn accept(
    tls: &ServerTls,
    ask: bool,
) -> (tokio::io::DuplexStream, tokio::task::JoinHandle<std::io::Result<ServerHalf>>) {
    accept_with(tls, ask, &Arc::default())
}

/// Like `accept`, but with the given session ticket secrets.
pub fn accept_with(
    tls: &ServerTls,
    ask: bool,
    secrets: &Arc<TicketSecrets>,
) -> (tokio::io::DuplexStream, tokio::task::JoinHandle<std::io::Result<ServerHalf>>) {
    let config = crate::acceptor::server_config(tls, ask, secrets).expect("server settings");
    let (client, server) = tokio::io::duplex(1 << 16);
    let accepting = tokio::spawn(async move { TlsAcceptor::from(config).accept(server).await });
    (client, accepting)
}
