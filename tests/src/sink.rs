//! A scriptable SMTP sink that records the messages it receives.
//!
//! It is deliberately simple and shares no code with the node, so that it is an independent check
//! of the protocol.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, watch};
use tokio_rustls::TlsAcceptor;

use crate::middlebox::answer::{SERVER_HELLO, refuses, respond};
use crate::middlebox::fault::{Misbehaviour, Refusal, Stage};

/// How the server behaves.
#[derive(Clone)]
pub struct Behaviour {
    /// How the server handles STARTTLS.
    pub tls: Tls,
    /// Pairs of a substring and a reply: a recipient whose address contains the substring gets that
    /// reply instead of `250`.
    pub recipient_replies: Vec<(String, String)>,
    /// How many times to drop the connection after the final dot instead of replying.
    pub drop_after_dot: u32,
    /// How many times to hang after the final dot without replying.
    pub silent_after_dot: u32,
    /// The advertised extensions other than STARTTLS.
    pub extensions: Vec<String>,
    /// An observer that sees all events and decides the replies. With one, the server stores no
    /// messages itself.
    pub observer: Option<Arc<dyn Observer>>,
}

/// Observes a sink's events and can override its replies. The default methods accept everything.
pub trait Observer: Send + Sync {
    /// Called when a client connects. Returns a number for the connection.
    ///
    /// # Errors
    ///
    /// Returns the reply with which to reject the client.
    fn opened(&self, _peer: SocketAddr) -> Result<u32, String> {
        Ok(0)
    }

    /// Called for each command.
    fn command(&self, _connection: u32, _line: &str, _encrypted: bool) {}

    /// Called first for each `MAIL` and `RCPT`, with the number of recipients that the transaction
    /// has. Returns the reply if the command exceeds a limit of the connection or transaction.
    fn limit(&self, _connection: u32, _stage: Stage, _accepted: usize) -> Option<String> {
        None
    }

    /// Called before a negative reply is sent, with the number of recipients that it decides.
    /// Outside a transaction that number is 1.
    fn refused(&self, _connection: u32, _recipients: usize) {}

    /// Called for each `MAIL`. Returns the reply if it should not be `250`.
    fn sender(&self, _argument: &str) -> Option<String> {
        None
    }

    /// Called for each recipient. Returns the reply if it should not be `250`.
    fn recipient(&self, _argument: &str) -> Option<String> {
        None
    }

    /// Called at the final dot. Returns the delay before the reply, and the reply.
    fn arrived(&self, _connection: u32, _message: &Received) -> (Duration, String) {
        (Duration::ZERO, "250 2.0.0 taken".to_owned())
    }

    /// Waits for the delay before a reply.
    fn wait(&self, delay: Duration) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(tokio::time::sleep(delay))
    }

    /// Called after the reply to the final dot was written.
    fn replied(&self, _connection: u32) {}

    /// Called when the connection has ended.
    fn closed(&self, _connection: u32) {}

    /// What a middlebox does now to this client's session at this stage.
    fn misbehaviour(&self, _peer: SocketAddr, _stage: Stage) -> Option<Misbehaviour> {
        None
    }
}

/// How a sink handles STARTTLS.
#[derive(Clone)]
pub enum Tls {
    /// STARTTLS is not offered.
    NotOffered,
    /// STARTTLS is offered and works.
    Offered(Arc<rustls::ServerConfig>),
    /// STARTTLS is offered and refused with this reply.
    Refused(String),
    /// STARTTLS is offered, but the server answers the handshake with bytes that are not TLS.
    BrokenHandshake,
}

impl Behaviour {
    /// Accepts everything, with the usual extensions.
    #[must_use]
    pub fn new(tls: Tls) -> Self {
        Self {
            tls,
            recipient_replies: Vec::new(),
            drop_after_dot: 0,
            silent_after_dot: 0,
            observer: None,
            extensions: ["PIPELINING", "8BITMIME", "SIZE 50000000", "ENHANCEDSTATUSCODES", "DSN"]
                .map(str::to_owned)
                .to_vec(),
        }
    }

