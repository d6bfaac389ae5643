//! The cluster's certificate authority (CA), which issues the certificates of nodes and operators.
//!
//! The CA's private key is kept in the state of the meta group rather than in a file, so that every
//! node can issue certificates. [`Subject`] describes the identity that a certificate asserts. New
//! keys are ECDSA on P-384.

use std::net::IpAddr;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::id::{NodeId, Peer, Role};
use convoy_state::meta::model::{Identity, InactiveCa};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, SanType,
    SignatureAlgorithm, date_time_ymd,
};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use sha2::{Digest as _, Sha256};

use super::subject::{self, Subject};

/// Validity period of a CA certificate.
const CA_VALIDITY: Duration = Duration::from_secs(30 * 365 * 86_400);
/// Validity period of a node certificate.
pub const NODE_CERT_VALIDITY: Duration = Duration::from_secs(90 * 86_400);
/// Certificates are backdated by one day, to allow for slow clocks.
const BACKDATE: Duration = Duration::from_secs(86_400);

/// An error from issuing a certificate.
#[derive(Debug, thiserror::Error)]
pub enum CaError {
    /// The CA key or certificate stored in the meta group is invalid.
    #[error("the cluster's CA cannot be used: {0}")]
    Unusable(String),
    /// The public key to be certified is invalid.
    #[error("the public key is not a point on P-256 or P-384")]
    Key,
    /// Generating the key or signing the certificate failed.
    #[error("cannot create a certificate: {0}")]
    Making(#[from] rcgen::Error),
}

/// The cluster's CA, ready to issue certificates.
pub struct ClusterCa {
    cluster: String,
    certificate: CertificateDer<'static>,
    certificate_pem: String,
    trusted_pem: String,
    issuer: Issuer<'static, KeyPair>,
}

/// A certificate and its private key, in PEM format.
#[derive(Clone)]
pub struct CertifiedKeyPem {
    /// The certificate in PEM format.
    pub certificate_pem: String,
    /// The private key in PEM format.
    pub key_pem: String,
}

/// A key pair of a node that has no certificate yet.
pub struct NodeKey(KeyPair);

impl NodeKey {
    /// Generates a new key pair.
    ///
    /// # Errors
    ///
    /// Fails if the random number generator fails.
    pub fn generate() -> Result<Self, CaError> {
        Ok(Self(KeyPair::generate()?))
    }

    /// Generates the key pair with which a node joins. A member of 0.6 certifies only P-256, so the
    /// node replaces this key when it has joined.
    ///
    /// # Errors
    ///
    /// Fails if the random number generator fails.
    pub fn for_joining() -> Result<Self, CaError> {
        Ok(Self(KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?))
    }

    /// Loads a key pair from PEM.
    ///
    /// # Errors
    ///
    /// Fails if the text is not a P-256 key.
    pub fn from_pem(pem: &str) -> Result<Self, CaError> {
        Ok(Self(KeyPair::from_pem_and_sign_algo(pem, &PKCS_ECDSA_P256_SHA256)?))
    }

    /// The public key, as an uncompressed point.
    #[must_use]
    pub fn public(&self) -> Vec<u8> {
        self.0.public_key_raw().to_vec()
    }

