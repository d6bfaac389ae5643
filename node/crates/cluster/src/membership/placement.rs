//! Replica placement by rendezvous hashing: computes from the membership where each Raft group
//! should be.
//!
//! Each group ranks the nodes in an order that depends only on the group and the node, so adding or
//! removing a node moves few replicas. A group's voters are the highest-ranked nodes that spread it
//! evenly over zones, up to the replication factor. All other nodes are learners of the meta group,
//! because every node needs its state.

use std::collections::{BTreeMap, BTreeSet};

use convoy_base::id::{GroupId, NodeId};
use convoy_state::meta::model::{Cluster, MemberLifecycle, Placement};
use sha2::{Digest as _, Sha256};

/// The desired placements of `groups` that differ from the cluster's current ones.
#[must_use]
pub fn changes(cluster: &Cluster, groups: &[GroupId]) -> Vec<(GroupId, Placement)> {
    let mut leads: BTreeMap<NodeId, usize> = cluster.active().map(|node| (node, 0)).collect();
    let mut changed = Vec::new();
    for group in groups {
        let Some(placement) = place(cluster, *group, &mut leads) else { continue };
        let known = cluster.placement.get(group);
        if known.is_none_or(|known| !known.is_same(&placement)) {
            changed.push((*group, placement));
        }
    }
    changed
}

/// Computes the placement of one group. `leads` counts the groups for which each node is the
/// preferred leader, and is updated for this group.
fn place(
    cluster: &Cluster,
    group: GroupId,
    leads: &mut BTreeMap<NodeId, usize>,
) -> Option<Placement> {
    let mut rest = candidates(cluster);
    rest.sort_by_key(|node| std::cmp::Reverse(weight(group, *node)));
    let mut nodes = take_voters(cluster, &mut rest);
    let fewest = nodes.iter().filter_map(|node| leads.get(node).map(|count| (*count, *node)));
    // Ties go to the highest-ranked node.
    let preferred = fewest.min_by_key(|(count, _)| *count).map(|(_, node)| node);
    if let Some(preferred) = preferred {
        *leads.entry(preferred).or_default() += 1;
        nodes.retain(|node| *node != preferred);
        nodes.insert(0, preferred);
    }
    let learners = if group == GroupId::META { rest } else { Vec::new() };
    (!nodes.is_empty()).then_some(Placement { voters: nodes, learners, reached: false })
}

/// The members that stay. A node that has rejoined counts only once the earlier member at its
/// address is being removed, because the two together would displace a healthy replica.
fn candidates(cluster: &Cluster) -> Vec<NodeId> {
    let staying = cluster.members.iter().filter(|(_, m)| m.standing != MemberLifecycle::Removing);
    let mut addresses = BTreeSet::new();
    let distinct = staying.filter(|(_, m)| m.address.is_empty() || addresses.insert(&m.address));
    distinct.map(|(node, _)| *node).collect()
}

/// Selects a group's voters and removes them from `ranked`. Each step picks the first node whose
/// zone has the fewest voters so far. A node without a zone counts as a zone of its own.
fn take_voters(cluster: &Cluster, ranked: &mut Vec<NodeId>) -> Vec<NodeId> {
    let zone = |node: &NodeId| cluster.members.get(node)?.zone.as_deref();
    let mut voters: Vec<NodeId> = Vec::new();
    while voters.len() < cluster.replication_factor.voters() {
        let voters_beside = |node: &NodeId| {
            voters.iter().filter(|voter| zone(node).is_some() && zone(voter) == zone(node)).count()
        };
        let best = (0..ranked.len()).min_by_key(|at| voters_beside(&ranked[*at]));
        let Some(best) = best else { break };
        voters.push(ranked.remove(best));
    }
    voters
}

fn weight(group: GroupId, node: NodeId) -> [u8; 32] {
    let mut hash = Sha256::new();
    hash.update(group.0.to_be_bytes());
    hash.update(node.0.to_be_bytes());
    hash.finalize().into()
}

