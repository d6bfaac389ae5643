//! A small SMTP sink that tests deliver to.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use convoy_config::model::tls_groups::KeyGroup;
use convoy_config::settings::{CertificateFile, ServerTls, TlsVersions};
use convoy_tls::acceptor::server_config;
use futures_util::FutureExt as _;
use parking_lot::Mutex;
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufStream,
};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify as Bell;
use tokio_rustls::TlsAcceptor;

/// How the test server handles STARTTLS.
#[derive(Clone)]
pub(crate) enum Tls {
    NotOffered,
    Refused,
    Garbage,
    /// Closes the connection instead of replying to STARTTLS.
    Hangs,
    /// Sends an extra plaintext reply in the same write as the reply to STARTTLS.
    Injects,
    Offered(TlsAcceptor),
}

/// How a test server behaves.
#[derive(Clone)]
pub(crate) struct Behaviour {
    pub(crate) tls: Tls,
    pub(crate) greeting: &'static str,
    /// Greetings that the first connections get instead of `greeting`. An empty one drops the
    /// connection.
    pub(crate) first_greetings: &'static [&'static str],
    /// Connections beyond this number of open ones get the reply to the command with this prefix,
    /// or as their greeting if the prefix is empty.
    pub(crate) max_open: Option<(usize, &'static [(&'static str, &'static str)])>,
    /// Extra EHLO lines advertised inside TLS, each ending in CRLF.
    pub(crate) in_tls: &'static str,
    /// Replies to RCPT by address prefix. Other recipients are accepted.
    pub(crate) rcpt: Vec<(&'static str, &'static str)>,
    /// Once a message has this many recipients, further RCPT commands get this reply.
    pub(crate) too_many: Option<(usize, &'static str)>,
    /// After this many messages on a connection, MAIL gets the reply `at_limit`.
    pub(crate) closes_after: usize,
    /// A `421` closes the connection, and an empty reply does so silently.
    pub(crate) at_limit: &'static str,
    /// Replies to the final dot by a text that the message contains.
    pub(crate) by_content: Vec<(&'static str, &'static str)>,
    /// A client name, with the command prefix (`.` for the final dot) and the reply that it gets.
    pub(crate) blocks: Option<(&'static str, &'static str, &'static str)>,
    /// The reply to RCPT for a domain other than the first one in the transaction.
    pub(crate) second_domain: Option<&'static str>,
    /// If set, the reply to the final dot waits for a permit.
    pub(crate) gate: Option<Arc<tokio::sync::Semaphore>>,
    pub(crate) final_answer: &'static str,
    /// If set, the server waits for a permit before it reads the message data.
    pub(crate) data_gate: Option<Arc<tokio::sync::Semaphore>>,
    /// The reply to RSET.
    pub(crate) rset: &'static str,
    /// Extra EHLO lines, each ending in CRLF.
    pub(crate) extensions: &'static str,
    /// Replies by command prefix. An empty reply drops the connection, as does any entry for `.`,
    /// the final dot.
    pub(crate) replies: &'static [(&'static str, &'static str)],
    /// The connection is closed after the reply to the command with this prefix.
    pub(crate) drops_after: Option<&'static str>,
    /// The reply to the first RCPT of each pair of client name and recipient.
    pub(crate) greylists: Option<&'static str>,
    /// The reply to RCPT for a domain other than the first one on the connection.
    pub(crate) other_domain: Option<&'static str>,
}

impl Default for Behaviour {
    fn default() -> Self {
        Self {
            tls: Tls::NotOffered,
            greeting: "220 sink.example ready",
            first_greetings: &[],
            max_open: None,
            in_tls: "",
            rcpt: Vec::new(),
            too_many: None,
            closes_after: usize::MAX,
            at_limit: "421 4.3.2 enough",
            by_content: Vec::new(),
            blocks: None,
            second_domain: None,
            gate: None,
            final_answer: "250 2.0.0 stored",
            data_gate: None,
            rset: "250 ok",
            extensions: "",
            replies: &[],
            drops_after: None,
            greylists: None,
            other_domain: None,
        }
    }
}

/// A message as a test server received it.
#[derive(Clone, Debug)]
pub(crate) struct Received {
    pub(crate) helo: String,
    pub(crate) recipients: Vec<String>,
    pub(crate) data: String,
    pub(crate) encrypted: bool,
    /// The parameters of the MAIL command.
    pub(crate) mail: String,
    /// Whether the next message was pipelined before this one got its reply.
    pub(crate) next_was_pipelined: bool,
}

#[derive(Default)]
struct Seen {
    messages: Vec<Received>,
    /// The number of complete messages received, whether or not they have been replied to.
    arrivals: usize,
    connections: usize,
    open: usize,
    refused: usize,
    /// The commands of each connection, in the order in which the connections began.
    sessions: Vec<Vec<String>>,
    /// The client name and the RCPT command of each pair that has been greylisted.
    greylisted: Vec<(String, String)>,
}

/// A test server.
#[derive(Clone)]
pub(crate) struct Sink {
    pub(crate) address: SocketAddr,
    seen: Arc<Mutex<Seen>>,
    /// Notified when a complete message has been received, before the reply is sent.
    pub(crate) arrived: Arc<Bell>,
    /// Notified when the server has accepted a DATA command.
    pub(crate) data_began: Arc<Bell>,
    /// A test notifies this to make the server time out a connection that is idle after EHLO.
    pub(crate) idle_timeout: Arc<Bell>,
}

impl Sink {
    pub(crate) async fn start(behaviour: Behaviour) -> Self {
        Self::start_at(([127, 0, 0, 1], 0).into(), behaviour).await
    }

    pub(crate) async fn start_at(address: SocketAddr, behaviour: Behaviour) -> Self {
        let listener = TcpListener::bind(address).await.unwrap();
        let address = listener.local_addr().unwrap();
        let (seen, arrived) = (Arc::default(), Arc::default());
        let (data_began, idle_timeout) = (Arc::default(), Arc::default());
        let sink = Self { address, seen, arrived, data_began, idle_timeout };
        let serving = sink.clone();
        tokio::task::spawn_local(async move {
            let mut first = behaviour.first_greetings.iter();
            while let Ok((stream, _)) = listener.accept().await {
                let greeting = first.next().copied().unwrap_or(behaviour.greeting);
                let (sink, mut behaviour) =
                    (serving.clone(), Behaviour { greeting, ..behaviour.clone() });
                let is_accepted = sink.admit(&mut behaviour);
                tokio::task::spawn_local(async move {
                    // Errors only mean that the client disconnected.
                    drop(sink.serve(stream, &behaviour).await);
                    sink.seen.lock().open -= usize::from(is_accepted);
                });
            }
        });
        sink
    }

    /// Counts a new connection, and makes `behaviour` refuse it if it is one too many.
    fn admit(&self, behaviour: &mut Behaviour) -> bool {
        let mut seen = self.seen.lock();
        seen.connections += 1;
        match behaviour.max_open.filter(|(most, _)| seen.open >= *most) {
            Some((_, [("", greeting)])) => behaviour.greeting = greeting,
            Some((_, replies)) => behaviour.replies = replies,
            None => {
                seen.open += 1;
                return true;
            }
        }
        seen.refused += 1;
        false
    }

    /// The number of connections that exceeded `max_open`.
    pub(crate) fn refused(&self) -> usize {
        self.seen.lock().refused
    }

    pub(crate) fn messages(&self) -> Vec<Received> {
        self.seen.lock().messages.clone()
    }

    pub(crate) fn arrivals(&self) -> usize {
        self.seen.lock().arrivals
    }

    pub(crate) fn connections(&self) -> usize {
        self.seen.lock().connections
    }

    /// The commands received on each connection. STARTTLS begins a new list.
    pub(crate) fn sessions(&self) -> Vec<Vec<String>> {
        self.seen.lock().sessions.clone()
    }

    /// The reply that replaces the usual one to a command, if any.
    fn special_reply(&self, behaviour: &Behaviour, helo: &str, line: &str) -> Option<&'static str> {
        if let Some(reply) = behaviour.greylists.filter(|_| line.starts_with("RCPT")) {
            let (pair, mut seen) = ((helo.to_owned(), line.to_owned()), self.seen.lock());
            if !seen.greylisted.contains(&pair) {
                seen.greylisted.push(pair);
                return Some(reply);
            }
        }
        if let Some(reply) = behaviour.block(helo, line).filter(|_| line != ".") {
            return Some(reply);
        }
        behaviour.replies.iter().find(|(start, _)| line.starts_with(start)).map(|(_, reply)| *reply)
    }

    async fn serve(&self, stream: TcpStream, behaviour: &Behaviour) -> std::io::Result<()> {
        // Otherwise the replies to pipelined commands wait 40 ms for the client's delayed ACK.
        stream.set_nodelay(true)?;
        if behaviour.greeting.is_empty() {
            return Ok(());
        }
        let mut clear = BufStream::new(stream);
        write_line(&mut clear, behaviour.greeting).await?;
        if !self.serve_commands(&mut clear, behaviour, false).await? {
            return Ok(());
        }
        match &behaviour.tls {
            Tls::Offered(acceptor) => {
                let stream = acceptor.accept(clear.into_inner()).await?;
                self.serve_commands(&mut BufStream::new(stream), behaviour, true).await?;
            }
            Tls::Garbage => {
                clear.fill_buf().await?;
                write_line(&mut clear, "this is not TLS").await?;
            }
            Tls::NotOffered | Tls::Refused | Tls::Hangs | Tls::Injects => {}
        }
        Ok(())
    }

    /// Serves SMTP commands. Returns true if a TLS handshake should follow.
    async fn serve_commands<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: &mut BufStream<S>,
        behaviour: &Behaviour,
        encrypted: bool,
    ) -> std::io::Result<bool> {
        let mut session = Session::default();
        let number = {
            let sessions = &mut self.seen.lock().sessions;
            sessions.push(Vec::new());
            sessions.len() - 1
        };
        loop {
            let line = tokio::select! {
                line = read_line(stream) => line?,
                () = self.idle_timeout.notified(), if !session.helo.is_empty() => {
                    return write_line(stream, "421 4.4.2 idle for too long").await.map(|()| false);
                }
            };
            let upper = line.to_ascii_uppercase();
            self.seen.lock().sessions[number].push(line.clone());
            // A chunk is discarded, so a test must put the reply to BDAT into `replies`.
            if let Some(rest) = upper.strip_prefix("BDAT ") {
                let size = rest.trim_end_matches(" LAST").parse().unwrap();
                stream.read_exact(&mut vec![0; size]).await?;
            }
            let is_full = upper.starts_with("MAIL") && session.count >= behaviour.closes_after;
            let special = self.special_reply(behaviour, &session.helo, &line);
            if let Some(reply) = special.or(is_full.then_some(behaviour.at_limit)) {
                if reply.is_empty() {
                    return Ok(false);
                }
                session.is_sender_refused |= upper.starts_with("MAIL");
                write_line(stream, reply).await?;
                if is_full && reply.starts_with("421") {
                    return Ok(false);
                }
            } else if let Some(name) = upper.strip_prefix("EHLO ") {
                session.helo = name.to_ascii_lowercase();
                write_line(stream, &behaviour.ehlo_reply(encrypted)).await?;
            } else if upper == "STARTTLS" {
                match behaviour.tls {
                    Tls::Refused => write_line(stream, "454 4.7.0 not now").await?,
                    Tls::Hangs => return Ok(false),
                    Tls::Injects => {
                        write_line(stream, "220 go\r\n250 fake").await?;
                        return Ok(true);
                    }
                    Tls::NotOffered | Tls::Garbage | Tls::Offered(_) => {
                        write_line(stream, "220 go").await?;
                        return Ok(true);
                    }
                }
            } else if upper == "DATA" && !session.recipients.is_empty() {
                self.receive_message(stream, behaviour, &mut session, encrypted).await?;
            } else if upper == "QUIT" {
                return write_line(stream, "221 bye").await.map(|()| false);
            } else {
                write_line(stream, session.reply(behaviour, &line)).await?;
            }
            if behaviour.drops_after.is_some_and(|start| line.starts_with(start)) {
                return Ok(false);
            }
        }
    }

    /// Accepts DATA, reads the message and replies to it.
    async fn receive_message<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: &mut BufStream<S>,
        behaviour: &Behaviour,
        session: &mut Session,
        encrypted: bool,
    ) -> std::io::Result<()> {
        write_line(stream, "354 go").await?;
        self.data_began.notify_one();
        if let Some(gate) = &behaviour.data_gate {
            gate.acquire().await.unwrap().forget();
        }
        let data = read_data(stream).await?;
        self.seen.lock().arrivals += 1;
        self.arrived.notify_one();
        if self.special_reply(behaviour, &session.helo, ".").is_some() {
            return Err(std::io::ErrorKind::ConnectionAborted.into());
        }
        if let Some(gate) = &behaviour.gate {
            gate.acquire().await.unwrap().forget();
        }
        session.count += 1;
        let matched = behaviour.by_content.iter().find(|(text, _)| data.contains(text));
        let special = behaviour.block(&session.helo, ".").or(matched.map(|one| one.1));
        let answer = special.unwrap_or(behaviour.final_answer);
        let more = stream.fill_buf().now_or_never();
        let message = Received {
            helo: session.helo.clone(),
            recipients: std::mem::take(&mut session.recipients),
            data,
            encrypted,
            mail: session.mail.clone(),
            next_was_pipelined: more.is_some_and(|more| more.is_ok_and(|more| !more.is_empty())),
        };
        if answer.starts_with('2') {
            self.seen.lock().messages.push(message);
        }
        write_line(stream, answer).await
    }
}

