//! An in-memory index of per-queue and per-job statistics, which also wakes delivery when there is
//! new work.
//!
//! Everything here is derived from the rows. It is rebuilt at startup and after a snapshot by
//! counting all open recipients once (see `count`), and updated from the effects of each entry.
//! Memory grows with the number of queues and jobs, not with the number of messages.

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, QueueName};
use convoy_base::serial::Mutex;
use tokio::sync::Notify;

use crate::command::ENTRY_COMMANDS;
use crate::machine::MachineError;
use crate::model::{Arrivals, Due, QueueStats, Wake};
use crate::partition::tenants::TenantIndex;
use crate::sample::QueueTotals;

/// The maximum number of new recipients listed in one wake-up, equal to the number of commands in a
/// full entry. If there are more, delivery reads them from the store.
const ARRIVALS_MAX: usize = ENTRY_COMMANDS;

/// A job with its owner. Senders choose the ids, so two tenants can use the same one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TenantJob {
    /// Empty for mail without a tenant.
    pub tenant: String,
    /// The job id.
    pub id: String,
}

impl TenantJob {
    /// The job of a recipient; `None` if the id is empty.
    pub fn of(tenant: impl Into<String>, id: impl AsRef<str> + Into<String>) -> Option<Self> {
        (!id.as_ref().is_empty()).then(|| Self { tenant: tenant.into(), id: id.into() })
    }
}

/// An effect of an applied entry on the index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// A recipient was added to a queue; `due` is `None` if it is held.
    Opened { queue: QueueName, job: Option<TenantJob>, bytes: u64, due: Option<Due> },
    /// A recipient was finished.
    Closed { queue: QueueName, job: Option<TenantJob>, bytes: u64 },
    /// An open recipient was put on hold, or is no longer on hold in this queue.
    Held { queue: QueueName, is_held: bool },
    /// A recipient was rescheduled.
    Due { queue: QueueName, due: Timestamp },
    /// The priority of a recipient in this queue was changed.
    Priority(QueueName),
    /// The outbox has a new row.
    Outbox,
}

/// The statistics of one group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct GroupStats {
    pub queues: HashMap<QueueName, QueueStats>,
    pub jobs: HashMap<TenantJob, QueueStats>,
    /// The number of held recipients of each queue that has any.
    pub held: HashMap<QueueName, u64>,
}

/// A pending wake-up for a queue.
struct PendingWake {
    due: Timestamp,
    is_new: bool,
    arrivals: Option<Arrivals>,
}

impl PendingWake {
    /// Creates an empty wake-up for this term.
    const fn new(term: u64) -> Self {
        let arrivals = Some(Arrivals { term, rows: Vec::new() });
        Self { due: Timestamp(u64::MAX), is_new: false, arrivals }
    }

    /// Adds work that is due at `due`; `arrival` is the recipient if it is new.
    fn add(&mut self, due: Timestamp, arrival: Option<Due>) {
        self.due = due.min(self.due);
        self.is_new |= arrival.is_some();
        let known = self.arrivals.take().filter(|known| known.rows.len() < ARRIVALS_MAX);
        self.arrivals = known.zip(arrival).map(|(mut known, arrival)| {
            known.rows.push(arrival);
            known
        });
    }
}

#[derive(Default)]
struct Inner {
    groups: BTreeMap<GroupId, GroupStats>,
    /// Groups whose statistics are incomplete, with their numbers of open recipients according to
    /// the replicated counters.
    counting: BTreeMap<GroupId, u64>,
    led: BTreeMap<GroupId, u64>,
    /// Groups that this node leads but is about to transfer. No new work is taken from them.
    retired: BTreeMap<GroupId, u64>,
    wakes: HashMap<(GroupId, QueueName), PendingWake>,
}

