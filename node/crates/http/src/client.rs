//! A minimal HTTPS client for single requests with certificate verification. It fetches MTA-STS
//! policies and OAuth tokens, submits TLS reports, and carries ACME.
//!
//! It does not follow redirects, use a proxy or reuse connections.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use convoy_base::clock::{Instant, monotonic};
use convoy_config::syntax::url::WebUrl;
use convoy_dns::{DnsError, Resolve};
use convoy_tls::cert::roots::Roots;
use convoy_tls::suite::error_text;
use http_body_util::{BodyExt as _, Full, LengthLimitError, Limited};
use hyper::header::{ACCEPT, CONNECTION, CONTENT_TYPE, HOST, HeaderValue, USER_AGENT};
use hyper::{Method, Request, Response};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use rustls::ClientConfig;
use rustls::crypto::aws_lc_rs;
use rustls_pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// Overall timeout of a request, including DNS and connection setup (RFC 8461 3.3).
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// Connect timeout for each address.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum number of addresses to try.
const MAX_ADDRESSES: usize = 4;
/// How long the CA certificates are cached. System updates may replace them.
const CA_CACHE_TTL: Duration = Duration::from_secs(3600);
/// Maximum size of the response headers.
const MAX_HEADER_BYTES: usize = 16 << 10;
const PRODUCT: &str = concat!("Convoy/", env!("CARGO_PKG_VERSION"));

/// An HTTPS request.
#[derive(Clone, Debug)]
pub struct HttpsRequest<'a> {
    /// The server's host name or address, which its certificate must cover.
    pub host: &'a str,
    /// The server's port.
    pub port: u16,
    /// Path and query.
    pub path: &'a str,
    /// The content type and body for a POST, or `None` for a GET.
    pub body: Option<(&'static str, Bytes)>,
    /// Maximum size of the response body in bytes.
    pub most: usize,
}

/// An HTTPS response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpsResponse {
    /// Status code.
    pub status: u16,
    /// The media type in lower case, without parameters. Empty if the response has none.
    pub media_type: String,
    /// The response body.
    pub body: Bytes,
}

/// The reason why a request got no response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HttpsError {
    /// The server's name could not be resolved.
    #[error("{0}: {1}")]
    Name(String, DnsError),
    /// The connection could not be established.
    #[error("{0}")]
    Failed(String),
    /// The connection failed after the request was sent, so the server may have processed it.
    #[error("{0}")]
    Unanswered(String),
    /// The server's certificate failed verification.
    #[error("the web server's certificate does not verify: {0}")]
    Certificate(String),
    /// The response body exceeds the size limit.
    #[error("the answer has more than {0} bytes")]
    TooLarge(usize),
    /// The request timed out.
    #[error("no answer within {} seconds", REQUEST_TIMEOUT.as_secs())]
    Timeout,
    /// The CA certificates could not be loaded.
    #[error("no CA certificates for verifying web servers: {0}")]
    Authorities(String),
}

struct CachedConfig {
    file: Option<PathBuf>,
    at: Instant,
    config: Arc<ClientConfig>,
}

/// An HTTPS client with a cached TLS configuration.
pub struct HttpsClient {
    dns: Arc<dyn Resolve>,
    known: Mutex<Option<CachedConfig>>,
}

impl std::fmt::Debug for HttpsClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Web").finish_non_exhaustive()
    }
}

impl HttpsClient {
    /// Creates a client that resolves host names with `dns`.
    #[must_use]
    pub fn new(dns: Arc<dyn Resolve>) -> Self {
        Self { dns, known: Mutex::new(None) }
    }

