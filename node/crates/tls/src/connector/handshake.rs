//! One handshake with a server, which may be offered the session of an earlier connection.

use std::sync::Arc;

use convoy_base::clock::{Instant, monotonic};
use rustls::client::{ClientSessionStore, Resumption};
use rustls::{ClientConfig, HandshakeKind};
use rustls_pki_types::{CertificateDer, ServerName};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::session_cache::Keeper;
use super::verify::{Finding, Verdict, Verifier};
use super::{Established, HandshakeError};
use crate::cert::summary;
use crate::suite::openssl_names::Negotiated;

/// A handshake that is about to be made.
pub struct Handshake {
    config: ClientConfig,
    name: ServerName<'static>,
    verifier: Arc<Verifier>,
    keeper: Option<Arc<Keeper>>,
    /// When the certificate of the session that is offered was verified.
    verified_at: Option<Instant>,
}

/// The session of an earlier connection, offered to a server.
#[derive(Debug)]
pub struct Offered(Arc<Keeper>);

impl Offered {
    /// The connection failed, maybe because of the session: for a while the server is offered none,
    /// so that the next connection makes a full handshake.
    pub fn failed(&self) {
        self.0.refuse();
    }
}

impl Handshake {
    /// A full one whose session is not kept.
    pub(super) const fn new(
        config: ClientConfig,
        name: ServerName<'static>,
        verifier: Arc<Verifier>,
    ) -> Self {
        Self { config, name, verifier, keeper: None, verified_at: None }
    }

    /// One whose session is kept; it offers the one that `keeper` has, if any.
    pub(super) fn keeping(
        mut config: ClientConfig,
        name: ServerName<'static>,
        keeper: Keeper,
        verified_at: Option<Instant>,
    ) -> Self {
        let keeper = Arc::new(keeper);
        let store: Arc<dyn ClientSessionStore> = keeper.clone();
        config.resumption = Resumption::store(store);
        let verifier = Arc::clone(keeper.verifier());
        Self { config, name, verifier, keeper: Some(keeper), verified_at }
    }

    /// The session that it offers. A connection that fails has not shown that the server's TLS is
    /// broken then.
    #[must_use]
    pub fn offered(&self) -> Option<Offered> {
        self.verified_at.and(self.keeper.clone()).map(Offered)
    }

    /// Makes it. The deadline is the caller's.
    ///
    /// # Errors
    /// After one the connection must not be used again.
    pub async fn run<S>(self, stream: S) -> Result<(TlsStream<S>, Established), HandshakeError>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let Self { mut config, name, verifier, keeper, verified_at } = self;
        config.dangerous().set_certificate_verifier(Arc::clone(&verifier) as _);
        let connected = TlsConnector::from(Arc::new(config)).connect(name, stream).await;
        let finding = verifier.finding.lock().clone();
        let stream = connected.map_err(|error| HandshakeError::of(error, finding.clone()))?;
        let established = established(&stream, finding)?;
        if let Some(keeper) = keeper {
            let full_at = verified_at.filter(|_| established.resumed);
            keeper.settle(full_at.unwrap_or_else(monotonic));
        }
        Ok((stream, established))
    }
}

fn established<S>(stream: &TlsStream<S>, finding: Finding) -> Result<Established, HandshakeError> {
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
