//! Logging of quorum loss. Mail in a group without a quorum has to wait, and these log lines give
//! operators the reason and the time. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use convoy_base::clock::Instant;
use convoy_base::id::{GroupId, NodeId};
use convoy_state::model::RaftGroupStatus;

/// How long a group must lack a quorum before it is logged. An election finishes within this time
/// if one is possible.
const LOG_AFTER: Duration = Duration::from_secs(5);

/// Tracks this node's groups that have no quorum.
#[derive(Debug, Default)]
pub(crate) struct QuorumLog {
    missing: BTreeMap<GroupId, Instant>,
    logged: BTreeSet<GroupId>,
}

impl QuorumLog {
    /// Checks the groups of `me` and returns log lines for those that lost or regained their
    /// quorum.
    pub(crate) fn observe(
        &mut self,
        me: NodeId,
        groups: &[RaftGroupStatus],
        now: Instant,
    ) -> Vec<String> {
        let is_here =
            |one: &&RaftGroupStatus| one.voters.contains(&me) || one.learners.contains(&me);
        let stuck = groups.iter().filter(is_here).filter(|one| !one.is_led(me));
        let stuck: BTreeSet<GroupId> = stuck.map(|one| one.group).collect();
        self.missing.retain(|group, _| stuck.contains(group));
        for group in stuck {
            self.missing.entry(group).or_insert(now);
        }
        let long = |since: &Instant| now.saturating_duration_since(*since) >= LOG_AFTER;
        let gone = self.missing.iter().filter(|(_, since)| long(since)).map(|(group, _)| *group);
        let gone: Vec<GroupId> = gone.filter(|group| !self.logged.contains(group)).collect();
        let back = self.logged.iter().filter(|group| !self.missing.contains_key(group));
        let back: Vec<GroupId> = back.copied().collect();
        self.logged.retain(|group| !back.contains(group));
        self.logged.extend(&gone);
        let mut lines = Vec::new();
        if !gone.is_empty() {
            lines.push(format!(
                "no quorum for {}: their data is unavailable until more nodes are back (see \
                 mtactl cluster status)",
                names(&gone)
            ));
        }
        if !back.is_empty() {
            lines.push(format!("quorum restored for {}", names(&back)));
        }
        lines
    }
}

fn names(groups: &[GroupId]) -> String {
    groups.iter().map(GroupId::to_string).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use convoy_base::clock::monotonic;

    use super::*;

    #[test]
    fn quorum_loss_and_recovery_are_each_logged_once() {
        let (me, other, start) = (NodeId(1), NodeId(2), monotonic());
        // Builds a group led by `leader`. `seconds` is the time since this node last heard from the
        // other node.
        let group = |leader: Option<NodeId>, seconds| RaftGroupStatus {
            group: GroupId(2),
            leader,
            voters: [me, other, NodeId(3)].into(),
            heard: [(other, Duration::from_secs(seconds))].into(),
            ..RaftGroupStatus::default()
        };
        let elsewhere = RaftGroupStatus { group: GroupId(3), ..RaftGroupStatus::default() };
        let mut quorum_log = QuorumLog::default();
        for (second, leader, heard, expected) in [
            (0, Some(other), 0, ""),
            (1, None, 0, ""),
            (2, Some(me), 0, ""),
            (10, Some(me), 9, ""),
            (14, None, 9, ""),
            (15, Some(other), 9, "no quorum for p0: "),
            (16, None, 9, ""),
            (17, Some(other), 0, "quorum restored for p0"),
            (18, Some(other), 0, ""),
        ] {
            let groups = [group(leader, heard), elsewhere.clone()];
            let logged =
                quorum_log.observe(me, &groups, start + Duration::from_secs(second)).concat();
            let is_expected =
                logged.starts_with(expected) && logged.is_empty() == expected.is_empty();
            assert!(is_expected, "after {second} s: {logged}");
        }
    }
}
