//! Judges the health of the cluster from `cluster status` and the nodes' own reports. Only
//! `steady`, which fetches that status, performs I/O.

pub(super) mod steady;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use convoy_base::id::{GroupId, NodeId};
use convoy_presentation::absence::Absence;
use convoy_proto::admin::{
    ClusterGroup, ClusterMember, ClusterStatusReply, HealthFinding, HealthLevel, MemberStanding,
    NodeOverview, OverviewReply,
};
use convoy_proto::finding::{Area, Kind, highest};
use convoy_proto::machine::Silence;

use super::node::UP;

/// The state of a member that does not answer, and is not known to run.
const DOWN: &str = "down";

/// The report of each node that has sent one, by node id.
pub(super) type Reports = BTreeMap<u64, OverviewReply>;

/// The parts of the overview that concern health: level, headline, findings, nodes and missing.
pub(super) fn assess(
    status: &ClusterStatusReply,
    silences: &[Silence],
    reports: &Reports,
    of_addresses: Vec<HealthFinding>,
) -> OverviewReply {
    let (mut findings, others): (Vec<_>, Vec<_>) =
        status.findings.iter().cloned().partition(|one| one.level() == HealthLevel::Critical);
    findings.extend(uncounted(status));
    let (mut nodes, mut missing) = (Vec::new(), Vec::new());
    for member in &status.members {
        let report = reports.get(&member.node);
        let absence = Absence::of(member, status, silences);
        let silence = silences.iter().find(|silence| silence.node == member.node);
        let since_ms = silence.map_or(0, |silence| silence.since_ms);
        let of_node = member_findings(NodeId(member.node), absence.as_ref(), since_ms, report);
        let node = node_row(status, member, absence.as_ref(), report, highest(&of_node));
        if !is_complete(report) {
            missing.push(node.name.clone());
        }
        findings.extend(of_node);
        nodes.push(node);
    }
    if nodes.len() > 1 && nodes.iter().all(|node| node.state != UP) {
        findings.push(Kind::NoNodeAccepts.of("", "no node that answers accepts mail"));
    }
    findings.extend(of_addresses.into_iter().chain(redundancy(status)).chain(others));
    for external in reports.values().flat_map(|report| &report.external_findings) {
        // Several nodes can report the same finding.
        if !findings.iter().any(|one| one.text == external.text) {
            findings.push(external.clone());
        }
    }
    findings.sort_by_key(|one| Reverse(one.level));
    OverviewReply {
        level: highest(&findings).into(),
        headline: headline(status, &nodes, &findings),
        findings,
        nodes,
        missing,
        ..OverviewReply::default()
    }
}

fn is_complete(report: Option<&OverviewReply>) -> bool {
    report.is_some_and(|report| report.missing.is_empty())
}

fn partitions(status: &ClusterStatusReply) -> impl Iterator<Item = &ClusterGroup> {
    let others = [GroupId::META, GroupId::ACCOUNTING].map(|group| group.to_string());
    status.groups.iter().filter(move |group| !others.contains(&group.name))
}

fn uncounted(status: &ClusterStatusReply) -> Option<HealthFinding> {
    let leaderless = partitions(status).filter(|group| group.leader == 0).count();
    let text = format!("mail in {leaderless} partition(s) without a leader is not counted");
    (leaderless > 0).then(|| Kind::MailUncounted.of("", text))
}

fn member_findings(
    node: NodeId,
    absence: Option<&Absence>,
    absent_since_ms: u64,
    report: Option<&OverviewReply>,
) -> Vec<HealthFinding> {
    if let Some(absence) = absence {
        let kind = if absence.is_starting { Kind::NodeStarting } else { Kind::NodeDown };
        let finding = kind.of(node, &absence.statement).since(absent_since_ms);
        return vec![finding.with_step(&absence.next_step)];
    }
    let mut findings = report.map(|report| report.findings.clone()).unwrap_or_default();
    findings.retain(|one| report.is_none_or(|report| !report.external_findings.contains(one)));
    if !is_complete(report) {
        let text = format!("{node} reports no figures: it is starting, busy or an older version");
        findings.push(Kind::FiguresMissing.of(node, text));
    }
    findings
}

