//! Tests of connection authentication on the cluster listener, over real sockets.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::id::{NodeId, Peer, Role};
use convoy_state::meta::model::{Cluster, Identity, InactiveCa, Member, OperatorCertRecord};
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::server::Connected as _;

use crate::membership::join_client::{self, Applicant, JoinError, Readiness};
use crate::membership::token::JoinToken;
use crate::pki::ca::{self, CertifiedKeyPem, ClusterCa, NodeKey};
use crate::pki::credentials::{Credentials, PROTOCOL};
use crate::pki::identity_files::NodeIdentity;
use crate::pki::renewal;
use crate::pki::subject::{ANY_NODE, serial_of};
use crate::rpc::accept::{Caller, Connection, accept};
use crate::rpc::dial::TlsDial;
use crate::rpc::transport::{Dial as _, Io};

const TIMEOUT: Duration = Duration::from_secs(20);
const DAY: Duration = Duration::from_secs(86_400);

/// A node's credentials in a temporary spool directory.
struct NodeCredentials {
    credentials: Arc<Credentials>,
    spool: TempDir,
}

fn node_identity(identity: &Identity, node: u64) -> NodeIdentity {
    NodeIdentity {
        cluster: identity.id.clone(),
        node: NodeId(node),
        partitions: 2,
        founder: false,
        started: false,
        address: "localhost:2526".to_owned(),
        members: BTreeMap::new(),
        joined_by: String::new(),
    }
}

fn node_credentials(identity: &Identity, node: u64) -> NodeCredentials {
    let spool = tempfile::tempdir().unwrap();
    let credentials = Arc::new(Credentials::open(spool.path()).unwrap());
    assert!(credentials.loaded().is_none());
    renewal::renew(&credentials, node_identity(identity, node), identity, Timestamp::now())
        .unwrap();
    NodeCredentials { credentials, spool }
}

/// The listener of node 1 in a cluster with members 1 and 2.
struct Fixture {
    identity: Identity,
    one: NodeCredentials,
    address: SocketAddr,
    incoming: ReceiverStream<std::io::Result<Connection>>,
    cluster: watch::Sender<Arc<Cluster>>,
}

fn cluster(members: &[u64]) -> Arc<Cluster> {
    let member = |node: &u64| (NodeId(*node), Member::default());
    let members = members.iter().map(member).collect();
    Arc::new(Cluster { members, next_node: 3, ..Cluster::default() })
}

impl Fixture {
    async fn start() -> Self {
        let identity = ca::create_cluster_ca(Timestamp::now()).unwrap();
        let one = node_credentials(&identity, 1);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (cluster, known) = watch::channel(cluster(&[1, 2]));
        let incoming = accept(listener, Arc::clone(&one.credentials), known);
        Self { identity, one, address, incoming, cluster }
    }

    async fn next(&mut self) -> Connection {
        let next = tokio::time::timeout(TIMEOUT, self.incoming.next());
        next.await.expect("a connection").unwrap().unwrap()
    }

    async fn dial(&self, from: &NodeCredentials, node: u64) -> std::io::Result<Box<dyn Io>> {
        let dial = TlsDial::new(Arc::clone(&from.credentials));
        dial.dial(NodeId(node), self.address.to_string()).await
    }

