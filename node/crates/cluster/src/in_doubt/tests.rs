//! Test with three nodes, in which the sending node fails between the final dot and committing the
//! result.

use std::collections::BTreeMap;
use std::sync::Arc;

use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, NodeId, Peer};
use convoy_proto::indoubt::in_doubt_server::InDoubtServer;
use convoy_state::api::{DeliverySource as _, Inbox as _, Peers, Propose as _, TrackInDoubt as _};
use convoy_state::model::FinalDot;
use convoy_state::testing;
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::Request;
use tonic::transport::{Channel, Endpoint, Server};

use super::{InDoubtDeps, InDoubtService, Journal, PeerTransactions, marker, start};
use crate::testing::TestCluster;

/// Direct connections to the listeners of this test.
struct Direct(BTreeMap<NodeId, Channel>);

impl Peers for Direct {
    fn channel(&self, node: NodeId) -> Result<Channel, String> {
        self.0.get(&node).cloned().ok_or_else(|| format!("{node} is not known"))
    }

    fn bulk(&self, node: NodeId) -> Result<Channel, String> {
        self.channel(node)
    }

    fn learn(&self, _: &BTreeMap<NodeId, String>) {}

    fn renew(&self, _: NodeId) {}
}

/// Starts a service that receives the updates of `sender`.
async fn listen(peer_state: &Arc<PeerTransactions>, sender: NodeId) -> Channel {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let known = move |mut request: Request<()>| {
        request.extensions_mut().insert(Peer::Node(sender));
        Ok(request)
    };
    let service = InDoubtService::new(Arc::clone(peer_state));
    let router = Server::builder().add_service(InDoubtServer::with_interceptor(service, known));
    tokio::spawn(router.serve_with_incoming(TcpListenerStream::new(listener)));
    Endpoint::from_shared(format!("http://{address}")).unwrap().connect_lazy()
}

fn deps(world: &TestCluster, node: NodeId, peers: Arc<dyn Peers>) -> InDoubtDeps {
    let queue = world.queue(node);
    InDoubtDeps { mark: queue.clone(), work: queue.clone(), meta: queue.clone(), peers }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_leader_marks_the_in_doubt_deliveries_of_the_old_one() {
    let mut world = TestCluster::of(3, 1).await;
    let group = GroupId::partition(0);
    let old = world.leader(group).unwrap();
    let term = world.queue(old).leads(group).unwrap();
    let to = ["a@one.example", "b@one.example"];
    let submitted = world.queue(old).enqueue(testing::submission(1, &to, "text")).await;
    let at = submitted.unwrap().locator;

    let directory = TempDir::new().unwrap();
    let path = directory.path().join("in-doubt");
    let journal = Arc::new(Journal::open(&path).unwrap());
    let (mut peer_states, mut channels, mut tasks) = (Vec::new(), BTreeMap::new(), Vec::new());
    for node in world.ids().into_iter().filter(|node| *node != old) {
        let peer_state = Arc::new(PeerTransactions::default());
        channels.insert(node, listen(&peer_state, old).await);
        // These nodes need no peers, because only the old leader delivers.
        let no_peers: Arc<dyn Peers> = Arc::new(Direct(BTreeMap::new()));
        let idle = Arc::new(Journal::open(&directory.path().join(node.to_string())).unwrap());
        tasks.extend(start(&idle, &peer_state, deps(&world, node, no_peers)));
        peer_states.push(peer_state);
    }
    let own = Arc::new(PeerTransactions::default());
    let sending = start(&journal, &own, deps(&world, old, Arc::new(Direct(channels))));

    let dot =
        |recipients: Vec<(u16, u32)>| FinalDot { locator: at, term, at: Timestamp(77), recipients };
    journal.begin(dot(vec![(0, 0)]));
    let done = journal.begin(dot(vec![(1, 0)]));
    let open_count = |peer_state: &Arc<PeerTransactions>| {
        let left = peer_state.orphaned(group, u64::MAX);
        left.iter().flat_map(|(_, dots)| dots).count()
    };
    world
        .until("the other nodes know both transactions", || {
            peer_states.iter().all(|f| open_count(f) == 2)
        })
        .await;
    journal.end(done, true);
    world
        .until("the other nodes know that one transaction has ended", || {
            peer_states.iter().all(|f| open_count(f) == 1)
        })
        .await;

    for task in sending {
        task.abort();
        assert!(task.await.unwrap_err().is_cancelled());
    }
    drop(journal);
    world.kill(old).await;
    let new = world.led_by_another(group, old).await;
    let mut unknown = None;
    while unknown.is_none() {
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        unknown = world.queue(new).load_message(at).await.unwrap().waiting[0].unknown;
    }
    let unknown = unknown.unwrap();
    assert_eq!((unknown.node, unknown.term, unknown.at), (old, term, Timestamp(77)));
    assert_eq!(world.queue(new).load_message(at).await.unwrap().waiting[1].unknown, None);
    let is_forgotten = || peer_states.iter().any(|peer_state| open_count(peer_state) == 0);
    world.until("the transaction is forgotten once it is marked", is_forgotten).await;

    // The old leader restarts and finds the same transaction in its own journal.
    world.start(old).await;
    let journal = Journal::open(&path).unwrap();
    assert_eq!(journal.in_doubt().len(), 1);
    let queue = world.queue(old).clone();
    while !marker::mark_own(&journal, queue.as_ref(), old).await {
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
    assert_eq!(journal.in_doubt(), []);
    for task in tasks {
        task.abort();
    }
}
