//! One post to a web server as webhooks and `type http-delivery` want it: in clear or over verified
//! TLS, with a certificate of our own, headers out of a file, and limits on waiting instead of one on
//! the whole.
//!
//! Follows no redirects, uses no proxy, and keeps no connection.

mod headers;
mod idle_timeout;

use std::collections::HashMap;
use std::io::Write as _;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use convoy_base::clock::{Instant, monotonic};
use convoy_config::settings::{ClientTls, Endpoint};
use convoy_dns::Resolve;
use convoy_tls::cert::roots::Roots;
use convoy_tls::connector::verify::Check;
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

pub use self::headers::{HeadersFault, load as load_headers};
use self::idle_timeout::Watched;

/// Files of certificates are read again after this time, so that renewed ones are used.
const FILES_FOR: Duration = Duration::from_secs(60);
/// Addresses that are tried.
const ADDRESSES: usize = 4;
/// Most bytes of the answer's head, and those of its content that are looked at.
const HEAD_MAX: usize = 16 << 10;
const TEXT_MAX: usize = 4 << 10;
/// How long the text behind a status is waited for: it is for the log.
const TEXT_WAIT: Duration = Duration::from_secs(1);

/// What is posted.
#[derive(Clone, Debug)]
pub struct Post {
    /// `Content-Type`.
    pub media_type: &'static str,
    /// `Idempotency-Key`.
    pub key: String,
    /// Content.
    pub body: Bytes,
}

/// What was answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    /// The status code.
    pub status: u16,
    /// The same with its usual words.
    pub phrase: String,
    /// How long the server wants to be left alone.
    pub retry_after: Option<Duration>,
    /// The beginning of its text.
    pub text: String,
}

/// A post that waits for its connection.
#[derive(Debug)]
pub struct Ready(Request<Full<Bytes>>);

/// A connection to a web server, good for one post.
#[derive(Debug)]
pub struct Line {
    stream: Stream,
    /// The address here.
    pub local: SocketAddr,
    /// That of the server.
    pub remote: SocketAddr,
    /// How it is encrypted, if it is.
    pub tls: Option<Established>,
}

#[derive(Debug)]
enum Stream {
    Clear(TcpStream),
    Tls(Box<TlsStream<TcpStream>>),
}

/// Posts to web servers.
pub struct Posting {
    dns: Arc<dyn Resolve>,
    connectors: Mutex<HashMap<ClientTls, (Instant, Arc<Connector>)>>,
}

impl std::fmt::Debug for Posting {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Posting").finish_non_exhaustive()
    }
}

impl Posting {
    /// Finds servers by `dns`.
    #[must_use]
    pub fn new(dns: Arc<dyn Resolve>) -> Self {
        Self { dns, connectors: Mutex::default() }
    }

    /// Posts once. An answer with a status of failure is an answer.
    ///
    /// # Errors
    /// When there is none, a phrase: the server may have the content all the same.
    pub async fn post(&self, to: &Endpoint, post: Post) -> Result<Reply, String> {
        let ready = prepare(to, post).await?;
        self.open(to).await?.send(ready, to.io_timeout).await
    }

    /// Connects to a server, which has proved who it is where it has to.
    ///
    /// # Errors
    /// When there is no connection, a phrase. The server has heard of nothing.
    pub async fn open(&self, to: &Endpoint) -> Result<Line, String> {
        let stream = self.connect(to).await?;
        let lost = |error: std::io::Error| format!("the connection was lost: {error}");
        let (local, remote) = (stream.local_addr(), stream.peer_addr());
        let (local, remote) = (local.map_err(lost)?, remote.map_err(lost)?);
        if !to.url.encrypted {
            return Ok(Line { stream: Stream::Clear(stream), local, remote, tls: None });
        }
        let connector = self.connector(&to.tls).await?;
        let handshake = connector.connect(stream, &to.url.host, &Check::Pkix);
        let late = |_| format!("no TLS within {} s", to.io_timeout.as_secs());
        let shaken = timeout(to.io_timeout, handshake).await.map_err(late)?;
        let (stream, established) = shaken.map_err(|error| error.to_string())?;
        Ok(Line { stream: Stream::Tls(Box::new(stream)), local, remote, tls: Some(established) })
    }

