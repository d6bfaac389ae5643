//! The address-to-node map: which nodes have which source addresses, as far as this node knows.
//!
//! Static addresses come from this node's scan and from the members' descriptions in `meta`.
//! Floating addresses come from the live view, which takes precedence.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

use arc_swap::ArcSwap;
use convoy_base::id::NodeId;
use convoy_base::serial::Mutex;
use convoy_outbound::egress::SourceLocation;
use convoy_state::floating::AddressState;
use convoy_state::local_address::{Loss, Losses};
use convoy_state::meta::model::{Cluster, MemberLifecycle};
use tokio::sync::{Notify, watch};

use super::local_addresses::Scan;

/// Maximum number of addresses whose last owner is remembered.
const MAX_LAST_OWNERS: usize = 10_000;

/// The state of each floating address.
pub(super) type FloatingStates = HashMap<IpAddr, AddressState>;

/// The lookup table.
#[derive(Debug, Default, PartialEq, Eq)]
struct Table {
    /// Whether this is the only node. It assumes that it has any address that it has not scanned
    /// for, such as one that a reload has just added.
    is_alone: bool,
    places: HashMap<IpAddr, SourceLocation>,
    floating: Arc<FloatingStates>,
}

impl Table {
    fn places(&self, address: IpAddr) -> SourceLocation {
        let unlisted = || SourceLocation { here: self.is_alone, ..SourceLocation::default() };
        self.places.get(&address).cloned().unwrap_or_else(unlisted)
    }
}

/// The inputs from which the table is built.
#[derive(Debug, Default)]
struct Inputs {
    cluster: Arc<Cluster>,
    scan: Scan,
    floating: Arc<FloatingStates>,
    /// Nodes that do not respond.
    down: BTreeSet<NodeId>,
    /// Nodes with an address that has since appeared on another node. They have probably failed, so
    /// the other node is used until they answer a probe.
    suspects: BTreeSet<NodeId>,
    /// The last known owner of each address.
    last_owner: BTreeMap<IpAddr, NodeId>,
}

impl Inputs {
    fn table(&self, me: NodeId) -> Table {
        let is_alone = self.cluster.members.keys().all(|node| *node == me);
        let mut places = self.static_places(me);
        for (address, state) in &*self.floating {
            self.overlay(places.entry(*address).or_default(), *state, me);
        }
        for (address, places) in &mut places {
            if places.nodes.iter().any(|node| !self.suspects.contains(node)) {
                places.nodes.retain(|node| !self.suspects.contains(node));
            }
            if !places.is_somewhere() {
                places.had = self.last_owner.get(address).copied();
            }
        }
        Table { is_alone, places, floating: Arc::clone(&self.floating) }
    }

