//! Reading and raising the cluster level, the newest format that may be proposed.

use super::keys;
use super::rows::number;
use crate::format::Formats;
use crate::machine::{Changes, CommandResult, MachineError, Table, View};
use crate::meta::model::{BadRow, Cluster};

/// The name that error messages use for the cluster's data when this version cannot read the
/// cluster format version.
const CLUSTER_DATA: &str = "the cluster's data";

/// Reads the level. Fails if it is not among the `formats` that this version can read.
pub(super) fn open(view: &dyn View, formats: Formats) -> Result<u32, MachineError> {
    let level = number(view, keys::LEVEL)?.unwrap_or(1);
    let level = u32::try_from(level).map_err(|_| BadRow("the level"))?;
    formats.check(level, || CLUSTER_DATA.to_owned())?;
    Ok(level)
}

/// Raises the level. A member that has meanwhile been downgraded to an older binary stops here with
/// an error.
pub(super) fn raise(
    cluster: &mut Cluster,
    formats: Formats,
    level: u32,
    changes: &mut dyn Changes,
) -> Result<CommandResult, MachineError> {
    let all_read_it = cluster.members.values().all(|member| member.level >= level);
    if level <= cluster.level.max(1) || !all_read_it {
        return Ok(CommandResult::Refused);
    }
    formats.check(level, || CLUSTER_DATA.to_owned())?;
    changes.put(Table::State, keys::LEVEL, &u64::from(level).to_be_bytes());
    cluster.level = level;
    Ok(CommandResult::Done)
}
