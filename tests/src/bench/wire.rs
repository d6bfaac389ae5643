//! A buffered SMTP stream for the benchmark's client and server, with large reads and zero-copy
//! parsing.

use std::io::{Error, ErrorKind, Result};
use std::ops::Range;

use memchr::memchr;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

/// The buffer size: enough for a whole TLS record and several small messages.
const BUFFER_SIZE: usize = 64 << 10;

/// The socket under rustls. rustls reads 4 KiB at a time, and the buffer combines several such
/// reads into one system call.
pub type Socket = BufReader<TcpStream>;

/// Wraps a socket in a read buffer for use under TLS.
#[must_use]
pub fn for_tls(stream: TcpStream) -> Socket {
    BufReader::with_capacity(BUFFER_SIZE, stream)
}

/// The buffer size for replies. It is small, so that a client that connects often spends little
/// time allocating.
const REPLY_BUFFER_SIZE: usize = 4 << 10;

/// A stream with its read buffer.
#[derive(Debug)]
pub struct Wire<S> {
    stream: S,
    buffer: Vec<u8>,
    ahead: Range<usize>,
    /// The last line consumed; valid until the next read.
    line: Range<usize>,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Wire<S> {
    /// Wraps a stream with a buffer large enough for message data.
    pub fn new(stream: S) -> Self {
        Self::with_capacity(stream, BUFFER_SIZE)
    }

    /// Wraps a stream with a small buffer, for a client that reads only replies.
    pub fn for_client(stream: S) -> Self {
        Self::with_capacity(stream, REPLY_BUFFER_SIZE)
    }

    fn with_capacity(stream: S, capacity: usize) -> Self {
        Self { stream, buffer: vec![0; capacity], ahead: 0..0, line: 0..0 }
    }

    /// Returns the underlying stream.
    ///
    /// # Errors
    ///
    /// Fails if unconsumed input is buffered, which means that the peer sent data too early.
    pub fn into_inner(self) -> Result<S> {
        if self.ahead.is_empty() {
            return Ok(self.stream);
        }
        Err(Error::new(ErrorKind::InvalidData, "unexpected data before the TLS handshake"))
    }

    /// The buffered input that has not been consumed yet.
    #[must_use]
    pub fn ahead(&self) -> &[u8] {
        &self.buffer[self.ahead.clone()]
    }

    /// Consumes `count` buffered bytes.
    pub fn take(&mut self, count: usize) {
        self.ahead.start = (self.ahead.start + count).min(self.ahead.end);
    }

    /// Consumes a line if a complete one is buffered; [`Wire::line`] then returns it.
    pub fn take_line(&mut self) -> bool {
        let Some(end) = memchr(b'\n', self.ahead()) else { return false };
        self.line = self.ahead.start..self.ahead.start + end;
        self.take(end + 1);
        true
    }

    /// The last line consumed, without its line ending.
    #[must_use]
    pub fn line(&self) -> &[u8] {
        self.buffer[self.line.clone()].trim_ascii_end()
    }

    /// Reads more input into the buffer.
    ///
    /// # Errors
    ///
    /// Fails at the end of the stream, on an I/O error, or if the buffer is full.
    pub async fn fill(&mut self) -> Result<()> {
        self.buffer.copy_within(self.ahead.clone(), 0);
        self.ahead = 0..self.ahead.len();
        self.line = 0..0;
        if self.ahead.end == self.buffer.len() {
            return Err(Error::new(ErrorKind::InvalidData, "line too long"));
        }
        let count = self.stream.read(&mut self.buffer[self.ahead.end..]).await?;
        if count == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        self.ahead.end += count;
        Ok(())
    }

    /// Writes and flushes all of `bytes`.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error.
    pub async fn write(&mut self, bytes: &[u8]) -> Result<()> {
        self.stream.write_all(bytes).await?;
        self.stream.flush().await
    }

    /// Reads a complete reply and returns its code; [`Wire::line`] then returns its last line.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error, or if the input is not an SMTP reply.
    pub async fn reply(&mut self) -> Result<u16> {
        loop {
            while self.take_line() {
                let line = self.line();
                let code =
                    line.get(..3).and_then(|code| std::str::from_utf8(code).ok()?.parse().ok());
                let code = code.ok_or_else(|| self.unexpected())?;
                if line.get(3) != Some(&b'-') {
                    return Ok(code);
                }
            }
            self.fill().await?;
        }
    }

    /// Reads a reply that must have this code.
    ///
    /// # Errors
    ///
    /// Fails if the code differs; the error contains the reply's last line.
    pub async fn expect(&mut self, code: u16) -> Result<()> {
        if self.reply().await? == code { Ok(()) } else { Err(self.unexpected()) }
    }

    /// An error that quotes the last line consumed.
    #[must_use]
    pub fn unexpected(&self) -> Error {
        Error::other(format!("unexpected reply: {}", String::from_utf8_lossy(self.line())))
    }
}
