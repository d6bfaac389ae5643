//! Lets the cluster's monitor of dependencies run its checks through this node's components.
//!
//! It also reports the outages that are certainly this node's own, so that no other node has to be
//! compared with it: a missing sealing key, a refused configuration, low memory, and a hold on this
//! node's mail.

use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use convoy_base::clock::Timestamp;
use convoy_base::id::{NodeId, QueueName};
use convoy_cluster::dependencies::{Components, Monitor};
use convoy_config::{ActiveConfigVersion, Config};
use convoy_delivery::Delivery;
use convoy_ingress::Ingress;
use convoy_proto::machine::Dependency;
use convoy_proto::objects::{DkimKey, DkimKeyState};
use convoy_proto::waves::Wave;
use convoy_state::meta::directory::Directory;
use convoy_state::meta::model::Cluster;
use futures_util::future::BoxFuture;
use tokio::sync::watch;

const INTERVAL: Duration = Duration::from_secs(1);
/// How many keys are read while the directory is locked.
const PAGE: usize = 1000;
const STOPPING: &str = "the node is stopping";

/// The components hold the monitor, so it must not keep them alive.
pub(crate) struct ComponentsAdapter {
    pub(crate) ingress: Weak<Ingress>,
    pub(crate) delivery: Weak<Delivery>,
}

impl Components for ComponentsAdapter {
    fn check_filter(&self, name: String) -> BoxFuture<'static, Result<(), String>> {
        let ingress = self.ingress.upgrade();
        Box::pin(async move { ingress.ok_or(STOPPING)?.check_filter(&name).await })
    }

    fn check_queue(&self, queue: QueueName) -> BoxFuture<'static, Result<(), String>> {
        let delivery = self.delivery.upgrade();
        Box::pin(async move { delivery.ok_or(STOPPING)?.check_queue(&queue).await })
    }

    fn retry_queues(&self) {
        self.delivery.upgrade().inspect(|delivery| delivery.wake_unreachable());
    }
}

/// What the node can check without using it.
pub(crate) struct LocalState {
    pub(crate) config: Arc<ArcSwap<Config>>,
    pub(crate) in_force: watch::Receiver<ActiveConfigVersion>,
    pub(crate) directory: Directory,
    pub(crate) ingress: Arc<Ingress>,
}

/// Keeps the outages up to date until it is dropped.
pub(crate) async fn declare_outages(monitor: Monitor, state: LocalState) {
    let (applied, mut checked) = (state.directory.applied(), None);
    loop {
        let (config, index) = (state.config.load_full(), *applied.borrow());
        if checked.as_ref().is_none_or(|(old, at)| !Arc::ptr_eq(old, &config) || *at != index) {
            monitor.declare(Dependency::SealingKey, unopenable_key(&config, &state.directory));
            checked = Some((config, index));
        }
        let ActiveConfigVersion { tried, refused, .. } = state.in_force.borrow().clone();
        let refusal = || format!("cannot use version {tried} of the configuration");
        monitor.declare(Dependency::Configuration, (!refused.is_empty()).then(refusal));
        let is_low = state.ingress.is_low_on_memory();
        monitor.declare(Dependency::Memory, is_low.then(|| "has too little memory".to_owned()));
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Declares the hold on the node `me` for as long as it has one, until the task is dropped.
pub(crate) async fn declare_hold(
    monitor: Monitor,
    me: NodeId,
    mut cluster: watch::Receiver<Arc<Cluster>>,
) {
    loop {
        let waves = Arc::clone(cluster.borrow_and_update().waves());
        let now = Timestamp::now().0;
        let whole = waves.iter().find(|wave| wave.holds_node(me.0, now));
        monitor.declare(Dependency::Held, whole.map(|it| format!("is held by wave {}", it.id)));
        let is_own = |it: &&Wave| it.is_active(now) && !it.is_trial && it.node() == Some(me.0);
        let detail = |Wave { id, evidence, reply, .. }: &Wave| {
            format!("cannot deliver what other nodes can (wave {id}): {evidence}: {reply}")
        };
        monitor.declare(Dependency::Host, waves.iter().rfind(is_own).map(detail));
        if let Ok(Err(_)) = tokio::time::timeout(INTERVAL, cluster.changed()).await {
            return;
        }
    }
}

/// Describes the first active DKIM key whose sealing key this node lacks.
fn unopenable_key(config: &Config, directory: &Directory) -> Option<String> {
    let mut after = String::new();
    loop {
        let page = directory.page::<DkimKey>(None, &after, PAGE);
        after.clone_from(&page.last()?.value.name);
        for key in page.iter().map(|it| &it.value).filter(|it| it.state() == DkimKeyState::Active) {
            if let Err(cause) = config.sealing.keys.check(&key.sealed_with) {
                return Some(format!("cannot open the DKIM key {}: {cause}", key.name));
            }
        }
    }
}
