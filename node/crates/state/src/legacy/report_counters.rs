//! The counters of the reports before format 5: the outcomes of all mail, and of each provider,
//! source address, tenant and job, by hour and by day.
//!
//! A key consists of [`PREFIX`], the step (1 byte), its number since 1970 (4) and the dimension
//! (1). That row is the sum of the subjects that have no row of their own. The key of such a row
//! continues with `NAMED`, the tenant of a job, a zero byte and the name. With [`QUOTA`] and a
//! tenant, a row counts the subjects that this tenant's mail has added.

#[cfg(test)]
pub(crate) mod reader;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use convoy_base::clock::Timestamp;
use convoy_proto::accounting::RecipientEvent;
use convoy_proto::lookups::{Dimension, Outcome, StoredFigures};
use prost::Message as _;

use crate::machine::{Changes, MachineError, Table, View};
use crate::statistics::reports::{DAY, HOUR, Step, subject_key};
use crate::statistics::sums::{DELAY_BOUNDS_S, add_cause, add_figures, cause_of};
use crate::statistics::{Facts, HOUR_MS};
use crate::undecodable::get_or_log;

/// The most names of one grouping that have their own rows for a tenant and a day. Senders choose
/// the names of jobs and providers.
pub(super) const MAX_NAMES: u32 = 500;

pub(super) const MAX_NAME_BYTES: usize = 255;

/// The most causes that a stored row counts separately. Remote servers choose the status codes.
const STORED_CAUSES: usize = 32;

const PREFIX: &[u8] = b"reports/";

const QUOTA: u8 = 2;

/// The key of the hour at which old rows were last removed.
const SWEPT_KEY: &[u8] = b"reports-swept";

/// The most subjects of one dimension that have their own rows in a step. One tenant's mail adds at
/// most [`MAX_NAMES`] of them, so that it cannot displace those of the others.
const MAX_SUBJECTS: u32 = 2000;

pub(crate) const DIMENSIONS: [Dimension; 5] = [
    Dimension::Unspecified,
    Dimension::Provider,
    Dimension::Source,
    Dimension::Tenant,
    Dimension::Job,
];

impl Step {
    pub(crate) fn key(self, number: u32, dimension: Dimension) -> Vec<u8> {
        [PREFIX, &[self.code], &number.to_be_bytes(), &[dimension as u8]].concat()
    }
}

fn get(view: &dyn View, key: &[u8]) -> Result<Option<StoredFigures>, MachineError> {
    get_or_log(view, Table::State, key)
}

/// What events add, by hour, dimension, tenant and name.
pub(super) type Sums<'a> = BTreeMap<(u32, Dimension, &'a str, &'a str), StoredFigures>;

/// Sums each event in the hour in which it happened.
pub(super) fn sums(events: &[RecipientEvent], now: Timestamp) -> Sums<'_> {
    let mut sums = Sums::new();
    for facts in events.iter().filter_map(Facts::of) {
        let hour = HOUR.number(facts.at_ms.min(now.0));
        for dimension in DIMENSIONS {
            let key = (hour, dimension, facts.tenant, facts.name(dimension));
            add_event(sums.entry(key).or_default(), &facts);
        }
    }
    sums
}

/// Adds the sums to the rows of their hours and days, and removes old rows.
pub(super) fn add(
    sums: Sums<'_>,
    now: Timestamp,
    changes: &mut dyn Changes,
) -> Result<(), MachineError> {
    for ((hour, dimension, tenant, name), sum) in sums {
        for step in [HOUR, DAY] {
            let number = step.number(u64::from(hour) * HOUR_MS);
            if number >= step.first_of(step.kept, now) {
                let rest_key = step.key(number, dimension);
                let key = subject_key(&rest_key, dimension, tenant, name);
                let owner = (name.len() <= MAX_NAME_BYTES).then_some(tenant);
                store(&key, (&rest_key, owner), &sum, changes)?;
            }
        }
    }
    sweep(now, changes)
}

/// Adds to the row `key`. If that is new, it counts towards the limit of the tenant `owner`, and
/// without an owner or beyond a limit, `more` goes to the row `rest_key`.
fn store(
    key: &[u8],
    (rest_key, owner): (&[u8], Option<&str>),
    more: &StoredFigures,
    changes: &mut dyn Changes,
) -> Result<(), MachineError> {
    if let Some(mut row) = get(changes, key)? {
        add_row(&mut row, more, STORED_CAUSES);
        changes.put(Table::State, key, &row.encode_to_vec());
        return Ok(());
    }
    let mut rest = get(changes, rest_key)?.unwrap_or_default();
    if let Some(owner) = owner
        && rest.subjects < MAX_SUBJECTS
        && (owner.is_empty()
            || take_quota(&[rest_key, &[QUOTA], owner.as_bytes()].concat(), changes)?)
    {
        rest.subjects += 1;
        changes.put(Table::State, key, &more.encode_to_vec());
    } else {
        add_row(&mut rest, more, 0);
    }
    changes.put(Table::State, rest_key, &rest.encode_to_vec());
    Ok(())
}

/// Counts one more subject in the row `key`, unless that has reached its limit.
fn take_quota(key: &[u8], changes: &mut dyn Changes) -> Result<bool, MachineError> {
    let mut quota = get(changes, key)?.unwrap_or_default();
    let has_room = quota.subjects < MAX_NAMES;
    if has_room {
        quota.subjects += 1;
        changes.put(Table::State, key, &quota.encode_to_vec());
    }
    Ok(has_room)
}

fn sweep(now: Timestamp, changes: &mut dyn Changes) -> Result<(), MachineError> {
    let hour = HOUR.number(now.0).to_be_bytes();
    if changes.get(Table::State, SWEPT_KEY)?.is_none_or(|old| old != hour) {
        for step in [HOUR, DAY] {
            let [from, to] =
                [0, step.first_of(step.kept, now)].map(|it| step.key(it, Dimension::Unspecified));
            changes.delete_range(Table::State, &from, &to);
        }
        changes.put(Table::State, SWEPT_KEY, &hour);
    }
    Ok(())
}

fn add_event(sum: &mut StoredFigures, facts: &Facts<'_>) {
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

fn add_row(sum: &mut StoredFigures, more: &StoredFigures, max_causes: usize) {
    if let Some(figures) = &more.figures {
        add_figures(sum.figures.get_or_insert_default(), figures);
    }
    for one in &more.causes {
        add_cause(&mut sum.causes, cause_of(one), one.count, max_causes);
    }
}