impl Behaviour {
    fn block(&self, helo: &str, line: &str) -> Option<&'static str> {
        let (name, start, reply) = self.blocks?;
        (name == helo && line.starts_with(start)).then_some(reply)
    }

    fn ehlo_reply(&self, encrypted: bool) -> String {
        let tls = match (&self.tls, encrypted) {
            (_, true) => self.in_tls,
            (Tls::NotOffered, false) => "",
            (_, false) => "250-STARTTLS\r\n",
        };
        format!("250-sink.example\r\n{tls}{}250 PIPELINING", self.extensions)
    }
}

/// The server's state of one SMTP session.
#[derive(Default)]
struct Session {
    helo: String,
    /// The parameters of the last MAIL command.
    mail: String,
    is_sender_refused: bool,
    first_domain: Option<String>,
    recipients: Vec<String>,
    /// The number of messages received.
    count: usize,
}

impl Session {
    /// Handles a command that needs nothing but a reply.
    fn reply(&mut self, behaviour: &Behaviour, line: &str) -> &'static str {
        if let Some(path) = line.strip_prefix("RCPT TO:<") {
            let refused = behaviour.rcpt.iter().find(|(start, _)| path.starts_with(start));
            let too_many = behaviour.too_many.filter(|(most, _)| self.recipients.len() >= *most);
            let refusal = self.is_sender_refused.then_some("503 5.5.1 MAIL first");
            let refusal = refusal.or(refused.map(|one| one.1)).or(too_many.map(|one| one.1));
            let domain = path.rsplit('@').next().unwrap_or_default();
            let is_other = self.first_domain.get_or_insert_with(|| domain.to_owned()) != domain;
            let refusal = refusal.or(behaviour.other_domain.filter(|_| is_other));
            let is_second = self.recipients.first().is_some_and(|first| !first.ends_with(domain));
            let refusal = refusal.or(behaviour.second_domain.filter(|_| is_second));
            self.recipients.extend(refusal.is_none().then(|| path.trim_end_matches('>').into()));
            return refusal.unwrap_or("250 2.1.5 ok");
        }
        if line.starts_with("MAIL") {
            self.is_sender_refused = false;
            self.mail = line.split_once('>').map(|(_, rest)| rest.to_owned()).unwrap_or_default();
        }
        match line {
            "DATA" => "503 5.5.1 no recipients",
            "RSET" => behaviour.rset,
            _ => "250 ok",
        }
    }
}

