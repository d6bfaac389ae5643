//! The HTTP POST client for webhooks, content filters and `type http-delivery`. It supports plain
//! HTTP and verified TLS, client certificates, and extra headers from a file. It uses connect and
//! idle timeouts rather than an overall deadline.
//!
//! It does not follow redirects or use a proxy. Only a client from [`with_connection_reuse`] reuses
//! connections.

mod headers;
mod signature;

use std::io::Write as _;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_config::settings::{ClientTls, Endpoint, WebhookSecret};
use convoy_dns::Resolve;
use convoy_tls::cert::roots::Roots;
use convoy_tls::connector::verify::VerifyMode;
use convoy_tls::connector::{Connector, Established};
use flate2::Compression;
use flate2::write::GzEncoder;
use http_body_util::Full;
use hyper::header::{
    AUTHORIZATION, CONNECTION, CONTENT_ENCODING, CONTENT_TYPE, HOST, HeaderMap, HeaderName,
    HeaderValue, RETRY_AFTER, USER_AGENT,
};
use hyper::{Request, StatusCode};
use tokio::net::TcpStream;
use tokio::time::timeout;

pub use self::headers::{HeaderFileError, load as load_headers};
use crate::connect::{ConnectError, NamedBy, connect, connect_to, resolve};
use crate::connection::{BodyEnd, BodyLimits, Connection, ExchangeError, Received};
use crate::pool::{self, Key, Pool};
use crate::stream::Stream;
use crate::tls_cache::TlsCache;

/// How long certificate files are cached. They are then read again, so that renewed certificates
/// take effect.
const CONNECTOR_CACHE_TTL: Duration = Duration::from_secs(60);
/// Maximum number of bytes read from the body of a [`Reply`].
const MAX_BODY_BYTES: usize = 4 << 10;
/// The body of a [`Reply`] is needed only for the log, so it is not awaited for long.
const REPLY_LIMITS: BodyLimits =
    BodyLimits { max_bytes: MAX_BODY_BYTES, time: Some(Duration::from_secs(1)) };

/// The content of a POST request.
#[derive(Clone, Debug)]
pub struct Post {
    /// `Content-Type`.
    pub media_type: &'static str,
    /// `Idempotency-Key`.
    pub key: String,
    /// The request body.
    pub body: Bytes,
}

/// An HTTP response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    /// The status code.
    pub status: u16,
    /// The status code with its standard reason phrase.
    pub phrase: String,
    /// The delay that the server requests in `Retry-After`.
    pub retry_after: Option<Duration>,
    /// The start of the response body.
    pub text: String,
}

/// Why a request has no response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PostError {
    /// The request could not be built, or no connection could be established.
    #[error("{0}")]
    Unsent(String),
    /// The connection failed during the exchange.
    #[error("{0}")]
    Broken(String),
    /// The server stayed silent during the exchange.
    #[error("{0}")]
    TimedOut(String),
}

impl From<ExchangeError> for PostError {
    fn from(error: ExchangeError) -> Self {
        match error {
            ExchangeError::Failed(_) => Self::Broken(error.to_string()),
            ExchangeError::TimedOut(_) => Self::TimedOut(error.to_string()),
        }
    }
}

/// A prepared request that is ready to be sent.
#[derive(Debug)]
pub struct PreparedPost(Request<Full<Bytes>>);

/// An HTTP connection for a single request.
#[derive(Debug)]
pub struct HttpConnection {
    stream: Stream,
    server: pool::Server,
    /// The local address.
    pub local: SocketAddr,
    /// The server's address.
    pub remote: SocketAddr,
    /// The TLS parameters, if the connection is encrypted.
    pub tls: Option<Established>,
}

/// An HTTP client for POST requests.
pub struct HttpPoster {
    dns: Arc<dyn Resolve>,
    connectors: TlsCache<ClientTls, Connector>,
    /// `None` if every request gets a new connection.
    pool: Option<Arc<Pool>>,
}

impl std::fmt::Debug for HttpPoster {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Posting").finish_non_exhaustive()
    }
}

/// Creates a client whose `post`, `post_signed` and `query` reuse connections.
///
/// A server can close an idle connection just as a request is sent, so a request that fails on a
/// reused connection is repeated once on a new one. The server may thus receive it twice, with the
/// same `Idempotency-Key`. [`HttpPoster::open`] still opens a new connection every time.
#[must_use]
pub fn with_connection_reuse(dns: Arc<dyn Resolve>) -> HttpPoster {
    HttpPoster { pool: Some(Pool::shared()), ..HttpPoster::new(dns) }
}

impl HttpPoster {
    /// Creates a client that resolves host names with `dns`.
    #[must_use]
    pub fn new(dns: Arc<dyn Resolve>) -> Self {
        Self { dns, connectors: TlsCache::new(CONNECTOR_CACHE_TTL), pool: None }
    }

