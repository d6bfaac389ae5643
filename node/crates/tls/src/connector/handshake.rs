//! A single outbound handshake, which may offer a cached session for resumption.

use std::sync::{Arc, OnceLock};

use convoy_base::clock::{Instant, monotonic};
use convoy_message::TlsInfo;
use rustls::client::{ClientSessionStore, Resumption};
use rustls::{ClientConfig, HandshakeKind};
use rustls_pki_types::{CertificateDer, ServerName};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::failure::{HandshakeError, HandshakeFailure};
use super::incompatibility::{self, RecordStart, WatchedStream};
use super::session_cache::ConnectionSessionStore;
use super::verify::{Verdict, Verifier, VerifyResult};
use crate::cert::summary;
use crate::cert::verify_error::CertError;
use crate::policy::HandshakeResult;
use crate::suite::openssl_names::Negotiated;

/// The negotiated parameters and verification result of an outbound handshake.
#[derive(Clone, Debug)]
pub struct Established {
    /// Protocol and cipher, as accounting prints them.
    pub info: TlsInfo,
    /// Size of the symmetric key in bits.
    pub bits: u16,
    /// Key exchange group.
    pub group: &'static str,
    /// The verification result of the server's certificate.
    pub verdict: Verdict,
    /// The reason why verification failed, if it did.
    pub fault: Option<CertError>,
    /// The verification result as input for the TLS policy decision.
    pub seen: HandshakeResult,
    /// The TLSA record that the certificate matched.
    pub record: Option<String>,
    /// For the log: `TLSv1.2 connected with 128-bit ECDHE-RSA-AES128-GCM-SHA256`.
    pub summary: String,
    /// For the log: `Cert: /CN=mx.example; issuer=/CN=Authority; verified=no`.
    pub certificate: String,
    /// Whether an earlier session was resumed. If so, `verdict` and `fault` come from that
    /// session's full handshake.
    pub resumed: bool,
}

/// A prepared handshake that has not started yet.
pub struct Handshake {
    config: ClientConfig,
    name: ServerName<'static>,
    verifier: Arc<Verifier>,
    keeper: Option<Arc<ConnectionSessionStore>>,
    /// The time at which the certificate of the offered session was verified.
    verified_at: Option<Instant>,
}

/// A handle to the cached session that a handshake offers to the server.
#[derive(Debug)]
pub struct OfferedSession(Arc<ConnectionSessionStore>);

impl OfferedSession {
    /// Reports that the connection failed, possibly because of the offered session. Resumption with
    /// this server is suspended for a while, so that the next connection performs a full handshake.
    pub fn failed(&self) {
        self.0.suspend_resumption();
    }
}

impl Handshake {
    /// Creates a full handshake whose session is not cached.
    pub(super) const fn new(
        config: ClientConfig,
        name: ServerName<'static>,
        verifier: Arc<Verifier>,
    ) -> Self {
        Self { config, name, verifier, keeper: None, verified_at: None }
    }

    /// Creates a handshake whose session is cached. It offers the session in `keeper`, if there is
    /// one.
    pub(super) fn with_cache(
        mut config: ClientConfig,
        name: ServerName<'static>,
        keeper: ConnectionSessionStore,
        verified_at: Option<Instant>,
    ) -> Self {
        let keeper = Arc::new(keeper);
        let store: Arc<dyn ClientSessionStore> = keeper.clone();
        config.resumption = Resumption::store(store);
        let verifier = Arc::clone(keeper.verifier());
        Self { config, name, verifier, keeper: Some(keeper), verified_at }
    }

    /// The cached session that this handshake offers for resumption, if any. If such a connection
    /// fails, the session may be the cause, so the failure does not prove that the server's TLS is
    /// broken.
    #[must_use]
    pub fn offered(&self) -> Option<OfferedSession> {
        self.verified_at.and(self.keeper.clone()).map(OfferedSession)
    }

    /// Performs the handshake. The caller must enforce a timeout.
    ///
    /// # Errors
    ///
    /// Fails if the handshake does. The connection must not be used afterwards.
    pub async fn run<S>(self, stream: S) -> Result<(TlsStream<S>, Established), HandshakeError>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        self.perform(stream, &OnceLock::new()).await.map_err(|failure| failure.error)
    }

    /// Like [`Self::run`], but a failure also says whether the server's TLS is incompatible.
    ///
    /// # Errors
    ///
    /// Fails if the handshake does. The connection must not be used afterwards.
    pub async fn run_watched<S>(
        self,
        stream: S,
    ) -> Result<(TlsStream<WatchedStream<S>>, Established), HandshakeFailure>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let first_record = Arc::default();
        self.perform(WatchedStream::new(stream, Arc::clone(&first_record)), &first_record).await
    }

    async fn perform<S>(
        self,
        stream: S,
        first_record: &OnceLock<RecordStart>,
    ) -> Result<(TlsStream<S>, Established), HandshakeFailure>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let Self { mut config, name, verifier, keeper, verified_at } = self;
        config.dangerous().set_certificate_verifier(Arc::clone(&verifier) as _);
        let connected = TlsConnector::from(Arc::new(config)).connect(name, stream).await;
        let finding = verifier.finding.lock().clone();
        let stream = connected.map_err(|error| HandshakeFailure {
            incompatibility: incompatibility::cause(&error, first_record.get().copied()),
            error: HandshakeError::of(error, finding.clone()),
        })?;
        let established = established(&stream, finding)?;
        if let Some(keeper) = keeper {
            let full_at = verified_at.filter(|_| established.resumed);
            keeper.handshake_finished(full_at.unwrap_or_else(monotonic));
        }
        Ok((stream, established))
    }
}

fn established<S>(
    stream: &TlsStream<S>,
    finding: VerifyResult,
) -> Result<Established, HandshakeError> {
    let connection = stream.get_ref().1;
    let negotiated = Negotiated::of(connection)
        .ok_or_else(|| HandshakeError::Protocol("nothing was negotiated".to_owned()))?;
    let leaf = connection.peer_certificates().and_then(<[CertificateDer<'_>]>::first);
    let verified = finding.verdict == Verdict::Verified;
    Ok(Established {
        summary: negotiated.summary(),
        certificate: leaf.map(|leaf| summary::log_line(leaf, verified)).unwrap_or_default(),
        info: negotiated.info,
        bits: negotiated.bits,
        group: negotiated.group,
        verdict: finding.verdict,
        seen: finding.seen(),
        record: finding.record,
        fault: finding.fault,
        resumed: connection.handshake_kind() == Some(HandshakeKind::Resumed),
    })
}