    /// Connects as a client with this certificate, or without one.
    async fn client(
        &self,
        pair: Option<&CertifiedKeyPem>,
    ) -> std::io::Result<TlsStream<TcpStream>> {
        let mut roots = RootCertStore::empty();
        let pem = self.identity.authority_certificate_pem.as_bytes();
        roots.add(CertificateDer::from_pem_slice(pem).unwrap()).unwrap();
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots);
        let mut config = match pair {
            Some(pair) => {
                let own = CertificateDer::from_pem_slice(pair.certificate_pem.as_bytes()).unwrap();
                let key = PrivateKeyDer::from_pem_slice(pair.key_pem.as_bytes()).unwrap();
                builder.with_client_auth_cert(vec![own], key).unwrap()
            }
            None => builder.with_no_client_auth(),
        };
        config.alpn_protocols = vec![PROTOCOL.to_vec()];
        let tcp = TcpStream::connect(self.address).await?;
        let name = ServerName::try_from(ANY_NODE).unwrap();
        TlsConnector::from(Arc::new(config)).connect(name, tcp).await
    }

    /// Returns the error with which a client is rejected. In TLS 1.3 the client completes its
    /// handshake before the server has verified its certificate, so it sees the error on its first
    /// read.
    async fn refusal(&self, pair: Option<&CertifiedKeyPem>) -> String {
        let mut stream = self.client(pair).await.unwrap();
        let heard = tokio::time::timeout(TIMEOUT, stream.read_u8()).await;
        heard.expect("a refusal").unwrap_err().to_string()
    }

    fn authority(&self) -> ClusterCa {
        ClusterCa::of(&self.identity).unwrap()
    }

    fn node(&self, node: u64, from: Timestamp) -> CertifiedKeyPem {
        let key = NodeKey::generate().unwrap();
        let certificate = self.authority().node(NodeId(node), "localhost", &key.public(), from);
        CertifiedKeyPem { certificate_pem: certificate.unwrap(), key_pem: key.pem() }
    }
}

#[tokio::test]
async fn members_and_operators_are_accepted_and_identified() {
    let mut fixture = Fixture::start().await;
    let two = node_credentials(&fixture.identity, 2);
    let mut there = fixture.dial(&two, 1).await.unwrap();
    let mut here = fixture.next().await;
    assert_eq!(here.connect_info(), Caller::Known(Peer::Node(NodeId(2))));
    there.write_all(b"ping").await.unwrap();
    there.flush().await.unwrap();
    let mut heard = [0; 4];
    here.read_exact(&mut heard).await.unwrap();
    assert_eq!(&heard, b"ping");

    let anna = fixture.authority().operator("anna", Role::Monitor, Timestamp::now(), DAY).unwrap();
    let _there = fixture.client(Some(&anna)).await.unwrap();
    let anna = Peer::Operator { name: "anna".to_owned(), role: Role::Monitor };
    assert_eq!(fixture.next().await.connect_info(), Caller::Known(anna));

    // A member that this node has not heard of yet.
    let three = fixture.node(3, Timestamp::now());
    let _there = fixture.client(Some(&three)).await.unwrap();
    assert_eq!(fixture.next().await.connect_info(), Caller::Known(Peer::Node(NodeId(3))));
}

#[tokio::test]
async fn missing_expired_and_foreign_certificates_are_rejected() {
    let fixture = Fixture::start().await;
    let now = Timestamp::now();
    assert!(fixture.refusal(None).await.contains("CertificateRequired"));

    let expired = fixture.node(2, now - DAY * 91);
    let refusal = fixture.refusal(Some(&expired)).await;
    assert!(refusal.contains("CertificateExpired"), "{refusal}");

    let future = fixture.authority().operator("anna", Role::Admin, now + DAY * 2, DAY).unwrap();
    let refusal = fixture.refusal(Some(&future)).await;
    assert!(refusal.contains("alert"), "{refusal}");

    let other = ca::create_cluster_ca(now).unwrap();
    let other = ClusterCa::of(&other).unwrap().operator("anna", Role::Admin, now, DAY).unwrap();
    let refusal = fixture.refusal(Some(&other)).await;
    assert!(refusal.contains("alert"), "{refusal}");
}

/// A node whose time is behind has to connect in order to learn the right one.
#[tokio::test]
async fn a_node_certificate_that_is_not_yet_valid_is_accepted() {
    let mut fixture = Fixture::start().await;
    let future = fixture.node(2, Timestamp::now() + DAY * 2);
    let _there = fixture.client(Some(&future)).await.unwrap();
    assert_eq!(fixture.next().await.connect_info(), Caller::Known(Peer::Node(NodeId(2))));
}

#[tokio::test]
async fn removed_node_is_identified_as_removed() {
    let mut fixture = Fixture::start().await;
    fixture.cluster.send_replace(cluster(&[1]));
    let removed = fixture.node(2, Timestamp::now());
    let _there = fixture.client(Some(&removed)).await.unwrap();
    assert_eq!(fixture.next().await.connect_info(), Caller::Removed(NodeId(2)));
}