/// The statistics and leadership state of all groups on this node.
#[derive(Default)]
pub struct Index {
    inner: Mutex<Inner>,
    woken: Notify,
    outbox: Notify,
    /// Notified when a count ends, or when its group stops being led.
    count_ended: Notify,
    /// The number of recipients marked since startup as having an attempt with an unknown result.
    pub unknown: AtomicU64,
    /// The counters per tenant.
    pub tenants: Arc<TenantIndex>,
    /// The numbers of changes to priorities, by the hash of their queue's name.
    priority_changes: [AtomicU64; 32],
}

impl Index {
    /// Discards a group's statistics, because its `recipients` rows are about to be counted.
    pub(crate) fn begin_count(&self, group: GroupId, recipients: u64) {
        let mut inner = self.inner.lock();
        inner.groups.remove(&group);
        inner.counting.insert(group, recipients);
    }

    /// Updates the number of open recipients of a group that is being counted.
    pub(crate) fn set_recipients(&self, group: GroupId, recipients: u64) {
        self.inner.lock().counting.entry(group).and_modify(|known| *known = recipients);
    }

    /// Adds the statistics of a page of rows. Wakes the queues that are due earlier than was known,
    /// so that their mail does not wait for the end of the count.
    pub(crate) fn add_page(&self, group: GroupId, page: GroupStats) {
        let mut inner = self.inner.lock();
        let Inner { groups, led, wakes, .. } = &mut *inner;
        let figures = groups.entry(group).or_default();
        for (queue, part) in page.queues {
            let known = figures.queues.get(&queue).and_then(|known| known.next_due);
            if let Some(due) = part.next_due.filter(|due| known.is_none_or(|known| *due < known))
                && let Some(term) = led.get(&group)
            {
                let reason = wakes.entry((group, queue.clone()));
                reason.or_insert_with(|| PendingWake::new(*term)).add(due, None);
                self.woken.notify_one();
            }
            add(figures.queues.entry(queue).or_default(), part);
        }
        for (job, part) in page.jobs {
            add(figures.jobs.entry(job).or_default(), part);
        }
        for (queue, held) in page.held {
            *figures.held.entry(queue).or_default() += held;
        }
    }

    /// Records that all rows of a group are counted.
    pub(crate) fn end_count(&self, group: GroupId) {
        let mut inner = self.inner.lock();
        inner.counting.remove(&group);
        if inner.led.contains_key(&group) {
            inner.wake_all(group);
            self.woken.notify_one();
        }
        self.count_ended.notify_waiters();
    }

    /// Waits until no group that this node leads is being counted.
    pub async fn counted(&self) {
        loop {
            // Create the future before checking, so that no notification after the check is missed.
            let ended = self.count_ended.notified();
            if self.inner.lock().is_counted() {
                return;
            }
            ended.await;
        }
    }

    /// Applies the effects of entries to the statistics and wakes the waiting tasks.
    pub(crate) fn record(
        &self,
        group: GroupId,
        effects: impl Iterator<Item = Effect>,
    ) -> Result<(), MachineError> {
        let (mut woken, mut outbox) = (false, false);
        {
            let mut inner = self.inner.lock();
            let led = inner.led.get(&group).copied();
            let Inner { groups, wakes, .. } = &mut *inner;
            let figures = groups.entry(group).or_default();
            for effect in effects {
                outbox |= effect == Effect::Outbox;
                if let Effect::Priority(queue) = &effect {
                    self.priority_counter(queue).fetch_add(1, Ordering::Release);
                }
                let arrival = match &effect {
                    Effect::Opened { due, .. } => due.clone(),
                    Effect::Closed { .. }
                    | Effect::Held { .. }
                    | Effect::Due { .. }
                    | Effect::Priority(_)
                    | Effect::Outbox => None,
                };
                if let Some((queue, due)) = figures.add(effect)?
                    && let Some(term) = led
                {
                    woken = true;
                    let reason = wakes.entry((group, queue));
                    reason.or_insert_with(|| PendingWake::new(term)).add(due, arrival);
                }
            }
        }
        if woken {
            self.woken.notify_one();
        }
        if outbox {
            self.outbox.notify_one();
        }
        Ok(())
    }

