//! Tests that learned suppression entries and idempotency keys outlast a partition's leader.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::id::{GroupId, MessageId, NodeId};
use convoy_message::learning::Learned;
use convoy_proto::objects::{SuppressionChange, SuppressionKey};
use convoy_state::api::{Handling, Inbox as _, Meta as _, Outbox, ReportError};
use convoy_state::format::FORMAT;
use convoy_state::idempotency::{KeyedRequest, Reservation};
use convoy_state::learning::LearningOutbox;
use convoy_state::meta::model::Change;
use convoy_state::model::{Accepted, OutboxPosition, OutboxRow};
use convoy_state::sharing::{BodyOwner, Sharing};
use convoy_state::testing;
use convoy_store::Queue;
use futures_util::future::BoxFuture;

use super::wait_until_stored;
use crate::testing::{TestCluster, WAIT_TIMEOUT};

const GROUP: GroupId = GroupId::partition(0);
const START: OutboxPosition = OutboxPosition { index: 0, n: 0 };

/// Repeats a call that may fail while a group changes its leader.
async fn retried<T, E: Debug>(call: impl AsyncFn() -> Result<T, E>) -> T {
    let deadline = convoy_base::clock::monotonic() + WAIT_TIMEOUT;
    loop {
        match call().await {
            Ok(value) => return value,
            Err(error) => assert!(convoy_base::clock::monotonic() < deadline, "{error:?}"),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Three nodes in the newest format, and the leader of their only partition.
async fn start() -> (TestCluster, NodeId) {
    let world = TestCluster::of(3, 1).await;
    retried(async || world.queue(NodeId(1)).change(Change::raise_level(FORMAT)).await).await;
    let is_raised = |node: &NodeId| world.queue(*node).cluster().borrow().level == FORMAT;
    world.until("every node has the format", || world.ids().iter().all(is_raised)).await;
    let leader = retried(async || world.leader(GROUP).ok_or("no leader")).await;
    (world, leader)
}

/// The outbox of a node that fails just before it deletes rows.
struct NeverDeleting(Arc<Queue>);

impl Outbox for NeverDeleting {
    fn led(&self) -> Vec<GroupId> {
        Outbox::led(&*self.0)
    }

    fn changed(&self) -> BoxFuture<'_, ()> {
        Outbox::changed(&*self.0)
    }

    fn rows(
        &self,
        group: GroupId,
        after: OutboxPosition,
        limit: usize,
    ) -> BoxFuture<'_, Vec<OutboxRow>> {
        Outbox::rows(&*self.0, group, after, limit)
    }

    fn acknowledge(&self, _: GroupId, _: OutboxPosition) -> BoxFuture<'_, Result<(), ReportError>> {
        Box::pin(ready(Ok(())))
    }
}

/// Commits an accounting row that carries an entry for `address`.
async fn bounce(queue: &Queue, id: u128, address: &str) {
    let mut submission = testing::submission(id, &[address], "text");
    submission.records[0].learned = Some(Learned::bounce("", address, "gone"));
    retried(async || queue.enqueue_as(submission.clone(), Handling::Once).await).await;
}

/// Waits until the outbox has `count` rows, and acknowledges them.
async fn collect(outbox: &LearningOutbox, count: usize) {
    let rows = retried(async || {
        let rows = outbox.rows(GROUP, START, 10).await;
        if rows.len() == count { Ok(rows) } else { Err(rows.len()) }
    })
    .await;
    if let Some(last) = rows.last() {
        let upto = OutboxPosition { index: last.index, n: last.n };
        retried(async || outbox.acknowledge(GROUP, upto).await).await;
    }
}

/// Waits until the global list has exactly one address.
async fn wait_until_listed(queue: &Queue, address: &str) {
    retried(async || {
        let entries =
            queue.suppression_page(String::new(), String::new(), 10).await.unwrap().entries;
        if entries.len() == 1 && entries[0].address == address { Ok(()) } else { Err(entries) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_leader_learns_exactly_the_entries_that_the_old_one_did_not() {
    let (mut world, old) = start().await;
    let queue = Arc::clone(world.queue(old));
    bounce(&queue, 1, "learned@x.example").await;
    let failing = Arc::new(NeverDeleting(Arc::clone(&queue)));
    collect(&LearningOutbox::new(failing, queue.clone()), 1).await;
    wait_until_listed(&queue, "learned@x.example").await;
    // If the row were learned again, it would undo this removal.
    let key = SuppressionKey { tenant: String::new(), address: "learned@x.example".to_owned() };
    let removal = SuppressionChange { remove: vec![key], ..SuppressionChange::default() };
    retried(async || queue.change(Change::suppress(removal.clone())).await).await;
    bounce(&queue, 2, "pending@x.example").await;
    drop(queue);

    world.kill(old).await;
    let new = world.queue(world.led_by_another(GROUP, old).await);
    let outbox = LearningOutbox::new(new.clone(), new.clone());
    collect(&outbox, 2).await;
    collect(&outbox, 0).await;
    for node in world.ids() {
        wait_until_listed(world.queue(node), "pending@x.example").await;
    }
}

async fn submit_keyed(queue: &Queue, id: MessageId) -> Accepted {
    let submission = testing::submission(id.0, &["a@x.example"], "text");
    let sharing = Sharing { owner: BodyOwner([1; 16]), merge: None };
    retried(async || queue.enqueue_as(submission.clone(), Handling::Keyed(sharing.clone())).await)
        .await
}

async fn reserve(queue: &Queue, request: KeyedRequest, complete: bool) -> Reservation {
    retried(async || queue.reserve_key(request, complete).await).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_keyed_request_that_is_repeated_on_other_nodes_after_a_failover_is_stored_once() {
    let (mut world, old) = start().await;
    let request = KeyedRequest { key: [1; 16], digest: [2; 16] };
    let reserved = reserve(world.queue(old), request, false).await;
    let Reservation::Open(id) = reserved else { panic!("{reserved:?}") };
    let first = submit_keyed(world.queue(old), id).await;

    // The node fails before it marks the request as complete.
    world.kill(old).await;
    let new = world.led_by_another(GROUP, old).await;
    let follower = world.queue(world.ids().into_iter().find(|node| *node != new).unwrap());
    assert_eq!(reserve(follower, request, false).await, reserved);
    assert_eq!(submit_keyed(follower, id).await, Accepted { repeated: true, ..first });
    assert_eq!(reserve(follower, request, true).await, Reservation::Complete(id));
    assert_eq!(reserve(world.queue(new), request, false).await, Reservation::Complete(id));
    let different = KeyedRequest { digest: [3; 16], ..request };
    assert_eq!(reserve(follower, different, false).await, Reservation::Conflict);
    wait_until_stored(&world, &BTreeSet::from([id.0])).await;
}
