//! Applying changes to the placement of groups and to the replication factor.

use convoy_base::id::{GroupId, NodeId};
use convoy_proto::storage as proto;
use convoy_proto::storage::cluster_change::Place;
use prost::Message;

use super::keys;
use super::rows::{decode, for_each_row, number};
use crate::machine::{Changes, CommandResult, MachineError, Table, View};
use crate::meta::model::{BadRow, Cluster, Placement, ReplicationFactor};

/// Loads the placements and the replication factor, which has no row until it is set.
pub(super) fn open(view: &dyn View, cluster: &mut Cluster) -> Result<(), MachineError> {
    if let Some(voters) = number(view, keys::REPLICATION_FACTOR)? {
        let factor = ReplicationFactor::new(voters);
        cluster.replication_factor = factor.ok_or(BadRow("the replication factor"))?;
    }
    for_each_row(view, keys::PLACEMENTS, |key, value| {
        let group = keys::group_of(key).ok_or(BadRow("a placement"))?;
        let row: proto::Placement = decode(value)?;
        cluster.placement.insert(group, row.into());
        Ok(())
    })
}

/// Sets the target placement of a group.
pub(super) fn place(
    cluster: &mut Cluster,
    place: Place,
    changes: &mut dyn Changes,
) -> CommandResult {
    let (group, placement) = read(place);
    let known = |node: &NodeId| cluster.members.contains_key(node);
    let mut all = placement.voters.iter().chain(&placement.learners);
    if placement.voters.is_empty() || !all.all(known) {
        return CommandResult::Refused;
    }
    // If only the preferred leader changes, no replica has to move, so `reached` stays true.
    let set = |p: &Placement| (sorted(&p.voters), sorted(&p.learners));
    let known = cluster.placement.get(&group);
    let reached = known.is_some_and(|known| known.reached && set(known) == set(&placement));
    put_placement(cluster, group, Placement { reached, ..placement }, changes);
    CommandResult::Done
}

/// Records that a group has reached its placement, unless the target has changed since.
pub(super) fn reached(
    cluster: &mut Cluster,
    place: Place,
    changes: &mut dyn Changes,
) -> CommandResult {
    let (group, placement) = read(place);
    match cluster.placement.get(&group) {
        Some(known) if known.is_same(&placement) => {
            let reached = Placement { reached: true, ..known.clone() };
            put_placement(cluster, group, reached, changes);
            CommandResult::Done
        }
        Some(_) | None => CommandResult::Refused,
    }
}

pub(super) fn set_factor(
    cluster: &mut Cluster,
    voters: u64,
    changes: &mut dyn Changes,
) -> CommandResult {
    let Some(factor) = ReplicationFactor::new(voters) else { return CommandResult::Refused };
    changes.put(Table::State, keys::REPLICATION_FACTOR, &voters.to_be_bytes());
    cluster.replication_factor = factor;
    CommandResult::Done
}

fn read(place: Place) -> (GroupId, Placement) {
    (GroupId(place.group), place.placement.unwrap_or_default().into())
}

fn put_placement(
    cluster: &mut Cluster,
    group: GroupId,
    placement: Placement,
    changes: &mut dyn Changes,
) {
    let row = proto::Placement::from(&placement);
    changes.put(Table::State, &keys::place(group), &row.encode_to_vec());
    cluster.placement.insert(group, placement);
}

fn sorted(nodes: &[NodeId]) -> Vec<NodeId> {
    let mut sorted = nodes.to_vec();
    sorted.sort_unstable();
    sorted
}