#[tokio::test]
async fn revocation_rejects_new_connections_and_closes_existing_ones() {
    let mut fixture = Fixture::start().await;
    let now = Timestamp::now();
    let [old, new] =
        [(); 2].map(|()| fixture.authority().operator("anna", Role::Admin, now, DAY).unwrap());
    let _there = fixture.client(Some(&old)).await.unwrap();
    let mut here = fixture.next().await;
    let certificate = CertificateDer::from_pem_slice(old.certificate_pem.as_bytes()).unwrap();
    let pass = OperatorCertRecord {
        name: "anna".to_owned(),
        role: Role::Admin,
        made_at: now,
        expires_at: now + DAY,
        revoked_at: Some(now),
    };
    let passes = BTreeMap::from([(serial_of(&certificate).unwrap(), pass)]);
    let known = Cluster { passes, ..(*cluster(&[1, 2])).clone() };
    fixture.cluster.send_replace(Arc::new(known));
    let cut = tokio::time::timeout(TIMEOUT, here.read(&mut [0; 4])).await.unwrap();
    assert_eq!(cut.unwrap_err().kind(), std::io::ErrorKind::ConnectionAborted);
    fixture.refusal(Some(&old)).await;
    // Other certificates of the same operator remain valid.
    let _there = fixture.client(Some(&new)).await.unwrap();
    let anna = Peer::Operator { name: "anna".to_owned(), role: Role::Admin };
    assert_eq!(fixture.next().await.connect_info(), Caller::Known(anna));
}

#[tokio::test]
async fn dialing_verifies_the_identity_of_the_target_node() {
    let fixture = Fixture::start().await;
    let two = node_credentials(&fixture.identity, 2);
    let wrong = fixture.dial(&two, 3).await.err().unwrap();
    assert!(wrong.to_string().contains("certificate"), "{wrong}");
    let foreign = node_credentials(&ca::create_cluster_ca(Timestamp::now()).unwrap(), 2);
    let unknown = fixture.dial(&foreign, 1).await.err().unwrap();
    assert!(unknown.to_string().contains("certificate"), "{unknown}");
}

#[tokio::test]
async fn connection_closes_when_its_member_is_removed() {
    let mut fixture = Fixture::start().await;
    let two = node_credentials(&fixture.identity, 2);
    let _there = fixture.dial(&two, 1).await.unwrap();
    let mut here = fixture.next().await;
    let reading = tokio::spawn(async move { here.read_u8().await });
    fixture.cluster.send_replace(cluster(&[1]));
    let ended =
        tokio::time::timeout(TIMEOUT, reading).await.expect("the connection is closed").unwrap();
    assert_eq!(ended.unwrap_err().kind(), std::io::ErrorKind::ConnectionAborted);
}

#[tokio::test]
async fn renewed_certificate_serves_new_connections_and_keeps_existing_ones() {
    let mut fixture = Fixture::start().await;
    let two = node_credentials(&fixture.identity, 2);
    let mut old_there = fixture.dial(&two, 1).await.unwrap();
    let mut old_here = fixture.next().await;
    let before = std::fs::read(fixture.one.spool.path().join("cluster/node.pem")).unwrap();
    let one = node_identity(&fixture.identity, 1);
    renewal::renew(&fixture.one.credentials, one, &fixture.identity, Timestamp::now()).unwrap();
    let after = std::fs::read(fixture.one.spool.path().join("cluster/node.pem")).unwrap();
    assert_ne!(before, after);
    let presented = fixture.client(Some(&fixture.node(2, Timestamp::now()))).await.unwrap();
    let presented = presented.get_ref().1.peer_certificates().unwrap()[0].clone();
    assert_eq!(presented, CertificateDer::from_pem_slice(&after).unwrap());
    old_there.write_all(b"x").await.unwrap();
    old_there.flush().await.unwrap();
    assert_eq!(old_here.read_u8().await.unwrap(), b'x');
}

/// Returns the cluster's identity after the switch to its next CA.
fn switched(identity: &Identity) -> Identity {
    let next = identity.other.clone().unwrap();
    let former = InactiveCa {
        certificate_pem: identity.authority_certificate_pem.clone(),
        key_pem: None,
        ..next.clone()
    };
    Identity {
        authority_certificate_pem: next.certificate_pem,
        authority_key_pem: next.key_pem.unwrap(),
        other: Some(former),
        ..identity.clone()
    }
}

