//! A partition's counters per tenant: what it has queued, what it has submitted recently, and what
//! has become of its recipients. They change in the same entry as the queue.

mod index;
mod usage;

use std::collections::BTreeMap;

use convoy_proto::peer::MailVolume;
use convoy_proto::storage::{EnvelopeOutline, RecipientOutline, RecipientRow, TenantRow};
use prost::Message as _;

pub use self::index::{TenantIndex, TenantIndexView};
pub(crate) use self::usage::count_submission;
pub use self::usage::{PERIODS, Usage, Volume};
use crate::machine::{Changes, MachineError, Table, View};

/// The first byte of the keys in the state table, which the tenant's name follows.
const PREFIX: u8 = b'n';

impl From<Volume> for MailVolume {
    fn from(Volume { messages, recipients, bytes }: Volume) -> Self {
        Self { messages, recipients, bytes }
    }
}

/// The tenant to which a recipient belongs; empty if there is none.
#[must_use]
pub fn owner_of<'a>(envelope: &'a EnvelopeOutline, recipient: &RecipientOutline) -> &'a str {
    if recipient.is_archive { "" } else { &envelope.tenant }
}

pub(crate) fn key(tenant: &str) -> Vec<u8> {
    [&[PREFIX], tenant.as_bytes()].concat()
}

pub(crate) fn decode(value: &[u8]) -> Result<TenantRow, MachineError> {
    TenantRow::decode(value)
        .map_err(|error| MachineError::Inconsistent(format!("malformed tenant row: {error}")))
}

/// The rows of a partition, by tenant.
pub type TenantRows = BTreeMap<String, TenantRow>;

/// Reads the rows of all tenants that have ever had mail in a partition.
pub fn read_all(view: &dyn View) -> Result<TenantRows, MachineError> {
    let rows = view.scan(Table::State, &[PREFIX], &[PREFIX + 1], usize::MAX)?;
    let name = |key: &[u8]| String::from_utf8_lossy(&key[1..]).into_owned();
    rows.iter().map(|row| Ok((name(&row.key), decode(&row.value)?))).collect()
}

/// Replaces all rows of a partition. For salvage only.
pub fn replace_all(changes: &mut dyn Changes, rows: &TenantRows) {
    changes.delete_range(Table::State, &[PREFIX], &[PREFIX + 1]);
    for (tenant, row) in rows {
        changes.put(Table::State, &key(tenant), &row.encode_to_vec());
    }
}

/// The open recipients and bytes per tenant, as obtained by reading the recipients' rows.
#[derive(Debug, Default)]
pub struct OpenByTenant(pub(crate) BTreeMap<String, Volume>);

impl OpenByTenant {
    pub fn add(&mut self, row: &RecipientRow) {
        if !row.tenant.is_empty() {
            let open = self.0.entry(row.tenant.clone()).or_default();
            open.recipients += 1;
            open.bytes += row.size_bytes;
        }
    }

    /// Sets the counters to match the recipients, so that later audits are consistent.
    pub fn balance(&self, rows: &mut TenantRows) {
        for tenant in self.0.keys() {
            rows.entry(tenant.clone()).or_default();
        }
        for (tenant, row) in rows {
            let open = self.0.get(tenant).copied().unwrap_or_default();
            (row.open_recipients, row.open_bytes) = (open.recipients, open.bytes);
            // Other nodes fetch only the rows that have changed after entry 0.
            row.changed_at = row.changed_at.max(1);
            row.accepted = row.delivered + row.bounced + row.deleted + open.recipients;
        }
    }
}

#[cfg(test)]
mod tests {
    use convoy_base::clock::Timestamp;

    use super::*;
    use crate::partition::tenants::usage::SLOTS;

    fn messages(row: &TenantRow, now: u64) -> [u64; 4] {
        let mut usage = Usage::default();
        usage.add(row, Timestamp(now));
        usage.recent.map(|volume| volume.messages)
    }

    #[test]
    fn a_message_counts_for_one_period_even_across_a_boundary() {
        let mut row = TenantRow::default();
        count_submission(&mut row, 59_990, 3);
        assert_eq!(messages(&row, 60_989), [1, 1, 1, 1]);
        assert_eq!(messages(&row, 60_990), [0, 1, 1, 1]);
        assert_eq!(messages(&row, 119_990), [0, 0, 1, 1]);
        assert_eq!(messages(&row, 86_459_990), [0; 4]);
    }

    #[test]
    fn a_steady_sender_is_overcounted_by_one_slot_at_most_and_its_row_stays_small() {
        let mut row = TenantRow::default();
        for second in 0..100_000 {
            count_submission(&mut row, second * 1000, 1);
            assert!(row.recent.len() <= 44);
        }
        for (counted, period) in messages(&row, 99_999_000).into_iter().zip(PERIODS) {
            let period = u64::from(period);
            assert!((period..=period + period / SLOTS).contains(&counted), "{period}: {counted}");
        }
    }

    #[test]
    fn a_time_far_in_the_future_blocks_nothing() {
        let mut row = TenantRow::default();
        count_submission(&mut row, u64::MAX / 2, 1);
        assert_eq!(messages(&row, 5000), [0; 4]);
    }
}
