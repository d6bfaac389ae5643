//! A minimal HTTPS client for single requests with certificate verification. It fetches MTA-STS
//! policies and OAuth tokens, submits TLS reports, and carries ACME.
//!
//! It does not follow redirects, use a proxy or reuse connections.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use convoy_config::syntax::url::WebUrl;
use convoy_dns::{DnsError, Resolve};
use convoy_tls::cert::roots::Roots;
use convoy_tls::suite::error_text;
use http_body_util::Full;
use hyper::header::{ACCEPT, CONNECTION, CONTENT_TYPE, HOST, HeaderValue, USER_AGENT};
use hyper::{Method, Request, Response};
use rustls::ClientConfig;
use rustls::crypto::aws_lc_rs;
use rustls_pki_types::ServerName;
use tokio_rustls::TlsConnector;

use crate::connect::{ConnectError, NamedBy, connect};
use crate::connection::{BodyEnd, BodyLimits, Connection, Received};
use crate::stream::Stream;
use crate::tls_cache::TlsCache;

/// Overall timeout of a request, including DNS and connection setup (RFC 8461 3.3).
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// Connect timeout for each address.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
/// How long the CA certificates are cached. System updates may replace them.
const CA_CACHE_TTL: Duration = Duration::from_secs(3600);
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

/// An HTTPS client with a cached TLS configuration.
pub struct HttpsClient {
    dns: Arc<dyn Resolve>,
    named_by: NamedBy,
    configs: TlsCache<Option<PathBuf>, ClientConfig>,
}

impl std::fmt::Debug for HttpsClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Web").finish_non_exhaustive()
    }
}

impl HttpsClient {
    /// Creates a client that resolves host names with `dns`, as fully qualified names.
    #[must_use]
    pub fn new(dns: Arc<dyn Resolve>) -> Self {
        Self { dns, named_by: NamedBy::ThirdParty, configs: TlsCache::new(CA_CACHE_TTL) }
    }

    /// Creates a client for services that the operator has configured. It uses the search domains.
    #[must_use]
    pub fn for_services(dns: Arc<dyn Resolve>) -> Self {
        Self { named_by: NamedBy::Operator, ..Self::new(dns) }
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
            let stream = self.open(host, port, authorities).await?;
            exchange(stream, request, max_bytes).await
        };
        tokio::time::timeout(REQUEST_TIMEOUT, sending).await.unwrap_or(Err(HttpsError::Timeout))
    }

    async fn open(
        &self,
        host: &str,
        port: u16,
        authorities: Option<PathBuf>,
    ) -> Result<Stream, HttpsError> {
        let config = self.configs.get(&authorities, |file| client_config(file.as_deref())).await;
        let connector = TlsConnector::from(config.map_err(HttpsError::Authorities)?);
        let name = ServerName::try_from(host.to_owned())
            .map_err(|_| HttpsError::Failed(format!("{host} is not a host name")))?;
        let stream = connect(&*self.dns, (host, port), self.named_by, CONNECT_TIMEOUT).await;
        let stream = stream.map_err(|error| connect_error(host, error))?;
        let stream = connector.connect(name, stream).await.map_err(|error| tls_error(&error))?;
        Ok(Stream::Tls(Box::new(stream)))
    }
}

fn client_config(file: Option<&Path>) -> Result<ClientConfig, String> {
    let none = || "the system has none, and https-ca-file names no others".to_owned();
    let roots = match file {
        Some(file) => {
            let roots = Roots::load(file).map_err(|error| error.to_string())?;
            if roots.store().is_empty() {
                return Err(format!("{} contains no CA certificate", file.display()));
            }
            roots
        }
        None => Roots::system().ok_or_else(none)?,
    };
    let provider = Arc::new(aws_lc_rs::default_provider());
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?
        .with_root_certificates(Arc::clone(roots.store()))
        .with_no_client_auth();
    config.time_provider = convoy_tls::clock::time_provider();
    Ok(config)
}

fn connect_error(host: &str, error: ConnectError) -> HttpsError {
    match error {
        ConnectError::Lookup(error) => HttpsError::Name(host.to_owned(), error),
        ConnectError::NoAddress => HttpsError::Name(host.to_owned(), DnsError::NoRecords),
        ConnectError::Failed(to, error) => {
            HttpsError::Failed(format!("cannot connect to {to}: {error}"))
        }
        ConnectError::TimedOut(to) => {
            HttpsError::Failed(format!("cannot connect to {to}: time-out"))
        }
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
    stream: Stream,
    request: Request<Full<Bytes>>,
    max_bytes: usize,
) -> Result<Response<Bytes>, HttpsError> {
    let connection = Connection::new(stream).await;
    let mut connection = connection.map_err(|error| HttpsError::Failed(error.to_string()))?;
    // The extra byte tells a body of `max_bytes` from a longer one.
    let limits = BodyLimits { max_bytes: max_bytes.saturating_add(1), time: None };
    let received = connection.exchange(request, limits).await;
    let Received { head, body, end } =
        received.map_err(|error| HttpsError::Unanswered(error.to_string()))?;
    match end {
        BodyEnd::Complete => Ok(Response::from_parts(head, body.into())),
        BodyEnd::LimitReached => Err(HttpsError::TooLarge(max_bytes)),
        BodyEnd::Failed(error) => {
            Err(HttpsError::Unanswered(format!("the response is incomplete: {error}")))
        }
    }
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
