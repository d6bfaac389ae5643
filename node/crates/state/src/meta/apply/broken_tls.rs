//! Applying changes to the list of hosts whose TLS is broken.

use convoy_proto::storage::cluster_change::BrokenTls;
use prost::Message;

use super::keys;
use super::machine::EntryInfo;
use super::rows::{decode, for_each_row};
use crate::machine::{Changes, CommandResult, MachineError, Table, View};
use crate::meta::model::{BrokenHost, Cluster};

/// The maximum number of hosts recorded as having broken TLS.
const MAX_BROKEN_HOSTS: usize = 4096;

pub(super) fn open(view: &dyn View, cluster: &mut Cluster) -> Result<(), MachineError> {
    for_each_row(view, keys::BROKEN, |_, value| {
        let host = BrokenHost::read(decode(value)?)?;
        cluster.broken_tls.insert((host.host, host.verifies), host);
        Ok(())
    })
}

/// Removes the hosts that an operator names, or else adds hosts and removes the expired ones.
pub(super) fn apply(
    cluster: &mut Cluster,
    at: EntryInfo,
    broken: BrokenTls,
    changes: &mut dyn Changes,
) -> Result<CommandResult, MachineError> {
    if !broken.forget.is_empty() {
        let removed = remove(cluster, changes, |host| host.is_meant_by(&broken.forget));
        return Ok(CommandResult::Changed(removed));
    }
    remove(cluster, changes, |host| host.until.0 <= at.proposed_at);
    let known = &mut cluster.broken_tls;
    for row in broken.hosts {
        let host = BrokenHost::read(row.clone())?;
        let key = (host.host, host.verifies);
        if known.len() < MAX_BROKEN_HOSTS || known.contains_key(&key) {
            changes.put(Table::State, &keys::broken(key.0, key.1), &row.encode_to_vec());
            known.insert(key, host);
        }
    }
    Ok(CommandResult::Done)
}

/// Removes the hosts that match, and returns their number.
fn remove(
    cluster: &mut Cluster,
    changes: &mut dyn Changes,
    matches: impl Fn(&BrokenHost) -> bool,
) -> u64 {
    let before = cluster.broken_tls.len();
    cluster.broken_tls.retain(|(address, verifies), host| {
        let is_removed = matches(host);
        if is_removed {
            changes.delete(Table::State, &keys::broken(*address, *verifies));
        }
        !is_removed
    });
    (before - cluster.broken_tls.len()) as u64
}
