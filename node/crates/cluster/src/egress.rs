//! Egress tunnels: outbound connections from source addresses that exist on other nodes.
//!
//! This module tracks which nodes have which source addresses, and implements both this node's
//! tunnels through other nodes and their tunnels through this one. It knows nothing about SMTP. The
//! session, with its policy, TLS and fencing, stays on the partition's leader; only the TCP
//! connection is made by the node that has the address (the owner).
//!
//! Submodules cover the detection of local addresses, the address-to-node map with node liveness,
//! the two ends of a tunnel, and the flow control between them.
//!
//! The owner only forwards bytes, and resets the connection when the leader is gone.

mod address_map;
mod admission;
mod flow_control;
mod local_addresses;
mod relay;
pub mod service;
mod tunnel;
mod unanswered;
mod wire;

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwap;
use convoy_base::id::NodeId;
use convoy_config::Config;
use convoy_outbound::egress::{
    Egress, OpenTunnelError, SourceLocation, Tunnel, TunnelRoute, is_in_service,
};
use convoy_proto::egress as proto;
use convoy_proto::egress::egress_client::EgressClient;
use convoy_state::api::{Meta, Peers};
use convoy_state::dependencies::{Dependencies, Target, Trouble};
use convoy_state::floating::{Direction, FloatingAddresses, View};
use convoy_state::health::MachineHealth;
use convoy_state::local_address::LocalAddress;
use convoy_state::meta::model::Cluster;
use futures_util::future::{BoxFuture, join_all};
use futures_util::stream::BoxStream;
use futures_util::{FutureExt as _, StreamExt as _};
use tokio::runtime::Handle;
use tokio::sync::{Notify, oneshot, watch};
use tokio::task::JoinHandle;

use self::address_map::AddressMap;
use self::admission::Admission;
pub(crate) use self::local_addresses::is_source_address;
pub use self::local_addresses::{AddressCheck, BindCheck, NetlinkCheck, present};
use self::local_addresses::{LocalConnections, Scan};
use self::relay::ByteCounters;
use self::tunnel::{ClientCounters, Owner};

/// Maximum number of tunnels that other nodes may have through this one.
const TUNNELS_MAX: usize = 2048;
/// Maximum number of addresses that a scan logs as new, and as gone.
const LOGGED_MAX: usize = 100;
/// Minimum interval between scans for local source addresses.
const MIN_SCAN_INTERVAL: Duration = Duration::from_millis(50);
/// How often nodes with source addresses are probed. When this node accepts mail, it picks a member
/// of the virtual MTA pool, so it must know which addresses are usable even if it has no tunnel
/// through their nodes.
const LIVENESS_INTERVAL: Duration = Duration::from_secs(5);
/// How often unresponsive nodes are probed.
const DOWN_PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout for the response to a probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// How often the open connections are checked for a lost uplink.
const UPLINK_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout for the first frame of a call, which a leader sends immediately.
const FIRST_FRAME_TIMEOUT: Duration = Duration::from_secs(10);

/// Statistics of other nodes' tunnels through this node, and of this node's tunnels through others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TunnelStats {
    /// Tunnels of other nodes that are currently open through this node.
    pub open: usize,
    /// Tunnels opened for other nodes since startup.
    pub opened: u64,
    /// Tunnel requests of other nodes that were rejected or could not reach the server.
    pub refused: u64,
    /// Bytes sent to servers.
    pub bytes_out: u64,
    /// Bytes received from servers.
    pub bytes_in: u64,
    /// Tunnels of this node that are currently open through other nodes.
    pub through_open: usize,
    /// Tunnels that this node has opened through other nodes since startup.
    pub through_opened: u64,
    /// Tunnels of this node that could not be opened because the other node or the server was
    /// unreachable.
    pub through_failed: u64,
}

#[derive(Debug, Default)]
struct Counters {
    opened: AtomicU64,
    refused: AtomicU64,
    bytes: Arc<ByteCounters>,
    through: Arc<ClientCounters>,
}

impl Counters {
    fn opened(&self) {
        self.opened.fetch_add(1, Ordering::Relaxed);
    }

    fn refused(&self) {
        self.refused.fetch_add(1, Ordering::Relaxed);
    }
}

/// State shared by both ends of the tunnels and the background task.
struct Shared {
    me: NodeId,
    config: Arc<ArcSwap<Config>>,
    peers: Arc<dyn Peers>,
    address_check: Arc<dyn AddressCheck>,
    runtime: Handle,
    address_map: Arc<AddressMap>,
    floating: Arc<FloatingAddresses>,
    connections: LocalConnections,
    health: Arc<MachineHealth>,
    dependencies: OnceLock<Arc<dyn Dependencies>>,
    /// Notified to request a scan for local addresses.
    rescan: Notify,
    present: watch::Sender<BTreeSet<IpAddr>>,
    admission: Admission,
    figures: Counters,
}

