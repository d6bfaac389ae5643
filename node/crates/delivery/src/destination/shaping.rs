//! What a destination does differently under adaptive shaping.

use std::time::Duration;

use convoy_base::clock::monotonic;
use convoy_message::throttling::Throttling;

use super::Destination;
use crate::backoff::reply_matcher::throttling_of;
use crate::outcome::classify::QueueFailure;
use crate::outcome::record::DeliveryPath;
use crate::route::plan;

/// After a throttled connection, the next one waits for this part of the control period.
const RETRY_DIVISOR: u32 = 4;

impl Destination {
    /// The maximum number of recipients in one transaction.
    pub(super) fn batch_max(&self) -> usize {
        let shaping = &self.shared.shaping;
        let interval = shaping.interval(&self.settings);
        let shaped = interval.map(|interval| shaping.batch_max(&self.queue.domain, interval));
        self.limits.batch_max.min(shaped.unwrap_or(usize::MAX))
    }

    /// Whether a connection that waits for its address's rate says nothing about other addresses.
    pub(super) fn shapes_several_sources(&self) -> bool {
        self.settings.adaptive_shaping.is_some()
            && plan::sources(&self.config, &self.queue.vmta).is_some_and(|all| all.len() > 1)
    }

    /// If a connection failed because of throttling, charges it to its address's rate and returns
    /// the longest delay before the next one. The controller learns only from attempts, so
    /// `retry-after` would leave it without evidence. The delay doubles with each failure in a row.
    pub(super) fn on_throttled_connection(
        &self,
        failure: &QueueFailure,
        path: &DeliveryPath,
    ) -> Option<Duration> {
        let interval = self.shared.shaping.interval(&self.settings)?;
        let QueueFailure::Retry(outcome) = failure else { return None };
        let rule = self.config.patterns_of(&self.settings).and_then(|all| all.find(&outcome.reply));
        let kind = throttling_of(&outcome.reply, rule.and_then(|rule| rule.actions.mode));
        if !matches!(kind, Throttling::Rate | Throttling::Connections) {
            return None;
        }
        let source = path.source_ip.parse().ok();
        let rate = source.and_then(|ip| self.shared.shaping.messages(&self.queue.domain, ip));
        let _is_used_up = self.shared.limits.spend(rate.as_slice(), 1, monotonic());
        Some((interval / RETRY_DIVISOR).saturating_mul(2u32.saturating_pow(self.failures)))
    }
}
