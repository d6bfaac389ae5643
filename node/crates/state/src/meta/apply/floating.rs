//! Applying changes to the assignments of floating addresses.

use std::sync::Arc;

use convoy_base::clock::Timestamp;
use convoy_proto::objects::Action;
use convoy_proto::storage as proto;
use prost::Message as _;

use super::keys;
use super::machine::EntryInfo;
use super::rows::{decode, for_each_row, number};
use crate::legacy::Feature;
use crate::machine::{Changes, CommandResult, MachineError, Table, View};
use crate::meta::actions;
use crate::meta::floating::{AppliedAssignments, Assignment, Assignments, Reassignment};
use crate::meta::model::{BadRow, Cluster, address_of};

/// Loads the assignments from the state.
pub(super) fn open(view: &dyn View) -> Result<AppliedAssignments, MachineError> {
    let mut assignments = Assignments::new();
    for_each_row(view, keys::ASSIGNMENTS, |key, value| {
        let address = key.strip_prefix(keys::ASSIGNMENTS).and_then(address_of);
        let row: proto::AddressAssignment = decode(value)?;
        assignments.insert(address.ok_or(BadRow("a floating address"))?, row.into());
        Ok(())
    })?;
    let index = number(view, keys::ASSIGNMENTS_APPLIED)?.unwrap_or(0);
    Ok(AppliedAssignments { index, assignments: Arc::new(assignments) })
}

/// Applies all changes and records their actions, or else refuses all of them.
pub(super) fn apply(
    applied: &mut AppliedAssignments,
    cluster: &Cluster,
    at: EntryInfo,
    batch: proto::AssignAddresses,
    changes: &mut dyn Changes,
) -> Result<CommandResult, MachineError> {
    if !Feature::FloatingAddresses.is_enabled_at(cluster.level) {
        return Ok(CommandResult::Refused);
    }
    let valid = batch.changes.iter().map(|change| validate(change, &applied.assignments, cluster));
    let Some(valid) = valid.collect::<Option<Vec<_>>>() else {
        return Ok(CommandResult::Refused);
    };
    applied.index = at.index;
    changes.put(Table::State, keys::ASSIGNMENTS_APPLIED, &at.index.to_be_bytes());
    let assignments = Arc::make_mut(&mut applied.assignments);
    for Reassignment { address, previous, next } in valid {
        let key = keys::assignment(address);
        let Some(next) = next else {
            changes.delete(Table::State, &key);
            assignments.remove(&address);
            continue;
        };
        let same_node = previous.filter(|previous| previous.node == next.node);
        let since = same_node.map_or(Timestamp(at.proposed_at), |previous| previous.since);
        let next = Assignment { since, ..next };
        changes.put(Table::State, &key, &proto::AddressAssignment::from(next).encode_to_vec());
        assignments.insert(address, next);
    }
    for action in batch.actions {
        actions::append(Action { at: at.proposed_at, ..action }, changes)?;
    }
    Ok(CommandResult::Done)
}

/// Decodes a change; `None` if it is malformed, out of date or for a node that is not a member.
fn validate(
    change: &proto::assign_addresses::Reassignment,
    assignments: &Assignments,
    cluster: &Cluster,
) -> Option<Reassignment> {
    let address = address_of(&change.address)?;
    let [previous, next] = [change.previous, change.next].map(|row| row.map(Assignment::from));
    // A standalone node has no members.
    let is_member =
        |next: Assignment| cluster.members.is_empty() || cluster.members.contains_key(&next.node);
    (assignments.get(&address) == previous.as_ref() && next.is_none_or(is_member))
        .then_some(Reassignment { address, previous, next })
}
