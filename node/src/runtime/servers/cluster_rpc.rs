//! The gRPC server on the cluster listener, for other nodes, remote operators and joining nodes.
//!
//! It runs whenever the configuration names a listener and the node belongs to a cluster. It tracks
//! both conditions, so neither bootstrapping a cluster nor changing the listener's address needs a
//! restart.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use convoy_accounting::Accounting;
use convoy_admin::access;
use convoy_base::id::Role;
use convoy_cluster::dependencies::Monitor;
use convoy_cluster::egress::Tunnels;
use convoy_cluster::in_doubt::{InDoubtService, PeerTransactions};
use convoy_cluster::membership::join_service;
use convoy_cluster::pki::credentials::Credentials;
use convoy_cluster::probe::ProbeService;
use convoy_cluster::remote_lookups::server::LookupServer;
use convoy_cluster::rpc::accept::accept;
use convoy_cluster::rpc::authorize::{AuthorizeLayer, OnRefusal, ReportingLayer, RequiredAccess};
use convoy_cluster::{floating, limits};
use convoy_config::Config;
use convoy_delivery::Delivery;
use convoy_ingress::Ingress;
use convoy_proto::waves::deliveries_server::DeliveriesServer;
use convoy_state::api::Meta as _;
use convoy_store::Queue;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tonic::service::{Routes, RoutesBuilder};
use tonic::transport::Server;
use tracing::{error, info};

use super::operator_services;
use crate::runtime::cluster::bootstrap::ClusterListenerState;
use crate::runtime::cluster::dedup::RepeatsService;
use crate::runtime::cluster::join;
use crate::runtime::partitions;

/// How often the configuration is polled for a change of the listener.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long in-flight calls may take to finish at shutdown.
const GRACE: Duration = Duration::from_secs(2);
/// HTTP/2 keepalive interval and timeout. It is as short as on the connecting side, so that both
/// ends notice a partitioned leader equally soon.
const KEEPALIVE: Duration = Duration::from_secs(2);
/// Maximum HTTP/2 frame size in bytes. Most log entries fit into one frame.
const MAX_FRAME_BYTES: u32 = 256 << 10;
/// HTTP/2 flow control windows in bytes, per stream and per connection.
const STREAM_WINDOW: u32 = 4 << 20;
const CONNECTION_WINDOW: u32 = 16 << 20;
/// Maximum number of concurrent streams per connection.
const MAX_STREAMS: u32 = 4096;
/// Maximum number of HTTP/2 streams that the peer has reset before this node accepted them; beyond
/// it, the connection is closed. The limit is high because the peer is a member, so on a busy
/// machine many such resets are not an attack, and because the connection carries the heartbeats of
/// every Raft group.
const MAX_PENDING_RESETS: usize = 4096;

/// The dependencies of the cluster listener: its settings, and the components that it serves.
pub(crate) struct ClusterRpcDeps {
    /// The node's own configuration file.
    pub(crate) path: std::path::PathBuf,
    pub(crate) config: Arc<ArcSwap<Config>>,
    pub(crate) credentials: Arc<Credentials>,
    pub(crate) queue: Arc<Queue>,
    pub(crate) accounting: Arc<Accounting>,
    pub(crate) limits: Arc<limits::Driver>,
    /// The in-doubt deliveries that other nodes have reported.
    pub(crate) peer_transactions: Arc<PeerTransactions>,
    pub(crate) floating: Arc<floating::Driver>,
    pub(crate) tunnels: Arc<Tunnels>,
    pub(crate) monitor: Monitor,
    pub(crate) lookups: LookupServer,
    pub(crate) delivery: Arc<Delivery>,
    pub(crate) ingress: Arc<Ingress>,
    pub(crate) operator_routes: RoutesBuilder,
    pub(crate) admin_ports: Arc<convoy_admin::Ports>,
    /// Where the listener publishes its state.
    pub(crate) state: watch::Sender<ClusterListenerState>,
}

/// Handle of the task that supervises the cluster listener.
pub(crate) struct ClusterRpc {
    stop: watch::Sender<bool>,
    task: JoinHandle<()>,
}

impl ClusterRpc {
    /// Starts the task, which listens as soon as the node has a listener and a cluster. Must be
    /// called within the multi-thread runtime.
    pub(crate) fn start(deps: ClusterRpcDeps) -> Self {
        let (stop, stopped) = watch::channel(false);
        Self { stop, task: tokio::spawn(supervise(deps, stopped)) }
    }

