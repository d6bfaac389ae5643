//! Zone fault tolerance and zone warnings for `cluster status`.

use std::collections::BTreeSet;

use convoy_base::id::NodeId;
use convoy_proto::admin::HealthFinding;
use convoy_proto::finding::Kind;
use convoy_state::health::Judgement;
use convoy_state::meta::model::Cluster;

use super::groups::names;
use crate::cluster::quorum::{GroupVoters, tolerates};

/// Which zones the cluster can afford to lose.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct ZoneTolerance {
    /// Whether the loss of any one zone is tolerated.
    pub any: bool,
    /// The zones whose loss, one at a time, is tolerated.
    pub single: Vec<String>,
}

/// Computes which of the zones with a reachable member the cluster can afford to lose. A member
/// without a zone could be anywhere, so it is assumed to be lost with every zone.
pub(super) fn fault_tolerance(
    cluster: &Cluster,
    groups: &[GroupVoters<'_>],
    reachable: &BTreeSet<NodeId>,
    judgement: &Judgement,
) -> ZoneTolerance {
    let zone_of = |node: &NodeId| cluster.members.get(node)?.zone.as_ref();
    let zones: BTreeSet<&String> = reachable.iter().filter_map(zone_of).collect();
    let may_be_lost = |zone: &&String| {
        tolerates(groups, judgement, |node| zone_of(&node).is_none_or(|own| own == *zone))
    };
    let single: Vec<String> = zones.iter().copied().filter(may_be_lost).cloned().collect();
    ZoneTolerance { any: !zones.is_empty() && single.len() == zones.len(), single }
}

/// Warns if `cluster-zone` is missing on some members.
pub(super) fn warning(cluster: &Cluster) -> Option<HealthFinding> {
    let without = cluster.members.iter().filter(|(_, member)| member.zone.is_none());
    let without: Vec<NodeId> = without.map(|(node, _)| *node).collect();
    (!without.is_empty() && without.len() < cluster.members.len()).then(|| {
        let nodes = names(without);
        let text = format!("no cluster-zone on {nodes}: assumed to fail together with any zone");
        Kind::ZoneMissing.of(nodes, text)
    })
}

#[cfg(test)]
mod tests {
    use convoy_state::meta::model::Member;

    use super::*;

    /// Builds a cluster with one member per character of `zones`. The character is the name of the
    /// member's zone, or `-` for a member without a zone.
    fn cluster(zones: &str) -> Cluster {
        let member = |zone: char| Member {
            zone: (zone != '-').then(|| zone.to_string()),
            ..Member::default()
        };
        let members = (1..).map(NodeId).zip(zones.chars().map(member)).collect();
        Cluster { members, ..Cluster::default() }
    }

    #[test]
    fn a_zone_may_be_lost_when_every_group_keeps_a_majority_outside_it() {
        // Zones, voters of each group, nodes that are down, and the expected result.
        for (zones, groups, down, any, single) in [
            ("abcabc", &[&[1, 2, 3][..], &[4, 2, 6]][..], &[][..], true, "abc"),
            ("abcabc", &[&[1, 2, 3], &[1, 4, 2]], &[], false, "bc"),
            ("abcabc", &[&[1, 2, 3], &[4, 5, 6]], &[1], false, "a"),
            ("abcabc", &[&[1, 2, 3], &[4, 5, 6]], &[1, 4], false, ""),
            ("abcabc", &[&[1, 2, 3, 4, 5]], &[], true, "abc"),
            ("abcde", &[&[1, 2, 3, 4, 5]], &[5], true, "abcd"),
            ("aab", &[&[1, 2, 3]], &[], false, "b"),
            ("aaa", &[&[1, 2, 3]], &[], false, ""),
            ("ab-", &[&[1, 2, 3]], &[], false, ""),
            ("---", &[&[1, 2, 3]], &[], false, ""),
        ] {
            let cluster = cluster(zones);
            let up: BTreeSet<NodeId> =
                cluster.members.keys().copied().filter(|node| !down.contains(&node.0)).collect();
            let sets: Vec<[BTreeSet<NodeId>; 1]> =
                groups.iter().map(|ids| [ids.iter().copied().map(NodeId).collect()]).collect();
            let electorates: Vec<_> =
                sets.iter().map(|voters| GroupVoters { voters, fit: up.clone() }).collect();
            let found = fault_tolerance(
                &cluster,
                &electorates,
                &up,
                &convoy_state::health::MachineHealth::default().judgement(NodeId(1)),
            );
            let found = (found.any, found.single.concat());
            assert_eq!(found, (any, single.to_owned()), "{zones} {groups:?} without {down:?}");
        }
    }

    #[test]
    fn a_missing_zone_produces_a_warning() {
        assert!(warning(&cluster("-a-")).unwrap().text.contains("on n1 n3"));
        assert_eq!([warning(&cluster("abc")), warning(&cluster("---"))], [None, None]);
    }
}
