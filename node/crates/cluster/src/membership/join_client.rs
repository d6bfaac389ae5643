//! The join client: calls a member, authenticated by the CA fingerprint in the token,
//! and stores the resulting credentials in `SPOOL/cluster`.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Timestamp, monotonic};
use convoy_base::id::NodeId;
use convoy_dns::happy_eyeballs::connect_to_peer;
use convoy_proto::join as proto;
use convoy_proto::join::join_client::JoinClient;
use data_encoding::HEXLOWER;
use hyper_util::rt::TokioIo;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::crypto::CryptoProvider;
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Response, Status};

use super::reachability::Greeter;
use super::token::{BadToken, JoinToken};
use crate::pki::ca::{self, CaError, CertifiedKeyPem};
use crate::pki::credentials::{Credentials, CredentialsError, JOIN_PROTOCOL};
use crate::pki::identity_files::NodeIdentity;
use crate::pki::subject::ANY_NODE;

/// Timeout for the member's response, including the time for its Raft commit.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// How long to keep retrying, enough for a cluster without a leader to elect one.
const RETRY_FOR: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The details that a joining node sends about itself.
#[derive(Clone, Debug)]
pub struct Applicant {
    /// The advertised `HOST:PORT` of the node's cluster listener.
    pub address: String,
    /// The local address of the cluster listener, or `None` if reachability cannot be tested yet.
    pub listener: Option<SocketAddr>,
    /// The node's host name.
    pub name: String,
    /// The newest cluster format version that the node can read.
    pub level: u32,
    /// The oldest cluster format version that the node can read.
    pub oldest_level: u32,
    /// The node's software version.
    pub version: String,
    /// The node's `cluster-zone` setting.
    pub zone: Option<String>,
}

/// An error from joining a cluster.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The token is malformed.
    #[error(transparent)]
    Token(#[from] BadToken),
    /// The token has expired.
    #[error("the token expired at {0}: create a new one with `mtactl cluster token`")]
    Expired(Timestamp),
    /// The spool belongs to another cluster.
    #[error(
        "{} belongs to {node} of cluster {cluster}, but the token belongs to another cluster: \
         join with an empty spool, or start without --join", path.display()
    )]
    OtherCluster {
        /// The spool directory.
        path: PathBuf,
        /// The node to which the spool belongs.
        node: NodeId,
        /// The cluster to which the spool belongs.
        cluster: String,
    },
    /// The member is unreachable, or a different server answers at its address.
    #[error("{address} cannot be reached: {reason}")]
    Unreachable {
        /// The member's address.
        address: String,
        /// The reason for the failure.
        reason: String,
    },
    /// The member returned a temporary error.
    #[error("{address} cannot admit this node at the moment: {reason}")]
    Later {
        /// The member's address.
        address: String,
        /// The member's error message.
        reason: String,
    },
    /// The cluster rejected the request.
    #[error("the cluster refused to admit this node: {0}")]
    Refused(String),
    /// The cluster listener's address cannot be bound.
    #[error("cluster-listener {address}: {reason}")]
    Listener {
        /// The listener's address.
        address: SocketAddr,
        /// The error from binding it.
        reason: io::Error,
    },
    /// The node's key cannot be generated.
    #[error(transparent)]
    Key(#[from] CaError),
    /// The credentials received from the cluster cannot be stored.
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
}

/// Whether a spool still has to join.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Readiness {
    /// The spool belongs to no cluster, and can join.
    Fresh,
    /// The node is already a member of the token's cluster and only needs to start.
    Member,
}

/// Checks whether the node with this spool may join with this token.
///
/// # Errors
///
/// Fails if the spool belongs to another cluster.
pub fn check(
    spool: &Path,
    credentials: &Credentials,
    token: &JoinToken,
) -> Result<Readiness, JoinError> {
    if let Some(loaded) = credentials.loaded() {
        // Also compare with the fingerprint used at join time, because the CA may have been rotated
        // since.
        let joined_by = loaded.card.joined_by == HEXLOWER.encode(&token.fingerprint);
        if joined_by || loaded.fingerprint == token.fingerprint {
            return Ok(Readiness::Member);
        }
        return Err(JoinError::OtherCluster {
            path: spool.to_owned(),
            node: loaded.card.node,
            cluster: loaded.card.cluster.clone(),
        });
    }
    Ok(Readiness::Fresh)
}

/// Asks the member at `address` for the shared configuration, without using up the token. Returns
/// `None` if the member is of an earlier release or does not know the token, which it also
/// forgets if this node has used it before.
///
/// # Errors
///
/// Fails if the token has expired or the member cannot be reached.
pub async fn preview(
    address: &str,
    token: &JoinToken,
) -> Result<Option<proto::PreviewReply>, JoinError> {
    if token.expires_at <= Timestamp::now() {
        return Err(JoinError::Expired(token.expires_at));
    }
    let stream = connect_in_time(address, token.fingerprint).await?;
    let request = proto::PreviewRequest { secret: token.secret.to_vec().into() };
    let asking = async { client(stream).await?.preview(request).await };
    match asking.await {
        Ok(reply) => Ok(Some(reply.into_inner())),
        Err(status) if matches!(status.code(), Code::Unauthenticated | Code::Unimplemented) => {
            Ok(None)
        }
        Err(status) => Err(error_from_status(address, &status)),
    }
}

