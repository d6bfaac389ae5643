//! Tests of audits, unknown-result marks and id lookups on a single-node queue with a real store.

use std::time::Duration;

use convoy_base::id::{Locator, MessageId, NodeId};
use convoy_message::Class;
use convoy_state::api::{AuditError, AuditPoint, DeliverySource, Inbox, Inspect, MarkUnknown};
use convoy_state::model::FinalDot;
use convoy_state::testing;
use tempfile::TempDir;

use super::*;
use crate::Queue;
use crate::testing::options;

const GROUP: GroupId = GroupId::partition(0);

async fn open(dir: &TempDir) -> Arc<Queue> {
    Queue::open(options(dir.path(), 1)).await.unwrap()
}

fn point(index: Option<u64>) -> AuditPoint {
    AuditPoint { group: GROUP, index, bodies: true, most: Duration::from_secs(60) }
}

async fn submit(queue: &Queue, id: u128, to: &[&str]) -> Locator {
    queue.enqueue(testing::submission(id, to, "text")).await.unwrap().locator
}

#[tokio::test(flavor = "multi_thread")]
async fn the_audit_of_a_healthy_queue_has_no_findings() {
    let dir = TempDir::new().unwrap();
    let queue = open(&dir).await;
    let one = submit(&queue, 1, &["a@x.example", "b@x.example"]).await;
    submit(&queue, 2, &["c@x.example"]).await;
    let term = DeliverySource::led(queue.as_ref())[0].1;
    let report = testing::report(one, vec![testing::result(0, Class::Delivered)]);
    queue.commit_report(term, &report).await.unwrap();
    let audited = queue.audit(point(None)).await.unwrap();
    assert_eq!(audited.findings, Vec::<String>::new());
    assert_eq!((audited.counted.accepted, audited.counted.delivered), (3, 1));
    assert_eq!((audited.found.queued_recipients, audited.found.bodies), (2, 2));
    let none = AuditPoint { group: GroupId(99), ..point(None) };
    assert!(matches!(queue.audit(none).await, Err(AuditError::Failed(_))));
    let short = AuditPoint { most: Duration::ZERO, ..point(None) };
    assert_eq!(queue.audit(short).await, Err(AuditError::Expired));
    queue.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_future_log_index_can_be_audited_while_mail_flows() {
    let dir = TempDir::new().unwrap();
    let queue = open(&dir).await;
    submit(&queue, 1, &["a@x.example"]).await;
    let now = queue.audit(point(None)).await.unwrap().applied;
    assert_eq!(queue.audit(point(Some(now - 1))).await, Err(AuditError::TooLate));
    // Only the audit's own no-op entries advance the log here.
    let audited = queue.audit(point(Some(now + 20))).await.unwrap();
    assert_eq!((audited.applied, audited.counted.accepted), (now + 20, 1));
    // Two audits of the same log index see the same state, although submissions continue.
    let at = queue.audit(point(None)).await.unwrap().applied + 40;
    let sender = Arc::clone(&queue);
    let sending = tokio::spawn(async move {
        for id in 10..200 {
            submit(&sender, id, &["b@x.example"]).await;
        }
    });
    let (a, b) = tokio::join!(queue.audit(point(Some(at))), queue.audit(point(Some(at))));
    sending.await.unwrap();
    let (a, b) = (a.unwrap(), b.unwrap());
    assert_eq!((a.applied, a.checksum), (at, b.checksum));
    assert_eq!(a.findings, Vec::<String>::new());
    assert_ne!(a.checksum, queue.audit(point(None)).await.unwrap().checksum);
    queue.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn marks_skip_recipients_that_have_had_a_result_since() {
    let dir = TempDir::new().unwrap();
    let queue = open(&dir).await;
    let at = submit(&queue, 1, &["a@x.example", "b@x.example"]).await;
    let term = DeliverySource::led(queue.as_ref())[0].1;
    let dot = |recipients: &[(u16, u32)]| FinalDot {
        locator: at,
        term: 1,
        at: Timestamp(77),
        recipients: recipients.to_vec(),
    };
    let report = testing::report(at, vec![testing::result(1, Class::Deferred)]);
    queue.commit_report(term, &report).await.unwrap();
    let dots = vec![dot(&[(0, 0), (1, 0), (9, 0)])];
    assert_eq!(queue.mark_unknown(NodeId(4), GROUP, dots.clone()).await, Ok(1));
    assert_eq!(queue.mark_unknown(NodeId(4), GROUP, dots).await, Ok(0), "it is marked already");
    assert_eq!(queue.marked_unknown(), 1);
    let stored = queue.load_message(at).await.unwrap();
    let unknown = stored.waiting[0].unknown.unwrap();
    assert_eq!((unknown.node, unknown.term, unknown.at), (NodeId(4), 1, Timestamp(77)));
    assert_eq!(stored.waiting[1].unknown, None);
    assert_eq!(queue.audit(point(None)).await.unwrap().found.unknown, 1);
    // The next delivery result clears the mark.
    let report = testing::report(at, vec![testing::result(0, Class::Deferred)]);
    queue.commit_report(term, &report).await.unwrap();
    assert_eq!(queue.load_message(at).await.unwrap().waiting[0].unknown, None);
    queue.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_is_found_by_its_id_while_it_is_queued() {
    let dir = TempDir::new().unwrap();
    let queue = open(&dir).await;
    let (one, two) =
        (submit(&queue, 1, &["a@x.example"]).await, submit(&queue, 2, &["b@x.example"]).await);
    let term = DeliverySource::led(queue.as_ref())[0].1;
    let found = |id: u128| {
        let queue = Arc::clone(&queue);
        async move {
            let found = queue.find_message(MessageId(id)).await;
            found.map(|f| (f.locator, f.stored.is_some()))
        }
    };
    // A message is accepted at commit, but can be found only once it is applied, a moment later.
    let nothing = Draft::expire(Timestamp(0));
    queue.propose(GROUP, nothing, AckWhen::Applied).await.unwrap();
    assert_eq!(found(1).await, Some((one, true)));
    // After its deduplication key has expired, it is found through its id lookup row.
    let expire = Draft::expire(Timestamp(u64::MAX));
    queue.propose(GROUP, expire, AckWhen::Applied).await.unwrap();
    assert_eq!(found(1).await, Some((one, true)));
    let report = testing::report(one, vec![testing::result(0, Class::Delivered)]);
    queue.commit_report(term, &report).await.unwrap();
    assert_eq!(found(1).await, None, "the lookup row is deleted with the message");
    assert_eq!(found(2).await, Some((two, true)));
    assert_eq!(found(3).await, None);
    assert_eq!(queue.audit(point(None)).await.unwrap().findings, Vec::<String>::new());
    queue.shutdown().await;
}