    /// A number that changes whenever the priority of a recipient in `queue` does.
    pub fn priority_changes(&self, queue: &QueueName) -> u64 {
        self.priority_counter(queue).load(Ordering::Acquire)
    }

    fn priority_counter(&self, queue: &QueueName) -> &AtomicU64 {
        let [hash, ..] = BuildHasherDefault::<DefaultHasher>::new().hash_one(queue).to_le_bytes();
        &self.priority_changes[usize::from(hash) % self.priority_changes.len()]
    }

    /// Groups that this node leads, with their terms.
    pub fn led(&self) -> Vec<(GroupId, u64)> {
        self.inner.lock().led.iter().map(|(group, term)| (*group, *term)).collect()
    }

    /// The term in which this node leads `group`, if it does.
    pub fn term(&self, group: GroupId) -> Option<u64> {
        let inner = self.inner.lock();
        inner.led.get(&group).or_else(|| inner.retired.get(&group)).copied()
    }

    /// Whether leadership of the group is being transferred.
    pub fn is_retired(&self, group: GroupId) -> bool {
        self.inner.lock().retired.contains_key(&group)
    }

    /// Records that this node leads `group` in `term` and has applied all earlier committed
    /// entries.
    pub fn gained(&self, group: GroupId, term: u64) {
        self.lead(&mut self.inner.lock(), group, term);
    }

    /// Records that this node no longer leads `group`.
    pub fn lost(&self, group: GroupId) {
        let mut inner = self.inner.lock();
        inner.led.remove(&group);
        inner.retired.remove(&group);
        inner.wakes.retain(|(of, _), _| *of != group);
        self.count_ended.notify_waiters();
    }

    /// Stops taking new work from a group. Returns false if this node does not lead it, or has not
    /// started serving it yet.
    pub fn retire(&self, group: GroupId) -> bool {
        let mut inner = self.inner.lock();
        if let Some(term) = inner.led.remove(&group) {
            inner.retired.insert(group, term);
            inner.wakes.retain(|(of, _), _| *of != group);
            self.count_ended.notify_waiters();
        }
        inner.retired.contains_key(&group)
    }

    /// Resumes taking work from a group whose leadership transfer did not happen.
    pub fn resume(&self, group: GroupId) {
        // Check and update under one lock. Otherwise leadership could be lost between the two
        // steps, and the group would be recorded as led again.
        let mut inner = self.inner.lock();
        if let Some(term) = inner.retired.get(&group).copied() {
            self.lead(&mut inner, group, term);
        }
    }

    fn lead(&self, inner: &mut Inner, group: GroupId, term: u64) {
        inner.retired.remove(&group);
        inner.led.insert(group, term);
        inner.wake_all(group);
        self.woken.notify_one();
        self.outbox.notify_one();
    }

    /// Waits until some queues have new work, then removes and returns their wake-ups.
    pub async fn wakes(&self) -> Vec<Wake> {
        loop {
            let wakes = std::mem::take(&mut self.inner.lock().wakes);
            if !wakes.is_empty() {
                let wake = |((group, queue), reason)| {
                    let PendingWake { due, is_new, arrivals } = reason;
                    Wake { group, queue, due, is_new, arrivals }
                };
                return wakes.into_iter().map(wake).collect();
            }
            self.woken.notified().await;
        }
    }

    /// Waits until some outbox has new rows.
    pub async fn outbox_changed(&self) {
        self.outbox.notified().await;
    }

    /// Open recipients in all replicas of this node. The number is exact even during a count.
    pub fn recipients(&self) -> u64 {
        let inner = self.inner.lock();
        let complete = inner.groups.keys().filter_map(|group| inner.complete(*group));
        let queues = complete.flat_map(|figures| figures.queues.values());
        queues.map(|figures| figures.recipients).chain(inner.counting.values().copied()).sum()
    }

    /// The sum of the queues in this node's replica of a group; `None` during a count.
    pub fn queued(&self, group: GroupId) -> Option<QueueStats> {
        let (inner, mut sum) = (self.inner.lock(), QueueStats::default());
        let queues = inner.groups.get(&group).into_iter().flat_map(|stats| stats.queues.values());
        queues.for_each(|part| add(&mut sum, *part));
        (!inner.counting.contains_key(&group)).then_some(sum)
    }

