//! Updates of the counters per tenant. An entry reads and writes each tenant's row once.

use convoy_proto::storage as proto;
use prost::Message as _;

use super::machine::ApplyContext;
use crate::machine::{MachineError, Table};
use crate::partition::tenants::{self, TenantRows, Volume};

/// How a recipient was finished.
#[derive(Clone, Copy)]
pub(super) enum Ending {
    Delivered,
    Bounced,
    Deleted,
}

impl ApplyContext<'_> {
    /// Counts a new message for its tenant, if it has one.
    pub(super) fn count_accepted(
        &mut self,
        envelope: &proto::EnvelopeOutline,
        tenant_created_at: u64,
    ) -> Result<(), MachineError> {
        let at = self.proposed_at;
        let own = envelope.recipients.iter().filter(|it| !it.is_archive).count();
        let tenant = if own == 0 { "" } else { &envelope.tenant };
        let Some(row) = self.tenant_row(tenant)? else { return Ok(()) };
        let volume = Volume::of_message(own, envelope.size_bytes);
        row.accepted += volume.recipients;
        row.open_recipients += volume.recipients;
        row.open_bytes += volume.bytes;
        // The message must not join a slot of a deleted tenant of the same name.
        row.recent.retain(|slot| slot.last_at >= tenant_created_at);
        // Mail that Convoy generates is not a submission, and uses none of the tenant's rate.
        if envelope.smtp.is_some() {
            tenants::count_submission(row, at, volume.recipients);
        }
        Ok(())
    }

    /// Counts a finished recipient for its tenant, if it has one.
    pub(super) fn count_ended(
        &mut self,
        recipient: &proto::RecipientRow,
        ending: Ending,
    ) -> Result<(), MachineError> {
        let Some(row) = self.tenant_row(&recipient.tenant)? else { return Ok(()) };
        match ending {
            Ending::Delivered => row.delivered += 1,
            Ending::Bounced => row.bounced += 1,
            Ending::Deleted => row.deleted += 1,
        }
        // A salvage may replay the end of a recipient whose row in the counters is lost.
        row.open_recipients = row.open_recipients.saturating_sub(1);
        row.open_bytes = row.open_bytes.saturating_sub(recipient.size_bytes);
        Ok(())
    }

    fn tenant_row(&mut self, tenant: &str) -> Result<Option<&mut proto::TenantRow>, MachineError> {
        if !tenant.is_empty() && !self.tenants.contains_key(tenant) {
            let value = self.changes.get(Table::State, &tenants::key(tenant))?;
            let mut row = tenants::decode(&value.unwrap_or_default())?;
            row.changed_at = self.index;
            self.tenants.insert(tenant.to_owned(), row);
        }
        Ok(self.tenants.get_mut(tenant))
    }

    /// Writes the rows that the entry has changed, and returns them.
    pub(super) fn write_tenants(&mut self) -> TenantRows {
        for (tenant, row) in &self.tenants {
            self.changes.put(Table::State, &tenants::key(tenant), &row.encode_to_vec());
        }
        std::mem::take(&mut self.tenants)
    }
}