    /// Sends one request, without retries. A response with an error status is not a failure.
    ///
    /// # Errors
    ///
    /// Fails with a description if there is no response. The server may still have received the
    /// request.
    pub async fn post(&self, to: &Endpoint, post: Post) -> Result<Reply, String> {
        self.post_signed(to, post, &[]).await
    }

    /// Like [`Self::post`], with an optional value for `Authorization`.
    ///
    /// # Errors
    ///
    /// As [`Self::post`].
    pub async fn post_authorized(
        &self,
        to: &Endpoint,
        post: Post,
        authorization: Option<String>,
    ) -> Result<Reply, String> {
        let mut ready = prepare(to, post).await?;
        ready.authorize(authorization)?;
        let received = Box::pin(self.exchange(to, ready, REPLY_LIMITS)).await;
        received.map(reply).map_err(|error| error.to_string())
    }

    /// Like [`Self::post`], with a Standard Webhooks signature for each of `secrets`.
    ///
    /// # Errors
    ///
    /// As [`Self::post`].
    pub async fn post_signed(
        &self,
        to: &Endpoint,
        post: Post,
        secrets: &[WebhookSecret],
    ) -> Result<Reply, String> {
        Box::pin(self.attempt(to, post, secrets)).await.map_err(|error| error.to_string())
    }

    /// Like [`Self::post_signed`], for a caller that acts on the kind of error.
    ///
    /// # Errors
    ///
    /// Fails if there is no response.
    pub async fn attempt(
        &self,
        to: &Endpoint,
        post: Post,
        secrets: &[WebhookSecret],
    ) -> Result<Reply, PostError> {
        let ready = prepare_signed(to, post, secrets).await.map_err(PostError::Unsent)?;
        Box::pin(self.exchange(to, ready, REPLY_LIMITS)).await.map(reply)
    }

    /// Like [`Self::post_signed`], for a caller that needs the response body. Returns the status
    /// and the body, of which at most `max_bytes` are read.
    ///
    /// # Errors
    ///
    /// As [`Self::post`], and if the body ends prematurely.
    pub async fn query(
        &self,
        to: &Endpoint,
        post: Post,
        secrets: &[WebhookSecret],
        max_bytes: usize,
    ) -> Result<(u16, Vec<u8>), String> {
        let ready = prepare_signed(to, post, secrets).await?;
        let exchanging = Box::pin(self.exchange(to, ready, BodyLimits { max_bytes, time: None }));
        let Received { head, body, end } = exchanging.await.map_err(|error| error.to_string())?;
        match end {
            BodyEnd::Complete | BodyEnd::LimitReached => Ok((head.status.as_u16(), body)),
            BodyEnd::Failed(error) => Err(format!("the response is incomplete: {error}")),
        }
    }

    /// Like [`Self::attempt`], with an optional value for `Authorization`. It never reuses a
    /// connection, which another caller may have opened to any address.
    ///
    /// An untrusted URL comes with `permits`. Its host is resolved once, without search domains,
    /// and only the addresses for which `permits` is true are used.
    ///
    /// # Errors
    ///
    /// As [`Self::post`], and if no address is permitted. That error does not name the addresses.
    pub async fn post_guarded(
        &self,
        to: &Endpoint,
        post: Post,
        (secret, authorization): (WebhookSecret, Option<String>),
        permits: Option<&(dyn Fn(IpAddr) -> bool + Sync)>,
    ) -> Result<Reply, PostError> {
        let mut ready = prepare_signed(to, post, &[secret]).await.map_err(PostError::Unsent)?;
        ready.authorize(authorization).map_err(PostError::Unsent)?;
        let PreparedPost(request) = ready;
        let unconnected = |error| PostError::Unsent(connect_error(to, error));
        let named_by = if permits.is_some() { NamedBy::ThirdParty } else { NamedBy::Operator };
        let found = resolve(&*self.dns, &to.url.host, named_by).await;
        let mut addresses = found.map_err(unconnected)?;
        addresses.retain(|address| permits.is_none_or(|permits| permits(*address)));
        if addresses.is_empty() {
            let text = format!("{} has only internal addresses, which are refused", to.url.host);
            return Err(PostError::Unsent(text));
        }
        let stream = connect_to(addresses, to.url.port, to.connect_timeout).await;
        let opened = Box::pin(self.secure(to, stream.map_err(unconnected)?)).await;
        let opened = opened.map_err(PostError::Unsent)?;
        // Unlike `HttpConnection::send`, this does not close the idle connections of other callers.
        let mut connection = Connection::new(opened.stream).await?;
        let exchanging = connection.exchange_with_timeout(request, REPLY_LIMITS, to.io_timeout);
        Ok(reply(Box::pin(exchanging).await?))
    }