#[cfg(test)]
mod tests {
    use convoy_state::meta::model::{Member, ReplicationFactor};

    use super::*;

    fn cluster(nodes: impl IntoIterator<Item = u64>) -> Cluster {
        let members = nodes.into_iter().map(|node| (NodeId(node), Member::default())).collect();
        Cluster { members, ..Cluster::default() }
    }

    fn groups(count: u32) -> Vec<GroupId> {
        (0..count).map(GroupId).collect()
    }

    fn apply(cluster: &mut Cluster, groups: &[GroupId]) -> usize {
        let changed = changes(cluster, groups);
        let count = changed.len();
        cluster.placement.extend(changed);
        assert!(changes(cluster, groups).is_empty(), "placement is stable");
        count
    }

    fn leaders(cluster: &Cluster) -> BTreeMap<NodeId, usize> {
        let mut leaders = BTreeMap::new();
        for placement in cluster.placement.values() {
            *leaders.entry(placement.voters[0]).or_default() += 1;
        }
        leaders
    }

    #[test]
    fn a_node_that_rejoins_displaces_only_its_earlier_self() {
        let (mut cluster, groups) = (cluster(1..=3), groups(14));
        let at_mx3 =
            |standing| Member { address: "mx3:2526".into(), standing, ..Member::default() };
        cluster.members.insert(NodeId(3), at_mx3(MemberLifecycle::Active));
        apply(&mut cluster, &groups);
        cluster.members.insert(NodeId(4), at_mx3(MemberLifecycle::Active));
        assert_eq!(apply(&mut cluster, &groups), 0);
        cluster.members.insert(NodeId(3), at_mx3(MemberLifecycle::Removing));
        apply(&mut cluster, &groups);
        for placement in cluster.placement.values() {
            let voters: BTreeSet<u64> = placement.voters.iter().map(|node| node.0).collect();
            assert_eq!(voters, [1, 2, 4].into());
        }
    }

    #[test]
    fn three_nodes_replicate_every_group_and_lead_a_third_each() {
        let mut cluster = cluster(1..=3);
        apply(&mut cluster, &groups(10));
        for placement in cluster.placement.values() {
            assert_eq!(placement.voters.len(), 3);
            assert!(placement.learners.is_empty());
        }
        let counts: BTreeSet<usize> = leaders(&cluster).into_values().collect();
        assert_eq!(counts, BTreeSet::from([3, 4]));
    }

    #[test]
    fn a_fourth_node_takes_over_no_more_than_its_share() {
        let groups = groups(34);
        let mut cluster = cluster(1..=3);
        apply(&mut cluster, &groups);
        let before = cluster.placement.clone();
        cluster.members.insert(NodeId(4), Member::default());
        apply(&mut cluster, &groups);
        let mut moved = 0;
        for (group, placement) in &cluster.placement {
            let old: BTreeSet<_> = before[group].voters.iter().collect();
            let new: BTreeSet<_> = placement.voters.iter().collect();
            let came: Vec<_> = new.difference(&old).collect();
            assert!(came.len() <= 1 && came.iter().all(|node| ***node == NodeId(4)));
            moved += came.len();
        }
        assert!((15..=34).contains(&moved), "{moved} of 34 replicas moved");
        let meta = &cluster.placement[&GroupId::META];
        assert_eq!((meta.voters.len(), meta.learners.len()), (3, 1));
        assert!(leaders(&cluster).values().all(|count| (6..=12).contains(count)));
    }

    #[test]
    fn draining_node_keeps_its_replicas_and_is_never_the_preferred_leader() {
        let mut cluster = cluster(1..=3);
        apply(&mut cluster, &groups(10));
        let member = Member { standing: MemberLifecycle::Draining, ..Member::default() };
        cluster.members.insert(NodeId(2), member);
        apply(&mut cluster, &groups(10));
        assert!(cluster.placement.values().all(|p| p.voters.contains(&NodeId(2))));
        assert_eq!(leaders(&cluster).get(&NodeId(2)), None);
    }

