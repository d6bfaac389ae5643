//! An outbound connection (direct or tunnelled, plaintext or TLS) and the I/O loop that drives the
//! SMTP client state machine over it.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use convoy_base::clock::lazy_timer::LazyTimer;
use convoy_base::clock::monotonic;
use convoy_smtp::client::{Client, Event, Phase, RcptResult, RemoteReply};
use convoy_tls::connector::WatchedStream;
use tokio::io::ReadBuf;
use tokio_rustls::client::TlsStream;

use super::raw_stream::RawStream;
use super::write_buffer::{SLICES_MAX, TLS_BUFFER_BYTES, WriteBuffer};
use crate::backoff::reply_matcher::ReplyMatcher;
use crate::observe::trace::Transcript;
use crate::outcome::queue_failure::QueueFailure;
use crate::route::connection::{describe_io_error, tls_error};
use crate::route::egress::Io;
use crate::shaping::meter::Meter;

const READ_BYTES: usize = 4096;

/// A plaintext or TLS connection.
pub(crate) enum Stream {
    Plain(RawStream),
    Tls(Box<TlsStream<WatchedStream<RawStream>>>),
    /// The stream has been closed, or moved out for a TLS handshake.
    None,
}

impl Stream {
    fn io(&mut self) -> Option<Pin<&mut dyn Io>> {
        match self {
            Self::Plain(stream) => Some(Pin::new(stream)),
            Self::Tls(stream) => Some(Pin::new(&mut **stream)),
            Self::None => None,
        }
    }
}

/// What happened on the connection.
enum Progress {
    Read(usize),
    /// All pending output has been written and flushed.
    Sent,
    Closed(String),
    /// The SMTP client's deadline has passed.
    TimedOut,
}

/// Drives a [`Client`] over a [`Stream`].
pub(crate) struct Driver {
    pub(crate) client: Client,
    pub(crate) stream: Stream,
    pub(crate) transcript: Arc<Transcript>,
    /// Bytes received and sent, for the log.
    pub(crate) bytes_in: u64,
    pub(crate) bytes_out: u64,
    unsent: WriteBuffer,
    unflushed: bool,
    /// The error of a failed write. Reading continues, since the server's reply may explain the
    /// failure.
    cannot_write: Option<String>,
    /// Whether a TLS alert or another error of TLS has ended the connection.
    pub(crate) has_tls_error: bool,
    /// For an interruptible stream, whether our side has failed.
    cut: Option<Arc<AtomicBool>>,
    /// Matches the server's replies against the queue's patterns.
    pub(crate) matcher: Option<ReplyMatcher>,
    /// The replies from the first negative one on. The session reads those, because it knows the
    /// message that they may echo. Once it is open, only a connection with a matcher keeps any.
    unread: VecDeque<(Phase, RemoteReply)>,
    /// Whether all replies are kept from the matcher.
    is_withholding: bool,
    alarm: LazyTimer,
    input: Box<[u8; READ_BYTES]>,
}

impl Driver {
    pub(crate) fn new(client: Client, wire: RawStream, transcript: Arc<Transcript>) -> Self {
        Self {
            client,
            transcript,
            bytes_in: 0,
            bytes_out: 0,
            unsent: WriteBuffer::default(),
            unflushed: false,
            cannot_write: None,
            has_tls_error: false,
            cut: wire.cut(),
            stream: Stream::Plain(wire),
            matcher: None,
            unread: VecDeque::new(),
            is_withholding: false,
            alarm: LazyTimer::default(),
            input: Box::new([0; READ_BYTES]),
        }
    }

    /// Whether our side has failed: the tunnel, the source address or our node's network.
    pub(crate) fn is_interrupted(&self) -> bool {
        self.cut.as_ref().is_some_and(|cut| cut.load(Ordering::Relaxed))
    }

