//! Wiring of the cluster reconciler: its dependencies, the node's self-description, and the
//! decision whether the node accepts mail.

use std::sync::Arc;
use std::time::Duration;

use convoy_accounting as accounting;
use convoy_admin::ports::RunState;
use convoy_base::id::{GroupId, NodeId};
use convoy_cluster::membership::reconciler::{Collecting, Reconciler, Sending, TransferSummary};
use convoy_delivery::Delivery;
use convoy_state::api::{Inbox as _, Meta as _, Peers};
use convoy_state::meta::model::{
    Cluster, MemberLifecycle, NodeDescription, TOPOLOGY_LEVEL, trust_fingerprint,
};
use convoy_state::model::Pressure;
use convoy_store::Queue;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tracing::{info, warn};

use super::bootstrap;
use crate::runtime::components::Parts;

/// How often the node's description is refreshed.
const DESCRIBE_INTERVAL: Duration = Duration::from_secs(1);

/// Gives the reconciler access to this node's delivery sessions.
struct Sessions(Arc<Delivery>);

impl Sending for Sessions {
    fn idle(&self, group: GroupId) -> BoxFuture<'_, ()> {
        Box::pin(self.0.idle(group))
    }
}

/// How long a node may take to report whether it can be the accounting collector.
const ELIGIBILITY_TIMEOUT: Duration = Duration::from_secs(2);

/// Asks other nodes whether they can be the accounting collector.
struct Collectors(Arc<dyn Peers>);

impl Collecting for Collectors {
    fn hindrance(&self, node: NodeId) -> BoxFuture<'_, Option<String>> {
        let channel = self.0.channel(node);
        Box::pin(async move {
            let request = async { accounting::remote_write_error(channel?).await };
            let timed_out = || Err("it did not respond in time".to_owned());
            tokio::time::timeout(ELIGIBILITY_TIMEOUT, request)
                .await
                .unwrap_or_else(|_| timed_out())
                .unwrap_or_else(Some)
        })
    }
}

/// Creates the node's reconciler without starting it.
pub(crate) fn new_reconciler(
    queue: &Arc<Queue>,
    delivery: &Arc<Delivery>,
    description: watch::Receiver<Option<NodeDescription>>,
) -> Arc<Reconciler> {
    Arc::new(Reconciler {
        meta: queue.clone(),
        groups: queue.clone(),
        sending: Arc::new(Sessions(Arc::clone(delivery))),
        collecting: Arc::new(Collectors(queue.peers())),
        handing: Mutex::default(),
        description,
    })
}

/// The tasks of the reconciler.
pub(crate) struct ReconcilerTasks {
    stop: watch::Sender<bool>,
    tasks: Vec<JoinHandle<()>>,
}

impl ReconcilerTasks {
    /// Starts the reconciler's tasks. Must be called within the multi-thread runtime.
    pub(crate) fn start(parts: &Arc<Parts>) -> Self {
        let (stop, stopped) = watch::channel(false);
        let tasks = vec![
            tokio::spawn(Arc::clone(&parts.steward).run(stopped)),
            tokio::spawn(watch_member_state(Arc::clone(parts))),
            tokio::spawn(describe(Arc::clone(parts))),
        ];
        Self { stop, tasks }
    }

    /// Stops the reconciler's tasks.
    pub(crate) fn abort(&self) {
        self.stop.send_replace(true);
        for task in &self.tasks {
            task.abort();
        }
    }
}

/// Transfers leadership of all groups that this node leads to other nodes, if there are any.
pub(crate) async fn transfer_all_leadership(steward: &Arc<Reconciler>) -> TransferSummary {
    let alone = steward.meta.cluster().borrow().members.len() < 2;
    if alone {
        let kept = steward.groups.figures().into_iter().map(|figures| figures.group).collect();
        return TransferSummary { kept, ..TransferSummary::default() };
    }
    let left = steward.hand_over_all().await;
    if !left.handed.is_empty() {
        info!("transferred leadership of {} to other nodes", names(&left.handed));
    }
    if !left.kept.is_empty() {
        warn!("no other node could take over {}", names(&left.kept));
    }
    if !left.stuck.is_empty() {
        warn!(
            "no majority answers for {}: the mail queued there waits until enough nodes are back",
            names(&left.stuck)
        );
    }
    left
}

