//! The assignments of floating addresses: which node should have each address.
//!
//! An assignment does not prove that the node has the address. The node also needs a lease, which
//! the meta group does not store.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use convoy_base::clock::Timestamp;
use convoy_base::id::NodeId;
use convoy_proto::objects::Action;
use convoy_proto::storage as proto;

use super::model::octets;

/// The author of the automatic action log's records about floating addresses.
pub const AUTHOR: &str = "floating-address";

/// The assignment of each floating address that has one.
pub type Assignments = BTreeMap<IpAddr, Assignment>;

/// The assignments as one node has applied them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AppliedAssignments {
    /// The log index of the last batch that was applied; 0 if there has been none.
    pub index: u64,
    /// The assignments after that batch.
    pub assignments: Arc<Assignments>,
}

/// The node that should have a floating address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Assignment {
    /// The node. It may have left the cluster since.
    pub node: NodeId,
    /// When the address was assigned to this node. The state machine sets it.
    pub since: Timestamp,
    /// Whether an operator has chosen the node.
    pub manual: bool,
    /// Whether the node has the address without Convoy having added it.
    pub is_static: bool,
}

impl Assignment {
    /// An automatic assignment of an address that Convoy adds to `node`.
    #[must_use]
    pub const fn to(node: NodeId) -> Self {
        Self { node, since: Timestamp(0), manual: false, is_static: false }
    }
}

/// The change of one address's assignment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reassignment {
    /// The floating address.
    pub address: IpAddr,
    /// The assignment that the proposer has read.
    pub previous: Option<Assignment>,
    /// The new assignment; `None` removes it.
    pub next: Option<Assignment>,
}

/// Changes that are applied together. The batch is refused below format 3, if an assignment has
/// changed since it was read, or if it assigns an address to a node that is not a member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Batch {
    /// At most one change for each address.
    pub changes: Vec<Reassignment>,
    /// The records for the action log.
    pub actions: Vec<Action>,
}

impl Batch {
    /// The addresses that get another node, each with that node.
    pub fn moves(&self) -> impl Iterator<Item = (IpAddr, NodeId)> + '_ {
        self.changes.iter().filter_map(|change| {
            let node = change.next?.node;
            change.previous.is_none_or(|old| old.node != node).then_some((change.address, node))
        })
    }
}

impl From<Assignment> for proto::AddressAssignment {
    fn from(Assignment { node, since, manual, is_static }: Assignment) -> Self {
        Self { node_id: node.0, since: since.0, manual, is_static }
    }
}

impl From<proto::AddressAssignment> for Assignment {
    fn from(row: proto::AddressAssignment) -> Self {
        let proto::AddressAssignment { node_id, since, manual, is_static } = row;
        Self { node: NodeId(node_id), since: Timestamp(since), manual, is_static }
    }
}

impl From<&Batch> for proto::AssignAddresses {
    fn from(batch: &Batch) -> Self {
        let encode = |change: &Reassignment| proto::assign_addresses::Reassignment {
            address: octets(change.address),
            previous: change.previous.map(Into::into),
            next: change.next.map(Into::into),
        };
        Self { changes: batch.changes.iter().map(encode).collect(), actions: batch.actions.clone() }
    }
}
