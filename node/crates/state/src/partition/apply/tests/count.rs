//! Tests of the count that rebuilds the index while entries are applied.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;

use convoy_base::clock::Timestamp;
use convoy_base::id::{Locator, QueueName};
use convoy_message::Class;
use convoy_proto::storage as proto;
use futures_util::FutureExt as _;
use proptest::prelude::*;
use prost::Message as _;

use super::table::{GROUP, Partition};
use crate::command::Draft;
use crate::machine::{Memory, StateMachine, Table, View};
use crate::model::{Operation, QueueStats, Target};
use crate::partition::apply::machine::PartitionMachine;
use crate::partition::count::PAGE;
use crate::partition::index::Index;
use crate::{codec, testing};

/// The index that a restart builds from `state`.
pub(super) fn recount(state: &Memory) -> Arc<Index> {
    let mut p = Partition { state: state.clone(), ..Partition::new() };
    restart(&mut p);
    finish(&mut p);
    p.index
}

fn restart(p: &mut Partition) {
    p.index = Arc::default();
    p.machine = PartitionMachine::new(GROUP, p.index.clone(), Arc::default());
    p.machine.opened(&p.state).unwrap();
}

fn page(p: &mut Partition) {
    p.machine.continue_opening(&p.state).unwrap();
}

fn finish(p: &mut Partition) {
    while p.machine.is_opening() {
        page(p);
    }
}

fn submit(p: &mut Partition, to: &[&str]) {
    let body = "x".repeat(1 + p.count(Table::Message));
    let mut submission = testing::submission(p.last.into(), to, body);
    submission.envelope.job = Some(format!("job{}", p.last % 3));
    p.apply(&[Draft::submit(&submission, None)]).unwrap();
}

/// Takes the pending wake-ups.
fn woken(p: &Partition) -> BTreeMap<QueueName, Timestamp> {
    let wakes = p.index.wakes().now_or_never().unwrap_or_default();
    wakes.into_iter().map(|wake| (wake.queue, wake.due)).collect()
}

fn woken_domains(p: &Partition) -> Vec<String> {
    woken(p).into_keys().map(|queue| queue.domain).collect()
}

/// A restarted leader with a page of recipients for each of three domains.
fn restarted() -> Partition {
    let mut p = Partition::new();
    for to in ["a@x.example", "a@y.example", "a@z.example"] {
        submit(&mut p, &[to; PAGE]);
    }
    restart(&mut p);
    p.index.gained(GROUP, 1);
    p
}

#[test]
fn opening_reads_one_page_and_each_page_wakes_its_queues() {
    let mut p = restarted();
    assert_eq!(woken_domains(&p), ["x.example"]);
    page(&mut p);
    assert_eq!(woken_domains(&p), ["y.example"]);
    finish(&mut p);
    assert_eq!(woken_domains(&p), ["x.example", "y.example", "z.example"]);
}

#[test]
fn partial_statistics_are_never_shown() {
    let mut p = restarted();
    let index = p.index.clone();
    let mut counted = pin!(index.counted());
    while p.machine.is_opening() {
        assert_eq!(counted.as_mut().now_or_never(), None);
        assert_eq!((index.queues(), index.jobs()), (vec![], vec![]));
        assert_eq!(index.recipients(), 3 * PAGE as u64);
        page(&mut p);
    }
    assert_eq!(counted.now_or_never(), Some(()));
    assert_eq!((index.queues().len(), index.recipients()), (3, 3 * PAGE as u64));
}

#[test]
fn the_wait_for_a_count_ends_with_the_leadership() {
    let ends: [fn(&Index); 2] = [|index| index.lost(GROUP), |index| assert!(index.retire(GROUP))];
    for end in ends {
        let p = restarted();
        let mut counted = pin!(p.index.counted());
        assert_eq!(counted.as_mut().now_or_never(), None);
        end(&p.index);
        assert_eq!(counted.now_or_never(), Some(()));
    }
}

#[test]
fn new_mail_does_not_prolong_the_count() {
    let mut p = restarted();
    for _ in 0..3 {
        submit(&mut p, &["a@x.example"; 2 * PAGE]);
        page(&mut p);
    }
    assert!(!p.machine.is_opening());
    assert_eq!(p.index.recipients(), 9 * PAGE as u64);
}

