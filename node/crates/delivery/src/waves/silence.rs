//! Finds a floating address from which no mail leaves. No other node can try from that address, and
//! its queues wait after their first failure, so no rate would ever show it.

use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::Timestamp;

use super::origins::{REPORT_DELAY, Sum, Trial};
use super::rates::RECENT;
use crate::bounded_map::BoundedMap;

/// How long the nodes have to report a success that shows the address to work.
const PATIENCE: Duration = Duration::from_secs(4);
/// How long a failure counts. It exceeds the default retry interval.
const FAILURE_AGE: Duration = Duration::from_secs(15 * 60);
/// The latest receivers include the large ones, which are the first to show a fault.
const RECEIVERS_MAX: usize = 16;

/// What has become of the mail of each group of floating addresses.
#[derive(Default)]
pub(super) struct Silence(BoundedMap<Arc<str>, Group>);

#[derive(Default)]
struct Group {
    /// The receivers that have accepted mail, the latest first, and when the first did so.
    receivers: Vec<Option<u64>>,
    accepted_at: Timestamp,
    /// Since then, the first failure at each receiver.
    failures: Vec<Sum>,
}

impl Silence {
    pub(super) fn note(&mut self, group: &Arc<str>, sum: &Sum) {
        let Group { receivers, accepted_at, failures } =
            self.0.get_or_insert_with(Arc::clone(group), Group::default);
        let Some(failure) = &sum.failure else {
            receivers.retain(|it| *it != sum.receiver);
            receivers.insert(0, sum.receiver);
            receivers.truncate(RECEIVERS_MAX);
            *accepted_at = sum.at;
            return failures.retain(|it| sum.at < it.at + REPORT_DELAY);
        };
        let node = |it: &Sum| it.exit.map(|it| it.0);
        failures.retain(|it| node(it) == node(sum) && sum.at < it.at + FAILURE_AGE);
        let is_known = receivers.contains(&sum.receiver) && sum.at < *accepted_at + RECENT;
        if failure.refusal.may_be_local
            && (is_known || failure.refusal.was_accepted)
            && failures.len() < RECEIVERS_MAX
            && failures.iter().all(|it| it.receiver != sum.receiver)
        {
            failures.push(sum.clone());
        }
    }

    /// A trial for each group that fails at two receivers, or at its only one.
    pub(super) fn suspects(&mut self, now: Timestamp) -> Vec<Trial> {
        let suspect = |(_, group): (_, &mut Group)| {
            group.failures.retain(|it| now < it.at + FAILURE_AGE);
            let is_only = |first: &&Sum| group.receivers.iter().all(|it| *it == first.receiver);
            let decisive = group.failures.first().filter(is_only).or(group.failures.get(1))?;
            let failed: Vec<_> = group.failures.iter().collect();
            (decisive.at + PATIENCE <= now).then(|| Trial::of_silence(&failed))?
        };
        self.0.iter_mut().filter_map(suspect).collect()
    }

    pub(super) fn forget(&mut self, trial: &Trial) {
        let is_own = |it: &Sum| it.failure.as_ref().is_some_and(|it| Arc::ptr_eq(it, &trial.like));
        let groups = self.0.iter_mut().map(|it| it.1);
        groups.filter(|it| it.failures.iter().any(is_own)).for_each(|it| it.failures.clear());
    }
}
