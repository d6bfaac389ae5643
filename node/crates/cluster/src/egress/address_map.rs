//! The address-to-node map: which nodes have which source addresses, as far as this node knows.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

use arc_swap::ArcSwap;
use convoy_base::id::NodeId;
use convoy_delivery::route::egress::Places;
use convoy_state::meta::model::{Cluster, Standing};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

/// Maximum number of addresses whose last owner is remembered.
const HAD_MAX: usize = 10_000;

/// The lookup table. An address that is not in it exists on no node.
#[derive(Debug, Default, PartialEq, Eq)]
struct Table {
    /// Whether every address is assumed to be local, because there are no other nodes or no scan
    /// has run yet.
    all_here: bool,
    places: HashMap<IpAddr, Places>,
}

/// The inputs from which the table is built.
#[derive(Debug, Default)]
struct Facts {
    cluster: Arc<Cluster>,
    /// The local addresses; `None` before the first scan.
    present: Option<BTreeSet<IpAddr>>,
    /// Nodes that do not respond.
    down: BTreeSet<NodeId>,
    /// The last known owner of each address.
    had: BTreeMap<IpAddr, NodeId>,
}

impl Facts {
    fn table(&self, me: NodeId) -> Table {
        let is_alone = self.cluster.members.keys().all(|node| *node == me);
        let Some(present) = self.present.as_ref().filter(|_| !is_alone) else {
            return Table { all_here: true, places: HashMap::new() };
        };
        let mut places: HashMap<IpAddr, Places> = HashMap::new();
        for address in present {
            places.entry(*address).or_default().here = true;
        }
        for (node, member) in self.cluster.members.iter().filter(|(node, _)| **node != me) {
            let is_up = member.standing != Standing::Removing && !self.down.contains(node);
            for address in &member.egress_addresses {
                let places = places.entry(*address).or_default();
                if is_up {
                    places.nodes.push(*node);
                }
            }
        }
        for (address, node) in &self.had {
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
                if self.had.len() < HAD_MAX || self.had.contains_key(address) {
                    self.had.insert(*address, *node);
                }
            }
        }
        self.down.retain(|node| members.contains_key(node));
    }
}

/// The lookup table and its inputs.
pub(super) struct Whereabouts {
    me: NodeId,
    facts: Mutex<Facts>,
    table: ArcSwap<Table>,
    /// Incremented whenever an address becomes usable.
    changes: watch::Sender<u64>,
    /// Notified when a node stops responding.
    pub(super) alarm: Notify,
}

impl Whereabouts {
    pub(super) fn new(me: NodeId) -> Self {
        let facts = Facts::default();
        let table = ArcSwap::from_pointee(facts.table(me));
        let (facts, changes) = (Mutex::new(facts), watch::Sender::default());
        Self { me, facts, table, changes, alarm: Notify::new() }
    }

