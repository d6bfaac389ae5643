//! The table of queues that have no usable source address. `bulk::no_source_ip` scans them.

use std::collections::HashMap;

use convoy_base::clock::{Instant, Timestamp, monotonic};
use convoy_base::id::{GroupId, QueueName};
use convoy_base::serial::Mutex;
use convoy_message::Outcome;

use crate::bounded_map::BoundedMap;

/// Queues that are deferred because none of their source addresses is on a live node, or because
/// all of their proxies are down, and queues that wait for a floating address. An evicted queue
/// waits for its normal retry time.
#[derive(Debug, Default)]
pub(crate) struct NoSourceQueues {
    queues: Mutex<BoundedMap<QueueName, NoSourceState>>,
    /// The queues that wait for a floating address, with the reason. They are not scanned.
    waiting: Mutex<BoundedMap<QueueName, String>>,
    /// When a host of each queue was last unreachable from the node of its source address alone.
    cut_off: Mutex<BoundedMap<QueueName, Instant>>,
}

#[derive(Debug)]
struct NoSourceState {
    /// The reason for the deferral.
    outcome: Outcome,
    /// Whether the queue's hosts have only the address family that its virtual MTA lacks.
    lacks_family: bool,
    /// Whether a scan for new mail is already scheduled.
    scan_scheduled: bool,
    /// For each partition, the Raft term and the due time up to which messages have been given the
    /// deferral reason.
    scanned_until: HashMap<GroupId, (u64, Timestamp)>,
}

impl NoSourceQueues {
    pub(crate) fn put(&self, queue: &QueueName, outcome: &Outcome) {
        self.put_lacking(queue, outcome, false);
    }

    /// Like [`Self::put`]. A queue that `lacks_family` is scanned from its start again, because a
    /// member of the pool may have become able to take its mail.
    pub(crate) fn put_lacking(&self, queue: &QueueName, outcome: &Outcome, lacks_family: bool) {
        let (mut queues, scanned_until) = (self.queues.lock(), HashMap::new());
        let new = || NoSourceState {
            outcome: outcome.clone(),
            lacks_family,
            scan_scheduled: false,
            scanned_until,
        };
        let state = queues.get_or_insert_with(queue.clone(), new);
        state.outcome.clone_from(outcome);
        if std::mem::replace(&mut state.lacks_family, lacks_family) || lacks_family {
            state.scanned_until.clear();
        }
    }

    pub(crate) fn lacks_family(&self, queue: &QueueName) -> bool {
        self.queues.lock().get(queue).is_some_and(|state| state.lacks_family)
    }

    /// Lists a queue that waits for a floating address. Returns true if the reason is new.
    pub(crate) fn put_waiting(&self, queue: &QueueName, reason: &str) -> bool {
        self.waiting.lock().insert(queue.clone(), reason.to_owned()).as_deref() != Some(reason)
    }

    /// Records that another node reaches a host of the queue, and its own source address does not.
    pub(crate) fn put_cut_off(&self, queue: &QueueName) {
        self.cut_off.lock().insert(queue.clone(), monotonic());
    }

    /// Whether the queue has opened no connection since [`Self::put_cut_off`], at most an hour ago.
    pub(crate) fn is_cut_off(&self, queue: &QueueName) -> bool {
        self.cut_off.lock().get(queue).is_some_and(|at| at.elapsed().as_secs() < 3600)
    }

    /// Like [`Self::is_cut_off`], for the last five minutes. An older failure is forgotten, so that
    /// the queue gets the mail of other pool members again.
    pub(crate) fn has_just_failed(&self, queue: &QueueName) -> bool {
        let mut cut_off = self.cut_off.lock();
        let is_recent = cut_off.get(queue).is_some_and(|at| at.elapsed().as_secs() < 300);
        if !is_recent {
            cut_off.remove(queue);
        }
        is_recent
    }

    /// Removes a queue that can send again.
    pub(crate) fn remove(&self, queue: &QueueName) {
        self.cut_off.lock().remove(queue);
        self.waiting.lock().remove(queue);
        self.queues.lock().remove(queue);
    }

    /// Removes and returns all queues, so that they can be retried.
    pub(crate) fn take(&self) -> Vec<QueueName> {
        let waiting = std::mem::take(&mut *self.waiting.lock());
        let deferred = std::mem::take(&mut *self.queues.lock());
        waiting.keys().chain(deferred.keys()).cloned().collect()
    }

    /// Marks a scan for new mail as scheduled and returns the deferral reason. Returns `None` if
    /// the queue is not listed or a scan is already scheduled.
    pub(crate) fn schedule_scan(&self, queue: &QueueName) -> Option<Outcome> {
        let mut queues = self.queues.lock();
        let state = queues.get_mut(queue).filter(|state| !state.scan_scheduled)?;
        state.scan_scheduled = true;
        Some(state.outcome.clone())
    }

    /// Marks the scheduled scan as started, so that later mail schedules another. Returns false if
    /// the queue is no longer listed.
    pub(crate) fn begin_scan(&self, queue: &QueueName) -> bool {
        let mut queues = self.queues.lock();
        queues.get_mut(queue).is_some_and(|state| std::mem::take(&mut state.scan_scheduled))
    }

    /// The due time up to which the queue's messages in `group` have been given the deferral reason
    /// in this term.
    pub(crate) fn scanned_until(&self, queue: &QueueName, group: GroupId, term: u64) -> Timestamp {
        let queues = self.queues.lock();
        let scanned_until = queues.get(queue).and_then(|state| state.scanned_until.get(&group));
        scanned_until.filter(|(of, _)| *of == term).map_or(Timestamp(0), |(_, until)| *until)
    }

    pub(crate) fn set_scanned_until(
        &self,
        queue: &QueueName,
        group: GroupId,
        term: u64,
        until: Timestamp,
    ) {
        if let Some(state) = self.queues.lock().get_mut(queue) {
            state.scanned_until.insert(group, (term, until));
        }
    }

    /// Makes the next scans start from the beginning, since changed pools may offer a new route for
    /// messages already scanned.
    pub(crate) fn reset_scans(&self) {
        self.queues.lock().values_mut().for_each(|state| state.scanned_until.clear());
    }
}
