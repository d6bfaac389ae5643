//! Due-time index: records when each non-empty queue next has work, with one entry per queue
//! regardless of its length.
//!
//! The index is kept outside the scheduler actor so that it survives a restart of the actor.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use convoy_base::clock::{Instant, Timestamp};
use convoy_base::id::{GroupId, QueueName};

/// The scheduling state of a queue that has no running destination.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct QueueSchedule {
    /// The earliest due time in each partition.
    pub(crate) due: BTreeMap<GroupId, Timestamp>,
    /// No delivery is attempted before this time.
    pub(crate) not_before: Timestamp,
    /// Consecutive failures to reach the queue's hosts.
    pub(crate) failures: u32,
    /// Whether some recipients were skipped because their job or tenant is paused.
    pub(crate) has_paused: bool,
    /// The queue is not scanned for expired messages before this time.
    pub(crate) sweep_hold: Option<Instant>,
}

impl QueueSchedule {
    fn add_work(&mut self, group: GroupId, due: Timestamp) {
        let known = self.due.entry(group).or_insert(due);
        *known = due.min(*known);
    }

    /// When the scheduler should next start the queue.
    fn next_start(&self) -> Option<Timestamp> {
        self.due.values().min().map(|due| self.not_before.max(*due))
    }
}

/// All queues that have work, ordered by due time.
#[derive(Debug, Default)]
pub(crate) struct DueQueues {
    queues: HashMap<QueueName, QueueSchedule>,
    times: BTreeSet<(Timestamp, QueueName)>,
    /// Queues that are checked out, meaning that their work has been handed to a running
    /// destination. New work may still be added for them.
    taken: HashSet<QueueName>,
}

impl DueQueues {
    /// Records that `queue` has work in `group` that is due at `due`.
    pub(crate) fn add_work(&mut self, queue: &QueueName, group: GroupId, due: Timestamp) {
        self.change(queue, |rest| rest.add_work(group, due));
    }

    /// Checks a queue back in when its destination stops; `rest` is the remaining work. A queue
    /// with no work is removed.
    pub(crate) fn check_in(&mut self, queue: &QueueName, rest: QueueSchedule) {
        self.taken.remove(queue);
        self.change(queue, |known| {
            let noted = std::mem::replace(known, rest);
            noted.due.into_iter().for_each(|(group, due)| known.add_work(group, due));
        });
        let empty = |rest: &QueueSchedule| rest.due.is_empty() && !rest.has_paused;
        if self.queues.get(queue).is_some_and(empty) {
            self.queues.remove(queue);
        }
    }

    /// The queues that are currently checked out.
    pub(crate) fn taken(&self) -> Vec<QueueName> {
        self.taken.iter().cloned().collect()
    }

    /// Makes the queue due immediately in all of `groups`, cancelling any retry delay.
    pub(crate) fn retry_now(&mut self, queue: &QueueName, groups: &[GroupId]) {
        if self.queues.contains_key(queue) {
            self.change(queue, |rest| {
                // Reading from the beginning finds paused mail again, if there still is any.
                (rest.not_before, rest.has_paused) = (Timestamp(0), false);
                for group in groups {
                    rest.due.insert(*group, Timestamp(0));
                }
            });
        }
    }

    /// The queues with work for which the predicate returns true.
    pub(crate) fn find(&self, matches: impl Fn(&QueueName) -> bool) -> Vec<QueueName> {
        self.queues.keys().filter(|queue| matches(queue)).cloned().collect()
    }

    /// The queues that contain recipients of paused jobs.
    pub(crate) fn with_paused_jobs(&self) -> Vec<QueueName> {
        let aside = self.queues.iter().filter(|(_, rest)| rest.has_paused);
        aside.map(|(queue, _)| queue.clone()).collect()
    }

    /// Checks out up to `limit` queues that are due, with their recorded work. The caller is
    /// responsible for each queue until it checks it back in.
    pub(crate) fn take_due(
        &mut self,
        now: Timestamp,
        limit: usize,
    ) -> Vec<(QueueName, QueueSchedule)> {
        let mut due = Vec::new();
        while due.len() < limit {
            let Some((at, _)) = self.times.first() else { break };
            if *at > now {
                break;
            }
            let Some((_, queue)) = self.times.pop_first() else { break };
            if let Some(rest) = self.queues.get_mut(&queue) {
                let taken = rest.clone();
                rest.due.clear();
                self.taken.insert(queue.clone());
                due.push((queue, taken));
            }
        }
        due
    }

    /// Checks out a queue that has no recorded work. Returns false if the queue is in the index.
    pub(crate) fn take_new(&mut self, queue: &QueueName) -> bool {
        let is_new = !self.queues.contains_key(queue);
        if is_new {
            self.queues.insert(queue.clone(), QueueSchedule::default());
            self.taken.insert(queue.clone());
        }
        is_new
    }

    /// When the next queue becomes due.
    pub(crate) fn next(&self) -> Option<Timestamp> {
        self.times.first().map(|(at, _)| *at)
    }

    /// The earliest due time of a queue's work that has not been handed to a destination.
    pub(crate) fn due(&self, queue: &QueueName) -> Option<Timestamp> {
        self.queues.get(queue)?.due.values().min().copied()
    }