    /// Stops accepting calls and shuts down. Streams that are still open after the grace period are
    /// aborted.
    pub(crate) async fn stop(self) {
        self.stop.send_replace(true);
        if let Err(error) = self.task.await {
            error!("the cluster listener did not shut down cleanly: {error}");
        }
    }
}

/// All services of the cluster listener. `required_access` defines the access rules.
fn services(deps: &ClusterRpcDeps) -> Routes {
    let partitions = partitions::count(&deps.queue);
    deps.queue.health().update(|report| report.serves_lookups = true);
    let (path, config) = (deps.path.clone(), Arc::clone(&deps.config));
    let own = Arc::new(move || join::own_settings(&path, &config.load()));
    let mut services = deps.operator_routes.clone();
    services
        .add_service(deps.queue.peer_service())
        .add_service(ProbeService::server(
            deps.queue.clone(),
            deps.queue.peers(),
            Some(deps.monitor.clone()),
            Some(deps.lookups.clone()),
        ))
        .add_service(deps.accounting.service())
        .add_service(deps.accounting.file_service())
        .add_service(deps.accounting.inconclusive_service())
        .add_service(deps.limits.service())
        .add_service(deps.delivery.shaping_reports())
        .add_service(deps.delivery.refusals_service())
        .add_service(DeliveriesServer::from_arc(Arc::clone(&deps.queue)))
        .add_service(InDoubtService::server(Arc::clone(&deps.peer_transactions)))
        .add_service(deps.floating.service())
        .add_service(deps.tunnels.server())
        .add_service(RepeatsService::server(Arc::clone(&deps.ingress)))
        .add_service(join_service::server(deps.queue.clone(), partitions, own));
    services.routes()
}

/// The authorization that a call requires. A call that has no role in the table of admin calls, and
/// is not listed here, is restricted to nodes.
fn required_access(path: &str) -> RequiredAccess {
    let mut words = path.split('/').skip(1);
    match (words.next(), words.next()) {
        (Some(service), Some(call)) if let Some(role) = access::role_for_call(service, call) => {
            RequiredAccess::Role(role)
        }
        (Some(service), Some(_)) if operator_services::STANDARD.contains(&service) => {
            RequiredAccess::Role(Role::Monitor)
        }
        // The service itself requires the operator role or an API key.
        (Some("convoy.submission.v1.Submission"), Some(_)) => RequiredAccess::Role(Role::Monitor),
        (Some("convoy.join.v1.Join"), Some(_)) => RequiredAccess::Nothing,
        _ => RequiredAccess::Node,
    }
}

/// A temporary server for Raft and for questions about the process, which runs while a member waits
/// for the shared configuration.
pub(crate) struct RaftOnlyServer(RunningServer);

impl RaftOnlyServer {
    /// Starts the server. Must be called within the multi-thread runtime.
    pub(crate) async fn start(
        address: SocketAddr,
        credentials: &Arc<Credentials>,
        queue: &Arc<Queue>,
    ) -> io::Result<Self> {
        let listener = TcpListener::bind(address).await?;
        let mut services = Routes::builder();
        services.add_service(queue.peer_service());
        services.add_service(ProbeService::server(queue.clone(), queue.peers(), None, None));
        // It has no service for operators.
        let on_refusal: OnRefusal = Arc::new(|_: &str, _: &str| {});
        Ok(Self(RunningServer::start(listener, credentials, queue, services.routes(), on_refusal)))
    }

    /// Stops the server, which frees the address for the full one.
    pub(crate) async fn stop(self) {
        self.0.stop().await;
    }
}

/// A running gRPC server.
struct RunningServer {
    stop: watch::Sender<bool>,
    task: JoinHandle<()>,
}

impl RunningServer {
    fn start(
        listener: TcpListener,
        credentials: &Arc<Credentials>,
        queue: &Queue,
        routes: Routes,
        on_refusal: OnRefusal,
    ) -> Self {
        let (stop, mut stopped) = watch::channel(false);
        let incoming = accept(listener, Arc::clone(credentials), queue.cluster());
        let router = Server::builder()
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .max_frame_size(MAX_FRAME_BYTES)
            .max_concurrent_streams(MAX_STREAMS)
            .http2_max_pending_accept_reset_streams(Some(MAX_PENDING_RESETS))
            .http2_keepalive_interval(Some(KEEPALIVE))
            .http2_keepalive_timeout(Some(KEEPALIVE))
            .layer(ReportingLayer(AuthorizeLayer(required_access), on_refusal))
            .add_routes(routes);
        let served = router.serve_with_incoming_shutdown(incoming, async move {
            // If the sender was dropped, the node has stopped.
            let _ = stopped.wait_for(|stop| *stop).await;
        });
        let task = tokio::spawn(async move {
            if let Err(error) = served.await {
                error!("the cluster gRPC server failed: {error}");
            }
        });
        Self { stop, task }
    }

