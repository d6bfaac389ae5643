//! Where the floating addresses are, as this node sees it, and the connections that use them.
//!
//! The lease driver publishes the view from the nodes' heartbeats. Delivery, the listeners and the
//! admin service read it. Nothing here is replicated or stored.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use convoy_base::clock::{Instant, Timestamp};
use convoy_base::id::NodeId;
use convoy_base::serial::Mutex;
use futures_util::future::BoxFuture;
use tokio::sync::watch;

use crate::planned::{BusyTime, SLOW_CLIENT, SLOW_SERVER};

/// Where a floating address is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AddressState {
    /// The node has the lease, and the address is ready for use.
    Held(NodeId),
    /// The node still has the address, and gives it up once its connections have ended.
    Leaving(NodeId),
    /// No node has the address, but one is expected to within seconds, or as soon as its
    /// `floating-address-command` has finished.
    Moving,
    /// The node has the address without Convoy having added it, so it does not fail over.
    Static(NodeId),
    /// No node has the address, and none is about to.
    Unowned,
}

impl AddressState {
    /// The node that has the address.
    #[must_use]
    pub const fn node(self) -> Option<NodeId> {
        match self {
            Self::Held(node) | Self::Leaving(node) | Self::Static(node) => Some(node),
            Self::Moving | Self::Unowned => None,
        }
    }
}

/// One floating address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddressStatus {
    /// The name of the group with which it moves.
    pub group: Arc<str>,
    /// Where it is.
    pub state: AddressState,
    /// The node to which `meta` assigns it.
    pub assigned: Option<NodeId>,
    /// When this node saw the address enter `state`.
    pub since: Timestamp,
}

impl AddressStatus {
    /// Whether a node still has the address although `meta` has assigned it to another.
    #[must_use]
    pub fn is_about_to_move(&self) -> bool {
        use AddressState::{Held, Leaving};
        let (Held(node) | Leaving(node)) = self.state else { return false };
        self.assigned.is_some_and(|to| to != node)
    }
}

/// What a node has reported about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeStatus {
    /// Whether the node is drained, stopping or being removed.
    pub is_leaving: bool,
    /// The groups for which the node is no candidate, each with the reason as a phrase for the
    /// operator: `the link of eth0 is down`.
    pub obstacles: BTreeMap<Arc<str>, Arc<str>>,
}

/// All floating addresses. It is empty if there are none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct View {
    /// The addresses of this node's configuration, and removed ones that this node still has.
    pub addresses: BTreeMap<IpAddr, AddressStatus>,
    /// This node and those that it has heard from recently.
    pub nodes: BTreeMap<NodeId, NodeStatus>,
    /// The groups that are moving on trial, with the node on which their mail has failed.
    pub trials: BTreeMap<String, NodeId>,
    /// How many addresses this node has acquired since it started.
    pub acquired: u64,
    /// How many addresses this node has given up in order.
    pub released: u64,
    /// How many addresses this node has lost abruptly, because a lease ran out or a link went down.
    pub lost: u64,
}

impl View {
    /// Where `address` is; `None` if it is not a floating address.
    #[must_use]
    pub fn state(&self, address: IpAddr) -> Option<AddressState> {
        self.addresses.get(&address).map(|status| status.state)
    }

    /// Whether `node` holds an address, or has yet to let go of one.
    #[must_use]
    pub fn has_leases(&self, node: NodeId) -> bool {
        let leased = [AddressState::Held(node), AddressState::Leaving(node)];
        self.addresses.values().any(|status| leased.contains(&status.state))
    }

    /// Whether a node other than `from` can take `group`, and is not leaving itself.
    #[must_use]
    pub fn can_move(&self, group: &str, from: NodeId) -> bool {
        let can_take = |node: &NodeStatus| !node.is_leaving && !node.obstacles.contains_key(group);
        self.nodes.iter().any(|(id, node)| *id != from && can_take(node))
    }
}

/// Which side has opened a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Direction {
    /// This node, for a session of its own or for a tunnel.
    Outbound,
    /// A client of a listener.
    Inbound,
}

