use std::collections::{BTreeMap, HashSet};
use std::io;
use std::net::SocketAddr;

use convoy_outbound::egress::TunnelBroken;
use convoy_state::api::ReportError;
use convoy_state::floating::{AddressState, AddressStatus};
use convoy_state::meta::model::{Change, ChangeOutcome, Configuration, Member};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::transport::Server;

use super::flow_control;
use super::*;
use crate::rpc::transport::{Dial, Io, Transport};

const LEADER: NodeId = NodeId(1);
const OWNER: NodeId = NodeId(3);
/// A source address that the owner has and the leader does not.
const SOURCE: [u8; 4] = [127, 0, 0, 3];
const CONFIG: &str = "host-name mta.example\n<virtual-mta v>\n\
    smtp-source-host 127.0.0.2 two.example\n smtp-source-host 127.0.0.3 three.example\n\
    smtp-source-host 127.0.0.4 four.example\n</virtual-mta>\n";

/// A fake address check. Every loopback address really exists, so the test specifies which ones a
/// node has.
struct FakeAddresses(Mutex<HashSet<IpAddr>>);

impl AddressCheck for FakeAddresses {
    fn has(&self, address: IpAddr) -> io::Result<bool> {
        Ok(self.0.lock().contains(&address))
    }
}

/// A fake meta group that supplies the cluster state.
struct FakeMeta(NodeId, watch::Receiver<Arc<Cluster>>, Arc<FloatingAddresses>);

impl Meta for FakeMeta {
    fn me(&self) -> NodeId {
        self.0
    }

    fn cluster(&self) -> watch::Receiver<Arc<Cluster>> {
        self.1.clone()
    }

    fn change(&self, _: Change) -> BoxFuture<'_, Result<ChangeOutcome, ReportError>> {
        std::future::ready(Ok(ChangeOutcome::Refused)).boxed()
    }

    fn configuration(&self, _: u64) -> BoxFuture<'_, Option<Configuration>> {
        std::future::ready(None).boxed()
    }

    fn leader(&self, _: convoy_base::id::GroupId) -> Option<NodeId> {
        None
    }

    fn floating(&self) -> Arc<FloatingAddresses> {
        Arc::clone(&self.2)
    }
}

/// Dials plaintext connections between nodes.
struct PlaintextDial;

impl Dial for PlaintextDial {
    fn dial(&self, _: NodeId, address: String) -> BoxFuture<'static, io::Result<Box<dyn Io>>> {
        async move { Ok(Box::new(TcpStream::connect(address).await?) as Box<dyn Io>) }.boxed()
    }
}

/// A node with its own runtime, so that it can be killed.
struct Node {
    tunnels: Arc<Tunnels>,
    addresses: Arc<FakeAddresses>,
    address: String,
    runtime: Option<Runtime>,
}