    #[test]
    fn a_node_that_is_removed_loses_its_replicas() {
        let mut cluster = cluster(1..=4);
        apply(&mut cluster, &groups(10));
        let member = Member { standing: MemberLifecycle::Removing, ..Member::default() };
        cluster.members.insert(NodeId(3), member);
        apply(&mut cluster, &groups(10));
        for placement in cluster.placement.values() {
            assert!(!placement.voters.contains(&NodeId(3)));
            assert_eq!(placement.voters.len(), 3);
        }
    }

    /// Builds a cluster with one member per letter of `zones`, in the zone of that name.
    fn zoned(zones: &str, replication_factor: ReplicationFactor) -> Cluster {
        let member = |zone: char| Member { zone: Some(zone.to_string()), ..Member::default() };
        let members = (1..).map(NodeId).zip(zones.chars().map(member)).collect();
        Cluster { members, replication_factor, ..Cluster::default() }
    }

    #[test]
    fn voters_are_spread_over_zones_as_evenly_as_the_nodes_allow() {
        use ReplicationFactor::{Five, Three};
        for (zones, factor, expected) in [
            ("aabbcc", Three, &[1, 1, 1][..]),
            ("aaaaabc", Three, &[1, 1, 1]),
            ("aabbccdd", Three, &[1, 1, 1]),
            ("aaabbb", Three, &[1, 2]),
            ("aaaa", Three, &[3]),
            ("aaabbbccc", Five, &[1, 2, 2]),
            ("aaaabc", Five, &[1, 1, 3]),
            ("abcc", Five, &[1, 1, 2]),
        ] {
            let mut cluster = zoned(zones, factor);
            apply(&mut cluster, &groups(34));
            for (group, placement) in &cluster.placement {
                let mut per_zone: BTreeMap<_, usize> = BTreeMap::new();
                for voter in &placement.voters {
                    *per_zone.entry(&cluster.members[voter].zone).or_default() += 1;
                }
                let mut counts: Vec<usize> = per_zone.into_values().collect();
                counts.sort_unstable();
                assert_eq!(counts, expected, "{group} in {zones}");
            }
            let meta = &cluster.placement[&GroupId::META];
            assert!(cluster.members.keys().all(|node| meta.names(*node)), "{zones}");
        }
    }

    #[test]
    fn without_zones_the_three_highest_ranked_nodes_vote() {
        let mut cluster = cluster(1..=7);
        apply(&mut cluster, &groups(34));
        for (group, placement) in &cluster.placement {
            let mut ranked: Vec<NodeId> = cluster.members.keys().copied().collect();
            ranked.sort_by_key(|node| std::cmp::Reverse(weight(*group, *node)));
            let rest = ranked.split_off(3);
            ranked.sort_by_key(|node| *node != placement.voters[0]);
            assert_eq!(placement.voters, ranked, "{group}");
            assert!(*group != GroupId::META || placement.learners == rest);
        }
    }

    #[test]
    fn five_replicas_include_the_three_from_before() {
        let mut cluster = zoned("aabbccc", ReplicationFactor::Three);
        apply(&mut cluster, &groups(34));
        let three = cluster.placement.clone();
        cluster.replication_factor = ReplicationFactor::Five;
        assert_eq!(apply(&mut cluster, &groups(34)), 34);
        for (group, five) in &cluster.placement {
            assert!(three[group].voters.iter().all(|node| five.voters.contains(node)), "{group}");
        }
    }

    #[test]
    fn single_node_holds_every_group() {
        let mut cluster = cluster([7]);
        assert_eq!(apply(&mut cluster, &groups(3)), 3);
        assert!(cluster.placement.values().all(|p| p.voters == [NodeId(7)]));
    }
}
