//! The controllers of adaptive shaping, as the meta group stores them.
//!
//! The state machine only stores what the leader has decided, so the control algorithm can change
//! between versions without making replicas diverge.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use convoy_schema::shaping::{Adjustment, Controller, Update, Updates};
use convoy_schema::storage::ClusterChange;
use convoy_schema::storage::cluster_change::Kind;

use super::model::Change;

/// The maximum number of controllers.
pub const MAX_CONTROLLERS: usize = 10_000;
/// The maximum number of updates in one command.
pub const MAX_UPDATES: usize = 500;
/// The number of adjustments that a controller keeps.
const MAX_ADJUSTMENTS: usize = 20;

/// All controllers, by provider and source address.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Controllers {
    by_provider: BTreeMap<String, BTreeMap<IpAddr, Arc<Controller>>>,
    count: usize,
}

// No field of a controller is a floating-point number.
impl Eq for Controllers {}

impl Controllers {
    /// The controller of a provider and source address.
    #[must_use]
    pub fn get(&self, provider: &str, source: IpAddr) -> Option<&Controller> {
        self.by_provider.get(provider)?.get(&source).map(Arc::as_ref)
    }

    /// The controllers of a provider, each with its source address.
    pub fn of(&self, provider: &str) -> impl Iterator<Item = (IpAddr, &Controller)> {
        let sources = self.by_provider.get(provider).into_iter().flatten();
        sources.map(|(source, controller)| (*source, &**controller))
    }

    /// All controllers, each with its source address.
    pub fn all(&self) -> impl Iterator<Item = (IpAddr, &Controller)> {
        self.by_provider.values().flatten().map(|(source, controller)| (*source, &**controller))
    }

    /// Whether no further controller can be added.
    #[must_use]
    pub const fn is_full(&self) -> bool {
        self.count >= MAX_CONTROLLERS
    }

    /// Adds or replaces a controller.
    pub fn insert(&mut self, source: IpAddr, controller: Controller) {
        let sources = self.by_provider.entry(controller.provider.clone()).or_default();
        self.count += usize::from(sources.insert(source, Arc::new(controller)).is_none());
    }

    pub(super) fn remove(&mut self, provider: &str, source: IpAddr) {
        let Some(sources) = self.by_provider.get_mut(provider) else { return };
        self.count -= usize::from(sources.remove(&source).is_some());
        if sources.is_empty() {
            self.by_provider.remove(provider);
        }
    }
}

/// Adds the controller's current limits to its list of adjustments.
pub fn note_adjustment(controller: &mut Controller, at: u64, evidence: String) {
    let excess = (controller.adjustments.len() + 1).saturating_sub(MAX_ADJUSTMENTS);
    controller.adjustments.drain(..excess);
    controller.adjustments.push(Adjustment { at, limits: controller.limits, evidence });
}

impl Change {
    /// Stores or removes controllers, and yields the number of updates that were not stale. Refused
    /// in format 1.
    #[must_use]
    pub const fn shape(updates: Vec<Update>) -> Self {
        Self(ClusterChange { kind: Some(Kind::Shape(Updates { updates })) })
    }
}
