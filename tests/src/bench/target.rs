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

use super::counters::Tally;
use super::message::{LAST_LINE, addressees, recipient};
use super::wire::{Wire, for_tls};
use crate::receiver::Manner;

/// How the target treats its clients.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Behaviour {
    /// Its limits, delays and deferral rates.
    pub manner: Manner,
    /// The delay before the greeting.
    pub greeting_delay: Duration,
}

/// A running server; it stops when dropped.
pub struct Target {
    /// Its address for `STARTTLS`.
    pub address: SocketAddr,
    /// Its address for implicit TLS.
    pub encrypted: SocketAddr,
    desk: Arc<Desk>,
    _stop: watch::Sender<()>,
}

struct Desk {
    tally: Arc<Tally>,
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
        tally: &Arc<Tally>,
        tls: Arc<rustls::ServerConfig>,
        behaviour: Behaviour,
    ) -> Result<Self> {
        let desk = Arc::new(Desk {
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
                Arc::clone(&desk),
                stopped.clone(),
            ));
            Ok(address)
        };
        Ok(Self { address: open(false)?, encrypted: open(true)?, desk, _stop: stop })
    }

    /// Stops or resumes accepting mail. When closed, open connections end at their next command.
    pub fn set_closed(&self, closed: bool) {
        self.desk.closed.store(closed, Ordering::Relaxed);
    }
}

impl Desk {
    fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Relaxed)
    }
}

async fn listen(
    listener: TcpListener,
    implicit: bool,
    desk: Arc<Desk>,
    mut stopped: watch::Receiver<()>,
) {
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            // Nothing is ever sent on this channel, so this fires when the target is dropped.
            _ = stopped.changed() => return,
        };
        let Ok((stream, _)) = accepted else { continue };
        let desk = Arc::clone(&desk);
        tokio::spawn(async move {
            let others = desk.open.fetch_add(1, Ordering::Relaxed);
            let full = others >= desk.behaviour.manner.most_connections || desk.is_closed();
            // Connection errors are ignored; the counters reveal any lost mail.
            let _ = connection(stream, &desk, implicit, full).await;
            desk.open.fetch_sub(1, Ordering::Relaxed);
        });
    }
}

async fn connection(stream: TcpStream, desk: &Desk, implicit: bool, full: bool) -> Result<()> {
    stream.set_nodelay(true)?;
    if implicit {
        let mut wire = Wire::new(desk.tls.accept(for_tls(stream)).await?);
        return greet(&mut wire, desk, full, true).await.map(drop);
    }
    let mut clear = Wire::new(stream);
    if let End::Closed = greet(&mut clear, desk, full, false).await? {
        return Ok(());
    }
    let stream = desk.tls.accept(for_tls(clear.into_inner()?)).await?;
    session(&mut Wire::new(stream), desk, true).await?;
    Ok(())
}

/// Greets the client and runs the session, or replies 421 if the server is full.
async fn greet<S: AsyncRead + AsyncWrite + Unpin>(
    wire: &mut Wire<S>,
    desk: &Desk,
    full: bool,
    encrypted: bool,
) -> Result<End> {
    if full {
        return wire.write(b"421 4.3.2 too many connections\r\n").await.map(|()| End::Closed);
    }
    if desk.behaviour.greeting_delay > Duration::ZERO {
        sleep(desk.behaviour.greeting_delay).await;
    }
    wire.write(b"220 target.example ESMTP\r\n").await?;
    session(wire, desk, encrypted).await
}

enum End {
    Closed,
    StartTls,
}

/// What the session does after replying to a command.
enum Next {
    Command,
    Text,
    StartTls,
    Close,
}

async fn session<S: AsyncRead + AsyncWrite + Unpin>(
    wire: &mut Wire<S>,
    desk: &Desk,
    encrypted: bool,
) -> Result<End> {
    let manner = &desk.behaviour.manner;
    let mut replies = Vec::with_capacity(512);
    let mut recipients = Vec::new();
    loop {
        while wire.take_line() {
            if desk.is_closed() {
                return wire.write(b"421 4.3.2 closing\r\n").await.map(|()| End::Closed);
            }
            let (reply, next) = command(wire.line(), encrypted, manner, &mut recipients);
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
                Next::Text => {
                    let reply = take_text(wire, desk, manner, &recipients).await?;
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
    manner: &Manner,
    recipients: &mut Vec<u32>,
) -> (&'static [u8], Next) {
    let is =
        |verb: &[u8]| line.len() >= verb.len() && line[..verb.len()].eq_ignore_ascii_case(verb);
    if is(b"RCPT TO:") {
        if happens(manner.defer_recipients) {
            return (b"452 4.2.2 not now\r\n", Next::Command);
        }
        // An unknown address is detected later, when the message data arrives.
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
        return (b"354 go ahead\r\n", Next::Text);
    }
    if is(b"EHLO") {
        return (if encrypted { EHLO_TLS } else { EHLO_CLEAR }, Next::Command);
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

const EHLO_CLEAR: &[u8] =
    b"250-target.example\r\n250-PIPELINING\r\n250-8BITMIME\r\n250-SIZE 100000000\r\n\
      250-ENHANCEDSTATUSCODES\r\n250 STARTTLS\r\n";
const EHLO_TLS: &[u8] =
    b"250-target.example\r\n250-PIPELINING\r\n250-8BITMIME\r\n250-SIZE 100000000\r\n\
      250 ENHANCEDSTATUSCODES\r\n";

fn happens(share: f64) -> bool {
    share > 0.0 && rand::rng().random_bool(share.min(1.0))
}

async fn take_text<S: AsyncRead + AsyncWrite + Unpin>(
    wire: &mut Wire<S>,
    desk: &Desk,
    manner: &Manner,
    recipients: &[u32],
) -> Result<&'static [u8]> {
    let addressees = loop {
        let text = wire.ahead();
        if let Some(at) = desk.dot.find(text) {
            let addressees = addressees(&text[..at]);
            wire.take(at + desk.dot.needle().len());
            break addressees;
        }
        wire.take(text.len().saturating_sub(LAST_LINE));
        wire.fill().await?;
    };
    let within = manner.delay.end().saturating_sub(*manner.delay.start());
    let delay = *manner.delay.start() + within.mul_f64(rand::rng().random());
    if delay > Duration::ZERO {
        sleep(delay).await;
    }
    if happens(manner.defer_messages) {
        return Ok(b"451 4.3.0 not now\r\n");
    }
    match addressees {
        Some(to) if recipients.iter().all(|number| to.contains(number)) => {
            desk.tally.delivered(recipients, Instant::now());
            Ok(b"250 2.0.0 taken\r\n")
        }
        _ => {
            desk.tally.spoiled();
            Err(Error::other("the message does not match its envelope recipients"))
        }
    }
}
