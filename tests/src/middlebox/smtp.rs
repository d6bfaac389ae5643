//! The TLS and SMTP layers of the middlebox: a proxy that terminates TLS, and relays one command at
//! a time to a sink.

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::{Result, ensure};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::sleep;
use tokio_rustls::TlsAcceptor;

use super::addresses::{NAMES, message_of, server};
use super::answer::{SERVER_HELLO, refuses, respond};
use super::draw::{FAULTY_RECEIVER, RECEIVERS};
use super::fault::{Misbehaviour, Stage};
use super::injector::Injector;
use crate::certificates::TestCa;
use crate::client::{Client, Stream};
use crate::simulation::control::is_simulated;
use crate::sink::{Behaviour, Sink, Tls};

type Connection = BufReader<Box<dyn Stream>>;

struct Proxy {
    injector: Arc<Injector>,
    sink: Sink,
    trusted: TlsAcceptor,
    untrusted: TlsAcceptor,
}

/// Listens on port 25 of every receiver for as long as the runtime lives.
pub(super) async fn start(injector: Arc<Injector>, ca: &TestCa) -> Result<()> {
    let (trusted, untrusted) = (acceptor(ca)?, acceptor(&TestCa::new("Middlebox")?)?);
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let proxy = Arc::new(Proxy { injector, sink, trusted, untrusted });
    for receiver in 0..RECEIVERS {
        let listener = TcpListener::bind((server(receiver), 25)).await?;
        let proxy = Arc::clone(&proxy);
        tokio::spawn(async move {
            loop {
                let Ok((stream, peer)) = listener.accept().await else { continue };
                tokio::spawn(serve(Arc::clone(&proxy), stream, peer, receiver));
            }
        });
    }
    Ok(())
}

fn acceptor(ca: &TestCa) -> Result<TlsAcceptor> {
    Ok(TlsAcceptor::from(ca.issue(&NAMES.map(|(_, host)| host))?.server_config(None)?))
}

async fn serve(proxy: Arc<Proxy>, stream: TcpStream, peer: SocketAddr, receiver: u8) {
    let injector = Arc::clone(&proxy.injector);
    let name = format!("{peer} of node {:?} to r{receiver}", injector.sender(peer.ip()));
    let Ok(sink) = Client::connect(proxy.sink.address).await else {
        injector.note(&format!("{name}: the sink is unreachable"));
        return;
    };
    let mut session = Session {
        is_faulty: injector.is_faulty(peer.ip(), Some(receiver)),
        is_encrypted: false,
        has_sender: false,
        has_begun_mail: false,
        message: None,
        proxy,
        sink,
        name,
        receiver,
    };
    let ended = Box::pin(session.run(stream)).await;
    if let Err(why) = ended {
        session.note(&format!("ended: {why}"));
    }
}

/// One connection. Its methods return an error when it has ended.
struct Session {
    proxy: Arc<Proxy>,
    sink: Client,
    name: String,
    receiver: u8,
    is_faulty: bool,
    is_encrypted: bool,
    /// Whether the last `MAIL` was accepted.
    has_sender: bool,
    has_begun_mail: bool,
    message: Option<usize>,
}

impl Session {
    fn note(&self, text: &str) {
        self.proxy.injector.note(&format!("{}: {text}", self.name));
    }

    fn hit(&self, stage: Stage) -> Option<Misbehaviour> {
        if !self.is_faulty {
            return None;
        }
        let fault = self.proxy.injector.hit(stage)?;
        self.note(&format!("fault: {fault:?} at {stage:?}"));
        Some(fault)
    }

    async fn run(&mut self, stream: TcpStream) -> Result<()> {
        self.note("connected");
        // A simulation has no packet filter that would count the connections.
        if is_simulated() && self.receiver == FAULTY_RECEIVER {
            self.proxy.injector.history(|history| history.attempts += 1);
        }
        stream.set_nodelay(true)?;
        // Dropping the socket resets the connection. Every other end waits for the client to close.
        stream.set_zero_linger()?;
        let mut client: Connection = BufReader::new(Box::new(stream));
        let fault = self.hit(Stage::Greeting);
        respond(&mut client, b"220 sink.example ESMTP\r\n", fault).await?;
        loop {
            let mut line = String::new();
            let length = client.read_line(&mut line).await?;
            ensure!(length > 0, "the client has closed the connection");
            let line = line.trim_end();
            self.note(line);
            if line != "STARTTLS" {
                self.command(&mut client, line).await?;
                continue;
            }
            let fault = self.hit(Stage::StartTls);
            respond(&mut client, b"220 2.0.0 go ahead\r\n", fault).await?;
            if !refuses(fault) {
                client = Box::pin(self.handshake(client)).await?;
            }
        }
    }