/// Source addresses of all nodes, and the tunnels to them.
pub struct Tunnels {
    shared: Arc<Shared>,
    task: JoinHandle<()>,
}

impl Tunnels {
    /// Starts scanning for this node's addresses and tracking those of the other nodes. Calls to
    /// other nodes run on `runtime`.
    #[must_use]
    pub fn start(
        config: Arc<ArcSwap<Config>>,
        meta: &dyn Meta,
        peers: Arc<dyn Peers>,
        look: Arc<dyn AddressCheck>,
        runtime: &Handle,
    ) -> Self {
        let address_map = Arc::new(AddressMap::new(meta.me()));
        let shared = Arc::new(Shared {
            me: meta.me(),
            config,
            peers,
            address_check: look,
            runtime: runtime.clone(),
            address_map,
            floating: meta.floating(),
            connections: LocalConnections::default(),
            health: meta.health(),
            dependencies: OnceLock::new(),
            rescan: Notify::new(),
            present: watch::Sender::default(),
            admission: Admission::new(TUNNELS_MAX),
            figures: Counters::default(),
        });
        let mut cluster = meta.cluster();
        shared.address_map.set_cluster(Arc::clone(&cluster.borrow_and_update()));
        let (mut views, changes) = (shared.floating.watch(), shared.address_check.changes());
        shared.apply_view(&mut views);
        shared.scan();
        let tracked = Arc::clone(&shared);
        let task = runtime.spawn(async move {
            tokio::select! {
                () = tracked.follow_cluster(cluster, views) => {}
                () = tracked.keep_scanning(changes) => {}
                () = tracked.keep_probing() => {}
                () = tracked.keep_watching_uplinks() => {}
            }
        });
        Self { shared, task }
    }

    /// Reports this node's hung connections to `dependencies`.
    pub fn report_to(&self, dependencies: Arc<dyn Dependencies>) {
        self.shared.dependencies.get_or_init(|| dependencies);
    }

    /// Watches the set of configured source addresses that this node has statically.
    #[must_use]
    pub fn present(&self) -> watch::Receiver<BTreeSet<IpAddr>> {
        self.shared.present.subscribe()
    }

    /// Triggers an immediate address scan after a configuration change.
    pub fn config_changed(&self) {
        self.shared.rescan.notify_one();
    }

    /// Whether mail can be sent from this address, locally or through another node, now or as soon
    /// as it has moved.
    #[must_use]
    pub fn lives(&self, address: IpAddr) -> bool {
        is_in_service(self, address)
    }

    /// Registers a client's connection to `address`.
    #[must_use]
    pub fn use_inbound(&self, address: IpAddr) -> LocalAddress {
        self.shared.use_address(address, None)
    }

    /// Returns the tunnel statistics.
    #[must_use]
    pub fn figures(&self) -> TunnelStats {
        let Counters { opened, refused, bytes, through } = &self.shared.figures;
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        TunnelStats {
            open: self.shared.admission.count(),
            opened: read(opened),
            refused: read(refused),
            bytes_out: read(&bytes.to_server),
            bytes_in: read(&bytes.from_server),
            through_open: through.open.load(Ordering::Relaxed),
            through_opened: read(&through.opened),
            through_failed: read(&through.failed),
        }
    }

    /// Stops opening tunnels for other nodes and waits for the open ones to finish. After `grace`
    /// they are closed.
    pub async fn drain(&self, grace: Duration) {
        self.shared.admission.drain(grace).await;
    }
}

impl Drop for Tunnels {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Egress for Tunnels {
    fn places(&self, source: IpAddr) -> SourceLocation {
        self.shared.address_map.places(source)
    }

    fn connect(
        &self,
        node: NodeId,
        route: TunnelRoute,
    ) -> BoxFuture<'static, Result<Tunnel, OpenTunnelError>> {
        let shared = Arc::clone(&self.shared);
        let (mut answer, answered) = oneshot::channel();
        // Spawn on the shared runtime, because the connection between the nodes belongs to it and
        // not to the session's thread.
        self.shared.runtime.spawn(async move {
            tokio::select! {
                opened = shared.open(node, route) => drop(answer.send(opened)),
                () = answer.closed() => {}
            }
        });
        async move {
            answered
                .await
                .unwrap_or_else(|_| Err(OpenTunnelError::Node("this node stops".to_owned())))
        }
        .boxed()
    }

