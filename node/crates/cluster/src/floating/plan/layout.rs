//! Assigns the groups of floating addresses to nodes, with as few moves as possible.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use convoy_base::id::NodeId;
use convoy_config::settings::floating::AddressGroup;
use convoy_state::meta::floating::Assignment;

use super::batch::{Decision, MoveReason};
use super::inputs::{Condition, Inputs, Node};

/// Which moves a layout may make.
#[derive(Default)]
pub(super) struct Policy {
    /// The healthy nodes that may get groups from other healthy nodes.
    pub(super) stable: BTreeSet<NodeId>,
    /// The nodes that get a group only if no other healthy node can have it.
    pub(super) flapping: BTreeSet<NodeId>,
    /// The hindered nodes that keep their groups for now, in case the others report the same.
    pub(super) excused: BTreeSet<NodeId>,
    /// Whether manual assignments stay in force.
    pub(super) keeps_manual: bool,
    /// By the name of a group, the nodes on which its mail has failed, and whether it still does.
    pub(super) avoided: BTreeMap<String, Vec<(NodeId, bool)>>,
}

/// The addresses of one group that no node has statically.
struct Group {
    addresses: Vec<IpAddr>,
    /// The nodes that can add all of them, in any condition, unless a healthy one is less hindered.
    candidates: Vec<NodeId>,
    /// The nodes that have the group's static addresses, and then those of `prefer=`.
    preferred: Vec<NodeId>,
    /// The node that has the group and could keep it.
    origin: Option<NodeId>,
    /// The node that should have the group; `None` if no node can.
    node: Option<NodeId>,
    manual: bool,
    /// Why an address would leave a node that could keep the group.
    reason: MoveReason,
    /// The nodes that are no candidates only because the group's mail has failed there.
    avoided: Vec<NodeId>,
}

/// Where every configured address should be.
pub(super) struct Layout<'a> {
    inputs: Inputs<'a>,
    /// In the order of their addresses.
    groups: Vec<Group>,
    statics: Vec<(IpAddr, NodeId)>,
    /// The number of groups on each member.
    loads: BTreeMap<NodeId, usize>,
}

impl<'a> Layout<'a> {
    pub(super) fn new(inputs: Inputs<'a>, policy: &Policy) -> Self {
        let loads = inputs.nodes.keys().map(|id| (*id, 0)).collect();
        let mut layout = Self { inputs, groups: Vec::new(), statics: Vec::new(), loads };
        for group in &inputs.config.groups {
            layout.add(group, policy);
        }
        layout.groups.sort_unstable_by_key(|group| group.addresses[0]);
        layout.return_to_preferred(policy);
        layout.place_remaining(policy);
        while layout.even_out(policy) {}
        layout.keep_neighbours_together();
        layout
    }

    /// Adds a configured group, on its present node if that node can keep it.
    fn add(&mut self, configured: &AddressGroup, policy: &Policy) {
        let inputs = self.inputs;
        let (mut addresses, mut preferred) = (Vec::new(), Vec::new());
        for address in &configured.addresses {
            let Some(owner) = inputs.static_owner(*address) else {
                addresses.push(*address);
                continue;
            };
            self.statics.push((*address, owner));
            if !preferred.contains(&owner) {
                preferred.push(owner);
            }
        }
        if addresses.is_empty() {
            for owner in preferred {
                *self.loads.entry(owner).or_default() += 1;
            }
            return;
        }
        preferred.extend(preferred_nodes(inputs, configured));
        let mut candidates = candidates(inputs, &addresses, policy);
        let mut failed = policy.avoided.get(&*configured.name).cloned().unwrap_or_default();
        // The last healthy node is never avoided, and one that still fails is used last.
        failed.sort_by_key(|(_, is_active)| !is_active);
        let mut avoided = Vec::new();
        for (node, _) in failed {
            if candidates.iter().any(|it| *it != node && inputs.is(*it, Condition::Healthy)) {
                avoided.extend(candidates.extract_if(.., |it| *it == node));
            }
        }
        let keeper = keeper(inputs, &addresses, &candidates);
        let origin = keeper.map(|(node, _)| node);
        let manual = policy.keeps_manual && keeper.is_some_and(|(_, manual)| manual);
        let reason = MoveReason::Regrouped;
        let group =
            Group { addresses, candidates, preferred, origin, node: None, manual, reason, avoided };
        self.groups.push(group);
        if let Some(node) = origin {
            self.put(self.groups.len() - 1, node, reason);
        }
    }

