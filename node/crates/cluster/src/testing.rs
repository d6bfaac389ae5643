//! Test fixture: several nodes in one process, with real connections that tests can break.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fs::File;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, NodeId};
use convoy_state::api::{self, Meta as _, Propose as _, RaftGroups as _, ReportError};
use convoy_state::meta::model::{Change, ChangeOutcome, Identity, NodeDescription};
use convoy_state::model::RaftGroupStatus;
use convoy_store as queue;
use convoy_store::db::database::Sizes;
use convoy_store::raft::group::Timing;
use convoy_store::{Queue, QueueError, QueueOptions};
use futures_util::future::BoxFuture;
use http_body_util::StreamBody;
use hyper::body::Frame;
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinHandle};
use tokio_stream::wrappers::TcpListenerStream;
use tonic::Status;
use tonic::body::Body;

use crate::limits::{Driver, LeaseDriverDeps};
use crate::membership::reconciler::{Collecting, Reconciler, Sending};
use crate::rpc::transport::{Dial, Io, Transport};

/// Timeout for waits, long enough for a busy machine. Tests wait for events, so they do not
/// normally reach it.
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(20);

/// Raft timing that is slower than in production, so that a busy machine does not cause spurious
/// elections.
const TIMING: Timing = Timing { heartbeat_ms: 100, election_min_ms: 500, election_max_ms: 900 };

/// Connections between nodes.
#[derive(Default)]
struct Net {
    state: Mutex<NetState>,
}

#[derive(Default)]
struct NetState {
    cut: HashSet<(NodeId, NodeId)>,
    open: HashMap<(NodeId, NodeId), Vec<AbortHandle>>,
    /// The number of connection attempts to each node.
    dialled: HashMap<NodeId, u64>,
}

struct NetDial {
    net: Arc<Net>,
    from: NodeId,
}

impl Dial for NetDial {
    fn dial(&self, node: NodeId, address: String) -> BoxFuture<'static, io::Result<Box<dyn Io>>> {
        let (net, from) = (Arc::clone(&self.net), self.from);
        Box::pin(async move {
            *net.state.lock().dialled.entry(node).or_default() += 1;
            if net.state.lock().cut.contains(&(from, node)) {
                return Err(io::ErrorKind::HostUnreachable.into());
            }
            let mut far = TcpStream::connect(address).await?;
            far.set_nodelay(true)?;
            let (near, mut other) = tokio::io::duplex(1 << 20);
            let copying = tokio::spawn(async move {
                let _ended = tokio::io::copy_bidirectional(&mut far, &mut other).await;
            });
            let mut state = net.state.lock();
            state.open.entry((from, node)).or_default().push(copying.abort_handle());
            Ok(Box::new(near) as Box<dyn Io>)
        })
    }
}

/// A request body that never yields any data.
fn pending_body() -> Body {
    let frames = futures_util::stream::pending::<Result<Frame<Bytes>, Status>>();
    Body::new(StreamBody::new(frames))
}

struct NothingSent;

impl Sending for NothingSent {
    fn idle(&self, _: GroupId) -> BoxFuture<'_, ()> {
        Box::pin(std::future::ready(()))
    }
}

/// Simulates nodes that cannot write their accounting files.
#[derive(Default)]
pub(crate) struct WriteFailures {
    pub(crate) nodes: Mutex<HashSet<NodeId>>,
    /// How often one of these nodes was queried.
    pub(crate) asked: AtomicUsize,
}

impl Collecting for WriteFailures {
    fn hindrance(&self, node: NodeId) -> BoxFuture<'_, Option<String>> {
        let is_hindered = self.nodes.lock().contains(&node);
        self.asked.fetch_add(usize::from(is_hindered), Ordering::Relaxed);
        Box::pin(std::future::ready(is_hindered.then(|| "its disk is full".to_owned())))
    }
}

/// A running node.
pub(crate) struct Running {
    pub(crate) queue: Arc<Queue>,
    pub(crate) reconciler: Arc<Reconciler>,
    pub(crate) limits: Arc<Driver>,
    limiting: JoinHandle<()>,
    stop: watch::Sender<bool>,
    server: JoinHandle<()>,
    _description: watch::Sender<Option<NodeDescription>>,
}