    /// Makes the server send `reply` for recipients whose address contains `part`.
    #[must_use]
    pub fn answering(mut self, part: &str, reply: &str) -> Self {
        self.recipient_replies.push((part.to_owned(), reply.to_owned()));
        self
    }
}

/// A received message.
#[derive(Clone, Debug)]
pub struct Received {
    /// `MAIL FROM` argument, parameters included.
    pub mail: String,
    /// Accepted `RCPT TO` arguments.
    pub recipients: Vec<String>,
    /// The message data with dot-stuffing removed and CRLF line endings.
    pub data: Vec<u8>,
    /// Whether it arrived over TLS.
    pub encrypted: bool,
    /// Whether the client presented a certificate.
    pub client_certificate: bool,
    /// Name given in EHLO.
    pub helo: String,
    /// Address of the client.
    pub peer: SocketAddr,
}

#[derive(Default)]
struct Log {
    messages: Mutex<Vec<Received>>,
    handshakes_done: Mutex<u32>,
    handshakes_failed: Mutex<u32>,
    drops_left: Mutex<u32>,
    silences_left: Mutex<u32>,
    changed: Notify,
}

/// A running server; it stops when dropped.
pub struct Sink {
    /// The address on which it listens.
    pub address: SocketAddr,
    log: Arc<Log>,
    stop: watch::Sender<()>,
}

impl Sink {
    /// Starts a server on a free port of 127.0.0.1.
    ///
    /// # Errors
    ///
    /// Fails if no port can be bound.
    pub async fn start(behaviour: Behaviour) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        Self::on(listener, behaviour)
    }

    /// Starts a server on this listener.
    ///
    /// # Errors
    ///
    /// Fails if the listener has no local address.
    pub fn on(listener: TcpListener, behaviour: Behaviour) -> Result<Self> {
        let address = listener.local_addr()?;
        let log = Arc::new(Log::default());
        *log.drops_left.lock().expect("the lock is not poisoned") = behaviour.drop_after_dot;
        let (stop, mut stopped) = watch::channel(());
        *log.silences_left.lock().expect("the lock is not poisoned") = behaviour.silent_after_dot;
        let shared = Arc::clone(&log);
        tokio::spawn(async move {
            loop {
                let (mut stream, peer) = tokio::select! {
                    accepted = listener.accept() => match accepted {
                        Ok(accepted) => accepted,
                        Err(_) => continue,
                    },
                    _ = stopped.changed() => return,
                };
                let (behaviour, log) = (behaviour.clone(), Arc::clone(&shared));
                tokio::spawn(async move {
                    // Other errors are ignored, because clients may disconnect at any time.
                    let error = serve(&mut stream, peer, behaviour, &log).await.err();
                    let kind = error.and_then(|it| Some(it.downcast_ref::<io::Error>()?.kind()));
                    if kind == Some(ErrorKind::ConnectionReset) {
                        let _ = stream.set_zero_linger();
                    }
                });
            }
        });
        Ok(Self { address, log, stop })
    }

    /// All messages so far.
    #[must_use]
    pub fn messages(&self) -> Vec<Received> {
        self.log.messages.lock().expect("the lock is not poisoned").clone()
    }

    /// How many TLS handshakes succeeded.
    #[must_use]
    pub fn handshakes_done(&self) -> u32 {
        *self.log.handshakes_done.lock().expect("the lock is not poisoned")
    }

    /// How many TLS handshakes failed.
    #[must_use]
    pub fn handshakes_failed(&self) -> u32 {
        *self.log.handshakes_failed.lock().expect("the lock is not poisoned")
    }

    /// Waits until `count` messages have arrived.
    pub async fn wait_for(&self, count: usize) -> Vec<Received> {
        loop {
            let changed = self.log.changed.notified();
            if self.log.messages.lock().expect("the lock is not poisoned").len() >= count {
                return self.messages();
            }
            changed.await;
        }
    }
}

impl Drop for Sink {
    fn drop(&mut self) {
        // Sending fails if the task has already ended, which is harmless.
        let _ = self.stop.send(());
    }
}

/// How a session on one stream ended.
enum End {
    Closed,
    StartTls,
}