    fn missing(&self, source: IpAddr) -> bool {
        tracing::debug!("cannot send from {source} on this node");
        self.shared.rescan.notify_one();
        true
    }

    fn changes(&self) -> watch::Receiver<u64> {
        self.shared.address_map.changes()
    }

    fn fails_over(&self, source: IpAddr) -> bool {
        self.shared.address_map.fails_over(source)
    }

    fn use_outbound(&self, source: IpAddr) -> Option<LocalAddress> {
        self.use_connection(source, SocketAddr::new(source, 0))
    }

    fn use_connection(&self, source: IpAddr, server: SocketAddr) -> Option<LocalAddress> {
        Some(self.shared.use_address(source, Some(server)))
    }

    fn note_open(&self, used: &mut LocalAddress, local: SocketAddr, server: SocketAddr) {
        self.shared.note_open(used, local, server);
    }

    fn is_about_to_move(&self, source: IpAddr) -> bool {
        self.shared.floating.view().addresses.get(&source).is_some_and(|it| it.is_about_to_move())
    }

    fn is_cut_off(&self, source: IpAddr) -> bool {
        let SourceLocation { here, nodes, .. } = self.places(source);
        let judgement = self.shared.health.judgement(self.shared.me);
        let mut owners = nodes.into_iter().chain(here.then_some(self.shared.me)).peekable();
        owners.peek().is_some() && owners.all(|node| judgement.is_cut_off(node, source.is_ipv6()))
    }
}

impl Shared {
    async fn open(&self, node: NodeId, route: TunnelRoute) -> Result<Tunnel, OpenTunnelError> {
        let opened = match self.peers.bulk(node).map_err(OpenTunnelError::Node) {
            Ok(channel) => {
                let address_map = Arc::clone(&self.address_map);
                let through = Arc::clone(&self.figures.through);
                let peers = Arc::clone(&self.peers);
                Owner { node, source: route.source, channel, peers, address_map, through }
                    .open(self.me, route)
                    .await
            }
            Err(why) => Err(why),
        };
        if opened.is_err() {
            self.figures.through.failed.fetch_add(1, Ordering::Relaxed);
        }
        opened
    }

    /// Registers a connection to `server`, or else from a client.
    fn use_address(&self, address: IpAddr, server: Option<SocketAddr>) -> LocalAddress {
        let address = address.to_canonical();
        let direction = if server.is_some() { Direction::Outbound } else { Direction::Inbound };
        let usage = self.floating.enter(address, direction);
        let loss = self.connections.add(self.address_check.as_ref(), address, server);
        LocalAddress { usage, loss }
    }

    fn note_open(&self, used: &mut LocalAddress, local: SocketAddr, server: SocketAddr) {
        used.loss = self.connections.add_open(self.address_check.as_ref(), local, server);
    }

    async fn hung_connections(&self) -> BTreeSet<(SocketAddr, SocketAddr)> {
        let open = self.connections.outbound();
        if open.is_empty() {
            return BTreeSet::new();
        }
        self.runtime.spawn_blocking(move || unanswered::among(&open)).await.unwrap_or_default()
    }

    /// Ends the connections whose server no longer answers this node but answers another, and wakes
    /// the queues when a node's addresses lose their uplink or an outage ends. Never returns.
    async fn keep_watching_uplinks(self: &Arc<Self>) {
        let (mut cut_off, mut outages) = (Vec::new(), BTreeSet::new());
        loop {
            tokio::time::sleep(UPLINK_INTERVAL).await;
            let judgement = self.health.judgement(self.me);
            let families = judgement.running().iter().flat_map(|it| [(*it, false), (*it, true)]);
            let now = families.filter(|(node, is_ipv6)| judgement.is_cut_off(*node, *is_ipv6));
            let earlier = std::mem::replace(&mut outages, judgement.delivery_faults());
            let has_ended = !earlier.is_subset(&outages);
            if std::mem::replace(&mut cut_off, now.collect()) != cut_off || has_ended {
                self.address_map.announce();
            }
            let Some(dependencies) = self.dependencies.get() else { continue };
            let began = tokio::time::Instant::now();
            let hung = self.hung_connections().await;
            let took = began.elapsed();
            for server in hung.into_iter().map(|it| it.1).collect::<BTreeSet<_>>() {
                let comparing = dependencies.compare(Trouble {
                    was_connected: true,
                    ..Trouble::with(Target::Host(server))
                });
                let shared = Arc::clone(self);
                self.runtime.spawn(async move {
                    if comparing.await.is_some() {
                        // The path may have recovered during the comparison.
                        shared.connections.close_hung(server, &shared.hung_connections().await);
                    }
                });
            }
            // The search may have had to read the kernel's table of all sockets.
            tokio::time::sleep((took * 50).min(UPLINK_INTERVAL * 5)).await;
        }
    }

