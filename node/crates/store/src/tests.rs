//! Tests of a single-node queue on a real store.

mod crash;
mod damage;
mod entry_size;
mod erasure;
mod idempotency;
mod lanes;
mod restart;
mod sharing;
mod suppression;
mod tenants;

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt as _;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, Locator, NodeId, QueueName};
use convoy_message::{Class, RecordType};
use convoy_state::api::{
    DeliverySource, Handling, Inbox, Inspect, Meta as _, Outbox, Peers, Propose, ReportError,
};
use convoy_state::command::Draft;
use convoy_state::machine::{BodyPart, Table};
use convoy_state::meta::model::{Change, ChangeOutcome, Identity, NodeDescription, Placement};
use convoy_state::meta::pause::{PauseAction, PauseChange, PauseKind, PauseOutcome};
use convoy_state::model::{
    Accepted, DueCursor, FullNodes, LoadedMessage, Oldest, Operation, OutboxPosition, PauseRules,
    Pressure, Submission, SubmitError, Target, Wake,
};
use convoy_state::partition::keys as partition_keys;
use convoy_state::{codec, testing};
use futures_util::FutureExt as _;
use tempfile::TempDir;
use tonic::transport::{Channel, Endpoint};

use super::{Queue, QueueError, QueueOptions};
use crate::db::database::{Family, Sizes};
use crate::db::keys;
use crate::db::testing::SIZES;
use crate::maintenance::housekeeping;
use crate::proposer::{AckWhen, ProposalFailure};
use crate::testing::options;

const FOREVER: Timestamp = Timestamp(u64::MAX - 1);

async fn open(dir: &TempDir) -> Arc<Queue> {
    Queue::open(options(dir.path(), 1)).await.unwrap()
}

fn queue_name(text: &str) -> QueueName {
    text.parse().unwrap()
}

const GROUP: GroupId = GroupId::partition(0);

async fn submit(queue: &Queue, submission: Submission) -> Locator {
    let Accepted { locator, repeated } = queue.enqueue(submission).await.unwrap();
    assert!(!repeated);
    locator
}

fn term(queue: &Queue) -> u64 {
    DeliverySource::led(queue)[0].1
}

async fn due(queue: &Queue, name: &str) -> Vec<(Locator, u16)> {
    let due = queue.due(GROUP, queue_name(name), Timestamp(0), FOREVER, 100).await;
    due.into_iter().map(|due| (due.locator, due.recipient)).collect()
}

/// Waits until all earlier entries are applied, by applying a no-op after them.
async fn settle(queue: &Queue) {
    let target = |(group, _)| Target {
        locator: Locator { group, index: u64::MAX, slot: 0 },
        recipient: 0,
        record: None,
    };
    let targets = DeliverySource::led(queue).into_iter().map(target).collect();
    assert_eq!(queue.execute(Operation::Hold { targets, held: true }).await, Ok(0));
}

/// Recipients and bytes per queue.
fn sizes(queue: &Queue) -> Vec<(QueueName, u64, u64)> {
    let queues = Inspect::queues(queue).into_iter();
    queues.map(|(name, figures)| (name, figures.recipients, figures.bytes)).collect()
}

