//! The replication factor in the meta group's state.

use super::keys;
use super::members::number;
use crate::machine::{Changes, CommandResult, MachineError, Table, View};
use crate::meta::model::{BadRow, Cluster, ReplicationFactor};

/// Reads the replication factor. A cluster that never set it has no row.
pub(super) fn open(view: &dyn View, cluster: &mut Cluster) -> Result<(), MachineError> {
    if let Some(voters) = number(view, keys::REPLICATION_FACTOR)? {
        let factor = ReplicationFactor::new(voters);
        cluster.replication_factor = factor.ok_or(BadRow("the replication factor"))?;
    }
    Ok(())
}

/// Sets the replication factor. At level 1 this is refused, to match older versions that do not
/// know the command.
pub(super) fn set_factor(
    cluster: &mut Cluster,
    voters: u64,
    changes: &mut dyn Changes,
) -> CommandResult {
    let factor = ReplicationFactor::new(voters).filter(|_| cluster.supports_topology());
    let Some(factor) = factor else { return CommandResult::Refused };
    changes.put(Table::State, keys::REPLICATION_FACTOR, &voters.to_be_bytes());
    cluster.replication_factor = factor;
    CommandResult::Done
}
