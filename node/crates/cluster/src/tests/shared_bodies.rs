//! Tests that shared bodies reach a follower in a snapshot.

use std::sync::Arc;

use bytes::Bytes;
use convoy_base::id::GroupId;
use convoy_state::api::{DeliverySource as _, Handling, Inbox as _, Meta as _, RaftGroups as _};
use convoy_state::legacy::Feature;
use convoy_state::meta::model::{Change, ChangeOutcome};
use convoy_state::sharing::{BodyOwner, Sharing};
use convoy_state::testing;

use crate::testing::TestCluster;

const GROUP: GroupId = GroupId::partition(0);
const MESSAGES: u128 = 20;

/// A body of 200 KB that differs from the others only in its first line.
fn text(id: u128) -> Bytes {
    let lines: Vec<_> = (0..10_000).map(|line| format!("paragraph {line:08}\r\n")).collect();
    format!("To: {id}@one.example\r\n\r\n{}", lines.concat()).into()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_gets_shared_bodies_in_a_snapshot_and_reads_them_as_leader() {
    let mut world = TestCluster::of(3, 1).await;
    let leader = world.leader(GROUP).unwrap();
    let raised =
        world.queue(leader).change(Change::raise_level(Feature::SharedBodies.level())).await;
    assert_eq!(raised, Ok(ChangeOutcome::Done));
    let is_raised =
        || world.queue(leader).cluster().borrow().level == Feature::SharedBodies.level();
    world.until("the level is raised", is_raised).await;
    let behind = world.ids().into_iter().find(|node| *node != leader).unwrap();
    world.kill(behind).await;

    let (queue, mut places) = (Arc::clone(world.queue(leader)), Vec::new());
    for id in 1..=MESSAGES {
        let submission = testing::submission(id, &["rcpt@one.example"], text(id));
        let sharing = Sharing { owner: BodyOwner([1; 16]), merge: None };
        places.push(
            queue
                .enqueue_as(submission, Handling::Shared { sharing, once: false })
                .await
                .unwrap()
                .locator,
        );
    }
    // Whole bodies make the log longer than what is retained for the follower.
    let filler = Bytes::from(vec![b'x'; 200 << 10]);
    for id in 1000..1100 {
        queue
            .enqueue(testing::submission(id, &["rcpt@one.example"], filler.clone()))
            .await
            .unwrap();
    }
    let last = places[places.len() - 1].index;
    let is_purged = || {
        let queue = Arc::clone(&queue);
        tokio::spawn(async move { queue.bound_logs().await });
        world.group_stats(leader, GROUP).first > last
    };
    world.until("the log is purged", is_purged).await;
    // Each message has an entry of its own, and the base adds one.
    assert!(last - places[0].index >= u64::try_from(MESSAGES).unwrap(), "no base was stored");

    world.start(behind).await;
    world.settled().await;
    world.converged().await;
    assert!(world.group_stats(behind, GROUP).first > last, "the node got no snapshot");
    let leader = world.leader(GROUP).unwrap();
    if leader != behind {
        let may_lead = || world.queue(leader).successors(GROUP).contains(&behind);
        world.until("the node is eligible to lead", may_lead).await;
        world.nodes[&leader].reconciler.hand_over(GROUP, behind).await.unwrap();
        world.until("the node leads", || world.leader(GROUP) == Some(behind)).await;
    }
    // Without peers, the node cannot repair a part that the snapshot lacked.
    world.isolate(behind);
    for (id, at) in (1..).zip(places) {
        assert!(world.queue(behind).body(at).await == Some(text(id)), "message {id}");
    }
    assert_eq!(world.queue(behind).damage().records(), []);
}
