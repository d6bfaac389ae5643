//! The SMTP servers of the model, and the log of what they see.
//!
//! A server gets its client's bytes one round trip late and replies at once. So a pipelined group of
//! commands costs one round trip, and so does each flight of a TLS handshake.

use std::collections::{HashMap, HashSet};
use std::io::Result;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, sleep};
use tokio_rustls::TlsAcceptor;

use super::model::{Kind, Model, RateWindow, Receiver};
use crate::bench::wire::Wire;
use crate::certificates::TestCa;
use crate::proxy::forward_after;

const OK: &str = "250 2.0.0 Ok";
const EXTENSIONS: &str =
    "250-mx.example\r\n250-PIPELINING\r\n250-SIZE 50000000\r\n250-8BITMIME\r\n";
const BUFFER_BYTES: usize = 64 << 10;

/// What the sender has done at one receiver.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Counts {
    pub(super) connections: u32,
    /// `MAIL` commands and refused greetings.
    pub(super) attempts: u32,
    /// The replies that enforce a limit on connections or messages.
    pub(super) throttled: u32,
}

/// What has become of a message.
#[derive(Clone, Debug, Default)]
pub(super) struct Fate {
    /// The time at which each copy has arrived.
    pub(super) arrivals: Vec<Instant>,
    pub(super) has_bounced: bool,
}

/// What all servers have seen and remember.
#[derive(Default)]
pub(super) struct Log {
    /// One for each message.
    pub(super) fates: Vec<Fate>,
    /// One for each receiver.
    pub(super) counts: Vec<Counts>,
    /// The open connections by receiver and client.
    open: HashMap<(usize, IpAddr), usize>,
    /// The clients that have ended a session with a receiver.
    known: HashSet<(usize, IpAddr)>,
    /// By receiver and client; without the client if the limit is for its whole network.
    windows: HashMap<(usize, Option<IpAddr>), RateWindow>,
    /// The time of the first attempt by message and client, which stand for a greylisting triplet.
    triplets: HashMap<(usize, IpAddr), f64>,
}

/// The servers. They run for as long as the runtime.
pub(super) struct Servers {
    pub(super) model: Model,
    log: Mutex<Log>,
    tls: TlsAcceptor,
    started: Instant,
}

impl Servers {
    /// Listens on port 25 of every address of the model.
    pub(super) async fn start(model: Model) -> anyhow::Result<Arc<Self>> {
        let tls = TestCa::new("ca")?.issue(&["mx.example"])?.server_config(None)?.into();
        let fates = vec![Fate::default(); model.mail.len()];
        let counts = vec![Counts::default(); model.receivers.len()];
        let log = Mutex::new(Log { fates, counts, ..Log::default() });
        let servers = Arc::new(Self { model, log, tls, started: Instant::now() });
        for (number, receiver) in servers.model.receivers.iter().enumerate() {
            for address in &receiver.addresses {
                let listener = TcpListener::bind((*address, 25)).await?;
                tokio::spawn(Arc::clone(&servers).listen(listener, number));
            }
        }
        Ok(servers)
    }

    pub(super) fn log(&self) -> MutexGuard<'_, Log> {
        self.log.lock().expect("the lock is not poisoned")
    }

    async fn listen(self: Arc<Self>, listener: TcpListener, number: usize) {
        loop {
            if let Ok((stream, peer)) = listener.accept().await {
                tokio::spawn(Arc::clone(&self).connection(stream, number, peer.ip()));
            }
        }
    }

    async fn connection(self: Arc<Self>, mut stream: TcpStream, number: usize, peer: IpAddr) {
        let round_trip = Duration::from_secs_f64(self.model.receivers[number].round_trip_s);
        // A socket that refuses the option is dead, and its session ends at once.
        let _ = stream.set_nodelay(true);
        let (input, output) = stream.split();
        let (delayed, pipe) = tokio::io::duplex(BUFFER_BYTES);
        let session = async {
            // The TCP handshake, and the way of its last packet and of the greeting.
            sleep(2 * round_trip).await;
            Session::open(&self, number, peer).run(tokio::io::join(delayed, output)).await
        };
        let forwarding = async {
            forward_after(input, pipe, round_trip).await;
            std::future::pending().await
        };
        tokio::select! {
            // A client may disconnect at any time.
            _ = session => {}
            () = forwarding => {}
        }
    }

    /// The position of the message whose recipient this line names.
    fn message_in(&self, line: &str) -> Option<usize> {
        let local_part = line.split_once('@')?.0.rsplit_once('m')?.1;
        local_part.parse().ok().filter(|number| *number < self.model.mail.len())
    }
}

async fn pause(seconds: f64) {
    if seconds > 0.0 {
        sleep(Duration::from_secs_f64(seconds)).await;
    }
}

struct Session<'a> {
    servers: &'a Servers,
    receiver: &'a Receiver,
    number: usize,
    peer: IpAddr,
    /// Whether the client already had as many connections as it may.
    is_excess: bool,
    is_new_client: bool,
    transactions: usize,
    /// The accepted recipients, from `MAIL` on. Those of DSNs are `None`.
    recipients: Option<Vec<Option<usize>>>,
}

impl Drop for Session<'_> {
    fn drop(&mut self) {
        let mut log = self.servers.log();
        *log.open.entry((self.number, self.peer)).or_default() -= 1;
        log.known.insert((self.number, self.peer));
    }
}

impl<'a> Session<'a> {
    fn open(servers: &'a Servers, number: usize, peer: IpAddr) -> Self {
        let (receiver, mut log) = (&servers.model.receivers[number], servers.log());
        log.counts[number].connections += 1;
        let open = log.open.entry((number, peer)).or_default();
        *open += 1;
        Self {
            servers,
            receiver,
            number,
            peer,
            is_excess: *open > receiver.max_connections,
            is_new_client: !log.known.contains(&(number, peer)),
            transactions: 0,
            recipients: None,
        }
    }

