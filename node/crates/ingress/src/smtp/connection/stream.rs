//! What a conversation goes over: a socket, with TLS or without.

use std::io::ErrorKind;
use std::mem::MaybeUninit;

use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;

use super::Socket;

/// A stream to a client, and the socket below.
pub(super) trait Wire: AsyncRead + AsyncWrite + Unpin {
    /// The socket.
    fn socket(&self) -> &TcpStream;

    /// Has anything come that was not read, or the end? Asked of the system: the runtime hears of it only
    /// when this thread has nothing to do.
    fn has_news(&self) -> bool {
        let seen = SockRef::from(self.socket()).peek(&mut [MaybeUninit::uninit()]);
        !matches!(seen, Err(error) if error.kind() == ErrorKind::WouldBlock)
    }

    /// Acknowledges at once what has come. The system waits for 40 ms, in case there is an answer that the
    /// acknowledgement could go with. A client's system may keep the end of a text as long, if that was
    /// written by itself (Nagle's algorithm).
    fn acknowledge(&self) {
        // A socket that refuses this works, only more slowly.
        let _ = SockRef::from(self.socket()).set_tcp_quickack(true);
    }
}

impl Wire for TcpStream {
    fn socket(&self) -> &Self {
        self
    }
}

impl Wire for TlsStream<Socket> {
    fn socket(&self) -> &TcpStream {
        self.get_ref().0.get_ref()
    }
}
