//! The address-to-node map: which nodes have which source addresses, as far as this node knows.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

use arc_swap::ArcSwap;
use convoy_base::id::NodeId;
use convoy_delivery::route::egress::SourceLocation;
use convoy_state::meta::model::{Cluster, MemberLifecycle};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

/// Maximum number of addresses whose last owner is remembered.
const MAX_LAST_OWNERS: usize = 10_000;

/// The lookup table. An address that is not in it exists on no node.
#[derive(Debug, Default, PartialEq, Eq)]
struct Table {
    /// Whether every address is assumed to be local, because there are no other nodes or no scan
    /// has run yet.
    all_here: bool,
    places: HashMap<IpAddr, SourceLocation>,
}

/// The inputs from which the table is built.
#[derive(Debug, Default)]
struct Inputs {
    cluster: Arc<Cluster>,
    /// The local addresses; `None` before the first scan.
    present: Option<BTreeSet<IpAddr>>,
    /// Nodes that do not respond.
    down: BTreeSet<NodeId>,
    /// The last known owner of each address.
    last_owner: BTreeMap<IpAddr, NodeId>,
}

impl Inputs {
    fn table(&self, me: NodeId) -> Table {
        let is_alone = self.cluster.members.keys().all(|node| *node == me);
        let Some(present) = self.present.as_ref().filter(|_| !is_alone) else {
            return Table { all_here: true, places: HashMap::new() };
        };
        let mut places: HashMap<IpAddr, SourceLocation> = HashMap::new();
        for address in present {
            places.entry(*address).or_default().here = true;
        }
        for (node, member) in self.cluster.members.iter().filter(|(node, _)| **node != me) {
            let is_up = member.standing != MemberLifecycle::Removing && !self.down.contains(node);
            for address in &member.egress_addresses {
                let places = places.entry(*address).or_default();
                if is_up {
                    places.nodes.push(*node);
                }
            }
        }
        for (address, node) in &self.last_owner {
            let places = places.entry(*address).or_default();
            if !places.is_somewhere() {
                places.had = Some(*node);
            }
        }
        Table { all_here: false, places }
    }

    /// Records the current owner of each address, so that it is still known after the address
    /// disappears.
    fn remember(&mut self) {
        let members = &self.cluster.members;
        for (node, member) in members {
            for address in &member.egress_addresses {
                if self.last_owner.len() < MAX_LAST_OWNERS || self.last_owner.contains_key(address)
                {
                    self.last_owner.insert(*address, *node);
                }
            }
        }
        self.down.retain(|node| members.contains_key(node));
    }
}

/// The lookup table and its inputs.
pub(super) struct AddressMap {
    me: NodeId,
    inputs: Mutex<Inputs>,
    table: ArcSwap<Table>,
    /// Incremented whenever an address becomes usable.
    changes: watch::Sender<u64>,
    /// Notified when a node stops responding.
    pub(super) node_down: Notify,
}

impl AddressMap {
    pub(super) fn new(me: NodeId) -> Self {
        let inputs = Inputs::default();
        let table = ArcSwap::from_pointee(inputs.table(me));
        let (inputs, changes) = (Mutex::new(inputs), watch::Sender::default());
        Self { me, inputs, table, changes, node_down: Notify::new() }
    }

    pub(super) fn places(&self, address: IpAddr) -> SourceLocation {
        let table = self.table.load();
        if table.all_here {
            return SourceLocation { here: true, ..SourceLocation::default() };
        }
        table.places.get(&address).cloned().unwrap_or_default()
    }

    /// Whether the address exists on this node, or is assumed to.
    pub(super) fn is_here(&self, address: IpAddr) -> bool {
        self.places(address).here
    }

    /// Whether this is the only node, or no scan has run yet.
    pub(super) fn is_alone(&self) -> bool {
        self.table.load().all_here
    }

    pub(super) fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    pub(super) fn set_cluster(&self, cluster: Arc<Cluster>) {
        self.update(|inputs| {
            inputs.cluster = cluster;
            inputs.remember();
        });
    }

    pub(super) fn set_present(&self, present: BTreeSet<IpAddr>) {
        self.update(|inputs| inputs.present = Some(present));
    }

    /// Marks a node as down.
    pub(super) fn mark_down(&self, node: NodeId) {
        self.update(|inputs| {
            if inputs.cluster.members.contains_key(&node) && inputs.down.insert(node) {
                tracing::warn!(
                    "{node} does not respond, its source addresses are temporarily not used"
                );
                self.node_down.notify_one();
            }
        });
    }

    /// Marks a node as up again.
    pub(super) fn mark_up(&self, node: NodeId) {
        self.update(|inputs| {
            if inputs.down.remove(&node) {
                tracing::info!("{node} responds again, its source addresses are back in use");
            }
        });
    }

    /// The other nodes that have source addresses and are considered up.
    pub(super) fn owners(&self) -> Vec<NodeId> {
        let inputs = self.inputs.lock();
        let others = inputs.cluster.members.iter().filter(|(node, _)| **node != self.me);
        let owners = others.filter(|(_, member)| !member.egress_addresses.is_empty());
        owners.map(|(node, _)| *node).filter(|node| !inputs.down.contains(node)).collect()
    }