impl Node {
    fn start(
        id: NodeId,
        cluster: &watch::Sender<Arc<Cluster>>,
        peers: Arc<dyn Peers>,
        addresses: &[[u8; 4]],
        listen: &str,
    ) -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        let present = addresses.iter().copied().map(IpAddr::from).collect();
        let look = Arc::new(FakeAddresses(Mutex::new(present)));
        let config = Arc::new(ArcSwap::from_pointee(Config::from_text(CONFIG).unwrap()));
        let meta = FakeMeta(id, cluster.subscribe(), Arc::default());
        let (seen, handle) = (Arc::clone(&look), runtime.handle());
        let tunnels = Arc::new(Tunnels::start(config, &meta, peers, seen, handle));
        let inside = runtime.enter();
        let listener = std::net::TcpListener::bind(listen).unwrap();
        listener.set_nonblocking(true).unwrap();
        let listener = TcpListener::from_std(listener).unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let server = Server::builder().add_service(tunnels.server());
        runtime.spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
        drop(inside);
        Self { tunnels, addresses: look, address, runtime: Some(runtime) }
    }

    /// Kills the node abruptly.
    fn die(&mut self) {
        self.runtime.take().unwrap().shutdown_background();
    }

    /// Makes the node see `SOURCE` as a floating address in this state.
    async fn see(&self, state: AddressState) {
        let since = convoy_base::clock::Timestamp(0);
        let status = AddressStatus { group: "g".into(), state, assigned: None, since };
        let view = View { addresses: [(SOURCE.into(), status)].into(), ..View::default() };
        self.tunnels.shared.floating.publish(view);
        while !self.tunnels.fails_over(SOURCE.into()) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Waits until the node has scanned for its addresses.
    async fn wait_for_scan(&self) {
        let mut present = self.tunnels.present();
        present.wait_for(|present| !present.is_empty()).await.unwrap();
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// A pair of nodes: a partition leader and the owner of a source address.
struct Site {
    leader: Node,
    owner: Node,
    cluster: watch::Sender<Arc<Cluster>>,
    transport: Arc<Transport>,
}

fn members(owned: &[[u8; 4]]) -> Arc<Cluster> {
    let member = |addresses: &[[u8; 4]]| Member {
        egress_addresses: addresses.iter().copied().map(IpAddr::from).collect(),
        ..Member::default()
    };
    let members = [(LEADER, member(&[[127, 0, 0, 2]])), (OWNER, member(owned))];
    Arc::new(Cluster { members: members.into(), ..Cluster::default() })
}

impl Site {
    async fn start() -> Self {
        let cluster = watch::Sender::new(members(&[SOURCE]));
        let transport = Transport::new(Arc::new(PlaintextDial));
        let no_peers = Transport::new(Arc::new(PlaintextDial));
        let owner = Node::start(OWNER, &cluster, no_peers, &[SOURCE], "127.0.0.1:0");
        let addresses = BTreeMap::from([(OWNER, owner.address.clone())]);
        transport.learn(&addresses);
        let peers: Arc<dyn Peers> = transport.clone();
        let leader = Node::start(LEADER, &cluster, peers, &[[127, 0, 0, 2]], "127.0.0.1:0");
        leader.wait_for_scan().await;
        owner.wait_for_scan().await;
        Self { leader, owner, cluster, transport }
    }

    async fn connect(&self, destination: SocketAddr) -> Result<Tunnel, OpenTunnelError> {
        self.connect_from(SOURCE, destination).await
    }

    async fn connect_from(
        &self,
        source: [u8; 4],
        destination: SocketAddr,
    ) -> Result<Tunnel, OpenTunnelError> {
        let timeout = Duration::from_secs(5);
        let route = TunnelRoute { source: source.into(), destination, timeout };
        self.leader.tunnels.connect(OWNER, route).await
    }

    /// Opens a tunnel and returns it with the server's end of the connection.
    async fn pair(&self) -> (Tunnel, TcpStream) {
        let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (tunnel, accepted) =
            tokio::join!(self.connect(server.local_addr().unwrap()), server.accept());
        (tunnel.unwrap(), accepted.unwrap().0)
    }
}

/// Applies a timeout, so that a hanging test fails.
async fn with_timeout<T>(what: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(20), what).await.expect("timed out")
}

fn is_cut(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|inner| inner.is::<TunnelBroken>())
}

fn pattern(count: usize) -> Vec<u8> {
    (0..count).map(|n| (n % 251) as u8).collect()
}

#[tokio::test]
async fn tunnel_carries_bytes_both_ways_from_the_owners_address() {
    let site = Site::start().await;
    let places = site.leader.tunnels.places(SOURCE.into());
    assert_eq!(places, SourceLocation { nodes: vec![OWNER], ..SourceLocation::default() });
    let (mut tunnel, mut server) = site.pair().await;
    assert_eq!(tunnel.local, server.peer_addr().unwrap());
    assert_eq!(tunnel.local.ip(), IpAddr::from(SOURCE));
    server.write_all(b"220 ready\r\n").await.unwrap();
    let mut heard = [0; 11];
    with_timeout(tunnel.stream.read_exact(&mut heard)).await.unwrap();
    assert_eq!(&heard, b"220 ready\r\n");
    // Half-close: one direction ends while the other continues.
    tunnel.stream.write_all(b"last words").await.unwrap();
    tunnel.stream.shutdown().await.unwrap();
    let mut words = String::new();
    with_timeout(server.read_to_string(&mut words)).await.unwrap();
    assert_eq!(words, "last words");
    assert!(tunnel.stream.write(b"more").await.is_err());
    server.write_all(b"and mine").await.unwrap();
    drop(server);
    let mut words = String::new();
    with_timeout(tunnel.stream.read_to_string(&mut words)).await.unwrap();
    assert_eq!(words, "and mine");
    let stats = site.owner.tunnels.figures();
    assert_eq!((stats.opened, stats.refused), (1, 0));
    assert_eq!((stats.bytes_out, stats.bytes_in), (10, 19));
}

