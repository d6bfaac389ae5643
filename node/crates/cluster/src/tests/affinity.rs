//! Tests that one node stores a small domain's mail, and that mail is accepted once without it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use convoy_base::id::{NodeId, QueueName};
use convoy_state::api::{Departure, Departures, Inbox as _, Inspect, Meta as _};
use convoy_state::testing;
use futures_util::future::join_all;

use crate::testing::TestCluster;

const DOMAINS: u128 = 30;

/// Subdomains of `relayed.example` have no affinity, and those of `hosted.example` one MX host.
struct Routes;

impl Departures for Routes {
    fn of(&self, queue: &QueueName) -> Departure {
        if queue.domain.ends_with(".relayed.example") {
            return Departure::Anywhere;
        }
        let is_hosted = queue.domain.ends_with(".hosted.example");
        let host = if is_hosted { "mx.hosted.example" } else { &queue.domain };
        Departure::Direct { sources: Vec::new(), host: Some(host.to_owned()) }
    }
}

/// Three nodes that all know that each partition has its preferred leader.
async fn cluster() -> TestCluster {
    let world = TestCluster::of(3, 8).await;
    let is_balanced = |node: NodeId| {
        let cluster = Arc::clone(&world.queue(node).cluster().borrow());
        let mut partitions = cluster.placement.iter().filter(|(group, _)| group.is_partition());
        partitions.all(|(group, placement)| {
            let preferred = placement.voters.first().copied();
            world.leader(*group) == preferred && world.queue(node).leader(*group) == preferred
        })
    };
    world.until("the leaders are balanced", || world.ids().into_iter().all(is_balanced)).await;
    for node in world.ids() {
        world.queue(node).enable_affinity(Arc::new(Routes));
    }
    world
}

/// Submits a message at `node`, and returns the node that will send it.
async fn submit(world: &TestCluster, node: NodeId, domain: String) -> Option<NodeId> {
    let submission = testing::submission(rand::random(), &[&format!("a@{domain}")], "text");
    world.leader(world.queue(node).enqueue(submission).await.unwrap().locator.group)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_small_domain_has_one_sender_and_other_mail_stays_where_it_arrives() {
    let world = cluster().await;
    let mut senders: BTreeMap<u128, BTreeSet<NodeId>> = BTreeMap::new();
    for number in 0..DOMAINS {
        for node in world.ids() {
            let sender = submit(&world, node, format!("d{number}.example")).await;
            senders.entry(number).or_default().extend(sender);
        }
    }
    // A busy machine can delay an answer, after which a node keeps its mail for a while. Without
    // affinity, every domain has three senders.
    let united: Vec<_> = senders.values().filter(|nodes| nodes.len() == 1).collect();
    assert!(united.len() >= 10, "{senders:?}");
    assert_eq!(united.into_iter().flatten().collect::<BTreeSet<_>>().len(), 3);

    for node in world.ids() {
        let kept = async |domain: fn(u32) -> String| {
            let senders = join_all((0..60).map(|n| submit(&world, node, domain(n)))).await;
            senders.into_iter().filter(|sender| *sender == Some(node)).count()
        };
        assert_eq!(kept(|n| format!("d{n}.relayed.example")).await, 60);
        // A burst counts as large after eight messages, and its count may be halved once.
        assert!(kept(|_| "large.example".to_owned()).await >= 48);
        assert!(kept(|n| format!("d{n}.hosted.example")).await >= 48);
    }
}

/// The sender of each of many domains, whose messages are submitted one by one at node 1.
async fn senders_of(world: &TestCluster, parent: &str) -> Vec<NodeId> {
    let mut senders = Vec::new();
    for number in 0..DOMAINS {
        senders.extend(submit(world, NodeId(1), format!("d{number}.{parent}")).await);
    }
    senders
}

#[tokio::test(flavor = "multi_thread")]
async fn domains_with_one_next_hop_are_forwarded_to_one_node() {
    let world = cluster().await;
    let mut senders = BTreeSet::from_iter(senders_of(&world, "hosted.example").await);
    senders.remove(&NodeId(1));
    assert!(senders.len() <= 1, "{senders:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_refuses_mail_is_sent_one_message() {
    let world = cluster().await;
    world.queue(NodeId(2)).watch_memory(|| true);
    let senders = senders_of(&world, "example").await;
    assert!(senders.iter().filter(|node| **node == NodeId(2)).count() <= 1, "{senders:?}");
    assert!(senders.iter().any(|node| *node != NodeId(1)), "{senders:?}");
}

/// Submits to many domains at `node` while another node fails, and checks that each message is
/// accepted and stored once.
async fn accepts_each_message_once(world: &TestCluster, node: NodeId, failed: NodeId) {
    let domains = (0..DOMAINS).map(|number| format!("d{number}.example"));
    join_all(domains.map(|domain| submit(world, node, domain))).await;
    let others = || world.ids().into_iter().filter(|other| *other != failed);
    let queued = || {
        let queues = others().flat_map(|other| Inspect::queues(&**world.queue(other)));
        queues.map(|(_, stats)| u128::from(stats.recipients)).sum::<u128>()
    };
    world.until("the other nodes have all messages", || queued() >= DOMAINS).await;
    assert_eq!(queued(), DOMAINS);
}

#[tokio::test(flavor = "multi_thread")]
async fn mail_is_accepted_when_its_sender_is_cut_off() {
    let world = cluster().await;
    world.isolate(NodeId(2));
    accepts_each_message_once(&world, NodeId(1), NodeId(2)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mail_that_a_hanging_sender_has_stored_is_accepted_once() {
    let world = cluster().await;
    world.mute(NodeId(2));
    let hang = async {
        let holds_mail = || !Inspect::queues(&**world.queue(NodeId(2))).is_empty();
        world.until("the node has stored forwarded mail", holds_mail).await;
        // The calls to the node stay open, but it loses its leadership.
        world.cut(NodeId(2), NodeId(1));
        world.cut(NodeId(2), NodeId(3));
    };
    tokio::join!(accepts_each_message_once(&world, NodeId(1), NodeId(2)), hang);
}