    fn put(&mut self, index: usize, node: NodeId, reason: MoveReason) {
        let group = &mut self.groups[index];
        if let Some(previous) = group.node.replace(node) {
            *self.loads.entry(previous).or_default() -= 1;
        }
        group.reason = reason;
        *self.loads.entry(node).or_default() += 1;
    }

    fn return_to_preferred(&mut self, policy: &Policy) {
        for index in 0..self.groups.len() {
            let group = &self.groups[index];
            let Some(present) = group.node.filter(|_| !group.manual) else { continue };
            let better = group.preferred.iter().take_while(|node| **node != present).copied();
            let mut available = better.filter(|node| policy.stable.contains(node));
            if let Some(node) = available.find(|node| group.candidates.contains(node)) {
                self.put(index, node, MoveReason::Preferred);
            }
        }
    }

    /// Places the groups that have no node, beginning with those that have the least choice.
    fn place_remaining(&mut self, policy: &Policy) {
        let mut waiting: Vec<_> =
            (0..self.groups.len()).filter(|index| self.groups[*index].node.is_none()).collect();
        waiting.sort_by_key(|index| {
            let group = &self.groups[*index];
            (group.preferred.is_empty(), group.candidates.len())
        });
        for index in waiting {
            let group = &self.groups[index];
            let rank = |node: &NodeId| {
                let preference = group.preferred.iter().position(|preferred| preferred == node);
                (policy.flapping.contains(node), preference.unwrap_or(usize::MAX), self.loads[node])
            };
            let best = |condition| {
                let candidates = group.candidates.iter().copied();
                candidates.filter(|node| self.inputs.is(*node, condition)).min_by_key(rank)
            };
            if let Some(node) = best(Condition::Healthy).or_else(|| best(Condition::Drained)) {
                self.put(index, node, MoveReason::Regrouped);
            }
        }
    }

    /// Offers each movable group once to its least loaded stable candidate, always taking from the
    /// most loaded node. Returns whether a group has moved. Every move lowers the sum of the
    /// squared loads, so repeating this ends.
    fn even_out(&mut self, policy: &Policy) -> bool {
        let mut movable: BTreeMap<NodeId, Vec<usize>> = BTreeMap::new();
        for (index, group) in self.groups.iter().enumerate() {
            let is_movable = |node: &NodeId| !group.manual && !group.preferred.contains(node);
            if let Some(node) = group.node.filter(is_movable) {
                movable.entry(node).or_default().push(index);
            }
        }
        let mut has_moved = false;
        loop {
            let sources = movable.iter_mut().filter(|(_, groups)| !groups.is_empty());
            let fullest = sources.max_by_key(|(node, _)| self.loads[*node]);
            let Some((from, Some(index))) = fullest.map(|(node, groups)| (*node, groups.pop()))
            else {
                return has_moved;
            };
            let candidates = self.groups[index].candidates.iter().copied();
            let stable = candidates.filter(|node| policy.stable.contains(node));
            let emptiest = stable.min_by_key(|node| self.loads[node]);
            if let Some(to) = emptiest.filter(|to| self.loads[to] + 1 < self.loads[&from]) {
                self.put(index, to, MoveReason::Even);
                has_moved = true;
            }
        }
    }

    /// Exchanges the new nodes of interchangeable groups, so that each node gets a run of
    /// consecutive addresses, which lists and records can show as one range.
    fn keep_neighbours_together(&mut self) {
        let mut classes: BTreeMap<_, Vec<usize>> = BTreeMap::new();
        for (index, group) in self.groups.iter().enumerate() {
            if group.node != group.origin && group.preferred.is_empty() {
                classes.entry((group.origin, group.candidates.clone())).or_default().push(index);
            }
        }
        for class in classes.into_values() {
            let mut nodes: Vec<_> = class.iter().map(|index| self.groups[*index].node).collect();
            nodes.sort_unstable();
            for (index, node) in class.into_iter().zip(nodes) {
                self.groups[index].node = node;
            }
        }
    }

