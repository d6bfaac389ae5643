//! Applying the issue and revocation of operator certificates.

use convoy_base::clock::Timestamp;
use convoy_proto::storage as proto;
use prost::Message;

use super::keys;
use super::members::{ClusterState, EntryInfo};
use crate::machine::{Changes, CommandResult, Table};
use crate::meta::model::{BadRow, OperatorCertRecord, Serial};

/// The maximum number of unexpired operator certificates.
const MAX_OPERATOR_CERTS: usize = 1024;

impl ClusterState {
    pub(super) fn add_pass(
        &mut self,
        at: EntryInfo,
        row: proto::OperatorPass,
        changes: &mut dyn Changes,
    ) -> Result<CommandResult, BadRow> {
        let (serial, pass) = OperatorCertRecord::read(row)?;
        let passes = &mut self.cluster.passes;
        passes.retain(|serial, pass| {
            let good = pass.expires_at.0 > at.proposed_at;
            if !good {
                changes.delete(Table::State, &keys::operator_cert(serial));
            }
            good
        });
        // Refuse a known serial number, so that a revocation can never be overwritten.
        if passes.contains_key(&serial) || passes.len() >= MAX_OPERATOR_CERTS {
            return Ok(CommandResult::Refused);
        }
        changes.put(
            Table::State,
            &keys::operator_cert(&serial),
            &pass.row(&serial).encode_to_vec(),
        );
        passes.insert(serial, pass);
        Ok(CommandResult::Done)
    }

    pub(super) fn revoke_passes(
        &mut self,
        at: EntryInfo,
        revoke: &proto::cluster_change::RevokePasses,
        changes: &mut dyn Changes,
    ) -> CommandResult {
        let mut count = 0;
        for (serial, pass) in &mut self.cluster.passes {
            let by_name = !revoke.name.is_empty() && pass.name == revoke.name;
            let meant = by_name || serial.0[..] == revoke.serial[..];
            if meant && pass.revoked_at.is_none() {
                pass.revoked_at = Some(Timestamp(at.proposed_at));
                changes.put(
                    Table::State,
                    &keys::operator_cert(serial),
                    &pass.row(serial).encode_to_vec(),
                );
                count += 1;
            }
        }
        CommandResult::Changed(count)
    }
}

/// Decodes an operator certificate from its row.
pub(super) fn read(row: proto::OperatorPass) -> Result<(Serial, OperatorCertRecord), BadRow> {
    OperatorCertRecord::read(row)
}
