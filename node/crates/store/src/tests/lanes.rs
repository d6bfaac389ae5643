//! Lanes on a single-node queue: where recipients are stored, and how they are found.

use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::id::{Locator, NodeId, QueueName};
use convoy_message::Class;
use convoy_message::priority::Given;
use convoy_state::api::{AuditPartitions as _, AuditPoint, DeliverySource as _, Inspect as _};
use convoy_state::lane::{Lane, LaneRead};
use convoy_state::machine::{Changes as _, Table};
use convoy_state::model::{DueCursor, Operation, Submission, Target};
use convoy_state::partition::keys;
use convoy_state::testing;
use tempfile::TempDir;

use super::{FOREVER, GROUP, open, queue_name, settle, submit, term};
use crate::Queue;
use crate::db::overlay::Overlay;
use crate::salvage::salvage;

fn name() -> QueueName {
    queue_name("x.example/v1")
}

fn mail(id: u128, tenant: Option<&str>, job: Option<&str>) -> Submission {
    let mut mail = testing::submission(id, &["a@x.example"], "text");
    (mail.envelope.tenant, mail.envelope.job) = (tenant.map(Into::into), job.map(Into::into));
    mail
}

/// The due index, after checking that the lanes that a search finds hold exactly its recipients.
async fn contents(queue: &Queue) -> Vec<(Locator, Lane)> {
    settle(queue).await;
    let all = queue.due(GROUP, name(), Timestamp(0), FOREVER, 100).await;
    let found = queue.due_lanes(GROUP, name(), Timestamp(0), FOREVER).await;
    let read = |(lane, at): (Lane, Timestamp)| LaneRead { lane, from: at.into(), limit: 100 };
    let reads = found.lanes.into_iter().map(read).collect();
    let mut pages = queue.lane_pages(GROUP, name(), reads, FOREVER).await;
    pages.push(queue.due_page(GROUP, name(), DueCursor::default(), FOREVER, 100).await);
    let mut by_lane: Vec<_> = pages.into_iter().flat_map(|(rows, _)| rows).collect();
    by_lane.sort();
    assert_eq!(by_lane, all);
    let point =
        AuditPoint { group: GROUP, index: None, bodies: false, most: Duration::from_secs(60) };
    let audited = queue.audit(point).await.unwrap();
    assert_eq!((audited.findings, audited.found.due), (Vec::new(), all.len() as u64));
    all.into_iter().map(|row| (row.locator, row.lane)).collect()
}

fn lane_of_job(priority: u8, tenant: &str, job: &str) -> Lane {
    Lane::in_format(convoy_state::legacy::Feature::JobForms.level(), priority, tenant, job)
}

