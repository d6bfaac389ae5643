//! The metadata changes that force a new cluster (unsafe recovery), in which one node continues
//! without the others.

use convoy_base::id::{GroupId, NodeId};

use super::model::{Change, Cluster, MemberLifecycle, Placement};

/// The changes that place every group on this node, make it active, and remove the other members.
/// The order matters: a node that was being removed can become active only once it holds all
/// replicas, and one member must remain before the others can be removed.
pub fn without_others(me: NodeId, cluster: &Cluster) -> Vec<Change> {
    let others = || cluster.members.keys().copied().filter(move |node| *node != me);
    let here = Placement { voters: vec![me], ..Placement::default() };
    let placed = |group: &GroupId| [Change::place(*group, &here), Change::reached(*group, &here)];
    let placed = cluster.placement.keys().flat_map(placed);
    placed
        .chain([Change::set_standing(me, MemberLifecycle::Active)])
        .chain(others().map(|node| Change::set_standing(node, MemberLifecycle::Removing)))
        .chain(others().map(Change::forget))
        .collect()
}