    /// Sends one request, without retries. The server is verified against the CA file
    /// `authorities`, or against the system's CAs if that is `None`.
    ///
    /// # Errors
    ///
    /// Fails if there is no response. A response with an error status is not a failure.
    pub async fn ask(
        &self,
        ask: HttpsRequest<'_>,
        authorities: Option<PathBuf>,
    ) -> Result<HttpsResponse, HttpsError> {
        let sending = self.round_trip((ask.host, ask.port), request(&ask)?, ask.most, authorities);
        let (head, body) = Box::pin(sending).await?.into_parts();
        let kind = head.headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
        let media_type = kind.unwrap_or_default().split(';').next().unwrap_or_default();
        let media_type = media_type.trim().to_ascii_lowercase();
        Ok(HttpsResponse { status: head.status.as_u16(), media_type, body })
    }

    /// Like [`Self::ask`], for a caller that chooses the method and headers, and needs those of the
    /// response. The request goes to `url`, whatever its own URI is.
    ///
    /// # Errors
    ///
    /// See [`Self::ask`].
    pub async fn send(
        &self,
        url: &WebUrl,
        mut request: Request<Bytes>,
        max_bytes: usize,
        authorities: Option<PathBuf>,
    ) -> Result<Response<Bytes>, HttpsError> {
        let invalid = || HttpsError::Failed(format!("{url} is not a valid URL"));
        *request.uri_mut() = url.path.parse().map_err(|_| invalid())?;
        let headers = request.headers_mut();
        let library = headers.get(USER_AGENT).and_then(|value| value.to_str().ok());
        let agent = format!("{PRODUCT} {}", library.unwrap_or_default());
        headers.insert(USER_AGENT, agent.trim_end().parse().map_err(|_| invalid())?);
        headers.insert(HOST, url.authority().parse().map_err(|_| invalid())?);
        headers.insert(CONNECTION, HeaderValue::from_static("close"));
        let server = (url.host.as_str(), url.port);
        Box::pin(self.round_trip(server, request.map(Full::new), max_bytes, authorities)).await
    }

    async fn round_trip(
        &self,
        (host, port): (&str, u16),
        request: Request<Full<Bytes>>,
        max_bytes: usize,
        authorities: Option<PathBuf>,
    ) -> Result<Response<Bytes>, HttpsError> {
        let sending = async {
            let config = self.config(authorities).await?;
            let stream = self.connect(host, port, config).await?;
            exchange(stream, request, max_bytes).await
        };
        tokio::time::timeout(REQUEST_TIMEOUT, sending).await.unwrap_or(Err(HttpsError::Timeout))
    }

    async fn config(&self, file: Option<PathBuf>) -> Result<Arc<ClientConfig>, HttpsError> {
        if let Some(known) = &*self.known.lock()
            && known.file == file
            && monotonic().duration_since(known.at) < CA_CACHE_TTL
        {
            return Ok(Arc::clone(&known.config));
        }
        let wanted = file.clone();
        let made = tokio::task::spawn_blocking(move || client_config(wanted)).await;
        let config = made.unwrap_or_else(|error| Err(error.to_string()));
        let config = config.map_err(HttpsError::Authorities)?;
        let known = CachedConfig { file, at: monotonic(), config: Arc::clone(&config) };
        *self.known.lock() = Some(known);
        Ok(config)
    }

    async fn connect(
        &self,
        host: &str,
        port: u16,
        config: Arc<ClientConfig>,
    ) -> Result<TlsStream<TcpStream>, HttpsError> {
        let name = ServerName::try_from(host.to_owned())
            .map_err(|_| HttpsError::Failed(format!("{host} is not a host name")))?;
        let found = match host.parse() {
            Ok(address) => Ok(vec![address]),
            Err(_) => self.dns.addresses(host.to_owned()).await,
        };
        let addresses = found.map_err(|error| HttpsError::Name(host.to_owned(), error))?;
        let mut last = HttpsError::Name(host.to_owned(), DnsError::NoRecords);
        for address in addresses.into_iter().take(MAX_ADDRESSES) {
            match tcp(address, port).await {
                Ok(stream) => {
                    let connecting = TlsConnector::from(config).connect(name, stream);
                    return connecting.await.map_err(|error| tls_error(&error));
                }
                Err(text) => last = HttpsError::Failed(text),
            }
        }
        Err(last)
    }
}

