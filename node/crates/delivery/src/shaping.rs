//! Adaptive shaping: learns from a provider's replies how fast it accepts mail, since providers do
//! not publish their limits.
//!
//! A *controller* adjusts the limits for one provider and one source address (rate and
//! connections), sender domain or recipient domain (rate only).
//!
//! Each connection counts its replies (`meter`), and each node reports the counts to the leader of
//! the meta group (`driver`). The leader sums them, and attributes each throttled recipient to one
//! `controller` (`coordinator`), so that only the mail that the provider objects to is slowed. The
//! reply's text suggests which controller that is, but a comparison of the domains' deferrals
//! (`evidence`) can overrule it. Every node then applies the committed limits as cluster-wide
//! limits, in addition to the configured ones.
//!
//! The limits are replicated, but not the observations behind them: the comparisons of domains,
//! each provider's normal share of deferrals (`baseline`), and the controllers' pauses. A new
//! leader gathers those again.

mod baseline;
mod controller;
mod coordinator;
mod domains;
pub(crate) mod driver;
mod evidence;
pub(crate) mod meter;
mod row;
mod shares;
#[cfg(test)]
mod simulation;
mod suspects;
mod window;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::serial::Mutex;
use convoy_config::DomainSettings;
use convoy_config::settings::{DeliveryType, Rate};
use convoy_proto::shaping::controller::Phase;
use convoy_proto::shaping::{Limits, Scope};
use convoy_proto::shaping_text::{CONNECTION_LIMIT, UNLIMITED_CONNECTIONS};
use convoy_state::erasure::Person;
use convoy_state::meta::model::Cluster;
use convoy_state::meta::shaping::Controllers;
use tokio::sync::watch;

use self::coordinator::Coordinator;
use self::meter::Meters;
use crate::limits::{LimitKey, LimitSpec};

/// The longest wait for a shaped rate, which may rise at any time.
pub(crate) const MAX_RATE_WAIT: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3600);
/// One transaction carries at most one in this many of the recipients of a control period.
const BATCH_DIVISOR: u64 = 20;

/// The state of adaptive shaping on this node.
pub(crate) struct Shaping {
    cluster: watch::Receiver<Arc<Cluster>>,
    pub(crate) meters: Meters,
    /// Used while this node leads the meta group.
    coordinator: Mutex<Coordinator>,
}

impl Shaping {
    pub(crate) fn new(cluster: watch::Receiver<Arc<Cluster>>) -> Self {
        Self { cluster, meters: Meters::default(), coordinator: Mutex::default() }
    }

    /// Masks an address in the replies that a later cut may quote.
    pub(crate) fn erase(&self, person: &Person) {
        self.meters.erase(person);
        self.coordinator.lock().erase(person);
    }

    /// The control period of a queue, or `None` if it is not shaped.
    pub(crate) fn interval(&self, settings: &DomainSettings) -> Option<Duration> {
        let interval = settings.adaptive_shaping?;
        (settings.delivery_type == DeliveryType::Smtp).then_some(interval)
    }

    /// The current controllers. Each change yields a new `Arc`.
    pub(crate) fn controllers(&self) -> Arc<Controllers> {
        Arc::clone(&self.cluster.borrow().shaping)
    }

    fn limits(&self, provider: &str, source: IpAddr) -> Limits {
        let controllers = self.controllers();
        controllers.get(provider, source).and_then(|row| row.limits).unwrap_or_default()
    }

    /// The limit on connections from `source` to `provider`.
    pub(crate) fn connections(&self, provider: &str, source: IpAddr) -> LimitSpec {
        let limit = self.limits(provider, source).connections.unwrap_or(UNLIMITED_CONNECTIONS);
        LimitSpec::connections(LimitKey::of_host(CONNECTION_LIMIT, provider, source), limit)
    }

    /// The limit on the rate of recipients from `source` to `provider`, if there is one.
    pub(crate) fn messages(&self, provider: &str, source: IpAddr) -> Option<LimitSpec> {
        let rate = Rate { events: self.limits(provider, source).per_hour?, period: HOUR };
        Some(LimitSpec::smooth(LimitKey::of_host("adaptive-msg-rate", provider, source), rate))
    }

    /// The number of messages that `provider` has been found to take on one connection.
    pub(crate) fn message_limit(&self, provider: &str) -> Option<u32> {
        let controllers = self.controllers();
        Some(controllers.scoped(provider, Scope::Connection, "")?.messages_per_connection.max(1))
    }

    /// The maximum number of recipients in one transaction to `provider`, from the addresses for
    /// which `is_used` holds.
    pub(crate) fn batch_max(
        &self,
        provider: &str,
        interval: Duration,
        is_used: impl Fn(IpAddr) -> bool,
    ) -> usize {
        let controllers = self.controllers();
        let used = controllers.of(provider).filter(|(source, _)| is_used(*source));
        let slowest = used.filter_map(|(_, row)| row.limits?.per_hour).min();
        let per_period = slowest.unwrap_or(u64::MAX).saturating_mul(interval.as_secs());
        usize::try_from(per_period / HOUR.as_secs() / BATCH_DIVISOR).unwrap_or(usize::MAX).max(1)
    }

    /// Whether `provider` has throttled every attempt from `source` for at least an interval.
    pub(crate) fn is_blocked(&self, provider: &str, source: IpAddr) -> bool {
        let phase = self.controllers().get(provider, source).and_then(|row| row.phase);
        matches!(phase, Some(Phase::BlockedSince(_)))
    }

    /// Whether a provider and address have a controller, or can get one.
    pub(crate) fn has_room_for(&self, provider: &str, source: IpAddr) -> bool {
        let controllers = self.controllers();
        !controllers.is_full() || controllers.get(provider, source).is_some()
    }
}
