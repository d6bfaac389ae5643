//! Applying the issue and revocation of operator certificates.

use convoy_base::clock::Timestamp;
use convoy_proto::storage as proto;
use prost::Message;

use super::keys;
use super::machine::EntryInfo;
use super::rows::{decode, for_each_row};
use crate::machine::{Changes, CommandResult, MachineError, Table, View};
use crate::meta::model::{BadRow, Cluster, OperatorCertRecord};

/// The maximum number of unexpired operator certificates.
const MAX_OPERATOR_CERTS: usize = 1024;

pub(super) fn open(view: &dyn View, cluster: &mut Cluster) -> Result<(), MachineError> {
    for_each_row(view, keys::OPERATOR_CERTS, |_, value| {
        let (serial, pass) = OperatorCertRecord::read(decode(value)?)?;
        cluster.passes.insert(serial, pass);
        Ok(())
    })
}

pub(super) fn add(
    cluster: &mut Cluster,
    at: EntryInfo,
    row: proto::OperatorPass,
    changes: &mut dyn Changes,
) -> Result<CommandResult, BadRow> {
    let (serial, pass) = OperatorCertRecord::read(row)?;
    let passes = &mut cluster.passes;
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
    changes.put(Table::State, &keys::operator_cert(&serial), &pass.row(&serial).encode_to_vec());
    passes.insert(serial, pass);
    Ok(CommandResult::Done)
}

pub(super) fn revoke(
    cluster: &mut Cluster,
    at: EntryInfo,
    revoke: &proto::cluster_change::RevokePasses,
    changes: &mut dyn Changes,
) -> CommandResult {
    let mut count = 0;
    for (serial, pass) in &mut cluster.passes {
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