    fn static_places(&self, me: NodeId) -> HashMap<IpAddr, SourceLocation> {
        let mut places: HashMap<IpAddr, SourceLocation> = HashMap::new();
        for address in &self.scan.absent {
            places.entry(*address).or_default();
        }
        for address in &self.scan.present {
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
        places
    }

    /// Applies the state of a floating address. Only heartbeats say whether its holder is up.
    fn overlay(&self, places: &mut SourceLocation, state: AddressState, me: NodeId) {
        let node = match state {
            AddressState::Held(node) => {
                *places = SourceLocation::default();
                node
            }
            AddressState::Leaving(_) => {
                *places = SourceLocation::default();
                return;
            }
            // During a hand-over to Convoy, the address leaves the node's description first.
            AddressState::Static(node) if !places.is_somewhere() && !self.down.contains(&node) => {
                node
            }
            AddressState::Static(_) | AddressState::Moving | AddressState::Unowned => return,
        };
        if node == me {
            places.here = true;
        } else {
            places.nodes.push(node);
        }
    }

    /// Marks the nodes as suspect that keep an address which another member has gained in `new`.
    fn suspect_earlier_owners(&mut self, new: &Cluster, me: NodeId) {
        let had = |node: &NodeId, address: &IpAddr| {
            self.cluster.members.get(node).is_some_and(|it| it.egress_addresses.contains(address))
        };
        for (node, member) in &new.members {
            for address in member.egress_addresses.iter().filter(|address| !had(node, address)) {
                let earlier = new.owners(*address).filter(|node| *node != me && had(node, address));
                self.suspects.extend(earlier);
            }
        }
    }

    /// Records the current owner of each address, so that it is still known after the address
    /// disappears.
    fn remember(&mut self) {
        let members = &self.cluster.members;
        // A node that is down keeps its list, although its addresses may have moved on.
        let up = members.iter().filter(|(node, _)| !self.down.contains(node));
        let listed = up.flat_map(|(node, member)| {
            member.egress_addresses.iter().map(move |address| (*address, *node))
        });
        let held = self.floating.iter().filter_map(|(address, it)| Some((*address, it.node()?)));
        for (address, node) in listed.chain(held) {
            if self.last_owner.len() < MAX_LAST_OWNERS || self.last_owner.contains_key(&address) {
                self.last_owner.insert(address, node);
            }
        }
        self.down.retain(|node| members.contains_key(node));
        self.suspects.retain(|node| members.contains_key(node));
    }
}

/// The lookup table and its inputs.
pub(super) struct AddressMap {
    me: NodeId,
    inputs: Mutex<Inputs>,
    table: ArcSwap<Table>,
    /// Incremented whenever an address appears on a node.
    changes: watch::Sender<u64>,
    /// This node's tunnels, by the node and the address that they use.
    tunnels: Mutex<Losses<(NodeId, IpAddr)>>,
    /// Notified when a node stops responding or becomes suspect.
    pub(super) node_down: Notify,
}

impl AddressMap {
    pub(super) fn new(me: NodeId) -> Self {
        let inputs = Inputs::default();
        let table = ArcSwap::from_pointee(inputs.table(me));
        let (inputs, changes) = (Mutex::new(inputs), watch::Sender::default());
        Self { me, inputs, table, changes, tunnels: Mutex::default(), node_down: Notify::new() }
    }

    pub(super) fn places(&self, address: IpAddr) -> SourceLocation {
        self.table.load().places(address)
    }

    /// Whether the address exists on this node, or is assumed to.
    pub(super) fn is_here(&self, address: IpAddr) -> bool {
        self.places(address).here
    }

    /// Whether the address is a floating one that a node holds or is about to hold.
    pub(super) fn fails_over(&self, address: IpAddr) -> bool {
        match self.table.load().floating.get(&address) {
            Some(AddressState::Held(_) | AddressState::Leaving(_) | AddressState::Moving) => true,
            Some(AddressState::Static(_) | AddressState::Unowned) | None => false,
        }
    }

    /// Whether this is the only node.
    pub(super) fn is_alone(&self) -> bool {
        self.table.load().is_alone
    }

    pub(super) fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// Wakes the queues that wait for a source address.
    pub(super) fn announce(&self) {
        self.changes.send_modify(|count| *count += 1);
    }

    /// Registers a tunnel, which is told when `node` has lost the floating address `source`.
    pub(super) fn add_tunnel(&self, node: NodeId, source: IpAddr) -> Loss {
        self.tunnels.lock().add((node, source))
    }

    /// Resolves when a new connection from `source` would take another way than through `node`.
    pub(super) async fn superseded(&self, node: NodeId, source: IpAddr) {
        let is_superseded = |_: &u64| {
            let places = self.places(source);
            let is_elsewhere = places.is_somewhere() || self.fails_over(source);
            // A connection from the other node's default address stays with that node.
            !source.is_unspecified()
                && (places.here || (is_elsewhere && !places.nodes.contains(&node)))
        };
        // This cannot fail, because `self` holds the sender.
        drop(self.changes().wait_for(is_superseded).await);
    }

    pub(super) fn set_cluster(&self, cluster: Arc<Cluster>) {
        self.update(|inputs| {
            if addresses_of(&inputs.cluster).eq(addresses_of(&cluster)) {
                return false;
            }
            inputs.suspect_earlier_owners(&cluster, self.me);
            inputs.cluster = cluster;
            inputs.remember();
            if !inputs.suspects.is_empty() {
                self.node_down.notify_one();
            }
            true
        });
    }

    pub(super) fn scan(&self) -> Scan {
        self.inputs.lock().scan.clone()
    }