    /// Scans for the source addresses that exist on this node, and closes the connections of any
    /// address that is gone.
    fn scan(&self) {
        let (check, before) = (self.address_check.as_ref(), self.address_map.scan());
        let found = local_addresses::scan(check, &self.config.load(), &before.present);
        if found != before {
            log_changes(&before, &found, self.address_map.is_alone());
            self.address_map.set_scan(found.clone());
        }
        if found.present != before.present {
            self.present.send_replace(found.present);
        }
        self.connections.close_lost(check);
    }

    /// Scans whenever the machine's addresses may have changed, and on request. Never returns.
    async fn keep_scanning(self: &Arc<Self>, changes: BoxStream<'static, ()>) {
        let mut changes = changes.fuse();
        loop {
            tokio::select! {
                Some(()) = changes.next() => {}
                () = self.rescan.notified() => {}
            }
            let shared = Arc::clone(self);
            let _stopping = self.runtime.spawn_blocking(move || shared.scan()).await;
            tokio::time::sleep(MIN_SCAN_INTERVAL).await;
        }
    }

    /// Follows the addresses of the other nodes until the queue stops.
    async fn follow_cluster(
        &self,
        mut cluster: watch::Receiver<Arc<Cluster>>,
        mut views: watch::Receiver<Arc<View>>,
    ) {
        loop {
            tokio::select! {
                changed = cluster.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    let now = Arc::clone(&cluster.borrow_and_update());
                    // With many addresses, this would delay the Raft heartbeats.
                    let map = Arc::clone(&self.address_map);
                    let _stopping = self.runtime.spawn_blocking(move || map.set_cluster(now)).await;
                }
                Ok(()) = views.changed() => self.apply_view(&mut views),
            }
        }
    }

    fn apply_view(&self, views: &mut watch::Receiver<Arc<View>>) {
        let view = Arc::clone(&views.borrow_and_update());
        let states = view.addresses.iter().map(|(address, status)| (*address, status.state));
        self.address_map.set_floating(states.collect());
    }

    /// Probes the nodes that have source addresses. Never returns.
    async fn keep_probing(&self) {
        let first = tokio::time::Instant::now() + LIVENESS_INTERVAL;
        let mut survey = tokio::time::interval_at(first, LIVENESS_INTERVAL);
        survey.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            let any_node_down = !self.address_map.down().is_empty();
            tokio::select! {
                () = self.address_map.node_down.notified(), if !any_node_down => {}
                () = tokio::time::sleep(DOWN_PROBE_INTERVAL), if any_node_down => {
                    self.probe(self.address_map.down()).await;
                }
                _ = survey.tick() => self.probe(self.address_map.owners()).await,
            }
        }
    }

    /// Probes these nodes and records whether they are up.
    async fn probe(&self, nodes: Vec<NodeId>) {
        let asking = nodes.into_iter().map(|node| async move {
            match self.answers(node).await {
                true => self.address_map.mark_up(node),
                false => self.address_map.mark_down(node),
            }
        });
        join_all(asking).await;
    }

    /// Probes a node up to twice, so that one slow response does not mark it as down.
    async fn answers(&self, node: NodeId) -> bool {
        self.answers_once(node).await || self.answers_once(node).await
    }

    async fn answers_once(&self, node: NodeId) -> bool {
        let Ok(channel) = self.peers.bulk(node) else { return false };
        let mut client = EgressClient::new(channel);
        let asked = client.probe(proto::ProbeRequest {});
        matches!(tokio::time::timeout(PROBE_TIMEOUT, asked).await, Ok(Ok(_)))
    }
}

/// Logs the addresses that have come and gone. A single node is expected to have all of them, so it
/// mentions only those that were missing.
fn log_changes(before: &Scan, now: &Scan, is_alone: bool) {
    let is_notable = |address: &&IpAddr| !is_alone || before.absent.contains(address);
    let mut come = now.present.difference(&before.present).filter(is_notable);
    for address in come.by_ref().take(LOGGED_MAX) {
        tracing::info!("source address {address} exists on this node");
    }
    let mut gone = before.present.intersection(&now.absent);
    for address in gone.by_ref().take(LOGGED_MAX) {
        tracing::warn!("source address {address} no longer exists on this node");
    }
    if let (come @ 1.., gone) | (come, gone @ 1..) = (come.count(), gone.count()) {
        tracing::info!("{come} more source addresses exist on this node, and {gone} no longer do");
    }
}

#[cfg(test)]
mod tests;
