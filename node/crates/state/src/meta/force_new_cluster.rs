//! The metadata changes of a forced new cluster, in which one node goes on without the others.

use convoy_base::id::{GroupId, NodeId};

use super::model::{Change, Cluster, Placement, Standing};

/// What the cluster has to hear: every group is where it belongs, this node stays, and the others are no
/// members any more. In this order: a node that was to leave can stay when it alone has everything, and
/// somebody must stay when the others go.
pub fn without_others(me: NodeId, cluster: &Cluster) -> Vec<Change> {
    let others = || cluster.members.keys().copied().filter(move |node| *node != me);
    let here = Placement { voters: vec![me], ..Placement::default() };
    let placed = |group: &GroupId| [Change::place(*group, &here), Change::reached(*group, &here)];
    let placed = cluster.placement.keys().flat_map(placed);
    placed
        .chain([Change::set_standing(me, Standing::Active)])
        .chain(others().map(|node| Change::set_standing(node, Standing::Removing)))
        .chain(others().map(Change::forget))
        .collect()
}