    /// Connects to a server and, for HTTPS, verifies its certificate.
    ///
    /// # Errors
    ///
    /// Fails with a description if no connection can be established. Nothing has been sent in that
    /// case.
    pub async fn open(&self, to: &Endpoint) -> Result<HttpConnection, String> {
        Pool::shared().prioritise(&pool::server(to), Box::pin(self.connect(to))).await
    }

    async fn connect(&self, to: &Endpoint) -> Result<HttpConnection, String> {
        let server = (to.url.host.as_str(), to.url.port);
        let stream = connect(&*self.dns, server, NamedBy::Operator, to.connect_timeout).await;
        self.secure(to, stream.map_err(|error| connect_error(to, error))?).await
    }

    /// Makes the TLS handshake, if the URL asks for one.
    async fn secure(&self, to: &Endpoint, stream: TcpStream) -> Result<HttpConnection, String> {
        let lost = |error: std::io::Error| format!("the connection was lost: {error}");
        let (local, remote) = (stream.local_addr(), stream.peer_addr());
        let (local, remote) = (local.map_err(lost)?, remote.map_err(lost)?);
        let (stream, tls) = if to.url.encrypted {
            let connector = self.connectors.get(&to.tls, connector).await?;
            let handshake = connector.connect(stream, &to.url.host, &VerifyMode::Pkix);
            let timed_out = |_| format!("no TLS within {} s", to.io_timeout.as_secs());
            let handshake_result = timeout(to.io_timeout, handshake).await.map_err(timed_out)?;
            let (stream, established) = handshake_result.map_err(|error| error.to_string())?;
            (Stream::Tls(Box::new(stream)), Some(established))
        } else {
            (Stream::Plain(stream), None)
        };
        Ok(HttpConnection { stream, server: pool::server(to), local, remote, tls })
    }

    async fn exchange(
        &self,
        to: &Endpoint,
        PreparedPost(mut request): PreparedPost,
        limits: BodyLimits,
    ) -> Result<Received, PostError> {
        let Some(pool) = &self.pool else {
            let opened = self.open(to).await.map_err(PostError::Unsent)?;
            return Ok(opened.exchange(request, limits, to.io_timeout).await?.1);
        };
        request.headers_mut().remove(CONNECTION);
        let key = Key::new(&self.dns, to);
        let (connection, received) = match reuse(pool.take(&key), to, &request, limits).await? {
            Some(exchanged) => exchanged,
            None => {
                let opened = self.open(to).await.map_err(PostError::Unsent)?;
                opened.exchange(request, limits, to.io_timeout).await?
            }
        };
        // A server that refuses a request may not have read its body.
        if received.head.status.is_success() && matches!(received.end, BodyEnd::Complete) {
            pool.put(key, connection);
        }
        Ok(received)
    }
}

/// Makes an exchange on an idle connection. Returns `None` if the request needs a new connection,
/// because there is no idle one or the server has given it up.
async fn reuse(
    idle: Option<Connection>,
    to: &Endpoint,
    request: &Request<Full<Bytes>>,
    limits: BodyLimits,
) -> Result<Option<(Connection, Received)>, PostError> {
    let Some(mut connection) = idle else { return Ok(None) };
    match connection.exchange_with_timeout(request.clone(), limits, to.io_timeout).await {
        // Some servers send 408 when they close an idle connection (RFC 9110 15.5.9).
        Ok(received) if received.head.status == StatusCode::REQUEST_TIMEOUT => Ok(None),
        Ok(received) => Ok(Some((connection, received))),
        Err(ExchangeError::Failed(_)) => Ok(None),
        Err(error @ ExchangeError::TimedOut(_)) => Err(error.into()),
    }
}

fn connector(settings: &ClientTls) -> Result<Connector, String> {
    let system = settings.ca_file.is_none().then(Roots::system).flatten().map(Arc::new);
    Connector::new(settings, system.as_ref()).map_err(|error| error.to_string())
}

fn connect_error(to: &Endpoint, error: ConnectError) -> String {
    match error {
        ConnectError::Lookup(error) => format!("{}: {error}", to.url.host),
        ConnectError::NoAddress => format!("{} has no address", to.url.host),
        ConnectError::Failed(server, error) => format!("cannot connect to {server}: {error}"),
        ConnectError::TimedOut(server) => {
            format!("no connection to {server} within {} s", to.connect_timeout.as_secs())
        }
    }
}

impl PreparedPost {
    fn authorize(&mut self, authorization: Option<String>) -> Result<(), String> {
        if let Some(value) = authorization {
            let value = HeaderValue::try_from(value).map_err(|error| error.to_string())?;
            self.0.headers_mut().insert(AUTHORIZATION, value);
        }
        Ok(())
    }

