//! Idle timeout: a stream wrapper that records the time of the last read or write.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A stream that records its last activity.
pub(super) struct ActivityStream<S> {
    stream: S,
    last: Arc<Mutex<Instant>>,
}

/// A handle for observing the stream's activity from outside.
pub(super) struct Progress(Arc<Mutex<Instant>>);

impl<S> ActivityStream<S> {
    pub(super) fn new(stream: S) -> (Self, Progress) {
        let last = Arc::new(Mutex::new(monotonic()));
        (Self { stream, last: Arc::clone(&last) }, Progress(last))
    }

    fn note<T>(&self, result: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if result.is_ready() {
            *self.last.lock() = monotonic();
        }
        result
    }
}

impl Progress {
    /// Resolves when the stream has been idle for `idle_timeout`.
    pub(super) async fn idle_for(&self, idle_timeout: Duration) {
        loop {
            let end = *self.0.lock() + idle_timeout;
            if end <= monotonic() {
                return;
            }
            tokio::time::sleep_until(end.into()).await;
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ActivityStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let result = Pin::new(&mut self.stream).poll_read(context, buffer);
        self.note(result)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ActivityStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.note(result)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        // A flush with nothing to write is always ready, so it does not count as activity.
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
