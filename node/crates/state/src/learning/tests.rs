//! Tests that a row is deleted only after its entry is stored.

use convoy_base::clock::Timestamp;
use convoy_message::learning::Learned;
use convoy_message::{Record, RecordType};
use futures_util::FutureExt as _;

use super::*;
use crate::codec;
use crate::testing::lists::FakeLists;

const GROUP: GroupId = GroupId(2);

#[derive(Default)]
struct Rows {
    rows: Mutex<Vec<OutboxRow>>,
    reads: Mutex<u32>,
}

impl Rows {
    /// One row per address, from index 1. An empty address gives a row without an entry.
    fn of(addresses: &[&str]) -> Arc<Self> {
        let row = |(index, address): (u64, &&str)| {
            let mut record = Record::new(RecordType::Bounce, Timestamp(5));
            record.learned = (!address.is_empty()).then(|| Learned::bounce("t", address, "gone"));
            OutboxRow { index, n: 0, record: codec::encode_record(record) }
        };
        let rows = Mutex::new((1..).zip(addresses).map(row).collect());
        Arc::new(Self { rows, reads: Mutex::default() })
    }
}

impl Outbox for Rows {
    fn led(&self) -> Vec<GroupId> {
        vec![GROUP]
    }

    fn changed(&self) -> BoxFuture<'_, ()> {
        std::future::pending().boxed()
    }

    fn rows(&self, _: GroupId, after: OutboxPosition, _: usize) -> BoxFuture<'_, Vec<OutboxRow>> {
        *self.reads.lock() += 1;
        let rows = self.rows.lock();
        let page = rows.iter().filter(|row| row.index > after.index).take(3);
        std::future::ready(page.cloned().collect()).boxed()
    }

    fn acknowledge(
        &self,
        _: GroupId,
        upto: OutboxPosition,
    ) -> BoxFuture<'_, Result<(), ReportError>> {
        self.rows.lock().retain(|row| row.index > upto.index);
        std::future::ready(Ok(())).boxed()
    }
}

fn read(outbox: &LearningOutbox, index: u64) -> usize {
    outbox.rows(GROUP, OutboxPosition { index, n: 0 }, 3).now_or_never().unwrap().len()
}

fn acknowledge(outbox: &LearningOutbox, index: u64) -> Result<(), ReportError> {
    outbox.acknowledge(GROUP, OutboxPosition { index, n: 0 }).now_or_never().unwrap()
}

fn addresses(lists: &FakeLists) -> Vec<String> {
    lists.entries.lock().iter().map(|entry| entry.address.clone()).collect()
}

#[test]
fn rows_without_entries_are_read_once_and_cause_no_proposal() {
    let (rows, lists) = (Rows::of(&[""; 5]), FakeLists::new());
    let outbox = LearningOutbox::new(rows.clone(), lists.clone());
    assert_eq!((read(&outbox, 0), read(&outbox, 3), acknowledge(&outbox, 5)), (3, 2, Ok(())));
    assert_eq!((*rows.reads.lock(), rows.rows.lock().len(), lists.changes.lock().len()), (2, 0, 0));
}

#[test]
fn an_entry_from_before_its_tenant_was_created_is_dropped() {
    use convoy_proto::objects::{Revision, Tenant};

    let (rows, lists) = (Rows::of(&["a@x.example"]), FakeLists::new());
    let revision = Some(Revision { created_at: u64::MAX, ..Revision::default() });
    let tenant = Tenant { name: "t".into(), revision, ..Tenant::default() };
    lists.edit_cluster(|cluster| cluster.directory.insert(tenant, ""));
    let outbox = LearningOutbox::new(rows.clone(), lists.clone());
    assert_eq!((read(&outbox, 0), acknowledge(&outbox, 1)), (1, Ok(())));
    assert!(addresses(&lists).is_empty() && rows.rows.lock().is_empty());
}

#[test]
fn rows_with_entries_are_read_once_too() {
    let (rows, lists) = (Rows::of(&["a@x.example", "", "", "", "b@x.example"]), FakeLists::new());
    let outbox = LearningOutbox::new(rows.clone(), lists.clone());
    assert_eq!((read(&outbox, 0), read(&outbox, 3), acknowledge(&outbox, 4)), (3, 2, Ok(())));
    assert_eq!(addresses(&lists), ["a@x.example"]);
    *lists.fails.lock() = true;
    assert!(acknowledge(&outbox, 5).is_err());
    *lists.fails.lock() = false;
    assert_eq!((acknowledge(&outbox, 5), *rows.reads.lock()), (Ok(()), 2));
    assert_eq!(addresses(&lists), ["a@x.example", "b@x.example"]);
}

#[test]
fn rows_are_streamed_but_kept_while_the_meta_group_is_unavailable() {
    let (rows, lists) = (Rows::of(&["", "a@x.example", "", "", "b@x.example"]), FakeLists::new());
    let outbox = LearningOutbox::new(rows.clone(), lists.clone());
    *lists.fails.lock() = true;
    assert_eq!((read(&outbox, 0), read(&outbox, 3)), (3, 2));
    assert!(acknowledge(&outbox, 5).is_err());
    assert_eq!(rows.rows.lock().len(), 5);

    // The next leader learns from rows that the collector has, and that it never streams.
    *lists.fails.lock() = false;
    let next = LearningOutbox::new(rows.clone(), lists.clone());
    assert_eq!((read(&next, 5), acknowledge(&next, 5), rows.rows.lock().len()), (0, Ok(()), 0));
    assert_eq!(addresses(&lists), ["a@x.example", "b@x.example"]);
    let change = lists.changes.lock().remove(1);
    let from = LearnedFrom { partition: 2, rows: vec![RowPosition { index: 5, n: 0 }] };
    assert_eq!((change.keep_stronger, change.learned_from), (true, Some(from)));
    assert_eq!((change.add[0].tenant.as_str(), change.add[0].created_at), ("t", 5));
}

#[test]
fn a_refused_entry_loses_no_other() {
    let (rows, lists) = (Rows::of(&["a@x.example", "invalid", "b@x.example"]), FakeLists::new());
    let outbox = LearningOutbox::new(rows.clone(), lists.clone());
    assert_eq!((acknowledge(&outbox, 3), rows.rows.lock().len()), (Ok(()), 0));
    assert_eq!(addresses(&lists), ["a@x.example", "b@x.example"]);
}
