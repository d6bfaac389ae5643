//! The `cluster upgrade` command, which shows the members' versions and finishes a rolling upgrade.

use convoy_proto::admin as proto;
use convoy_proto::admin::{ClusterStatusReply, ClusterUpgradeReply, UpgradeMember};
use serde_json::{Value, json};

use crate::client::Client;
use crate::commands::CommandStatus;
use crate::format::plain;
use crate::output::{CommandOutput, Output};
use crate::table::Columns;

pub(crate) const EXAMPLES: &str = "Examples:
  mtactl cluster upgrade
  mtactl cluster upgrade --finish --dry-run
  mtactl --json cluster upgrade --finish

Each node can read a range of storage and network formats. The cluster writes one of them, which
the output calls its level. Upgraded nodes keep writing the old format until the upgrade is
finished; until then, any node can be downgraded again. --finish moves the cluster to the newest
format that any member reads, provided that all members read it. After that, versions that cannot
read this format cannot rejoin. --finish fails while a member is too old or unreachable.";

/// Shows the members' versions and formats. With `finish`, raises the cluster's level (its format
/// version).
pub(crate) async fn run(
    mut client: Client,
    output: &Output,
    finish: bool,
    dry_run: bool,
) -> CommandStatus {
    let request = proto::ClusterUpgradeRequest { finish, dry_run };
    let reply = client.cluster_upgrade(request).await?.into_inner();
    let data = data(&reply);
    if !finish {
        let text = format!("{}\n{}\n", members(&reply.members), progress_summary(&reply));
        return Ok(output.answer(&CommandOutput::data(text, data))?);
    }
    let text = members(&reply.members);
    if reply.objections.is_empty() {
        return Ok(output.answer(&CommandOutput {
            text,
            data,
            message: finish_message(&reply, dry_run),
        })?);
    }
    let text = format!("{text}\n{}", blockers(&reply));
    let message = format!("Nothing was done: the level stays {}.", reply.level);
    Err(output.fail_with(&CommandOutput::data(text, data), &message))
}

fn finish_message(reply: &ClusterUpgradeReply, dry_run: bool) -> String {
    let ClusterUpgradeReply { level, target, .. } = reply;
    match (reply.raised, target > level) {
        (true, _) => format!(
            "The level is {level} now. Versions that cannot read format {level} can no longer \
             rejoin."
        ),
        (false, true) if dry_run => {
            format!("The level would be raised from {level} to {target}. Nothing was done.")
        }
        (false, _) => {
            format!("Nothing to do: the level is {level}, the newest that any member supports.")
        }
    }
}

/// Summarises the progress of the upgrade and the next step.
fn progress_summary(reply: &ClusterUpgradeReply) -> String {
    let ClusterUpgradeReply { level, target, .. } = reply;
    if target <= level {
        return format!("Level: {level}, the newest that any member supports.");
    }
    if reply.objections.is_empty() {
        return format!(
            "Level: {level}. All members read format {target}: `mtactl cluster upgrade --finish` \
             raises it."
        );
    }
    let objections = blockers(reply);
    format!("Level: {level}. It cannot be raised to {target} yet:\n{}", objections.trim_end())
}

fn blockers(reply: &ClusterUpgradeReply) -> String {
    reply.objections.iter().map(|objection| format!("{}\n", plain(objection))).collect()
}

fn members(members: &[UpgradeMember]) -> String {
    Columns::of(members)
        .left("node", |member| format!("n{}", member.node))
        .left("name", |member| &member.name)
        .left("version", |member| &member.version)
        .left("formats", |member| formats(member.oldest_format, member.newest_format))
        .left("reachable", |member| {
            if member.reachable { "yes".to_owned() } else { format!("no: {}", member.unreachable) }
        })
        .text()
}

fn formats(oldest: u32, newest: u32) -> String {
    if oldest == newest { newest.to_string() } else { format!("{oldest} to {newest}") }
}

fn data(reply: &ClusterUpgradeReply) -> Value {
    let member = |m: &UpgradeMember| {
        json!({
            "node": m.node, "name": m.name, "version": m.version,
            "oldestFormat": m.oldest_format, "newestFormat": m.newest_format,
            "reachable": m.reachable, "unreachable": m.unreachable,
        })
    };
    json!({
        "level": reply.level,
        "target": reply.target,
        "raised": reply.raised,
        "objections": reply.objections,
        "member": reply.members.iter().map(member).collect::<Vec<_>>(),
    })
}

/// The line of `cluster status` that shows the level and any upgrade in progress.
pub(crate) fn line(status: &ClusterStatusReply) -> String {
    let level = status.level.max(1);
    let newest = status.members.iter().map(|member| member.level).max().unwrap_or(level);
    if newest <= level {
        return format!("Level: {level}");
    }
    let behind = status.members.iter().filter(|member| member.level < newest);
    let behind: Vec<String> = behind.map(|member| format!("n{}", member.node)).collect();
    if behind.is_empty() {
        return format!("Level: {level}; all members read {newest}: see mtactl cluster upgrade");
    }
    let behind = behind.join(" ");
    format!("Level: {level}; an upgrade to {newest} is in progress, not yet on {behind}")
}

#[cfg(test)]
mod tests;
