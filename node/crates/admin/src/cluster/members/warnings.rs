//! The warnings of `cluster status` about groups and members.

use std::collections::{BTreeMap, BTreeSet};

use convoy_base::id::{GroupId, NodeId};
use convoy_proto::admin::HealthFinding;
use convoy_proto::finding::Kind;
use convoy_state::meta::model::{Cluster, MemberLifecycle, Placement};
use convoy_state::model::RaftGroupStatus;

use super::groups::{Groups, in_sync, is_behind, leader, names, replicas};
use crate::cluster::machines::Unwritable;
use crate::cluster::quorum::has_majority;

/// All warnings, the most serious first.
pub(super) fn warnings(
    cluster: &Cluster,
    groups: &Groups<'_>,
    reachable: &BTreeSet<NodeId>,
    unwritable: &Unwritable,
) -> Vec<HealthFinding> {
    let lagging = lagging(groups, unwritable);
    [unavailable(groups, reachable), moving(cluster, groups), lagging, members(cluster)].concat()
}

/// Warnings about groups that cannot commit.
fn unavailable(groups: &Groups<'_>, reachable: &BTreeSet<NodeId>) -> Vec<HealthFinding> {
    let (mut stuck, mut headless, mut stalled) = (Vec::new(), Vec::new(), Vec::new());
    let mut silent: BTreeSet<NodeId> = BTreeSet::new();
    for (id, (leading, of)) in groups {
        if !leading.voter_sets().iter().all(|voters| has_majority(voters, reachable)) {
            stuck.push(*id);
            silent.extend(leading.voter_sets().iter().flat_map(|it| it.difference(reachable)));
        } else if leader(of).is_none() {
            headless.push(*id);
        }
        if leading.stalled {
            stalled.push(*id);
        }
    }
    let mut warnings = Vec::new();
    if !stuck.is_empty() {
        let (all, these) = (stuck.len() == groups.len(), names(&stuck));
        let what = if all { "no mail is accepted or sent" } else { "their mail waits" };
        let text = format!(
            "no majority answers for {these}: {what} until more nodes are back (no answer from {})",
            names(&silent)
        );
        warnings.push(Kind::NoMajority.of("", text));
    }
    let (headless, stalled) = (names(headless), names(stalled));
    if !headless.is_empty() {
        warnings.push(Kind::NoLeader.of("", format!("no leader yet for {headless}")));
    }
    if !stalled.is_empty() {
        let text = format!("the log of {stalled} does not commit");
        warnings.push(Kind::LogStalled.of("", text));
    }
    warnings
}

/// Warnings about groups whose replicas do not match their placement yet.
fn moving(cluster: &Cluster, groups: &Groups<'_>) -> Vec<HealthFinding> {
    let mut moving: BTreeMap<BTreeSet<NodeId>, Vec<GroupId>> = BTreeMap::new();
    for (id, (leading, _)) in groups {
        if let Some(placed) = cluster.placement.get(id)
            && !is_placed(leading, placed)
        {
            let to = placed.voters.iter().chain(&placed.learners).copied().collect();
            moving.entry(to).or_default().push(*id);
        }
    }
    let warning = |(to, groups): (String, String)| {
        Kind::ReplicasMoving.of("", format!("replicas are moving to {to}: {groups}"))
    };
    moving.iter().map(|(to, groups)| (names(to), names(groups))).map(warning).collect()
}

fn is_placed(view: &RaftGroupStatus, placed: &Placement) -> bool {
    let voters: BTreeSet<NodeId> = placed.voters.iter().copied().collect();
    let learners: BTreeSet<NodeId> = placed.learners.iter().copied().collect();
    view.joint.is_empty() && view.voters == voters && view.learners == learners
}

/// Warnings about replicas that are reachable but not in sync. An `unwritable` node is left out,
/// because the warning about its disk gives the cause.
fn lagging(groups: &Groups<'_>, unwritable: &Unwritable) -> Vec<HealthFinding> {
    let mut lagging: BTreeMap<(NodeId, Kind), Vec<GroupId>> = BTreeMap::new();
    for (id, (leading, of)) in groups {
        let current = in_sync(leading, of);
        for node in replicas(leading).difference(&current).filter(|it| !unwritable.contains(**it)) {
            let kind = match of.get(node) {
                Some(view) if is_behind(leading, view) => Kind::ReplicaBehind,
                Some(_) if leader(of).is_some() => Kind::ReplicaOutOfSync,
                Some(_) | None => continue,
            };
            lagging.entry((*node, kind)).or_default().push(*id);
        }
    }
    let warning = |((node, kind), groups): ((NodeId, Kind), _)| {
        let state = if kind == Kind::ReplicaBehind { "catching up with" } else { "not in sync in" };
        kind.of(node, format!("{node} is {state} {}", names(groups)))
    };
    lagging.into_iter().map(warning).collect()
}

fn members(cluster: &Cluster) -> Vec<HealthFinding> {
    let active = cluster.configuration.as_ref().map_or(0, |c| c.version);
    let mut warnings = Vec::new();
    for (node, member) in &cluster.members {
        if !member.configuration_refused.is_empty() {
            let why = &member.configuration_refused;
            let text = format!("{node} does not run with version {active}: {why}");
            warnings.push(Kind::ConfigurationRefused.of(node, text));
        }
        if member.standing == MemberLifecycle::Removing {
            let text = format!("{node} is being removed: its replicas are moving to other nodes");
            warnings.push(Kind::NodeRemoving.of(node, text));
        }
    }
    warnings
}
