//! The benchmark's SMTP sink. It accepts mail over TLS at full speed and stores nothing but
//! counters. It checks the last line of a random message, and the whole body of a campaign message.

use std::io::{Error, Result};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use memchr::memmem::{self, Finder};
use rand::RngExt as _;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_rustls::TlsAcceptor;

use super::campaign::Campaign;
use super::counters::RecipientCounters;
use super::message::{MAX_LAST_LINE, addressees, recipient};
use super::wire::{Wire, for_tls};
use crate::programs::free_port;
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
    stop: watch::Sender<()>,
}

struct ServerState {
    tally: Arc<RecipientCounters>,
    tls: TlsAcceptor,
    behaviour: Behaviour,
    closed: AtomicBool,
    open: AtomicU32,
    connections: AtomicU32,
    noise: AtomicU32,
    campaign: Option<Arc<Campaign>>,
    dot: Finder<'static>,
}

/// The start of the addresses whose mail is accepted without being checked or timed.
pub(super) const NOISE: &str = "noise";
/// The recipient number of those addresses.
const NOISE_NUMBER: u32 = u32::MAX - 1;
/// The most addresses that [`Target::add_hops`] opens.
const MAX_HOPS: u32 = 10_000;
/// The open files that those addresses and the connections to them need.
const OPEN_FILES: u64 = 16_384;

impl Target {
    /// Starts a server on free ports of `host`. With a campaign, it expects only that mail.
    ///
    /// # Errors
    ///
    /// Fails if no port can be bound.
    pub async fn start(
        host: IpAddr,
        tally: &Arc<RecipientCounters>,
        tls: Arc<rustls::ServerConfig>,
        behaviour: Behaviour,
        campaign: Option<Arc<Campaign>>,
    ) -> Result<Self> {
        let state = Arc::new(ServerState {
            tally: Arc::clone(tally),
            tls: tls.into(),
            behaviour,
            closed: AtomicBool::new(false),
            open: AtomicU32::new(0),
            connections: AtomicU32::new(0),
            noise: AtomicU32::new(0),
            campaign,
            dot: Finder::new(b"\r\n.\r\n"),
        });
        let (Rlimit { current, maximum }, files) = (getrlimit(Resource::Nofile), Resource::Nofile);
        let wanted = OPEN_FILES.min(maximum.unwrap_or(u64::MAX));
        setrlimit(files, Rlimit { current: current.map(|now| now.max(wanted)), maximum })?;
        let (stop, any_port) = (watch::Sender::new(()), SocketAddr::new(host, 0));
        let address = open(any_port, false, &state, &stop)?;
        let encrypted = open(any_port, true, &state, &stop)?;
        Ok(Self { address, encrypted, state, stop })
    }

    /// Listens on `count` more addresses in 127.1.0.0/16, to act as that many different hosts, and
    /// returns them.
    ///
    /// # Errors
    ///
    /// Fails if there are more than 10,000, or one cannot be bound.
    pub fn add_hops(&self, count: u32) -> anyhow::Result<Vec<SocketAddr>> {
        anyhow::ensure!(
            count <= MAX_HOPS,
            "at most {MAX_HOPS} domains can have their own next hop"
        );
        let port = free_port()?;
        let hop = |n: u32| {
            let ip = Ipv4Addr::new(127, 1, u8::try_from(n / 250)?, u8::try_from(n % 250 + 1)?);
            Ok(open((ip, port).into(), false, &self.state, &self.stop)?)
        };
        (0..count).map(hop).collect()
    }

    /// The number of connections that clients have opened so far.
    #[must_use]
    pub fn connections(&self) -> u32 {
        self.state.connections.load(Ordering::Relaxed)
    }

