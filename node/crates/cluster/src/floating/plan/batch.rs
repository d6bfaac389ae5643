//! Turns the planned assignments of floating addresses into changes for the meta group to store,
//! and into entries for the action log.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use convoy_base::id::NodeId;
use convoy_proto::objects::{Action, ActionLog};
use convoy_state::meta::floating::{AUTHOR, Assignment, Batch, Reassignment};

use super::inputs::{Condition, Inputs};

/// The number of ranges that a record lists.
const MAX_LISTED_RANGES: usize = 8;

/// The assignment that an address should have.
pub(super) struct Decision {
    pub(super) address: IpAddr,
    pub(super) next: Option<Assignment>,
    /// It applies only if `next` differs from the stored assignment.
    pub(super) reason: MoveReason,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum MoveReason {
    /// The previous node cannot keep the address.
    Unavailable(NodeId),
    New,
    Regrouped,
    Preferred,
    Even,
    Static,
    NoLongerStatic(NodeId),
    Unconfigured,
    /// No mail leaves from the group on this node.
    Trial(NodeId),
}

impl MoveReason {
    fn text(self, inputs: Inputs<'_>) -> String {
        match self {
            Self::Unavailable(node) => match inputs.nodes.get(&node).map(|node| node.condition) {
                None => format!("{node} has left the cluster"),
                Some(Condition::Healthy) => match inputs.nodes[&node].hindered.values().next() {
                    Some(hindrance) => format!("{node} {}", hindrance.reason),
                    None => format!("{node} is no longer a candidate"),
                },
                Some(condition) => format!("{node} {}", condition.phrase()),
            },
            Self::Trial(node) => format!("on trial, because no mail leaves from it on {node}"),
            Self::New => "no node was assigned".to_owned(),
            Self::Regrouped => "a group stays together".to_owned(),
            Self::Preferred => "the preferred node is available".to_owned(),
            Self::Even => "the groups are spread evenly".to_owned(),
            Self::Static => "a static address stays on its node, and does not fail over".to_owned(),
            Self::NoLongerStatic(node) => format!("no longer a static address of {node}"),
            Self::Unconfigured => "no longer a floating address".to_owned(),
        }
    }
}

/// Removes the assignments of addresses that are not in the configuration. One stays while its node
/// still offers to have the address, because this node's configuration may be the older one.
pub(super) fn unconfigured(inputs: Inputs<'_>) -> impl Iterator<Item = Decision> + '_ {
    let is_obsolete = move |(address, assignment): &(&IpAddr, &Assignment)| {
        let is_offered = inputs.nodes.get(&assignment.node).is_some_and(|node| {
            node.condition != Condition::Silent && node.candidate_for.contains(*address)
        });
        inputs.config.group_of(**address).is_none() && !is_offered
    };
    let obsolete = inputs.assignments.iter().filter(is_obsolete).map(|(address, _)| *address);
    obsolete.map(|address| Decision { address, next: None, reason: MoveReason::Unconfigured })
}

/// The change that gives `address` the assignment `next`; `None` if it has that one.
pub(super) fn change(
    inputs: Inputs<'_>,
    address: IpAddr,
    next: Option<Assignment>,
) -> Option<Reassignment> {
    let previous = inputs.assignments.get(&address).copied();
    let without_time = |one: Assignment| (one.node, one.manual, one.is_static);
    (previous.map(without_time) != next.map(without_time)).then_some(Reassignment {
        address,
        previous,
        next,
    })
}

/// The changes for `decisions`, with one record by `me` for each reason and new node.
pub(super) fn with_records(me: NodeId, inputs: Inputs<'_>, decisions: &[Decision]) -> Batch {
    let mut changes = Vec::new();
    let mut records: BTreeMap<_, BTreeSet<IpAddr>> = BTreeMap::new();
    for Decision { address, next, reason } in decisions {
        let Some(change) = change(inputs, *address, *next) else { continue };
        changes.push(change);
        records.entry((*reason, next.map(|next| next.node))).or_default().insert(*address);
    }
    let action =
        |((reason, node), addresses): ((MoveReason, Option<NodeId>), BTreeSet<IpAddr>)| Action {
            log: ActionLog::Automatic.into(),
            node: me.0,
            author: AUTHOR.to_owned(),
            command: match node {
                Some(node) => format!("assign {} to {node}", summary(&addresses)),
                None => format!("unassign {}", summary(&addresses)),
            },
            result: reason.text(inputs),
            ..Action::default()
        };
    Batch { changes, actions: records.into_iter().map(action).collect() }
}

/// Lists addresses as ranges: `192.0.2.1-192.0.2.4, 192.0.2.9 and 3 more`.
fn summary(addresses: &BTreeSet<IpAddr>) -> String {
    let addresses: Vec<_> = addresses.iter().copied().collect();
    let ranges = || addresses.chunk_by(|a, b| is_next(*a, *b)).take(MAX_LISTED_RANGES);
    let show = |range: &[IpAddr]| match range {
        [first, .., last] => format!("{first}-{last}"),
        _ => range[0].to_string(),
    };
    let listed = ranges().map(show).collect::<Vec<_>>().join(", ");
    match addresses.len() - ranges().map(<[IpAddr]>::len).sum::<usize>() {
        0 => listed,
        more => format!("{listed} and {more} more"),
    }
}

/// Whether `b` directly follows the smaller address `a`.
const fn is_next(a: IpAddr, b: IpAddr) -> bool {
    match (a, b) {
        (IpAddr::V4(a), IpAddr::V4(b)) => b.to_bits() - a.to_bits() == 1,
        (IpAddr::V6(a), IpAddr::V6(b)) => b.to_bits() - a.to_bits() == 1,
        _ => false,
    }
}
