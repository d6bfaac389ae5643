//! Sends a server's answer on a connection, as a misbehaving middlebox passes it on.

use std::io::{self, ErrorKind};

use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::time::sleep;

use super::fault::{Misbehaviour, Then};

/// The beginning of a TLS record with a ServerHello, for a handshake that is truncated.
pub(crate) const SERVER_HELLO: &[u8] =
    b"\x16\x03\x03\x00\x7a\x02\x00\x00\x76\x03\x03thirty-two bytes, none is random";

/// Whether the middlebox replies in place of the server.
pub(crate) const fn refuses(fault: Option<Misbehaviour>) -> bool {
    matches!(fault, Some(Misbehaviour::Reply(_)))
}

/// Sends what the fault leaves of an answer. Returns an error if that ends the connection. After
/// [`ErrorKind::ConnectionReset`], the caller must reset it.
pub(crate) async fn respond(
    client: &mut (impl AsyncRead + AsyncWrite + Unpin),
    answer: &[u8],
    fault: Option<Misbehaviour>,
) -> io::Result<()> {
    let fault = fault.unwrap_or(Misbehaviour::Delay(0));
    let (bytes, then) = fault.on_stream(answer);
    sleep(fault.delay()).await;
    client.write_all(&bytes).await?;
    client.flush().await?;
    match then {
        Then::Continue => return Ok(()),
        Then::Reset => return Err(ErrorKind::ConnectionReset.into()),
        Then::Close => client.shutdown().await?,
        Then::Hang => {}
    }
    tokio::io::copy(client, &mut tokio::io::sink()).await?;
    Err(io::Error::other("the client has closed the connection"))
}
