//! The `cluster status` call, which merges the views of all nodes, and the calls that change
//! membership.

mod groups;
mod sole_senders;
mod takeover;
mod warnings;
mod zones;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use convoy_base::id::{GroupId, NodeId};
use convoy_proto::admin as proto;
use convoy_state::health::Judgement;
use convoy_state::meta::model::{Cluster, Member, MemberLifecycle};
use convoy_state::model::RaftGroupStatus;
use tonic::Status;

use self::groups::{GroupViews, Groups, group_voters, groups, in_sync, leader, names, replicas};
pub(crate) use self::takeover::Leaders;
use self::warnings::warnings;
use super::machines::{self, Unwritable};
use super::quorum::{fault_tolerance, keeps_quorum};
use super::reports::{self, NodeReports, Views, collect_reports, known_cluster};
use super::wire::view;
use super::{addresses, upgrade};
use crate::ports::Ports;
use crate::rpc::fan_out::{self, Scope};
use crate::rpc::reply::refused;

/// Handles `cluster status`.
pub(crate) async fn status(ports: &Ports, scope: Scope) -> proto::ClusterStatusReply {
    let mut reply = replication_status(ports, scope).await;
    let cluster = ports.cluster.cluster();
    for member in &mut reply.members {
        let known = cluster.members.get(&NodeId(member.node)).into_iter();
        member
            .egress_addresses
            .extend(known.flat_map(|it| &it.egress_addresses).map(ToString::to_string));
    }
    let reachable = reply.members.iter().filter(|member| member.reachable);
    let warnings = machines::warnings(ports, reachable.map(|member| NodeId(member.node)));
    reply.warn(warnings);
    if scope == Scope::Everywhere {
        reply.warn(addresses::findings(ports));
        reply.sole_senders = sole_senders::find(&ports.runtime.config(), &reply);
        reply.all_findings.clone_from(&ports.monitor.findings.latest().all_findings);
    }
    reply
}

/// The cluster status without the warnings about machines and floating addresses, for the calls
/// that grade those themselves. It also lacks the members' source addresses.
pub(crate) async fn replication_status(ports: &Ports, scope: Scope) -> proto::ClusterStatusReply {
    let me = ports.cluster.me();
    if scope == Scope::Here {
        let views = ports.cluster.groups().iter().map(view).collect();
        let program = Some(reports::own_program());
        return proto::ClusterStatusReply { me: me.0, views, program, ..Default::default() };
    }
    let NodeReports { views, programs, missing, starting } = collect_reports(ports, scope).await;
    let cluster = known_cluster(ports);
    let programs = upgrade::members(&cluster, &programs, &missing);
    let judgement = ports.meta.health().judgement(me);
    let mut reply = overview(me, &cluster, &views, missing, &judgement);
    reply.members.iter_mut().for_each(|it| it.starting = Some(starting.contains(&it.node)));
    upgrade::show(&mut reply, &programs);
    reply.warn(zones::warning(&cluster));
    reply
}

/// Builds the status reply from the membership and the nodes' views. Performs no I/O.
fn overview(
    me: NodeId,
    cluster: &Cluster,
    views: &Views,
    missing: Vec<proto::Missing>,
    judgement: &Judgement,
) -> proto::ClusterStatusReply {
    let groups = groups(views);
    let reachable: BTreeSet<NodeId> = views.keys().copied().collect();
    let electorates: Vec<_> = groups.values().map(group_voters).collect();
    let survival = fault_tolerance(&electorates, &reachable, judgement);
    let zones = zones::fault_tolerance(cluster, &electorates, &reachable, judgement);
    let voter_sets = electorates.iter().flat_map(|group| group.voters);
    let factor = voter_sets.map(BTreeSet::len).min().unwrap_or(0);
    let number = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
    let findings = warnings(cluster, &groups, &reachable, &Unwritable::new(judgement));
    proto::ClusterStatusReply {
        cluster: cluster.identity.as_ref().map(|i| i.id.clone()).unwrap_or_default(),
        me: me.0,
        members: members(cluster, &groups, &missing),
        groups: groups.values().map(|(leading, of)| group(cluster, leading, of)).collect(),
        replication_factor: number(factor),
        configured_replication_factor: number(cluster.replication_factor.voters()),
        can_lose_any: survival.any,
        can_lose: survival.single.iter().map(|node| node.0).collect(),
        can_lose_any_zone: zones.any,
        can_lose_zones: zones.single,
        warnings: findings.iter().map(|one| one.text.clone()).collect(),
        findings,
        missing,
        level: cluster.level.max(1),
        ..Default::default()
    }
}

