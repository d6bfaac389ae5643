//! The PROXY protocol on inbound connections: a load balancer sends the real client address in a
//! header that precedes all SMTP and TLS data.
//!
//! This module reads exactly the header and no byte beyond it. The caller has already checked that
//! the peer is a trusted proxy.
//!
//! A client's address thus comes from its socket or from a trusted proxy: a PROXY protocol listener
//! rejects all other peers.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use convoy_smtp::proxy::{Header, ParseProgress, ProxyParseError, Reader};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

/// Timeout for the PROXY header, which a proxy sends immediately.
pub(crate) const HEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// Bytes peeked at a time.
const PEEK_BYTES: usize = 512;

/// The endpoints of a connection, as used for source settings, limits, accounting records and logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Endpoints {
    /// The client's address.
    pub(crate) client: IpAddr,
    pub(crate) client_port: u16,
    /// The address that the client connected to.
    pub(crate) local: SocketAddr,
    /// The proxy that reported these addresses, or `None` for a direct connection.
    pub(crate) proxy: Option<IpAddr>,
}

/// Why a required PROXY header could not be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ProxyReadError {
    /// The peer closed the connection without sending anything, as load balancer health checks do.
    #[error("no data received")]
    Empty,
    /// The peer closed the connection in the middle of the header.
    #[error("truncated PROXY header")]
    Truncated,
    /// The data is not a valid PROXY header.
    #[error(transparent)]
    Invalid(#[from] ProxyParseError),
    /// The header did not arrive in time.
    #[error("timed out waiting for the PROXY header")]
    TimedOut,
    /// Reading from the connection failed.
    #[error(transparent)]
    Io(#[from] std::io::Error),
}

impl Endpoints {
    /// The endpoints of a direct connection, taken from the socket.
    pub(crate) fn from_socket(peer: SocketAddr, local: SocketAddr) -> Self {
        Self { client: peer.ip().to_canonical(), client_port: peer.port(), local, proxy: None }
    }

    /// Reads the PROXY header and returns its endpoints, or those of the socket if the header has
    /// no addresses. The stream is left just after the header.
    pub(crate) async fn from_proxy_header(
        stream: &mut TcpStream,
        peer: SocketAddr,
        local: SocketAddr,
        timeout: Duration,
    ) -> Result<Self, ProxyReadError> {
        let header = tokio::time::timeout(timeout, read(stream)).await;
        Ok(match header.map_err(|_| ProxyReadError::TimedOut)?? {
            Header::NoAddresses => Self::from_socket(peer, local),
            Header::Proxied { source, destination } => Self {
                proxy: Some(peer.ip().to_canonical()),
                ..Self::from_socket(source, destination)
            },
        })
    }
}

/// Reads the header. Each piece is peeked and parsed before it is consumed, so that no byte after
/// the header is consumed.
async fn read(stream: &mut TcpStream) -> Result<Header, ProxyReadError> {
    let mut reader = Reader::default();
    let mut piece = [0; PEEK_BYTES];
    let mut nothing_yet = true;
    loop {
        let seen = match stream.peek(&mut piece).await? {
            0 if nothing_yet => return Err(ProxyReadError::Empty),
            0 => return Err(ProxyReadError::Truncated),
            seen => seen,
        };
        nothing_yet = false;
        match reader.feed(&piece[..seen])? {
            ParseProgress::Incomplete => stream.read_exact(&mut piece[..seen]).await?,
            ParseProgress::Complete { taken, header } => {
                stream.read_exact(&mut piece[..taken]).await?;
                return Ok(header);
            }
        };
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;

    use super::*;

    async fn pair() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        (client, listener.accept().await.unwrap().0)
    }

    async fn ends(stream: &mut TcpStream, timeout: Duration) -> Result<Endpoints, ProxyReadError> {
        let (peer, local) = (stream.peer_addr().unwrap(), stream.local_addr().unwrap());
        Endpoints::from_proxy_header(stream, peer, local, timeout).await
    }

    const TEST_TIMEOUT: Duration = Duration::from_secs(20);

    #[tokio::test]
    async fn data_after_the_header_stays_in_the_stream() {
        let line = b"PROXY TCP6 ::ffff:192.0.2.7 2001:db8::1 1 25\r\nEHLO x\r\n";
        let (mut client, mut server) = pair().await;
        client.write_all(line).await.unwrap();
        let ends = ends(&mut server, TEST_TIMEOUT).await.unwrap();
        assert_eq!(ends.client.to_string(), "192.0.2.7");
        assert_eq!(ends.local.to_string(), "[2001:db8::1]:25");
        assert_eq!(ends.proxy, Some([127, 0, 0, 1].into()));
        drop(client);
        let mut rest = String::new();
        server.read_to_string(&mut rest).await.unwrap();
        assert_eq!(rest, "EHLO x\r\n");
    }

    #[tokio::test]
    async fn a_header_longer_than_the_peek_buffer_is_read_completely() {
        let mut header = b"\r\n\r\n\0\r\nQUIT\n\x20\x00\x08\x00".to_vec();
        header.extend_from_slice(&[0; 0x0800]);
        let (mut client, mut server) = pair().await;
        client.write_all(&header).await.unwrap();
        let socket =
            Endpoints::from_socket(server.peer_addr().unwrap(), server.local_addr().unwrap());
        assert_eq!(ends(&mut server, TEST_TIMEOUT).await.unwrap(), socket);
        client.write_all(b"!").await.unwrap();
        assert_eq!(server.read_u8().await.unwrap(), b'!');
    }

    #[tokio::test]
    async fn a_missing_header_is_reported_with_its_cause() {
        let (client, mut server) = pair().await;
        let late = ends(&mut server, Duration::from_millis(5)).await;
        assert!(matches!(late, Err(ProxyReadError::TimedOut)), "{late:?}");
        drop(client);
        let nothing = ends(&mut server, TEST_TIMEOUT).await;
        assert!(matches!(nothing, Err(ProxyReadError::Empty)), "{nothing:?}");

        let (mut client, mut server) = pair().await;
        client.write_all(b"PROXY TCP4").await.unwrap();
        client.shutdown().await.unwrap();
        let cut = ends(&mut server, TEST_TIMEOUT).await;
        assert!(matches!(cut, Err(ProxyReadError::Truncated)), "{cut:?}");

        let (mut client, mut server) = pair().await;
        client.write_all(b"EHLO client.example\r\n").await.unwrap();
        let fault = ends(&mut server, TEST_TIMEOUT).await;
        assert!(
            matches!(fault, Err(ProxyReadError::Invalid(ProxyParseError::NotAHeader))),
            "{fault:?}"
        );
    }
}