    async fn handshake(&mut self, mut client: Connection) -> Result<Connection> {
        client.fill_buf().await?;
        let fault = self.hit(Stage::Handshake);
        let mut acceptor = self.proxy.trusted.clone();
        match fault {
            None => {}
            Some(Misbehaviour::WrongAnswer) => acceptor = self.proxy.untrusted.clone(),
            Some(late @ Misbehaviour::Delay(_)) => sleep(late.delay()).await,
            Some(_) => respond(&mut client, SERVER_HELLO, fault).await?,
        }
        // The buffer holds the ClientHello, so it stays below TLS.
        let encrypted = acceptor.accept(client).await?;
        self.is_encrypted = true;
        let encrypted: Box<dyn Stream> = Box::new(encrypted);
        Ok(BufReader::new(encrypted))
    }

    async fn command(&mut self, client: &mut Connection, line: &str) -> Result<()> {
        let verb = line.get(..4).unwrap_or(line);
        let fault = match verb {
            "EHLO" | "HELO" if self.is_encrypted => self.hit(Stage::EncryptedEhlo),
            "EHLO" | "HELO" => self.hit(Stage::Ehlo),
            "MAIL" => self.begin_mail(),
            "RCPT" | "DATA" if !self.has_sender => {
                return Ok(respond(client, b"503 5.5.1 need MAIL command\r\n", None).await?);
            }
            "RCPT" => {
                self.message = line.split_once('<').and_then(|(_, to)| message_of(to));
                self.hit(Stage::Rcpt)
            }
            "DATA" => self.hit(Stage::Data),
            _ => None,
        };
        if refuses(fault) {
            return Ok(respond(client, b"", fault).await?);
        }
        self.sink.send(line).await?;
        let mut answer = self.reply().await?;
        if verb == "EHLO" && !self.is_encrypted {
            answer = answer.replacen("\r\n", "\r\n250-STARTTLS\r\n", 1);
        }
        respond(client, answer.as_bytes(), fault).await?;
        if verb == "QUIT" {
            client.shutdown().await?;
        } else if answer.starts_with("354") {
            self.transfer(client).await?;
        }
        Ok(())
    }

    fn begin_mail(&mut self) -> Option<Misbehaviour> {
        if self.has_begun_mail && self.receiver == FAULTY_RECEIVER {
            self.proxy.injector.history(|history| history.attempts += 1);
        }
        self.has_begun_mail = true;
        self.message = None;
        let fault = self.hit(Stage::Mail);
        self.has_sender = !refuses(fault);
        fault
    }

    async fn transfer(&mut self, client: &mut Connection) -> Result<()> {
        let (injector, is_faulty) = (Arc::clone(&self.proxy.injector), self.is_faulty);
        injector.update(self.message, |message| message.had_faulty_dot |= is_faulty);
        client.fill_buf().await?;
        let fault = self.hit(Stage::Body);
        respond(client, b"", fault).await?;
        let mut data = Vec::new();
        while !data.ends_with(b"\r\n.\r\n") {
            let length = client.read_until(b'\n', &mut data).await?;
            ensure!(length > 0, "the message is incomplete");
        }
        let fault = self.hit(Stage::Dot);
        if refuses(fault) {
            // Only the end of its connection makes the sink abandon a message.
            let address = self.proxy.sink.address;
            self.sink = Client::connect(address).await?;
            return Ok(respond(client, b"", fault).await?);
        }
        self.sink.raw(&data).await?;
        let answer = self.reply().await?;
        self.note(&format!("stored message {:?}", self.message));
        injector.update(self.message, |message| message.copies.push(injector.now()));
        if is_faulty && fault.is_none() {
            injector.history(|all| all.has_faulty_path_delivered |= all.first_hit.is_some());
        }
        Ok(respond(client, answer.as_bytes(), fault).await?)
    }

    /// The sink's next reply, as it was sent.
    async fn reply(&mut self) -> Result<String> {
        let reply = self.sink.reply().await?;
        let mut text = String::new();
        for (index, line) in reply.lines.iter().enumerate() {
            let separator = if index + 1 == reply.lines.len() { ' ' } else { '-' };
            text += &format!("{}{separator}{line}\r\n", reply.code);
        }
        Ok(text)
    }
}