async fn serve(
    stream: &mut TcpStream,
    peer: SocketAddr,
    behaviour: Behaviour,
    log: &Log,
) -> Result<()> {
    stream.set_nodelay(true)?;
    let mut stream = BufReader::new(stream);
    let watched =
        match behaviour.observer.as_deref().map(|observer| (observer, observer.opened(peer))) {
            None => None,
            Some((observer, Ok(connection))) => Some(Watched { observer, connection }),
            Some((_, Err(reply))) => {
                stream.write_all(format!("{reply}\r\n").as_bytes()).await?;
                return Ok(());
            }
        };
    let (behaviour, watched) = (&behaviour, watched.as_ref());
    let mut session = Session { behaviour, watched, log, peer, encrypted: false, cert: false };
    session.answer(&mut stream, Some(Stage::Greeting), b"220 sink.example ESMTP\r\n", 1).await?;
    if let End::Closed = session.run(&mut stream).await? {
        return Ok(());
    }
    if let Some(fault) = session.fault(Some(Stage::Handshake)) {
        let is_late = matches!(fault, Misbehaviour::Delay(_));
        let begun = if is_late { &[] } else { SERVER_HELLO };
        session.answer(&mut stream, Some(Stage::Handshake), begun, 0).await?;
    }
    match &behaviour.tls {
        Tls::Offered(config) => {
            let accepted = TlsAcceptor::from(Arc::clone(config)).accept(stream.into_inner()).await;
            let Ok(stream) = accepted else {
                *log.handshakes_failed.lock().expect("the lock is not poisoned") += 1;
                return Ok(());
            };
            *log.handshakes_done.lock().expect("the lock is not poisoned") += 1;
            session.encrypted = true;
            session.cert = stream.get_ref().1.peer_certificates().is_some();
            session.run(&mut BufReader::new(stream)).await?;
        }
        Tls::BrokenHandshake => {
            *log.handshakes_failed.lock().expect("the lock is not poisoned") += 1;
            let mut line = [0; 64];
            let stream = stream.into_inner();
            tokio::io::AsyncReadExt::read(stream, &mut line).await?;
            stream.write_all(b"this is not TLS\r\n").await?;
        }
        Tls::NotOffered | Tls::Refused(_) => {}
    }
    Ok(())
}

/// An observed connection. Dropping it notifies the observer that the connection has ended.
struct Watched<'a> {
    observer: &'a dyn Observer,
    connection: u32,
}

impl Drop for Watched<'_> {
    fn drop(&mut self) {
        self.observer.closed(self.connection);
    }
}

struct Session<'a> {
    behaviour: &'a Behaviour,
    watched: Option<&'a Watched<'a>>,
    log: &'a Log,
    peer: SocketAddr,
    encrypted: bool,
    cert: bool,
}

#[derive(Default)]
struct Transaction {
    mail: String,
    recipients: Vec<String>,
}

