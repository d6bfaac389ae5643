//! Tests of session ticket resumption: it works across nodes, but not when the trusted CAs differ.

use std::sync::Arc;

use convoy_base::clock::Timestamp;
use convoy_config::settings::{ServerTls, TlsVersions};
use rustls::{ClientConfig, HandshakeKind};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{PrivateKeyDer, ServerName};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio_rustls::TlsConnector;

use crate::acceptor::tickets::TicketSecrets;
use crate::cert::roots;
use crate::provider;
use crate::testing::{Authority, Files, ONLY_1_2, ONLY_1_3, accept_with, named, self_signed};

/// The server settings that all nodes share, and a client that caches its tickets.
struct World {
    files: Files,
    client: Arc<ClientConfig>,
    server: ServerTls,
}

fn secret(byte: u8) -> Arc<TicketSecrets> {
    let secrets = Arc::new(TicketSecrets::default());
    secrets.replace([(Timestamp(1), [byte; 32])]);
    secrets
}

impl World {
    fn new(versions: TlsVersions, client_certificate: bool) -> Self {
        let (files, ours) = (Files::new(), Authority::new("ours"));
        let mut server = files.server(&ours.issue(&named("mx", &["mx.example"])));
        server.versions = versions;
        let trusted = files.write("ca.pem", &ours.pem);
        let mut store = rustls::RootCertStore::empty();
        store.add(roots::certificates(&trusted).unwrap().remove(0)).unwrap();
        let versions = provider::protocol_versions(versions).unwrap();
        let crypto = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let builder = ClientConfig::builder_with_provider(crypto)
            .with_protocol_versions(&versions)
            .unwrap()
            .with_root_certificates(store);
        let config = if client_certificate {
            let pem = self_signed(&named("client", &["client.example"]));
            let chain = roots::certificates(&files.write("client.pem", &pem)).unwrap();
            let key = PrivateKeyDer::from_pem_slice(pem.as_bytes()).unwrap();
            builder.with_client_auth_cert(chain, key).unwrap()
        } else {
            builder.with_no_client_auth()
        };
        Self { files, client: Arc::new(config), server }
    }

    /// Connects to one node. Returns the kind of handshake and the number of client certificates
    /// that the node sees.
    async fn session(&self, ask: bool, secrets: &Arc<TicketSecrets>) -> (HandshakeKind, usize) {
        let (pipe, accepting) = accept_with(&self.server, ask, secrets);
        let serving = async {
            let mut stream = accepting.await.unwrap().expect("accepted");
            // TLS 1.3 tickets arrive with the first application data.
            stream.write_all(b"2").await.unwrap();
            let connection = stream.get_ref().1;
            let kind = connection.handshake_kind().unwrap();
            (kind, connection.peer_certificates().map_or(0, <[_]>::len), stream)
        };
        let connecting = async {
            let name = ServerName::try_from("mx.example").unwrap();
            let connector = TlsConnector::from(Arc::clone(&self.client));
            let mut stream = connector.connect(name, pipe).await.expect("connected");
            stream.read_exact(&mut [0]).await.unwrap();
            stream
        };
        let ((kind, certificates, _served), _stream) = tokio::join!(serving, connecting);
        (kind, certificates)
    }
}

#[tokio::test]
async fn a_session_is_resumed_by_every_node_with_the_same_secret() {
    for versions in [ONLY_1_2, ONLY_1_3] {
        let world = World::new(versions, false);
        let (one, other, other_cluster) = (secret(1), secret(1), secret(2));
        assert_eq!(world.session(false, &one).await, (HandshakeKind::Full, 0));
        assert_eq!(world.session(false, &other).await, (HandshakeKind::Resumed, 0));
        assert_eq!(world.session(false, &one).await, (HandshakeKind::Resumed, 0));
        assert_eq!(world.session(false, &other_cluster).await, (HandshakeKind::Full, 0));
        // A node that has no secret yet neither issues nor accepts tickets.
        let new = Arc::default();
        assert_eq!(world.session(false, &new).await, (HandshakeKind::Full, 0));
        assert_eq!(world.session(false, &new).await, (HandshakeKind::Full, 0));
    }
}

#[tokio::test]
async fn a_client_certificate_is_resumed_only_under_the_same_cas() {
    for versions in [ONLY_1_2, ONLY_1_3] {
        let mut world = World::new(versions, true);
        let (one, other) = (secret(1), secret(1));
        assert_eq!(world.session(true, &one).await, (HandshakeKind::Full, 1));
        assert_eq!(world.session(true, &other).await, (HandshakeKind::Resumed, 1));
        // This listener does not request client certificates, so it rejects the ticket.
        assert_eq!(world.session(false, &one).await, (HandshakeKind::Full, 0));

        let file = world.files.write("clients.pem", &Authority::new("first").pem);
        world.server.ca_file = Some(file);
        assert_eq!(world.session(true, &one).await, (HandshakeKind::Full, 1));
        assert_eq!(world.session(true, &other).await, (HandshakeKind::Resumed, 1));
        // Change the content of the CA file, as a reload would see it.
        world.files.write("clients.pem", &Authority::new("second").pem);
        assert_eq!(world.session(true, &one).await, (HandshakeKind::Full, 1));
    }
}
