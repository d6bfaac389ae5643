//! The `cluster upgrade` call: reports the formats that the members can read, and finishes an
//! upgrade by raising the level (the cluster's format version). That cannot be undone, so every
//! member is asked for its current version, and an unreachable member blocks it.

use std::collections::BTreeMap;
use std::time::Duration;

use convoy_base::clock;
use convoy_base::id::NodeId;
use convoy_proto::admin as proto;
use convoy_proto::admin::UpgradeMember;
use convoy_proto::finding::Kind;
use convoy_state::format::Formats;
use convoy_state::meta::model::Cluster;
use tonic::Status;

use super::reports::{NodeReports, Programs, collect_reports, known_cluster};
use crate::ports::Ports;
use crate::rpc::fan_out::Scope;

/// How long to wait for the cluster state to record the new version of a node that has just
/// restarted.
const VERSION_RECORD_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval between polls of the cluster state during that wait.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Lists every member with its current version, or its last known version if it is unreachable.
pub(crate) fn members(
    cluster: &Cluster,
    programs: &Programs,
    missing: &[proto::Missing],
) -> Vec<UpgradeMember> {
    let member = |(node, member): (&NodeId, &convoy_state::meta::model::Member)| {
        let gone = missing.iter().find(|gone| gone.node == node.0);
        let known = || proto::Program {
            version: member.version.clone(),
            oldest_format: 0,
            newest_format: member.level,
        };
        let program = programs.get(node).cloned().unwrap_or_else(known);
        UpgradeMember {
            node: node.0,
            name: cluster.shown_name(*node).to_owned(),
            version: program.version,
            oldest_format: program.oldest_format.max(1),
            newest_format: program.newest_format.max(1),
            reachable: programs.contains_key(node),
            unreachable: gone.map(|gone| gone.reason.clone()).unwrap_or_default(),
        }
    };
    cluster.members.iter().map(member).collect()
}

/// Computes the target level and what blocks it. Performs no I/O.
fn plan(level: u32, members: Vec<UpgradeMember>) -> proto::ClusterUpgradeReply {
    let target = members.iter().map(|member| member.newest_format).max().unwrap_or(level);
    let target = target.max(level);
    let objections = match target > level {
        true => members.iter().filter_map(|member| blocker(target, member)).collect(),
        false => Vec::new(),
    };
    proto::ClusterUpgradeReply { level, target, members, objections, raised: false }
}

fn blocker(target: u32, member: &UpgradeMember) -> Option<String> {
    let UpgradeMember { node, version, oldest_format, newest_format, .. } = member;
    if !member.reachable {
        let why = match member.unreachable.as_str() {
            "" => String::new(),
            reason => format!(" ({reason})"),
        };
        return Some(format!(
            "n{node} is unreachable{why}: it may come back with an older version; start it or \
             remove it"
        ));
    }
    let reads = Formats { oldest: *oldest_format, newest: *newest_format };
    (reads.newest < target).then(|| {
        format!("n{node} is too old: {version} reads {reads}, and not {target}; upgrade it first")
    })
}

/// Handles `cluster upgrade`.
pub(crate) async fn upgrade(
    ports: &Ports,
    request: proto::ClusterUpgradeRequest,
) -> Result<proto::ClusterUpgradeReply, Status> {
    let NodeReports { programs, missing, .. } = collect_reports(ports, Scope::Everywhere).await;
    let cluster = known_cluster(ports);
    let mut reply = plan(cluster.level.max(1), members(&cluster, &programs, &missing));
    let possible = reply.objections.is_empty() && reply.target > reply.level;
    if request.finish && !request.dry_run && possible {
        let target = reply.target;
        await_format_support(ports, target).await;
        ports.cluster.raise_level(target).await?;
        (reply.level, reply.raised) = (target, true);
    }
    Ok(reply)
}

/// Waits until the cluster state records that all members can read `format`. If the wait times out,
/// the caller's attempt to raise the cluster's format version will be rejected.
async fn await_format_support(ports: &Ports, format: u32) {
    let until = clock::monotonic() + VERSION_RECORD_TIMEOUT;
    while ports.cluster.cluster().members.values().any(|member| member.level < format)
        && clock::monotonic() < until
    {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Updates a status reply with the members' current versions, and warns if they differ.
pub(crate) fn show(status: &mut proto::ClusterStatusReply, members: &[UpgradeMember]) {
    let mut versions: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for program in members {
        versions.entry(&program.version).or_default().push(format!("n{}", program.node));
        if let Some(member) = status.members.iter_mut().find(|m| m.node == program.node) {
            member.version.clone_from(&program.version);
            member.level = program.newest_format;
            member.oldest_level = if program.reachable { program.oldest_format } else { 0 };
        }
    }
    if versions.len() > 1 {
        let on =
            |(version, nodes): (&&str, &Vec<String>)| format!("{version} on {}", nodes.join(" "));
        let list: Vec<String> = versions.iter().map(on).collect();
        let text = format!("members run different versions: {}", list.join(", "));
        status.warn([Kind::MixedVersions.of("", text)]);
    }
}

#[cfg(test)]
mod tests;