#[tokio::test(flavor = "multi_thread")]
async fn recipients_keep_their_lanes_through_changes_and_a_restart() {
    let dir = TempDir::new().unwrap();
    let queue = open(&dir).await;
    let old = submit(&queue, mail(1, None, Some("j"))).await;
    queue.init_level().await.unwrap();
    let mut urgent = mail(2, Some("acme"), None);
    urgent.envelope.transactional = true;
    let mut given = mail(3, Some("acme"), None);
    given.envelope.transactional = true;
    given.envelope.recipients[0].priority = Some(Given::ByOperator(0));
    let (urgent, given) = (submit(&queue, urgent).await, submit(&queue, given).await);
    let plain = submit(&queue, mail(4, None, None)).await;
    let (default, acme) = (Lane::default, |priority| Lane::new(priority, "acme", ""));
    let expected = [
        (old, default()),
        (urgent, acme(75).within_tenant()),
        (given, acme(0)),
        (plain, default()),
    ];
    assert_eq!(contents(&queue).await, expected);

    let target = |locator| Target { locator, recipient: 0, record: None };
    let hold = |held| Operation::Hold { targets: vec![target(given)], held };
    let set = || Operation::SetPriority { targets: [old, given].map(target).into(), priority: 90 };
    assert_eq!(queue.execute(hold(true)).await, Ok(1));
    assert_eq!([queue.execute(set()).await, queue.execute(set()).await], [Ok(2), Ok(0)]);
    assert_eq!(contents(&queue).await.len(), 3);
    assert_eq!(queue.priority_changes(&name()), 2);
    assert_eq!(queue.execute(hold(false)).await, Ok(1));
    for (at, class) in [(urgent, Class::Deferred), (plain, Class::Delivered)] {
        let report = testing::report(at, vec![testing::result(0, class)]);
        queue.commit_report(term(&queue), &report).await.unwrap();
    }
    queue.shutdown().await;
    drop(queue);

    let queue = open(&dir).await;
    let expected =
        [(urgent, acme(75).within_tenant()), (old, lane_of_job(90, "", "j")), (given, acme(90))];
    assert_eq!(contents(&queue).await, expected);
    assert_eq!(queue.load_message(given).await.unwrap().waiting[0].priority, 90);
    queue.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clients_priority_is_marked_until_the_operator_sets_it() {
    let dir = TempDir::new().unwrap();
    let queue = open(&dir).await;
    let merged = |id| {
        let mut merged = mail(id, Some("acme"), None);
        merged.envelope.recipients[0].priority = Some(Given::ByClient(90));
        merged
    };

    queue.init_level().await.unwrap();
    let new = submit(&queue, merged(2)).await;
    settle(&queue).await;
    assert_eq!(queue.load_message(new).await.unwrap().waiting[0].priority, 90);
    let ranked = Lane::new(90, "acme", "");
    assert!(contents(&queue).await.contains(&(new, ranked.clone().within_tenant())));
    let targets = vec![Target { locator: new, recipient: 0, record: None }];
    assert_eq!(queue.execute(Operation::SetPriority { targets, priority: 90 }).await, Ok(1));
    assert!(contents(&queue).await.contains(&(new, ranked)));
    queue.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_search_finds_the_lanes_that_are_due_in_its_period() {
    let dir = TempDir::new().unwrap();
    let queue = open(&dir).await;
    queue.init_level().await.unwrap();
    // The recipient that is due at time n is in job n modulo 3, except for the last one.
    for n in 1..=21_u64 {
        let job = if n == 21 { "last".to_owned() } else { (n % 3).to_string() };
        let locator = submit(&queue, mail(n.into(), None, Some(&job))).await;
        let targets = vec![Target { locator, recipient: 0, record: None }];
        queue.execute(Operation::Schedule { targets, at: Timestamp(n) }).await.unwrap();
    }
    submit(&queue, mail(99, None, None)).await;
    assert_eq!(contents(&queue).await.len(), 22);
    // The first search lists the recipients, and the second has enough of them to seek.
    for now in [8, 20] {
        let found = queue.due_lanes(GROUP, name(), Timestamp(5), Timestamp(now)).await;
        let mut expected = [("2", 5), ("0", 6), ("1", 7)]
            .map(|(job, at)| (lane_of_job(50, "", job), Timestamp(at)));
        expected.sort();
        assert_eq!((found.lanes, found.later), (expected.into(), Some(Timestamp(now + 1))));
    }
    // A new leader starts from this time, so a read of the default lane must not advance it.
    let stats = queue.index.queues();
    assert_eq!(stats[0].1.next_due, Some(Timestamp(1)));
    queue.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_salvage_keeps_the_lanes_of_recipients_whose_rows_are_lost() {
    for loses_due_keys in [false, true] {
        let dir = TempDir::new().unwrap();
        let queue = open(&dir).await;
        queue.init_level().await.unwrap();
        let mut urgent = mail(1, Some("acme"), None);
        urgent.envelope.transactional = true;
        let urgent = submit(&queue, urgent).await;
        let raised = submit(&queue, mail(2, Some("acme"), Some("j"))).await;
        let intact = submit(&queue, mail(3, None, Some("j"))).await;
        let targets = vec![Target { locator: raised, recipient: 0, record: None }];
        queue.execute(Operation::SetPriority { targets, priority: 90 }).await.unwrap();
        settle(&queue).await;
        let due = queue.due(GROUP, name(), Timestamp(0), FOREVER, 100).await;
        let lost = due.iter().filter(|row| loses_due_keys && row.locator == urgent);
        let lost: Vec<_> = lost.flat_map(|row| keys::due_keys(&name(), row)).collect();
        queue.shutdown().await;
        drop(queue);

        let queue = open(&dir).await;
        let lose = queue.reader.read(move |database| {
            let mut state = Overlay::new(database, GROUP, 0);
            for at in [urgent, raised] {
                state.delete(Table::Recipient, &keys::recipient(at, 0));
            }
            for key in &lost {
                state.delete(Table::Due, key);
            }
            state.write()
        });
        lose.await.unwrap();
        queue.shutdown().await;
        drop(queue);
        std::fs::remove_file(dir.path().join("CURRENT")).unwrap();
        let damaged = salvage(dir.path(), NodeId(1), 1).unwrap().unwrap().install().unwrap();
        std::fs::remove_dir_all(damaged).unwrap();

        let queue = open(&dir).await;
        let mut found = contents(&queue).await;
        found.sort();
        let expected = [
            (urgent, Lane::new(75, "acme", "").within_tenant()),
            (raised, lane_of_job(90, "acme", "j")),
            (intact, lane_of_job(50, "", "j")),
        ];
        assert_eq!(found, expected);
        queue.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_mail_of_a_lane_with_a_signing_backlog_may_wait_for_its_entry() {
    let dir = TempDir::new().unwrap();
    let queue = open(&dir).await;
    queue.init_level().await.unwrap();
    let campaign = mail(1, Some("acme"), Some("news"));
    let others = [mail(2, Some("acme"), Some("reset")), mail(3, Some("other"), Some("news"))];
    submit(&queue, campaign.clone()).await;
    let (_, lane) = contents(&queue).await.remove(0);
    queue.set_signing_backlog(&lane, true);
    assert!(queue.joins_signing_backlog(&campaign.envelope));
    assert!(!others.iter().any(|mail| queue.joins_signing_backlog(&mail.envelope)));
    submit(&queue, mail(4, Some("acme"), Some("news"))).await;
    assert_eq!(contents(&queue).await.len(), 2);
    queue.set_signing_backlog(&lane, false);
    assert!(!queue.joins_signing_backlog(&campaign.envelope));
    queue.shutdown().await;
}
