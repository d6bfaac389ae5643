//! Reads the counters as format 4 did. The tests compare the migrated figures with these.

use convoy_proto::lookups::{StatisticsReply, StatisticsRequest};

use super::*;
use crate::search_error::SearchError;
use crate::statistics::{Label, days, table};
use crate::undecodable::decode_or_log;

/// The most rows that one request reads. A single tenant has fewer.
const MAX_READ_ROWS: usize = 100_000;

/// Sums the rows that a request selects.
///
/// # Errors
///
/// The outer error means that the state cannot be read.
pub(crate) fn read(
    view: &dyn View,
    request: &StatisticsRequest,
    now: Timestamp,
) -> Result<Result<StatisticsReply, SearchError>, MachineError> {
    let (by, mut rows_left) = (request.by(), MAX_READ_ROWS);
    let mut sums: BTreeMap<Label, Counts> = BTreeMap::new();
    for day in days(request, first_kept_day(now), now) {
        let (from, to) = range(day, by, &request.tenant);
        let rows = view.scan(Table::State, &from, &to, rows_left + 1)?;
        let Some(left) = rows_left.checked_sub(rows.len()) else {
            let text = "the statistics of all tenants are too large: give a tenant or fewer days";
            return Ok(Err(SearchError::Invalid(text.to_owned())));
        };
        rows_left = left;
        for row in rows {
            let stored = decode_or_log::<StoredCounts>(row.value.as_slice()).unwrap_or_default();
            // A row with the mail of a deleted tenant is not for the next one of that name.
            if let Some(counts) = stored.counts
                && oldest_of(&stored) >= request.not_before_ms
            {
                add(sums.entry(label(day, by, &row.key)).or_default(), counts);
            }
        }
    }
    Ok(Ok(table(sums, request)))
}

fn label(day: u32, by: Grouping, key: &[u8]) -> Label {
    let (tenant, name) = names_in(key);
    match by {
        Grouping::Day => (Some(day), None, None),
        Grouping::Provider | Grouping::BounceCategory => (None, name, None),
        Grouping::Job => (None, name, Some(tenant)),
    }
}
