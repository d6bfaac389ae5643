use std::time::Duration;

use convoy_base::clock::monotonic;

use super::*;

type Preemption = super::Preemption<()>;
type WaitQueue = super::WaitQueue<()>;

const UNITS: u64 = 3;

fn priority(level: u8, interruption: Interruption) -> Priority {
    Priority { level, interruption }
}

fn recall(level: u8) -> Arc<Preemption> {
    Arc::new(Preemption::new(priority(level, Interruption::AfterMessage)))
}

/// A wait queue in which connections with these priorities hold slots, numbered from 1.
fn taken(by: &[Priority]) -> (WaitQueue, Vec<Arc<Preemption>>) {
    let mut line = WaitQueue::default();
    let recalls: Vec<_> = by.iter().map(|priority| Arc::new(Preemption::new(*priority))).collect();
    for (number, recall) in (1..).zip(&recalls) {
        line.enter(number, recall);
    }
    (line, recalls)
}

#[test]
fn each_waiter_preempts_one_holder_of_lower_priority() {
    use Interruption::{AfterMessage, AtOnce, Never};
    use PreemptStage::{Finish, Stay, Stop};
    let low = priority(10, AfterMessage);
    // Each case has the holders, the waiters' priorities, and the holders' expected stages.
    let cases: &[([Priority; 3], &[u8], [PreemptStage; 3])] = &[
        ([low; 3], &[], [Stay; 3]),
        ([low; 3], &[10], [Stay; 3]),
        ([low; 3], &[9], [Stay; 3]),
        ([low; 3], &[11], [Stay, Stay, Finish]),
        ([low; 3], &[5, 90, 11], [Stay, Finish, Finish]),
        ([low; 3], &[90; 5], [Finish; 3]),
        ([low, priority(5, AfterMessage), low], &[90], [Stay, Finish, Stay]),
        ([low, priority(80, AfterMessage), low], &[90, 70, 70], [Finish, Stay, Finish]),
        ([low, priority(0, Never), low], &[90; 3], [Finish, Stay, Finish]),
        ([low, priority(0, AtOnce), low], &[90], [Stay, Stop, Stay]),
    ];
    for (holders, waiting, expected) in cases {
        let (mut line, recalls) = taken(holders);
        let now = monotonic();
        let grants: Vec<_> =
            (10..).zip(*waiting).map(|(n, level)| line.wait(n, &recall(*level), now)).collect();
        // A second rebalance must not preempt further holders.
        for _ in 0..2 {
            assert!(!line.rebalance(UNITS, UNITS, now));
        }
        let stages: Vec<_> = recalls.iter().map(|recall| recall.stage()).collect();
        assert_eq!(stages, expected, "{holders:?} {waiting:?}");
        drop(grants);
    }
}

#[test]
fn a_free_slot_goes_to_the_highest_priority_then_to_the_oldest_waiter() {
    let (mut line, _) = taken(&[Priority::default(); 3]);
    let now = monotonic();
    let mut grants: Vec<_> =
        (10..).zip([20, 60, 60, 99]).map(|(n, level)| line.wait(n, &recall(level), now)).collect();
    // A cancelled waiter gets no slot.
    drop(grants.pop());
    let mut order = Vec::new();
    for left in 1..=3 {
        line.leave(left, Priority::default());
        assert!(line.rebalance(UNITS, UNITS, now));
        let is_granted = |grant: &mut oneshot::Receiver<()>| grant.try_recv().is_ok();
        order.extend(grants.iter_mut().position(is_granted));
    }
    assert_eq!(order, [1, 2, 0]);
    assert_eq!((line.taken(), line.waiting()), (3, 0));
}

#[test]
fn more_holders_are_preempted_the_longer_a_waiter_waits() {
    let (mut line, recalls) = taken(&[priority(10, Interruption::AfterMessage); 3]);
    let now = monotonic();
    let _turn = line.wait(10, &recall(90), now);
    for (after_s, asked) in [(0, 1), (1, 2), (60, 3)] {
        line.rebalance(UNITS, UNITS, now + Duration::from_secs(after_s));
        let count = recalls.iter().filter(|recall| recall.stage() == PreemptStage::Finish).count();
        assert_eq!(count, asked, "after {after_s} s");
    }
}

#[test]
fn a_long_wait_evicts_further_idle_holders_before_it_preempts_a_busy_one() {
    let low = priority(10, Interruption::AfterMessage);
    let (mut line, recalls) = taken(&[low; 3]);
    let now = monotonic();
    line.set_idle(1, low, true);
    line.set_idle(2, low, true);
    let _turn = line.wait(10, &recall(90), now);
    for (after_s, asked) in [(0, [true, false, false]), (1, [true, true, false]), (2, [true; 3])] {
        line.rebalance(UNITS, UNITS, now + Duration::from_secs(after_s));
        let stages = recalls.iter().map(|recall| recall.stage() == PreemptStage::Finish);
        assert_eq!(stages.collect::<Vec<_>>(), asked, "after {after_s} s");
    }
}

#[test]
fn connections_closed_by_a_smaller_limit_do_not_count_as_preempted_for_a_waiter() {
    let (mut line, recalls) = taken(&[priority(10, Interruption::AfterMessage); 3]);
    let now = monotonic();
    let _turn = line.wait(10, &recall(90), now);
    line.rebalance(2, UNITS, now);
    let stages: Vec<_> = recalls.iter().map(|recall| recall.stage()).collect();
    assert_eq!(stages, [PreemptStage::Stay, PreemptStage::Finish, PreemptStage::Finish]);
    line.rebalance(2, 1, now);
    assert_eq!(recalls[2].stage(), PreemptStage::Stop);
}
