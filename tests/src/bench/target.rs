//! The benchmark's SMTP sink. It accepts mail over TLS at full speed, checks only the final dot and
//! the last line, and stores nothing but counters.

use std::io::{Error, Result};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use memchr::memmem::Finder;
use rand::RngExt as _;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_rustls::TlsAcceptor;

use super::counters::RecipientCounters;
use super::message::{MAX_LAST_LINE, addressees, recipient};
use super::wire::{Wire, for_tls};
use crate::receiver::ReceiverPolicy;

/// How the target treats its clients.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Behaviour {
    /// Its limits, delays and deferral rates.
    pub policy: ReceiverPolicy,
    /// The delay before the greeting.
    pub greeting_delay: Duration,
}

/// A running server; it stops when dropped.
pub struct Target {
    /// Its address for `STARTTLS`.
    pub address: SocketAddr,
    /// Its address for implicit TLS.
    pub encrypted: SocketAddr,
    state: Arc<ServerState>,
    _stop: watch::Sender<()>,
}

struct ServerState {
    tally: Arc<RecipientCounters>,
    tls: TlsAcceptor,
    behaviour: Behaviour,
    closed: AtomicBool,
    open: AtomicU32,
    dot: Finder<'static>,
}

impl Target {
    /// Starts a server on free ports of 127.0.0.1.
    ///
    /// # Errors
    ///
    /// Fails if no port can be bound.
    pub async fn start(
        tally: &Arc<RecipientCounters>,
        tls: Arc<rustls::ServerConfig>,
        behaviour: Behaviour,
    ) -> Result<Self> {
        let state = Arc::new(ServerState {
            tally: Arc::clone(tally),
            tls: tls.into(),
            behaviour,
            closed: AtomicBool::new(false),
            open: AtomicU32::new(0),
            dot: Finder::new(b"\r\n.\r\n"),
        });
        let (stop, stopped) = watch::channel(());
        let open = |implicit| -> Result<SocketAddr> {
            let socket = tokio::net::TcpSocket::new_v4()?;
            socket.bind(([127, 0, 0, 1], 0).into())?;
            let address = socket.local_addr()?;
            tokio::spawn(listen(
                socket.listen(4096)?,
                implicit,
                Arc::clone(&state),
                stopped.clone(),
            ));
            Ok(address)
        };
        Ok(Self { address: open(false)?, encrypted: open(true)?, state, _stop: stop })
    }

    /// Stops or resumes accepting mail. When closed, open connections end at their next command.
    pub fn set_closed(&self, closed: bool) {
        self.state.closed.store(closed, Ordering::Relaxed);
    }
}

impl ServerState {
    fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Relaxed)
    }
}

async fn listen(
    listener: TcpListener,
    implicit: bool,
    state: Arc<ServerState>,
    mut stopped: watch::Receiver<()>,
) {
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            // Nothing is ever sent on this channel, so this fires when the target is dropped.
            _ = stopped.changed() => return,
        };
        let Ok((stream, _)) = accepted else { continue };
        let state = Arc::clone(&state);
        tokio::spawn(async move {
            let others = state.open.fetch_add(1, Ordering::Relaxed);
            let full = others >= state.behaviour.policy.max_connections || state.is_closed();
            // Connection errors are ignored; the counters reveal any lost mail.
            let _ = connection(stream, &state, implicit, full).await;
            state.open.fetch_sub(1, Ordering::Relaxed);
        });
    }
}

async fn connection(
    stream: TcpStream,
    state: &ServerState,
    implicit: bool,
    full: bool,
) -> Result<()> {
    stream.set_nodelay(true)?;
    if implicit {
        let mut wire = Wire::new(state.tls.accept(for_tls(stream)).await?);
        return greet(&mut wire, state, full, true).await.map(drop);
    }
    let mut clear = Wire::new(stream);
    if let End::Closed = greet(&mut clear, state, full, false).await? {
        return Ok(());
    }
    let stream = state.tls.accept(for_tls(clear.into_inner()?)).await?;
    session(&mut Wire::new(stream), state, true).await?;
    Ok(())
}

/// Greets the client and runs the session, or replies 421 if the server is full.
async fn greet<S: AsyncRead + AsyncWrite + Unpin>(
    wire: &mut Wire<S>,
    state: &ServerState,
    full: bool,
    encrypted: bool,
) -> Result<End> {
    if full {
        return wire.write(b"421 4.3.2 too many connections\r\n").await.map(|()| End::Closed);
    }
    if state.behaviour.greeting_delay > Duration::ZERO {
        sleep(state.behaviour.greeting_delay).await;
    }
    wire.write(b"220 target.example ESMTP\r\n").await?;
    session(wire, state, encrypted).await
}

enum End {
    Closed,
    StartTls,
}

/// What the session does after replying to a command.
enum Next {
    Command,
    Data,
    StartTls,
    Close,
}