    /// Statistics per queue, summed over the groups that this node leads and sorted by name. A
    /// group that is being counted is left out, so call [`Self::counted`] first.
    pub fn queues(&self) -> Vec<(QueueName, QueueStats)> {
        self.sum(|figures| &figures.queues)
    }

    /// The totals of a queue in each group that has some of it, otherwise like [`Self::queues`].
    pub fn totals(&self, queue: &QueueName) -> Vec<(GroupId, QueueTotals)> {
        let inner = self.inner.lock();
        let totals = |group: &GroupId| {
            let figures = inner.complete(*group)?;
            let QueueStats { recipients, bytes, .. } = *figures.queues.get(queue)?;
            let held = figures.held.get(queue).copied().unwrap_or(0);
            Some((*group, QueueTotals { recipients, bytes, held }))
        };
        inner.led.keys().filter_map(totals).collect()
    }

    /// The held recipients of all queues, otherwise like [`Self::queues`].
    pub fn held(&self) -> u64 {
        let inner = self.inner.lock();
        let led = inner.led.keys().filter_map(|group| inner.complete(*group));
        led.flat_map(|figures| figures.held.values()).sum()
    }

    /// Statistics per tenant and job, otherwise like [`Self::queues`].
    pub fn tenant_jobs(&self) -> Vec<(TenantJob, QueueStats)> {
        self.sum(|figures| &figures.jobs)
    }

    /// The statistics of one job, over the partitions that this node leads.
    pub fn tenant_job(&self, job: &TenantJob) -> QueueStats {
        let mut sum = QueueStats::default();
        for (group, _) in self.led() {
            let part = self.inner.lock().complete(group).and_then(|it| it.jobs.get(job).copied());
            add(&mut sum, part.unwrap_or_default());
        }
        sum
    }

    /// Statistics per job id, summed over the tenants.
    pub fn jobs(&self) -> Vec<(String, QueueStats)> {
        let mut sums: BTreeMap<String, QueueStats> = BTreeMap::new();
        for (job, part) in self.tenant_jobs() {
            add(sums.entry(job.id).or_default(), part);
        }
        sums.into_iter().collect()
    }

    fn sum<K: Ord + Clone>(
        &self,
        of: impl Fn(&GroupStats) -> &HashMap<K, QueueStats>,
    ) -> Vec<(K, QueueStats)> {
        let copy = |figures: &GroupStats| {
            let parts = of(figures).iter();
            parts.map(|(key, part)| (key.clone(), *part)).collect::<Vec<_>>()
        };
        let mut sums: BTreeMap<K, QueueStats> = BTreeMap::new();
        for (group, _) in self.led() {
            // The lock blocks the recording of applied entries, so hold it for one group at a time.
            let parts = self.inner.lock().complete(group).map(copy).unwrap_or_default();
            for (key, part) in parts {
                add(sums.entry(key).or_default(), part);
            }
        }
        sums.into_iter().collect()
    }

    /// Sets a queue's next due time to the one found by reading its rows. This correction is needed
    /// because applying entries only ever moves the time earlier, never later.
    pub fn saw_due(&self, group: GroupId, queue: &QueueName, due: Timestamp) {
        let mut inner = self.inner.lock();
        if let Some(figures) = inner.groups.get_mut(&group).and_then(|g| g.queues.get_mut(queue)) {
            figures.next_due = Some(due);
        }
    }

    #[cfg(test)]
    pub(crate) fn figures(&self, group: GroupId) -> GroupStats {
        self.inner.lock().groups.get(&group).cloned().unwrap_or_default()
    }
}

impl Inner {
    /// The statistics of a group, unless it is being counted.
    fn complete(&self, group: GroupId) -> Option<&GroupStats> {
        self.groups.get(&group).filter(|_| !self.counting.contains_key(&group))
    }

