//! A connection from an address of this node. It fails as soon as that address disappears.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use convoy_outbound::egress::TunnelBroken;
use convoy_state::local_address::LocalAddress;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// Only reads report the loss, because a session also reads while it writes.
pub(crate) struct LocalStream {
    pub(crate) stream: TcpStream,
    pub(crate) address: LocalAddress,
}

impl AsyncRead for LocalStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { stream, address } = self.get_mut();
        // A reply that arrived before the loss still counts.
        if let Poll::Ready(read) = Pin::new(&mut *stream).poll_read(cx, buffer) {
            address.usage.busy().set(false);
            return Poll::Ready(read);
        }
        let reason = ready!(address.loss.poll(cx));
        // Otherwise the kernel would send the rest of the message if the address came back.
        let _gone = stream.set_zero_linger();
        Poll::Ready(Err(TunnelBroken(reason).into()))
    }
}

impl AsyncWrite for LocalStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.address.usage.busy().set(true);
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.address.usage.busy().set(true);
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
