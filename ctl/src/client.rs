//! The gRPC connection to the node, over its Unix socket or over mutual TLS to its cluster
//! listener.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use convoy_proto::admin::admin_client::AdminClient;
use convoy_proto::admin::{Api, StatusRequest};
use hyper_util::rt::TokioIo;
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsConnector;
use tonic::metadata::MetadataValue;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};

use crate::error::Error;

/// A client of the node's admin service.
pub(crate) type Client = AdminClient<Connection>;
/// A connection to a node, usable for any of its gRPC services.
pub(crate) type Connection = InterceptedService<Channel, MetadataInterceptor>;

/// Adds metadata to each request: the client's protocol version, and whether the call is for the
/// connected node only.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MetadataInterceptor {
    local: bool,
}

impl Interceptor for MetadataInterceptor {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let metadata = request.metadata_mut();
        metadata.insert(API_KEY, MetadataValue::from(Api::Current as u32));
        if self.local {
            metadata.insert(LOCAL_KEY, MetadataValue::from(1));
        }
        Ok(request)
    }
}

/// Metadata key for the protocol version.
const API_KEY: &str = "convoy-api";
/// Metadata key that restricts a call to the connected node.
const LOCAL_KEY: &str = "convoy-local";

/// Keep-alive timeout: a node that is silent for this long is considered dead.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum size of a reply. The largest is that of `config show`.
const MAX_REPLY_BYTES: usize = convoy_proto::MAX_CONFIG_MESSAGE_BYTES;
/// Timeout for the TCP connection and the TLS handshake together.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Buffer size for the first bytes that the node sends.
const FIRST_READ_BYTES: usize = 1024;

/// Explains a connection closed right after the handshake, which happens when the credentials were
/// revoked or the node is shutting down.
const CLOSED_HINT: &str = "it closed the connection at once: it is shutting down, or these credentials were revoked. \
     Check its log, or run `mtactl cluster operator list` on a node";

/// A DNS name that every node certificate contains and no operator certificate does.
const ANY_NODE: &str = "node.convoy.internal";

/// How to reach the node.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Target {
    /// The node's Unix socket on this machine.
    Socket(PathBuf),
    /// The address of the node's cluster listener, and the operator's credentials file.
    Node { address: String, credentials: PathBuf },
}

impl Target {
    /// Chooses the target from the options on the command line and in the environment.
    pub(crate) fn of(
        socket: PathBuf,
        node: Option<String>,
        credentials: Option<PathBuf>,
    ) -> Result<Self, Error> {
        match (node, credentials) {
            (Some(address), Some(credentials)) => Ok(Self::Node { address, credentials }),
            (Some(_), None) => Err(Error::Local(
                "--node needs --credentials FILE or MTACTL_CREDENTIALS: a node accepts commands \
                 only from authenticated operators; `mtactl cluster operator` creates the file"
                    .to_owned(),
            )),
            // Without `--node`, credentials are ignored, so having them in the environment is
            // harmless.
            (None, _) => Ok(Self::Socket(socket)),
        }
    }
}

/// A client of the admin service on an open connection.
pub(crate) fn admin_client(connection: Connection) -> Client {
    AdminClient::new(connection).max_decoding_message_size(MAX_REPLY_BYTES)
}

/// Fails if the node may be of a release that ignores some conditions of a filter, and would
/// therefore change more than was selected.
pub(crate) async fn check_release(connection: &Connection) -> Result<(), Status> {
    const LEVEL_OF_0_6: u32 = 6;
    let mut request = Request::new(StatusRequest {});
    request.metadata_mut().insert(LOCAL_KEY, MetadataValue::from(1));
    if admin_client(connection.clone()).status(request).await?.get_ref().level < LEVEL_OF_0_6 {
        let text = "this mtactl is too new for the cluster: use the mtactl of the node's release";
        return Err(Status::failed_precondition(text));
    }
    Ok(())
}

/// Opens a connection to the node that any gRPC service can use. With `local`, calls apply to that
/// node only.
pub(crate) async fn open(target: &Target, local: bool) -> Result<Connection, Error> {
    match target {
        Target::Socket(path) => {
            let place = path.display().to_string();
            match UnixStream::connect(path).await {
                Ok(stream) => start_grpc(place, stream, local).await,
                Err(error) => Err(Error::Unreachable { place, reason: hint(&error) }),
            }
        }
        Target::Node { address, credentials } => {
            let config = load_credentials(credentials)?;
            let unreachable = |reason| Error::Unreachable { place: address.clone(), reason };
            let connecting = tokio::time::timeout(CONNECT_TIMEOUT, connect_tls(address, config));
            let stream = connecting
                .await
                .map_err(|_| unreachable("the connection timed out".to_owned()))?
                .map_err(|error| {
                    let text = error.to_string();
                    explain_rejection(&text).map_or_else(|| unreachable(text), Error::Local)
                })?;
            start_grpc(address.clone(), stream, local).await
        }
    }
}

