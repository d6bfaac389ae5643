//! What the log says of groups for which no majority answers: their mail waits, and whoever looks for
//! the reason finds it there with its time. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use convoy_base::clock::Instant;
use convoy_base::id::{GroupId, NodeId};
use convoy_state::model::GroupFigures;

/// Another leader is elected within this time, if there can be one.
const PATIENCE: Duration = Duration::from_secs(5);

/// Groups of this node without a majority.
#[derive(Debug, Default)]
pub(crate) struct Majorities {
    missing: BTreeMap<GroupId, Instant>,
    told: BTreeSet<GroupId>,
}

impl Majorities {
    /// Looks at the groups of `me`; gives lines for the log about what has changed.
    pub(crate) fn see(&mut self, me: NodeId, groups: &[GroupFigures], now: Instant) -> Vec<String> {
        let is_here = |one: &&GroupFigures| one.voters.contains(&me) || one.learners.contains(&me);
        let stuck = groups.iter().filter(is_here).filter(|one| !one.is_led(me));
        let stuck: BTreeSet<GroupId> = stuck.map(|one| one.group).collect();
        self.missing.retain(|group, _| stuck.contains(group));
        for group in stuck {
            self.missing.entry(group).or_insert(now);
        }
        let long = |since: &Instant| now.saturating_duration_since(*since) >= PATIENCE;
        let gone = self.missing.iter().filter(|(_, since)| long(since)).map(|(group, _)| *group);
        let gone: Vec<GroupId> = gone.filter(|group| !self.told.contains(group)).collect();
        let back = self.told.iter().filter(|group| !self.missing.contains_key(group));
        let back: Vec<GroupId> = back.copied().collect();
        self.told.retain(|group| !back.contains(group));
        self.told.extend(&gone);
        let mut lines = Vec::new();
        if !gone.is_empty() {
            lines.push(format!(
                "no majority answers for {}: what they hold waits until more nodes are back \
                 (mtactl cluster status)",
                names(&gone)
            ));
        }
        if !back.is_empty() {
            lines.push(format!("a majority answers for {} again", names(&back)));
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
    fn groups_that_stand_still_are_told_once_and_so_is_their_return() {
        let (me, other, start) = (NodeId(1), NodeId(2), monotonic());
        // Led by `leader`, who was heard of so many seconds ago; or, where that is this node, the
        // other one was.
        let group = |leader: Option<NodeId>, seconds| GroupFigures {
            group: GroupId(2),
            leader,
            voters: [me, other, NodeId(3)].into(),
            heard: [(other, Duration::from_secs(seconds))].into(),
            ..GroupFigures::default()
        };
        let elsewhere = GroupFigures { group: GroupId(3), ..GroupFigures::default() };
        let mut majorities = Majorities::default();
        for (second, leader, heard, expected) in [
            (0, Some(other), 0, ""),
            (1, None, 0, ""),
            (2, Some(me), 0, ""),
            (10, Some(me), 9, ""),
            (14, None, 9, ""),
            (15, Some(other), 9, "no majority answers for p0: "),
            (16, None, 9, ""),
            (17, Some(other), 0, "a majority answers for p0 again"),
            (18, Some(other), 0, ""),
        ] {
            let groups = [group(leader, heard), elsewhere.clone()];
            let told = majorities.see(me, &groups, start + Duration::from_secs(second)).concat();
            let is_expected = told.starts_with(expected) && told.is_empty() == expected.is_empty();
            assert!(is_expected, "after {second} s: {told}");
        }
    }
}
