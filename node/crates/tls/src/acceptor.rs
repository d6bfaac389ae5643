//! Server-side TLS: builds the rustls configuration of listeners and verifies client certificates.

pub mod acme;
pub mod failure;
mod legacy_client_cert;
mod sni;
pub mod tickets;

use std::sync::Arc;

use convoy_base::clock::Timestamp;
use convoy_config::settings::ServerTls;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, aws_lc_rs, verify_tls12_signature,
    verify_tls13_signature,
};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{NoServerSessionStorage, VerifierBuilderError, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, ServerConfig,
    SignatureScheme,
};
use rustls_pki_types::{CertificateDer, CertificateRevocationListDer, UnixTime};

use self::acme::AcmeSlot;
use self::sni::Certificates;
use self::tickets::{TicketBinding, TicketSecrets, Ticketer};
use crate::cert::error::{CrlError, TlsError};
use crate::cert::inventory::CertInfo;
use crate::cert::roots::Roots;
use crate::cert::verify_error::CertError;
use crate::cert::{crl, summary};
use crate::connector::verify::Verdict;
use crate::provider::{protocol_versions, provider};
use crate::suite::error_text::camel_case_to_words;

/// The loaded TLS configuration of a listener.
#[derive(Debug)]
pub struct ListenerTlsConfig {
    /// The rustls configuration for handshakes.
    pub config: Arc<ServerConfig>,
    /// The verifier for client certificates.
    pub authorities: Arc<ClientCas>,
    /// The certificates that the listener presents.
    pub certificates: Vec<CertInfo>,
}

/// Like [`load`], but returns only the rustls configuration.
///
/// # Errors
///
/// Fails in the same cases as [`load`].
pub fn server_config(
    tls: &ServerTls,
    ask_client_certificate: bool,
    secrets: &Arc<TicketSecrets>,
) -> Result<Arc<ServerConfig>, TlsError> {
    Ok(load(tls, ask_client_certificate, secrets)?.config)
}

/// Loads the TLS configuration of a listener. Clients are asked for a certificate if there is a
/// `ca_file` or `ask_client_certificate` is true. Unless a certificate is required, the handshake
/// succeeds without one or with one that fails verification; `ClientCas::judge` gives the
/// verification result afterwards. Session tickets are derived from `secrets`, and are valid on
/// every node that has the same secrets and the same client certificate settings.
///
/// This reads files, so call it when the configuration is loaded, not for each connection.
///
/// # Errors
///
/// Fails if a file or cipher list is unusable, all versions are disabled, or client certificates
/// are required without a CA file.
pub fn load(
    tls: &ServerTls,
    ask_client_certificate: bool,
    secrets: &Arc<TicketSecrets>,
) -> Result<ListenerTlsConfig, TlsError> {
    let versions = protocol_versions(tls.versions)?;
    let provider = provider(tls.versions, &tls.ciphers, tls.ciphersuites.as_deref(), &tls.groups)?;
    let certificates = Certificates::load(tls)?;
    let facts = certificates.facts(Timestamp::now());
    let builder = ServerConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(&versions)?;
    let authorities = Arc::new(ClientCas::load(tls)?);
    let asks = ask_client_certificate || tls.ca_file.is_some();
    let builder = if asks {
        builder.with_client_cert_verifier(Arc::new(RequestClientCert::new(&provider, &authorities)))
    } else {
        builder.with_no_client_auth()
    };
    let mut config = builder.with_cert_resolver(Arc::new(certificates));
    config.time_provider = crate::clock::time_provider();
    // ALPN guards against cross-protocol attacks: a client that asks for another protocol was
    // tricked into connecting to this port.
    config.alpn_protocols = vec![b"smtp".to_vec()];
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.max_early_data_size = 0;
    // Choose ciphers in the configured order, not in the client's order of preference.
    config.ignore_client_order = true;
    config.ticketer = Arc::new(Ticketer::new(Arc::clone(secrets), authorities.binding(asks)));
    config.send_tls13_tickets = 1;
    Ok(ListenerTlsConfig { config: Arc::new(config), authorities, certificates: facts })
}

