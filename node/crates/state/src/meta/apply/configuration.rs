//! Applying new versions of the shared configuration. Only the active version's text is held in
//! memory; that of the others is kept only in rows.

use convoy_schema::storage as proto;
use convoy_schema::storage::cluster_change::Configure;
use prost::Message;

use super::keys;
use super::rows::{decode, for_each_row};
use crate::machine::{Changes, CommandResult, MachineError, Table, View};
use crate::meta::model::{Cluster, Configuration};

/// The maximum number of configuration versions kept.
pub const MAX_CONFIG_VERSIONS: usize = 50;

pub(super) fn open(view: &dyn View, cluster: &mut Cluster) -> Result<(), MachineError> {
    for_each_row(view, keys::VERSIONS, |_, value| {
        let configuration = Configuration::from(decode::<proto::Configuration>(value)?);
        cluster.history.push(configuration.note());
        cluster.configuration = Some(configuration);
        Ok(())
    })
}

/// Activates the next version, if the command is based on the active one.
pub(super) fn push(
    cluster: &mut Cluster,
    configure: Configure,
    changes: &mut dyn Changes,
) -> CommandResult {
    let active = cluster.configuration.as_ref().map_or(0, |c| c.version);
    let Some(row) = configure.configuration else { return CommandResult::Refused };
    if configure.expected_version != active || row.files.is_empty() {
        return CommandResult::Refused;
    }
    let row = proto::Configuration { version: active + 1, ..row };
    changes.put(Table::State, &keys::version_row(row.version), &row.encode_to_vec());
    let version = row.version;
    let configuration = Configuration::from(row);
    cluster.history.push(configuration.note());
    cluster.configuration = Some(configuration);
    trim_history(cluster, changes);
    CommandResult::Number(version)
}

/// Stores a configuration under the version number that it has in the backup. If that number is
/// above the active version's, the configuration becomes active; otherwise it is only added to the
/// history.
pub(super) fn restore(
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
    trim_history(cluster, changes);
    true
}

fn trim_history(cluster: &mut Cluster, changes: &mut dyn Changes) {
    while cluster.history.len() > MAX_CONFIG_VERSIONS {
        let oldest = cluster.history.remove(0);
        changes.delete(Table::State, &keys::version_row(oldest.version));
    }
}