fn group(
    cluster: &Cluster,
    leading: &RaftGroupStatus,
    of: &BTreeMap<NodeId, &RaftGroupStatus>,
) -> proto::ClusterGroup {
    let current = in_sync(leading, of);
    let replica = |node: NodeId| {
        let seen = of.get(&node);
        proto::GroupReplica {
            node: node.0,
            reachable: seen.is_some(),
            last: seen.map_or(0, |view| view.last),
            applied: seen.map_or(0, |view| view.applied),
            lag: seen.map_or(0, |view| leading.last.saturating_sub(view.last)),
            in_sync: current.contains(&node),
        }
    };
    let ids = |nodes: &[NodeId]| nodes.iter().map(|node| node.0).collect();
    let placed = cluster.placement.get(&leading.group).cloned().unwrap_or_default();
    proto::ClusterGroup {
        name: leading.group.to_string(),
        leader: leader(of).map_or(0, |node| node.0),
        term: leading.term,
        voters: leading.voters.iter().map(|node| node.0).collect(),
        learners: leading.learners.iter().map(|node| node.0).collect(),
        last: leading.last,
        applied: leading.applied,
        replicas: replicas(leading).into_iter().map(replica).collect(),
        placed_voters: ids(&placed.voters),
        placed_learners: ids(&placed.learners),
        stalled: leading.stalled,
    }
}

fn members(
    cluster: &Cluster,
    groups: &Groups<'_>,
    missing: &[proto::Missing],
) -> Vec<proto::ClusterMember> {
    let count = |counted: &dyn Fn(&GroupViews<'_>) -> bool| {
        u32::try_from(groups.values().filter(|group| counted(group)).count()).unwrap_or(u32::MAX)
    };
    let member = |(node, member): (&NodeId, &Member)| {
        let gone = missing.iter().find(|gone| gone.node == node.0);
        proto::ClusterMember {
            node: node.0,
            name: cluster.shown_name(*node).to_owned(),
            address: member.address.clone(),
            standing: wire_standing(member.standing).into(),
            version: member.version.clone(),
            level: member.level,
            reachable: gone.is_none(),
            unreachable: gone.map(|gone| gone.reason.clone()).unwrap_or_default(),
            configuration_version: member.configuration_version,
            configuration_refused: member.configuration_refused.clone(),
            egress_addresses: Vec::new(),
            replaces: member.replaces.map_or(0, |node| node.0),
            leads: count(&|(_, of)| leader(of) == Some(*node)),
            leaving: member.leaving,
            replicas: count(&|(leading, _)| replicas(leading).contains(node)),
            oldest_level: 0,
            starting: None,
            zone: member.zone.clone().unwrap_or_default(),
        }
    };
    cluster.members.iter().map(member).collect()
}

/// Changes a member's state, for `cluster drain`, `undrain` and `remove`.
pub(crate) async fn set_standing(
    ports: &Ports,
    request: &proto::SetStandingRequest,
) -> Result<proto::SetStandingReply, Status> {
    let node = NodeId(request.node);
    let standing = match request.standing() {
        proto::MemberStanding::Unspecified => return Err(refused("a member state is required")),
        proto::MemberStanding::MemberActive => MemberLifecycle::Active,
        proto::MemberStanding::MemberDraining => MemberLifecycle::Draining,
        proto::MemberStanding::MemberRemoving => MemberLifecycle::Removing,
    };
    let cluster = ports.cluster.cluster();
    // A standalone node has no membership to update, so it only undrains itself.
    if standing == MemberLifecycle::Active
        && cluster.identity.is_none()
        && node == ports.cluster.me()
    {
        ports.runtime.undrain();
        return Ok(proto::SetStandingReply::default());
    }
    require_member(&cluster, node)?;
    if standing == MemberLifecycle::Removing && !request.yes {
        let NodeReports { views, .. } = collect_reports(ports, Scope::Everywhere).await;
        let objections = removal_blockers(&ports.cluster.cluster(), &views, node);
        if !objections.is_empty() {
            return Ok(proto::SetStandingReply { objections });
        }
    }
    ports.cluster.set_standing(node, standing).await?;
    if standing == MemberLifecycle::Active {
        undrain(ports, node).await;
    }
    Ok(proto::SetStandingReply::default())
}

/// Ends a drain that was started on `node` itself with `mtactl drain`. If the node is unreachable,
/// the error is ignored, because a restart ends such a drain anyway.
async fn undrain(ports: &Ports, node: NodeId) {
    if node == ports.cluster.me() {
        return ports.runtime.undrain();
    }
    let standing = proto::MemberStanding::MemberActive.into();
    let asked = fan_out::call_some(
        ports,
        fan_out::DEADLINE,
        |other| other == node,
        |mut peer| async move {
            let request = proto::SetStandingRequest { node: node.0, standing, yes: false };
            peer.set_standing(request).await
        },
    );
    let _silent = asked.await;
}

fn require_member(cluster: &Cluster, node: NodeId) -> Result<(), Status> {
    if cluster.identity.is_none() {
        return Err(Status::failed_precondition(
            "this node is not a member of a cluster: see mtactl cluster init --config FILE",
        ));
    }
    if !cluster.members.contains_key(&node) {
        let members = names(cluster.members.keys());
        return Err(Status::not_found(format!("there is no {node}; the members are {members}")));
    }
    Ok(())
}

