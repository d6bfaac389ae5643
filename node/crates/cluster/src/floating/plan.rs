//! Decides which node should have each floating address. It does no I/O and reads no clock.
//!
//! Addresses move together in groups. A group moves at once if its node cannot keep it, if its node
//! cannot accept or send the group's mail while another can, or if it is held on its node (see
//! `convoy-delivery`). Any other move waits until the new node has been healthy for a while, so
//! that a flapping node does not make addresses move back and forth.

mod batch;
mod inputs;
mod layout;
mod stability;

use std::net::IpAddr;

use convoy_base::clock::Instant;
use convoy_base::id::NodeId;
use convoy_config::settings::floating::AddressGroup;
use convoy_state::meta::floating::{Assignment, Batch};

pub use self::inputs::{Condition, Inputs, Node};
use self::layout::{Layout, Policy};
use self::stability::Stability;

/// A floating address whose mail fails on a node, or has failed there a short while ago.
#[derive(Clone, Copy, Debug)]
pub(super) struct Held {
    pub(super) address: IpAddr,
    pub(super) node: NodeId,
    pub(super) is_active: bool,
    pub(super) is_trial: bool,
}

/// Plans the automatic assignments, and remembers how reliable each node has been.
#[derive(Debug)]
pub struct Planner {
    me: NodeId,
    stability: Stability,
    pub(super) held: Vec<Held>,
}

impl Planner {
    /// A planner on the node `me` that has not seen any node yet.
    #[must_use]
    pub fn new(me: NodeId) -> Self {
        Self { me, stability: Stability::default(), held: Vec::new() }
    }

    /// Notes the nodes' conditions. Every node calls this, so that a new leader knows their past.
    pub fn observe(&mut self, now: Instant, inputs: Inputs<'_>) {
        self.stability.observe(now, inputs);
    }

    /// The changes that are due, with their records for the action log. `None` if there are none,
    /// or if a node's report for this configuration is still expected.
    #[must_use]
    pub fn plan(&self, now: Instant, inputs: Inputs<'_>) -> Option<Batch> {
        if self.stability.expects_report(now) {
            return None;
        }
        let mut policy = self.stability.policy(now);
        for Held { address, node, is_active, .. } in self.held.iter().copied() {
            let is_there = inputs.assignments.get(&address).is_some_and(|it| it.node == node);
            if let Some(group) = inputs.config.group_of(address).filter(|_| is_active || !is_there)
            {
                policy.avoided.entry(group.name.to_string()).or_default().push((node, is_active));
            }
        }
        let layout = Layout::new(inputs, &policy);
        let decisions: Vec<_> = layout.decisions().chain(batch::unconfigured(inputs)).collect();
        Some(batch::with_records(self.me, inputs, &decisions))
            .filter(|batch| !batch.changes.is_empty())
    }
}

/// The changes that end all manual assignments, return groups to their preferred nodes and spread
/// the others evenly, however briefly the nodes have been healthy. They have no records.
#[must_use]
pub fn rebalance(inputs: Inputs<'_>) -> Batch {
    let healthy = inputs.nodes.keys().copied().filter(|id| inputs.is(*id, Condition::Healthy));
    let policy = Policy { stable: healthy.collect(), ..Policy::default() };
    let layout = Layout::new(inputs, &policy);
    let changes = layout.decisions().filter_map(|one| batch::change(inputs, one.address, one.next));
    Batch { changes: changes.collect(), actions: Vec::new() }
}

/// The changes that assign `group` to `node` by hand. They have no records.
///
/// # Errors
///
/// Fails with a sentence for the operator if the group cannot move there.
pub fn move_group(inputs: Inputs<'_>, group: &AddressGroup, node: NodeId) -> Result<Batch, String> {
    let target = inputs.nodes.get(&node).ok_or_else(|| format!("{node} is not a member"))?;
    if target.condition != Condition::Healthy {
        return Err(format!("{node} {}", target.condition.phrase()));
    }
    let with_owner = |address: &IpAddr| Some((*address, inputs.static_owner(*address)?));
    if let Some((address, owner)) = group.addresses.iter().find_map(with_owner) {
        let remedy = match inputs.is(owner, Condition::Silent) {
            true => format!("start {owner} without it, or remove {owner} from the cluster"),
            false => "remove it from that machine's network configuration first".to_owned(),
        };
        return Err(format!("{address} is a static address of {owner}; {remedy}"));
    }
    if !target.is_candidate_for(&group.addresses) {
        return Err(format!("{node} is not a candidate for {}", group.name));
    }
    if let Some(hindrance) = target.hindrance(&group.addresses) {
        return Err(format!("{node} {}", hindrance.reason));
    }
    let next = Some(Assignment { manual: true, ..Assignment::to(node) });
    let changes = group.addresses.iter().filter_map(|one| batch::change(inputs, *one, next));
    Ok(Batch { changes: changes.collect(), actions: Vec::new() })
}

#[cfg(test)]
mod tests;