/// Like [`load`], but for an HTTP listener. Clients are asked for a certificate if there is a
/// `ca_file`.
///
/// # Errors
///
/// Fails in the same cases as [`load`].
pub fn load_for_http(
    tls: &ServerTls,
    secrets: &Arc<TicketSecrets>,
) -> Result<ListenerTlsConfig, TlsError> {
    let acceptance = load(tls, false, secrets)?;
    let mut config = (*acceptance.config).clone();
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(ListenerTlsConfig { config: Arc::new(config), ..acceptance })
}

/// Loads the TLS configuration of the web monitor, and returns it with a description of its
/// certificates. If there is a `ca_file`, browsers are asked for a client certificate. It is
/// optional, but one that fails verification aborts the handshake. This reads files.
///
/// # Errors
///
/// Fails in the same cases as [`load`].
pub fn for_browsers(tls: &ServerTls) -> Result<(Arc<ServerConfig>, Vec<CertInfo>), TlsError> {
    let versions = protocol_versions(tls.versions)?;
    let provider = provider(tls.versions, &tls.ciphers, tls.ciphersuites.as_deref(), &tls.groups)?;
    let certificates = Certificates::load(tls)?;
    let facts = certificates.facts(Timestamp::now());
    let builder = ServerConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(&versions)?;
    let builder = if tls.ca_file.is_some() {
        let authorities = Arc::new(ClientCas::load(tls)?);
        let verifier = RequestClientCert {
            must_verify: true,
            ..RequestClientCert::new(&provider, &authorities)
        };
        builder.with_client_cert_verifier(Arc::new(verifier))
    } else {
        builder.with_no_client_auth()
    };
    let mut config = builder.with_cert_resolver(Arc::new(certificates));
    config.time_provider = crate::clock::time_provider();
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    config.session_storage = Arc::new(NoServerSessionStorage {});
    // There is no ticketer, so sessions cannot be resumed.
    config.send_tls13_tickets = 0;
    Ok((Arc::new(config), facts))
}

/// The CAs and CRLs against which a listener verifies client certificates.
#[derive(Debug)]
pub struct ClientCas {
    roots: Option<(Roots, Option<Arc<dyn ClientCertVerifier>>)>,
    revocations: Vec<CertificateRevocationListDer<'static>>,
    /// Whether the handshake fails without a valid client certificate.
    required: bool,
}

/// The result of verifying a client certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientCertResult {
    /// The level of trust. There is no name to check, so the best possible value is `Trusted`.
    pub verdict: Verdict,
    /// The reason why verification failed, if it did.
    pub fault: Option<CertError>,
    /// The result as worded in the `Received` field, or `None` if the client presented no
    /// certificate.
    pub words: Option<&'static str>,
    /// Whether the certificate is within its validity period and passed any required revocation
    /// check. If so, and if it is the certificate configured for an `<smtp-user>`, it authenticates
    /// that user regardless of its issuer.
    pub in_force: bool,
}

impl ClientCertResult {
    const fn of(
        verdict: Verdict,
        fault: Option<CertError>,
        words: Option<&'static str>,
        in_force: bool,
    ) -> Self {
        Self { verdict, fault, words, in_force }
    }
}

impl ClientCas {
    /// Reads the CA and CRL files. Without a CA file, every certificate is untrusted.
    ///
    /// # Errors
    ///
    /// Fails if a file is unusable, or if client certificates are required or a CRL file is set
    /// without a CA file.
    pub fn load(tls: &ServerTls) -> Result<Self, TlsError> {
        let required = tls.require_client_certificate;
        let Some(path) = &tls.ca_file else {
            return match (required, &tls.crl_file) {
                (true, _) => Err(TlsError::NoClientRoots("requiring client certificates needs")),
                (false, Some(_)) => {
                    Err(TlsError::NoClientRoots("a CRL file for client certificates needs"))
                }
                (false, None) => Ok(Self { roots: None, revocations: Vec::new(), required }),
            };
        };
        let roots = Roots::load(path)?;
        let revocations = tls.crl_file.as_deref().map(crl::load).transpose()?;
        let revocations = revocations.unwrap_or_default();
        // The CA file may hold no CA at all, only client certificates that are trusted individually
        // (pinned). No chain verifier is built in that case.
        if roots.store().is_empty() {
            return Ok(Self { roots: Some((roots, None)), revocations, required });
        }
        let provider = Arc::new(aws_lc_rs::default_provider());
        let mut builder =
            WebPkiClientVerifier::builder_with_provider(Arc::clone(roots.store()), provider);
        if !revocations.is_empty() {
            builder = builder.with_crls(revocations.clone()).enforce_revocation_expiration();
        }
        let verifier = builder.build().map_err(|error| match (error, &tls.crl_file) {
            (VerifierBuilderError::InvalidCrl(error), Some(path)) => {
                let fault =
                    CrlError::Damaged(format!(": {}", camel_case_to_words(&format!("{error:?}"))));
                TlsError::Revocations { path: path.clone(), fault }
            }
            (error, _) => TlsError::Setup(error.to_string()),
        })?;
        Ok(Self { roots: Some((roots, Some(verifier))), revocations, required })
    }