    /// Tries one address after the other: one that is silent does not stand in the way of the next.
    async fn connect(&self, to: &Endpoint) -> Result<TcpStream, String> {
        let (url, patience) = (&to.url, to.connect_timeout);
        let addresses = match url.host.parse::<IpAddr>() {
            Ok(address) => vec![address],
            Err(_) => {
                let found = self.dns.addresses(url.host.clone()).await;
                found.map_err(|error| format!("{}: {error}", url.host))?
            }
        };
        let mut last = format!("{} has no address", url.host);
        for address in addresses.into_iter().take(ADDRESSES) {
            let server = SocketAddr::new(address, url.port);
            last = match timeout(patience, TcpStream::connect(server)).await {
                Ok(Ok(stream)) => return Ok(stream),
                Ok(Err(error)) => format!("cannot connect to {server}: {error}"),
                Err(_late) => format!("no connection to {server} within {} s", patience.as_secs()),
            };
        }
        Err(last)
    }

    async fn connector(&self, tls: &ClientTls) -> Result<Arc<Connector>, String> {
        let now = monotonic();
        self.connectors.lock().retain(|_, (made, _)| now.duration_since(*made) < FILES_FOR);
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

impl Line {
    /// Posts, and waits for the answer as long as something moves at least every `patience`.
    ///
    /// # Errors
    /// When there is no answer, a phrase: the server may have the content all the same.
    pub async fn send(self, Ready(request): Ready, patience: Duration) -> Result<Reply, String> {
        match self.stream {
            Stream::Clear(stream) => exchange(stream, request, patience).await,
            Stream::Tls(stream) => exchange(*stream, request, patience).await,
        }
    }
}

/// Makes a post ready: reads the file of headers, and compresses the content where that is wanted.
///
/// # Errors
/// When the file cannot be used, a phrase.
pub async fn prepare(to: &Endpoint, post: Post) -> Result<Ready, String> {
    let (file, gzip) = (to.extra_headers.clone(), to.gzip);
    let body = post.body.clone();
    let reading = tokio::task::spawn_blocking(move || {
        let headers = file.map_or_else(|| Ok(HeaderMap::new()), |file| load_headers(&file));
        let body = if gzip { compressed(&body)? } else { body };
        Ok::<_, String>((headers.map_err(|fault| fault.to_string())?, body))
    });
    let (extra, body) = reading.await.map_err(|error| error.to_string())??;
    request(to, &post, extra, body).map(Ready)
}

fn compressed(body: &[u8]) -> Result<Bytes, String> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    let packed = encoder.write_all(body).and_then(|()| encoder.finish());
    packed.map(Bytes::from).map_err(|error| error.to_string())
}

/// Headers of the operator's take the place of ours with the same name.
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

/// Sends the request and reads the answer. Fails when the server lets `patience` pass without
/// reading or writing anything.
async fn exchange<S>(
    stream: S,
    request: Request<Full<Bytes>>,
    patience: Duration,
) -> Result<Reply, String>
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let (stream, progress) = Watched::new(stream);
    let failed = |error: hyper::Error| format!("HTTP failed: {error}");
    let exchanging = async {
        let mut builder = hyper::client::conn::http1::Builder::new();
        builder.max_buf_size(HEAD_MAX);
        let (mut sender, connection) =
            builder.handshake(TokioIo::new(stream)).await.map_err(failed)?;
        // Ends with this function, however it ends.
        let mut driving = tokio::task::JoinSet::new();
        driving.spawn(connection);
        Ok(read(sender.send_request(request).await.map_err(failed)?).await)
    };
    tokio::select! {
        reply = exchanging => reply,
        () = progress.ends(patience) => Err(format!("no answer within {} s", patience.as_secs())),
    }
}

/// The status counts, whatever becomes of the text behind it.
async fn read(response: Response<hyper::body::Incoming>) -> Reply {
    let status = response.status();
    let asked = response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok());
    let retry_after = asked.and_then(|seconds| seconds.trim().parse().ok());
    let mut text = Vec::new();
    // What has come by then is enough.
    let _ended = timeout(TEXT_WAIT, beginning(response.into_body(), &mut text)).await;
    Reply {
        status: status.as_u16(),
        phrase: status.to_string(),
        retry_after: retry_after.map(Duration::from_secs),
        text: String::from_utf8_lossy(&text).into_owned(),
    }
}

/// The part of a text that is looked at.
async fn beginning(mut body: hyper::body::Incoming, text: &mut Vec<u8>) {
    while text.len() < TEXT_MAX {
        let Some(Ok(frame)) = body.frame().await else { return };
        if let Some(piece) = frame.data_ref() {
            let room = TEXT_MAX - text.len();
            text.extend_from_slice(&piece[..piece.len().min(room)]);
        }
    }
}

#[cfg(test)]
mod tests;
