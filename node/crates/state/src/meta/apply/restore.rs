//! Backup restore: applies the parts of a restore for which no other command exists. Requires
//! format 2.

use convoy_proto::storage as proto;
use convoy_proto::storage::cluster_change::Restore;
use prost::Message as _;

use super::members::{EntryInfo, MAX_CONFIG_VERSIONS};
use super::{keys, tls, warm_up};
use crate::machine::{Changes, CommandResult, MachineError, Table};
use crate::meta::model::{Cluster, Configuration};

/// Applies a restore command. It is idempotent.
pub(super) fn apply(
    cluster: &mut Cluster,
    at: EntryInfo,
    restore: Restore,
    changes: &mut dyn Changes,
) -> Result<CommandResult, MachineError> {
    if let Some(row) = restore.configuration
        && !add_version(cluster, restore.expected_version, row, changes)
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

/// Stores a configuration under the version number that it has in the backup. If that number is
/// above the active version's, the configuration becomes active; otherwise it is only added to the
/// history.
fn add_version(
    cluster: &mut Cluster,
    expected: u64,
    row: proto::Configuration,
    changes: &mut dyn Changes,
) -> bool {
    let active = cluster.configuration.as_ref().map_or(0, |active| active.version);
    let Err(place) = cluster.history.binary_search_by_key(&row.version, |note| note.version) else {
        return false;
    };
    if active != expected || row.version == 0 || row.files.is_empty() {
        return false;
    }
    changes.put(Table::State, &keys::version_row(row.version), &row.encode_to_vec());
    let configuration = Configuration::from(row);
    cluster.history.insert(place, configuration.note());
    if configuration.version > active {
        cluster.configuration = Some(configuration);
    }
    while cluster.history.len() > MAX_CONFIG_VERSIONS {
        let oldest = cluster.history.remove(0);
        changes.delete(Table::State, &keys::version_row(oldest.version));
    }
    true
}
