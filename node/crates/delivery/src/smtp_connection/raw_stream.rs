//! The byte stream underneath a connection, which tells a failure on our side from one of the
//! server.
//!
//! A firewall on our side resets a connection exactly as a server does. If our node then cannot
//! connect to the server while another node can, the stream reports an interruption on our side, so
//! that the message does not wait for a retry interval.

use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use convoy_base::id::NodeId;
use convoy_state::dependencies::{Dependencies, Trouble};
use futures_util::future::{BoxFuture, MaybeDone, maybe_done};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use crate::route::connection::describe_io_error;
use crate::route::egress::{self, Io, TunnelBroken};

pub(crate) enum RawStream {
    Direct(TcpStream),
    Interruptible(Box<Interruptible>),
}

/// A stream that can fail on our side: a tunnel through the node that has the source address, or a
/// connection whose local address is watched.
pub(crate) struct Interruptible {
    stream: Box<dyn Io>,
    /// Set when our side has failed, as opposed to the server.
    cut: Arc<AtomicBool>,
    dependencies: Option<Arc<dyn Dependencies>>,
    /// Describes the connection.
    trouble: Trouble,
    reset: Option<Reset>,
}

/// The error that has ended the connection, and the comparison of the nodes that it has started.
struct Reset {
    kind: ErrorKind,
    text: String,
    witness: MaybeDone<BoxFuture<'static, Option<NodeId>>>,
}

impl Reset {
    fn poll_error(&mut self, cx: &mut Context<'_>) -> Poll<io::Error> {
        ready!(Pin::new(&mut self.witness).poll(cx));
        let text = &self.text;
        Poll::Ready(match self.witness {
            MaybeDone::Done(Some(node)) => {
                TunnelBroken(format!("{text} on our side: {node} still reaches the server")).into()
            }
            _ => io::Error::new(self.kind, text.clone()),
        })
    }
}

/// Whether the network may have caused an error. A server that closes in order causes none.
fn is_reset(error: &io::Error) -> bool {
    use ErrorKind::*;
    matches!(
        error.kind(),
        ConnectionReset | ConnectionAborted | HostUnreachable | NetworkUnreachable | NetworkDown
    )
}

impl RawStream {
    /// With `dependencies`, the stream compares the nodes if it is reset.
    pub(crate) fn interruptible(
        stream: Box<dyn Io>,
        dependencies: Option<Arc<dyn Dependencies>>,
        trouble: Trouble,
    ) -> Self {
        let it = Interruptible { stream, cut: Arc::default(), dependencies, trouble, reset: None };
        Self::Interruptible(Box::new(it))
    }

    /// For an interruptible stream, the flag that says whether our side has failed.
    pub(super) fn cut(&self) -> Option<Arc<AtomicBool>> {
        let Self::Interruptible(it) = self else { return None };
        Some(Arc::clone(&it.cut))
    }

    fn io(&mut self) -> Pin<&mut dyn Io> {
        match self {
            Self::Direct(stream) => Pin::new(stream),
            Self::Interruptible(it) => Pin::new(&mut *it.stream),
        }
    }

    /// Passes on the result of a read or write, unless the connection has been reset.
    fn judge<T>(
        &mut self,
        cx: &mut Context<'_>,
        result: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        let Self::Interruptible(it) = self else { return result };
        if let (None, Some(nodes), Poll::Ready(Err(error))) = (&it.reset, &it.dependencies, &result)
            && is_reset(error)
        {
            let (kind, text) = (error.kind(), describe_io_error(error));
            let error = Some(text.clone());
            let trouble = Trouble { was_connected: true, error, ..it.trouble.clone() };
            it.reset = Some(Reset { kind, text, witness: maybe_done(nodes.compare(trouble)) });
        }
        let result = it.reset.as_mut().map_or(result, |reset| reset.poll_error(cx).map(Err));
        self.note_interruption(result)
    }

    /// Passes a result through, setting the flag if it is a failure on our side.
    fn note_interruption<T>(&self, result: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if let (Self::Interruptible(it), Poll::Ready(Err(error))) = (self, &result)
            && egress::is_interruption(error)
        {
            it.cut.store(true, Ordering::Relaxed);
        }
        result
    }
}

impl AsyncRead for RawStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = self.io().poll_read(cx, buffer);
        // A reply that arrived before a write met the reset still counts.
        if buffer.filled().len() > before { read } else { self.judge(cx, read) }
    }
}

impl AsyncWrite for RawStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = self.io().poll_write(cx, bytes);
        self.judge(cx, written)
    }

    /// rustls keeps each TLS record in its own buffer. Without vectored writes, each record would
    /// need a separate write.
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = self.io().poll_write_vectored(cx, slices);
        self.judge(cx, written)
    }

    fn is_write_vectored(&self) -> bool {
        match self {
            Self::Direct(stream) => stream.is_write_vectored(),
            Self::Interruptible(it) => it.stream.is_write_vectored(),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = self.io().poll_flush(cx);
        self.note_interruption(flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let closed = self.io().poll_shutdown(cx);
        self.note_interruption(closed)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_vectored_write_sends_all_buffers_at_once() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let records = [&b"one"[..], b"two", b"three"].map(IoSlice::new);
        assert_eq!(RawStream::Direct(stream).write_vectored(&records).await.unwrap(), 11);
    }
}
