//! Applying changes of membership: bootstrapping the cluster, and admitting, describing and
//! removing members.

use convoy_base::clock::Timestamp;
use convoy_base::id::NodeId;
use convoy_proto::storage as proto;
use convoy_proto::storage::cluster_change::{Admit, Describe, Found, SetStanding};
use prost::Message;

use super::machine::EntryInfo;
use super::rows::{decode, for_each_row, number};
use super::{join_tokens, keys};
use crate::machine::{Changes, CommandResult, MachineError, Table, View};
use crate::meta::model::{Cluster, Identity, Member, MemberLifecycle, standing};

/// Loads the cluster's identity, its members and the next node id.
pub(super) fn open(view: &dyn View, cluster: &mut Cluster) -> Result<(), MachineError> {
    if let Some(row) = view.get(Table::State, keys::IDENTITY)? {
        cluster.identity = Some(Identity::from(decode::<proto::ClusterIdentity>(&row)?));
    }
    cluster.next_node = number(view, keys::NEXT_NODE)?.unwrap_or(0);
    for_each_row(view, keys::MEMBERS, |_, value| {
        let row: proto::Member = decode(value)?;
        cluster.members.insert(NodeId(row.node_id), Member::read(row)?);
        Ok(())
    })
}

pub(super) fn bootstrap(
    cluster: &mut Cluster,
    found: Found,
    changes: &mut dyn Changes,
) -> Result<CommandResult, MachineError> {
    let (Some(identity), Some(member)) = (found.identity, found.member) else {
        return Ok(CommandResult::Refused);
    };
    if cluster.identity.is_some() {
        return Ok(CommandResult::Refused);
    }
    changes.put(Table::State, keys::IDENTITY, &identity.encode_to_vec());
    cluster.identity = Some(identity.into());
    let node = NodeId(member.node_id);
    set_next_node(cluster, node.0 + 1, changes);
    let member = Member::read(member)?;
    put_member(cluster, node, member, changes);
    Ok(CommandResult::Number(node.0))
}

/// Consumes a join token and assigns the next node id to a new member.
pub(super) fn admit(
    cluster: &mut Cluster,
    at: EntryInfo,
    admit: Admit,
    changes: &mut dyn Changes,
) -> CommandResult {
    let Ok(hash) = <[u8; 32]>::try_from(admit.token_hash.as_ref()) else {
        return CommandResult::Refused;
    };
    join_tokens::expire(cluster, Timestamp(at.proposed_at), changes);
    let claim = <[u8; 32]>::try_from(admit.claim.as_ref()).ok();
    let mut members = cluster.members.iter();
    if let Some((node, _)) = members.find(|(_, m)| claim.is_some() && m.claim == claim) {
        return CommandResult::Number(node.0);
    }
    let Some(token) = join_tokens::consume(cluster, &hash, changes) else {
        return CommandResult::Refused;
    };
    // A node that cannot read the cluster's current format could not follow the log.
    if admit.level < cluster.level {
        return CommandResult::Refused;
    }
    let node = NodeId(cluster.next_node);
    set_next_node(cluster, node.0 + 1, changes);
    let member = Member {
        address: admit.address,
        name: admit.name,
        level: admit.level,
        version: admit.version,
        admitted_at: Timestamp(at.proposed_at),
        replaces: token.replaces,
        claim,
        zone: cluster.storable_zone(Some(admit.zone)),
        ..Member::default()
    };
    put_member(cluster, node, member, changes);
    CommandResult::Number(node.0)
}

pub(super) fn describe(
    cluster: &mut Cluster,
    describe: Describe,
    changes: &mut dyn Changes,
) -> Result<CommandResult, MachineError> {
    let node = NodeId(describe.node_id);
    let Some(known) = cluster.members.get(&node) else {
        return Ok(CommandResult::Refused);
    };
    // A member without an address would be unreachable, and no node could even notify it of the
    // problem.
    if describe.address.is_empty() {
        return Ok(CommandResult::Refused);
    }
    let updated = Member::read(proto::Member {
        address: describe.address,
        name: describe.name,
        level: describe.level,
        version: describe.version,
        egress_addresses: describe.egress_addresses,
        configuration_refused: describe.configuration_refused,
        configuration_version: describe.configuration_version,
        leaving: describe.leaving,
        trust: describe.trust,
        disk_full: describe.disk_full,
        zone: cluster.storable_zone(Some(describe.zone)).unwrap_or_default(),
        ..known.row(node)
    })?;
    put_member(cluster, node, updated, changes);
    Ok(CommandResult::Done)
}

pub(super) fn set_standing(
    cluster: &mut Cluster,
    set: SetStanding,
    changes: &mut dyn Changes,
) -> CommandResult {
    let node = NodeId(set.node_id);
    let (Some(new), Some(known)) = (standing(set.standing), cluster.members.get(&node)) else {
        return CommandResult::Refused;
    };
    // A removal cannot be undone once replicas are moving away. The exception is a sole
    // surviving node, which holds all replicas.
    let leaves = known.standing == MemberLifecycle::Removing && !cluster.has_all_alone(node);
    if leaves && new != MemberLifecycle::Removing {
        return CommandResult::Refused;
    }
    // At least one member must remain to take over the replicas.
    let others = cluster.members.iter();
    let mut staying =
        others.filter(|(id, m)| **id != node && m.standing != MemberLifecycle::Removing);
    if new == MemberLifecycle::Removing && staying.next().is_none() {
        return CommandResult::Refused;
    }
    let member = Member { standing: new, ..known.clone() };
    put_member(cluster, node, member, changes);
    CommandResult::Done
}

pub(super) fn forget(
    cluster: &mut Cluster,
    node: NodeId,
    changes: &mut dyn Changes,
) -> CommandResult {
    if !cluster.may_forget(node) {
        return CommandResult::Refused;
    }
    changes.delete(Table::State, &keys::member(node));
    cluster.members.remove(&node);
    CommandResult::Done
}

fn set_next_node(cluster: &mut Cluster, next: u64, changes: &mut dyn Changes) {
    cluster.next_node = next;
    changes.put(Table::State, keys::NEXT_NODE, &next.to_be_bytes());
}

fn put_member(cluster: &mut Cluster, node: NodeId, member: Member, changes: &mut dyn Changes) {
    changes.put(Table::State, &keys::member(node), &member.row(node).encode_to_vec());
    cluster.members.insert(node, member);
}
