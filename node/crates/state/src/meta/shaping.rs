//! The controllers of adaptive shaping, as the meta group stores them.
//!
//! The state machine only stores what the leader has decided, so the control algorithm can change
//! between versions without making replicas diverge.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use convoy_message::sender_domains::SenderDomains;
use convoy_proto::shaping::{
    Adjustment, Controller, Scope, ScopedController, Suspects, Update, Updates,
};
use convoy_proto::storage::cluster_change::Kind;

use super::change::Change;

/// The maximum number of controllers of source addresses, and that of scoped controllers.
pub const MAX_CONTROLLERS: usize = 10_000;
/// The maximum number of scoped controllers of one provider and scope.
pub const MAX_SCOPED_PER_PROVIDER: usize = 500;
/// The maximum number of updates in one command.
pub const MAX_UPDATES: usize = 500;
/// The number of adjustments that a controller keeps.
const MAX_ADJUSTMENTS: usize = 20;

/// The controllers of one provider and scope, by [`ScopedController::key`].
type Subjects = BTreeMap<String, Arc<ScopedController>>;

/// All controllers. `get`, `of`, `all`, `is_full` and `insert` concern only those of source
/// addresses. A narrow controller is the scoped controller of a sender or recipient domain.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Controllers {
    by_provider: BTreeMap<String, BTreeMap<IpAddr, Arc<Controller>>>,
    count: usize,
    scoped: BTreeMap<String, BTreeMap<Scope, Arc<Subjects>>>,
    scoped_count: usize,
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

    /// Removes a controller.
    pub fn remove(&mut self, provider: &str, source: IpAddr) {
        let Some(sources) = self.by_provider.get_mut(provider) else { return };
        self.count -= usize::from(sources.remove(&source).is_some());
        if sources.is_empty() {
            self.by_provider.remove(provider);
        }
    }

    fn subjects(&self, provider: &str, scope: Scope) -> Option<&Subjects> {
        self.scoped.get(provider)?.get(&scope).map(Arc::as_ref)
    }

    /// The scoped controller of a provider that has this key, which is its subject unless it has a
    /// tenant.
    #[must_use]
    pub fn scoped(&self, provider: &str, scope: Scope, key: &str) -> Option<&ScopedController> {
        self.subjects(provider, scope)?.get(key).map(Arc::as_ref)
    }

    /// All scoped controllers, in the order of provider, scope and subject.
    pub fn all_scoped(&self) -> impl Iterator<Item = &ScopedController> {
        let scopes = self.scoped.values().flat_map(BTreeMap::values);
        scopes.flat_map(|subjects| subjects.values()).map(Arc::as_ref)
    }

    /// The scoped controllers of a provider.
    pub fn scoped_of(&self, provider: &str) -> impl Iterator<Item = &ScopedController> {
        let scopes = self.scoped.get(provider).into_iter().flat_map(BTreeMap::values);
        scopes.flat_map(|subjects| subjects.values()).map(Arc::as_ref)
    }

    /// Whether a provider has a controller of this scope.
    #[must_use]
    pub fn has_scoped(&self, provider: &str, scope: Scope) -> bool {
        self.subjects(provider, scope).is_some()
    }

    /// The narrow controllers that apply to a message's recipients in `recipient_domain`.
    pub fn narrow_for<'a>(
        &'a self,
        provider: &str,
        senders: &SenderDomains,
        recipient_domain: &str,
    ) -> impl Iterator<Item = &'a ScopedController> + use<'a> {
        let mut domains = senders.iter();
        let mut of_sender = || self.of_sender(provider, domains.next()?, &senders.tenant);
        let of_recipient = self.scoped(provider, Scope::RecipientDomain, recipient_domain);
        [of_sender(), of_sender(), of_recipient].into_iter().flatten()
    }

    /// The controller for a tenant's use of a sender domain. One that an operator has fixed without
    /// a tenant applies to all.
    fn of_sender(&self, provider: &str, domain: &str, tenant: &str) -> Option<&ScopedController> {
        let row = |key: &str| self.scoped(provider, Scope::SenderDomain, key);
        let fixed = row(domain).filter(|row| row.state().fixed_until > 0);
        fixed.or_else(|| row(&ScopedController::key_of(domain, tenant)))
    }

    /// The mail that may be the cause of the rate limit of a source address.
    #[must_use]
    pub fn suspects(&self, provider: &str, source: IpAddr) -> Option<&Suspects> {
        let row = self.subjects(provider, Scope::Suspects)?.get(&source.to_string())?;
        let address = self.get(provider, source)?;
        let is_current = address.fixed_until == 0 && address.limits?.per_hour.is_some();
        row.suspects.as_ref().filter(|_| is_current)
    }

    /// Whether a further controller of this provider and scope can be added.
    #[must_use]
    pub fn has_room_for_scoped(&self, provider: &str, scope: Scope) -> bool {
        scope != Scope::Unspecified
            && self.scoped_count < MAX_CONTROLLERS
            && self.subjects(provider, scope).map_or(0, BTreeMap::len) < MAX_SCOPED_PER_PROVIDER
    }

    /// Adds or replaces a scoped controller.
    pub fn insert_scoped(&mut self, row: ScopedController) {
        let scopes = self.scoped.entry(row.state().provider.clone()).or_default();
        let subjects = Arc::make_mut(scopes.entry(row.scope()).or_default());
        let key = row.key().into_owned();
        let old = subjects.insert(key, Arc::new(row));
        self.scoped_count += usize::from(old.is_none());
    }

    /// Removes a scoped controller.
    pub fn remove_scoped(&mut self, provider: &str, scope: Scope, key: &str) {
        let Some(scopes) = self.scoped.get_mut(provider) else { return };
        let Some(subjects) = scopes.get_mut(&scope) else { return };
        self.scoped_count -= usize::from(Arc::make_mut(subjects).remove(key).is_some());
        scopes.retain(|_, subjects| !subjects.is_empty());
        if scopes.is_empty() {
            self.scoped.remove(provider);
        }
    }
}

/// Whether an operator has created a controller with fixed limits, so that it has learned nothing.
#[must_use]
pub const fn is_preset(controller: &Controller) -> bool {
    controller.fixed_until > 0 && controller.phase.is_none()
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
        Self::of(Kind::Shape(Updates { updates }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_on_a_shared_domain_applies_to_its_tenant_unless_it_is_fixed_for_all() {
        let row = ScopedController::new("p.example", Scope::SenderDomain, "esp.example");
        let limited = |all: &Controllers| {
            ["loud", "quiet", ""].map(|tenant| {
                let senders =
                    SenderDomains { envelope: "esp.example".into(), ..Default::default() };
                all.narrow_for("p.example", &senders.for_tenant(tenant), "").count()
            })
        };
        let (mut all, mut fixed) = (Controllers::default(), row.clone());
        all.insert_scoped(row.clone().for_tenant("loud"));
        assert_eq!(limited(&all), [1, 0, 0]);
        all.insert_scoped(row);
        assert_eq!(limited(&all), [1, 0, 1]);
        fixed.state_mut().fixed_until = u64::MAX;
        all.insert_scoped(fixed);
        assert_eq!(limited(&all), [1, 1, 1]);
    }
}
