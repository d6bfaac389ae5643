//! Tests of a start: with more recipients than are counted at first, or with an unconfirmed time.

use std::path::Path;

use convoy_base::clock::{Reference, Skipped, set_reference};

use super::*;

const MESSAGES: u64 = 40;
/// The recipients of each message, half of them in each of two domains.
const RECIPIENTS: u16 = 500;

fn message(id: u64) -> Submission {
    let to: Vec<_> =
        ["a@x.example", "a@y.example"].into_iter().cycle().take(RECIPIENTS.into()).collect();
    Submission { records: Vec::new(), ..testing::submission(id.into(), &to, "text") }
}

async fn fill(dir: &TempDir) -> Vec<Locator> {
    let queue = open(dir).await;
    let mut places = Vec::new();
    for id in 0..MESSAGES {
        places.push(submit(&queue, message(id)).await);
    }
    queue.shutdown().await;
    places
}

/// Delivers one recipient in `x.example`.
async fn deliver(queue: &Queue, at: Locator) {
    let results = vec![testing::result(0, Class::Delivered)];
    queue.commit_report(term(queue), &testing::report(at, results)).await.unwrap();
}

async fn check(queue: &Queue, messages: u64, delivered: u64) {
    settle(queue).await;
    let each = messages * u64::from(RECIPIENTS) / 2;
    assert_eq!(queue.index.recipients(), 2 * each - delivered);
    queue.counted().await;
    let row = |name, recipients| (queue_name(name), recipients, 4 * recipients);
    assert_eq!(sizes(queue), [row("x.example/v1", each - delivered), row("y.example/v1", each)]);
    assert_eq!(Inspect::jobs(queue)[0].1.recipients, 2 * each - delivered);
}

/// Copies the files of an idle store, which gives what a crash would leave.
fn copy(from: &Path) -> TempDir {
    let to = TempDir::new().unwrap();
    for file in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
        std::fs::copy(file.path(), to.path().join(file.file_name())).unwrap();
    }
    to
}

#[tokio::test(flavor = "multi_thread")]
async fn mail_that_comes_and_goes_during_the_count_is_counted_once() {
    let dir = TempDir::new().unwrap();
    let places = fill(&dir).await;
    let queue = open(&dir).await;
    // The count goes from the first message to the last, so the results meet it from both sides.
    let results = futures_util::future::join_all(places.iter().map(|at| deliver(&queue, *at)));
    tokio::join!(results, submit(&queue, message(MESSAGES)));
    check(&queue, MESSAGES + 1, MESSAGES).await;
    assert_eq!(queue.wakes().await.len(), 2);

    // The last entries are only in the log of the copy, and are applied again during its count.
    let crashed = copy(dir.path());
    queue.shutdown().await;
    let queue = open(&crashed).await;
    check(&queue, MESSAGES + 1, MESSAGES).await;
    queue.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stop_during_the_count_releases_the_store_and_its_waiters() {
    let dir = TempDir::new().unwrap();
    let places = fill(&dir).await;
    let queue = open(&dir).await;
    deliver(&queue, *places.last().unwrap()).await;
    tokio::join!(queue.counted(), queue.shutdown());
    drop(queue);
    let queue = open(&dir).await;
    check(&queue, MESSAGES, 1).await;
    queue.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_voter_sends_nothing_until_its_time_is_confirmed() {
    let dir = TempDir::new().unwrap();
    let queue = open(&dir).await;
    let may_send = [false, true].map(|is_confirmed| {
        let (time, skipped) = (Timestamp::now(), Skipped::default());
        set_reference(Reference { time, max_offset: Duration::MAX, is_confirmed, skipped });
        queue.may_send(GROUP, term(&queue))
    });
    assert_eq!(may_send, [false, true]);
    queue.shutdown().await;
}