/// Opens a TLS connection and waits until the node has accepted the client certificate.
///
/// In TLS 1.3 the server verifies the certificate after the client has finished its handshake, and
/// the alert would be lost if the client wrote first. So this waits for the node's first bytes,
/// which an HTTP/2 server sends unprompted.
async fn connect_tls(
    address: &str,
    config: ClientConfig,
) -> io::Result<impl AsyncRead + AsyncWrite + Send + Unpin + 'static> {
    let tcp = TcpStream::connect(address).await?;
    tcp.set_nodelay(true)?;
    let name = ServerName::try_from(ANY_NODE).map_err(io::Error::other)?;
    let mut stream = TlsConnector::from(Arc::new(config)).connect(name, tcp).await?;
    let mut first = vec![0; FIRST_READ_BYTES];
    let length = match stream.read(&mut first).await {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => 0,
        read => read?,
    };
    if length == 0 {
        return Err(io::Error::other(CLOSED_HINT));
    }
    first.truncate(length);
    let (reader, writer) = tokio::io::split(stream);
    Ok(tokio::io::join(io::Cursor::new(first).chain(reader), writer))
}

/// Explains a certificate rejection in the TLS handshake. Returns `None` for any other error.
fn explain_rejection(error: &str) -> Option<String> {
    if error.contains("invalid peer certificate") {
        return Some(
            "the node does not belong to the cluster that issued these credentials, or the CA \
             has been rotated since: run `mtactl cluster operator` on a node for new ones"
                .to_owned(),
        );
    }
    let (_, alert) = error.split_once("alert: ")?;
    Some(match alert {
        "CertificateExpired" => {
            let next = "run `mtactl cluster operator` on a node for new ones";
            format!("the credentials have expired: {next}")
        }
        _ => format!("the node rejected these credentials: {alert}"),
    })
}

/// Builds the TLS configuration from a `cluster operator` file, which holds the certificate, key
/// and CA certificate.
fn load_credentials(path: &Path) -> Result<ClientConfig, Error> {
    let invalid = |what: String| Error::file(path, what);
    let pem = std::fs::read(path).map_err(|error| invalid(error.to_string()))?;
    config(convoy_text::repaired_pem(&pem).as_deref().unwrap_or(&pem)).map_err(invalid)
}

fn config(pem: &[u8]) -> Result<ClientConfig, String> {
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    let certificates = certificates.map_err(|error| error.to_string())?;
    let [own, authority] = certificates.as_slice() else {
        return Err(
            "two certificates are expected in the file, the operator's and the CA's".to_owned()
        );
    };
    let key = PrivateKeyDer::from_pem_slice(pem).map_err(|error| error.to_string())?;
    let mut roots = RootCertStore::empty();
    roots.add(authority.clone()).map_err(|error| error.to_string())?;
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(|error| error.to_string())?
        .with_root_certificates(roots)
        .with_client_auth_cert(vec![own.clone()], key)
        .map_err(|error| error.to_string())?;
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(config)
}

/// Starts gRPC on an established connection.
async fn start_grpc<S>(place: String, stream: S, local: bool) -> Result<Connection, Error>
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    // The connector yields the existing connection once. The endpoint's URL is never used.
    let mut stream = Some(TokioIo::new(stream));
    let connector = tower::service_fn(move |_| {
        let stream = stream.take().ok_or_else(|| io::Error::from(io::ErrorKind::NotConnected));
        std::future::ready(stream)
    });
    let channel = Endpoint::from_static("http://mtad")
        .http2_keep_alive_interval(KEEP_ALIVE_TIMEOUT / 2)
        .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
        .connect_with_connector(connector)
        .await
        .map_err(|error| Error::Unreachable { place, reason: error.to_string() })?;
    Ok(InterceptedService::new(channel, MetadataInterceptor { local }))
}

/// Explains why the Unix socket cannot be opened, and what to do about it.
fn hint(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::NotFound => {
            "there is no such socket. Is mtad running? Start it with `systemctl enable --now \
             mtad`; `journalctl -u mtad` shows why it failed. If admin-socket is set in its \
             configuration, give --socket PATH or set MTACTL_SOCKET"
                .to_owned()
        }
        io::ErrorKind::ConnectionRefused => {
            "connection refused. mtad has stopped: start it with `systemctl start mtad`, and \
             check its log"
                .to_owned()
        }
        io::ErrorKind::PermissionDenied => {
            "permission denied. Run mtactl as the user or in the group of mtad".to_owned()
        }
        _ => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_remote_node_needs_credentials() {
        let of = |node: Option<&str>, file: Option<&str>| {
            Target::of("s".into(), node.map(ToOwned::to_owned), file.map(PathBuf::from)).ok()
        };
        assert_eq!(of(None, None), Some(Target::Socket("s".into())));
        assert_eq!(of(None, Some("f")), Some(Target::Socket("s".into())));
        assert_eq!(of(Some("a:1"), None), None);
        let node = Target::Node { address: "a:1".to_owned(), credentials: "f".into() };
        assert_eq!(of(Some("a:1"), Some("f")), Some(node));
    }

    #[test]
    fn a_file_without_credentials_is_rejected() {
        assert!(config(b"").unwrap_err().starts_with("two certificates are expected"));
    }

    #[test]
    fn a_certificate_rejection_is_explained() {
        assert_eq!(explain_rejection("connection reset"), None);
        let expired = explain_rejection("received fatal alert: CertificateExpired").unwrap();
        assert!(expired.contains("mtactl cluster operator"), "{expired}");
        let other = explain_rejection("received fatal alert: UnknownCA").unwrap();
        assert_eq!(other, "the node rejected these credentials: UnknownCA");
    }
}