/// A test cluster: all nodes and the network between them.
pub(crate) struct TestCluster {
    dir: TempDir,
    net: Arc<Net>,
    addresses: BTreeMap<NodeId, String>,
    /// The number of calls between nodes so far, by gRPC path.
    calls: Arc<Mutex<BTreeMap<String, u64>>>,
    /// Nodes that accept no log entries.
    stuck: Arc<Mutex<HashSet<NodeId>>>,
    /// Nodes that act on new calls but never answer them.
    mute: Arc<Mutex<HashSet<NodeId>>>,
    pub(crate) write_failures: Arc<WriteFailures>,
    pub(crate) nodes: BTreeMap<NodeId, Running>,
    partitions: u32,
}

impl TestCluster {
    /// Bootstraps a cluster of one node.
    pub(crate) async fn bootstrap(partitions: u32) -> Self {
        let mut world = Self {
            dir: TempDir::new().unwrap(),
            net: Arc::default(),
            addresses: BTreeMap::new(),
            calls: Arc::default(),
            stuck: Arc::default(),
            mute: Arc::default(),
            write_failures: Arc::default(),
            nodes: BTreeMap::new(),
            partitions,
        };
        let first = NodeId(1);
        world.start(first).await;
        let identity = Identity {
            id: "test".to_owned(),
            authority_certificate_pem: String::new(),
            authority_key_pem: String::new(),
            founded_at: Timestamp::now(),
            other: None,
        };
        let description = world.describe(first);
        let found = Change::found(&identity, first, &description);
        assert_eq!(world.queue(first).change(found).await, Ok(ChangeOutcome::Number(1)));
        world
    }

    /// Creates a cluster of `count` nodes and waits until every group has reached its placement.
    pub(crate) async fn of(count: u64, partitions: u32) -> Self {
        let mut world = Self::bootstrap(partitions).await;
        for _ in 1..count {
            world.join().await;
        }
        world.settled().await;
        world
    }

    fn describe(&self, node: NodeId) -> NodeDescription {
        NodeDescription {
            address: self.addresses[&node].clone(),
            level: convoy_state::format::FORMAT,
            ..NodeDescription::default()
        }
    }

    pub(crate) fn queue(&self, node: NodeId) -> &Arc<Queue> {
        &self.nodes[&node].queue
    }

    pub(crate) fn ids(&self) -> Vec<NodeId> {
        self.nodes.keys().copied().collect()
    }

    /// Admits a node and starts it.
    pub(crate) async fn join(&mut self) -> NodeId {
        self.join_for(None).await
    }

    /// Admits and starts a node, optionally as the replacement of a lost member.
    pub(crate) async fn join_for(&mut self, lost: Option<NodeId>) -> NodeId {
        let hash = rand::random();
        let expires = Timestamp::now() + WAIT_TIMEOUT;
        let any = self.nodes.values().next().unwrap().queue.clone();
        assert_eq!(
            any.change(Change::add_token(hash, expires, lost)).await,
            Ok(ChangeOutcome::Done)
        );
        // Use a dummy address. The node announces its real one once it is listening.
        let admitted = any.change(Change::admit(hash, hash, "127.0.0.1:1", "", 1, "")).await;
        let Ok(ChangeOutcome::Number(number)) = admitted else { panic!("{admitted:?}") };
        self.start(NodeId(number)).await;
        // Retry if the group's leader changes; repeating a description is harmless.
        loop {
            let described = Change::describe(NodeId(number), &self.describe(NodeId(number)));
            match any.change(described).await {
                Err(ReportError::LostLeadership) => {}
                result => break assert_eq!(result, Ok(ChangeOutcome::Done)),
            }
        }
        NodeId(number)
    }

    /// The directory of a node's store.
    pub(crate) fn store(&self, node: NodeId) -> std::path::PathBuf {
        self.dir.path().join(node.to_string())
    }

    fn options(&self, node: NodeId, peers: Arc<Transport>) -> QueueOptions {
        QueueOptions {
            node,
            peers,
            founder: node == NodeId(1),
            sizes: Sizes { log_bytes: 4 << 20, ..convoy_store::db::testing::SIZES },
            timing: TIMING,
            commit_timeout: Duration::from_secs(20),
            ..convoy_store::testing::options(&self.store(node), self.partitions)
        }
    }

    /// Waits until the tasks of a stopped node have ended, and with them their hold on its store.
    async fn until_store_is_closed(&self, node: NodeId) {
        let is_closed = || File::open(self.store(node)).map_or(true, |dir| dir.try_lock().is_ok());
        self.until("the stopped node's store is closed", is_closed).await;
    }