async fn kinds(queue: &Queue) -> Vec<RecordType> {
    let rows = queue.rows(GROUP, OutboxPosition::default(), 100).await;
    rows.iter().map(|row| codec::read_record(&row.record).unwrap().kind).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wake_up_lists_new_recipients_only_if_they_are_few() {
    let dir = TempDir::new().unwrap();
    let queue = open(&dir).await;
    let few = testing::submission(1, &["a@x.example", "b@x.example"], "text");
    let at = submit(&queue, few).await;
    let many = ["a@y.example"; convoy_state::command::ENTRY_COMMANDS + 1];
    submit(&queue, testing::submission(2, &many, "text")).await;
    settle(&queue).await;

    let mut wakes = queue.wakes().await;
    wakes.sort_by(|a, b| a.queue.cmp(&b.queue));
    let [of_few, of_many] = &wakes[..] else { panic!("{wakes:?}") };
    let named = of_few.arrivals.as_ref().unwrap();
    let rows: Vec<_> = named.rows.iter().map(|row| (row.locator, row.recipient)).collect();
    assert_eq!((named.term, rows), (term(&queue), vec![(at, 0), (at, 1)]));
    assert_eq!(of_many.arrivals, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_due_index_can_be_read_from_a_given_message() {
    let dir = TempDir::new().unwrap();
    let queue = open(&dir).await;
    for id in 0..3 {
        submit(&queue, testing::submission(id, &["a@x.example", "b@x.example"], "text")).await;
    }
    settle(&queue).await;
    let name = || queue_name("x.example/v1");
    let all = queue.due(GROUP, name(), Timestamp(0), FOREVER, 100).await;
    assert_eq!(all.len(), 6);
    for (number, first) in [(0, 0), (2, 2), (3, 2), (5, 4)] {
        let from = DueCursor::from(&all[number]);
        let (rest, _) = queue.due_page(GROUP, name(), from, FOREVER, 100).await;
        assert_eq!(rest, all[first..], "from row {number}");
    }
    queue.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_is_submitted_deferred_and_finished() {
    let dir = TempDir::new().unwrap();
    let queue = open(&dir).await;
    let message = testing::submission(1, &["a@x.example", "b@y.example"], "text");
    let at = submit(&queue, message.clone()).await;
    settle(&queue).await;

    let mut wakes = queue.wakes().await;
    wakes.sort_by(|a, b| a.queue.cmp(&b.queue));
    let names: Vec<_> = wakes.into_iter().map(|Wake { queue, .. }| queue.to_string()).collect();
    assert_eq!(names, ["x.example/v1", "y.example/v1"]);
    assert_eq!(due(&queue, "x.example/v1").await, [(at, 0)]);
    assert_eq!(due(&queue, "y.example/v1").await, [(at, 1)]);
    let stored = queue.load_message(at).await.unwrap();
    assert_eq!(stored.envelope, message.envelope);
    assert_eq!(stored.waiting.len(), 2);
    assert_eq!(queue.body(at).await.unwrap(), message.body);

    let term = term(&queue);
    assert!(queue.may_send(GROUP, term));
    assert!(!queue.may_send(GROUP, term + 1));
    let results = vec![testing::result(0, Class::Delivered), testing::result(1, Class::Deferred)];
    queue.commit_report(term, &testing::report(at, results)).await.unwrap();
    settle(&queue).await;
    assert_eq!(due(&queue, "x.example/v1").await, []);
    let stored = queue.load_message(at).await.unwrap();
    assert_eq!(stored.waiting.len(), 1);
    assert_eq!(stored.waiting[0].attempts, 1);
    assert_eq!(stored.waiting[0].due, Timestamp(1_000_000));
    let name = queue_name("y.example/v1");
    let page = queue.due_page(GROUP, name, DueCursor::default(), Timestamp(0), 9).await;
    assert_eq!(page, (vec![], Some(Timestamp(1_000_000))));

    let results = vec![testing::result(1, Class::Bounced)];
    queue.commit_report(term, &testing::report(at, results)).await.unwrap();
    settle(&queue).await;
    assert!(queue.load_message(at).await.is_none());
    assert!(queue.body(at).await.is_none());
    assert_eq!(Inspect::queues(&*queue), []);
    let (r, d, t, b) =
        (RecordType::Receipt, RecordType::Delivery, RecordType::Transient, RecordType::Bounce);
    assert_eq!(kinds(&queue).await, [r, r, d, t, b]);
    queue.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_oldest_message_of_a_queue_is_found() {
    let dir = TempDir::new().unwrap();
    let queue = open(&dir).await;
    let message = |n: u32, to: &[&str]| {
        let mut message = testing::submission(n.into(), to, "text");
        message.envelope.received_at = Timestamp(n.into());
        message
    };
    let mut places = Vec::new();
    for (n, to) in [(1, "a@x.example"), (2, "a@y.example"), (3, "a@x.example")] {
        places.push(submit(&queue, message(n, &[to])).await);
    }
    let term = term(&queue);
    // A deferred message is due after younger ones, but is still the oldest.
    for (at, class, of_x, of_all) in [
        (places[0], Class::Deferred, Some(1), Some(1)),
        (places[0], Class::Delivered, Some(3), Some(2)),
        (places[1], Class::Delivered, Some(3), Some(3)),
        (places[2], Class::Delivered, None, None),
    ] {
        let results = vec![testing::result(0, class)];
        queue.commit_report(term, &testing::report(at, results)).await.unwrap();
        let found = queue.oldest(queue_name("x.example/v1")).await;
        let expected = |at| Oldest { received_at: Timestamp(at), may_be_older: false };
        assert_eq!(found, of_x.map(expected));
        assert_eq!(queue.oldest_of_all().await, of_all.map(Timestamp));
    }
    let many: Vec<String> = (0..1000).map(|n| format!("a{n}@z.example")).collect();
    let many: Vec<&str> = many.iter().map(String::as_str).collect();
    submit(&queue, message(4, &many)).await;
    settle(&queue).await;
    assert_eq!(queue.oldest_of_all().await, Some(Timestamp(4)));
    let of_many = queue.oldest(queue_name("z.example/v1")).await;
    assert_eq!(of_many, Some(Oldest { received_at: Timestamp(4), may_be_older: true }));
    queue.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_state_survives_a_restart() {
    let dir = TempDir::new().unwrap();
    let queue = open(&dir).await;
    let mut places = Vec::new();
    for id in 0..20 {
        let to = format!("a@d{}.example", id % 3);
        places.push(submit(&queue, testing::submission(id, &[&to], format!("text {id}"))).await);
    }
    let results = vec![testing::result(0, Class::Delivered)];
    queue.commit_report(term(&queue), &testing::report(places[0], results)).await.unwrap();
    settle(&queue).await;
    let switches = PauseRules::of_patterns(Vec::new(), vec!["j".to_owned()]);
    let pause =
        PauseChange { switch: PauseKind::PausedJobs, turn: PauseAction::On, what: "j".to_owned() };
    assert_eq!(queue.switch(pause).await, Ok(PauseOutcome::Changed));
    // The queue does not wait for accounting when it opens.
    while queue.leads(GroupId::ACCOUNTING).is_none() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let index = Propose::propose(&*queue, GroupId::ACCOUNTING, Bytes::from_static(b"x")).await;
    assert!(index.unwrap() > 0);
    let figures = sizes(&queue);
    let rows = kinds(&queue).await;
    queue.shutdown().await;
    let late = queue.enqueue(testing::submission(99, &["a@x.example"], "late")).await;
    assert_eq!(late, Err(SubmitError::Stopping));
    drop(queue);

    let queue = open(&dir).await;
    assert_eq!(sizes(&queue), figures);
    assert_eq!(Inspect::pause_rules(&*queue), switches);
    assert_eq!(kinds(&queue).await, rows);
    assert!(queue.load_message(places[0]).await.is_none());
    for (id, at) in places.iter().enumerate().skip(1) {
        assert_eq!(queue.body(*at).await.unwrap(), format!("text {id}"));
    }
    // Becoming leader of a partition wakes all its queues.
    assert_eq!(queue.wakes().await.len(), 3);
    queue.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_body_is_stored_in_chunks() {
    let dir = TempDir::new().unwrap();
    let queue = open(&dir).await;
    let body: Bytes = (0..3_500_000u32).map(|i| (i % 251) as u8).collect();
    let at = submit(&queue, testing::submission(1, &["a@x.example"], body.clone())).await;
    let LoadedMessage { stored, body: at_hand } = queue.load_whole(at, 0).await.unwrap();
    assert_eq!(
        at_hand.unwrap().as_ptr(),
        body.as_ptr(),
        "the received buffer is reused for sending"
    );
    assert_eq!(stored.envelope.size_bytes, body.len() as u64);
    assert_eq!(queue.load_whole(at, 3_499_999).await.unwrap().body, None);
    let LoadedMessage { stored, body: read } = queue.load_whole(at, 3_500_000).await.unwrap();
    assert_eq!(read.unwrap(), body, "read from the store");
    assert_eq!(stored.envelope.size_bytes, body.len() as u64);
    let results = vec![testing::result(0, Class::Delivered)];
    queue.commit_report(term(&queue), &testing::report(at, results)).await.unwrap();
    settle(&queue).await;
    assert!(queue.body(at).await.is_none());
    queue.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_message_is_not_refused_once_its_chunks_are_stored() {
    let dir = TempDir::new().unwrap();
    let queue = open(&dir).await;
    let room = queue.members[&GROUP].proposer.bytes.clone();
    let all = u32::try_from(room.available_permits()).unwrap();
    let taken = room.clone().acquire_many_owned(all).await.unwrap();
    let body = vec![b'x'; 1_500_000];
    let mut stored = queue.enqueue(testing::submission(1, &["a@x.example"], body));
    assert!(futures_util::future::poll_immediate(&mut stored).await.is_none());
    // Another task waits for the proposer's whole capacity, and gets it as soon as the chunks
    // release it.
    let mut other = Box::pin(room.acquire_many_owned(all));
    assert!(futures_util::future::poll_immediate(&mut other).await.is_none());
    drop(taken);
    let (stored, other) = tokio::join!(stored, async { other.await.map(drop) });
    assert!(stored.is_ok() && other.is_ok(), "{stored:?}");
    queue.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn many_submitters_share_entries() {
    let dir = TempDir::new().unwrap();
    let queue = Queue::open(options(dir.path(), 3)).await.unwrap();
    let tasks: Vec<_> = (0..200u128)
        .map(|id| {
            let queue = queue.clone();
            tokio::spawn(async move {
                // The ids are about a second apart, so the round-robin covers all partitions.
                let at = id << 90;
                submit(&queue, testing::submission(at, &["a@x.example"], id.to_string())).await
            })
        })
        .collect();
    let mut places = Vec::new();
    for task in tasks {
        places.push(task.await.unwrap());
    }
    settle(&queue).await;
    for (id, at) in places.iter().enumerate() {
        assert_eq!(queue.body(*at).await.unwrap(), id.to_string());
    }
    let groups: std::collections::BTreeSet<_> = places.iter().map(|at| at.group).collect();
    assert_eq!(groups.len(), 3);
    assert_eq!(Inspect::queues(&*queue)[0].1.recipients, 200);
    assert_eq!(Inspect::jobs(&*queue)[0].1.recipients, 200);
    let mut seen = Vec::new();
    let mut after = None;
    loop {
        let page = queue.messages(after, 64).await;
        let Some(last) = page.last() else { break };
        after = Some(last.locator);
        seen.extend(page.into_iter().map(|stored| stored.locator));
    }
    places.sort();
    assert_eq!(seen, places);
    queue.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_submission_is_stored_once_when_it_is_retried() {
    let dir = TempDir::new().unwrap();
    let queue = open(&dir).await;
    let message = testing::submission(1, &["a@x.example"], "text");
    {
        let mut given_up = queue.enqueue(message.clone());
        // Poll once, so that the command is in flight.
        let polled = futures_util::future::poll_immediate(&mut given_up).await;
        assert!(polled.is_none());
    }
    let first = queue.enqueue(message.clone()).await.unwrap();
    assert!(first.repeated);
    assert_eq!(due(&queue, "x.example/v1").await, [(first.locator, 0)]);
    assert_eq!(queue.body(first.locator).await.unwrap(), message.body);
    queue.shutdown().await;
}

/// A message that is in doubt after a leader change must not get `452` because the queue is busy.
/// The client would submit it again as a new message, and it would be delivered twice.
#[tokio::test(flavor = "multi_thread")]
async fn a_possibly_stored_message_is_never_reported_as_refused() {
    let dir = TempDir::new().unwrap();
    let queue = open(&dir).await;
    let message = |id| testing::submission(id, &["a@x.example"], "text");
    {
        let mut given_up = queue.enqueue(message(1));
        assert!(futures_util::future::poll_immediate(&mut given_up).await.is_none());
    }
    queue.shutdown().await;
    let outcome = [queue.enqueue(message(1)).await, queue.enqueue(message(2)).await];
    assert_eq!(outcome, [Err(SubmitError::Unknown), Err(SubmitError::Stopping)]);
    // The free space is no longer measured after shutdown, so the disk stays full.
    queue.room.measured(0, 0);
    let outcome = [queue.enqueue(message(1)).await, queue.enqueue(message(2)).await];
    assert_eq!(outcome, [Err(SubmitError::Unknown), Err(SubmitError::Busy)]);
    let outcome = queue.enqueue_as(message(3), Handling::Once).await;
    assert_eq!(outcome, Err(SubmitError::Busy), "it will be retried under the same id");
}

/// Expiry must keep up with new message ids, or the store grows until the disk is full.
#[tokio::test(flavor = "multi_thread")]
async fn a_large_number_of_deduplication_keys_all_expire() {
    let dir = TempDir::new().unwrap();
    let queue = open(&dir).await;
    // More keys than one command expires, submitted in batches that fit the proposer's queue.
    for ids in [0..2600, 2600..5200] {
        let messages = ids.map(|id| testing::submission(id, &["a@x.example"], "t"));
        let stored = messages.map(|message| submit(&queue, message));
        futures_util::future::join_all(stored).await;
    }
    let later = Timestamp::now() + Duration::from_secs(1);
    housekeeping::expire_partition(&queue, GROUP, later).await;
    let (from, to) = partition_keys::tokens_before(later.0);
    let left = queue.read(GROUP, move |state| {
        let tokens = state.rows(Table::Token, &from, &to, usize::MAX)?;
        Ok(tokens.len())
    });
    assert_eq!(left.await, 0);
    queue.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_resubmitted_after_a_restart_is_stored_once() {
    let dir = TempDir::new().unwrap();
    let mut places = Vec::new();
    for is_again in [false, true] {
        let queue = Queue::open(options(dir.path(), 3)).await.unwrap();
        for n in 0..12u128 {
            // The ids are about a second apart, so they map to all partitions.
            let message = testing::submission(n << 90, &["a@x.example"], "text");
            let Accepted { locator, repeated } =
                queue.enqueue_as(message, Handling::Once).await.unwrap();
            assert_eq!(repeated, is_again, "{n}");
            places.push(locator);
        }
        queue.shutdown().await;
    }
    let (first, again) = places.split_at(12);
    assert_eq!(first, again);
    let groups: std::collections::BTreeSet<_> = first.iter().map(|at| at.group).collect();
    assert_eq!(groups.len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn results_from_another_term_are_refused() {
    let dir = TempDir::new().unwrap();
    let queue = open(&dir).await;
    let at = submit(&queue, testing::submission(1, &["a@x.example"], "text")).await;
    let report = testing::report(at, vec![testing::result(0, Class::Delivered)]);
    let refused = queue.commit_report(term(&queue) + 1, &report).await;
    assert_eq!(refused, Err(ReportError::LostLeadership));
    settle(&queue).await;
    assert_eq!(due(&queue, "x.example/v1").await.len(), 1);
    queue.commit_report(term(&queue), &report).await.unwrap();
    queue.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recorded_result_is_visible_to_the_next_read() {
    let dir = TempDir::new().unwrap();
    let queue = open(&dir).await;
    for n in 1..=200 {
        let at = submit(&queue, testing::submission(n, &["a@x.example"], "text")).await;
        let results = vec![testing::result(0, Class::Delivered)];
        queue.commit_report(term(&queue), &testing::report(at, results)).await.unwrap();
        // A stale row would cause a second delivery.
        assert_eq!(due(&queue, "x.example/v1").await, [], "after message {n}");
        assert!(queue.load_message(at).await.is_none(), "after message {n}");
    }
    queue.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dsn_is_stored_with_the_result_that_causes_it() {
    let dir = TempDir::new().unwrap();
    let queue = open(&dir).await;
    let at = submit(&queue, testing::submission(1, &["a@x.example"], "text")).await;
    let mut report = testing::report(at, vec![testing::result(0, Class::Bounced)]);
    let long: Bytes = vec![b'n'; 1_500_000].into();
    report.notice = Some(testing::submission(2, &["from@sender.example"], long.clone()));
    queue.commit_report(term(&queue), &report).await.unwrap();
    // Repeating the results changes nothing and creates no second DSN.
    queue.commit_report(term(&queue), &report).await.unwrap();
    settle(&queue).await;
    let waiting = due(&queue, "sender.example/v1").await;
    assert_eq!(waiting.len(), 1);
    assert_eq!(queue.body(waiting[0].0).await.unwrap(), long);
    queue.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dsn_and_a_copy_for_one_result_are_stored_once_each() {
    let dir = TempDir::new().unwrap();
    let queue = open(&dir).await;
    let at = submit(&queue, testing::submission(1, &["a@x.example"], "text")).await;
    let mut report = testing::report(at, vec![testing::result(0, Class::Delivered)]);
    report.notice = Some(testing::submission(2, &["from@sender.example"], "notice"));
    report.copy = Some(testing::submission(3, &["archive@copies.example"], "text"));
    for _ in 0..2 {
        queue.commit_report(term(&queue), &report).await.unwrap();
    }
    settle(&queue).await;
    for name in ["sender.example/v1", "copies.example/v1"] {
        assert_eq!(due(&queue, name).await.len(), 1, "{name}");
    }
    let refused = queue.commit_report(term(&queue) + 1, &report).await;
    assert_eq!(refused, Err(ReportError::LostLeadership));
    queue.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_rows_leave_the_outbox() {
    let dir = TempDir::new().unwrap();
    let queue = open(&dir).await;
    for id in 0..5 {
        submit(&queue, testing::submission(id, &["a@x.example"], "text")).await;
    }
    settle(&queue).await;
    queue.changed().await;
    let rows = queue.rows(GROUP, OutboxPosition::default(), 100).await;
    assert_eq!(rows.len(), 5);
    let position = |i: usize| OutboxPosition { index: rows[i].index, n: rows[i].n };
    assert_eq!(queue.rows(GROUP, position(1), 2).await, rows[2..4]);
    queue.acknowledge(GROUP, position(2)).await.unwrap();
    settle(&queue).await;
    assert_eq!(queue.rows(GROUP, OutboxPosition::default(), 100).await, rows[3..]);
    queue.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_acknowledgement_shares_the_entry_of_the_next_message() {
    let dir = TempDir::new().unwrap();
    let queue = open(&dir).await;
    let outbox = || queue.rows(GROUP, OutboxPosition::default(), 100);
    submit(&queue, testing::submission(1, &["a@x.example"], "text")).await;
    settle(&queue).await;
    let first = outbox().await.remove(0);
    let mut late = queue.acknowledge_later(GROUP, OutboxPosition { index: first.index, n: 0 });
    tokio::time::timeout(Duration::from_millis(300), &mut late).await.unwrap_err();
    assert_eq!(outbox().await.len(), 1);

    submit(&queue, testing::submission(2, &["a@x.example"], "text")).await;
    tokio::time::timeout(Duration::from_secs(10), late).await.unwrap().unwrap();
    settle(&queue).await;
    let left: Vec<u64> = outbox().await.iter().map(|row| row.index).collect();
    assert!(matches!(left[..], [second] if second > first.index), "{left:?}");
    queue.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn operators_hold_schedule_and_delete() {
    let dir = TempDir::new().unwrap();
    let queue = open(&dir).await;
    let at = submit(&queue, testing::submission(1, &["a@x.example", "b@x.example"], "t")).await;
    let target = |recipient| Target { locator: at, recipient, record: None };
    let hold = |held| Operation::Hold { targets: vec![target(0), target(7)], held };
    assert_eq!(queue.execute(hold(true)).await, Ok(1));
    assert_eq!(queue.execute(hold(true)).await, Ok(0));
    assert_eq!(due(&queue, "x.example/v1").await, [(at, 1)]);
    assert_eq!(Inspect::queues(&*queue)[0].1.recipients, 2);
    assert_eq!(queue.execute(hold(false)).await, Ok(1));
    let schedule = Operation::Schedule { targets: vec![target(0), target(1)], at: Timestamp(9) };
    assert_eq!(queue.execute(schedule).await, Ok(2));
    assert_eq!(queue.load_message(at).await.unwrap().waiting[1].due, Timestamp(9));
    let delete = Operation::Delete { targets: vec![target(0), target(1)] };
    assert_eq!(queue.execute(delete).await, Ok(2));
    assert!(queue.load_message(at).await.is_none());
    queue.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_keeps_its_node_id_and_partition_count() {
    let dir = TempDir::new().unwrap();
    open(&dir).await.shutdown().await;
    let other = QueueOptions { node: NodeId(2), ..options(dir.path(), 1) };
    let refused = Queue::open(other).await.err().unwrap();
    assert!(matches!(refused, QueueError::WrongNode { owner: NodeId(1), .. }), "{refused}");
    let queue = Queue::open(options(dir.path(), 4)).await.unwrap();
    assert_eq!(DeliverySource::led(&*queue).len(), 1);
    queue.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_store_is_readable_only_by_its_owner() {
    let spool = TempDir::new().unwrap();
    let dir = spool.path().join("store");
    Queue::open(options(&dir, 1)).await.unwrap().shutdown().await;
    let mode = std::fs::metadata(&dir).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o700);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_causes_backpressure() {
    let dir = TempDir::new().unwrap();
    let full = QueueOptions { min_free_bytes: u64::MAX, ..options(dir.path(), 1) };
    let queue = Queue::open(full).await.unwrap();
    let mut pressure = queue.pressure.clone();
    pressure.wait_for(|p| matches!(p, Pressure::DiskFull { .. })).await.unwrap();
    queue.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_on_another_member_causes_backpressure() {
    let dir = TempDir::new().unwrap();
    let queue = open(&dir).await;
    let identity = Identity { id: "test".to_owned(), ..Identity::default() };
    let description = |disk_full| {
        let address = "a:1".to_owned();
        NodeDescription { address, level: 1, disk_full, ..NodeDescription::default() }
    };
    let (me, other) = (NodeId(1), NodeId(2));
    let placement = Placement { voters: vec![me, other], ..Placement::default() };
    let full = FullNodes([other].into());
    let mut pressure = queue.pressure.clone();
    for (change, expected) in [
        (Change::found(&identity, me, &description(false)), Pressure::Normal),
        (Change::add_token([1; 32], FOREVER, None), Pressure::Normal),
        (Change::admit([1; 32], [1; 32], "b:1", "", 1, ""), Pressure::Normal),
        (Change::place(GROUP, &placement), Pressure::Normal),
        (Change::describe(other, &description(true)), Pressure::OthersFull(full)),
        (Change::describe(other, &description(false)), Pressure::Normal),
    ] {
        assert_ne!(queue.change(change).await.unwrap(), ChangeOutcome::Refused);
        pressure.wait_for(|pressure| *pressure == expected).await.unwrap();
    }
    queue.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn too_many_recipients_cause_backpressure() {
    let dir = TempDir::new().unwrap();
    let few = QueueOptions { max_recipients: Some(2), ..options(dir.path(), 1) };
    let queue = Queue::open(few).await.unwrap();
    submit(&queue, testing::submission(1, &["a@x.example", "b@y.example"], "text")).await;
    let mut pressure = queue.pressure.clone();
    pressure.wait_for(|p| *p == Pressure::Crowded { recipients: 2 }).await.unwrap();
    queue.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_that_is_too_long_is_purged_and_live_messages_stay() {
    let dir = TempDir::new().unwrap();
    let sizes = Sizes { log_bytes: 900_000, ..SIZES };
    let queue = Queue::open(QueueOptions { sizes, ..options(dir.path(), 1) }).await.unwrap();
    let reader = queue.reader.clone();
    let body = |at: Locator| {
        let reader = reader.clone();
        let key = keys::body(at.group, BodyPart { index: at.index, part: 0 });
        async move {
            let body = reader.read(move |db| db.get(Family::Body, &key)).await;
            body.unwrap().is_some()
        }
    };
    let add = |id| submit(&queue, testing::submission(id, &["a@x.example"], vec![b'x'; 20_000]));
    let finish = async |at| {
        let results = vec![testing::result(0, Class::Delivered)];
        queue.commit_report(term(&queue), &testing::report(at, results)).await.unwrap();
    };
    let mut places = vec![add(0).await, add(1).await];
    finish(places[1]).await;
    settle(&queue).await;
    // The log is still within its limit, so the background purge leaves it alone.
    assert!(body(places[1]).await, "the log still has it");
    for id in 2..40 {
        places.push(add(id).await);
    }
    for at in &places[2..] {
        finish(*at).await;
    }
    settle(&queue).await;
    // The first round takes a snapshot, a later one purges what it covers.
    let purged = async {
        while body(places[1]).await {
            queue.bound_logs().await;
            settle(&queue).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), purged).await.unwrap();
    assert!(body(places[0]).await, "a live message keeps its bytes");
    assert!(body(places[39]).await, "the last entries are kept");
    assert_eq!(queue.body(places[0]).await.unwrap().len(), 20_000);
    queue.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bodies_delivered_immediately_are_written_only_to_the_wal() {
    const BYTES: usize = 100_000;
    let dir = TempDir::new().unwrap();
    let queue = Queue::open(options(dir.path(), 1)).await.unwrap();
    for id in 1..=240 {
        let at = submit(&queue, testing::submission(id, &["a@x.example"], vec![b'x'; BYTES])).await;
        let results = vec![testing::result(0, Class::Delivered)];
        queue.commit_report(term(&queue), &testing::report(at, results)).await.unwrap();
        // 30 messages are three quarters of a write buffer.
        if id % 30 == 0 {
            queue.bound_logs().await;
        }
    }
    queue.shutdown().await;
    let files = dir.path().read_dir().unwrap().map(|file| file.unwrap());
    let blobs = files.filter(|file| file.file_name().as_encoded_bytes().ends_with(b".blob"));
    let written: u64 = blobs.map(|file| file.metadata().unwrap().len()).sum();
    assert!(written < 50 * BYTES as u64, "{written}");
}

#[tokio::test(flavor = "multi_thread")]
async fn large_messages_wait_for_each_other_and_small_ones_overtake_them() {
    let dir = TempDir::new().unwrap();
    let queue = Queue::open(options(dir.path(), 1)).await.unwrap();
    let places = &queue.members[&GROUP].long_bodies;
    let others = places.acquire_many(places.available_permits() as u32).await.unwrap();
    let mut long = queue.enqueue(testing::submission(1, &["a@x.example"], vec![b'x'; 3 << 20]));
    assert!((&mut long).now_or_never().is_none());
    let short = submit(&queue, testing::submission(2, &["a@x.example"], "text")).await;
    drop(others);
    let long = long.await.unwrap().locator;
    assert!(long.index > short.index + 3, "its chunks come after {short}: {long}");
    queue.shutdown().await;
}

/// A `Peers` implementation in which all other nodes are down.
struct Down;

impl Peers for Down {
    fn channel(&self, _: NodeId) -> Result<Channel, String> {
        // No process can listen on port 0.
        Ok(Endpoint::from_static("http://127.0.0.1:0").connect_lazy())
    }

    fn bulk(&self, node: NodeId) -> Result<Channel, String> {
        self.channel(node)
    }

    fn learn(&self, _: &BTreeMap<NodeId, String>) {}

    fn renew(&self, _: NodeId) {}
}

/// If a message that never reached a dead leader counted as possibly stored, every retry would wait
/// for that partition although other partitions could accept it.
#[tokio::test(flavor = "multi_thread")]
async fn a_command_for_an_unreachable_node_is_reported_as_not_stored() {
    let dir = TempDir::new().unwrap();
    let options = QueueOptions { peers: Arc::new(Down), ..options(dir.path(), 1) };
    let queue = Queue::open(options).await.unwrap();
    let draft = Draft::expire(Timestamp(1));
    let outcome = queue.propose_at(NodeId(2), GROUP, &draft, AckWhen::Applied).await;
    assert_eq!(outcome, Err(ProposalFailure::NotLeader), "it is safe to try another partition");
    queue.shutdown().await;
}
