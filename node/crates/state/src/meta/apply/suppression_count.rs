//! Counts the addresses of the suppression lists that have a quota.
//!
//! A list may be long when it gets its quota, so its rows are counted in steps, by the commands
//! that need the number. From then on, each change before the counted position adjusts the count.

use bytes::Bytes;
use convoy_proto::objects::SuppressionCount;
use prost::Message as _;

use super::rows::decode;
use crate::machine::{Changes, MachineError, Table, View};
use crate::meta::suppression::{TABLE, key, list_end};

const COUNTS: &[u8] = b"suppression/count/";
/// The number of rows that one command counts.
pub(super) const STEP_ROWS: usize = 10_000;

fn count_key(tenant: &str) -> Vec<u8> {
    [COUNTS, tenant.as_bytes()].concat()
}

fn read(view: &dyn View, tenant: &str) -> Result<Option<SuppressionCount>, MachineError> {
    view.get(Table::State, &count_key(tenant))?.map(|row| decode(&row)).transpose()
}

/// The number of addresses by which a list is below `quota`. If that is not known yet, counts one
/// step, and returns `None` unless that suffices.
pub(super) fn room(
    tenant: &str,
    quota: u64,
    changes: &mut dyn Changes,
) -> Result<Option<u64>, MachineError> {
    let first = || SuppressionCount { addresses: 0, uncounted_from: key(tenant, "").into() };
    let is_known =
        |count: &SuppressionCount| count.uncounted_from.is_empty() || count.addresses >= quota;
    let mut count = read(changes, tenant)?.unwrap_or_else(first);
    if !is_known(&count) {
        let rows = changes.scan(TABLE, &count.uncounted_from, &list_end(tenant), STEP_ROWS)?;
        let last = rows.last().filter(|_| rows.len() == STEP_ROWS);
        let next = last.map(|row| Bytes::from([&row.key[..], &[0]].concat()));
        count.addresses += rows.len() as u64;
        count.uncounted_from = next.unwrap_or_default();
        changes.put(Table::State, &count_key(tenant), &count.encode_to_vec());
    }
    Ok(is_known(&count).then(|| quota.saturating_sub(count.addresses)))
}

/// Records that the row with the key `row` was created (`by` is 1) or deleted (-1).
pub(super) fn adjust(
    tenant: &str,
    row: &[u8],
    by: i64,
    changes: &mut dyn Changes,
) -> Result<(), MachineError> {
    let Some(mut count) = read(changes, tenant)? else { return Ok(()) };
    if count.uncounted_from.is_empty() || row < &count.uncounted_from[..] {
        count.addresses = count.addresses.saturating_add_signed(by);
        changes.put(Table::State, &count_key(tenant), &count.encode_to_vec());
    }
    Ok(())
}

/// Forgets the count of a list that has no quota any more.
pub(super) fn delete(tenant: &str, changes: &mut dyn Changes) {
    changes.delete(Table::State, &count_key(tenant));
}