#[tokio::test]
async fn tunnel_requires_a_configured_address_that_exists() {
    let site = Site::start().await;
    let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = server.local_addr().unwrap();
    let refused = |error: OpenTunnelError| match error {
        OpenTunnelError::Node(phrase) => phrase,
        OpenTunnelError::Server(phrase) => {
            panic!("expected a node error, got a server error: {phrase}")
        }
    };
    let absent = refused(site.connect_from([127, 0, 0, 4], address).await.err().unwrap());
    assert_eq!(absent, "the address 127.0.0.4 does not exist there");
    let foreign = refused(site.connect_from([127, 0, 0, 9], address).await.err().unwrap());
    assert_eq!(foreign, "no virtual MTA there has the source address 127.0.0.9");
    drop(server);
    let no_peers = site.connect(address).await.err().unwrap();
    assert_eq!(no_peers, OpenTunnelError::Server("connection refused".to_owned()));
    let unknown = site.leader.tunnels.connect(
        NodeId(9),
        TunnelRoute {
            source: SOURCE.into(),
            destination: address,
            timeout: Duration::from_secs(1),
        },
    );
    assert_eq!(unknown.await.err().unwrap(), OpenTunnelError::Node("n9 is not known".to_owned()));
    assert_eq!(site.owner.tunnels.figures().refused, 3);
    assert!(site.leader.tunnels.lives(SOURCE.into()), "the owner is still considered up");
}

/// Writes until the stream blocks, and returns the number of bytes written.
async fn fill(stream: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> usize {
    let mut written = 0;
    let pause = Duration::from_millis(300);
    while let Ok(count) = tokio::time::timeout(pause, stream.write(&bytes[written..])).await {
        written += count.unwrap();
        assert!(written < bytes.len(), "there is no backpressure");
    }
    written
}

#[tokio::test]
async fn slow_server_blocks_only_its_own_tunnel() {
    let site = Site::start().await;
    let body = pattern(5 << 20);
    let mut stalled = Vec::new();
    // Together these tunnels buffer more than the HTTP/2 windows of the connection between the
    // nodes.
    for _ in 0..12 {
        stalled.push(site.pair().await);
    }
    let mut written = Vec::new();
    for (tunnel, _) in &mut stalled {
        written.push(fill(&mut tunnel.stream, &body).await);
    }
    let passed_on = site.owner.tunnels.figures().bytes_out;
    let in_flight = written.iter().sum::<usize>() as u64 - passed_on;
    assert!(in_flight <= 12 * u64::from(flow_control::WINDOW), "{in_flight}");
    let (mut tunnel, mut server) = site.pair().await;
    tunnel.stream.write_all(b"quick").await.unwrap();
    let mut heard = [0; 5];
    with_timeout(server.read_exact(&mut heard)).await.unwrap();
    let ((tunnel, mut server), written) = (stalled.remove(0), written.remove(0));
    let mut stream = tunnel.stream;
    let sending = async {
        stream.write_all(&body[written..]).await.unwrap();
        stream.shutdown().await.unwrap();
    };
    let mut received = Vec::new();
    let receiving = server.read_to_end(&mut received);
    let ((), count) = with_timeout(async { tokio::join!(sending, receiving) }).await;
    assert_eq!(count.unwrap(), body.len());
    assert!(received == body, "the body was corrupted");
}

#[tokio::test]
async fn leader_that_does_not_read_applies_backpressure_to_the_server() {
    let site = Site::start().await;
    let (mut tunnel, mut server) = site.pair().await;
    let sent = pattern(32 << 20);
    let written = fill(&mut server, &sent).await;
    assert_eq!(site.owner.tunnels.figures().bytes_in, u64::from(flow_control::WINDOW));
    let rest = sent[written..].to_vec();
    let sending = tokio::spawn(async move { server.write_all(&rest).await });
    let mut heard = Vec::new();
    with_timeout(tunnel.stream.read_to_end(&mut heard)).await.unwrap();
    assert!(heard == sent, "the data was corrupted");
    sending.await.unwrap().unwrap();
}

#[tokio::test]
async fn server_reset_is_forwarded_and_is_not_a_tunnel_failure() {
    let site = Site::start().await;
    // The owner notices the reset either when writing or when reading.
    for has_heard in [false, true] {
        let (mut tunnel, mut server) = site.pair().await;
        tunnel.stream.write_all(b"QUIT\r\n").await.unwrap();
        if has_heard {
            with_timeout(server.read_exact(&mut [0; 6])).await.unwrap();
        }
        server.set_zero_linger().unwrap();
        drop(server);
        let error = with_timeout(tunnel.stream.read(&mut [0; 10])).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionReset);
        assert!(!is_cut(&error));
        assert!(site.leader.tunnels.lives(SOURCE.into()));
    }
}

