//! Daily counts of each tenant's mail, in the accounting group's state.
//!
//! They count the records that enter the history, and are kept longer than those. Each [`Grouping`]
//! divides a tenant's day in one way: by provider, by job, by bounce category, or not at all. The
//! database has two kinds of row, whose keys both begin with [`PREFIX`], the day (4 bytes), the
//! `Grouping` (1 byte), the tenant and a zero byte:
//!
//! - A named row counts one provider, job or bounce category. Its key continues with [`NAMED`] and
//!   the name of that provider, job or category. The name is empty for the day's total.
//! - The remainder row has nothing more in its key. It sums the providers, jobs or categories that
//!   got no named row, because there were too many or their names were too long.
//!
//! The operator's reports are counted from the same records. From format 5 on, the counts in
//! [`crate::outcomes`] replace both those reports and these daily counts.

#[cfg(test)]
pub(crate) mod reader;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use convoy_base::clock::Timestamp;
use convoy_proto::accounting::{EventDetails, RecipientEvent};
use convoy_proto::admin::HistoryEventKind;
use convoy_proto::events::EventType;
use convoy_proto::lookups::{Counts, Grouping, StoredCounts};
use prost::Message as _;

use super::report_counters::{self as reports, MAX_NAME_BYTES, MAX_NAMES};
use crate::machine::{Changes, MachineError, Table, View};
use crate::statistics::facts::provider;
use crate::statistics::{add, day_of};
use crate::undecodable::get_or_log;

const PREFIX: &[u8] = b"stats/";

const NAMED: u8 = 1;

/// The key of the day before which all rows have been removed.
const FIRST_DAY_KEY: &[u8] = b"stats-first-day";

/// The days that are kept, including today. They always cover the previous calendar month.
const KEPT_DAYS: u32 = 62;

/// From this many events on, their sums are worth handing to other threads.
const MIN_PARALLEL_EVENTS: usize = 64;

fn first_kept_day(now: Timestamp) -> u32 {
    day_of(now.0).saturating_sub(KEPT_DAYS - 1)
}

pub(crate) fn day_key(day: u32) -> Vec<u8> {
    [PREFIX, &day.to_be_bytes()].concat()
}

pub(crate) fn tenant_key(day: u32, by: Grouping, tenant: &str) -> Vec<u8> {
    [day_key(day).as_slice(), &[by as u8], tenant.as_bytes(), &[0]].concat()
}

fn get(view: &dyn View, key: &[u8]) -> Result<Option<StoredCounts>, MachineError> {
    get_or_log(view, Table::State, key)
}

/// The earliest time that a row is known to include.
const fn oldest_of(row: &StoredCounts) -> u64 {
    if row.oldest_ms > 0 { row.oldest_ms } else { row.newest_ms }
}

/// The earliest time that a tenant's rows of a day are known to include; 0 if it has none.
pub(crate) fn oldest_of_day(view: &dyn View, day: u32, tenant: &str) -> Result<u64, MachineError> {
    let key = [tenant_key(day, Grouping::Day, tenant), vec![NAMED]].concat();
    Ok(get(view, &key)?.as_ref().map_or(0, oldest_of))
}

fn add_row(sum: &mut StoredCounts, more: StoredCounts) {
    if more.oldest_ms > 0 {
        let known = if sum.counts.is_some() { oldest_of(sum) } else { u64::MAX };
        sum.oldest_ms = known.min(more.oldest_ms);
    }
    add(sum.counts.get_or_insert_default(), more.counts.unwrap_or_default());
    sum.newest_ms = sum.newest_ms.max(more.newest_ms);
}

/// What an event adds, unless it is not counted.
fn counts_of(event: &RecipientEvent, details: &EventDetails) -> Option<Counts> {
    let is_deleted = event.event.as_ref().is_some_and(|it| it.kind() == HistoryEventKind::Deleted);
    let mut counts = Counts::default();
    let number = match details.r#type() {
        EventType::Unspecified | EventType::Pause => return None,
        EventType::Injection => &mut counts.accepted,
        EventType::Delivery => &mut counts.delivered,
        EventType::Delay => &mut counts.deferred,
        EventType::Bounce if is_deleted => &mut counts.deleted,
        EventType::Bounce => &mut counts.bounced,
        EventType::PolicyRejection => &mut counts.suppressed,
        EventType::OutOfBand => &mut counts.remote_bounces,
        EventType::SpamComplaint => &mut counts.complaints,
        EventType::ListUnsubscribe => &mut counts.unsubscribes,
    };
    *number = 1;
    Some(counts)
}