    async fn run(mut self, stream: impl AsyncRead + AsyncWrite + Unpin) -> Result<()> {
        let mut wire = Wire::new(stream);
        if self.is_excess && self.receiver.kind != Kind::ConnectionsAtMail {
            self.servers.log().counts[self.number].attempts += 1;
            return wire.write(format!("{}\r\n", self.throttle()).as_bytes()).await;
        }
        pause(self.receiver.greeting_s).await;
        wire.write(b"220 mx.example ESMTP\r\n").await?;
        if !self.converse(&mut wire, false).await? {
            return Ok(());
        }
        if self.receiver.kind == Kind::BrokenTls {
            return wire.fill().await;
        }
        let stream = self.servers.tls.accept(wire.into_inner()?).await?;
        self.converse(&mut Wire::new(stream), true).await.map(drop)
    }

    /// Answers commands. Returns whether the TLS handshake follows.
    async fn converse<S>(&mut self, wire: &mut Wire<S>, is_encrypted: bool) -> Result<bool>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let mut replies = String::new();
        loop {
            while !wire.take_line() {
                wire.write(std::mem::take(&mut replies).as_bytes()).await?;
                wire.fill().await?;
            }
            let line = String::from_utf8_lossy(wire.line()).to_ascii_lowercase();
            let has_recipients = self.recipients.as_ref().is_some_and(|all| !all.is_empty());
            let reply = match line.get(..4).unwrap_or_default() {
                "ehlo" if is_encrypted => format!("{EXTENSIONS}250 ENHANCEDSTATUSCODES"),
                "ehlo" => format!("{EXTENSIONS}250-STARTTLS\r\n250 ENHANCEDSTATUSCODES"),
                "star" if self.receiver.kind == Kind::BrokenTls => self.refusal(),
                "star" => "220 2.0.0 Ready".to_owned(),
                "mail" => self.mail(),
                "rcpt" => self.rcpt(&line).await,
                "data" if has_recipients => {
                    wire.write((std::mem::take(&mut replies) + "354 Go on\r\n").as_bytes()).await?;
                    self.data(wire).await?
                }
                "data" => "554 5.5.1 No valid recipients".to_owned(),
                "quit" => "221 2.0.0 Bye".to_owned(),
                _ => OK.to_owned(),
            };
            replies = replies + &reply + "\r\n";
            if let code @ ("220" | "221" | "421") = &reply[..3] {
                return wire.write(replies.as_bytes()).await.map(|()| code == "220");
            }
        }
    }

    fn now(&self) -> f64 {
        self.servers.started.elapsed().as_secs_f64()
    }

    fn refusal(&self) -> String {
        self.receiver.refusal.replace("{ip}", &self.peer.to_string())
    }

    fn throttle(&self) -> String {
        self.servers.log().counts[self.number].throttled += 1;
        self.refusal()
    }

    /// Counts a message against the rate limit, if the receiver is of this kind.
    fn exceeds_rate(&self, kind: Kind) -> bool {
        let key = (self.number, (kind == Kind::FixedRate).then_some(self.peer));
        let mut log = self.servers.log();
        self.receiver.kind == kind
            && log.windows.entry(key).or_default().admit(self.receiver, self.now()).is_err()
    }

    fn mail(&mut self) -> String {
        let open = {
            let mut log = self.servers.log();
            log.counts[self.number].attempts += 1;
            log.open[&(self.number, self.peer)]
        };
        self.is_excess &= open > self.receiver.max_connections;
        self.transactions += 1;
        let is_refused = self.is_excess
            || self.transactions > self.receiver.max_per_connection
            || self.exceeds_rate(Kind::FixedRate);
        self.recipients = (!is_refused).then(Vec::new);
        if is_refused { self.throttle() } else { OK.to_owned() }
    }

    async fn rcpt(&mut self, line: &str) -> String {
        if self.recipients.is_none() {
            return "503 5.5.1 MAIL first".to_owned();
        }
        pause(self.receiver.rcpt_s).await;
        if self.receiver.kind == Kind::Postscreen && self.is_new_client {
            return self.refusal();
        }
        let message = self.servers.message_in(line);
        if let Some(number) = message {
            let mail = &self.servers.model.mail[number];
            if !mail.is_deliverable || mail.receiver != self.number {
                return "550 5.1.1 User unknown".to_owned();
            }
            let now = self.now();
            let first = *self.servers.log().triplets.entry((number, self.peer)).or_insert(now);
            if now - first < self.receiver.greylisting_s {
                return self.refusal();
            }
        }
        self.recipients.get_or_insert_default().push(message);
        OK.to_owned()
    }

    /// Reads a message, and returns the reply to it.
    async fn data<S>(&mut self, wire: &mut Wire<S>) -> Result<String>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let mut bounced = Vec::new();
        loop {
            while !wire.take_line() {
                wire.fill().await?;
            }
            match wire.line() {
                b"." => break,
                line if line.starts_with(b"Final-Recipient:") => {
                    bounced.extend(self.servers.message_in(&String::from_utf8_lossy(line)));
                }
                _ => {}
            }
        }
        pause(self.receiver.dot_s).await;
        let recipients = self.recipients.take().unwrap_or_default();
        if self.exceeds_rate(Kind::SlidingRate) {
            return Ok(self.throttle());
        }
        let mut log = self.servers.log();
        for number in recipients.into_iter().flatten() {
            log.fates[number].arrivals.push(Instant::now());
        }
        for number in bounced {
            log.fates[number].has_bounced = true;
        }
        Ok(OK.to_owned())
    }
}
