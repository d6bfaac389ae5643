//! Accept loop for the admin Unix socket, limited by the file descriptor budget. While no
//! descriptor is available, clients wait in the socket's backlog.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use convoy_base::descriptors::{self, Consumer, Lease};
use futures_util::{Stream, stream};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{UnixListener, UnixStream};
use tonic::transport::server::{Connected, UdsConnectInfo};

/// A connection with its file descriptor lease.
pub(crate) struct Client {
    stream: UnixStream,
    _lease: Lease,
}

/// Returns the stream of connections accepted on `listener`.
pub(crate) fn accept(listener: UnixListener) -> impl Stream<Item = io::Result<Client>> {
    stream::unfold(listener, |listener| async {
        let lease = descriptors::lease(Consumer::Admin).await;
        let accepted = listener.accept().await;
        Some((accepted.map(|(stream, _)| Client { stream, _lease: lease }), listener))
    })
}

impl Connected for Client {
    type ConnectInfo = UdsConnectInfo;

    fn connect_info(&self) -> UdsConnectInfo {
        self.stream.connect_info()
    }
}

impl AsyncRead for Client {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Client {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