    /// The key pair in PEM format, to be stored in the node's own file.
    #[must_use]
    pub fn pem(&self) -> String {
        self.0.serialize_pem()
    }
}

/// A public key received from another node.
struct PublicKey(Vec<u8>, &'static SignatureAlgorithm);

impl PublicKeyData for PublicKey {
    fn der_bytes(&self) -> &[u8] {
        &self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        self.1
    }
}

/// Creates the ID and the CA of a new cluster.
///
/// # Errors
///
/// Fails if the random number generator fails.
pub fn create_cluster_ca(now: Timestamp) -> Result<Identity, CaError> {
    let id = format!("{:016x}", rand::random::<u64>());
    let key = KeyPair::generate()?;
    let certificate = ca_parameters(&id, now).self_signed(&key)?;
    Ok(Identity {
        id,
        authority_certificate_pem: certificate.pem(),
        authority_key_pem: key.serialize_pem(),
        founded_at: now,
        other: None,
    })
}

/// Creates the next CA for a CA rotation, cross-signed by the current one.
///
/// # Errors
///
/// Fails if the random number generator fails or the current CA cannot be read.
pub fn create_next_ca(identity: &Identity, now: Timestamp) -> Result<InactiveCa, CaError> {
    let key = KeyPair::generate()?;
    let parameters = ca_parameters(&identity.id, now);
    let bridge = parameters.signed_by(&key, &ClusterCa::of(identity)?.issuer)?;
    let certificate = parameters.self_signed(&key)?;
    Ok(InactiveCa {
        certificate_pem: certificate.pem(),
        key_pem: Some(key.serialize_pem()),
        bridge_pem: bridge.pem(),
        since: now,
    })
}

fn ca_parameters(cluster: &str, now: Timestamp) -> CertificateParams {
    let mut parameters = parameters(&ca_name(cluster), now, CA_VALIDITY);
    parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    parameters
}

/// The SHA-256 fingerprint of a CA certificate, as contained in join tokens.
#[must_use]
pub fn fingerprint(certificate: &CertificateDer<'_>) -> [u8; 32] {
    Sha256::digest(certificate).into()
}

fn ca_name(cluster: &str) -> String {
    format!("Convoy cluster {cluster}")
}

impl ClusterCa {
    /// Loads the CA stored in the meta group.
    ///
    /// # Errors
    ///
    /// Fails if its key or certificate cannot be read.
    pub fn of(identity: &Identity) -> Result<Self, CaError> {
        let pem = identity.authority_certificate_pem.clone();
        let certificate = CertificateDer::from_pem_slice(pem.as_bytes())
            .map_err(|error| CaError::Unusable(error.to_string()))?;
        let key = KeyPair::from_pem(&identity.authority_key_pem)
            .map_err(|error| CaError::Unusable(error.to_string()))?;
        // An issuer consists of a name and a key, so rebuild the name exactly as it was when the CA
        // was created.
        let mut parameters = CertificateParams::default();
        parameters.distinguished_name = distinguished_name(&ca_name(&identity.id));
        parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let issuer = Issuer::new(parameters, key);
        Ok(Self {
            cluster: identity.id.clone(),
            certificate,
            certificate_pem: pem,
            trusted_pem: identity.trusted_pem(),
            issuer,
        })
    }

    /// The certificates that nodes trust: this CA's and, during a rotation, those of the next or
    /// previous CA.
    #[must_use]
    pub fn trusted_pem(&self) -> &str {
        &self.trusted_pem
    }

    /// The CA certificate in PEM format.
    #[must_use]
    pub fn certificate_pem(&self) -> &str {
        &self.certificate_pem
    }

    /// The SHA-256 fingerprint of the CA certificate.
    #[must_use]
    pub fn fingerprint(&self) -> [u8; 32] {
        fingerprint(&self.certificate)
    }

    /// Issues a node certificate in PEM format. The private key never leaves the node. `host` is
    /// the name or address at which other nodes reach it.
    ///
    /// # Errors
    ///
    /// Fails if `public_key` is invalid or `host` is not allowed in a certificate.
    pub fn node(
        &self,
        node: NodeId,
        host: &str,
        public_key: &[u8],
        now: Timestamp,
    ) -> Result<String, CaError> {
        self.node_for(node, host, public_key, now, NODE_CERT_VALIDITY)
    }

    /// Issues a node certificate with the validity period `life`.
    ///
    /// # Errors
    ///
    /// See [`Self::node`].
    pub fn node_for(
        &self,
        node: NodeId,
        host: &str,
        public_key: &[u8],
        now: Timestamp,
        life: Duration,
    ) -> Result<String, CaError> {
        let algorithm = match (public_key.first(), public_key.len()) {
            (Some(4), 65) => &PKCS_ECDSA_P256_SHA256,
            (Some(4), 97) => &rcgen::PKCS_ECDSA_P384_SHA384,
            _ => return Err(CaError::Key),
        };
        let mut parameters = parameters(&format!("{node} of {}", self.cluster), now, life);
        parameters.subject_alt_names = vec![
            self.uri(Peer::Node(node))?,
            SanType::DnsName(subject::name_of(node).try_into()?),
            SanType::DnsName(subject::ANY_NODE.try_into()?),
            match host.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>() {
                Ok(address) => SanType::IpAddress(address),
                Err(_) => SanType::DnsName(host.try_into()?),
            },
        ];
        parameters.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let key = PublicKey(public_key.to_vec(), algorithm);
        Ok(parameters.signed_by(&key, &self.issuer)?.pem())
    }

    /// Issues a certificate and key for an operator.
    ///
    /// # Errors
    ///
    /// Fails if the name is not allowed in a certificate.
    pub fn operator(
        &self,
        name: &str,
        role: Role,
        now: Timestamp,
        life: Duration,
    ) -> Result<CertifiedKeyPem, CaError> {
        let mut parameters = parameters(&format!("{name} of {}", self.cluster), now, life);
        parameters.subject_alt_names =
            vec![self.uri(Peer::Operator { name: name.to_owned(), role })?];
        parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        let key = KeyPair::generate()?;
        let certificate_pem = parameters.signed_by(&key, &self.issuer)?.pem();
        Ok(CertifiedKeyPem { certificate_pem, key_pem: key.serialize_pem() })
    }

    fn uri(&self, peer: Peer) -> Result<SanType, CaError> {
        let subject = Subject { cluster: self.cluster.clone(), peer };
        Ok(SanType::URI(subject.to_string().try_into()?))
    }
}

fn distinguished_name(name: &str) -> DistinguishedName {
    let mut distinguished = DistinguishedName::new();
    distinguished.push(DnType::CommonName, name);
    distinguished
}

fn parameters(name: &str, now: Timestamp, life: Duration) -> CertificateParams {
    let epoch = date_time_ymd(1970, 1, 1);
    let at = |time: Timestamp| epoch + Duration::from_secs(time.as_secs());
    let mut parameters = CertificateParams::default();
    parameters.distinguished_name = distinguished_name(name);
    parameters.not_before = at(now - BACKDATE);
    parameters.not_after = at(now + life);
    parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    parameters.use_authority_key_identifier_extension = true;
    parameters
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pki::subject::Validity;

    const NOW: Timestamp = Timestamp(1_800_000_000_000);

    fn der(pem: &str) -> CertificateDer<'static> {
        CertificateDer::from_pem_slice(pem.as_bytes()).unwrap()
    }

    #[test]
    fn certificates_carry_their_subject_and_validity() {
        let identity = create_cluster_ca(NOW).unwrap();
        let authority = ClusterCa::of(&identity).unwrap();
        let key = NodeKey::generate().unwrap();
        for host in ["mx1.example.com", "192.0.2.7", "[2001:db8::7]"] {
            let pem = authority.node(NodeId(3), host, &key.public(), NOW).unwrap();
            let subject = Subject::of(&der(&pem)).unwrap();
            assert_eq!(
                subject,
                Subject { cluster: identity.id.clone(), peer: Peer::Node(NodeId(3)) }
            );
            let validity = Validity::of(&der(&pem)).unwrap();
            assert_eq!(
                validity,
                Validity { from: NOW - BACKDATE, until: NOW + NODE_CERT_VALIDITY }
            );
        }
        let day = Duration::from_secs(86_400);
        let anna = authority.operator("anna", Role::Operator, NOW, day).unwrap();
        let subject = Subject::of(&der(&anna.certificate_pem)).unwrap();
        let expected = Peer::Operator { name: "anna".to_owned(), role: Role::Operator };
        assert_eq!(subject.peer, expected);
    }

    #[test]
    fn ca_can_be_loaded_from_the_stored_identity() {
        let identity = create_cluster_ca(NOW).unwrap();
        let (one, two) = (ClusterCa::of(&identity).unwrap(), ClusterCa::of(&identity).unwrap());
        assert_eq!(one.fingerprint(), two.fingerprint());
        let other = create_cluster_ca(NOW).unwrap();
        assert_ne!(other.id, identity.id);
        assert_ne!(ClusterCa::of(&other).unwrap().fingerprint(), one.fingerprint());
        let broken = Identity { authority_key_pem: "x".to_owned(), ..identity };
        assert!(matches!(ClusterCa::of(&broken), Err(CaError::Unusable(_))));
    }

    #[test]
    fn invalid_public_key_is_not_certified() {
        let authority = ClusterCa::of(&create_cluster_ca(NOW).unwrap()).unwrap();
        for key in [&[][..], &[4; 64], &[5; 65]] {
            let refused = authority.node(NodeId(2), "mx", key, NOW);
            assert!(matches!(refused, Err(CaError::Key)));
        }
    }
}