    /// Verifies the chain that a client presented (`peer_certificates()` after the handshake) as of
    /// `now`. The handshake has already proved that the client holds the key of the first
    /// certificate.
    #[must_use]
    pub fn judge(
        &self,
        presented: Option<&[CertificateDer<'_>]>,
        now: UnixTime,
    ) -> ClientCertResult {
        let Some([end_entity, intermediates @ ..]) = presented else {
            return ClientCertResult::of(Verdict::Anonymous, None, None, false);
        };
        let algorithms = aws_lc_rs::default_provider().signature_verification_algorithms;
        if !legacy_client_cert::has_supported_key(end_entity, &algorithms) {
            let fault = Some(CertError::Signature);
            return ClientCertResult::of(Verdict::Untrusted, fault, Some(UNUSABLE), false);
        }
        let in_date = summary::is_in_date(end_entity, now);
        if self.roots.is_none() {
            let words = Some("not verified, no authorities");
            return ClientCertResult::of(Verdict::Untrusted, None, words, in_date);
        }
        match self.verify(end_entity, intermediates, now) {
            Ok(()) => ClientCertResult::of(Verdict::Trusted, None, Some("verified"), in_date),
            Err(error) => {
                let fault = fault(&error, end_entity);
                let (words, may_be_revoked) = words(&error, &fault);
                let in_force = in_date && !may_be_revoked;
                ClientCertResult::of(Verdict::Untrusted, Some(fault), Some(words), in_force)
            }
        }
    }

    fn verify(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let Some((roots, verifier)) = &self.roots else {
            return Err(CertificateError::UnknownIssuer.into());
        };
        let verified = match verifier {
            Some(verifier) => verifier.verify_client_cert(end_entity, intermediates, now),
            None => Err(CertificateError::UnknownIssuer.into()),
        };
        match verified {
            Ok(_) => Ok(()),
            Err(_) if roots.pins(end_entity, now) => {
                match crl::check(&self.revocations, end_entity, now) {
                    // The certificate is pinned (listed in the CA file itself), so it is accepted
                    // even if there is no CRL from its issuer.
                    Ok(()) | Err(CertificateError::UnknownRevocationStatus) => Ok(()),
                    Err(error) => Err(error.into()),
                }
            }
            Err(_) if legacy_client_cert::is_x509_v1(end_entity) => {
                legacy_client_cert::verify(end_entity, roots.issuers(), now)?;
                Ok(crl::check(&self.revocations, end_entity, now)?)
            }
            Err(error) => Err(error),
        }
    }

    /// The value to which session tickets are bound. A resumed session skips verification of the
    /// client certificate, so a ticket must be valid only under the same client certificate mode,
    /// CAs and CRLs.
    fn binding(&self, asks: bool) -> TicketBinding {
        let how: &[u8] = match (asks, self.required) {
            (false, _) => b"do not ask",
            (true, false) => b"ask",
            (true, true) => b"require",
        };
        let certificates = self.roots.iter().flat_map(|(roots, _)| roots.certificates());
        let lists = self.revocations.iter().map(AsRef::as_ref);
        TicketBinding::of(std::iter::once(how).chain(certificates.map(AsRef::as_ref)).chain(lists))
    }

    fn hints(&self) -> Vec<DistinguishedName> {
        self.roots.as_ref().map(|(roots, _)| roots.store().subjects()).unwrap_or_default()
    }
}

fn fault(error: &Error, end_entity: &CertificateDer<'_>) -> CertError {
    match error {
        Error::InvalidCertificate(CertificateError::Revoked) => {
            CertError::Other("it has been revoked".to_owned())
        }
        Error::InvalidCertificate(CertificateError::UnknownRevocationStatus) => {
            CertError::Other("no revocation list covers it".to_owned())
        }
        Error::InvalidCertificate(
            CertificateError::ExpiredRevocationList
            | CertificateError::ExpiredRevocationListContext { .. },
        ) => CertError::Other("the revocation list is out of date".to_owned()),
        other => CertError::of(other, end_entity),
    }
}

const UNUSABLE: &str = "not verified, unusable";

/// The fixed wording of a verification failure, for software that parses `Received` fields, and
/// whether the certificate may have been revoked.
const fn words(error: &Error, fault: &CertError) -> (&'static str, bool) {
    match (error, fault) {
        (Error::InvalidCertificate(CertificateError::Revoked), _) => {
            ("not verified, revoked", true)
        }
        (
            Error::InvalidCertificate(
                CertificateError::UnknownRevocationStatus
                | CertificateError::ExpiredRevocationList
                | CertificateError::ExpiredRevocationListContext { .. },
            ),
            _,
        ) => ("not verified, revocation unknown", true),
        (_, CertError::SelfSigned) => ("not verified, self-signed", false),
        (_, CertError::UnknownIssuer { .. }) => ("not verified, unknown issuer", false),
        (_, CertError::Expired) => ("not verified, expired", false),
        (_, CertError::NotYetValid) => ("not verified, not valid yet", false),
        _ => (UNUSABLE, false),
    }
}

/// A rustls verifier that requests a client certificate. Unless verification is mandatory, it
/// accepts any certificate if the client's handshake signature proves that it holds the private
/// key. It then also accepts a certificate whose key is of a kind for which the signature cannot be
/// checked; `ClientCas::judge` reports such a certificate as untrusted.
#[derive(Debug)]
struct RequestClientCert {
    algorithms: WebPkiSupportedAlgorithms,
    hints: Vec<DistinguishedName>,
    authorities: Arc<ClientCas>,
    /// Whether a presented certificate must pass verification.
    must_verify: bool,
}

impl RequestClientCert {
    fn new(provider: &CryptoProvider, authorities: &Arc<ClientCas>) -> Self {
        let algorithms = provider.signature_verification_algorithms;
        let (hints, verifies) = (authorities.hints(), authorities.required);
        Self { algorithms, hints, authorities: Arc::clone(authorities), must_verify: verifies }
    }

