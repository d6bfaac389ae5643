//! A queue with the settings that are in force for it: those of its normal or back-off mode, its
//! limits, its pause and its reroute targets. The value never changes. A destination loads a new
//! one after each change, and shares it with its parts and its tasks.

mod charge;
mod reroute;

use std::net::IpAddr;
use std::sync::Arc;

use convoy_base::clock::Timestamp;
use convoy_base::id::QueueName;
use convoy_config::settings::SourceHost;
use convoy_config::{Config, DomainSettings};
use convoy_proto::waves::WaveScope;
use convoy_state::meta::queue_pattern::PauseMatcher;

use self::reroute::{RerouteTarget, resolve_reroute};
use crate::backoff::EffectiveSettings;
use crate::context::SharedContext;
use crate::messages::Batch;
use crate::queue_limits::{QueueLimits, SharedQueue, SourceLimits};
use crate::schedule::memory::QueueMemory;

pub(crate) struct QueueContext {
    pub(crate) shared: Arc<SharedContext>,
    pub(crate) name: QueueName,
    pub(crate) config: Arc<Config>,
    pub(crate) settings: Arc<DomainSettings>,
    /// Whether `settings` are the back-off settings.
    pub(crate) in_backoff: bool,
    /// When back-off mode ends, if it has an end.
    pub(crate) mode_until: Option<Timestamp>,
    /// The domain whose MX hosts get the mail, unless the queue is a rollup.
    pub(crate) mx_domain: String,
    /// The queues whose settings this one inherits.
    pub(crate) shared_queues: Vec<SharedQueue>,
    pub(crate) limits: QueueLimits,
    /// The pattern that pauses the queue.
    pub(crate) paused_by: Option<String>,
    /// The virtual MTAs to which the queue's mail is rerouted, if any.
    pub(crate) reroute_targets: Vec<String>,
    /// The targets if no queue were in back-off mode. They apply to a throttled sender's mail.
    pub(crate) permanent_targets: Vec<String>,
}

fn shared_queues(shared: &SharedContext, config: &Config, name: &QueueName) -> Vec<SharedQueue> {
    let with_settings = |queue| {
        let now = shared.backoff.effective_settings(config, &queue, Timestamp::now());
        (queue, (!now.in_backoff).then_some(now.settings))
    };
    config.shared_queues(name).into_iter().map(with_settings).collect()
}

impl QueueContext {
    pub(crate) fn load(shared: Arc<SharedContext>, name: QueueName) -> Arc<Self> {
        let (config, now) = (shared.config.load_full(), Timestamp::now());
        let in_force = |queue: &QueueName| shared.backoff.effective_settings(&config, queue, now);
        let shared_queues = shared_queues(&shared, &config, &name);
        let EffectiveSettings { settings, in_backoff, until: mode_until } = in_force(&name);
        let targets = |next: &dyn Fn(&QueueName) -> Arc<DomainSettings>| {
            let resolve = |_| resolve_reroute(&config, &name, |it| next(it).reroute_to.clone());
            match settings.reroute_to.as_ref().map(resolve) {
                None | Some(RerouteTarget::Stays) => Vec::new(),
                Some(RerouteTarget::MovesTo(vmtas)) => vmtas,
                Some(RerouteTarget::Loops) => {
                    tracing::error!(
                        "{name}: the reroute settings form a loop, mail stays in this queue"
                    );
                    Vec::new()
                }
            }
        };
        let pauses = PauseMatcher::new(&shared.store.pause_rules.borrow());
        Arc::new(Self {
            reroute_targets: targets(&|queue| in_force(queue).settings),
            permanent_targets: targets(&|queue| config.queue(&queue.domain, &queue.vmta)),
            paused_by: pauses
                .paused_with(&name, &config.shared_queues(&name))
                .map(ToString::to_string),
            limits: QueueLimits::new(
                &config,
                &SourceLimits::new(&settings, &name).sharing(&shared_queues),
            ),
            mx_domain: config.mx_domain(&name.domain, &name.vmta),
            shared_queues,
            shared,
            name,
            config,
            settings,
            in_backoff,
            mode_until,
        })
    }

    /// Whether the queue has joined or left a rollup, or a shared queue has changed its mode.
    pub(crate) fn has_other_shared_queues(&self) -> bool {
        shared_queues(&self.shared, &self.config, &self.name) != self.shared_queues
    }

    /// The path of the queue's mail, as the holds see it.
    pub(crate) fn path_scope(&self) -> WaveScope {
        self.shared.path_scope(&self.name, &self.settings)
    }

    pub(crate) const fn is_rerouted(&self) -> bool {
        !self.reroute_targets.is_empty()
    }

    /// Reads or changes what the node remembers about the queue.
    pub(crate) fn memory<T>(&self, access: impl FnOnce(&mut QueueMemory) -> T) -> T {
        self.shared.schedule.memory(&self.name, access)
    }

    /// Whether this node may begin to send the mail of a batch's partition.
    pub(crate) fn may_begin(&self, batch: &Batch) -> bool {
        self.shared.store.source.may_begin(batch.claim.locator.group, batch.term)
    }

    /// The configured source addresses.
    pub(crate) fn sources(&self) -> &[SourceHost] {
        self.config.source_hosts(&self.name.vmta)
    }

    /// Whether the queue may send from an address.
    pub(crate) fn uses(&self, address: IpAddr) -> bool {
        let sources = self.sources();
        (sources.is_empty() || sources.iter().any(|source| source.address == address))
            && !self.is_disabled(address)
    }

    /// Whether a source address is known, and has been disabled for the queue.
    pub(crate) fn is_disabled(&self, source: impl Into<Option<IpAddr>>) -> bool {
        source.into().is_some_and(|source| self.shared.backoff.is_disabled(&self.name, source))
    }

    /// The maximum number of recipients in one transaction.
    pub(crate) fn batch_max(&self) -> usize {
        let shaping = &self.shared.shaping;
        let Some(interval) = shaping.interval(&self.settings) else { return self.limits.batch_max };
        self.limits
            .batch_max
            .min(shaping.batch_max(&self.name.domain, interval, |it| self.uses(it)))
    }
}
