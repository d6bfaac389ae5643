//! An SMTP client for tests. It sends one command at a time, in plaintext, with STARTTLS or with
//! implicit TLS.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use rustls::pki_types::ServerName;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

/// A transport for a session: TCP or TLS.
pub trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

/// A session with a server.
pub struct Client {
    stream: BufReader<Box<dyn Stream>>,
}

/// An SMTP reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    /// The three-digit reply code.
    pub code: u16,
    /// The text of each line, without the code.
    pub lines: Vec<String>,
}

/// Submits one message in a new session and returns the reply to the end of data.
///
/// # Errors
///
/// Fails if the server does not accept the message.
pub async fn submit(server: SocketAddr, to: &[&str], text: &str) -> Result<Reply> {
    let mut session = Client::connect(server).await?;
    session.ehlo().await?;
    let reply = session.message("sender@client.example", to, text).await?;
    ensure!(reply.code == 250, "{reply:?}");
    Ok(reply)
}

impl Client {
    /// Connects in plaintext and reads the greeting.
    ///
    /// # Errors
    ///
    /// Fails if the connection fails or the greeting is not `220`.
    pub async fn connect(address: SocketAddr) -> Result<Self> {
        Self::greeted(TcpStream::connect(address).await?).await
    }

    /// Like [`Self::connect`], from the local address `source`.
    ///
    /// # Errors
    ///
    /// As for [`Self::connect`].
    pub async fn connect_from(source: Ipv4Addr, address: SocketAddr) -> Result<Self> {
        let socket = tokio::net::TcpSocket::new_v4()?;
        socket.bind((source, 0).into())?;
        Self::greeted(socket.connect(address).await?).await
    }

    async fn greeted(stream: TcpStream) -> Result<Self> {
        stream.set_nodelay(true)?;
        let mut client = Self { stream: BufReader::new(Box::new(stream)) };
        client.expect(220).await?;
        Ok(client)
    }

    /// Connects with a PROXY protocol header that gives `client` as the source address, and reads
    /// the greeting.
    ///
    /// # Errors
    ///
    /// As for [`Self::connect`].
    pub async fn connect_for(address: SocketAddr, client: Ipv4Addr) -> Result<Self> {
        let mut stream = TcpStream::connect(address).await?;
        let header = format!("PROXY TCP4 {client} 192.0.2.25 4000 25\r\n");
        stream.write_all(header.as_bytes()).await?;
        let mut client = Self { stream: BufReader::new(Box::new(stream)) };
        client.expect(220).await?;
        Ok(client)
    }

    /// Connects with implicit TLS and reads the greeting.
    ///
    /// # Errors
    ///
    /// Fails if the connection or handshake fails, or the greeting is not `220`.
    pub async fn connect_tls(
        address: SocketAddr,
        name: &str,
        config: Arc<rustls::ClientConfig>,
    ) -> Result<Self> {
        let stream = TcpStream::connect(address).await?;
        let name = ServerName::try_from(name.to_owned())?;
        let stream = TlsConnector::from(config).connect(name, stream).await?;
        let mut client = Self { stream: BufReader::new(Box::new(stream)) };
        client.expect(220).await?;
        Ok(client)
    }

    /// Sends `EHLO` and returns the advertised extensions.
    ///
    /// # Errors
    ///
    /// Fails if the reply is not `250`.
    pub async fn ehlo(&mut self) -> Result<Vec<String>> {
        self.send("EHLO client.example").await?;
        Ok(self.expect(250).await?.lines)
    }

    /// Sends `STARTTLS` and performs the handshake. The caller must send `EHLO` again.
    ///
    /// # Errors
    ///
    /// Fails if the command is rejected or the handshake fails.
    pub async fn starttls(mut self, name: &str, config: Arc<rustls::ClientConfig>) -> Result<Self> {
        self.send("STARTTLS").await?;
        self.expect(220).await?;
        let name = ServerName::try_from(name.to_owned())?;
        let inner = self.stream.into_inner();
        let stream = TlsConnector::from(config).connect(name, inner).await?;
        Ok(Self { stream: BufReader::new(Box::new(stream)) })
    }

    /// Sends a whole message and returns the reply to the end of data.
    ///
    /// # Errors
    ///
    /// Fails if an earlier command is rejected or the connection breaks.
    pub async fn message(&mut self, from: &str, to: &[&str], text: &str) -> Result<Reply> {
        self.send(&format!("MAIL FROM:<{from}>")).await?;
        self.expect(250).await?;
        for recipient in to {
            self.send(&format!("RCPT TO:<{recipient}>")).await?;
            self.expect(250).await?;
        }
        self.send("DATA").await?;
        self.expect(354).await?;
        for line in text.lines() {
            let dot = if line.starts_with('.') { "." } else { "" };
            self.stream.write_all(format!("{dot}{line}\r\n").as_bytes()).await?;
        }
        self.send(".").await?;
        self.reply().await
    }

    /// Sends a command line.
    ///
    /// # Errors
    ///
    /// Fails if the connection breaks.
    pub async fn send(&mut self, command: &str) -> Result<()> {
        self.stream.write_all(format!("{command}\r\n").as_bytes()).await?;
        self.stream.flush().await?;
        Ok(())
    }

    /// Sends raw bytes.
    ///
    /// # Errors
    ///
    /// Fails if the connection breaks.
    pub async fn raw(&mut self, bytes: &[u8]) -> Result<()> {
        self.stream.write_all(bytes).await?;
        self.stream.flush().await?;
        Ok(())
    }

    /// Reads a reply.
    ///
    /// # Errors
    ///
    /// Fails if the connection closes or the input is not an SMTP reply.
    pub async fn reply(&mut self) -> Result<Reply> {
        let mut lines = Vec::new();
        loop {
            let mut line = String::new();
            if self.stream.read_line(&mut line).await? == 0 {
                bail!("the server closed the connection");
            }
            let line = line.trim_end();
            let code = line.get(..3).and_then(|c| c.parse().ok());
            let code = code.with_context(|| format!("not an SMTP reply: {line:?}"))?;
            lines.push(line.get(4..).unwrap_or_default().to_owned());
            if line.as_bytes().get(3) != Some(&b'-') {
                return Ok(Reply { code, lines });
            }
        }
    }

    /// Reads a reply and checks its code.
    ///
    /// # Errors
    ///
    /// Fails if the code differs.
    pub async fn expect(&mut self, code: u16) -> Result<Reply> {
        let reply = self.reply().await?;
        if reply.code != code {
            bail!("expected {code}, got {} {}", reply.code, reply.lines.join(" / "));
        }
        Ok(reply)
    }
}