    /// The number of messages that have arrived for [`NOISE`] addresses.
    pub(super) fn noise(&self) -> u32 {
        self.state.noise.load(Ordering::Relaxed)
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

fn open(
    address: SocketAddr,
    implicit: bool,
    state: &Arc<ServerState>,
    stop: &watch::Sender<()>,
) -> Result<SocketAddr> {
    let socket = tokio::net::TcpSocket::new_v4()?;
    socket.bind(address)?;
    let address = socket.local_addr()?;
    tokio::spawn(listen(socket.listen(4096)?, implicit, Arc::clone(state), stop.subscribe()));
    Ok(address)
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
        state.connections.fetch_add(1, Ordering::Relaxed);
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
        let path = &line[b"RCPT TO:".len()..];
        let is_noise = path.strip_prefix(b"<").is_some_and(|to| to.starts_with(NOISE.as_bytes()));
        recipients.push(if is_noise { NOISE_NUMBER } else { recipient(path).unwrap_or(u32::MAX) });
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
    let addressees = match &state.campaign {
        Some(campaign) => Some(read_campaign(wire, state, campaign).await?),
        None => read_random(wire, state).await?,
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
        _ if recipients.iter().all(|number| *number == NOISE_NUMBER) => {
            state.noise.fetch_add(1, Ordering::Relaxed);
            Ok(b"250 2.0.0 taken\r\n")
        }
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

/// Reads a message with a random body, and returns the recipients that it is for.
async fn read_random<S: AsyncRead + AsyncWrite + Unpin>(
    wire: &mut Wire<S>,
    state: &ServerState,
) -> Result<Option<Range<u32>>> {
    loop {
        let text = wire.ahead();
        if let Some(at) = state.dot.find(text) {
            let addressees = addressees(&text[..at]);
            wire.take(at + state.dot.needle().len());
            return Ok(addressees);
        }
        wire.take(text.len().saturating_sub(MAX_LAST_LINE));
        wire.fill().await?;
    }
}

/// Reads a campaign message, compares it with what was sent, and returns the recipients that it is
/// for. The final dot is part of the comparison, so the data is not searched for it.
async fn read_campaign<S: AsyncRead + AsyncWrite + Unpin>(
    wire: &mut Wire<S>,
    state: &ServerState,
    campaign: &Campaign,
) -> Result<Range<u32>> {
    let refuse = |why: String| {
        state.tally.record_faulty(why);
        Error::other("the message is faulty")
    };
    let header = loop {
        match memmem::find(wire.ahead(), b"\r\n\r\n") {
            Some(at) => break at + 2,
            None => wire.fill().await?,
        }
    };
    let expected = campaign.expect(&wire.ahead()[..header]);
    let (to, data) = expected.map_err(|why| refuse(format!("{why:#}")))?;
    wire.take(header + 2);
    let mut rest = data.as_bytes();
    loop {
        let count = rest.len().min(wire.ahead().len());
        if wire.ahead()[..count] != rest[..count] {
            return Err(refuse(format!("the body of message {} has changed", to.start)));
        }
        wire.take(count);
        rest = &rest[count..];
        if rest.is_empty() {
            return Ok(to);
        }
        wire.fill().await?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::campaign::Form;
    use crate::certificates::TestCa;

    /// Gives the target a campaign message after an edit, and returns whether it was delivered.
    async fn is_delivered(edit: fn(String) -> String) -> anyhow::Result<bool> {
        let campaign = Arc::new(Campaign::new(Form::Plain, 100_000, 1, 1, false));
        let tally = Arc::new(RecipientCounters::new(1));
        let data = edit(campaign.data(tally.allocate(1).unwrap()));
        let tls = TestCa::new("ca")?.issue(&["localhost"])?.server_config(None)?;
        let host = Ipv4Addr::LOCALHOST.into();
        let target = Target::start(host, &tally, tls, Behaviour::default(), Some(campaign)).await?;
        let mut wire = Wire::new(tokio::io::join(data.as_bytes(), tokio::io::sink()));
        let reply = receive_data(&mut wire, &target.state, &ReceiverPolicy::default(), &[0]).await;
        assert_eq!(reply.is_ok(), tally.wait_delivered().await.is_ok());
        Ok(reply.is_ok())
    }

    #[tokio::test]
    async fn a_campaign_body_must_arrive_unchanged() -> anyhow::Result<()> {
        assert!(is_delivered(|text| format!("Received: by x\r\n{text}")).await?);
        assert!(!is_delivered(|text| text.replace("</html>", "</htmL>")).await?);
        assert!(!is_delivered(|text| text.replace("</html>\r\n", "")).await?);
        assert!(!is_delivered(|text| text.replace("</html>", "</html>\r\n")).await?);
        Ok(())
    }
}