    pub(super) fn set_scan(&self, scan: Scan) {
        self.update(|inputs| std::mem::replace(&mut inputs.scan, scan) != inputs.scan);
    }

    /// Applies the live view, and ends the tunnels through nodes that have lost their address.
    pub(super) fn set_floating(&self, floating: FloatingStates) {
        let (old, new) = (Arc::clone(&self.table.load().floating), Arc::new(floating));
        self.update(|inputs| {
            inputs.floating = Arc::clone(&new);
            inputs.remember();
            old != new
        });
        self.tunnels.lock().signal(|(node, source)| {
            has_lost(*node, old.get(source).copied(), *new.get(source)?)
                .then(|| format!("{node} no longer holds the address {source}"))
        });
    }

    /// Marks a node as down.
    pub(super) fn mark_down(&self, node: NodeId) {
        self.update(|inputs| {
            let is_new = inputs.cluster.members.contains_key(&node) && inputs.down.insert(node);
            if is_new {
                tracing::warn!(
                    "{node} does not respond, its source addresses are temporarily not used"
                );
                self.node_down.notify_one();
            }
            inputs.suspects.remove(&node) || is_new
        });
    }

    /// Marks a node as up again.
    pub(super) fn mark_up(&self, node: NodeId) {
        self.update(|inputs| {
            let was_down = inputs.down.remove(&node);
            if was_down {
                tracing::info!("{node} responds again, its source addresses are back in use");
            }
            inputs.suspects.remove(&node) || was_down
        });
    }

    /// The other nodes that have source addresses and are considered up.
    pub(super) fn owners(&self) -> Vec<NodeId> {
        let inputs = self.inputs.lock();
        let others = inputs.cluster.members.iter().filter(|(node, _)| **node != self.me);
        let owners = others.filter(|(_, member)| !member.egress_addresses.is_empty());
        owners.map(|(node, _)| *node).filter(|node| !inputs.down.contains(node)).collect()
    }

    /// The nodes that are marked as down or are suspect.
    pub(super) fn down(&self) -> Vec<NodeId> {
        let inputs = self.inputs.lock();
        inputs.down.union(&inputs.suspects).copied().collect()
    }

