//! The HTTP POST client for webhooks, content filters and `type http-delivery`. It supports plain
//! HTTP and verified TLS, client certificates, and extra headers from a file. It uses connect and
//! idle timeouts rather than an overall deadline.
//!
//! It does not follow redirects, use a proxy or reuse connections.

mod headers;
mod idle_timeout;
mod signature;

use std::collections::HashMap;
use std::io::Write as _;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use convoy_base::clock::{Instant, Timestamp, monotonic};
use convoy_config::settings::{ClientTls, Endpoint, WebhookSecret};
use convoy_dns::Resolve;
use convoy_tls::cert::roots::Roots;
use convoy_tls::connector::verify::VerifyMode;
use convoy_tls::connector::{Connector, Established};
use flate2::Compression;
use flate2::write::GzEncoder;
use http_body_util::{BodyExt as _, Full};
use hyper::header::{
    CONNECTION, CONTENT_ENCODING, CONTENT_TYPE, HOST, HeaderMap, HeaderName, HeaderValue,
    RETRY_AFTER, USER_AGENT,
};
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::client::TlsStream;

pub use self::headers::{HeaderFileError, load as load_headers};
use self::idle_timeout::ActivityStream;

/// How long certificate files are cached. They are then read again, so that renewed certificates
/// take effect.
const CONNECTOR_CACHE_TTL: Duration = Duration::from_secs(60);
/// Maximum number of addresses to try.
const MAX_ADDRESSES: usize = 4;
/// The two limits are the maximum size of the response headers, and the maximum number of bytes
/// read from the response body.
const MAX_HEADER_BYTES: usize = 16 << 10;
const MAX_BODY_BYTES: usize = 4 << 10;
/// How long to wait for the response body, which is needed only for the log.
const BODY_TIMEOUT: Duration = Duration::from_secs(1);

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

/// A prepared request that is ready to be sent.
#[derive(Debug)]
pub struct PreparedPost(Request<Full<Bytes>>);

/// An HTTP connection for a single request.
#[derive(Debug)]
pub struct HttpConnection {
    stream: Stream,
    /// The local address.
    pub local: SocketAddr,
    /// The server's address.
    pub remote: SocketAddr,
    /// The TLS parameters, if the connection is encrypted.
    pub tls: Option<Established>,
}

#[derive(Debug)]
enum Stream {
    Plain(TcpStream),
    Tls(Box<TlsStream<TcpStream>>),
}

/// An HTTP client for POST requests.
pub struct HttpPoster {
    dns: Arc<dyn Resolve>,
    connectors: Mutex<HashMap<ClientTls, (Instant, Arc<Connector>)>>,
}

impl std::fmt::Debug for HttpPoster {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Posting").finish_non_exhaustive()
    }
}

impl HttpPoster {
    /// Creates a client that resolves host names with `dns`.
    #[must_use]
    pub fn new(dns: Arc<dyn Resolve>) -> Self {
        Self { dns, connectors: Mutex::default() }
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
        let ready = prepare_signed(to, post, secrets).await?;
        self.open(to).await?.send(ready, to.io_timeout).await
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
        let PreparedPost(request) = prepare_signed(to, post, secrets).await?;
        let read = move |response: Response<hyper::body::Incoming>| async move {
            let (status, mut body) = (response.status().as_u16(), Vec::new());
            let reading = read_body_prefix(response.into_body(), &mut body, max_bytes).await;
            reading.map_err(|error| format!("the response is incomplete: {error}"))?;
            Ok((status, body))
        };
        match self.open(to).await?.stream {
            Stream::Plain(stream) => exchange(stream, request, to.io_timeout, read).await?,
            Stream::Tls(stream) => exchange(*stream, request, to.io_timeout, read).await?,
        }
    }

    /// Connects to a server and, for HTTPS, verifies its certificate.
    ///
    /// # Errors
    ///
    /// Fails with a description if no connection can be established. Nothing has been sent in that
    /// case.
    pub async fn open(&self, to: &Endpoint) -> Result<HttpConnection, String> {
        let stream = self.connect(to).await?;
        let lost = |error: std::io::Error| format!("the connection was lost: {error}");
        let (local, remote) = (stream.local_addr(), stream.peer_addr());
        let (local, remote) = (local.map_err(lost)?, remote.map_err(lost)?);
        if !to.url.encrypted {
            return Ok(HttpConnection { stream: Stream::Plain(stream), local, remote, tls: None });
        }
        let connector = self.connector(&to.tls).await?;
        let handshake = connector.connect(stream, &to.url.host, &VerifyMode::Pkix);
        let timed_out = |_| format!("no TLS within {} s", to.io_timeout.as_secs());
        let handshake_result = timeout(to.io_timeout, handshake).await.map_err(timed_out)?;
        let (stream, established) = handshake_result.map_err(|error| error.to_string())?;
        Ok(HttpConnection {
            stream: Stream::Tls(Box::new(stream)),
            local,
            remote,
            tls: Some(established),
        })
    }

