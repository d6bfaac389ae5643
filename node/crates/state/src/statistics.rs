//! The replies of the calls `Statistics` and `Report`, and the facts by which events are counted.

pub(crate) mod facts;
pub mod reports;
pub(crate) mod sums;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use convoy_base::clock::Timestamp;
use convoy_proto::labels;
use convoy_proto::lookups::{Counts, StatisticsReply, StatisticsRequest, StatisticsRow};

pub(crate) use self::facts::{DAY_MS, Facts, HOUR_MS, PSEUDO_QUEUES};

pub(crate) const DEFAULT_DAYS: u32 = 30;

pub(crate) fn day_of(time_ms: u64) -> u32 {
    u32::try_from(time_ms / DAY_MS).unwrap_or(u32::MAX)
}

pub(crate) fn add(sum: &mut Counts, more: Counts) {
    let [before, more] = [&*sum, &more].map(labels::numbers);
    *sum = labels::counts(std::array::from_fn(|at| before[at] + more[at]));
}

pub(crate) fn events_in(counts: Counts) -> u64 {
    labels::numbers(&counts).into_iter().sum()
}

/// The day, name and tenant of a row of the reply.
pub(crate) type Label = (Option<u32>, Option<String>, Option<String>);

/// The days of a request, as far as they lie between `first_kept` and today.
pub(crate) fn days(
    request: &StatisticsRequest,
    first_kept: u32,
    now: Timestamp,
) -> RangeInclusive<u32> {
    let last = request.last_day.unwrap_or_else(|| day_of(now.0));
    let first = request.first_day.unwrap_or_else(|| last.saturating_sub(DEFAULT_DAYS - 1));
    first.max(first_kept)..=last.min(day_of(now.0))
}

pub(crate) fn table(sums: BTreeMap<Label, Counts>, request: &StatisticsRequest) -> StatisticsReply {
    let (mut total, mut rows) = (Counts::default(), Vec::new());
    for ((day, name, tenant), counts) in sums {
        add(&mut total, counts);
        rows.push(StatisticsRow { day, name, tenant, counts: Some(counts) });
    }
    rows.sort_by_key(|row| (row.day, Reverse(events_in(row.counts.unwrap_or_default()))));
    let total_rows = rows.len() as u64;
    if request.max_items > 0 {
        rows.truncate(request.max_items as usize);
    }
    StatisticsReply { rows, total_rows, total: Some(total), warning: String::new() }
}