async fn write_line<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut BufStream<S>,
    line: &str,
) -> std::io::Result<()> {
    stream.write_all(format!("{line}\r\n").as_bytes()).await?;
    stream.flush().await
}

async fn read_line<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut BufStream<S>,
) -> std::io::Result<String> {
    let mut line = String::new();
    if stream.read_line(&mut line).await? == 0 {
        return Err(std::io::ErrorKind::UnexpectedEof.into());
    }
    Ok(line.trim_end_matches(['\r', '\n']).to_owned())
}

async fn read_data<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut BufStream<S>,
) -> std::io::Result<String> {
    let mut data = String::new();
    loop {
        let line = read_line(stream).await?;
        if line == "." {
            return Ok(data);
        }
        data.push_str(line.strip_prefix('.').unwrap_or(&line));
        data.push_str("\r\n");
    }
}

/// A TLS acceptor using the certificate and key in `path`. If `clients` is given, it is the CA file
/// against which client certificates are required to verify.
pub(crate) fn tls_acceptor(path: PathBuf, clients: Option<PathBuf>) -> TlsAcceptor {
    let tls = ServerTls {
        certificate: CertificateFile { path, password: None },
        acme_names: Vec::new(),
        further_certificates: Vec::new(),
        key_files: Vec::new(),
        require_client_certificate: clients.is_some(),
        ca_file: clients,
        crl_file: None,
        versions: TlsVersions { v1_2: true, v1_3: true },
        ciphers: "HIGH".to_owned(),
        ciphersuites: None,
        groups: KeyGroup::ALL.to_vec(),
    };
    server_config(&tls, false, &Arc::default()).unwrap().into()
}