    /// Whether a queue has nothing due, now or later. Any recipients in it are then waiting for an
    /// operator.
    pub(crate) fn is_on_hold(&self, queue: &QueueName) -> bool {
        let has_nothing_due = self.queues.get(queue).is_none_or(|rest| rest.due.is_empty());
        has_nothing_due && !self.taken.contains(queue)
    }

    /// The number of queues in the index.
    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.queues.len()
    }

    fn change(&mut self, queue: &QueueName, change: impl FnOnce(&mut QueueSchedule)) {
        let rest = self.queues.entry(queue.clone()).or_default();
        if let Some(at) = rest.next_start() {
            self.times.remove(&(at, queue.clone()));
        }
        change(rest);
        if let Some(at) = rest.next_start() {
            self.times.insert((at, queue.clone()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: GroupId = GroupId(2);

    fn queue(name: &str) -> QueueName {
        name.parse().unwrap()
    }

    fn names(due: &[(QueueName, QueueSchedule)]) -> Vec<String> {
        due.iter().map(|(queue, _)| queue.domain.clone()).collect()
    }

    #[test]
    fn due_queues_are_returned_once_in_order_of_due_time() {
        let mut due_queues = DueQueues::default();
        due_queues.add_work(&queue("b"), GROUP, Timestamp(20));
        due_queues.add_work(&queue("a"), GROUP, Timestamp(30));
        due_queues.add_work(&queue("a"), GroupId(3), Timestamp(10));
        due_queues.add_work(&queue("c"), GROUP, Timestamp(99));
        assert_eq!(due_queues.next(), Some(Timestamp(10)));
        assert_eq!(due_queues.due(&queue("a")), Some(Timestamp(10)));
        assert_eq!(names(&due_queues.take_due(Timestamp(50), 10)), ["a", "b"]);
        assert_eq!(due_queues.due(&queue("a")), None, "the queue is checked out");
        assert!(due_queues.take_due(Timestamp(50), 10).is_empty());
        assert_eq!(due_queues.taken().len(), 2);
        due_queues.add_work(&queue("a"), GROUP, Timestamp(40));
        assert_eq!(due_queues.taken().len(), 2, "adding work leaves the queue checked out");
        let again = due_queues.take_due(Timestamp(50), 10);
        assert_eq!(
            again[0].1.due,
            BTreeMap::from([(GROUP, Timestamp(40))]),
            "only the new work is returned"
        );
    }

    #[test]
    fn new_work_does_not_shorten_the_retry_delay_of_an_unreachable_queue() {
        let mut due_queues = DueQueues::default();
        let due = BTreeMap::from([(GROUP, Timestamp(5))]);
        let not_before = Timestamp(100);
        due_queues.check_in(
            &queue("a"),
            QueueSchedule { due, not_before, failures: 2, ..QueueSchedule::default() },
        );
        due_queues.add_work(&queue("a"), GROUP, Timestamp(7));
        assert!(due_queues.take_due(Timestamp(99), 10).is_empty());
        let taken = due_queues.take_due(Timestamp(100), 10);
        assert_eq!(taken[0].1.failures, 2);
        assert_eq!(taken[0].1.due, BTreeMap::from([(GROUP, Timestamp(5))]));
        due_queues.check_in(&queue("a"), taken[0].1.clone());
        due_queues.retry_now(&queue("a"), &[GROUP]);
        assert_eq!(names(&due_queues.take_due(Timestamp(0), 10)), ["a"]);
    }

    #[test]
    fn an_empty_queue_is_removed_but_one_with_a_paused_job_is_kept() {
        let mut due_queues = DueQueues::default();
        due_queues.add_work(&queue("a"), GROUP, Timestamp(5));
        due_queues.take_due(Timestamp(5), 10);
        due_queues.add_work(&queue("a"), GROUP, Timestamp(7));
        due_queues.check_in(&queue("a"), QueueSchedule::default());
        assert_eq!(
            due_queues.next(),
            Some(Timestamp(7)),
            "work added while the queue was checked out is kept"
        );
        due_queues.take_due(Timestamp(7), 10);
        due_queues.check_in(&queue("a"), QueueSchedule::default());
        assert_eq!((due_queues.len(), due_queues.next()), (0, None));
        assert!(due_queues.is_on_hold(&queue("b")), "an unknown queue has nothing due");
        due_queues.add_work(&queue("b"), GROUP, Timestamp(3));
        assert!(!due_queues.is_on_hold(&queue("b")), "the queue has work due");
        due_queues.take_due(Timestamp(5), 10);
        assert!(!due_queues.is_on_hold(&queue("b")), "the queue is checked out");
        due_queues
            .check_in(&queue("b"), QueueSchedule { has_paused: true, ..QueueSchedule::default() });
        assert!(due_queues.is_on_hold(&queue("b")));
        assert_eq!(due_queues.with_paused_jobs(), [queue("b")]);
        due_queues.retry_now(&queue("b"), &[GROUP]);
        assert_eq!(names(&due_queues.take_due(Timestamp(5), 10)), ["b"]);
    }
}
