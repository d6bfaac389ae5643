//! `cluster upgrade`: which formats the programs of the members read, and the end of an upgrade, a
//! level that all of them read. There is no way back from it, so every member is asked for what it
//! runs now, and one that cannot be asked is an objection.

use std::collections::BTreeMap;
use std::time::Duration;

use convoy_base::clock;
use convoy_base::id::NodeId;
use convoy_proto::admin as proto;
use convoy_proto::admin::UpgradeMember;
use convoy_state::format::{FORMATS, Formats};
use convoy_state::meta::model::Cluster;
use tonic::Status;

use super::members::{Told, known_cluster, told};
use crate::rpc::fan_out::Scope;
use crate::service::Ports;

/// What the nodes that answered run.
pub(crate) type Programs = BTreeMap<NodeId, proto::Program>;

/// How long a node that has just started may take to be known with its new program.
const KNOWN_WITHIN: Duration = Duration::from_secs(5);
/// Between looks at that.
const LOOK: Duration = Duration::from_millis(50);

/// What this node runs.
pub(crate) fn own_program() -> proto::Program {
    proto::Program {
        version: convoy_base::VERSION.to_owned(),
        oldest_format: FORMATS.oldest,
        newest_format: FORMATS.newest,
    }
}

/// Every member with its program: the one that it runs, or was known with when it is not reached.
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
            name: member.name.clone(),
            version: program.version,
            oldest_format: program.oldest_format.max(1),
            newest_format: program.newest_format.max(1),
            reachable: programs.contains_key(node),
            unreachable: gone.map(|gone| gone.reason.clone()).unwrap_or_default(),
        }
    };
    cluster.members.iter().map(member).collect()
}

/// What may be done. Pure.
fn plan(level: u32, members: Vec<UpgradeMember>) -> proto::ClusterUpgradeReply {
    let target = members.iter().map(|member| member.newest_format).max().unwrap_or(level);
    let target = target.max(level);
    let objections = match target > level {
        true => members.iter().filter_map(|member| objection(target, member)).collect(),
        false => Vec::new(),
    };
    proto::ClusterUpgradeReply { level, target, members, objections, raised: false }
}

fn objection(target: u32, member: &UpgradeMember) -> Option<String> {
    let UpgradeMember { node, version, oldest_format, newest_format, .. } = member;
    if !member.reachable {
        let why = match member.unreachable.as_str() {
            "" => String::new(),
            reason => format!(" ({reason})"),
        };
        return Some(format!(
            "n{node} is not reached{why}: nobody knows with which program it comes back; start it \
             or remove it"
        ));
    }
    let reads = Formats { oldest: *oldest_format, newest: *newest_format };
    (reads.newest < target).then(|| {
        format!("n{node} is too old: {version} reads {reads}, and not {target}; upgrade it first")
    })
}

/// `cluster upgrade`.
pub(crate) async fn upgrade(
    ports: &Ports,
    request: proto::ClusterUpgradeRequest,
) -> Result<proto::ClusterUpgradeReply, Status> {
    let Told { programs, missing, .. } = told(ports, Scope::Everywhere).await;
    let cluster = known_cluster(ports);
    let mut reply = plan(cluster.level.max(1), members(&cluster, &programs, &missing));
    let possible = reply.objections.is_empty() && reply.target > reply.level;
    if request.finish && !request.dry_run && possible {
        let target = reply.target;
        known_to_read(ports, target).await;
        ports.cluster.raise_level(target).await?;
        tracing::info!("the level is raised to {target} by administrator");
        (reply.level, reply.raised) = (target, true);
    }
    Ok(reply)
}

/// Waits until the cluster's own record of all members says that they read `format`. When it does
/// not in time, raising the level is refused.
async fn known_to_read(ports: &Ports, format: u32) {
    let until = clock::monotonic() + KNOWN_WITHIN;
    while ports.cluster.cluster().members.values().any(|member| member.level < format)
        && clock::monotonic() < until
    {
        tokio::time::sleep(LOOK).await;
    }
}

/// Shows programs as they run now in a status, and warns when they differ.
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
        status.warnings.push(format!("members run different programs: {}", list.join(", ")));
    }
}

#[cfg(test)]
mod tests;
