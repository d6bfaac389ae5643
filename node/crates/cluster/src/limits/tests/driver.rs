//! Tests of nodes that share a limit over real connections.

use std::time::Duration;

use convoy_base::clock::monotonic;
use convoy_base::id::NodeId;
use convoy_outbound::limits::{LimitAllocator as _, LimitKey, LimitSpec, Usage};

use crate::limits::State;
use crate::testing::TestCluster;

const LIMIT: u32 = 20;

fn bound() -> LimitSpec {
    LimitSpec::connections(LimitKey::from_text("max-smtp-out x.example/v"), LIMIT)
}

/// Reports a node's usage and demand, and returns what it may use.
fn share(world: &TestCluster, node: NodeId, used: u64, wanted: u64) -> u64 {
    let usage = Usage { used, wanted, wanted_until: None, busy_until: None };
    world.nodes[&node].limits.share(&bound(), usage, monotonic()).units
}

fn shares(world: &TestCluster, wanted: &[u64]) -> Vec<u64> {
    let nodes = world.ids().into_iter().zip(wanted);
    nodes.map(|(node, wanted)| share(world, node, 0, *wanted)).collect()
}

/// Returns the share of each node, and asserts that their sum is within the limit.
fn within(world: &TestCluster, wanted: &[u64]) -> Vec<u64> {
    let shares = shares(world, wanted);
    assert!(shares.iter().sum::<u64>() <= 20, "{shares:?}");
    shares
}

fn state(world: &TestCluster, node: NodeId) -> (State, Option<NodeId>) {
    let sights = world.nodes[&node].limits.sights();
    (sights[0].0.state, sights[0].1)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_divide_a_limit_and_stay_within_it_when_one_dies() {
    let mut world = TestCluster::bootstrap(2).await;
    let first = NodeId(1);
    assert_eq!(share(&world, first, 0, 1), 20);
    assert_eq!(state(&world, first).0, State::Alone);
    world.join().await;
    world.join().await;
    world.settled().await;

    // No node needs more than its safe share, so each gets it immediately.
    let sum = |shares: Vec<u64>| shares.iter().sum::<u64>();
    world.until("every node has its safe share", || sum(shares(&world, &[0, 0, 0])) == 20).await;
    assert_eq!(sum(shares(&world, &[1, 1, 1])), 20);
    assert_eq!(state(&world, first).0, State::SafeShare);
    // One node wants the whole limit and the others want nothing.
    world
        .until("one node has almost the whole limit", || within(&world, &[30, 0, 0])[0] >= 18)
        .await;
    let (state, coordinator) = state(&world, first);
    assert_eq!(state, State::Granted);
    // Then all nodes want the whole limit.
    world
        .until("all nodes have equal shares", || {
            within(&world, &[30, 30, 30]).iter().all(|n| *n >= 6)
        })
        .await;

    // The coordinator fails.
    let victim = coordinator.unwrap();
    world.kill(victim).await;
    let left = world.ids();
    world
        .until("another node coordinates the limit", || {
            let both = within(&world, &[30, 30]);
            let coordinators = left.iter().map(|node| self::state(&world, *node).1);
            both.iter().all(|n| *n >= 6) && coordinators.flatten().all(|node| node != victim)
        })
        .await;
    world.start(victim).await;
    world.settled().await;
    world
        .until("all nodes have equal shares again", || {
            within(&world, &[30, 30, 30]).iter().all(|n| *n >= 6)
        })
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn safe_share_of_a_new_limit_is_available_immediately() {
    let world = TestCluster::of(3, 1).await;
    let first = NodeId(1);
    // The other nodes report no demand.
    world
        .until("one node has almost the whole limit", || shares(&world, &[30, 0, 0])[0] >= 18)
        .await;
    // A second limit, which no coordinator knows yet, can be used without any delay.
    let other = LimitSpec::connections(LimitKey::from_text("max-smtp-out y.example/v"), LIMIT);
    let usage = Usage { used: 0, wanted: 1, wanted_until: None, busy_until: None };
    let limits = &world.nodes[&first].limits;
    let start = monotonic();
    assert!(limits.share(&other, usage, start).units >= 6);
    assert!(monotonic() - start < Duration::from_millis(100));
}