async fn session<S: AsyncRead + AsyncWrite + Unpin>(
    wire: &mut Wire<S>,
    state: &ServerState,
    encrypted: bool,
) -> Result<End> {
    let policy = &state.behaviour.policy;
    let mut replies = Vec::with_capacity(512);
    let mut recipients = Vec::new();
    loop {
        while wire.take_line() {
            if state.is_closed() {
                return wire.write(b"421 4.3.2 closing\r\n").await.map(|()| End::Closed);
            }
            let (reply, next) = command(wire.line(), encrypted, policy, &mut recipients);
            replies.extend_from_slice(reply);
            if let Next::Command = next {
                continue;
            }
            wire.write(&replies).await?;
            replies.clear();
            match next {
                Next::Command => {}
                Next::StartTls => return Ok(End::StartTls),
                Next::Close => return Ok(End::Closed),
                Next::Data => {
                    let reply = receive_data(wire, state, policy, &recipients).await?;
                    replies.extend_from_slice(reply);
                }
            }
        }
        // Send the replies to pipelined commands in one write.
        if !replies.is_empty() {
            wire.write(&replies).await?;
            replies.clear();
        }
        wire.fill().await?;
    }
}

fn command(
    line: &[u8],
    encrypted: bool,
    policy: &ReceiverPolicy,
    recipients: &mut Vec<u32>,
) -> (&'static [u8], Next) {
    let is =
        |verb: &[u8]| line.len() >= verb.len() && line[..verb.len()].eq_ignore_ascii_case(verb);
    if is(b"RCPT TO:") {
        if happens(policy.defer_recipients) {
            return (b"452 4.2.2 not now\r\n", Next::Command);
        }
        // An address that cannot be parsed is accepted here, and detected later, when the message
        // data arrives.
        recipients.push(recipient(&line[b"RCPT TO:".len()..]).unwrap_or(u32::MAX));
        return (b"250 2.1.5 ok\r\n", Next::Command);
    }
    if is(b"MAIL FROM:") {
        recipients.clear();
        let clear: &[u8] = b"530 5.7.0 STARTTLS first\r\n";
        return (if encrypted { b"250 2.1.0 ok\r\n" } else { clear }, Next::Command);
    }
    if is(b"DATA") {
        if recipients.is_empty() {
            return (b"503 5.5.1 no recipients\r\n", Next::Command);
        }
        return (b"354 go ahead\r\n", Next::Data);
    }
    if is(b"EHLO") {
        return (if encrypted { EHLO_TLS } else { EHLO_PLAINTEXT }, Next::Command);
    }
    if is(b"STARTTLS") && !encrypted {
        return (b"220 2.0.0 go ahead\r\n", Next::StartTls);
    }
    if is(b"QUIT") {
        return (b"221 2.0.0 bye\r\n", Next::Close);
    }
    if is(b"RSET") || is(b"NOOP") {
        recipients.clear();
        return (b"250 2.0.0 ok\r\n", Next::Command);
    }
    (b"502 5.5.1 unknown\r\n", Next::Command)
}

const EHLO_PLAINTEXT: &[u8] =
    b"250-target.example\r\n250-PIPELINING\r\n250-8BITMIME\r\n250-SIZE 100000000\r\n\
      250-ENHANCEDSTATUSCODES\r\n250 STARTTLS\r\n";
const EHLO_TLS: &[u8] =
    b"250-target.example\r\n250-PIPELINING\r\n250-8BITMIME\r\n250-SIZE 100000000\r\n\
      250 ENHANCEDSTATUSCODES\r\n";

fn happens(share: f64) -> bool {
    share > 0.0 && rand::rng().random_bool(share.min(1.0))
}

async fn receive_data<S: AsyncRead + AsyncWrite + Unpin>(
    wire: &mut Wire<S>,
    state: &ServerState,
    policy: &ReceiverPolicy,
    recipients: &[u32],
) -> Result<&'static [u8]> {
    let addressees = loop {
        let text = wire.ahead();
        if let Some(at) = state.dot.find(text) {
            let addressees = addressees(&text[..at]);
            wire.take(at + state.dot.needle().len());
            break addressees;
        }
        wire.take(text.len().saturating_sub(MAX_LAST_LINE));
        wire.fill().await?;
    };
    let within = policy.delay.end().saturating_sub(*policy.delay.start());
    let delay = *policy.delay.start() + within.mul_f64(rand::rng().random());
    if delay > Duration::ZERO {
        sleep(delay).await;
    }
    if happens(policy.defer_messages) {
        return Ok(b"451 4.3.0 not now\r\n");
    }
    match addressees {
        Some(to) if recipients.iter().all(|number| to.contains(number)) => {
            state.tally.delivered(recipients, Instant::now());
            Ok(b"250 2.0.0 taken\r\n")
        }
        _ => {
            state.tally.record_corrupted();
            Err(Error::other("the message does not match its envelope recipients"))
        }
    }
}
