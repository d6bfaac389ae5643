//! A proxy that adds renewal information (RFC 9773) to Pebble, which lacks it before version 2.5.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::{Context as _, Result};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use serde_json::{Value, json};
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWriteExt as _, BufReader,
};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::Pebble;
use crate::certificates::{Identity, client_config};

/// What the proxy answers, and what it has seen.
#[derive(Debug, Default)]
pub struct Script {
    /// The response to every request for renewal information.
    pub info: Value,
    /// Whether an order that replaces a certificate is refused.
    pub is_already_replaced: bool,
    /// The identifier in each request for renewal information.
    pub asked: Vec<String>,
    /// The field `replaces` of each order.
    pub replaces: Vec<Option<String>>,
}

/// The proxy, on loopback. It stops when dropped.
#[derive(Debug)]
pub struct RenewalInfoProxy {
    /// The directives that make a node order through the proxy.
    pub directives: String,
    script: Arc<Mutex<Script>>,
    task: JoinHandle<()>,
}

struct Server {
    own_address: String,
    pebble: String,
    acceptor: TlsAcceptor,
    connector: TlsConnector,
    script: Arc<Mutex<Script>>,
}

/// An HTTP request or response.
struct Message {
    /// The first line and the fields, without `Content-Length`.
    head: String,
    body: Vec<u8>,
}

impl RenewalInfoProxy {
    /// Starts a proxy with the certificate of Pebble's web server.
    ///
    /// # Errors
    ///
    /// Fails if Pebble's files cannot be read, or the proxy cannot listen.
    pub async fn start(pebble: &Pebble) -> Result<Self> {
        let read = |name: &str| std::fs::read_to_string(pebble.directory.join(name));
        let identity = Identity { certificate_pem: read("web.pem")?, key_pem: read("web.pem")? };
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let server = Arc::new(Server {
            own_address: listener.local_addr()?.to_string(),
            pebble: pebble.address.clone(),
            acceptor: identity.server_config(None)?.into(),
            connector: client_config(&read("web-ca.pem")?)?.into(),
            script: Arc::default(),
        });
        let directives = pebble.directives.replace(&server.pebble, &server.own_address);
        let script = Arc::clone(&server.script);
        let task = tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                if let Err(error) = Box::pin(server.serve(client)).await {
                    eprintln!("the proxy of Pebble: {error:#}");
                }
            }
        });
        Ok(Self { directives, script, task })
    }

    /// Locks the script.
    pub fn script(&self) -> MutexGuard<'_, Script> {
        lock(&self.script)
    }
}

impl Drop for RenewalInfoProxy {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn lock(script: &Mutex<Script>) -> MutexGuard<'_, Script> {
    script.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Server {
    async fn serve(&self, client: TcpStream) -> Result<()> {
        let mut client = self.acceptor.accept(client).await?;
        let request = Message::read(&mut client).await?;
        let path = request.head.split(' ').nth(1).context("no path")?;
        let response = match (path, path.strip_prefix("/renewal-info/")) {
            (_, Some(id)) => self.renewal_info(id),
            ("/dir", _) => {
                let url = format!("https://{}/renewal-info", self.own_address);
                self.forward_adding(&request, "renewalInfo", &url).await?
            }
            ("/order-plz", _) => self.new_order(&request).await?,
            _ => self.forward(&request).await?,
        };
        client.write_all(&response).await?;
        Ok(client.shutdown().await?)
    }

    fn renewal_info(&self, id: &str) -> Vec<u8> {
        let mut script = lock(&self.script);
        script.asked.push(id.to_owned());
        Message::response("200 OK\r\nRetry-After: 21600", &script.info).bytes()
    }

    async fn new_order(&self, request: &Message) -> Result<Vec<u8>> {
        let signed: Value = serde_json::from_slice(&request.body)?;
        let payload = signed["payload"].as_str().context("no payload")?;
        let order: Value = serde_json::from_slice(&BASE64_URL_SAFE_NO_PAD.decode(payload)?)?;
        let replaces = order["replaces"].as_str();
        lock(&self.script).replaces.push(replaces.map(str::to_owned));
        let is_refused = lock(&self.script).is_already_replaced;
        match replaces {
            None => self.forward(request).await,
            Some(_) if is_refused => {
                let kind = "urn:ietf:params:acme:error:alreadyReplaced";
                Ok(Message::response("409 Conflict", &json!({"type": kind, "status": 409})).bytes())
            }
            Some(id) => self.forward_adding(request, "replaces", id).await,
        }
    }

    /// Returns Pebble's response. Its URLs lead to the proxy, because it builds them from `Host`.
    async fn forward(&self, request: &Message) -> Result<Vec<u8>> {
        let stream = TcpStream::connect(&self.pebble).await?;
        let mut stream = self.connector.connect("127.0.0.1".try_into()?, stream).await?;
        stream.write_all(&request.bytes()).await?;
        stream.flush().await?;
        let mut response = Vec::new();
        stream.read_to_end(&mut response).await?;
        Ok(response)
    }

    /// Returns Pebble's response, with one more field in its JSON object.
    async fn forward_adding(&self, request: &Message, name: &str, value: &str) -> Result<Vec<u8>> {
        let Message { head, body } = Message::read(&self.forward(request).await?[..]).await?;
        let mut object: Value = serde_json::from_slice(&body)?;
        object[name] = value.into();
        Ok(Message { head, body: object.to_string().into_bytes() }.bytes())
    }
}

impl Message {
    fn response(status: &str, body: &Value) -> Self {
        let head = format!("HTTP/1.1 {status}\r\nContent-Type: application/json\r\n");
        Self { head, body: body.to_string().into_bytes() }
    }

    async fn read(stream: impl AsyncRead + Unpin) -> Result<Self> {
        let (mut stream, mut head, mut length) = (BufReader::new(stream), String::new(), 0);
        loop {
            let mut line = String::new();
            stream.read_line(&mut line).await?;
            match line.to_ascii_lowercase().strip_prefix("content-length:") {
                Some(number) => length = number.trim().parse()?,
                None if line.trim().is_empty() => break,
                None => head.push_str(&line),
            }
        }
        let mut body = vec![0; length];
        stream.read_exact(&mut body).await?;
        Ok(Self { head, body })
    }

    fn bytes(&self) -> Vec<u8> {
        let head = format!("{}Content-Length: {}\r\n\r\n", self.head, self.body.len());
        [head.as_bytes(), &self.body].concat()
    }
}