fn names(groups: &[GroupId]) -> String {
    groups.iter().map(GroupId::to_string).collect::<Vec<_>>().join(" ")
}

/// Refreshes the node's description periodically.
async fn describe(parts: Arc<Parts>) {
    let mut tick = tokio::time::interval(DESCRIBE_INTERVAL);
    let mut has_warned = false;
    loop {
        tick.tick().await;
        describe_now(&parts);
        let is_ignored = is_zone_ignored(&parts);
        if is_ignored && !has_warned {
            warn!(
                "cluster-zone has no effect below level {TOPOLOGY_LEVEL} (mtactl cluster upgrade)"
            );
        }
        has_warned = is_ignored;
    }
}

/// Whether this node has a `cluster-zone` that the cluster's level cannot store.
fn is_zone_ignored(parts: &Parts) -> bool {
    parts.config.load().server.cluster_zone.is_some()
        && !parts.queue.cluster().borrow().supports_topology()
}

/// Publishes the node's current description.
pub(crate) fn describe_now(parts: &Parts) {
    let now = Some(description(parts));
    parts.description.send_if_modified(|shown| {
        let changed = *shown != now;
        *shown = now;
        changed
    });
}

/// Builds the description that this node publishes to the cluster.
fn description(parts: &Parts) -> NodeDescription {
    let config = parts.config.load();
    let known = parts.queue.cluster().borrow().members.get(&parts.queue.me()).cloned();
    // If the listener was removed from the configuration, keep the previous address.
    let address = config.server.reached_at().or_else(|| known.map(|member| member.address));
    let address = address.unwrap_or_default();
    let in_force = parts.in_force.borrow().clone();
    let trusted = parts.credentials.loaded();
    NodeDescription {
        disk_full: matches!(parts.queue.pressure(), Pressure::DiskFull { .. }),
        trust: trusted.map(|loaded| trust_fingerprint(&loaded.trusted_pem)).unwrap_or_default(),
        leaving: matches!(parts.state(), RunState::Draining | RunState::Stopping),
        configuration_version: in_force.version,
        configuration_refused: in_force.refused,
        egress_addresses: parts.tunnels.present().borrow().clone(),
        zone: config.server.cluster_zone.clone(),
        ..bootstrap::description(&config.server.host_name, address)
    }
}

/// Makes the node reject mail while it is draining, is being removed, or has no shared
/// configuration yet.
async fn watch_member_state(parts: Arc<Parts>) {
    let (mut cluster, mut in_force) = (parts.queue.cluster(), parts.in_force.subscribe());
    loop {
        cluster.mark_unchanged();
        in_force.mark_unchanged();
        update_admission(&parts);
        tokio::select! {
            changed = cluster.changed() => if changed.is_err() { return },
            // The sender lives as long as this task.
            _ = in_force.changed() => {}
        }
    }
}

/// Starts or stops rejecting new mail temporarily, according to the node's current state.
pub(crate) fn update_admission(parts: &Parts) {
    // Hold the lock until the decision is applied, so that an older decision cannot overwrite it.
    let is_open = parts.is_open.lock();
    parts.ingress.decline(!*is_open || should_reject_mail(parts));
}

/// Completes startup. From now on, only the node's state determines whether it rejects clients.
pub(crate) fn open(parts: &Parts) {
    let mut is_open = parts.is_open.lock();
    *is_open = true;
    let declining = should_reject_mail(parts);
    parts.ingress.end_hold(declining);
    parts.ingress.decline(declining);
}

fn should_reject_mail(parts: &Parts) -> bool {
    let active = is_active(&parts.queue.cluster().borrow(), parts.queue.me());
    // A draining node rejects mail even if the cluster does not know about the drain yet.
    let waits = matches!(parts.state(), RunState::Draining | RunState::Starting);
    !active || waits
}

/// Whether the node is an active member. A node outside any cluster counts as active. The member's
/// `leaving` flag is ignored: it mirrors the node's own state, and after a restart it still has the
/// previous run's value.
fn is_active(cluster: &Cluster, node: NodeId) -> bool {
    cluster.members.get(&node).is_none_or(|member| member.standing == MemberLifecycle::Active)
}
