//! The safe-to-stop check: waits until every Raft group would keep its quorum if a drained node
//! were stopped.

use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use convoy_proto::admin::{
    ClusterMember, ClusterStatusReply, ClusterStatusRequest, MemberStanding,
};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::client::Client;
use crate::commands::CommandStatus;
use crate::deadline::Deadline;
use crate::error::Error;
use crate::format::plain;
use crate::output::{CommandOutput, Output};

/// Interval between polls of the cluster status.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long to wait for unreachable nodes when no node is catching up.
const UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(10);

/// What would happen to the cluster if the node were stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StopImpact {
    /// The cluster keeps working.
    Safe,
    /// The cluster stalls until another node has caught up.
    StallsUntilCaughtUp,
    /// The cluster stalls until the stopped node is back.
    StallsUntilBack,
}

impl StopImpact {
    fn of(reply: &ClusterStatusReply, node: u64) -> Self {
        let is_alone = reply.members.len() < 2;
        if is_alone || reply.can_lose.contains(&node) {
            return Self::Safe;
        }
        // Ignore members that are being removed: other nodes take over their replicas.
        let stays = |member: &&ClusterMember| member.standing() != MemberStanding::MemberRemoving;
        let staying = || reply.members.iter().filter(stays);
        if staying().count() > 2 && staying().all(|member| member.reachable) {
            Self::StallsUntilCaughtUp
        } else {
            Self::StallsUntilBack
        }
    }
}

/// Prints `answer` as soon as the drained node can safely be stopped, or fails after a timeout. If
/// `node` is `None`, it is the connected node.
pub(crate) async fn wait_until_safe(
    client: &mut Client,
    output: &Output,
    mut answer: CommandOutput,
    node: Option<u64>,
    deadline: Deadline,
) -> CommandStatus {
    let (mut last_catching_up, mut show_progress) = (Instant::now(), io::stderr().is_terminal());
    loop {
        let reply = fetch_status(client).await?;
        let (now, node) = (Instant::now(), node.unwrap_or(reply.me));
        match StopImpact::of(&reply, node) {
            StopImpact::Safe => {
                answer.text += &sole_sender_warning(&reply, node);
                if answer.data.is_object() {
                    answer.data["soleSenders"] = sole_senders(&reply, Some(node));
                }
                return Ok(output.answer(&answer)?);
            }
            StopImpact::StallsUntilCaughtUp => last_catching_up = now,
            StopImpact::StallsUntilBack => {}
        }
        if deadline.is_over(now) || now >= last_catching_up + UNREACHABLE_TIMEOUT {
            let fault = format!(
                "n{node} is drained, but do not stop it yet: too few other nodes are reachable \
                 and up to date, so mail would wait until it is back. See mtactl cluster status; \
                 mtactl cluster undrain n{node} returns it to service."
            );
            return Err(output.fail_with(&CommandOutput::data(String::new(), answer.data), &fault));
        }
        if std::mem::take(&mut show_progress) {
            let waiting = "waiting until it is safe to stop";
            let _closed = writeln!(io::stderr(), "n{node} is drained; {waiting}");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Names the virtual MTAs whose source addresses are only on `node`.
pub(super) fn sole_sender_warning(reply: &ClusterStatusReply, node: u64) -> String {
    let own = reply.sole_senders.iter().find(|it| it.nodes == [node]);
    own.map(|it| format!("warning: {}\n", plain(&it.text))).unwrap_or_default()
}

/// The nodes that virtual MTAs depend on, or only the entry of `node`.
pub(super) fn sole_senders(reply: &ClusterStatusReply, node: Option<u64>) -> Value {
    let all = reply.sole_senders.iter().filter(|it| node.is_none_or(|node| it.nodes == [node]));
    all.map(|it| json!({"nodes": it.nodes, "vmtas": it.vmtas, "addresses": it.addresses})).collect()
}

/// Fetches the cluster status from the node.
pub(super) async fn fetch_status(client: &mut Client) -> Result<ClusterStatusReply, Error> {
    Ok(client.cluster_status(ClusterStatusRequest {}).await?.into_inner())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_may_be_stopped_if_the_cluster_keeps_working() {
        let reply = |reachable: &[bool], can_lose| {
            let member = |reachable: &bool| ClusterMember {
                reachable: *reachable,
                ..ClusterMember::default()
            };
            let members = reachable.iter().map(member).collect();
            ClusterStatusReply { members, can_lose, ..ClusterStatusReply::default() }
        };
        let mut replaced = reply(&[true, true, true, false], vec![]);
        replaced.members[3].set_standing(MemberStanding::MemberRemoving);
        for (reply, expected) in [
            (reply(&[true; 3], vec![1, 2, 3]), StopImpact::Safe),
            (reply(&[true; 3], vec![3]), StopImpact::StallsUntilCaughtUp),
            (replaced, StopImpact::StallsUntilCaughtUp),
            (reply(&[true, true, false], vec![]), StopImpact::StallsUntilBack),
            (reply(&[true; 2], vec![]), StopImpact::StallsUntilBack),
            (ClusterStatusReply::default(), StopImpact::Safe),
        ] {
            assert_eq!(StopImpact::of(&reply, 2), expected, "{reply:?}");
        }
    }
}