    pub(super) fn places(&self, address: IpAddr) -> Places {
        let table = self.table.load();
        if table.all_here {
            return Places { here: true, ..Places::default() };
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
        self.update(|facts| {
            facts.cluster = cluster;
            facts.remember();
        });
    }

    pub(super) fn set_present(&self, present: BTreeSet<IpAddr>) {
        self.update(|facts| facts.present = Some(present));
    }

    /// Marks a node as down.
    pub(super) fn went_down(&self, node: NodeId) {
        self.update(|facts| {
            if facts.cluster.members.contains_key(&node) && facts.down.insert(node) {
                tracing::warn!(
                    "{node} does not respond, its source addresses are temporarily not used"
                );
                self.alarm.notify_one();
            }
        });
    }

    /// Marks a node as up again.
    pub(super) fn came_up(&self, node: NodeId) {
        self.update(|facts| {
            if facts.down.remove(&node) {
                tracing::info!("{node} responds again, its source addresses are back in use");
            }
        });
    }

    /// The other nodes that have source addresses and are considered up.
    pub(super) fn owners(&self) -> Vec<NodeId> {
        let facts = self.facts.lock();
        let others = facts.cluster.members.iter().filter(|(node, _)| **node != self.me);
        let owners = others.filter(|(_, member)| !member.egress_addresses.is_empty());
        owners.map(|(node, _)| *node).filter(|node| !facts.down.contains(node)).collect()
    }

    /// The nodes that are marked as down.
    pub(super) fn down(&self) -> Vec<NodeId> {
        self.facts.lock().down.iter().copied().collect()
    }

    fn update(&self, change: impl FnOnce(&mut Facts)) {
        let mut facts = self.facts.lock();
        change(&mut facts);
        let new = Arc::new(facts.table(self.me));
        let old = self.table.swap(Arc::clone(&new));
        drop(facts);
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
    let was = |address: &IpAddr| old.places.get(address).is_some_and(Places::is_somewhere);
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

    fn cluster(members: &[(u64, &[u8], Standing)]) -> Arc<Cluster> {
        let member = |(node, addresses, standing): &(u64, &[u8], Standing)| {
            let egress_addresses = addresses.iter().map(|last| address(*last)).collect();
            let member = Member { egress_addresses, standing: *standing, ..Member::default() };
            (NodeId(*node), member)
        };
        Arc::new(Cluster { members: members.iter().map(member).collect(), ..Cluster::default() })
    }

    fn here() -> Places {
        Places { here: true, ..Places::default() }
    }

    fn on(nodes: &[u64]) -> Places {
        let nodes = nodes.iter().map(|node| NodeId(*node)).collect();
        Places { nodes, ..Places::default() }
    }

    fn had(node: u64) -> Places {
        Places { had: Some(NodeId(node)), ..Places::default() }
    }

    #[test]
    fn single_node_assumes_every_address_is_local() {
        let known = Whereabouts::new(ME);
        assert_eq!(known.places(address(1)), here());
        known.set_present(BTreeSet::new());
        assert_eq!(
            known.places(address(1)),
            here(),
            "a missing address is only detected when binding"
        );
        known.set_cluster(cluster(&[(1, &[], Standing::Active)]));
        assert!(known.is_alone());
        known.set_cluster(cluster(&[(1, &[], Standing::Active), (2, &[], Standing::Active)]));
        assert_eq!(known.places(address(1)), Places::default());
    }

    #[test]
    fn map_combines_the_local_scan_with_addresses_announced_by_peers() {
        let known = Whereabouts::new(ME);
        known.set_present([address(1)].into());
        known.set_cluster(cluster(&[
            (1, &[2], Standing::Active),
            (2, &[3, 4], Standing::Draining),
            (3, &[1, 4], Standing::Active),
            (4, &[5], Standing::Removing),
        ]));
        assert_eq!(known.places(address(1)), Places { here: true, ..on(&[3]) });
        assert_eq!(
            known.places(address(2)),
            had(1),
            "the address has disappeared since this node announced it"
        );
        assert_eq!(known.places(address(3)), on(&[2]));
        assert_eq!(known.places(address(4)), on(&[2, 3]));
        assert_eq!(known.places(address(5)), had(4));
        assert_eq!(known.places(address(6)), Places::default());
    }

    #[test]
    fn address_availability_follows_node_liveness() {
        let known = Whereabouts::new(ME);
        let changes = known.changes();
        let count = || *changes.borrow();
        known.set_present(BTreeSet::new());
        let both = [(1, &[][..], Standing::Active), (2, &[7][..], Standing::Active)];
        known.set_cluster(cluster(&both));
        let first = count();
        assert_eq!(known.owners(), [NodeId(2)]);
        known.went_down(NodeId(2));
        assert!(known.owners().is_empty(), "a node that is down is probed separately");
        assert_eq!((known.places(address(7)), count()), (had(2), first));
        assert_eq!(known.down(), [NodeId(2)]);
        known.came_up(NodeId(2));
        assert_eq!((known.places(address(7)), count()), (on(&[2]), first + 1));
        known.set_cluster(cluster(&[(1, &[], Standing::Active), (2, &[], Standing::Active)]));
        assert_eq!((known.places(address(7)), count()), (had(2), first + 1));
        known.set_present([address(7)].into());
        assert_eq!((known.places(address(7)), count()), (here(), first + 2));
        known.went_down(NodeId(9));
        assert!(known.down().is_empty(), "an unknown node is not marked as down");
    }
}