    /// The assignment that each configured address should have.
    pub(super) fn decisions(&self) -> impl Iterator<Item = Decision> + '_ {
        let statics = self.statics.iter().map(|(address, node)| Decision {
            address: *address,
            next: Some(Assignment { is_static: true, ..Assignment::to(*node) }),
            reason: MoveReason::Static,
        });
        statics.chain(self.groups.iter().flat_map(move |group| {
            group.addresses.iter().map(move |address| decide(self.inputs, group, *address))
        }))
    }
}

fn candidates(inputs: Inputs<'_>, addresses: &[IpAddr], policy: &Policy) -> Vec<NodeId> {
    let able = || inputs.nodes.iter().filter(|(_, node)| node.is_candidate_for(addresses));
    let severity = |node: &Node| node.hindrance(addresses).map(|one| one.is_total);
    let healthy = able().filter(|(_, node)| node.condition == Condition::Healthy);
    let least = healthy.map(|(_, node)| severity(node)).min();
    let is_excused = |id: &NodeId| {
        let has = |address| inputs.assignments.get(address).is_some_and(|one| one.node == *id);
        policy.excused.contains(id) && addresses.iter().any(has)
    };
    let is_good = |(id, node): &(&NodeId, &Node)| {
        least.is_none_or(|least| severity(node) <= least) || is_excused(id)
    };
    able().filter(is_good).map(|(id, _)| *id).collect()
}

/// The members that `prefer=` names, in its order.
fn preferred_nodes(inputs: Inputs<'_>, group: &AddressGroup) -> impl Iterator<Item = NodeId> {
    let nodes = inputs.nodes.iter();
    let ranked = nodes.filter_map(|(id, node)| Some((group.preference(*id, &node.name)?, *id)));
    ranked.collect::<BTreeSet<_>>().into_iter().map(|(_, id)| id)
}

/// The assigned node that can keep a group, and whether an operator chose it. After a change of the
/// groups there can be several; the operator's choice wins, and then the one with most addresses.
fn keeper(
    inputs: Inputs<'_>,
    addresses: &[IpAddr],
    candidates: &[NodeId],
) -> Option<(NodeId, bool)> {
    let is_healthy = |node: NodeId| inputs.is(node, Condition::Healthy);
    let has_healthy = candidates.iter().copied().any(is_healthy);
    let can_keep = |node: NodeId| match has_healthy {
        true => is_healthy(node),
        false => inputs.is(node, Condition::Drained) || inputs.is(node, Condition::Removing),
    };
    let mut assigned: BTreeMap<NodeId, (bool, usize)> = BTreeMap::new();
    for assignment in addresses.iter().filter_map(|address| inputs.assignments.get(address)) {
        let (manual, count) = assigned.entry(assignment.node).or_default();
        *manual |= assignment.manual;
        *count += 1;
    }
    let able =
        assigned.into_iter().filter(|(node, _)| candidates.contains(node) && can_keep(*node));
    able.min_by_key(|(_, share)| Reverse(*share)).map(|(node, (manual, _))| (node, manual))
}

/// An address that no node can take stays assigned to its member, which may come back.
fn decide(inputs: Inputs<'_>, group: &Group, address: IpAddr) -> Decision {
    let previous = inputs.assignments.get(&address).copied();
    let next = match group.node {
        Some(node) => Some(Assignment { manual: group.manual, ..Assignment::to(node) }),
        None => previous
            .filter(|previous| inputs.nodes.contains_key(&previous.node))
            .map(|previous| Assignment { is_static: false, ..previous }),
    };
    let reason = match previous {
        None => MoveReason::New,
        Some(previous) if previous.is_static => MoveReason::NoLongerStatic(previous.node),
        Some(Assignment { node, .. }) if Some(node) == group.origin => group.reason,
        Some(Assignment { node, .. }) => {
            let is_able = inputs.is(node, Condition::Healthy) && group.candidates.contains(&node);
            if is_able {
                group.reason
            } else if group.avoided.contains(&node) {
                MoveReason::Trial(node)
            } else {
                MoveReason::Unavailable(node)
            }
        }
    };
    Decision { address, next, reason }
}
