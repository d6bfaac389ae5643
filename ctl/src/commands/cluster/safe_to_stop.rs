//! Safe-to-stop check: waits until the cluster keeps its quorums without a drained node.

use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use convoy_proto::admin::{ClusterMember, ClusterStatusReply, MemberStanding};
use tokio::time::Instant;

use super::members;
use crate::client::Client;
use crate::commands::Done;
use crate::output::{Answer, Output};

/// Interval between polls of the cluster status.
const LOOK: Duration = Duration::from_millis(250);
/// How long to wait for unreachable nodes when no node is catching up.
const SILENCE: Duration = Duration::from_secs(10);

/// An overall timeout for a command, shared by all its consecutive waits.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Patience {
    since: Instant,
    most: Duration,
}

impl Patience {
    /// Starts the timeout now.
    pub(crate) fn new(most: Duration) -> Self {
        Self { since: Instant::now(), most }
    }

    pub(crate) fn is_over(&self, now: Instant) -> bool {
        now.duration_since(self.since) >= self.most
    }
}

/// What would happen to the cluster if the node were stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Others {
    /// The cluster keeps working.
    Work,
    /// The cluster stalls until another node has caught up.
    CatchUp,
    /// The cluster stalls until the stopped node is back.
    Stand,
}

impl Others {
    fn of(reply: &ClusterStatusReply, node: u64) -> Self {
        let is_alone = reply.members.len() < 2;
        if is_alone || reply.can_lose.contains(&node) {
            return Self::Work;
        }
        // Ignore members that are being removed: other nodes take over their replicas.
        let stays = |member: &&ClusterMember| member.standing() != MemberStanding::MemberRemoving;
        let staying = || reply.members.iter().filter(stays);
        if staying().count() > 2 && staying().all(|member| member.reachable) {
            Self::CatchUp
        } else {
            Self::Stand
        }
    }
}

/// Prints `answer` as soon as the drained node can safely be stopped, or fails after a timeout. If
/// `node` is `None`, it is the connected node.
pub(crate) async fn told(
    client: &mut Client,
    output: &Output,
    answer: Answer,
    node: Option<u64>,
    patience: Patience,
) -> Done {
    let (mut hopeful, mut watched) = (Instant::now(), io::stderr().is_terminal());
    loop {
        let reply = members::ask(client).await?;
        let (now, node) = (Instant::now(), node.unwrap_or(reply.me));
        match Others::of(&reply, node) {
            Others::Work => return Ok(output.answer(&answer)?),
            Others::CatchUp => hopeful = now,
            Others::Stand => {}
        }
        if patience.is_over(now) || now >= hopeful + SILENCE {
            let fault = format!(
                "n{node} is drained, but do not stop it yet: too few other nodes are reachable \
                 and up to date, so mail would wait until it is back. See mtactl cluster status; \
                 mtactl cluster undrain n{node} returns it to service."
            );
            return Err(output.found(&Answer::data(String::new(), answer.data), &fault));
        }
        if std::mem::take(&mut watched) {
            let waiting = "waiting until it is safe to stop";
            let _closed = writeln!(io::stderr(), "n{node} is drained; {waiting}");
        }
        tokio::time::sleep(LOOK).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_deadline_is_measured_from_its_creation() {
        let patience = Patience::new(Duration::from_secs(120));
        let after = |seconds| patience.since + Duration::from_secs(seconds);
        assert_eq!(
            [0, 119, 120, 240].map(|s| patience.is_over(after(s))),
            [false, false, true, true]
        );
    }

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
            (reply(&[true; 3], vec![1, 2, 3]), Others::Work),
            (reply(&[true; 3], vec![3]), Others::CatchUp),
            (replaced, Others::CatchUp),
            (reply(&[true, true, false], vec![]), Others::Stand),
            (reply(&[true; 2], vec![]), Others::Stand),
            (ClusterStatusReply::default(), Others::Work),
        ] {
            assert_eq!(Others::of(&reply, 2), expected, "{reply:?}");
        }
    }
}
