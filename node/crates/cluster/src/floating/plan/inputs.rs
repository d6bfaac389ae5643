//! What the planner knows about the nodes and the addresses.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use convoy_base::id::NodeId;
use convoy_config::settings::floating::Floating;
use convoy_state::health::Hindrance;
use convoy_state::meta::floating::Assignments;

/// Whether a node can have floating addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// The node can have groups.
    Healthy,
    /// The node has only those groups that no healthy node can have.
    Drained,
    /// The node is shutting down.
    Stopping,
    /// The node is being removed. It keeps only those groups that no healthy node can have.
    Removing,
    /// The node's heartbeats have stopped, whatever they said before.
    Silent,
}

impl Condition {
    /// The condition as a predicate for the operator.
    pub(super) const fn phrase(self) -> &'static str {
        match self {
            Self::Healthy => "is healthy",
            Self::Drained => "is drained",
            Self::Stopping => "is stopping",
            Self::Removing => "is being removed",
            Self::Silent => "does not answer",
        }
    }
}

/// What is known about a member.
#[derive(Clone, Debug)]
pub struct Node {
    /// The member's name.
    pub name: String,
    /// Whether it can have floating addresses.
    pub condition: Condition,
    /// Whether its report is for the configuration in [`Inputs`].
    pub is_current: bool,
    /// The addresses that it is able to add.
    pub candidate_for: Arc<BTreeSet<IpAddr>>,
    /// The addresses that it has without Convoy having added them. For a silent member, those that
    /// it had last.
    pub static_addresses: Arc<BTreeSet<IpAddr>>,
    /// The addresses for which it cannot accept or send mail.
    pub hindered: BTreeMap<IpAddr, Hindrance>,
}

impl Node {
    /// The worst hindrance for any of `addresses`.
    pub(super) fn hindrance(&self, addresses: &[IpAddr]) -> Option<&Hindrance> {
        let all = addresses.iter().filter_map(|address| self.hindered.get(address));
        all.max_by_key(|one| one.is_total)
    }

    pub(super) fn is_candidate_for(&self, addresses: &[IpAddr]) -> bool {
        addresses.iter().all(|address| self.candidate_for.contains(address))
    }
}

/// The state from which assignments are planned.
#[derive(Clone, Copy, Debug)]
pub struct Inputs<'a> {
    /// This node's configuration.
    pub config: &'a Floating,
    /// All members, including this node.
    pub nodes: &'a BTreeMap<NodeId, Node>,
    /// The stored assignments.
    pub assignments: &'a Assignments,
}

impl Inputs<'_> {
    /// The node that has `address` statically. Among several, one that answers comes first, and
    /// then the assigned one.
    pub(super) fn static_owner(self, address: IpAddr) -> Option<NodeId> {
        let owners = self.nodes.iter().filter(|(_, node)| node.static_addresses.contains(&address));
        let rank = |(id, node): &(&NodeId, &Node)| {
            let is_assigned = self.assignments.get(&address).is_some_and(|one| one.node == **id);
            (node.condition == Condition::Silent, !is_assigned)
        };
        owners.min_by_key(rank).map(|(id, _)| *id)
    }

    pub(super) fn is(self, node: NodeId, condition: Condition) -> bool {
        self.nodes.get(&node).is_some_and(|node| node.condition == condition)
    }
}