/// Joins the cluster through the member at `address` and stores the credentials that it issues.
/// `on_retry` is called with the reason whenever the join has to wait.
///
/// # Errors
///
/// See [`JoinError`]. The same node may try again with the same token.
pub async fn join(
    address: &str,
    token: &JoinToken,
    applicant: Applicant,
    credentials: &Credentials,
    on_retry: impl Fn(&str),
) -> Result<NodeIdentity, JoinError> {
    if token.expires_at <= Timestamp::now() {
        return Err(JoinError::Expired(token.expires_at));
    }
    let key = credentials.joining_key()?;
    let own_address = applicant.address.clone();
    let greeter = match applicant.listener {
        Some(address) => Some(
            Greeter::start(address)
                .await
                .map_err(|reason| JoinError::Listener { address, reason })?,
        ),
        None => None,
    };
    let request = proto::JoinRequest {
        secret: token.secret.to_vec().into(),
        address: applicant.address,
        name: applicant.name,
        level: applicant.level,
        oldest_level: applicant.oldest_level,
        version: applicant.version,
        zone: applicant.zone.unwrap_or_default(),
        public_key: key.public().into(),
        greeting: greeter.as_ref().map(|at| at.greeting.to_vec().into()).unwrap_or_default(),
    };
    let answered = join_with_retries(address, token.fingerprint, request, on_retry).await;
    if let Some(greeter) = greeter {
        greeter.end().await;
    }
    let reply = answered?;
    let card = NodeIdentity {
        cluster: reply.cluster,
        node: NodeId(reply.node_id),
        partitions: reply.partitions,
        founder: false,
        started: false,
        address: own_address,
        members: reply.members.into_iter().map(|m| (NodeId(m.node_id), m.address)).collect(),
        joined_by: HEXLOWER.encode(&token.fingerprint),
    };
    let own = CertifiedKeyPem { certificate_pem: reply.certificate, key_pem: key.pem() };
    credentials.install(card.clone(), &reply.authority, &own)?;
    Ok(card)
}

/// Sends the join request, retrying temporary errors. Retries are safe because the cluster
/// recognises the node by its key.
async fn join_with_retries(
    address: &str,
    fingerprint: [u8; 32],
    request: proto::JoinRequest,
    on_retry: impl Fn(&str),
) -> Result<proto::JoinReply, JoinError> {
    let (deadline, mut last_reason) = (monotonic() + RETRY_FOR, String::new());
    loop {
        match attempt(address, fingerprint, request.clone()).await {
            Err(JoinError::Later { reason, .. }) if monotonic() < deadline => {
                if last_reason != reason {
                    on_retry(&reason);
                    last_reason = reason;
                }
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            answered => return answered,
        }
    }
}

async fn attempt(
    address: &str,
    fingerprint: [u8; 32],
    request: proto::JoinRequest,
) -> Result<proto::JoinReply, JoinError> {
    let stream = connect_in_time(address, fingerprint).await?;
    let asking = async { client(stream).await?.join(request).await };
    asking.await.map(Response::into_inner).map_err(|status| error_from_status(address, &status))
}

async fn connect_in_time(
    address: &str,
    fingerprint: [u8; 32],
) -> Result<TlsStream<TcpStream>, JoinError> {
    let unreachable =
        |reason: String| JoinError::Unreachable { address: address.to_owned(), reason };
    tokio::time::timeout(REQUEST_TIMEOUT, connect(address, fingerprint))
        .await
        .map_err(|_| unreachable("the connection timed out".to_owned()))?
        .map_err(|error| unreachable(error.to_string()))
}

fn error_from_status(address: &str, status: &Status) -> JoinError {
    let reason = status.message().to_owned();
    match status.code() {
        Code::Unauthenticated | Code::FailedPrecondition | Code::InvalidArgument => {
            JoinError::Refused(reason)
        }
        _ => JoinError::Later { address: address.to_owned(), reason },
    }
}

async fn client(stream: TlsStream<TcpStream>) -> Result<JoinClient<Channel>, Status> {
    let mut stream = Some(TokioIo::new(stream));
    let connector = tower::service_fn(move |_| {
        let stream = stream.take().ok_or_else(|| io::Error::other("the connection broke"));
        std::future::ready(stream)
    });
    let channel = Endpoint::from_static("http://node.convoy.internal")
        .timeout(REQUEST_TIMEOUT)
        .connect_with_connector(connector)
        .await
        .map_err(|error| Status::unavailable(error.to_string()))?;
    Ok(JoinClient::new(channel).max_decoding_message_size(convoy_proto::MAX_CONFIG_MESSAGE_BYTES))
}

async fn connect(address: &str, fingerprint: [u8; 32]) -> io::Result<TlsStream<TcpStream>> {
    let tcp = connect_to_peer(address).await?;
    tcp.set_nodelay(true)?;
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let verifier = FingerprintVerifier { fingerprint, provider: Arc::clone(&provider) };
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(io::Error::other)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    config.alpn_protocols = vec![JOIN_PROTOCOL.to_vec()];
    config.resumption = Resumption::disabled();
    let name = ServerName::try_from(ANY_NODE).map_err(io::Error::other)?;
    TlsConnector::from(Arc::new(config)).connect(name, tcp).await
}

/// A certificate verifier that trusts only the CA with this fingerprint. The server must include
/// that CA in its chain.
#[derive(Debug)]
struct FingerprintVerifier {
    fingerprint: [u8; 32],
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for FingerprintVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let mut presented = intermediates.iter();
        let authority = presented.find(|c| ca::fingerprint(c) == self.fingerprint);
        let Some(authority) = authority else {
            let text = "the token belongs to another cluster: its CA fingerprint does not match";
            return Err(rustls::Error::General(text.to_owned()));
        };
        let mut roots = RootCertStore::empty();
        roots.add(authority.clone().into_owned())?;
        let provider = Arc::clone(&self.provider);
        WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider)
            .build()
            .map_err(|error| rustls::Error::General(error.to_string()))?
            .verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        rustls::crypto::verify_tls12_signature(message, certificate, signature, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        rustls::crypto::verify_tls13_signature(message, certificate, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}