/// Counts each event on the day on which it happened, and removes the days that are over. With
/// `has_oldest`, a row records the time of its oldest mail.
pub(crate) fn count(
    events: &[RecipientEvent],
    (now, has_oldest): (Timestamp, bool),
    changes: &mut dyn Changes,
) -> Result<(), MachineError> {
    let first_day = first_kept_day(now);
    let (daily, hourly) = (|| sums(events, now, has_oldest), || reports::sums(events, now));
    let (daily, hourly) = if events.len() < MIN_PARALLEL_EVENTS {
        (daily(), hourly())
    } else {
        rayon::join(daily, hourly)
    };
    for ((day, by, tenant, name), sum) in daily {
        if day >= first_day {
            // A queue's domain is in lower case, but a recipient's need not be.
            let name =
                if by == Grouping::Provider { name.to_ascii_lowercase() } else { name.to_owned() };
            store(&tenant_key(day, by, tenant), &name, sum, changes)?;
        }
    }
    remove_before(first_day, changes)?;
    reports::add(hourly, now, changes)
}

/// What the events add, by day, grouping, tenant and name.
fn sums(
    events: &[RecipientEvent],
    now: Timestamp,
    has_oldest: bool,
) -> BTreeMap<(u32, Grouping, &str, &str), StoredCounts> {
    let mut sums: BTreeMap<_, StoredCounts> = BTreeMap::new();
    for event in events {
        let Some(details) = &event.details else { continue };
        let Some(counts) = counts_of(event, details) else { continue };
        let newest_ms = details.at_ms.min(now.0);
        let mail_ms = if details.accepted_ms == 0 { newest_ms } else { details.accepted_ms };
        let oldest_ms = if has_oldest { mail_ms.min(newest_ms) } else { 0 };
        let is_bounce = counts.bounced + counts.remote_bounces > 0;
        let category = is_bounce.then_some((Grouping::BounceCategory, &*details.bounce_category));
        let provider = provider(event, details);
        let names =
            [(Grouping::Day, ""), (Grouping::Provider, provider), (Grouping::Job, &*event.job)];
        for (by, name) in names.into_iter().chain(category) {
            let sum = sums.entry((day_of(newest_ms), by, &*event.tenant, name)).or_default();
            add_row(sum, StoredCounts { counts: Some(counts), newest_ms, names: 0, oldest_ms });
        }
    }
    sums
}

/// Adds to the row of a name, or, if it can have none, to the row `rest_key`.
fn store(
    rest_key: &[u8],
    name: &str,
    more: StoredCounts,
    changes: &mut dyn Changes,
) -> Result<(), MachineError> {
    let key = [rest_key, &[NAMED], name.as_bytes()].concat();
    if let Some(mut row) = get(changes, &key)? {
        add_row(&mut row, more);
        changes.put(Table::State, &key, &row.encode_to_vec());
        return Ok(());
    }
    let mut rest = get(changes, rest_key)?.unwrap_or_default();
    if rest.names < MAX_NAMES && name.len() <= MAX_NAME_BYTES {
        rest.names += 1;
        changes.put(Table::State, &key, &more.encode_to_vec());
    } else {
        add_row(&mut rest, more);
    }
    changes.put(Table::State, rest_key, &rest.encode_to_vec());
    Ok(())
}

fn remove_before(day: u32, changes: &mut dyn Changes) -> Result<(), MachineError> {
    if changes.get(Table::State, FIRST_DAY_KEY)?.is_none_or(|old| old != day.to_be_bytes()) {
        changes.delete_range(Table::State, &day_key(0), &day_key(day));
        changes.put(Table::State, FIRST_DAY_KEY, &day.to_be_bytes());
    }
    Ok(())
}

/// The keys of one tenant, or with an empty name, of all mail.
pub(crate) fn range(day: u32, by: Grouping, tenant: &str) -> (Vec<u8>, Vec<u8>) {
    if tenant.is_empty() {
        let key = |grouping| [day_key(day), vec![grouping]].concat();
        return (key(by as u8), key(by as u8 + 1));
    }
    let from = tenant_key(day, by, tenant);
    let to = [from.as_slice(), &[NAMED + 1]].concat();
    (from, to)
}

/// The tenant in a key, and the name if it has one.
pub(crate) fn names_in(key: &[u8]) -> (String, Option<String>) {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let after_grouping = key.get(PREFIX.len() + size_of::<u32>() + 1..).unwrap_or_default();
    let mut parts = after_grouping.splitn(2, |byte| *byte == 0);
    let tenant = parts.next().unwrap_or_default();
    let name = parts.next().and_then(|rest| rest.strip_prefix(&[NAMED])).map(text);
    (text(tenant), name)
}
