//! Collects all nodes' counts of replies for adaptive shaping, and runs each controller at the end
//! of its control period.
//!
//! It is a pure state machine on the leader of the meta group. Each decision starts from the
//! controller's replicated state. Everything else is only in memory: the counts of unfinished
//! periods, the comparisons of domains, the baselines and the pauses. A new leader gathers those
//! again.

mod address;
mod context;
pub(super) mod expiry;
mod narrow;
mod overruling;
mod provider;
mod watched;

use std::collections::HashMap;
use std::time::Duration;

use convoy_base::clock::{Instant, Timestamp};
use convoy_proto::shaping::ReportRequest;
use convoy_state::erasure::Person;
use convoy_state::meta::shaping::Controllers;

pub(super) use self::context::Decisions;
use self::context::{Arrival, Clock, Context};
use self::provider::{Provider, has_throttling};

/// With this many providers and addresses watched, those without throttling take turns: each is
/// forgotten at the end of its period, and no further one is added until then.
const CROWDED: usize = 5000;
/// Maximum number of watched providers and addresses. Those with a stored controller are added even
/// beyond it, because their limits could otherwise never rise.
const MAX_WATCHED: usize = 25_000;
/// A longer interval is treated as this one, so that no time that is derived from it overflows.
const MAX_INTERVAL: Duration = Duration::from_secs(365 * 24 * 3600);

/// The evidence for all controllers.
#[derive(Default)]
pub(super) struct Coordinator {
    providers: HashMap<String, Provider>,
    /// The number of addresses of all providers.
    pub(super) watched: usize,
}

impl Coordinator {
    /// Adds a node's report.
    pub(super) fn report(&mut self, report: ReportRequest, stored: &Controllers, now: Instant) {
        let began = now.checked_sub(Duration::from_millis(report.elapsed_ms)).unwrap_or(now);
        for mut sample in report.samples {
            let Ok(source) = sample.source.parse() else { continue };
            let name = std::mem::take(&mut sample.provider);
            if !self.providers.get(&name).is_some_and(|it| it.addresses.contains_key(&source)) {
                let room = if has_throttling(&sample) { MAX_WATCHED } else { CROWDED };
                let context = Context { provider: &name, stored };
                if self.watched >= room && !context.has_controller(source) {
                    continue;
                }
                self.watched += 1;
            }
            let interval = Duration::from_millis(sample.interval_ms).min(MAX_INTERVAL);
            let arrival = Arrival { node: report.node, began, now, interval };
            let provider = self.providers.entry(name.clone()).or_default();
            provider.add(source, sample, Context { provider: &name, stored }, arrival);
        }
    }

    /// Runs the controllers whose windows are complete, and returns their new rows.
    pub(super) fn decide(
        &mut self,
        stored: &Controllers,
        now: Instant,
        time: Timestamp,
    ) -> Decisions {
        let mut decisions = Decisions::default();
        let is_crowded = self.watched >= CROWDED;
        self.providers.retain(|name, provider| {
            let context = Context { provider: name, stored };
            provider.decide(context, Clock { now, time }, &mut decisions);
            if is_crowded {
                provider.addresses.retain(|_, address| address.is_needed(context));
            }
            !provider.is_empty()
        });
        self.watched = self.providers.values().map(|provider| provider.addresses.len()).sum();
        decisions
    }

    /// Whether nothing is watched.
    pub(super) fn is_empty(&self) -> bool {
        self.providers.is_empty()
    }

    /// Masks an address in the replies that a cut may quote.
    pub(super) fn erase(&mut self, person: &Person) {
        self.providers.values_mut().for_each(|provider| provider.erase(person));
    }
}

#[cfg(test)]
pub(super) mod tests;