    /// Forces a stopped node to form a new cluster without the others.
    pub(crate) async fn force_new_cluster(&self, node: NodeId) -> Result<(), QueueError> {
        self.until_store_is_closed(node).await;
        let dial = NetDial { net: Arc::clone(&self.net), from: node };
        queue::force_new_cluster(self.options(node, Transport::new(Arc::new(dial)))).await
    }

    /// Starts a node. A restarted node reuses its store and address.
    pub(crate) async fn start(&mut self, node: NodeId) {
        self.until_store_is_closed(node).await;
        let wanted = self.addresses.get(&node).cloned();
        let listener = TcpListener::bind(wanted.as_deref().unwrap_or("127.0.0.1:0")).await.unwrap();
        self.addresses.insert(node, listener.local_addr().unwrap().to_string());
        let dial = NetDial { net: Arc::clone(&self.net), from: node };
        let peers = Transport::new(Arc::new(dial));
        if queue::repair::rebuild::is_rebuilding(&self.store(node)) {
            api::Peers::learn(&*peers, &self.addresses);
        }
        let queue = Queue::open(self.options(node, peers.clone())).await.unwrap();
        let (meta, work) = (queue.clone(), queue.clone());
        let limits =
            LeaseDriverDeps { meta, work, peers, partitions: self.partitions, debt_file: None };
        let limits = Driver::new(limits);
        let limiting = tokio::spawn(Arc::clone(&limits).run());
        let (calls, stuck) = (Arc::clone(&self.calls), Arc::clone(&self.stuck));
        let count = move |request: tonic::codegen::http::Request<Body>| {
            let path = request.uri().path().to_owned();
            let takes_nothing = path.ends_with("/Append") && stuck.lock().contains(&node);
            *calls.lock().entry(path).or_default() += 1;
            if takes_nothing { request.map(|_| pending_body()) } else { request }
        };
        let mute = Arc::clone(&self.mute);
        let withhold = move |reply: tonic::codegen::http::Response<Body>| {
            if mute.lock().contains(&node) { reply.map(|_| pending_body()) } else { reply }
        };
        let router = tonic::transport::Server::builder()
            .layer(tower::util::MapRequestLayer::new(count))
            .layer(tower::util::MapResponseLayer::new(withhold))
            .add_service(queue.peer_service())
            .add_service(limits.service());
        let server = tokio::spawn(async move {
            let _ended = router.serve_with_incoming(TcpListenerStream::new(listener)).await;
        });
        let (description_sender, description) = watch::channel(Some(self.describe(node)));
        let reconciler = Arc::new(Reconciler {
            meta: queue.clone(),
            groups: queue.clone(),
            sending: Arc::new(NothingSent),
            collecting: Arc::clone(&self.write_failures) as Arc<dyn Collecting>,
            handing: Mutex::default(),
            description,
        });
        let (stop, stopped) = watch::channel(false);
        tokio::spawn(Arc::clone(&reconciler).run(stopped));
        let _description = description_sender;
        let running = Running { queue, reconciler, limits, limiting, stop, server, _description };
        self.nodes.insert(node, running);
    }

    /// Stops a node's reconciler, as happens before shutdown.
    pub(crate) fn stop_reconciler(&self, node: NodeId) {
        self.nodes[&node].stop.send_replace(true);
    }

    /// Makes a stopped node listen on a new address at its next start.
    pub(crate) fn forget_address(&mut self, node: NodeId) {
        self.addresses.remove(&node);
    }

    /// Stops a node without notifying the others.
    pub(crate) async fn kill(&mut self, node: NodeId) {
        let running = self.nodes.remove(&node).unwrap();
        running.stop.send_replace(true);
        running.server.abort();
        running.limiting.abort();
        // A connection that the server still accepted would keep the store open.
        while !running.server.is_finished() {
            tokio::time::sleep(POLL).await;
        }
        for other in self.addresses.keys() {
            self.drop_connections(*other, node);
            self.drop_connections(node, *other);
        }
        running.queue.shutdown().await;
        // A leadership transfer in progress keeps the database open, so wait for it to finish.
        while !running.reconciler.handing.lock().is_empty() {
            tokio::time::sleep(POLL).await;
        }
        drop(running);
    }

