//! Sums the figures of a report: its counts, times to delivery and causes of failures.

use convoy_proto::lookups::{CauseCount, Figures, Outcome};

/// The upper bounds of the buckets for the time to delivery, in seconds. They are part of format 3.
pub(crate) const DELAY_BOUNDS_S: [u64; 16] =
    [1, 2, 5, 10, 30, 60, 120, 300, 600, 1800, 3600, 7200, 14_400, 28_800, 86_400, 172_800];
/// The most bytes in the category and the status of such a cause.
const MAX_CAUSE_BYTES: usize = 80;

/// An outcome with its bounce category and status code.
type Cause<'a> = (Outcome, &'a str, &'a str);

pub(crate) fn add_figures(sum: &mut Figures, more: &Figures) {
    sum.delivered += more.delivered;
    sum.deferred += more.deferred;
    sum.bounced += more.bounced;
    sum.remote_bounces += more.remote_bounces;
    sum.complaints += more.complaints;
    sum.postponed += more.postponed;
    sum.delays.resize(sum.delays.len().max(more.delays.len()), 0);
    sum.delays.iter_mut().zip(&more.delays).for_each(|(sum, more)| *sum += more);
}

pub(crate) fn cause_of(count: &CauseCount) -> Cause<'_> {
    (count.outcome(), &count.category, &count.status)
}

/// A cause for which there is no room is added to the rest of its outcome.
pub(crate) fn add_cause(
    causes: &mut Vec<CauseCount>,
    cause: Cause<'_>,
    count: u64,
    max_causes: usize,
) {
    let (outcome, category, status) = cause;
    let is_rest = category.is_empty() && status.is_empty();
    let has_room = causes.len() < max_causes && category.len() + status.len() <= MAX_CAUSE_BYTES;
    if let Some(known) = causes.iter_mut().find(|known| cause_of(known) == cause) {
        known.count += count;
    } else if has_room || is_rest {
        let (outcome, category, status) = (outcome.into(), category.into(), status.into());
        causes.push(CauseCount { outcome, category, status, description: String::new(), count });
    } else {
        add_cause(causes, (outcome, "", ""), count, max_causes);
    }
}