    /// Adds the headers of a signature. They replace extra headers of the same name.
    async fn sign(&mut self, post: Post, secrets: Vec<WebhookSecret>) -> Result<(), String> {
        let signing = move || signature::headers(&post.key, &post.body, &secrets, Timestamp::now());
        let headers = tokio::task::spawn_blocking(signing).await;
        for (name, value) in headers.map_err(|error| error.to_string())? {
            let value = HeaderValue::try_from(value).map_err(|error| error.to_string())?;
            self.0.headers_mut().insert(name, value);
        }
        Ok(())
    }
}

impl HttpConnection {
    /// Sends the request and waits for the response. It times out if there is no I/O for
    /// `time_limit`.
    ///
    /// # Errors
    ///
    /// Fails with a description if there is no response. The server may still have received the
    /// request.
    pub async fn send(
        self,
        PreparedPost(request): PreparedPost,
        time_limit: Duration,
    ) -> Result<Reply, String> {
        let (_closed, received) = self
            .exchange(request, REPLY_LIMITS, time_limit)
            .await
            .map_err(|error| error.to_string())?;
        Ok(reply(received))
    }

    /// Makes the first exchange.
    async fn exchange(
        self,
        request: Request<Full<Bytes>>,
        limits: BodyLimits,
        io_timeout: Duration,
    ) -> Result<(Connection, Received), PostError> {
        let mut connection = Connection::new(self.stream).await?;
        let exchanging = Box::pin(connection.exchange_with_timeout(request, limits, io_timeout));
        let received = Pool::shared().prioritise(&self.server, exchanging).await?;
        Ok((connection, received))
    }
}

/// Builds the request: reads the file of extra headers, and compresses the body if that is
/// configured.
///
/// # Errors
///
/// Fails with a description if the header file is unusable.
pub async fn prepare(to: &Endpoint, post: Post) -> Result<PreparedPost, String> {
    let (file, gzip) = (to.extra_headers.clone(), to.gzip);
    let body = post.body.clone();
    let reading = tokio::task::spawn_blocking(move || {
        let headers = file.map_or_else(|| Ok(HeaderMap::new()), |file| load_headers(&file));
        let body = if gzip { compressed(&body)? } else { body };
        Ok::<_, String>((headers.map_err(|fault| fault.to_string())?, body))
    });
    let (extra, body) = reading.await.map_err(|error| error.to_string())??;
    request(to, &post, extra, body).map(PreparedPost)
}

async fn prepare_signed(
    to: &Endpoint,
    post: Post,
    secrets: &[WebhookSecret],
) -> Result<PreparedPost, String> {
    let mut ready = prepare(to, post.clone()).await?;
    if !secrets.is_empty() {
        ready.sign(post, secrets.to_vec()).await?;
    }
    Ok(ready)
}

fn compressed(body: &[u8]) -> Result<Bytes, String> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    let gzipped = encoder.write_all(body).and_then(|()| encoder.finish());
    gzipped.map(Bytes::from).map_err(|error| error.to_string())
}

/// Builds the HTTP request. The operator's extra headers replace built-in ones of the same name.
fn request(
    to: &Endpoint,
    post: &Post,
    extra: HeaderMap,
    body: Bytes,
) -> Result<Request<Full<Bytes>>, String> {
    let mut request = Request::post(&to.url.path)
        .body(Full::new(body))
        .map_err(|error| format!("the URL at {}: {error}", to.url.authority()))?;
    let mut own = |name: HeaderName, value: &str| {
        let value = HeaderValue::from_str(value).map_err(|error| error.to_string())?;
        request.headers_mut().insert(name, value);
        Ok::<_, String>(())
    };
    own(HOST, &to.url.authority())?;
    own(USER_AGENT, concat!("Convoy/", env!("CARGO_PKG_VERSION")))?;
    own(CONNECTION, "close")?;
    own(CONTENT_TYPE, post.media_type)?;
    own(HeaderName::from_static("idempotency-key"), &post.key)?;
    if to.gzip {
        own(CONTENT_ENCODING, "gzip")?;
    }
    for name in extra.keys() {
        request.headers_mut().remove(name);
    }
    request.headers_mut().extend(extra);
    Ok(request)
}

/// Summarises a response. The status code counts even if the body could not be read.
fn reply(Received { head, body, .. }: Received) -> Reply {
    let asked = head.headers.get(RETRY_AFTER).and_then(|value| value.to_str().ok());
    let retry_after = asked.and_then(|seconds| seconds.trim().parse().ok());
    Reply {
        status: head.status.as_u16(),
        phrase: head.status.to_string(),
        retry_after: retry_after.map(Duration::from_secs),
        text: String::from_utf8_lossy(&body).into_owned(),
    }
}

#[cfg(test)]
mod tests;