    fn drop_connections(&self, from: NodeId, to: NodeId) {
        let open = self.net.state.lock().open.remove(&(from, to)).unwrap_or_default();
        for connection in open {
            connection.abort();
        }
    }

    /// Makes a node stop accepting log entries. It still answers heartbeats and accepts snapshots.
    pub(crate) fn block_appends(&self, node: NodeId) {
        self.stuck.lock().insert(node);
        for other in self.addresses.keys() {
            self.drop_connections(*other, node);
        }
    }

    /// Makes a node withhold its answers to new calls.
    pub(crate) fn mute(&self, node: NodeId) {
        self.mute.lock().insert(node);
    }

    /// Blocks traffic from `from` to `to`: new connections fail and open ones break.
    pub(crate) fn cut(&self, from: NodeId, to: NodeId) {
        self.net.state.lock().cut.insert((from, to));
        self.drop_connections(from, to);
    }

    /// The number of connection attempts to a node so far.
    pub(crate) fn dialled(&self, node: NodeId) -> u64 {
        self.net.state.lock().dialled.get(&node).copied().unwrap_or_default()
    }

    /// The number of calls so far whose path ends with `end`.
    pub(crate) fn calls(&self, end: &str) -> u64 {
        let calls = self.calls.lock();
        calls.iter().filter(|(path, _)| path.ends_with(end)).map(|(_, count)| count).sum()
    }

    /// Partitions a node from all others.
    pub(crate) fn isolate(&self, node: NodeId) {
        for other in self.addresses.keys().filter(|other| **other != node) {
            self.cut(node, *other);
            self.cut(*other, node);
        }
    }

    /// Removes all network partitions.
    pub(crate) fn heal(&self) {
        self.net.state.lock().cut.clear();
    }

    pub(crate) fn groups(&self) -> Vec<GroupId> {
        (0..self.partitions + GroupId::FIRST_PARTITION).map(GroupId).collect()
    }

    pub(crate) fn group_stats(&self, node: NodeId, group: GroupId) -> RaftGroupStatus {
        let stats = self.queue(node).figures();
        stats.into_iter().find(|stats| stats.group == group).unwrap()
    }

    /// The running node that claims to lead the group in the highest term, if any.
    pub(crate) fn leader(&self, group: GroupId) -> Option<NodeId> {
        let nodes = self.nodes.iter();
        let leading = nodes.filter_map(|(node, running)| {
            let leads = running.queue.leader(group) == Some(*node);
            leads.then_some(()).and_then(|()| Some((running.queue.leads(group)?, *node)))
        });
        leading.max().map(|(_, node)| node)
    }

    /// Waits until every group has reached its placement and has a leader.
    pub(crate) async fn settled(&self) {
        let first = *self.nodes.keys().next().unwrap();
        self.until("all groups have reached their placement", || {
            let cluster = self.queue(first).cluster().borrow().clone();
            self.groups().iter().all(|group| {
                let reached = cluster.placement.get(group).is_some_and(|placement| {
                    placement.reached && placement.voters.len() == self.addresses.len().min(3)
                });
                reached && self.leader(*group).is_some()
            })
        })
        .await;
    }

    /// Waits until all running replicas of each group have the same applied index.
    pub(crate) async fn converged(&self) {
        self.until("all replicas have the same applied index", || {
            self.groups().iter().all(|group| {
                let applied: HashSet<u64> =
                    self.ids().iter().map(|node| self.group_stats(*node, *group).applied).collect();
                applied.len() == 1
            })
        })
        .await;
    }

    pub(crate) async fn until(&self, what: &str, holds: impl Fn() -> bool) {
        let waiting = async {
            while !holds() {
                tokio::time::sleep(POLL).await;
            }
        };
        if tokio::time::timeout(WAIT_TIMEOUT, waiting).await.is_err() {
            for node in self.ids() {
                for stats in self.queue(node).figures() {
                    eprintln!("{node}: {stats:?}");
                }
            }
            panic!("timed out after {WAIT_TIMEOUT:?} waiting until: {what}");
        }
    }

    /// Waits until a node other than `node` leads `group`.
    pub(crate) async fn led_by_another(&self, group: GroupId, node: NodeId) -> NodeId {
        self.until("another node leads", || {
            self.leader(group).is_some_and(|leader| leader != node)
        })
        .await;
        self.leader(group).unwrap()
    }
}
