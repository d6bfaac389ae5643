//! A small SMTP sink that tests deliver to.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use convoy_config::model::tls_groups::KeyGroup;
use convoy_config::settings::{CertificateFile, ServerTls, TlsVersions};
use convoy_tls::acceptor::server_config;
use futures_util::FutureExt as _;
use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncWrite, AsyncWriteExt as _, BufStream};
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
    /// Greetings that the first connections get instead of `greeting`.
    pub(crate) first_greetings: &'static [&'static str],
    /// Extra EHLO lines advertised inside TLS, each ending in CRLF.
    pub(crate) in_tls: &'static str,
    /// Replies to RCPT by address prefix. Other recipients are accepted.
    pub(crate) rcpt: Vec<(&'static str, &'static str)>,
    /// Once a message has this many recipients, further RCPT commands get this reply.
    pub(crate) too_many: Option<(usize, &'static str)>,
    /// After this many messages on a connection, MAIL gets a `421`.
    pub(crate) closes_after: usize,
    /// If set, the reply to the final dot waits for a permit.
    pub(crate) gate: Option<Arc<tokio::sync::Semaphore>>,
    pub(crate) final_answer: &'static str,
    /// If set, the server waits for a permit before it reads the message data.
    pub(crate) data_gate: Option<Arc<tokio::sync::Semaphore>>,
    /// The reply to RSET.
    pub(crate) rset: &'static str,
}

impl Default for Behaviour {
    fn default() -> Self {
        Self {
            tls: Tls::NotOffered,
            greeting: "220 sink.example ready",
            first_greetings: &[],
            in_tls: "",
            rcpt: Vec::new(),
            too_many: None,
            closes_after: usize::MAX,
            gate: None,
            final_answer: "250 2.0.0 stored",
            data_gate: None,
            rset: "250 ok",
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
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (seen, arrived) = (Arc::default(), Arc::default());
        let (data_began, idle_timeout) = (Arc::default(), Arc::default());
        let sink = Self { address, seen, arrived, data_began, idle_timeout };
        let serving = sink.clone();
        tokio::task::spawn_local(async move {
            let mut first = behaviour.first_greetings.iter();
            while let Ok((stream, _)) = listener.accept().await {
                let greeting = first.next().copied().unwrap_or(behaviour.greeting);
                let (sink, behaviour) =
                    (serving.clone(), Behaviour { greeting, ..behaviour.clone() });
                sink.seen.lock().connections += 1;
                tokio::task::spawn_local(async move {
                    // Errors only mean that the client disconnected.
                    drop(sink.serve(stream, &behaviour).await);
                });
            }
        });
        sink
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

    async fn serve(&self, stream: TcpStream, behaviour: &Behaviour) -> std::io::Result<()> {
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
        let (mut helo, mut recipients, mut count) = (String::new(), Vec::new(), 0);
        let mut mail = String::new();
        loop {
            let line = tokio::select! {
                line = read_line(stream) => line?,
                () = self.idle_timeout.notified(), if !helo.is_empty() => {
                    return write_line(stream, "421 4.4.2 idle for too long").await.map(|()| false);
                }
            };
            let upper = line.to_ascii_uppercase();
            if let Some(name) = upper.strip_prefix("EHLO ") {
                helo = name.to_ascii_lowercase();
                let offers = !encrypted && !matches!(behaviour.tls, Tls::NotOffered);
                let tls = match (offers, encrypted) {
                    (true, _) => "250-STARTTLS\r\n",
                    (false, true) => behaviour.in_tls,
                    (false, false) => "",
                };
                write_line(stream, &format!("250-sink.example\r\n{tls}250 PIPELINING")).await?;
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
            } else if upper.starts_with("MAIL") && count >= behaviour.closes_after {
                return write_line(stream, "421 4.3.2 enough").await.map(|()| false);
            } else if upper.starts_with("MAIL") {
                mail = line.split_once('>').map(|(_, rest)| rest.to_owned()).unwrap_or_default();
                write_line(stream, "250 ok").await?;
            } else if let Some(path) = line.strip_prefix("RCPT TO:<") {
                let refused = behaviour.rcpt.iter().find(|(start, _)| path.starts_with(start));
                let is_full = |(most, _): &(usize, &str)| recipients.len() >= *most;
                let refusal = refused.map(|(_, answer)| *answer);
                let too_many = behaviour.too_many.filter(is_full).map(|(_, answer)| answer);
                match refusal.or(too_many) {
                    Some(answer) => write_line(stream, answer).await?,
                    None => {
                        recipients.push(path.trim_end_matches('>').to_owned());
                        write_line(stream, "250 2.1.5 ok").await?;
                    }
                }
            } else if upper == "DATA" && recipients.is_empty() {
                write_line(stream, "503 5.5.1 no recipients").await?;
            } else if upper == "DATA" {
                write_line(stream, "354 go").await?;
                self.data_began.notify_one();
                if let Some(gate) = &behaviour.data_gate {
                    gate.acquire().await.unwrap().forget();
                }
                let data = read_data(stream).await?;
                self.seen.lock().arrivals += 1;
                self.arrived.notify_one();
                if let Some(gate) = &behaviour.gate {
                    gate.acquire().await.unwrap().forget();
                }
                count += 1;
                let more = stream.fill_buf().now_or_never();
                let is_followed = more.is_some_and(|more| more.is_ok_and(|more| !more.is_empty()));
                let (helo, recipients) = (helo.clone(), std::mem::take(&mut recipients));
                let mail = mail.clone();
                let message = Received {
                    helo,
                    recipients,
                    data,
                    encrypted,
                    mail,
                    next_was_pipelined: is_followed,
                };
                if behaviour.final_answer.starts_with('2') {
                    self.seen.lock().messages.push(message);
                }
                write_line(stream, behaviour.final_answer).await?;
            } else if upper == "RSET" {
                write_line(stream, behaviour.rset).await?;
            } else if upper == "QUIT" {
                return write_line(stream, "221 bye").await.map(|()| false);
            } else {
                write_line(stream, "250 ok").await?;
            }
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
