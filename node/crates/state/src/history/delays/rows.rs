//! The rows of delays, by day and subject.

use std::collections::BTreeMap;

use convoy_proto::delays::{DelayReport, StoredDelays};
use prost::Message as _;

use super::fold;
use crate::history::keys::{DELAYS, TABLE};
use crate::machine::{Changes, MachineError, View};
use crate::undecodable::decode_or_log;

pub(super) const DAY_MS: u64 = 86_400_000;
/// The most delays of one subject and day. The shortest are dropped.
pub(super) const ROW_DELAYS_MAX: usize = 128;

fn key(day: u64, subject: &str) -> Vec<u8> {
    [&[DELAYS][..], &day.to_be_bytes(), subject.as_bytes()].concat()
}

/// The reports of a subject on one day.
pub(super) fn load(
    view: &dyn View,
    day: u64,
    subject: &str,
) -> Result<Vec<DelayReport>, MachineError> {
    let row = view.get(TABLE, &key(day, subject))?.unwrap_or_default();
    Ok(decode_or_log::<StoredDelays>(row.as_slice()).unwrap_or_default().reports)
}

/// Adds the reports of one log entry, and writes each row once.
pub(crate) fn store(
    reports: Vec<DelayReport>,
    changes: &mut dyn Changes,
) -> Result<(), MachineError> {
    let mut by_row: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for mut report in reports {
        let row = (report.at_ms / DAY_MS, std::mem::take(&mut report.subject));
        by_row.entry(row).or_default().push(report);
    }
    for ((day, subject), new) in by_row {
        let mut reports = load(changes, day, &subject)?;
        for report in new {
            fold::add(&mut reports, report);
            drop_excess(&mut reports);
        }
        changes.put(TABLE, &key(day, &subject), &StoredDelays { reports }.encode_to_vec());
    }
    Ok(())
}

fn drop_excess(reports: &mut Vec<DelayReport>) {
    let length = |report: &DelayReport| {
        report.delay.as_ref().map_or(0, |delay| delay.until_ms.saturating_sub(delay.since_ms))
    };
    if reports.len() > ROW_DELAYS_MAX
        && let Some((shortest, _)) = reports.iter().enumerate().min_by_key(|(_, it)| length(it))
    {
        reports.remove(shortest);
    }
}

/// Removes the rows that no timeline from `at_ms` on needs.
pub(crate) fn remove_before(at_ms: u64, changes: &mut dyn Changes) {
    let day = (at_ms / DAY_MS).saturating_sub(1);
    if day > 0 {
        changes.delete_range(TABLE, &key(0, ""), &key(day, ""));
    }
}