impl Session<'_> {
    fn stage(&self, command: &str) -> Option<Stage> {
        Some(match command.get(..4)? {
            "EHLO" | "HELO" if self.encrypted => Stage::EncryptedEhlo,
            "EHLO" | "HELO" => Stage::Ehlo,
            "STAR" => Stage::StartTls,
            "MAIL" => Stage::Mail,
            "RCPT" => Stage::Rcpt,
            "DATA" => Stage::Data,
            _ => return None,
        })
    }

    fn fault(&self, stage: Option<Stage>) -> Option<Misbehaviour> {
        self.watched?.observer.misbehaviour(self.peer, stage?)
    }

    /// Sends a reply through the middlebox. A connection that hangs is reset when the fault ends.
    /// If the client gets a negative reply, that decides this many `recipients`.
    async fn answer<S>(
        &self,
        stream: &mut S,
        stage: Option<Stage>,
        reply: &[u8],
        recipients: usize,
    ) -> io::Result<()>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let fault = self.fault(stage);
        let sent = fault.map_or_else(|| reply.to_vec(), |it| it.on_stream(reply).0);
        if let (Some(watched), [b'4' | b'5', .., b'\n'], 1..) =
            (self.watched, &sent[..], recipients)
        {
            watched.observer.refused(watched.connection, recipients);
        }
        if fault.is_none() {
            return stream.write_all(reply).await;
        }
        let has_ended = async {
            while self.fault(stage).is_some() {
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            Err(ErrorKind::ConnectionReset.into())
        };
        tokio::select! {
            answered = respond(stream, reply, fault) => answered,
            reset = has_ended, if fault == Some(Misbehaviour::Hang) => reset,
        }
    }

    async fn run<S>(&mut self, stream: &mut BufReader<S>) -> Result<End>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let mut transaction = Transaction::default();
        let mut helo = String::new();
        let mut line = String::new();
        loop {
            line.clear();
            if stream.read_line(&mut line).await? == 0 {
                return Ok(End::Closed);
            }
            let command = line.trim_end().to_owned();
            let upper = command.to_ascii_uppercase();
            if let Some(Watched { observer, connection }) = self.watched {
                observer.command(*connection, &upper, self.encrypted);
            }
            let stage = self.stage(&upper);
            let recipients = self.decided_by(stage, &transaction, stream.buffer());
            let reply = if refuses(self.fault(stage)) {
                if stage != Some(Stage::Rcpt) {
                    transaction = Transaction::default();
                }
                String::new()
            } else if let Some(reply) = self.limit(stage, &mut transaction) {
                reply
            } else if let Some(name) = upper.strip_prefix("EHLO ") {
                helo = name.to_ascii_lowercase();
                self.ehlo()
            } else if upper.starts_with("HELO ") {
                "250 sink.example\r\n".to_owned()
            } else if upper == "STARTTLS" && !self.encrypted {
                match &self.behaviour.tls {
                    Tls::NotOffered => "502 5.5.1 no\r\n".to_owned(),
                    Tls::Refused(reply) => format!("{reply}\r\n"),
                    Tls::Offered(_) | Tls::BrokenHandshake => {
                        self.answer(stream, stage, b"220 2.0.0 go ahead\r\n", 1).await?;
                        return Ok(End::StartTls);
                    }
                }
            } else if upper.starts_with("MAIL FROM:") {
                self.sender(&command[10..], &mut transaction)
            } else if upper.starts_with("RCPT TO:") {
                self.recipient(&command[8..], &mut transaction)
            } else if upper == "DATA" {
                if !self.data(stream, &mut transaction, &helo).await? {
                    return Ok(End::Closed);
                }
                continue;
            } else if upper == "RSET" || upper == "NOOP" {
                "250 2.0.0 ok\r\n".to_owned()
            } else if upper == "QUIT" {
                stream.write_all(b"221 2.0.0 bye\r\n").await?;
                return Ok(End::Closed);
            } else {
                "502 5.5.1 unknown\r\n".to_owned()
            };
            self.answer(stream, stage, reply.as_bytes(), recipients).await?;
        }
    }

    /// How many recipients a refusal of a command decides. `unread` has the pipelined commands.
    fn decided_by(&self, stage: Option<Stage>, transaction: &Transaction, unread: &[u8]) -> usize {
        let lines = unread.split(|byte| *byte == b'\n');
        let following = lines.take_while(|line| line.starts_with(b"RCPT")).count();
        let closes = self.fault(stage) == Some(Misbehaviour::Reply(Refusal::Unavailable));
        match stage {
            None => 0,
            Some(Stage::Mail) => following.max(1),
            // The reply to MAIL has decided this recipient.
            Some(Stage::Rcpt) if transaction.mail.is_empty() => 0,
            Some(Stage::Rcpt) if closes => transaction.recipients.len() + 1 + following,
            Some(Stage::Data) => transaction.recipients.len(),
            Some(_) => 1,
        }
    }

    fn limit(&self, stage: Option<Stage>, transaction: &mut Transaction) -> Option<String> {
        let Watched { observer, connection } = self.watched?;
        let stage = stage.filter(|it| matches!(it, Stage::Mail | Stage::Rcpt))?;
        let reply = observer.limit(*connection, stage, transaction.recipients.len())?;
        if stage == Stage::Mail {
            *transaction = Transaction::default();
        }
        Some(reply + "\r\n")
    }

    fn ehlo(&self) -> String {
        let mut lines = vec!["sink.example".to_owned()];
        lines.extend(self.behaviour.extensions.iter().cloned());
        if !self.encrypted && !matches!(self.behaviour.tls, Tls::NotOffered) {
            lines.push("STARTTLS".to_owned());
        }
        let last = lines.len() - 1;
        let numbered = lines.iter().enumerate().map(|(n, line)| {
            let separator = if n == last { ' ' } else { '-' };
            format!("250{separator}{line}\r\n")
        });
        numbered.collect()
    }

    fn sender(&self, argument: &str, transaction: &mut Transaction) -> String {
        *transaction = Transaction::default();
        if let Some(reply) = self.watched.and_then(|watched| watched.observer.sender(argument)) {
            return format!("{reply}\r\n");
        }
        argument.clone_into(&mut transaction.mail);
        "250 2.1.0 ok\r\n".to_owned()
    }

    fn recipient(&self, argument: &str, transaction: &mut Transaction) -> String {
        if transaction.mail.is_empty() {
            return "503 5.5.1 MAIL first\r\n".to_owned();
        }
        for (part, reply) in &self.behaviour.recipient_replies {
            if argument.contains(part.as_str()) {
                return format!("{reply}\r\n");
            }
        }
        let watched = self.watched.and_then(|watched| watched.observer.recipient(argument));
        if let Some(reply) = watched {
            return format!("{reply}\r\n");
        }
        transaction.recipients.push(argument.to_owned());
        "250 2.1.5 ok\r\n".to_owned()
    }

    /// Handles `DATA`. Returns false if the connection should be dropped.
    async fn data<S>(
        &self,
        stream: &mut BufReader<S>,
        transaction: &mut Transaction,
        helo: &str,
    ) -> Result<bool>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        if transaction.recipients.is_empty() {
            stream.write_all(b"554 5.5.1 no valid recipients\r\n").await?;
            return Ok(true);
        }
        let accepted = transaction.recipients.len();
        self.answer(stream, Some(Stage::Data), b"354 go ahead\r\n", accepted).await?;
        self.answer(stream, Some(Stage::Body), b"", accepted).await?;
        let mut data = Vec::new();
        loop {
            let start = data.len();
            let n = stream.read_until(b'\n', &mut data).await?;
            anyhow::ensure!(n > 0, "the connection closed in the middle of a message");
            if &data[start..] == b".\r\n" {
                data.truncate(start);
                break;
            }
            if data[start] == b'.' {
                data.remove(start);
            }
        }
        let transaction = std::mem::take(transaction);
        if refuses(self.fault(Some(Stage::Dot))) {
            self.answer(stream, Some(Stage::Dot), b"", accepted).await?;
            return Ok(true);
        }
        let received = Received {
            mail: transaction.mail,
            recipients: transaction.recipients,
            data,
            encrypted: self.encrypted,
            client_certificate: self.cert,
            helo: helo.to_owned(),
            peer: self.peer,
        };
        if let Some(Watched { observer, connection }) = self.watched {
            let (delay, reply) = observer.arrived(*connection, &received);
            drop(received);
            observer.wait(delay).await;
            // The receiver has the message, so a refusal that has begun meanwhile comes too late.
            let dot = Some(Stage::Dot).filter(|dot| !refuses(self.fault(Some(*dot))));
            self.answer(stream, dot, format!("{reply}\r\n").as_bytes(), accepted).await?;
            observer.replied(*connection);
            return Ok(true);
        }
        self.log.messages.lock().expect("the lock is not poisoned").push(received);
        self.log.changed.notify_waiters();
        if take_one(&self.log.drops_left) {
            return Ok(false);
        }
        if take_one(&self.log.silences_left) {
            std::future::pending::<()>().await;
        }
        stream
            .write_all(b"250 2.0.0 taken\r\n")
            .await
            .context("cannot send the reply to the message")?;
        Ok(true)
    }
}

/// Decrements the counter, and returns whether it was above zero.
fn take_one(left: &Mutex<u32>) -> bool {
    let mut left = left.lock().expect("the lock is not poisoned");
    let some = *left > 0;
    *left = left.saturating_sub(1);
    some
}