impl Direction {
    /// How long a connection must have been busy to be slow.
    #[must_use]
    pub const fn slow_after(self) -> Duration {
        match self {
            Self::Outbound => SLOW_SERVER,
            Self::Inbound => SLOW_CLIENT,
        }
    }
}

/// Why an operator's request has changed nothing. The text is a sentence for the operator.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MoveError {
    /// The request cannot be carried out in the current state.
    #[error("{0}")]
    Refused(String),
    /// `meta` did not take the change.
    #[error("{0}")]
    Unavailable(String),
}

/// Changes assignments for an operator, on any node. A call resolves once `meta` has the change.
/// The addresses have arrived when the view shows them as held by their new nodes.
pub trait Mover: Send + Sync + 'static {
    /// Assigns `group` to `node`, where it stays until that node fails or the groups are
    /// rebalanced.
    fn move_group(&self, group: Arc<str>, node: NodeId) -> BoxFuture<'_, Result<(), MoveError>>;

    /// Forgets manual moves and spreads the groups at once. Returns the new node of each address
    /// that moves.
    fn rebalance(&self) -> BoxFuture<'_, Result<BTreeMap<IpAddr, NodeId>, MoveError>>;
}

/// The open connections of one address and direction.
#[derive(Debug, Default)]
struct Connections {
    open: HashMap<u64, BusyTime>,
    next_number: u64,
    is_leaving: watch::Sender<bool>,
}

impl Connections {
    fn is_unused(&self) -> bool {
        self.open.is_empty() && !*self.is_leaving.borrow()
    }
}

type ConnectionTable = Mutex<HashMap<(IpAddr, Direction), Connections>>;

/// What one node knows about the floating addresses.
#[derive(Debug, Default)]
pub struct FloatingAddresses {
    view: watch::Sender<Arc<View>>,
    connections: Arc<ConnectionTable>,
    /// The addresses whose inbound connections are to end.
    closed_to_clients: watch::Sender<BTreeSet<IpAddr>>,
    mover: OnceLock<Weak<dyn Mover>>,
}

impl FloatingAddresses {
    /// The current view.
    pub fn view(&self) -> Arc<View> {
        Arc::clone(&self.view.borrow())
    }

    /// Watches the view. The renewal of a lease does not change it.
    pub fn watch(&self) -> watch::Receiver<Arc<View>> {
        self.view.subscribe()
    }

    /// Replaces the view.
    pub fn publish(&self, view: View) {
        if **self.view.borrow() != view {
            self.view.send_replace(Arc::new(view));
        }
    }

    /// Counts a connection whose local address is `address`, until the guard is dropped. Any
    /// address may be given, since it can become a floating one while the connection is open.
    pub fn enter(&self, address: IpAddr, direction: Direction) -> AddressUse {
        let key = (address.to_canonical(), direction);
        let mut table = self.connections.lock();
        let connections = table.entry(key).or_default();
        let (number, busy) = (connections.next_number, BusyTime::default());
        connections.next_number += 1;
        connections.open.insert(number, busy.clone());
        let is_leaving = connections.is_leaving.subscribe();
        AddressUse { table: Arc::clone(&self.connections), key, number, busy, is_leaving }
    }

    /// The number of guards for `address` and `direction`.
    pub fn connections(&self, address: IpAddr, direction: Direction) -> usize {
        self.connections.lock().get(&(address, direction)).map_or(0, |it| it.open.len())
    }

    /// For how long each connection of `address` and `direction` has been busy.
    pub fn busy_times(&self, address: IpAddr, direction: Direction, now: Instant) -> Vec<Duration> {
        let table = self.connections.lock();
        let open = table.get(&(address, direction)).into_iter().flat_map(|it| it.open.values());
        open.map(|busy| busy.elapsed(now)).collect()
    }

    /// Whether a client is slow, at any address of this node.
    pub fn has_slow_client(&self, now: Instant) -> bool {
        let table = self.connections.lock();
        let inbound = table.iter().filter(|((_, direction), _)| *direction == Direction::Inbound);
        inbound.flat_map(|(_, it)| it.open.values()).any(|busy| busy.elapsed(now) >= SLOW_CLIENT)
    }