#[tokio::test]
async fn ca_rotation_does_not_interrupt_connectivity() {
    let mut fixture = Fixture::start().await;
    let now = Timestamp::now();
    let old = fixture.identity.clone();
    let next = ca::create_next_ca(&old, now).unwrap();
    let both = Identity { other: Some(next), ..old.clone() };
    let new = switched(&both);
    let alone = Identity { other: None, ..new.clone() };
    let anna = fixture.authority().operator("anna", Role::Monitor, now, DAY).unwrap();
    let two = node_credentials(&old, 2);
    let renew = |own: &NodeCredentials, node, identity: &Identity| {
        renewal::renew(&own.credentials, node_identity(identity, node), identity, now).unwrap();
    };
    // Go through the stages of the rotation, with node 1 up to one stage ahead of node 2.
    for (ones, twos) in [(&both, &old), (&both, &both), (&new, &both), (&new, &new), (&alone, &new)]
    {
        renew(&fixture.one, 1, ones);
        renew(&two, 2, twos);
        let _there = fixture.dial(&two, 1).await.unwrap();
        assert_eq!(fixture.next().await.connect_info(), Caller::Known(Peer::Node(NodeId(2))));
        // The operator's client trusts only the old CA.
        let operator_connection = fixture.client(Some(&anna)).await;
        if ones.other.is_some() {
            operator_connection.unwrap();
            assert!(matches!(fixture.next().await.connect_info(), Caller::Known(_)));
        } else {
            assert!(operator_connection.unwrap_err().to_string().contains("certificate"));
        }
    }
}

#[tokio::test]
async fn spool_can_join_only_one_cluster() {
    let identity = ca::create_cluster_ca(Timestamp::now()).unwrap();
    let fingerprint = ClusterCa::of(&identity).unwrap().fingerprint();
    let token = JoinToken::generate(fingerprint, Timestamp::now() + DAY);
    let other = JoinToken::generate([0; 32], Timestamp::now() + DAY);
    let two = node_credentials(&identity, 2);
    let check = |own: &NodeCredentials, token| {
        join_client::check(own.spool.path(), &own.credentials, token)
    };
    assert_eq!(check(&two, &token).unwrap(), Readiness::Member);
    assert!(matches!(check(&two, &other), Err(JoinError::OtherCluster { .. })));

    let spool = tempfile::tempdir().unwrap();
    let credentials = Arc::new(Credentials::open(spool.path()).unwrap());
    let fresh = NodeCredentials { credentials, spool };
    assert_eq!(check(&fresh, &token).unwrap(), Readiness::Fresh);
}

#[tokio::test]
async fn joining_node_authenticates_the_cluster_by_its_token() {
    let fixture = Fixture::start().await;
    let spool = tempfile::tempdir().unwrap();
    let credentials = Credentials::open(spool.path()).unwrap();
    let address = fixture.address.to_string();
    let join = async |token: &JoinToken| {
        let applicant = Applicant {
            address: "localhost:2526".to_owned(),
            listener: None,
            name: "mx3".to_owned(),
            level: 1,
            oldest_level: 1,
            version: "0".to_owned(),
            zone: None,
        };
        join_client::join(&address, token, applicant, &credentials, |_| ())
            .await
            .unwrap_err()
            .to_string()
    };
    let foreign = JoinToken::generate([7; 32], Timestamp::now() + DAY);
    let refused = join(&foreign).await;
    assert!(refused.contains("the token belongs to another cluster"), "{refused}");
    let expired = JoinToken::generate(fixture.authority().fingerprint(), Timestamp(1));
    let refused = join(&expired).await;
    assert!(refused.starts_with("the token expired at 1970"), "{refused}");
    assert!(credentials.loaded().is_none());
    // A node whose join was interrupted retries with the same key.
    let key = credentials.joining_key().unwrap().public();
    let again = Credentials::open(spool.path()).unwrap();
    assert_eq!(again.joining_key().unwrap().public(), key);
    let card = node_identity(&fixture.identity, 3);
    renewal::renew(&again, card, &fixture.identity, Timestamp::now()).unwrap();
    assert!(!spool.path().join("cluster/joining.pem").exists());
}
