//! Pool routing: a pool with `route-around-blocks` gives the mail of members that a provider blocks
//! to one other member, the substitute.
//!
//! The leader of the meta group decides each diversion (`decision`) and commits it (`leader`).
//! Every node then routes by that replicated state (`routes`), both new mail and the mail that
//! already waits at a blocked member (`mover`). In every pool, the mover also spreads the mail of
//! a virtual MTA that is no longer configured over the members.

mod decision;
pub(crate) mod leader;
pub(crate) mod mover;
mod routes;

use std::sync::Arc;

use convoy_base::clock::Timestamp;
use convoy_base::id::QueueName;
use convoy_config::Config;
use convoy_message::{Envelope, Recipient};
use convoy_state::meta::model::Cluster;
use convoy_state::meta::queue_pattern::PauseMatcher;

use self::routes::Routes;
use crate::context::SharedContext;
use crate::route::plan;

/// The recipients of a new message that are diverted, by index, each with its new queue.
pub(crate) fn divert_new(
    shared: &SharedContext,
    config: &Config,
    envelope: &Envelope,
) -> Vec<(usize, QueueName)> {
    let Some(pool) = &envelope.vmta_pool else { return Vec::new() };
    let cluster = shared.backoff.cluster();
    if cluster.diversions.is_empty() || envelope.hold_reason.is_some() {
        return Vec::new();
    }
    let router = Router::new(shared, config, cluster);
    let diverted = |(number, recipient)| Some((number, router.target(pool, recipient)?));
    envelope.recipients.iter().enumerate().filter_map(diverted).collect()
}

/// Finds the queues of diverted recipients, from one snapshot of the node's state.
struct Router<'a> {
    shared: &'a SharedContext,
    config: &'a Config,
    cluster: Arc<Cluster>,
    pauses: PauseMatcher,
    now: Timestamp,
}

impl<'a> Router<'a> {
    fn new(shared: &'a SharedContext, config: &'a Config, cluster: Arc<Cluster>) -> Self {
        let pauses = PauseMatcher::new(&shared.store.pause_rules.borrow());
        Self { shared, config, cluster, pauses, now: Timestamp::now() }
    }

    fn routes(&self) -> Routes<'_> {
        Routes::new(self.config, &self.cluster, self.now)
    }

    /// The queue to which a recipient of the pool is diverted. Paused mail stays, because it would
    /// otherwise be sent from a queue that the pause does not cover.
    fn target(&self, pool: &str, recipient: &Recipient) -> Option<QueueName> {
        let target =
            self.routes().target(pool, &recipient.queue, |vmta| self.queue_at(recipient, vmta))?;
        self.pauses.recipient_paused_by(recipient).is_none().then_some(target)
    }

    /// The queue for a recipient of a pool whose virtual MTA has been removed. `turn` selects among
    /// the members that can send to its domain, or among all if none can. Paused mail stays.
    fn replacement(
        &self,
        envelope: &Envelope,
        recipient: &Recipient,
        turn: usize,
    ) -> Option<QueueName> {
        if self.pauses.recipient_paused_by(recipient).is_some() {
            return None;
        }
        let members = self.config.pool_members(envelope).iter();
        let (able, unable): (Vec<_>, Vec<_>) =
            members.map(|vmta| self.queue_at(recipient, vmta)).partition(|queue| {
                plan::can_send(self.config, &queue.vmta, self.shared.routing.egress.as_ref())
                    && self.routes().block(queue).is_none()
                    && self.pauses.paused_by(queue).is_none()
            });
        let queues = if able.is_empty() { unable } else { able };
        queues.get(turn % queues.len().max(1)).cloned()
    }

    fn queue_at(&self, recipient: &Recipient, vmta: &str) -> QueueName {
        let own = recipient.address.domain_key();
        let domain = self.shared.routing.mx_cache.queue_domain(self.config, &own, vmta);
        QueueName { domain, vmta: vmta.to_owned() }
    }
}

#[cfg(test)]
mod tests;
