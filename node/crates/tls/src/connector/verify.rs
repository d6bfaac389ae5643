//! The server certificate verifier. It always records the verification result, but enforces it only
//! if the policy requires that.
//!
//! When the policy accepts any certificate, a signature that cannot be checked (X.509 version 1, a
//! 1024-bit RSA key, SHA-1) is recorded and tolerated. Failing the handshake would only cause a
//! fallback to plaintext and gain no security, since a man in the middle could present its own
//! certificate anyway. When the policy requires verification, nothing is tolerated.
//!
//! A server is authenticated either by a chain to a trusted CA together with its host name, or by a
//! TLSA record.

use std::fmt;
use std::sync::Arc;

use convoy_base::serial::Mutex;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

use crate::cert::roots::Roots;
pub use crate::cert::verify_error::CertError;
use crate::dane;
use crate::policy::{HandshakeResult, VerifyFailure};

/// The trust level of a peer's certificate, named as in Postfix's log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Verdict {
    /// The peer presented no certificate.
    #[default]
    Anonymous,
    /// The chain does not lead to a trusted CA, or no CA is configured.
    Untrusted,
    /// The chain is valid, but the host name was not verified.
    Trusted,
    /// Both the chain and the host name are valid.
    Verified,
}

impl Verdict {
    /// The label used in logs and accounting.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Anonymous => "Anonymous",
            Self::Untrusted => "Untrusted",
            Self::Trusted => "Trusted",
            Self::Verified => "Verified",
        }
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.word())
    }
}

/// The verification result of one handshake.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VerifyResult {
    /// The combined result of the chain, name and signature checks.
    pub verdict: Verdict,
    /// The reason why verification failed. `None` if it succeeded or there are no CAs to verify
    /// against.
    pub fault: Option<CertError>,
    /// The TLSA record that the certificate matched, in zone file format.
    pub record: Option<String>,
}

impl VerifyResult {
    fn untrusted() -> Self {
        Self { verdict: Verdict::Untrusted, ..Self::default() }
    }

    /// The result as input for the TLS policy decision.
    #[must_use]
    pub fn seen(&self) -> HandshakeResult {
        match (&self.record, self.verdict) {
            (Some(_), Verdict::Verified) => HandshakeResult::Matched,
            (None, Verdict::Verified) => HandshakeResult::Verified,
            (_, Verdict::Anonymous | Verdict::Untrusted | Verdict::Trusted) => {
                HandshakeResult::Unverified(
                    self.fault.as_ref().map_or(VerifyFailure::Untrusted, CertError::cause),
                )
            }
        }
    }
}

/// The verification that a server's certificate must pass.
#[derive(Clone, Debug)]
pub enum VerifyMode {
    /// None. The result is only recorded.
    Record,
    /// The chain and host name must be valid.
    Pkix,
    /// A TLSA record must match.
    Tlsa(Arc<dane::Check>),
}

impl VerifyMode {
    /// Whether a verification failure aborts the handshake.
    pub(crate) const fn is_strict(&self) -> bool {
        match self {
            Self::Record => false,
            Self::Pkix | Self::Tlsa(_) => true,
        }
    }
}

/// The verifier for one connection. It keeps its result for connections that resume the session,
/// since rustls does not verify those.
#[derive(Debug)]
pub(crate) struct Verifier {
    pub(crate) roots: Option<Arc<Roots>>,
    /// The verification that must succeed for the handshake to continue.
    pub(crate) check: VerifyMode,
    pub(crate) algorithms: WebPkiSupportedAlgorithms,
    pub(crate) finding: Arc<Mutex<VerifyResult>>,
}

impl Verifier {
    fn chain(
        &self,
        roots: &Roots,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        if roots.pins(end_entity, now) {
            return Ok(());
        }
        let parsed = ParsedCertificate::try_from(end_entity)?;
        let algorithms = self.algorithms.all;
        let store = roots.store();
        verify_server_cert_signed_by_trust_anchor(&parsed, store, intermediates, now, algorithms)
    }

    /// Records a failed handshake signature, and returns the error only if verification is
    /// required.
    fn signature(
        &self,
        result: Result<HandshakeSignatureValid, Error>,
    ) -> Result<HandshakeSignatureValid, Error> {
        result.or_else(|error| {
            *self.finding.lock() =
                VerifyResult { fault: Some(CertError::Signature), ..VerifyResult::untrusted() };
            if self.check.is_strict() {
                Err(error)
            } else {
                Ok(HandshakeSignatureValid::assertion())
            }
        })
    }
}

/// The error to give rustls if no TLSA record matches. The actual reason is in
/// `VerifyResult::fault`.
fn no_record() -> Error {
    Error::InvalidCertificate(CertificateError::ApplicationVerificationFailure)
}

impl Verifier {
    fn verify_dane(
        &self,
        check: &dane::Check,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verified = check.verify(end_entity, intermediates, now, self.algorithms);
        let (finding, result) = match verified {
            Ok(record) => {
                let record = Some(record.to_string());
                (VerifyResult { verdict: Verdict::Verified, fault: None, record }, Ok(()))
            }
            Err(fault) => {
                (VerifyResult { fault: Some(fault), ..VerifyResult::untrusted() }, Err(no_record()))
            }
        };
        *self.finding.lock() = finding;
        result.map(|()| ServerCertVerified::assertion())
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let VerifyMode::Tlsa(check) = &self.check {
            return self.verify_dane(check, end_entity, intermediates, now);
        }
        let Some(roots) = &self.roots else {
            *self.finding.lock() = VerifyResult::untrusted();
            return Ok(ServerCertVerified::assertion());
        };
        let chain = self.chain(roots, end_entity, intermediates, now);
        let name = ParsedCertificate::try_from(end_entity)
            .and_then(|parsed| verify_server_name(&parsed, server_name));
        let (verdict, error) = match (chain, name) {
            (Err(error), _) => (Verdict::Untrusted, Some(error)),
            (Ok(()), Err(error)) => (Verdict::Trusted, Some(error)),
            (Ok(()), Ok(())) => (Verdict::Verified, None),
        };
        let fault = error.as_ref().map(|error| CertError::of(error, end_entity));
        *self.finding.lock() = VerifyResult { verdict, fault, record: None };
        match error {
            Some(error) if self.check.is_strict() => Err(error),
            Some(_) | None => Ok(ServerCertVerified::assertion()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signature(verify_tls12_signature(message, cert, dss, &self.algorithms))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signature(verify_tls13_signature(message, cert, dss, &self.algorithms))
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let mut schemes = self.algorithms.supported_schemes();
        if !self.check.is_strict() {
            // Servers that support only SHA-1 signatures abort the handshake unless these are
            // offered.
            schemes.extend([SignatureScheme::RSA_PKCS1_SHA1, SignatureScheme::ECDSA_SHA1_Legacy]);
        }
        schemes
    }
}