    /// Watches the addresses at which new clients should wait for the next owner.
    pub fn closed_to_clients(&self) -> watch::Receiver<BTreeSet<IpAddr>> {
        self.closed_to_clients.subscribe()
    }

    /// Asks the present and future connections of `address` and `direction` to end, or withdraws
    /// that request.
    pub fn set_leaving(&self, address: IpAddr, direction: Direction, is_leaving: bool) {
        let mut table = self.connections.lock();
        let connections = table.entry((address, direction)).or_default();
        connections.is_leaving.send_if_modified(|now| std::mem::replace(now, is_leaving) != *now);
        if connections.is_unused() {
            table.remove(&(address, direction));
        }
        if direction == Direction::Inbound {
            self.closed_to_clients.send_if_modified(|closed| match is_leaving {
                true => closed.insert(address),
                false => closed.remove(&address),
            });
        }
    }

    /// The handle for an operator's moves; `None` while the lease driver does not run.
    pub fn mover(&self) -> Option<Arc<dyn Mover>> {
        self.mover.get()?.upgrade()
    }

    /// Sets the handle for an operator's moves. Only the first call has an effect.
    pub fn set_mover(&self, mover: Weak<dyn Mover>) {
        self.mover.get_or_init(|| mover);
    }
}

/// One connection's use of a local address. An orderly move of the address waits until it is
/// dropped.
#[derive(Debug)]
#[must_use]
pub struct AddressUse {
    table: Arc<ConnectionTable>,
    key: (IpAddr, Direction),
    number: u64,
    busy: BusyTime,
    is_leaving: watch::Receiver<bool>,
}

impl AddressUse {
    /// Runs while a client's transaction is open, or while a server owes a reply.
    #[must_use]
    pub const fn busy(&self) -> &BusyTime {
        &self.busy
    }

    /// Whether the connection should end after its current message or transaction.
    #[must_use]
    pub fn is_leaving(&self) -> bool {
        *self.is_leaving.borrow()
    }

    /// Watches [`Self::is_leaving`].
    #[must_use]
    pub fn watch(&self) -> watch::Receiver<bool> {
        self.is_leaving.clone()
    }

    /// Resolves once [`Self::is_leaving`] holds. The future does not count as a connection, and
    /// may never resolve once the guard has been dropped.
    pub fn leaving(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut is_leaving = self.is_leaving.clone();
        async move {
            let is_closed = is_leaving.wait_for(|is_leaving| *is_leaving).await.is_err();
            if is_closed {
                std::future::pending::<()>().await;
            }
        }
    }
}

impl Drop for AddressUse {
    fn drop(&mut self) {
        let mut table = self.table.lock();
        let Some(connections) = table.get_mut(&self.key) else { return };
        connections.open.remove(&self.number);
        if connections.is_unused() {
            table.remove(&self.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use futures_util::FutureExt as _;

    use super::Direction::{Inbound, Outbound};
    use super::*;

    const ADDRESS: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);

    #[test]
    fn only_the_connections_of_a_leaving_address_and_direction_are_asked_to_end() {
        let (floating, address) = (FloatingAddresses::default(), IpAddr::V4(ADDRESS));
        let earlier = floating.enter(ADDRESS.to_ipv6_mapped().into(), Outbound);
        let inbound = floating.enter(address, Inbound);
        let bystander = floating.enter([192, 0, 2, 2].into(), Outbound);
        floating.set_leaving(address, Outbound, true);
        let later = floating.enter(address, Outbound);
        let guards = [&earlier, &later, &inbound, &bystander];
        assert_eq!(guards.map(AddressUse::is_leaving), [true, true, false, false]);
        let resolved = guards.map(|guard| guard.leaving().now_or_never().is_some());
        assert_eq!(resolved, [true, true, false, false]);
        assert_eq!(floating.connections(address, Outbound), 2);
    }

    #[test]
    fn nothing_is_kept_for_an_address_that_is_neither_used_nor_leaving() {
        let (floating, address) = (FloatingAddresses::default(), IpAddr::V4(ADDRESS));
        let guard = floating.enter(address, Outbound);
        floating.set_leaving(address, Inbound, true);
        drop(guard);
        floating.set_leaving(address, Inbound, false);
        assert!(floating.connections.lock().is_empty());
    }
}
