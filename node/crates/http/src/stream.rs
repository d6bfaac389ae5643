//! The byte stream of a connection, with or without TLS, and the time of its last read or write.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::serial::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

/// An established connection on which no request has been sent.
#[derive(Debug)]
pub(crate) enum Stream {
    Plain(TcpStream),
    Tls(Box<TlsStream<TcpStream>>),
}

trait Io: AsyncRead + AsyncWrite + Unpin {}

impl<T: AsyncRead + AsyncWrite + Unpin> Io for T {}

impl Stream {
    fn io(&mut self) -> Pin<&mut dyn Io> {
        match self {
            Self::Plain(stream) => Pin::new(stream),
            Self::Tls(stream) => Pin::new(&mut **stream),
        }
    }

    /// Turns delayed ACKs off until the next write. A server that writes the head and the body of a
    /// response separately, with Nagle's algorithm, would otherwise stall for 40 ms in every
    /// response on a reused connection.
    fn acknowledge_now(&self) {
        #[cfg(target_os = "linux")]
        let _ = match self {
            Self::Plain(stream) => stream.set_quickack(true),
            Self::Tls(stream) => stream.get_ref().0.set_quickack(true),
        };
    }
}

/// A stream that records its last activity.
pub(crate) struct ActivityStream {
    stream: Stream,
    progress: Progress,
    half_close: HalfClose,
}

/// A handle for closing the stream's sending side from outside.
#[derive(Clone, Default)]
pub(crate) struct HalfClose(Arc<AtomicBool>);

impl HalfClose {
    /// Closes the sending side before the next read.
    pub(crate) fn request(&self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// A handle for observing the stream's activity from outside.
#[derive(Clone)]
pub(crate) struct Progress(Arc<Mutex<Instant>>);

impl ActivityStream {
    pub(crate) fn new(stream: Stream) -> (Self, Progress, HalfClose) {
        let progress = Progress(Arc::new(Mutex::new(monotonic())));
        let half_close = HalfClose::default();
        let stream = Self { stream, progress: progress.clone(), half_close: half_close.clone() };
        (stream, progress, half_close)
    }

    fn note<T>(&self, result: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if result.is_ready() {
            self.progress.note();
        }
        result
    }
}

impl Progress {
    fn note(&self) {
        *self.0.lock() = monotonic();
    }

    /// Resolves when the stream has been idle for `idle_timeout`, counted from now at the earliest.
    pub(crate) async fn idle_for(&self, idle_timeout: Duration) {
        self.note();
        loop {
            let end = *self.0.lock() + idle_timeout;
            if end <= monotonic() {
                return;
            }
            tokio::time::sleep_until(end.into()).await;
        }
    }
}

impl AsyncRead for ActivityStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.half_close.0.load(Ordering::Relaxed) {
            // The read reports a broken connection.
            let _ = ready!(self.stream.io().poll_shutdown(context));
            self.half_close.0.store(false, Ordering::Relaxed);
        }
        let result = self.stream.io().poll_read(context, buffer);
        if result.is_pending() {
            self.stream.acknowledge_now();
        }
        self.note(result)
    }
}

impl AsyncWrite for ActivityStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let result = self.stream.io().poll_write(context, bytes);
        self.note(result)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        // A flush with nothing to write is always ready, so it does not count as activity.
        self.stream.io().poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream.io().poll_shutdown(context)
    }
}