    /// Tells the SMTP client that the handshake of STARTTLS or of implicit TLS is complete.
    pub(crate) fn tls_started(&mut self, is_implicit: bool) {
        if let Stream::Tls(stream) = &mut self.stream {
            stream.get_mut().1.set_buffer_limit(Some(TLS_BUFFER_BYTES));
        }
        if is_implicit {
            self.client.implicit_tls_started(monotonic());
        } else {
            self.client.tls_started(monotonic());
        }
    }

    /// Waits for the next event. This method is cancel safe.
    pub(crate) async fn event(&mut self) -> Event {
        let mut now = monotonic();
        loop {
            self.unsent.gather(&mut self.client, now);
            self.write_transcript();
            self.match_replies();
            if let Some(event) = self.client.poll() {
                if matches!(event, Event::Failed(_)) {
                    self.close_meter();
                }
                return event;
            }
            let progress = poll_fn(|cx| self.poll_progress(cx)).await;
            now = monotonic();
            match progress {
                Progress::Read(count) => {
                    self.bytes_in += count as u64;
                    self.client.receive(now, &self.input[..count]);
                }
                Progress::Sent => self.client.transmitted(now),
                Progress::Closed(cause) => self.client.connection_closed(&cause),
                Progress::TimedOut => self.client.expire(now),
            }
        }
    }

    /// Sends QUIT and waits briefly for the reply. If a transaction is in progress, drops the
    /// connection instead.
    pub(crate) async fn quit(&mut self) {
        self.close_meter();
        if !self.client.may_quit() {
            self.stream = Stream::None;
            return;
        }
        self.client.quit(monotonic());
        while !matches!(self.event().await, Event::Closed | Event::Failed(_)) {}
    }

    /// Gives up the transaction and the connection, and returns the recipients' results so far.
    pub(crate) fn break_off(&mut self) -> Vec<RcptResult> {
        self.client.connection_closed("");
        let done = |event| if let Event::Done(results) = event { Some(results) } else { None };
        std::iter::from_fn(|| self.client.poll()).find_map(done).unwrap_or_default()
    }

    /// Writes new commands and replies to the transcript.
    pub(crate) fn write_transcript(&mut self) {
        while let Some(line) = self.client.take_line() {
            self.transcript.line(&line);
        }
    }

    /// Passes new replies to the reply matcher, up to the first negative one.
    fn match_replies(&mut self) {
        while let Some(reply) = self.client.take_reply() {
            if reply.0 != Phase::Quit {
                self.unread.push_back(reply);
            }
        }
        while !self.is_withholding
            && let Some((phase, answer)) = self.unread.pop_front_if(|(_, it)| !is_negative(it))
        {
            self.pass_positive(phase, &answer);
        }
    }

    fn pass_positive(&mut self, phase: Phase, answer: &RemoteReply) {
        if let Some(matcher) = &mut self.matcher {
            matcher.on_positive(phase, answer);
        }
    }

    /// Takes the next negative reply, unless replies are withheld.
    pub(crate) fn take_refusal(&mut self) -> Option<(Phase, RemoteReply)> {
        self.match_replies();
        self.unread.pop_front_if(|_| !self.is_withholding)
    }

    /// Takes the negative replies of the transaction that has ended, and leaves those of a
    /// pipelined one. Call this only if the transaction has had one, or has failed.
    pub(crate) fn take_refusals_of_transaction(&mut self) -> Vec<(Phase, RemoteReply)> {
        let mut refusals = Vec::new();
        while let Some((phase, answer)) = self.unread.pop_front_if(|_| !self.is_withholding) {
            match is_negative(&answer) {
                true => refusals.push((phase, answer)),
                false => self.pass_positive(phase, &answer),
            }
            if phase == Phase::End {
                break;
            }
        }
        refusals
    }

    /// Whether a negative reply has yet to be matched, and so may still end the session.
    pub(crate) fn has_unread_refusal(&self) -> bool {
        self.unread.iter().any(|(_, answer)| is_negative(answer))
    }

