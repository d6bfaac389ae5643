//! Backup restore: applies the parts of a restore for which no other command exists.

use convoy_proto::storage::cluster_change::Restore;

use super::machine::EntryInfo;
use super::{configuration, tls, warm_up};
use crate::machine::{Changes, CommandResult, MachineError};
use crate::meta::model::Cluster;

/// Applies a restore command. It is idempotent.
pub(super) fn apply(
    cluster: &mut Cluster,
    at: EntryInfo,
    restore: Restore,
    changes: &mut dyn Changes,
) -> Result<CommandResult, MachineError> {
    if let Some(row) = restore.configuration
        && configuration::add(cluster, restore.expected_version, row, Vec::new(), changes)?
            == CommandResult::Refused
    {
        return Ok(CommandResult::Refused);
    }
    for row in restore.warm_ups {
        warm_up::restore(row, changes)?;
    }
    for day in &restore.tls_days {
        tls::restore(cluster, at, day, changes);
    }
    Ok(CommandResult::Done)
}