    /// Rechecks a handshake signature that rustls could not verify because of the certificate's
    /// format.
    fn signature(
        &self,
        checked: Result<HandshakeSignatureValid, Error>,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Err(Error::InvalidCertificate(error)) = checked else { return checked };
        let signed = legacy_client_cert::is_x509_v1(cert)
            && legacy_client_cert::has_signed(cert, message, dss, &self.algorithms);
        let tolerated =
            !self.must_verify && !legacy_client_cert::has_supported_key(cert, &self.algorithms);
        if signed || tolerated {
            Ok(HandshakeSignatureValid::assertion())
        } else {
            Err(error.into())
        }
    }
}

impl ClientCertVerifier for RequestClientCert {
    fn client_auth_mandatory(&self) -> bool {
        self.authorities.required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if self.must_verify {
            self.authorities.verify(end_entity, intermediates, now)?;
        }
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let checked = verify_tls12_signature(message, cert, dss, &self.algorithms);
        self.signature(checked, message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let checked = verify_tls13_signature(message, cert, dss, &self.algorithms);
        self.signature(checked, message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

impl AcmeSlot {
    /// Like [`Self::attach`], for an SMTP or HTTP listener.
    #[must_use]
    pub fn attach_listener(self: &Arc<Self>, tls: ListenerTlsConfig) -> Arc<ListenerTlsConfig> {
        Arc::new(ListenerTlsConfig { config: self.attach(&tls.config, &tls.certificates), ..tls })
    }
}

#[cfg(test)]
mod tests;