    async fn stop(mut self) {
        self.stop.send_replace(true);
        if tokio::time::timeout(GRACE, &mut self.task).await.is_err() {
            self.task.abort();
        }
    }
}

async fn supervise(deps: ClusterRpcDeps, mut stopped: watch::Receiver<bool>) {
    let mut credentials = deps.credentials.watch();
    let mut serving: Option<RunningServer> = None;
    loop {
        let is_member = credentials.borrow_and_update().is_some();
        let wanted = deps.config.load().server.cluster_listener.filter(|_| is_member);
        update_listener(wanted, &deps, &mut serving).await;
        tokio::select! {
            _ = stopped.wait_for(|stop| *stop) => break,
            _ = credentials.changed() => {}
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
    }
    if let Some(serving) = serving {
        serving.stop().await;
    }
}

/// Starts, moves or stops the server so that it listens on exactly the `wanted` address.
async fn update_listener(
    wanted: Option<SocketAddr>,
    deps: &ClusterRpcDeps,
    serving: &mut Option<RunningServer>,
) {
    let now = deps.state.borrow().clone();
    let bound = match &now {
        ClusterListenerState::Off | ClusterListenerState::Failed(..) => None,
        ClusterListenerState::On(address) => Some(*address),
    };
    if bound == wanted {
        return;
    }
    if let Some(old) = serving.take() {
        old.stop().await;
    }
    let next = match wanted {
        None => ClusterListenerState::Off,
        Some(address) => match TcpListener::bind(address).await {
            Ok(listener) => {
                let routes = services(deps);
                let ports = Arc::clone(&deps.admin_ports);
                let on_refusal: OnRefusal = Arc::new(move |name: &str, path: &str| {
                    convoy_admin::record_refusal(&ports, name, path);
                });
                let (credentials, queue) = (&deps.credentials, &deps.queue);
                *serving =
                    Some(RunningServer::start(listener, credentials, queue, routes, on_refusal));
                info!("cluster listener on {address}");
                ClusterListenerState::On(address)
            }
            Err(bind_error) => ClusterListenerState::Failed(address, bind_error.to_string()),
        },
    };
    if next == now {
        return;
    }
    if let ClusterListenerState::Failed(address, reason) = &next {
        error!("cluster-listener {address}: {reason}; retrying every second");
    }
    deps.state.send_replace(next);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_call_requires_the_right_authorization() {
        for (path, needed) in [
            ("/convoy.admin.v1.Admin/Status", RequiredAccess::Role(Role::Monitor)),
            ("/convoy.admin.v1.Admin/Delete", RequiredAccess::Role(Role::Operator)),
            ("/convoy.admin.v1.Admin/ClusterToken", RequiredAccess::Role(Role::Admin)),
            ("/convoy.admin.v1.Admin/New", RequiredAccess::Node),
            ("/convoy.admin.v1.Admin/ConfigPush", RequiredAccess::Role(Role::Admin)),
            ("/convoy.admin.v1.Admin/ConfigVerify", RequiredAccess::Node),
            ("/convoy.admin.v1.Admin", RequiredAccess::Node),
            ("/convoy.backup.v1.Backups/Save", RequiredAccess::Role(Role::Admin)),
            ("/convoy.backup.v1.Backups/Restore", RequiredAccess::Role(Role::Admin)),
            ("/convoy.submission.v1.Submission/Submit", RequiredAccess::Role(Role::Monitor)),
            ("/convoy.peer.v1.Peer/Append", RequiredAccess::Node),
            ("/convoy.accounting.v1.AccountingCollector/Collect", RequiredAccess::Node),
            ("/convoy.egress.v1.Egress/Open", RequiredAccess::Node),
            ("/convoy.floating.v1.Floating/Beat", RequiredAccess::Node),
            ("/convoy.join.v1.Join/Join", RequiredAccess::Nothing),
            ("/convoy.join.v1.Joint/Join", RequiredAccess::Node),
            ("", RequiredAccess::Node),
        ] {
            assert_eq!(required_access(path), needed, "{path}");
        }
    }
}