fn node_row(
    status: &ClusterStatusReply,
    member: &ClusterMember,
    absence: Option<&Absence>,
    report: Option<&OverviewReply>,
    level: HealthLevel,
) -> NodeOverview {
    let own = report.and_then(|report| report.nodes.first()).cloned();
    let state = match (member.standing(), &own) {
        _ if absence.is_some_and(|absence| absence.is_starting) => "starting",
        _ if absence.is_some() => DOWN,
        (MemberStanding::MemberRemoving, _) => "removing",
        (_, Some(own)) => &own.state,
        (MemberStanding::MemberDraining, None) => "draining",
        (MemberStanding::MemberActive | MemberStanding::Unspecified, None) => UP,
    };
    let led = partitions(status).filter(|group| group.leader == member.node);
    NodeOverview {
        id: member.node,
        name: unique_name(status, member),
        level: level.into(),
        state: state.to_owned(),
        led_partitions: led.count() as u64,
        ..own.unwrap_or_default()
    }
}

/// `missing` refers to rows by name, and a member can have the name of the one that it replaces.
fn unique_name(status: &ClusterStatusReply, member: &ClusterMember) -> String {
    let ClusterMember { node, name, .. } = member;
    if name.is_empty() {
        format!("n{node}")
    } else if status.members.iter().any(|other| other.node != *node && other.name == *name) {
        format!("{name} (n{node})")
    } else {
        name.clone()
    }
}

/// Warns if the failure of one more node could stop mail. A single node never has redundancy, which
/// the headline says instead.
fn redundancy(status: &ClusterStatusReply) -> Option<HealthFinding> {
    if status.members.len() < 2 || status.can_lose_any > 0 || has_lost_quorum(status) {
        return None;
    }
    let up = status.members.iter().filter(|member| member.reachable).map(|member| member.node);
    let needed = up.filter(|node| !status.can_lose.contains(node)).map(|node| format!("n{node}"));
    let needed = needed.collect::<Vec<_>>().join(" or ");
    let text = match status.can_lose.is_empty() || needed.is_empty() {
        true => "the cluster can lose no node".to_owned(),
        false => format!("mail would wait if {needed} failed"),
    };
    Some(Kind::NoRedundancy.of("", text))
}

fn has_lost_quorum(status: &ClusterStatusReply) -> bool {
    status.findings.iter().any(|one| one.is(Kind::NoMajority))
}

fn names(nodes: impl Iterator<Item = u64>) -> String {
    nodes.map(|node| format!("n{node}")).collect::<Vec<_>>().join(" ")
}

/// `findings` must have the most harmful first, and the silenced ones last.
pub(super) fn headline(
    status: &ClusterStatusReply,
    nodes: &[NodeOverview],
    findings: &[HealthFinding],
) -> String {
    let all = nodes.len();
    let has_unowned = findings.iter().any(|one| one.is(Kind::AddressUnowned));
    let down = || nodes.iter().filter(|one| one.state == DOWN).map(|one| one.id);
    let verb = if down().count() == 1 { "is" } else { "are" };
    let which = format!("{} of {all} nodes {verb} down ({})", down().count(), names(down()));
    // The nodes that are down explain the faults of replication and of floating addresses.
    let is_effect = |it: &HealthFinding| {
        it.level() == HealthLevel::Critical
            && matches!(it.area(), Some(Area::Cluster | Area::Node | Area::Address))
    };
    match (down().count(), findings.first()) {
        (_, Some(first)) if first.silenced_until_ms > 0 => {
            format!("All findings are silenced, such as: {}.", first.summary())
        }
        (1.., Some(first)) if !is_effect(first) => format!("Needs attention: {}.", first.summary()),
        (1.., _) if has_lost_quorum(status) => format!("Quorum is lost: {which}."),
        (1.., _) if has_unowned => format!("{which}, and a floating address has no owner."),
        (1.., _) => {
            let verb = if uncounted(status).is_some() { "are taking" } else { "have taken" };
            let margin = match status.can_lose_any {
                0 if status.can_lose.is_empty() => " Another failure would stop the cluster.",
                0 => " Another failure can stop the cluster.",
                _ => "",
            };
            format!("{which}. The others {verb} over the mail, and nothing is lost.{margin}")
        }
        (0, Some(first)) => {
            let statement = first.summary();
            match findings.iter().all(|one| one.is_advisory) {
                true => format!("The cluster is running, but {statement}."),
                false => format!("Needs attention: {statement}."),
            }
        }
        (0, None) if all < 2 => "The only node is up; its mail has no other replica.".to_owned(),
        (0, None) => {
            format!("All {all} nodes are up; the cluster can lose any {}.", status.can_lose_any)
        }
    }
}

#[cfg(test)]
mod tests;
