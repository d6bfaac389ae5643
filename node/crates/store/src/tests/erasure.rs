//! Erasing a person from a partition never costs another recipient's mail.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use convoy_base::id::Locator;
use convoy_proto::erasure::{Findings, Subject};
use convoy_state::api::{
    DeliverySource as _, Erase as _, ErasureStep, Handling, Inbox as _, Withdraw, Withdrawal,
};
use convoy_state::erasure::{PLACEHOLDER, Person};
use convoy_state::model::{Submission, Target};
use convoy_state::sharing::{BodyOwner, Sharing};
use convoy_state::{codec, testing};
use tempfile::TempDir;

use super::settle;
use super::sharing::{base_of, findings, open_at_newest_level, row};
use crate::Queue;
use crate::sharing::samples;

/// Without accounting rows, because nothing empties the outbox here.
async fn submit(queue: &Queue, id: u64, to: &[&str], body: Bytes) -> Locator {
    let submission = Submission { records: Vec::new(), ..testing::submission(id.into(), to, body) };
    let sharing = Sharing { owner: BodyOwner([1; 16]), merge: None };
    let handling = Handling::Shared { sharing, once: true };
    queue.enqueue_as(submission, handling).await.unwrap().locator
}

/// No delivery is in flight.
fn idle() -> Withdraw {
    Arc::new(|_: &[Target]| Withdrawal::default())
}

async fn erase(queue: &Queue, address: &str, tenant: &str, dry_run: bool) -> Findings {
    let subject = Subject { address: address.into(), tenant: tenant.into(), ..Subject::default() };
    let person = Arc::new(Person::new(&subject).unwrap());
    let result = queue
        .erase(person, ErasureStep { partitions: true, find_recipients: false, dry_run }, idle())
        .await;
    assert!(result.left.is_empty(), "{result:?}");
    result.findings.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn other_recipients_keep_their_message_unchanged() {
    let dir = TempDir::new().unwrap();
    let queue = open_at_newest_level(&dir).await;
    let body = Bytes::from_static(b"Cc: ann@x.example\r\n\r\nhello\r\n");
    let own = submit(&queue, 1, &["Ann@x.example"], body.clone()).await;
    let both = submit(&queue, 2, &["ann@x.example", "bob@x.example"], body.clone()).await;
    settle(&queue).await;
    assert_eq!(erase(&queue, "ann@x.example", "acme", false).await, Findings::default());
    for dry_run in [true, false] {
        let found = erase(&queue, "ann@x.example", "", dry_run).await;
        assert_eq!((found.queued_recipients, found.envelopes, found.kept_messages), (2, 1, 1));
    }
    assert_eq!((queue.body(own).await, queue.body(both).await), (None, Some(body)));
    let envelope = codec::read_envelope(&row(&queue, both).await.envelope).unwrap();
    let addresses: Vec<_> = envelope.recipients.iter().map(|it| it.address.to_string()).collect();
    assert_eq!(addresses, [PLACEHOLDER, "bob@x.example"]);
    assert_eq!(findings(&queue).await, [""; 0]);
    queue.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_is_parted_from_a_base_that_has_the_address() {
    let dir = TempDir::new().unwrap();
    let queue = open_at_newest_level(&dir).await;
    // The first two messages are the person's, and one of them becomes the base.
    let to = |id: u64| if id < 2 { "ann@x.example" } else { "bob@x.example" };
    let text = |id: u64| {
        let header = format!("Cc: {}\r\n", to(id));
        Bytes::from([header.as_bytes(), &samples::newsletter(1, id, 60_000)[..]].concat())
    };
    let mut places = Vec::new();
    for id in 0..4 {
        places.push(submit(&queue, id, &[to(id)], text(id)).await);
    }
    settle(&queue).await;
    assert!(base_of(&queue, places[3]).await.is_some());
    let found = erase(&queue, "ann@x.example", "", false).await;
    assert_eq!((found.queued_recipients, found.kept_messages), (2, 0));
    assert_eq!(base_of(&queue, places[3]).await, None);
    assert_eq!(queue.body(places[3]).await, Some(text(3)));
    assert_eq!(findings(&queue).await, [""; 0]);
    queue.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unfinished_partition_has_its_cause() {
    let dir = TempDir::new().unwrap();
    let queue = open_at_newest_level(&dir).await;
    let at = submit(&queue, 1, &["ann@x.example"], Bytes::from_static(b"hello\r\n")).await;
    settle(&queue).await;
    let subject = Subject { address: "ann@x.example".into(), ..Subject::default() };
    let person = Arc::new(Person::new(&subject).unwrap());
    queue.stopping.store(true, Ordering::Release);
    let result = queue
        .erase(
            person,
            ErasureStep { partitions: true, find_recipients: false, dry_run: false },
            idle(),
        )
        .await;
    queue.stopping.store(false, Ordering::Release);
    assert!(result.left.contains(&at.group.0));
    assert_eq!(result.causes[&at.group.0], "a change was not committed: stopping");
    queue.shutdown().await;
}
