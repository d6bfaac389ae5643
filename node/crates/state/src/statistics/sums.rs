//! Adds events, or other sums, to one stored sum of the reports before format 5: its counts, times
//! to delivery and causes of failures.

use convoy_schema::lookups::{CauseCount, Figures, Outcome, StoredFigures};

use super::facts::Facts;

/// The most names of one grouping that have their own rows for a tenant and a day. Senders choose
/// the names of jobs and providers.
pub(super) const MAX_NAMES: u32 = 500;
pub(super) const MAX_NAME_BYTES: usize = 255;
/// The upper bounds of the buckets for the time to delivery, in seconds. They are part of format 3.
pub(crate) const DELAY_BOUNDS_S: [u64; 16] =
    [1, 2, 5, 10, 30, 60, 120, 300, 600, 1800, 3600, 7200, 14_400, 28_800, 86_400, 172_800];
/// The most causes that a stored row counts separately. Remote servers choose the status codes.
pub(super) const STORED_CAUSES: usize = 32;
/// The most bytes in the category and the status of such a cause.
const MAX_CAUSE_BYTES: usize = 80;

/// An outcome with its bounce category and status code.
type Cause<'a> = (Outcome, &'a str, &'a str);

pub(super) fn add_event(sum: &mut StoredFigures, facts: &Facts<'_>) {
    let figures = sum.figures.get_or_insert_default();
    match facts.outcome {
        Outcome::Delivered => {
            figures.delivered += 1;
            let bucket = DELAY_BOUNDS_S.partition_point(|bound| bound * 1000 < facts.delay_ms);
            figures.delays.resize(figures.delays.len().max(bucket + 1), 0);
            figures.delays[bucket] += 1;
        }
        Outcome::Deferred => figures.deferred += 1,
        Outcome::Bounced => figures.bounced += 1,
        Outcome::RemoteBounce => figures.remote_bounces += 1,
        Outcome::Complaint => figures.complaints += 1,
        Outcome::Unspecified => {}
    }
    if matches!(facts.outcome, Outcome::Deferred | Outcome::Bounced | Outcome::RemoteBounce) {
        let cause = (facts.outcome, facts.category, facts.status);
        add_cause(&mut sum.causes, cause, 1, STORED_CAUSES);
    }
}

pub(super) fn add_row(sum: &mut StoredFigures, more: &StoredFigures, max_causes: usize) {
    if let Some(figures) = &more.figures {
        add_figures(sum.figures.get_or_insert_default(), figures);
    }
    for one in &more.causes {
        add_cause(&mut sum.causes, cause_of(one), one.count, max_causes);
    }
}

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

fn cause_of(count: &CauseCount) -> Cause<'_> {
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
