//! The description of this node that the reconciler publishes to the cluster.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use convoy_admin::ports::RunState;
use convoy_cluster::egress::Tunnels;
use convoy_cluster::pki::credentials::Credentials;
use convoy_config::{ActiveConfigVersion, Config};
use convoy_state::api::{Inbox as _, Meta as _};
use convoy_state::meta::model::{NodeDescription, trust_fingerprint};
use convoy_state::model::Pressure;
use convoy_store::Queue;
use tokio::sync::watch;

use super::bootstrap;
use crate::runtime::run_state::RunStateCell;

/// How often the node's description is refreshed.
const DESCRIBE_INTERVAL: Duration = Duration::from_secs(1);

/// Keeps the node's description up to date.
pub(crate) struct Describer {
    pub(crate) config: Arc<ArcSwap<Config>>,
    /// The version of the shared configuration that the node runs with.
    pub(crate) in_force: watch::Receiver<ActiveConfigVersion>,
    pub(crate) credentials: Arc<Credentials>,
    pub(crate) queue: Arc<Queue>,
    pub(crate) tunnels: Arc<Tunnels>,
    pub(crate) run_state: Arc<RunStateCell>,
    /// The latest description, which the reconciler reads.
    pub(crate) published: watch::Sender<Option<NodeDescription>>,
}

impl Describer {
    /// Refreshes the node's description periodically, and when its source addresses change.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut tick = tokio::time::interval(DESCRIBE_INTERVAL);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut addresses = self.tunnels.present();
        loop {
            tokio::select! {
                _ = tick.tick() => {}
                Ok(()) = addresses.changed() => {}
            }
            self.publish();
        }
    }

    /// Publishes the node's current description, unless it might take a running member's place.
    pub(crate) fn publish(&self) {
        if self.queue.health().process().may_be_duplicate() {
            return;
        }
        let now = Some(self.description());
        self.published.send_if_modified(|shown| {
            let changed = *shown != now;
            *shown = now;
            changed
        });
    }

    /// Builds the description that this node publishes to the cluster.
    fn description(&self) -> NodeDescription {
        let config = self.config.load();
        let (cluster, me) = (self.queue.cluster(), self.queue.me());
        let known = || cluster.borrow().members.get(&me).map(|member| member.address.clone());
        // If the listener was removed from the configuration, keep the previous address.
        let address = config.server.reached_at().or_else(known).unwrap_or_default();
        let in_force = self.in_force.borrow().clone();
        let trusted = self.credentials.loaded();
        NodeDescription {
            disk_full: matches!(self.queue.pressure(), Pressure::DiskFull { .. }),
            trust: trusted.map(|loaded| trust_fingerprint(&loaded.trusted_pem)).unwrap_or_default(),
            leaving: matches!(self.run_state.get(), RunState::Draining | RunState::Stopping),
            configuration_version: in_force.version,
            configuration_refused: in_force.refused,
            egress_addresses: self.tunnels.present().borrow().clone(),
            zone: config.server.cluster_zone.clone(),
            ..bootstrap::description(&config.server.host_name, address)
        }
    }
}