    /// Tries the addresses in order, each with its own timeout, so that an unresponsive one does
    /// not block the others.
    async fn connect(&self, to: &Endpoint) -> Result<TcpStream, String> {
        let (url, time_limit) = (&to.url, to.connect_timeout);
        let addresses = match url.host.parse::<IpAddr>() {
            Ok(address) => vec![address],
            Err(_) => {
                let found = self.dns.addresses(url.host.clone()).await;
                found.map_err(|error| format!("{}: {error}", url.host))?
            }
        };
        let mut last = format!("{} has no address", url.host);
        for address in addresses.into_iter().take(MAX_ADDRESSES) {
            let server = SocketAddr::new(address, url.port);
            last = match timeout(time_limit, TcpStream::connect(server)).await {
                Ok(Ok(stream)) => return Ok(stream),
                Ok(Err(error)) => format!("cannot connect to {server}: {error}"),
                Err(_late) => {
                    format!("no connection to {server} within {} s", time_limit.as_secs())
                }
            };
        }
        Err(last)
    }

    async fn connector(&self, tls: &ClientTls) -> Result<Arc<Connector>, String> {
        let now = monotonic();
        self.connectors
            .lock()
            .retain(|_, (made, _)| now.duration_since(*made) < CONNECTOR_CACHE_TTL);
        if let Some((_, known)) = self.connectors.lock().get(tls) {
            return Ok(Arc::clone(known));
        }
        let settings = tls.clone();
        let making = tokio::task::spawn_blocking(move || {
            let system = settings.ca_file.is_none().then(Roots::system).flatten().map(Arc::new);
            Connector::new(&settings, system.as_ref())
        });
        let made = making.await.map_err(|error| error.to_string())?;
        let made = Arc::new(made.map_err(|error| error.to_string())?);
        self.connectors.lock().insert(tls.clone(), (now, Arc::clone(&made)));
        Ok(made)
    }
}

impl PreparedPost {
    /// Adds the headers of a signature. They replace extra headers of the same name.
    async fn sign(&mut self, post: Post, secrets: Vec<WebhookSecret>) -> Result<(), String> {
        let signing = move || signature::headers(&post, &secrets, Timestamp::now());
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
        match self.stream {
            Stream::Plain(stream) => exchange(stream, request, time_limit, read).await,
            Stream::Tls(stream) => exchange(*stream, request, time_limit, read).await,
        }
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
        .map_err(|error| format!("{}: {error}", to.url))?;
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

/// Sends the request and reads the response. Fails if the server neither reads nor writes for
/// `time_limit`.
async fn exchange<S, F: Future>(
    stream: S,
    request: Request<Full<Bytes>>,
    time_limit: Duration,
    read: impl FnOnce(Response<hyper::body::Incoming>) -> F,
) -> Result<F::Output, String>
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let (stream, progress) = ActivityStream::new(stream);
    let failed = |error: hyper::Error| format!("HTTP failed: {error}");
    let exchanging = async {
        let mut builder = hyper::client::conn::http1::Builder::new();
        builder.max_buf_size(MAX_HEADER_BYTES);
        let (mut sender, connection) =
            builder.handshake(TokioIo::new(stream)).await.map_err(failed)?;
        // Dropping the set aborts the connection task on every exit from this function.
        let mut connection_task = tokio::task::JoinSet::new();
        connection_task.spawn(connection);
        Ok(read(sender.send_request(request).await.map_err(failed)?).await)
    };
    tokio::select! {
        reply = exchanging => reply,
        () = progress.idle_for(time_limit) => Err(format!("no answer within {} s", time_limit.as_secs())),
    }
}

/// Reads the response. The status code is returned even if the body cannot be read.
async fn read(response: Response<hyper::body::Incoming>) -> Reply {
    let status = response.status();
    let asked = response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok());
    let retry_after = asked.and_then(|seconds| seconds.trim().parse().ok());
    let mut text = Vec::new();
    // On timeout, use the part of the body that has arrived.
    let reading = read_body_prefix(response.into_body(), &mut text, MAX_BODY_BYTES);
    let _ended = timeout(BODY_TIMEOUT, reading).await;
    Reply {
        status: status.as_u16(),
        phrase: status.to_string(),
        retry_after: retry_after.map(Duration::from_secs),
        text: String::from_utf8_lossy(&text).into_owned(),
    }
}

/// Reads the start of the response body, up to `max_bytes`.
async fn read_body_prefix(
    mut body: hyper::body::Incoming,
    text: &mut Vec<u8>,
    max_bytes: usize,
) -> Result<(), hyper::Error> {
    while text.len() < max_bytes {
        let Some(frame) = body.frame().await else { break };
        if let Some(piece) = frame?.data_ref() {
            let room = max_bytes - text.len();
            text.extend_from_slice(&piece[..piece.len().min(room)]);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
