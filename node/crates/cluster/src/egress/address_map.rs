//! On which nodes source addresses exist, as far as it is known here.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

use arc_swap::ArcSwap;
use convoy_base::id::NodeId;
use convoy_delivery::route::egress::Places;
use convoy_state::meta::model::{Cluster, Standing};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

/// Addresses whose last owner is remembered.
const HAD_MAX: usize = 10_000;

/// What is known. Addresses that are not in the table exist nowhere.
#[derive(Debug, Default, PartialEq, Eq)]
struct Table {
    /// There are no other nodes, or nobody has looked yet: every address is taken to be here.
    all_here: bool,
    places: HashMap<IpAddr, Places>,
}

/// From what the table is made.
#[derive(Debug, Default)]
struct Facts {
    cluster: Arc<Cluster>,
    /// None before the first look.
    present: Option<BTreeSet<IpAddr>>,
    /// Nodes that do not answer.
    down: BTreeSet<NodeId>,
    /// Who had an address last.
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

    /// Remembers who has what, before it may go.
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

/// The table and its sources.
pub(super) struct Whereabouts {
    me: NodeId,
    facts: Mutex<Facts>,
    table: ArcSwap<Table>,
    /// Counts the times that an address came back.
    changes: watch::Sender<u64>,
    /// Rung when a node does not answer any more.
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

    /// Was it found on this node, or does nobody have to ask?
    pub(super) fn is_here(&self, address: IpAddr) -> bool {
        self.places(address).here
    }

    /// Are there no other nodes?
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

    /// A node does not answer.
    pub(super) fn went_down(&self, node: NodeId) {
        self.update(|facts| {
            if facts.cluster.members.contains_key(&node) && facts.down.insert(node) {
                tracing::warn!("{node} does not answer; its source addresses are not used for now");
                self.alarm.notify_one();
            }
        });
    }

    /// It answers again.
    pub(super) fn came_up(&self, node: NodeId) {
        self.update(|facts| {
            if facts.down.remove(&node) {
                tracing::info!("{node} answers again; its source addresses are used");
            }
        });
    }

    /// Other nodes with source addresses that are taken to be up.
    pub(super) fn owners(&self) -> Vec<NodeId> {
        let facts = self.facts.lock();
        let others = facts.cluster.members.iter().filter(|(node, _)| **node != self.me);
        let owners = others.filter(|(_, member)| !member.egress_addresses.is_empty());
        owners.map(|(node, _)| *node).filter(|node| !facts.down.contains(node)).collect()
    }

    /// Nodes that do not answer.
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

/// Can some address be used that could not be used before?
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
    fn a_node_alone_takes_every_address_to_be_here() {
        let known = Whereabouts::new(ME);
        assert_eq!(known.places(address(1)), here());
        known.set_present(BTreeSet::new());
        assert_eq!(known.places(address(1)), here(), "binding will tell");
        known.set_cluster(cluster(&[(1, &[], Standing::Active)]));
        assert!(known.is_alone());
        known.set_cluster(cluster(&[(1, &[], Standing::Active), (2, &[], Standing::Active)]));
        assert_eq!(known.places(address(1)), Places::default());
    }

    #[test]
    fn what_is_found_here_counts_and_what_others_say_of_themselves() {
        let known = Whereabouts::new(ME);
        known.set_present([address(1)].into());
        known.set_cluster(cluster(&[
            (1, &[2], Standing::Active),
            (2, &[3, 4], Standing::Draining),
            (3, &[1, 4], Standing::Active),
            (4, &[5], Standing::Removing),
        ]));
        assert_eq!(known.places(address(1)), Places { here: true, ..on(&[3]) });
        assert_eq!(known.places(address(2)), had(1), "it went since this node said so");
        assert_eq!(known.places(address(3)), on(&[2]));
        assert_eq!(known.places(address(4)), on(&[2, 3]));
        assert_eq!(known.places(address(5)), had(4));
        assert_eq!(known.places(address(6)), Places::default());
    }

    #[test]
    fn addresses_come_and_go_with_their_node() {
        let known = Whereabouts::new(ME);
        let changes = known.changes();
        let count = || *changes.borrow();
        known.set_present(BTreeSet::new());
        let both = [(1, &[][..], Standing::Active), (2, &[7][..], Standing::Active)];
        known.set_cluster(cluster(&both));
        let first = count();
        assert_eq!(known.owners(), [NodeId(2)]);
        known.went_down(NodeId(2));
        assert!(known.owners().is_empty(), "it is asked as one that is down");
        assert_eq!((known.places(address(7)), count()), (had(2), first));
        assert_eq!(known.down(), [NodeId(2)]);
        known.came_up(NodeId(2));
        assert_eq!((known.places(address(7)), count()), (on(&[2]), first + 1));
        known.set_cluster(cluster(&[(1, &[], Standing::Active), (2, &[], Standing::Active)]));
        assert_eq!((known.places(address(7)), count()), (had(2), first + 1));
        known.set_present([address(7)].into());
        assert_eq!((known.places(address(7)), count()), (here(), first + 2));
        known.went_down(NodeId(9));
        assert!(known.down().is_empty(), "nobody knows that node");
    }
}
