//! Protobuf conversion of a node's view of a Raft group, which is sent to the node that builds
//! `cluster status`.

use std::collections::BTreeSet;

use convoy_base::id::{GroupId, NodeId};
use convoy_proto::admin as proto;
use convoy_state::model::{InSync, RaftGroupStatus};

fn numbers(nodes: &BTreeSet<NodeId>) -> Vec<u64> {
    nodes.iter().map(|node| node.0).collect()
}

fn nodes(numbers: Vec<u64>) -> BTreeSet<NodeId> {
    numbers.into_iter().map(NodeId).collect()
}

pub(super) fn view(figures: &RaftGroupStatus) -> proto::GroupView {
    let in_sync = |set: &InSync| proto::InSync { index: set.index, nodes: numbers(&set.nodes) };
    proto::GroupView {
        group: figures.group.0,
        term: figures.term,
        leader: figures.leader.map_or(0, |node| node.0),
        voters: numbers(&figures.voters),
        learners: numbers(&figures.learners),
        last: figures.last,
        applied: figures.applied,
        joint: figures.joint.iter().map(|set| proto::VoterSet { nodes: numbers(set) }).collect(),
        in_sync: figures.in_sync.as_ref().map(in_sync),
        stalled: figures.stalled,
    }
}

pub(super) fn read_view(view: proto::GroupView) -> RaftGroupStatus {
    RaftGroupStatus {
        group: GroupId(view.group),
        term: view.term,
        leader: (view.leader > 0).then_some(NodeId(view.leader)),
        voters: nodes(view.voters),
        learners: nodes(view.learners),
        last: view.last,
        applied: view.applied,
        joint: view.joint.into_iter().map(|set| nodes(set.nodes)).collect(),
        in_sync: view.in_sync.map(|set| InSync { index: set.index, nodes: nodes(set.nodes) }),
        stalled: view.stalled,
        ..RaftGroupStatus::default()
    }
}