    /// Rebuilds the table, which takes time for each address, if `change` returns true.
    fn update(&self, change: impl FnOnce(&mut Inputs) -> bool) {
        let mut inputs = self.inputs.lock();
        if !change(&mut inputs) {
            return;
        }
        let new = Arc::new(inputs.table(self.me));
        let old = self.table.swap(Arc::clone(&new));
        drop(inputs);
        if has_gained(&old, &new) {
            self.announce();
        }
    }
}

/// All that the table takes from the cluster's state.
fn addresses_of(
    cluster: &Cluster,
) -> impl Iterator<Item = (NodeId, MemberLifecycle, &BTreeSet<IpAddr>)> {
    cluster.members.iter().map(|(node, it)| (*node, it.standing, &it.egress_addresses))
}

/// Whether any address has appeared on a node. It may have seemed usable before, through a node
/// that had failed or no longer had it.
fn has_gained(old: &Table, new: &Table) -> bool {
    let is_new = |(address, now): (&IpAddr, &SourceLocation)| {
        let before = old.places(*address);
        (now.here && !before.here) || now.nodes.iter().any(|node| !before.nodes.contains(node))
    };
    old.is_alone != new.is_alone || new.places.iter().any(is_new)
}

/// Whether a floating address has left `node`. An address that was static there and is being handed
/// over to Convoy has not.
fn has_lost(node: NodeId, old: Option<AddressState>, new: AddressState) -> bool {
    match new {
        AddressState::Held(holder) | AddressState::Leaving(holder) => holder != node,
        AddressState::Moving | AddressState::Unowned => {
            old == Some(AddressState::Held(node)) || old == Some(AddressState::Leaving(node))
        }
        AddressState::Static(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use convoy_state::floating::AddressState::{Held, Leaving, Moving, Static, Unowned};
    use convoy_state::meta::model::Member;
    use futures_util::FutureExt as _;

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

    fn scan(present: &[u8], absent: &[u8]) -> Scan {
        let set = |lasts: &[u8]| lasts.iter().copied().map(address).collect();
        Scan { present: set(present), absent: set(absent) }
    }

    fn active(addresses: [&[u8]; 3]) -> Arc<Cluster> {
        let member = |(node, addresses)| (node, addresses, MemberLifecycle::Active);
        cluster(&(1..).zip(addresses).map(member).collect::<Vec<_>>())
    }

    #[test]
    fn single_node_notices_that_an_address_goes_and_returns() {
        let known = AddressMap::new(ME);
        let changes = known.changes();
        known.set_scan(scan(&[2], &[1]));
        assert_eq!(known.places(address(1)), SourceLocation::default());
        assert_eq!((known.places(address(2)), *changes.borrow()), (here(), 0));
        known.set_scan(scan(&[1, 2], &[]));
        assert_eq!((known.places(address(1)), *changes.borrow()), (here(), 1));
    }

    #[test]
    fn the_new_owner_is_used_while_the_old_one_is_still_listed() {
        let known = AddressMap::new(ME);
        known.set_cluster(active([&[], &[], &[7, 8]]));
        let mut changes = known.changes();
        let mut opening = Box::pin(known.superseded(NodeId(3), address(7)));
        assert!(opening.as_mut().now_or_never().is_none());
        known.set_cluster(active([&[], &[7], &[7, 8]]));
        assert!(changes.borrow_and_update().has_changed(), "waiting queues are woken");
        assert!(opening.now_or_never().is_some());
        assert_eq!((known.places(address(7)), known.places(address(8))), (on(&[2]), on(&[3])));
        assert_eq!(known.down(), [NodeId(3)], "the old owner is probed");
        known.mark_up(NodeId(3));
        assert_eq!(known.places(address(7)), on(&[2, 3]), "both nodes really have the address");
    }

    #[test]
    fn the_live_view_decides_where_a_floating_address_is() {
        let (two, nowhere) = (NodeId(2), SourceLocation::default());
        for (listed, state, places, fails_over) in [
            (&[][..], Held(ME), here(), true),
            (&[7], Held(two), on(&[2]), true),
            (&[], Leaving(two), had(2), true),
            (&[], Moving, nowhere.clone(), true),
            (&[7], Moving, on(&[3]), true),
            (&[], Static(two), on(&[2]), false),
            (&[], Unowned, nowhere, false),
        ] {
            let known = AddressMap::new(ME);
            known.set_cluster(active([&[], &[8], listed]));
            known.set_floating([(address(7), state)].into());
            let found = (known.places(address(7)), known.fails_over(address(7)));
            assert_eq!(found, (places, fails_over), "{state:?}");
            assert_eq!((known.places(address(8)), known.fails_over(address(8))), (on(&[2]), false));
        }
    }

    #[test]
    fn a_tunnel_ends_only_when_its_node_has_lost_the_address() {
        let (two, three) = (NodeId(2), NodeId(3));
        for (old, new, is_lost) in [
            (Held(two), Leaving(two), false),
            (Held(two), Moving, true),
            (Leaving(two), Unowned, true),
            (Held(two), Held(three), true),
            (Static(two), Moving, false),
            (Static(two), Held(two), false),
        ] {
            let known = AddressMap::new(ME);
            known.set_floating([(address(7), old)].into());
            let mut tunnel = known.add_tunnel(two, address(7));
            let mut bystander = known.add_tunnel(two, address(8));
            known.set_floating([(address(7), new)].into());
            assert_eq!(tunnel.happened().now_or_never().is_some(), is_lost, "{old:?} {new:?}");
            assert_eq!(bystander.happened().now_or_never(), None);
        }
    }

    #[test]
    fn single_node_assumes_that_it_has_an_address_that_it_has_not_scanned_for() {
        let known = AddressMap::new(ME);
        assert_eq!(known.places(address(1)), here());
        known.set_scan(scan(&[], &[2]));
        assert_eq!(known.places(address(1)), here());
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
        known.set_scan(scan(&[1], &[2, 3, 4, 5, 6]));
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
        known.set_scan(scan(&[], &[7]));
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
        known.set_scan(scan(&[7], &[]));
        assert_eq!((known.places(address(7)), count()), (here(), first + 2));
        known.mark_down(NodeId(9));
        assert!(known.down().is_empty(), "an unknown node is not marked as down");
    }
}