/// The reasons why removing `node` would be unsafe. Performs no I/O.
fn removal_blockers(cluster: &Cluster, views: &Views, node: NodeId) -> Vec<String> {
    let mut reachable: BTreeSet<NodeId> = views.keys().copied().collect();
    reachable.remove(&node);
    let (mut last, mut stuck) = (Vec::new(), Vec::new());
    for (id, group) in groups(views) {
        let all = replicas(group.0);
        if !all.contains(&node) {
            continue;
        }
        if all.is_disjoint(&reachable) {
            last.push(id);
        } else if !keeps_quorum(&[group_voters(&group)], |other| other == node) {
            stuck.push(id);
        }
    }
    let mut objections = Vec::new();
    if !last.is_empty() {
        objections.push(format!(
            "{node} has the last reachable replica of {}: without it, their data is lost",
            names(last)
        ));
    }
    if !stuck.is_empty() {
        objections.push(format!(
            "without {node}, no majority is left for {}: they stall until {node} has handed its \
             replicas over, and permanently if it cannot",
            names(stuck)
        ));
    }
    let staying = cluster
        .members
        .iter()
        .filter(|(id, member)| **id != node && member.standing != MemberLifecycle::Removing);
    let (left, factor) = (staying.count(), cluster.replication_factor.voters());
    if left < factor {
        objections.push(format!(
            "{left} node(s) are left: groups have {left} replica(s) instead of {factor}"
        ));
    }
    objections
}

/// Timeout for a leadership transfer, which first waits for sessions to finish.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(70);

/// Handles `cluster transfer` by forwarding it to the group's leader. The leader is determined from
/// the views of all nodes, because this node may have no replica of the group.
pub(crate) async fn transfer(
    ports: &Ports,
    scope: Scope,
    request: &proto::TransferGroupRequest,
) -> Result<proto::TransferGroupReply, Status> {
    let (node, me) = (NodeId(request.node), ports.cluster.me());
    require_member(&ports.cluster.cluster(), node)?;
    let NodeReports { views, .. } = collect_reports(ports, scope).await;
    let groups = groups(&views);
    let Some((group, (leading, of))) =
        groups.iter().find(|(id, _)| id.to_string() == request.group)
    else {
        let all = names(groups.keys());
        let text = format!("there is no group {}; the groups are {all}", request.group);
        return Err(Status::not_found(text));
    };
    let (group, leader) = (*group, leader(of));
    if leader == Some(node) {
        return Ok(proto::TransferGroupReply {});
    }
    if !leading.voters.contains(&node) {
        return Err(Status::failed_precondition(format!(
            "{node} is not a voter in {group}: only {} can lead it",
            names(&leading.voters)
        )));
    }
    if let Some(leader) = leader.filter(|leader| *leader != me)
        && scope == Scope::Everywhere
    {
        return forward_transfer(ports, leader, group, request).await;
    }
    ports.cluster.transfer(group, node).await?;
    Ok(proto::TransferGroupReply {})
}

async fn forward_transfer(
    ports: &Ports,
    leader: NodeId,
    group: GroupId,
    request: &proto::TransferGroupRequest,
) -> Result<proto::TransferGroupReply, Status> {
    let asked = fan_out::call_some(
        ports,
        TRANSFER_TIMEOUT,
        |node| node == leader,
        |mut peer| {
            let request = request.clone();
            async move { peer.transfer_group(request).await }
        },
    );
    let (done, missing) = asked.await;
    match (done.is_empty(), missing.first()) {
        (false, _) => Ok(proto::TransferGroupReply {}),
        (true, Some(gone)) => Err(Status::unavailable(format!(
            "{leader} leads {group}, or is about to, and did not transfer it: {}",
            gone.reason
        ))),
        (true, None) => Err(Status::unavailable(format!("{leader} is not known"))),
    }
}

/// Handles `cluster balance`: every node transfers the groups whose preferred leader is another
/// node.
pub(crate) async fn balance(ports: &Ports, scope: Scope) -> Result<proto::BalanceReply, Status> {
    let others = fan_out::call_all(ports, scope, TRANSFER_TIMEOUT, |mut peer| async move {
        Ok(peer.balance(proto::BalanceRequest {}).await?.into_inner().moved)
    });
    let (own, (others, missing)) = tokio::join!(ports.cluster.balance(), others);
    let moved = own? + others.into_iter().map(|(_, moved)| moved).sum::<u64>();
    Ok(proto::BalanceReply { moved, missing })
}

const fn wire_standing(standing: MemberLifecycle) -> proto::MemberStanding {
    match standing {
        MemberLifecycle::Active => proto::MemberStanding::MemberActive,
        MemberLifecycle::Draining => proto::MemberStanding::MemberDraining,
        MemberLifecycle::Removing => proto::MemberStanding::MemberRemoving,
    }
}

#[cfg(test)]
mod tests;