#[derive(Clone, Debug)]
enum Step {
    Submit(usize),
    Report(Locator, u16, Class),
    Move(Locator, u16),
    Delete(Locator, u16),
    Hold(Locator, u16, bool),
    Page,
    /// The process restarts, and is a follower.
    Restart,
    /// The state is opened again with the same index, as after a snapshot.
    Reopen,
    Lead,
}

fn step() -> impl Strategy<Value = Step> {
    let at = || (1..14u64).prop_map(|index| Locator { group: GROUP, index, slot: 0 });
    let class = prop_oneof![Just(Class::Delivered), Just(Class::Bounced), Just(Class::Deferred)];
    prop_oneof![
        3 => (1..5usize).prop_map(Step::Submit),
        8 => (at(), 0..4u16, class).prop_map(|(at, n, class)| Step::Report(at, n, class)),
        4 => (at(), 0..4u16).prop_map(|(at, n)| Step::Move(at, n)),
        2 => (at(), 0..4u16).prop_map(|(at, n)| Step::Delete(at, n)),
        3 => (at(), 0..4u16, any::<bool>()).prop_map(|(at, n, held)| Step::Hold(at, n, held)),
        5 => Just(Step::Page),
        1 => prop_oneof![Just(Step::Restart), Just(Step::Reopen)],
        1 => Just(Step::Lead),
    ]
}

fn take(p: &mut Partition, step: &Step) {
    let targets = |locator, recipient| vec![Target { locator, recipient, record: None }];
    let report = |at, result| Draft::report(&testing::report(at, vec![result]), None);
    let draft = match *step {
        Step::Submit(count) => {
            return submit(
                p,
                &["a@x.example", "b@y.example", "c@x.example", "d@z.example"][..count],
            );
        }
        Step::Page => return page(p),
        Step::Restart => return restart(p),
        Step::Reopen => return p.machine.opened(&p.state).unwrap(),
        Step::Lead => return p.index.gained(GROUP, 1),
        Step::Report(at, number, class) => report(at, testing::result(number, class)),
        Step::Move(at, number) => {
            let mut result = testing::result(number, Class::Deferred);
            result.moved_to = Some(format!("x.example/spare{}", p.last % 2).parse().unwrap());
            report(at, result)
        }
        Step::Delete(at, n) => Draft::operation(&Operation::Delete { targets: targets(at, n) }),
        Step::Hold(at, n, held) => {
            Draft::operation(&Operation::Hold { targets: targets(at, n), held })
        }
    };
    p.now += 10;
    p.apply(&[draft]).unwrap();
}

/// Checks the statistics and the wake-ups of a leader against the rows.
fn check(p: &Partition) {
    let (mut queues, mut jobs, woken) = (BTreeMap::new(), BTreeMap::new(), woken(p));
    for row in p.state.scan(Table::Recipient, &[], &[255; 13], usize::MAX).unwrap() {
        let row = proto::RecipientRow::decode(&*row.value).unwrap();
        let queue = codec::read_queue_name(row.queue).unwrap();
        assert!(row.held || woken[&queue] <= Timestamp(row.due), "{queue} is woken too late");
        for sum in [queues.entry(queue).or_insert((0, 0)), jobs.entry(row.job).or_insert((0, 0))] {
            *sum = (sum.0 + 1, sum.1 + row.size_bytes);
        }
    }
    assert_eq!(sizes(p.index.queues()), queues);
    assert_eq!(sizes(p.index.jobs()), jobs);
}

fn sizes<K: Ord>(all: Vec<(K, QueueStats)>) -> BTreeMap<K, (u64, u64)> {
    all.into_iter().map(|(key, figures)| (key, (figures.recipients, figures.bytes))).collect()
}

proptest! {
    #[test]
    fn a_count_is_exact_whatever_happens_meanwhile(steps in prop::collection::vec(step(), 1..60)) {
        let mut p = Partition::new();
        for message in 0..10 {
            take(&mut p, &Step::Submit(4 - message % 3));
        }
        restart(&mut p);
        for step in &steps {
            take(&mut p, step);
            assert_eq!(p.index.recipients(), p.count(Table::Recipient) as u64);
        }
        if p.index.term(GROUP).is_none() {
            p.index.gained(GROUP, 1);
        }
        finish(&mut p);
        check(&p);
    }
}