#[tokio::test]
async fn connection_is_reset_when_the_leader_dies_or_drops_the_tunnel() {
    let mut site = Site::start().await;
    let (mut tunnel, mut server) = site.pair().await;
    tunnel.stream.write_all(b"DATA\r\n").await.unwrap();
    let mut heard = [0; 6];
    with_timeout(server.read_exact(&mut heard)).await.unwrap();
    drop(tunnel);
    let end = with_timeout(server.read(&mut heard)).await.unwrap_err();
    assert_eq!(end.kind(), io::ErrorKind::ConnectionReset);
    let (_tunnel, mut server) = site.pair().await;
    site.leader.die();
    let end = with_timeout(server.read(&mut heard)).await.unwrap_err();
    assert_eq!(end.kind(), io::ErrorKind::ConnectionReset);
}

#[tokio::test]
async fn owner_failure_breaks_its_tunnels_and_it_is_reused_after_a_restart() {
    let mut site = Site::start().await;
    let mut changes = site.leader.tunnels.changes();
    let (mut tunnel, server) = site.pair().await;
    site.owner.die();
    let error = with_timeout(tunnel.stream.read(&mut [0; 10])).await.unwrap_err();
    drop(server);
    assert!(is_cut(&error), "{error}");
    assert!(error.to_string().starts_with("the way by n3 broke"), "{error}");
    let places = site.leader.tunnels.places(SOURCE.into());
    assert_eq!(places, SourceLocation { had: Some(OWNER), ..SourceLocation::default() });
    let gone = site.connect(([127, 0, 0, 1], 9).into()).await.err().unwrap();
    assert!(matches!(gone, OpenTunnelError::Node(_)), "{gone}");
    changes.borrow_and_update();
    let no_peers = Transport::new(Arc::new(PlaintextDial));
    let again = Node::start(OWNER, &site.cluster, no_peers, &[SOURCE], "127.0.0.1:0");
    site.transport.learn(&BTreeMap::from([(OWNER, again.address.clone())]));
    site.owner = again;
    with_timeout(changes.changed()).await.unwrap();
    assert!(site.leader.tunnels.lives(SOURCE.into()));
    site.owner.wait_for_scan().await;
    let (_tunnel, server) = site.pair().await;
    assert_eq!(server.peer_addr().unwrap().ip(), IpAddr::from(SOURCE));
}

#[tokio::test]
async fn address_that_moves_to_another_node_is_tracked() {
    let site = Site::start().await;
    let mut changes = site.leader.tunnels.changes();
    assert!(!site.leader.tunnels.lives([127, 0, 0, 4].into()));
    changes.borrow_and_update();
    site.cluster.send_replace(members(&[SOURCE, [127, 0, 0, 4]]));
    with_timeout(changes.changed()).await.unwrap();
    assert!(site.leader.tunnels.lives([127, 0, 0, 4].into()));
    site.cluster.send_replace(members(&[[127, 0, 0, 4]]));
    site.leader.addresses.0.lock().insert(SOURCE.into());
    site.leader.tunnels.config_changed();
    let mut present = site.leader.tunnels.present();
    with_timeout(present.wait_for(|present| present.contains(&SOURCE.into()))).await.unwrap();
    assert!(site.leader.tunnels.places(SOURCE.into()).here);
    site.leader.addresses.0.lock().clear();
    assert!(site.leader.tunnels.missing(SOURCE.into()), "another node may have the address");
    with_timeout(present.wait_for(|present| present.is_empty())).await.unwrap();
}

#[tokio::test]
async fn draining_owner_rejects_new_tunnels_and_asks_open_ones_to_close() {
    let site = Site::start().await;
    let (mut tunnel, _server) = site.pair().await;
    let draining = site.owner.tunnels.drain(Duration::from_millis(200));
    assert!(!*tunnel.leaving.borrow());
    let trying = async {
        while site.connect(([127, 0, 0, 1], 9).into()).await.err().unwrap()
            != OpenTunnelError::Node("it is about to stop".to_owned())
        {}
        // The existing tunnel still works.
        tunnel.stream.write_all(b"QUIT\r\n").await.unwrap();
        let end = tunnel.stream.read(&mut [0; 9]).await;
        (*tunnel.leaving.borrow(), end.unwrap_err())
    };
    let ((), (was_asked, end)) = with_timeout(async { tokio::join!(draining, trying) }).await;
    assert!(was_asked, "the tunnel was asked to close");
    assert!(is_cut(&end), "{end}");
}

