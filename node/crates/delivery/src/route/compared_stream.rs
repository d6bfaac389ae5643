//! A connection that finds out whose fault a reset is before it reports one.
//!
//! A firewall on our side resets a connection exactly as a server does. If our node then cannot
//! connect to the server while another node can, the stream reports an interruption on our side, so
//! that the message does not wait for a retry interval.

use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use convoy_base::id::NodeId;
use convoy_state::dependencies::{Dependencies, Trouble};
use futures_util::future::{BoxFuture, MaybeDone, maybe_done};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::connection::describe_io_error;
use super::egress::{Io, TunnelBroken};

pub(crate) struct ComparedStream {
    stream: Box<dyn Io>,
    dependencies: Arc<dyn Dependencies>,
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

impl ComparedStream {
    pub(crate) fn new(
        stream: Box<dyn Io>,
        dependencies: Arc<dyn Dependencies>,
        trouble: Trouble,
    ) -> Self {
        Self { stream, dependencies, trouble, reset: None }
    }

    /// Passes on the result of an operation, unless the connection has been reset.
    fn judge<T>(
        &mut self,
        cx: &mut Context<'_>,
        result: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if let (None, Poll::Ready(Err(error))) = (&self.reset, &result)
            && is_reset(error)
        {
            let (kind, text) = (error.kind(), describe_io_error(error));
            let error = Some(text.clone());
            let trouble = Trouble { was_connected: true, error, ..self.trouble.clone() };
            let witness = maybe_done(self.dependencies.compare(trouble));
            self.reset = Some(Reset { kind, text, witness });
        }
        self.reset.as_mut().map_or(result, |reset| reset.poll_error(cx).map(Err))
    }
}

impl AsyncRead for ComparedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(cx, buffer);
        // A reply that arrived before a write met the reset still counts.
        if buffer.filled().len() > before { read } else { self.judge(cx, read) }
    }
}

impl AsyncWrite for ComparedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.judge(cx, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, slices);
        self.judge(cx, written)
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
