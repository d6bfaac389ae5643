//! When each queue is tried next, and what it has learned from its earlier attempts.
//!
//! These tables are kept outside the actors, because a queue's actor stops while the queue waits,
//! and the scheduler can be restarted.

pub(crate) mod due_queues;
pub(crate) mod failed_nodes;
pub(crate) mod greylists;
pub(crate) mod memory;
pub(crate) mod next_connection;
pub(crate) mod setbacks;
pub(crate) mod stalls;
pub(crate) mod tls_search;

use std::collections::HashMap;

use convoy_base::clock::{Timestamp, monotonic};
use convoy_base::id::{GroupId, QueueName};
use convoy_base::serial::Mutex;
use convoy_state::model::Wake;

use self::due_queues::DueQueues;
use self::failed_nodes::FailedNodes;
use self::greylists::Greylists;
use self::memory::{FollowUp, QueueMemory};
use self::setbacks::Setbacks;
use crate::bounded_map::BoundedMap;

/// The most queues that have a row. A full table keeps half of them.
const ROWS_MAX: usize = 20_000;

/// When each queue is due, and what the deferred queues are waiting for.
#[derive(Default)]
pub(crate) struct ScheduleTables {
    /// Never forgets a queue that has mail.
    pub(crate) due_queues: Mutex<DueQueues>,
    rows: Mutex<BoundedMap<QueueName, Box<QueueMemory>, ROWS_MAX>>,
    pub(crate) setbacks: Setbacks,
    pub(crate) greylists: Greylists,
    pub(crate) failed_nodes: FailedNodes,
    /// The earliest due time of the work that diverted queues have received since the last round.
    pub(crate) diverted_work: Mutex<HashMap<(QueueName, GroupId), Timestamp>>,
}

impl ScheduleTables {
    /// Reads or changes the row of a queue. All rows share a lock, so `access` must be brief and
    /// must not ask for another row.
    pub(crate) fn memory<T>(
        &self,
        queue: &QueueName,
        access: impl FnOnce(&mut QueueMemory) -> T,
    ) -> T {
        let mut rows = self.rows.lock();
        if let Some(row) = rows.get_mut(queue) {
            return access(row);
        }
        let now = monotonic();
        rows.make_room(queue, |row| row.importance(now));
        access(rows.get_or_insert_with(queue.clone(), Box::default))
    }

    /// Tells the rows about new work, and returns what their queues must do about it.
    pub(crate) fn woken(&self, wakes: &[Wake], now: Timestamp) -> Vec<(QueueName, FollowUp)> {
        let (mut rows, mut all) = (self.rows.lock(), Vec::new());
        for wake in wakes {
            let Some(row) = rows.get_mut(&wake.queue) else { continue };
            all.extend(row.woken(wake, now).map(|task| (wake.queue.clone(), task)));
        }
        all
    }

    /// The queues for whose row `select` returns true. This visits all rows, and so is only for
    /// rare events, such as the move of an address.
    pub(crate) fn select(&self, select: impl Fn(&mut QueueMemory) -> bool) -> Vec<QueueName> {
        let mut rows = self.rows.lock();
        rows.iter_mut().filter_map(|(queue, row)| select(row).then(|| queue.clone())).collect()
    }

    /// Makes the next scans of queues without a source address start from the beginning, since
    /// changed pools or pauses may offer a new route for messages already scanned.
    pub(crate) fn reset_scans(&self) {
        let mut rows = self.rows.lock();
        let scans = rows.iter_mut().filter_map(|(_, row)| row.no_source.as_mut());
        scans.for_each(|scan| scan.scanned_until.clear());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queue(number: usize) -> QueueName {
        format!("q{number}").parse().unwrap()
    }

    #[test]
    fn queues_that_never_recover_make_room_for_new_ones() {
        let tables = ScheduleTables::default();
        let fail = |n, at| tables.memory(&queue(n), |it| it.notified_at.replace(Timestamp(at)));
        (1..=2 * ROWS_MAX).for_each(|n| assert_eq!(fail(n, 1), None));
        assert_eq!(fail(0, 50_000), None);
        assert_eq!(fail(0, 60_000), Some(Timestamp(50_000)));
        assert!(tables.select(|_| true).len() <= ROWS_MAX);
    }

    #[test]
    fn queues_that_never_recover_do_not_evict_a_busy_one() {
        let (tables, host) = (ScheduleTables::default(), "192.0.2.1:25".parse().unwrap());
        let node = convoy_base::id::NodeId(1);
        let _open = tables.memory(&queue(0), |it| it.mark_open(node, host));
        for n in 1..=2 * ROWS_MAX {
            tables.memory(&queue(n), |it| it.notified_at = Some(Timestamp(1)));
            assert!(tables.memory(&queue(0), |it| it.open_mark(node, host)).is_some());
        }
    }

    #[test]
    fn healthy_queues_do_not_evict_one_that_waits_for_an_address() {
        let tables = ScheduleTables::default();
        tables.memory(&queue(0), |it| it.awaited_address = Some(String::new()));
        for n in 1..=3 * ROWS_MAX {
            tables.memory(&queue(n), |it| it.reconnects(monotonic()));
        }
        assert_eq!(tables.select(QueueMemory::end_wait_for_address), [queue(0)]);
        assert_eq!(tables.select(QueueMemory::end_wait_for_address), []);
    }
}
