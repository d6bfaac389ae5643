//! The steward of this node: what it is given, and what of it the rest of the node follows.

use std::sync::Arc;
use std::time::Duration;

use convoy_accounting as accounting;
use convoy_admin::ports::RunState;
use convoy_base::id::{GroupId, NodeId};
use convoy_cluster::membership::reconciler::{Collecting, Left, Sending, Steward};
use convoy_delivery::Delivery;
use convoy_state::api::{Inbox as _, Meta as _, Peers};
use convoy_state::meta::model::{Cluster, Description, Standing, TOPOLOGY_LEVEL, trust_mark};
use convoy_state::model::Pressure;
use convoy_store::Queue;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tracing::{info, warn};

use super::bootstrap;
use crate::runtime::components::Parts;

/// Between looks at what this node says of itself.
const DESCRIBE_EVERY: Duration = Duration::from_secs(1);

/// The sessions of this node.
struct Sessions(Arc<Delivery>);

impl Sending for Sessions {
    fn idle(&self, group: GroupId) -> BoxFuture<'_, ()> {
        Box::pin(self.0.idle(group))
    }
}

/// How long a node may take to say whether it can collect.
const ASK: Duration = Duration::from_secs(2);

/// Accounting of the other nodes.
struct Collectors(Arc<dyn Peers>);

impl Collecting for Collectors {
    fn hindrance(&self, node: NodeId) -> BoxFuture<'_, Option<String>> {
        let channel = self.0.channel(node);
        Box::pin(async move {
            let asked = async { accounting::hindrance_of(channel?).await };
            let late = || Err("it does not say whether it can".to_owned());
            tokio::time::timeout(ASK, asked).await.unwrap_or_else(|_| late()).unwrap_or_else(Some)
        })
    }
}

/// The steward of a node, before it is set to work.
pub(crate) fn steward(
    queue: &Arc<Queue>,
    delivery: &Arc<Delivery>,
    description: watch::Receiver<Option<Description>>,
) -> Arc<Steward> {
    Arc::new(Steward {
        meta: queue.clone(),
        groups: queue.clone(),
        sending: Arc::new(Sessions(Arc::clone(delivery))),
        collecting: Arc::new(Collectors(queue.peers())),
        handing: Mutex::default(),
        description,
    })
}

/// The tasks of a steward.
pub(crate) struct Stewardship {
    stop: watch::Sender<bool>,
    tasks: Vec<JoinHandle<()>>,
}

impl Stewardship {
    /// Sets the steward to work. To be called within the multi-thread runtime.
    pub(crate) fn begin(parts: &Arc<Parts>) -> Self {
        let (stop, stopped) = watch::channel(false);
        let tasks = vec![
            tokio::spawn(Arc::clone(&parts.steward).run(stopped)),
            tokio::spawn(follow_standing(Arc::clone(parts))),
            tokio::spawn(describe(Arc::clone(parts))),
        ];
        Self { stop, tasks }
    }

    /// Ends it.
    pub(crate) fn end(&self) {
        self.stop.send_replace(true);
        for task in &self.tasks {
            task.abort();
        }
    }
}

/// Lets other nodes lead what this one leads, where there are any.
pub(crate) async fn hand_over(steward: &Arc<Steward>) -> Left {
    let alone = steward.meta.cluster().borrow().members.len() < 2;
    if alone {
        let kept = steward.groups.figures().into_iter().map(|figures| figures.group).collect();
        return Left { kept, ..Left::default() };
    }
    let left = steward.hand_over_all().await;
    if !left.handed.is_empty() {
        info!("other nodes lead {} now, which were led here", names(&left.handed));
    }
    if !left.kept.is_empty() {
        warn!("no other node could take over {}", names(&left.kept));
    }
    if !left.stuck.is_empty() {
        warn!(
            "no majority answers for {}: what is queued there waits until enough nodes are back",
            names(&left.stuck)
        );
    }
    left
}

fn names(groups: &[GroupId]) -> String {
    groups.iter().map(GroupId::to_string).collect::<Vec<_>>().join(" ")
}

/// Keeps what this node says of itself current.
async fn describe(parts: Arc<Parts>) {
    let mut tick = tokio::time::interval(DESCRIBE_EVERY);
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

/// Says what this node is now.
pub(crate) fn describe_now(parts: &Parts) {
    let now = Some(description(parts));
    parts.description.send_if_modified(|shown| {
        let changed = *shown != now;
        *shown = now;
        changed
    });
}

/// What this node is.
fn description(parts: &Parts) -> Description {
    let config = parts.config.load();
    let known = parts.queue.cluster().borrow().members.get(&parts.queue.me()).cloned();
    // A node whose configuration lost its listener is known by the address that it had.
    let address = config.server.reached_at().or_else(|| known.map(|member| member.address));
    let address = address.unwrap_or_default();
    let in_force = parts.in_force.borrow().clone();
    let trusted = parts.credentials.loaded();
    Description {
        disk_full: matches!(parts.queue.pressure(), Pressure::DiskFull { .. }),
        trust: trusted.map(|loaded| trust_mark(&loaded.trusted_pem)).unwrap_or_default(),
        leaving: matches!(parts.state(), RunState::Draining | RunState::Stopping),
        configuration_version: in_force.version,
        configuration_refused: in_force.refused,
        egress_addresses: parts.tunnels.present().borrow().clone(),
        zone: config.server.cluster_zone.clone(),
        ..bootstrap::description(&config.server.host_name, address)
    }
}

/// A node that drains, is being removed, or has no configuration but its own part, takes no mail.
async fn follow_standing(parts: Arc<Parts>) {
    let (mut cluster, mut in_force) = (parts.queue.cluster(), parts.in_force.subscribe());
    loop {
        cluster.mark_unchanged();
        in_force.mark_unchanged();
        decline_or_not(&parts);
        tokio::select! {
            changed = cluster.changed() => if changed.is_err() { return },
            // The sender lives as long as this task.
            _ = in_force.changed() => {}
        }
    }
}

/// Refuses new mail for a while, or takes it again.
pub(crate) fn decline_or_not(parts: &Parts) {
    // Held until the verdict is in force, so that an older verdict cannot overwrite it.
    let is_open = parts.is_open.lock();
    parts.ingress.decline(!*is_open || declines(parts));
}

/// Completes the start: from now on only the standing of the node makes it refuse clients.
pub(crate) fn open(parts: &Parts) {
    let mut is_open = parts.is_open.lock();
    *is_open = true;
    let declining = declines(parts);
    parts.ingress.end_hold(declining);
    parts.ingress.decline(declining);
}

fn declines(parts: &Parts) -> bool {
    let active = is_active(&parts.queue.cluster().borrow(), parts.queue.me());
    // A node that was told to drain declines, whatever the others know of it yet.
    let waits = matches!(parts.state(), RunState::Draining | RunState::Starting);
    !active || waits
}

/// A node that belongs to no cluster takes mail. The member's `leaving` flag is ignored: it repeats the
/// node's own state, and after a restart it is still that of the previous run.
fn is_active(cluster: &Cluster, node: NodeId) -> bool {
    cluster.members.get(&node).is_none_or(|member| member.standing == Standing::Active)
}