#[tokio::test]
async fn connections_end_when_their_address_disappears_and_others_go_on() {
    let site = Site::start().await;
    let (other, never_seen) = ([127, 0, 0, 4].into(), [127, 0, 0, 9].into());
    site.owner.addresses.0.lock().insert(other);
    let tunnels = &site.owner.tunnels;
    let own = tunnels.use_outbound(SOURCE.into()).unwrap();
    let inbound = tunnels.use_inbound(SOURCE.into());
    let bystanders = [other, never_seen].map(|address| tunnels.use_inbound(address));
    let (mut tunnel, mut server) = site.pair().await;
    site.owner.addresses.0.lock().remove(&SOURCE.into());
    let error = with_timeout(tunnel.stream.read(&mut [0; 10])).await.unwrap_err();
    assert!(is_cut(&error), "{error}");
    let end = with_timeout(server.read(&mut [0; 10])).await.unwrap_err();
    assert_eq!(end.kind(), io::ErrorKind::ConnectionReset);
    for mut lost in [own, inbound] {
        let reason = with_timeout(lost.loss.happened()).await;
        assert_eq!(reason, "the address 127.0.0.3 has left its node");
    }
    for mut bystander in bystanders {
        assert_eq!(bystander.loss.happened().now_or_never(), None);
    }
    assert!(site.leader.tunnels.shared.address_map.down().is_empty(), "the node is still up");
}

#[tokio::test]
async fn a_leaving_address_waits_for_its_tunnels_and_asks_them_to_end() {
    let site = Site::start().await;
    with_timeout(site.leader.see(AddressState::Held(OWNER))).await;
    let (mut tunnel, mut server) = site.pair().await;
    let floating = &site.owner.tunnels.shared.floating;
    assert_eq!(floating.connections(SOURCE.into(), Direction::Outbound), 1);
    floating.set_leaving(SOURCE.into(), Direction::Outbound, true);
    let mut heard = [0; 6];
    let asked = async {
        tokio::select! {
            read = tunnel.stream.read(&mut heard) => panic!("{read:?}"),
            asked = tunnel.leaving.wait_for(|leaving| *leaving) => asked.is_ok(),
        }
    };
    assert!(with_timeout(asked).await);
    tunnel.stream.write_all(b"QUIT\r\n").await.unwrap();
    with_timeout(server.read_exact(&mut heard)).await.unwrap();
    let refused = site.connect(server.local_addr().unwrap()).await.err().unwrap();
    assert!(matches!(refused, OpenTunnelError::Node(_)), "{refused}");
    assert!(site.leader.tunnels.shared.address_map.down().is_empty(), "the node is still up");
    drop(tunnel);
    with_timeout(async {
        while floating.connections(SOURCE.into(), Direction::Outbound) > 0 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
}

#[tokio::test]
async fn the_leader_abandons_a_tunnel_when_the_holder_falls_silent() {
    let site = Site::start().await;
    with_timeout(site.leader.see(AddressState::Held(OWNER))).await;
    let (mut tunnel, _server) = site.pair().await;
    with_timeout(site.leader.see(AddressState::Moving)).await;
    let error = with_timeout(tunnel.stream.read(&mut [0; 10])).await.unwrap_err();
    assert!(is_cut(&error), "{error}");
    assert_eq!(error.to_string(), "n3 no longer holds the address 127.0.0.3");
}

#[tokio::test]
async fn tls_goes_through_a_tunnel() {
    let site = Site::start().await;
    let key = rcgen::generate_simple_self_signed(vec!["mx.example".to_owned()]).unwrap();
    let certificate = key.cert.der().clone();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let private = rustls_pki_types::PrivateKeyDer::try_from(key.signing_key.serialize_der());
    let server_config = rustls::ServerConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate.clone()], private.unwrap())
        .unwrap();
    let mut roots = rustls::RootCertStore::empty();
    roots.add(certificate).unwrap();
    let client_config = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    let (tunnel, server) = site.pair().await;
    let accepting = tokio_rustls::TlsAcceptor::from(Arc::new(server_config)).accept(server);
    let connector = tokio_rustls::TlsConnector::from(Arc::new(client_config));
    let connecting = connector.connect("mx.example".try_into().unwrap(), tunnel.stream);
    let (accepted, connected) = with_timeout(async { tokio::join!(accepting, connecting) }).await;
    let (mut server, mut client) = (accepted.unwrap(), connected.unwrap());
    let body = pattern(1 << 20);
    let sending = async {
        client.write_all(&body).await.unwrap();
        client.shutdown().await.unwrap();
    };
    let mut received = Vec::new();
    let ((), count) =
        with_timeout(async { tokio::join!(sending, server.read_to_end(&mut received)) }).await;
    assert_eq!(count.unwrap(), body.len());
    assert!(received == body, "the body was corrupted");
}