    /// The nodes that are marked as down.
    pub(super) fn down(&self) -> Vec<NodeId> {
        self.inputs.lock().down.iter().copied().collect()
    }

    fn update(&self, change: impl FnOnce(&mut Inputs)) {
        let mut inputs = self.inputs.lock();
        change(&mut inputs);
        let new = Arc::new(inputs.table(self.me));
        let old = self.table.swap(Arc::clone(&new));
        drop(inputs);
        if has_gained(&old, &new) {
            self.changes.send_modify(|count| *count += 1);
        }
    }
}

/// Whether any address has become usable that was not before.
fn has_gained(old: &Table, new: &Table) -> bool {
    if old.all_here || new.all_here {
        return old.all_here != new.all_here;
    }
    let was = |address: &IpAddr| old.places.get(address).is_some_and(SourceLocation::is_somewhere);
    new.places.iter().any(|(address, places)| places.is_somewhere() && !was(address))
}

#[cfg(test)]
mod tests {
    use convoy_state::meta::model::Member;

    use super::*;

    const ME: NodeId = NodeId(1);

    fn address(last: u8) -> IpAddr {
        IpAddr::from([10, 0, 0, last])
    }

    fn cluster(members: &[(u64, &[u8], MemberLifecycle)]) -> Arc<Cluster> {
        let member = |(node, addresses, standing): &(u64, &[u8], MemberLifecycle)| {
            let egress_addresses = addresses.iter().map(|last| address(*last)).collect();
            let member = Member { egress_addresses, standing: *standing, ..Member::default() };
            (NodeId(*node), member)
        };
        Arc::new(Cluster { members: members.iter().map(member).collect(), ..Cluster::default() })
    }

    fn here() -> SourceLocation {
        SourceLocation { here: true, ..SourceLocation::default() }
    }

    fn on(nodes: &[u64]) -> SourceLocation {
        let nodes = nodes.iter().map(|node| NodeId(*node)).collect();
        SourceLocation { nodes, ..SourceLocation::default() }
    }

    fn had(node: u64) -> SourceLocation {
        SourceLocation { had: Some(NodeId(node)), ..SourceLocation::default() }
    }

    #[test]
    fn single_node_assumes_every_address_is_local() {
        let known = AddressMap::new(ME);
        assert_eq!(known.places(address(1)), here());
        known.set_present(BTreeSet::new());
        assert_eq!(
            known.places(address(1)),
            here(),
            "a missing address is only detected when binding"
        );
        known.set_cluster(cluster(&[(1, &[], MemberLifecycle::Active)]));
        assert!(known.is_alone());
        known.set_cluster(cluster(&[
            (1, &[], MemberLifecycle::Active),
            (2, &[], MemberLifecycle::Active),
        ]));
        assert_eq!(known.places(address(1)), SourceLocation::default());
    }

    #[test]
    fn map_combines_the_local_scan_with_addresses_announced_by_peers() {
        let known = AddressMap::new(ME);
        known.set_present([address(1)].into());
        known.set_cluster(cluster(&[
            (1, &[2], MemberLifecycle::Active),
            (2, &[3, 4], MemberLifecycle::Draining),
            (3, &[1, 4], MemberLifecycle::Active),
            (4, &[5], MemberLifecycle::Removing),
        ]));
        assert_eq!(known.places(address(1)), SourceLocation { here: true, ..on(&[3]) });
        assert_eq!(
            known.places(address(2)),
            had(1),
            "the address has disappeared since this node announced it"
        );
        assert_eq!(known.places(address(3)), on(&[2]));
        assert_eq!(known.places(address(4)), on(&[2, 3]));
        assert_eq!(known.places(address(5)), had(4));
        assert_eq!(known.places(address(6)), SourceLocation::default());
    }

    #[test]
    fn address_availability_follows_node_liveness() {
        let known = AddressMap::new(ME);
        let changes = known.changes();
        let count = || *changes.borrow();
        known.set_present(BTreeSet::new());
        let both = [(1, &[][..], MemberLifecycle::Active), (2, &[7][..], MemberLifecycle::Active)];
        known.set_cluster(cluster(&both));
        let first = count();
        assert_eq!(known.owners(), [NodeId(2)]);
        known.mark_down(NodeId(2));
        assert!(known.owners().is_empty(), "a node that is down is probed separately");
        assert_eq!((known.places(address(7)), count()), (had(2), first));
        assert_eq!(known.down(), [NodeId(2)]);
        known.mark_up(NodeId(2));
        assert_eq!((known.places(address(7)), count()), (on(&[2]), first + 1));
        known.set_cluster(cluster(&[
            (1, &[], MemberLifecycle::Active),
            (2, &[], MemberLifecycle::Active),
        ]));
        assert_eq!((known.places(address(7)), count()), (had(2), first + 1));
        known.set_present([address(7)].into());
        assert_eq!((known.places(address(7)), count()), (here(), first + 2));
        known.mark_down(NodeId(9));
        assert!(known.down().is_empty(), "an unknown node is not marked as down");
    }
}