    fn is_counted(&self) -> bool {
        !self.counting.keys().any(|group| self.led.contains_key(group))
    }

    /// Wakes every non-empty queue of a group.
    fn wake_all(&mut self, group: GroupId) {
        let Some(figures) = self.groups.get(&group) else { return };
        for (queue, figures) in &figures.queues {
            let due = figures.next_due.unwrap_or_default();
            let reason = self.wakes.entry((group, queue.clone()));
            // No individual recipients are listed, so the term does not matter.
            reason.or_insert_with(|| PendingWake::new(0)).add(due, None);
        }
    }
}

fn add(sum: &mut QueueStats, part: QueueStats) {
    sum.recipients += part.recipients;
    sum.bytes += part.bytes;
    sum.next_due = earlier(sum.next_due, part.next_due);
}

fn earlier(a: Option<Timestamp>, b: Option<Timestamp>) -> Option<Timestamp> {
    match (a, b) {
        (Some(a), Some(b)) => Some(a.min(b)),
        (Some(one), None) | (None, Some(one)) => Some(one),
        (None, None) => None,
    }
}

impl GroupStats {
    /// Applies one effect; returns the queue and due time if it creates new work.
    fn add(&mut self, effect: Effect) -> Result<Option<(QueueName, Timestamp)>, MachineError> {
        match effect {
            Effect::Opened { queue, job, bytes, due } => {
                let due = due.map(|due| due.at);
                open(&mut self.queues, queue.clone(), bytes, due);
                if let Some(job) = job {
                    open(&mut self.jobs, job, bytes, due);
                }
                if due.is_none() {
                    self.count_held(queue.clone(), true);
                }
                Ok(due.map(|due| (queue, due)))
            }
            Effect::Closed { queue, job, bytes } => {
                close(&mut self.queues, queue, bytes)?;
                if let Some(job) = job {
                    close(&mut self.jobs, job, bytes)?;
                }
                Ok(None)
            }
            Effect::Held { queue, is_held } => {
                self.count_held(queue, is_held);
                Ok(None)
            }
            Effect::Due { queue, due } => {
                if let Some(figures) = self.queues.get_mut(&queue) {
                    figures.next_due = earlier(figures.next_due, Some(due));
                }
                Ok(Some((queue, due)))
            }
            Effect::Priority(_) | Effect::Outbox => Ok(None),
        }
    }

    fn count_held(&mut self, queue: QueueName, is_held: bool) {
        let before = self.held.remove(&queue).unwrap_or(0);
        let held = if is_held { before + 1 } else { before.saturating_sub(1) };
        self.held.extend((held > 0).then_some((queue, held)));
    }
}

pub(super) fn open<K: std::hash::Hash + Eq>(
    all: &mut HashMap<K, QueueStats>,
    key: K,
    bytes: u64,
    due: Option<Timestamp>,
) {
    let figures = all.entry(key).or_default();
    figures.recipients += 1;
    figures.bytes += bytes;
    figures.next_due = earlier(figures.next_due, due);
}

fn close<K: std::hash::Hash + Eq + std::fmt::Debug>(
    all: &mut HashMap<K, QueueStats>,
    key: K,
    bytes: u64,
) -> Result<(), MachineError> {
    let counted = |figures: &QueueStats| figures.recipients > 0 && figures.bytes >= bytes;
    let Some(figures) = all.get_mut(&key).filter(|figures| counted(figures)) else {
        return Err(MachineError::Inconsistent(format!(
            "the statistics of {key:?} would become negative"
        )));
    };
    figures.recipients -= 1;
    figures.bytes -= bytes;
    if figures.recipients == 0 {
        all.remove(&key);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_can_be_retired_only_while_it_is_led() {
        let (index, group) = (Index::default(), GroupId::partition(0));
        assert!(!index.retire(group));
        index.gained(group, 3);
        assert!(index.retire(group) && index.is_retired(group));
        index.resume(group);
        assert_eq!(index.led(), [(group, 3)]);
        index.lost(group);
        assert!(!index.retire(group));
    }
}
