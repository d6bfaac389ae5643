//! TLS handshakes with clients, within a time and a number of their own.

use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use convoy_tls::acceptor::failure;
use rustls::ServerConfig;
use rustls::server::Acceptor;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

use crate::context::Shared;

/// A handshake that takes longer is given up.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(30);
/// The same from the client's hello on, when it has one of the few places.
const FINISH_TIMEOUT: Duration = Duration::from_secs(10);

/// Why there is no encryption.
#[derive(Debug, thiserror::Error)]
#[error("{kind}: {why}")]
pub(crate) struct Failed {
    /// One of a few fixed texts.
    kind: &'static str,
    why: String,
}

/// Does the handshake with a client; one that fails is counted. Nothing is to be sent on such a
/// connection again.
pub(crate) async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
    shared: &Shared,
    config: &Arc<ServerConfig>,
    client: IpAddr,
    socket: S,
) -> Result<TlsStream<S>, Failed> {
    let attempt = async {
        // Whoever says nothing costs nothing: places are for those who make this side work.
        let hello = LazyConfigAcceptor::new(Acceptor::default(), socket).await?;
        let rest = hello.into_stream(Arc::clone(config));
        let finished = async { timeout(FINISH_TIMEOUT, rest).await };
        let late = || io::Error::new(ErrorKind::TimedOut, "the client did not finish it in time");
        shared.admission.handshakes.take(client, finished).await.map_err(|_| late())?
    };
    let (kind, why) = match timeout(HANDSHAKE_TIMEOUT, attempt).await {
        Ok(Ok(stream)) => return Ok(stream),
        Ok(Err(error)) => (failure::kind(&error), failure::why(&error)),
        Err(_) => (failure::TIMED_OUT, "no handshake in time".to_owned()),
    };
    shared.counters.not_encrypted(kind, &why);
    Err(Failed { kind, why })
}
