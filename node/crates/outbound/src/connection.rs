//! Opens a TCP connection from a source address, and describes I/O errors.

use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use convoy_proto::text_codec::NO_SOURCE;
use convoy_state::local_address::LocalAddress;
use convoy_tls as tls;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};

/// Unanswered probes show within seconds that the uplink is lost while a session waits for a reply.
/// The kernel itself ends the connection only after six minutes.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(4))
    .with_interval(Duration::from_secs(3))
    .with_retries(127);
/// How long the connection of a check waits for the greeting, and for the reply to `QUIT`.
const QUIT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a successful check may take because it waits for the end of its connection.
const CHECK_WAIT: Duration = Duration::from_millis(1500);

/// Why a connection could not be opened, with a short description.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConnectError {
    /// The source address cannot be used.
    #[error("{0}")]
    Source(String),
    /// The server cannot be reached.
    #[error("{0}")]
    Server(String),
}

/// Connects, from `source` if that is given.
pub async fn connect(
    address: SocketAddr,
    source: Option<IpAddr>,
    timeout: Duration,
) -> Result<TcpStream, ConnectError> {
    let connecting = async {
        let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() };
        let failed = |error: io::Error| ConnectError::Server(error.to_string());
        let socket = socket.map_err(failed)?;
        if let Some(source) = source {
            socket.bind(SocketAddr::new(source, 0)).map_err(|error| {
                ConnectError::Source(format!("{NO_SOURCE} {source}: {}", describe_io_error(&error)))
            })?;
        }
        let connected = socket.connect(address).await;
        let stream = connected.map_err(|error| blame(&error, source))?;
        // Disable Nagle's algorithm, since commands are already coalesced here.
        stream.set_nodelay(true).map_err(failed)?;
        SockRef::from(&stream).set_tcp_keepalive(&KEEPALIVE).map_err(failed)?;
        Ok(stream)
    };
    let connected = tokio::time::timeout(timeout, connecting).await;
    connected.unwrap_or_else(|_| Err(ConnectError::Server("connection timed out".to_owned())))
}

/// Finds out whether a server accepts connections, and does not end them or refuse them with its
/// greeting. No greeting is required, since servers delay it or expect TLS first. No mail is sent.
///
/// # Errors
///
/// Returns the reason if it does not.
pub async fn check(
    address: SocketAddr,
    source: Option<IpAddr>,
    timeout: Duration,
) -> Result<(), String> {
    // The session that has asked for the check holds a connection slot, and will use it again as
    // soon as it has the result. The check's connection should have ended by then.
    let latest = tokio::time::Instant::now() + CHECK_WAIT;
    let stream = connect(address, source, timeout).await.map_err(|error| error.to_string())?;
    match tokio::time::timeout_at(latest, tokio::spawn(send_quit(stream))).await {
        Ok(Ok(Some(refusal))) => Err(refusal),
        Ok(Ok(None) | Err(_)) | Err(_) => Ok(()),
    }
}

/// Ends the connection of a check in the background, so that the server logs no lost connection.
pub fn quit(stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) {
    tokio::spawn(send_quit(stream));
}

/// Returns how the server has refused the connection, if it has.
async fn send_quit(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> Option<String> {
    let mut reply = [0; 512];
    let greeting = match tokio::time::timeout(QUIT_TIMEOUT, stream.read(&mut reply)).await.ok()? {
        Ok(0) => return Some("connection closed before the greeting".to_owned()),
        Ok(length) => &reply[..length.min(3)],
        Err(error) => return Some(describe_io_error(&error)),
    };
    let refusal =
        (greeting[0] != b'2').then(|| format!("greeted with {}", greeting.escape_ascii()));
    let dialogue = async {
        stream.write_all(b"QUIT\r\n").await?;
        while refusal.is_none() && stream.read(&mut reply).await? > 0 {}
        io::Result::Ok(())
    };
    let _is_closed_anyway = tokio::time::timeout(QUIT_TIMEOUT, dialogue).await;
    refusal
}

/// Like [`connect`], but gives up as soon as the source address is leaving this node or has left.
pub async fn connect_using(
    address: SocketAddr,
    (source, local): (IpAddr, &mut LocalAddress),
    timeout: Duration,
) -> Result<TcpStream, ConnectError> {
    tokio::select! {
        biased;
        () = local.usage.leaving() => {
            Err(ConnectError::Source(format!("source address {source} is leaving its node")))
        }
        reason = local.loss.happened() => Err(ConnectError::Source(reason)),
        connected = connect(address, Some(source), timeout) => connected,
    }
}

/// Attributes a failed `connect`. With `ip_nonlocal_bind`, a missing source address fails only
/// here, and like a missing route.
fn blame(error: &io::Error, source: Option<IpAddr>) -> ConnectError {
    let is_missing = |source: &IpAddr| {
        error.kind() == io::ErrorKind::NetworkUnreachable && matches!(is_local(*source), Ok(false))
    };
    match source.filter(is_missing) {
        Some(source) => {
            ConnectError::Source(format!("{NO_SOURCE} {source}: address not available"))
        }
        None => ConnectError::Server(describe_io_error(error)),
    }
}

/// Whether this machine has `address`, judging by sockets alone. No packet is sent.
///
/// Binding proves nothing under `ip_nonlocal_bind`, so the kernel is also asked for a route to the
/// address. IPv4 has none from a foreign source, and IPv6 selects a local address as its own source
/// (RFC 6724 5, rule 1).
///
/// # Errors
///
/// Fails if no socket can be opened.
pub fn is_local(address: IpAddr) -> io::Result<bool> {
    let socket = match UdpSocket::bind((address, 0)) {
        Ok(socket) => socket,
        Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => return Ok(false),
        Err(error) => return Err(error),
    };
    let itself = socket.local_addr()?;
    if address.is_ipv4() || address.is_unspecified() {
        return Ok(socket.connect(itself).is_ok());
    }
    let unbound = UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0))?;
    Ok(unbound.connect(itself).is_ok() && unbound.local_addr()?.ip() == address)
}

/// Describes an I/O error without the OS error number.
pub fn describe_io_error(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::Other => error.to_string(),
        kind => tls_error(error).map_or_else(|| kind.to_string(), tls::describe_session_error),
    }
}

/// The rustls error inside an I/O error, if there is one.
pub fn tls_error(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}

/// The source address that the system would use for `to`, or `None` if it has no route. No packet
/// is sent.
#[must_use]
pub fn default_source(to: SocketAddr) -> Option<IpAddr> {
    let any: SocketAddr =
        if to.is_ipv4() { ([0, 0, 0, 0], 0).into() } else { ([0u16; 8], 0).into() };
    let socket = UdpSocket::bind(any).ok()?;
    socket.connect(to).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_check_has_ended_its_connection_when_it_succeeds() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let server = tokio::spawn(async move {
            let (mut stream, mut command) = (listener.accept().await.unwrap().0, [0; 6]);
            tokio::time::sleep(Duration::from_millis(20)).await;
            stream.write_all(b"220 ready\r\n").await.unwrap();
            stream.read_exact(&mut command).await.unwrap();
            command
        });
        check(address, None, QUIT_TIMEOUT).await.unwrap();
        assert_eq!(&server.now_or_never().unwrap().unwrap(), b"QUIT\r\n");
    }
}
