//! A minimal HTTPS server that sends the same response to every request.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::Result;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use crate::certificates::Identity;

/// A running server; it stops with the runtime.
#[derive(Clone, Debug)]
pub struct HttpsServer {
    /// The address on which it listens.
    pub address: SocketAddr,
    answer: Arc<Mutex<String>>,
}

impl HttpsServer {
    /// Starts a server on loopback that initially responds with `404`.
    ///
    /// # Errors
    ///
    /// Fails if no port can be bound or the certificate is unusable.
    pub async fn start(identity: &Identity) -> Result<Self> {
        let acceptor = TlsAcceptor::from(identity.server_config(None)?);
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?;
        let web = Self { address, answer: Arc::default() };
        web.answer("404 Not Found", "");
        let answer = Arc::clone(&web.answer);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (acceptor, answer) = (acceptor.clone(), Arc::clone(&answer));
                tokio::spawn(async move {
                    let Ok(mut stream) = acceptor.accept(stream).await else { return };
                    let mut head = Vec::new();
                    while !head.ends_with(b"\r\n\r\n") && head.len() < 16_384 {
                        match stream.read_u8().await {
                            Ok(byte) => head.push(byte),
                            Err(_) => return,
                        }
                    }
                    let text = answer.lock().unwrap_or_else(PoisonError::into_inner).clone();
                    // Write errors are ignored, because the client may have disconnected.
                    let _ = stream.write_all(text.as_bytes()).await;
                    let _ = stream.shutdown().await;
                });
            }
        });
        Ok(web)
    }

    /// Sets the response for all further requests.
    pub fn answer(&self, status: &str, text: &str) {
        let length = text.len();
        let whole = format!(
            "HTTP/1.1 {status}\r\nContent-Type: text/plain\r\nContent-Length: {length}\r\n\r\n{text}"
        );
        *self.answer.lock().unwrap_or_else(PoisonError::into_inner) = whole;
    }
}
