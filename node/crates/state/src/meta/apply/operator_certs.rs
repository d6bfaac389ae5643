//! Applying the issue and revocation of operator certificates.

use convoy_base::clock::Timestamp;
use convoy_proto::storage as proto;
use prost::Message;

use super::keys;
use super::members::{At, Roster};
use crate::machine::{Answer, Changes, Table};
use crate::meta::model::{BadRow, OperatorPass, Serial};

/// The maximum number of unexpired operator certificates.
const PASSES: usize = 1024;

impl Roster {
    pub(super) fn add_pass(
        &mut self,
        at: At,
        row: proto::OperatorPass,
        changes: &mut dyn Changes,
    ) -> Result<Answer, BadRow> {
        let (serial, pass) = OperatorPass::read(row)?;
        let passes = &mut self.cluster.passes;
        passes.retain(|serial, pass| {
            let good = pass.expires_at.0 > at.proposed_at;
            if !good {
                changes.delete(Table::State, &keys::pass(serial));
            }
            good
        });
        // Refuse a known serial number, so that a revocation can never be overwritten.
        if passes.contains_key(&serial) || passes.len() >= PASSES {
            return Ok(Answer::Refused);
        }
        changes.put(Table::State, &keys::pass(&serial), &pass.row(&serial).encode_to_vec());
        passes.insert(serial, pass);
        Ok(Answer::Done)
    }

    pub(super) fn revoke_passes(
        &mut self,
        at: At,
        revoke: &proto::cluster_change::RevokePasses,
        changes: &mut dyn Changes,
    ) -> Answer {
        let mut count = 0;
        for (serial, pass) in &mut self.cluster.passes {
            let by_name = !revoke.name.is_empty() && pass.name == revoke.name;
            let meant = by_name || serial.0[..] == revoke.serial[..];
            if meant && pass.revoked_at.is_none() {
                pass.revoked_at = Some(Timestamp(at.proposed_at));
                changes.put(Table::State, &keys::pass(serial), &pass.row(serial).encode_to_vec());
                count += 1;
            }
        }
        Answer::Changed(count)
    }
}

/// Decodes an operator certificate from its row.
pub(super) fn read(row: proto::OperatorPass) -> Result<(Serial, OperatorPass), BadRow> {
    OperatorPass::read(row)
}