fn client_config(file: Option<PathBuf>) -> Result<Arc<ClientConfig>, String> {
    let none = || "the system has none, and https-ca-file names no others".to_owned();
    let roots = match file {
        Some(file) => {
            let roots = Roots::load(&file).map_err(|error| error.to_string())?;
            if roots.store().is_empty() {
                return Err(format!("{} contains no CA certificate", file.display()));
            }
            roots
        }
        None => Roots::system().ok_or_else(none)?,
    };
    let provider = Arc::new(aws_lc_rs::default_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?
        .with_root_certificates(Arc::clone(roots.store()))
        .with_no_client_auth();
    Ok(Arc::new(config))
}

async fn tcp(address: IpAddr, port: u16) -> Result<TcpStream, String> {
    let to = SocketAddr::new(address, port);
    match tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(to)).await {
        Ok(Ok(stream)) => Ok(stream),
        Ok(Err(error)) => Err(format!("cannot connect to {to}: {error}")),
        Err(_) => Err(format!("cannot connect to {to}: time-out")),
    }
}

fn tls_error(error: &std::io::Error) -> HttpsError {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    match inner {
        Some(rustls::Error::InvalidCertificate(why)) => {
            HttpsError::Certificate(error_text::certificate(why))
        }
        Some(other) => {
            let why = error_text::describe(other);
            HttpsError::Failed(format!("TLS with the web server failed: {why}"))
        }
        None => HttpsError::Failed(format!("the web server closed the connection: {error}")),
    }
}

async fn exchange(
    stream: TlsStream<TcpStream>,
    request: Request<Full<Bytes>>,
    max_bytes: usize,
) -> Result<Response<Bytes>, HttpsError> {
    let failed = |error: hyper::Error| HttpsError::Failed(format!("HTTP failed: {error}"));
    let mut builder = hyper::client::conn::http1::Builder::new();
    builder.max_buf_size(MAX_HEADER_BYTES);
    let (mut sender, connection) = builder.handshake(TokioIo::new(stream)).await.map_err(failed)?;
    // Dropping the set aborts the connection task on every exit from this function.
    let mut connection_task = tokio::task::JoinSet::new();
    connection_task.spawn(connection);
    let unanswered = |error| HttpsError::Unanswered(format!("HTTP failed: {error}"));
    let response = sender.send_request(request).await.map_err(unanswered)?;
    read(response, max_bytes).await
}

fn request(ask: &HttpsRequest<'_>) -> Result<Request<Full<Bytes>>, HttpsError> {
    let host = if ask.host.contains(':') { format!("[{}]", ask.host) } else { ask.host.to_owned() };
    let host = match ask.port {
        443 => host,
        port => format!("{host}:{port}"),
    };
    let method = if ask.body.is_some() { Method::POST } else { Method::GET };
    let mut request = Request::builder()
        .method(method)
        .uri(ask.path)
        .header(HOST, host)
        .header(USER_AGENT, PRODUCT)
        .header(ACCEPT, "text/plain, */*;q=0.1")
        .header(CONNECTION, "close");
    let body = match &ask.body {
        Some((kind, body)) => {
            request = request.header(CONTENT_TYPE, *kind);
            body.clone()
        }
        None => Bytes::new(),
    };
    request.body(Full::new(body)).map_err(|error| HttpsError::Failed(error.to_string()))
}

async fn read(
    response: Response<hyper::body::Incoming>,
    most: usize,
) -> Result<Response<Bytes>, HttpsError> {
    let (head, body) = response.into_parts();
    let body = Limited::new(body, most).collect().await.map_err(|error| {
        if error.is::<LengthLimitError>() {
            HttpsError::TooLarge(most)
        } else {
            HttpsError::Unanswered(format!("the response is incomplete: {error}"))
        }
    })?;
    Ok(Response::from_parts(head, body.to_bytes()))
}
