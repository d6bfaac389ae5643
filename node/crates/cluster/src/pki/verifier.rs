//! Certificate verification between nodes that tolerates a wrong clock.
//!
//! A node learns the time over these connections, so its clock must not prevent them. A node's
//! certificate is therefore accepted before its validity period, and after it for as long as the
//! verifier's own time is unconfirmed. An operator's certificate is checked as usual.

use std::sync::Arc;

use convoy_base::clock::{self, Timestamp};
use convoy_base::id::Peer;
use convoy_tls::clock::unix_time;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

use super::subject::{Subject, Validity};

/// Passes everything to another verifier, with the time at which to check the chain.
#[derive(Debug)]
pub(super) struct ClockTolerant<V: ?Sized>(pub Arc<V>);

fn time_for(end_entity: &CertificateDer<'_>, intermediates: &[CertificateDer<'_>]) -> UnixTime {
    unix_time(checked_at(end_entity, intermediates, Timestamp::now(), clock::is_confirmed()))
}

fn checked_at(
    end_entity: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    now: Timestamp,
    is_confirmed: bool,
) -> Timestamp {
    let is_node = Subject::of(end_entity).is_ok_and(|it| matches!(it.peer, Peer::Node(_)));
    let Some(own) = Validity::of(end_entity).filter(|_| is_node) else { return now };
    let starts = intermediates.iter().filter_map(Validity::of).map(|validity| validity.from);
    let from = starts.fold(own.from, Timestamp::max);
    (if is_confirmed { now } else { now.min(own.until) }).max(from)
}

impl<V: ServerCertVerifier + ?Sized> ServerCertVerifier for ClockTolerant<V> {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let time = time_for(end_entity, intermediates);
        self.0.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, time)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}

impl<V: ClientCertVerifier + ?Sized> ClientCertVerifier for ClockTolerant<V> {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.0.verify_client_cert(end_entity, intermediates, time_for(end_entity, intermediates))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use convoy_base::id::{NodeId, Role};
    use rustls_pki_types::pem::PemObject as _;

    use super::*;
    use crate::pki::ca::{ClusterCa, NODE_CERT_VALIDITY, NodeKey, create_cluster_ca};

    #[test]
    fn only_a_node_certificate_is_checked_at_another_time() {
        let issued = Timestamp::now();
        let ca = ClusterCa::of(&create_cluster_ca(issued).unwrap()).unwrap();
        let der = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
        let key = NodeKey::generate().unwrap().public();
        let node = der(&ca.node(NodeId(1), "mx1", &key, issued).unwrap());
        let operator = ca.operator("anna", Role::Admin, issued, NODE_CERT_VALIDITY).unwrap();
        let operator = der(&operator.certificate_pem);
        let Validity { from, until } = Validity::of(&node).unwrap();
        let (early, late) = (issued - NODE_CERT_VALIDITY, issued + 2 * NODE_CERT_VALIDITY);
        for (certificate, now, is_confirmed, expected) in [
            (&node, issued, true, issued),
            (&node, early, true, from),
            (&node, late, false, until),
            (&node, late, true, late),
            (&operator, early, false, early),
            (&operator, late, false, late),
        ] {
            assert_eq!(checked_at(certificate, &[], now, is_confirmed), expected);
        }
    }
}
