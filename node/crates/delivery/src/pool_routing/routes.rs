//! Where a pool's mail goes, as a function of the configuration and the replicated state. No I/O.

use std::net::IpAddr;

use convoy_base::clock::Timestamp;
use convoy_base::id::QueueName;
use convoy_config::Config;
use convoy_config::model::pseudo_queues::sends_nothing;
use convoy_config::settings::VirtualMtaPool;
use convoy_proto::objects::{Diversion, DiversionState};
use convoy_state::meta::diversions::Diversions;
use convoy_state::meta::model::Cluster;
use convoy_state::meta::throttle::{ThrottleSetting, Throttles};

/// The state from which all nodes derive the same routes.
#[derive(Clone, Copy)]
pub(super) struct Routes<'a> {
    pub(super) config: &'a Config,
    pub(super) throttles: &'a Throttles,
    pub(super) diversions: &'a Diversions,
    pub(super) now: Timestamp,
}

/// The last source address that a queue has lost, with the setting that disabled it.
pub(super) type Block<'a> = (IpAddr, &'a ThrottleSetting);

impl<'a> Routes<'a> {
    pub(super) fn new(config: &'a Config, cluster: &'a Cluster, now: Timestamp) -> Self {
        Self { config, throttles: &cluster.restraints, diversions: &cluster.diversions, now }
    }

    /// The pool with this name, if it has `route-around-blocks`.
    pub(super) fn pool(&self, name: &str) -> Option<&'a VirtualMtaPool> {
        self.config.pools.get(name).filter(|pool| pool.routes_around_blocks)
    }

    pub(super) fn addresses(&self, vmta: &str) -> impl Iterator<Item = IpAddr> + use<'a> {
        self.config.source_hosts(vmta).iter().map(|source| source.address)
    }

    /// The block of a queue, if all its source addresses are disabled.
    pub(super) fn block(&self, queue: &QueueName) -> Option<Block<'a>> {
        let mut latest: Option<Block<'a>> = None;
        for address in self.addresses(&queue.vmta) {
            let setting = self.throttles.last_word(queue, Some(address));
            let setting = setting.filter(|setting| setting.holds_at(self.now, None))?;
            if latest.is_none_or(|(_, known)| known.index < setting.index) {
                latest = Some((address, setting));
            }
        }
        latest
    }

    /// Whether `reroute-to-virtual-mta` or its back-off form applies to the queue. A diversion
    /// leaves such a queue alone, because the two could move mail back and forth.
    pub(super) fn is_rerouted(&self, queue: &QueueName) -> bool {
        let settings = self.config.queue(&queue.domain, &queue.vmta);
        let is_backoff = || {
            let mode = self.throttles.last_word(queue, None);
            mode.is_some_and(|mode| mode.holds_at(self.now, settings.backoff.to_normal_after))
        };
        settings.reroute_to.is_some() || settings.backoff.reroute_to.is_some() && is_backoff()
    }

    /// The diversion that takes the pool's mail out of a queue.
    pub(super) fn leaving(&self, pool: &str, queue: &QueueName) -> Option<&'a Diversion> {
        let diversion = self.diversions.matching(&queue.domain).find(|one| one.pool == pool)?;
        // The block is checked again, because a diversion for a pattern may have exceptions.
        let applies = diversion.state() == DiversionState::Active
            && diversion.blocked.contains(&queue.vmta)
            && self.pool(pool)?.members.contains(&diversion.substitute)
            && !sends_nothing(&queue.domain)
            && self.block(queue).is_some()
            && !self.is_rerouted(queue);
        applies.then_some(diversion)
    }

    /// The queue to which a recipient of the pool moves from `queue`. `queue_at` returns the
    /// recipient's queue at another virtual MTA.
    pub(super) fn target(
        &self,
        pool: &str,
        queue: &QueueName,
        queue_at: impl FnOnce(&str) -> QueueName,
    ) -> Option<QueueName> {
        let target = queue_at(&self.leaving(pool, queue)?.substitute);
        (self.block(&target).is_none() && !self.is_rerouted(&target)).then_some(target)
    }
}