    /// Keeps replies from the reply matcher until [`Self::release_replies`].
    pub(crate) fn withhold_replies(&mut self) {
        self.unread.clear();
        self.is_withholding = true;
    }

    pub(crate) const fn withholds_replies(&self) -> bool {
        self.is_withholding
    }

    /// Lets the withheld replies, and all later ones, reach the reply matcher.
    pub(crate) fn release_replies(&mut self) {
        self.is_withholding = false;
        self.match_replies();
    }

    /// The meter of a shaped connection.
    pub(crate) fn meter(&self) -> Option<&Meter> {
        self.matcher.as_ref()?.meter.as_ref()
    }

    fn close_meter(&mut self) {
        if let Some(meter) = self.matcher.as_mut().and_then(|matcher| matcher.meter.as_mut()) {
            meter.on_close();
        }
    }

    /// The failure of the host or queue that a reply pattern has asked for, if any.
    pub(crate) fn matched_action(&self) -> Option<&QueueFailure> {
        self.matcher.as_ref()?.action.as_ref()
    }

    fn poll_progress(&mut self, cx: &mut Context<'_>) -> Poll<Progress> {
        match self.poll_exchange(cx) {
            Poll::Pending => {
                let deadline = self.client.deadline();
                self.alarm.poll_until(cx, deadline).map(|()| Progress::TimedOut)
            }
            ready @ Poll::Ready(_) => ready,
        }
    }

    /// Reads and writes concurrently, because a server may reject a message while it is still being
    /// sent.
    fn poll_exchange(&mut self, cx: &mut Context<'_>) -> Poll<Progress> {
        let mut buffer = ReadBuf::new(self.input.as_mut_slice());
        match self.stream.io().map_or(Poll::Ready(Ok(())), |it| it.poll_read(cx, &mut buffer)) {
            Poll::Ready(Ok(())) if buffer.filled().is_empty() => {
                let cause = self.cannot_write.take().unwrap_or_default();
                return Poll::Ready(Progress::Closed(cause));
            }
            Poll::Ready(Ok(())) => return Poll::Ready(Progress::Read(buffer.filled().len())),
            // Treat a TLS stream that ends without `close_notify` as a normal close.
            Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => {
                return Poll::Ready(Progress::Closed(String::new()));
            }
            Poll::Ready(Err(error)) => {
                self.has_tls_error = tls_error(&error).is_some();
                return Poll::Ready(Progress::Closed(describe_io_error(&error)));
            }
            Poll::Pending => {}
        }
        if self.cannot_write.is_some() {
            return Poll::Pending;
        }
        match ready!(self.poll_send(cx)) {
            Ok(true) => Poll::Ready(Progress::Sent),
            Ok(false) => Poll::Pending,
            Err(error) => {
                self.cannot_write = Some(describe_io_error(&error));
                cx.waker().wake_by_ref();
                Poll::Pending
            }
        }
    }

    /// Writes and flushes pending output. Returns true if there was any.
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<bool>> {
        let mut stream = self.stream.io().ok_or(io::ErrorKind::NotConnected)?;
        while !self.unsent.is_empty() {
            let count = ready!(match self.unsent.contiguous() {
                Some(bytes) => stream.as_mut().poll_write(cx, bytes),
                None => {
                    let mut slices = [IoSlice::new(&[]); SLICES_MAX];
                    let used = self.unsent.fill(&mut slices);
                    stream.as_mut().poll_write_vectored(cx, &slices[..used])
                }
            })?;
            self.unsent.advance(count);
            self.bytes_out += count as u64;
            self.unflushed = true;
        }
        if !self.unflushed {
            return Poll::Ready(Ok(false));
        }
        ready!(stream.poll_flush(cx))?;
        self.unflushed = false;
        Poll::Ready(Ok(true))
    }
}

const fn is_negative(answer: &RemoteReply) -> bool {
    answer.is_transient() || answer.is_permanent()
}
