//! What the configuration and the replicated state say about a queue, such as its pause, limits and
//! disabled source addresses. Every node knows this, so no other node is asked for it.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use convoy_base::clock::Timestamp;
use convoy_base::id::QueueName;
use convoy_config::Config;
use convoy_config::settings::DeliveryType;
use convoy_proto::shaping::Controller;
use convoy_proto::shaping::controller::Phase;
use convoy_proto::waves::Wave;
use convoy_state::meta::queue_pattern::PauseMatcher;
use convoy_state::meta::shaping::Controllers;

use crate::ports::{DeliveryPort, Ports, SourcePlace};
use crate::queues::modes::Modes;
use crate::queues::{shaping, waves};

/// How many waves are reported for a queue. The protocol documents this number.
const MAX_WAVES: usize = 10;
/// How many disabled addresses a command for one queue enables.
const MAX_DISABLED: usize = 2;

/// The facts about one queue.
#[derive(Clone, Debug, Default)]
pub(super) struct Facts {
    pub(super) queue: String,
    pub(super) now: Timestamp,
    /// The pattern that pauses the whole queue.
    pub(super) paused_by: Option<String>,
    pub(super) is_in_backoff: bool,
    /// Whether the queue has source addresses, and all are disabled for it.
    pub(super) lacks_sources: bool,
    /// Some of those addresses or, if the system chooses, of any that are disabled for the queue.
    pub(super) disabled: Vec<Source>,
    /// Whether a reply has caused back-off mode or has disabled one of these addresses.
    pub(super) is_restricted_by_reply: bool,
    /// The command that moves the mail, if its virtual MTA is no longer configured.
    pub(super) reroute: Option<String>,
    /// The queue's first source address, if no node that is up has any of them.
    pub(super) absent: Option<IpAddr>,
    /// The controllers of all providers, if the queue has adaptive shaping.
    pub(super) controllers: Option<Arc<Controllers>>,
    /// The addresses that the queue can use. Empty if the system chooses and none is shaped.
    pub(super) sources: Vec<Source>,
    /// The queue's cluster-wide connection limit, and the directive that sets it.
    pub(super) max_connections: Option<(u32, &'static str)>,
    pub(super) messages_per_connection: Option<u32>,
    /// The sender and recipient domains that adaptive shaping limits, with their rates per hour.
    pub(super) throttled: Vec<(String, u64)>,
    /// The same domains in words.
    pub(super) throttled_text: Option<String>,
    /// The reply that has caused back-off or shaping.
    pub(super) reply: Option<String>,
    /// Whether an early retry would be against the advice on the queue's replies.
    pub(super) avoids_retry: bool,
    /// The active waves of refusals of the queue's provider.
    pub(super) waves: Vec<Wave>,
}

impl Facts {
    pub(super) fn provider(&self) -> &str {
        self.queue.split('/').next().unwrap_or_default()
    }
}

/// A source address with what adaptive shaping has learned about it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Source {
    pub(super) address: IpAddr,
    pub(super) per_hour: Option<u64>,
    pub(super) is_blocked: bool,
}

/// A snapshot of the replicated state, for looking up the facts of many queues.
pub(crate) struct Circumstances {
    config: Arc<Config>,
    delivery: Arc<dyn DeliveryPort>,
    modes: Modes,
    /// The addresses that are disabled for some queue.
    disabled: BTreeSet<IpAddr>,
    pauses: PauseMatcher,
    controllers: Arc<Controllers>,
    waves: Vec<Wave>,
}

impl Circumstances {
    pub(crate) fn new(ports: &Ports) -> Self {
        let modes = Modes::new(ports);
        Self {
            config: ports.runtime.config(),
            delivery: Arc::clone(&ports.delivery),
            disabled: modes.restricted().filter_map(|target| target.source).collect(),
            modes,
            pauses: PauseMatcher::new(&ports.queue.pause_rules()),
            controllers: shaping::controllers(ports),
            waves: waves::active(ports),
        }
    }

    /// The active waves of refusals of `provider`.
    fn waves_of<'w>(&'w self, provider: &'w str) -> impl Iterator<Item = &'w Wave> {
        let is_among = move |it: &Wave| it.domains.iter().any(|domain| domain == provider);
        let of_mail = self.waves.iter().filter(|it| it.origin().is_none());
        of_mail.filter(move |it| it.provider() == provider || is_among(it))
    }

    /// Whether `provider` is throttled, or has an active wave of refusals.
    pub(crate) fn is_delayed(&self, provider: &str) -> bool {
        self.is_throttled(provider) || self.waves_of(provider).next().is_some()
    }

    /// Whether adaptive shaping limits the rate of any mail to `provider`.
    fn is_throttled(&self, provider: &str) -> bool {
        self.controllers.of(provider).any(|(_, controller)| per_hour(controller).is_some())
            || self.controllers.scoped_of(provider).any(|row| row.per_hour().is_some())
    }

    /// Whether adaptive shaping limits the rate of every address of the queue.
    pub(crate) fn is_shaped(&self, queue: &QueueName) -> bool {
        let sources = self.sources(queue);
        !sources.is_empty() && sources.iter().all(|(_, it)| it.and_then(per_hour).is_some())
    }

    pub(super) fn facts(&self, queue: &QueueName, avoids_retry: bool) -> Facts {
        let settings = self.config.queue(&queue.domain, &queue.vmta);
        let (is_shaped, backoff) = (settings.adaptive_shaping.is_some(), self.modes.backoff(queue));
        let narrow = self.controllers.scoped_of(&queue.domain).filter(|_| is_shaped);
        let sources = self.sources(queue);
        let replies = sources.iter().filter_map(|(_, it)| it.map(|it| &it.reply));
        let of_shaping = replies.filter(|reply| !reply.is_empty()).max().cloned();
        let source = |(address, controller): (IpAddr, Option<&Controller>)| Source {
            address,
            per_hour: controller.and_then(per_hour),
            is_blocked: controller
                .is_some_and(|it| matches!(it.phase, Some(Phase::BlockedSince(_)))),
        };
        let disabled = self.disabled(queue);
        let mut restrictions = disabled.iter().copied().map(Some).chain([None]);
        let learned =
            |ip: &IpAddr| (*ip, self.controllers.get(&queue.domain, *ip).filter(|_| is_shaped));
        Facts {
            queue: queue.to_string(),
            now: Timestamp::now(),
            paused_by: self
                .pauses
                .paused_with(queue, &self.config.shared_queues(queue))
                .map(ToString::to_string),
            is_in_backoff: backoff.is_some(),
            lacks_sources: self.modes.lacks_sources(queue),
            disabled: disabled.iter().map(learned).map(source).collect(),
            is_restricted_by_reply: restrictions.any(|it| self.modes.is_by_reply(queue, it)),
            reroute: self.config.strands(queue).then(|| self.config.reroute_command(&queue.vmta)),
            absent: self.absent(queue).filter(|_| settings.delivery_type == DeliveryType::Smtp),
            controllers: is_shaped.then(|| Arc::clone(&self.controllers)),
            sources: sources.into_iter().map(source).collect(),
            max_connections: self.modes.max_connections(queue),
            messages_per_connection: settings.max_msg_per_connection,
            throttled: narrow
                .filter_map(|it| Some((it.describe_subject(), it.per_hour()?)))
                .collect(),
            throttled_text: shaping::limited_domains(&self.controllers, &queue.domain)
                .filter(|_| is_shaped),
            reply: backoff.and_then(|it| it.into_reply()).map(|(_, reply)| reply).or(of_shaping),
            avoids_retry,
            waves: self.waves_of(&queue.domain).take(MAX_WAVES).cloned().collect(),
        }
    }

    fn absent(&self, queue: &QueueName) -> Option<IpAddr> {
        let hosts = self.config.source_hosts(&queue.vmta);
        let is_nowhere = |address| self.delivery.locate(address) == SourcePlace::Nowhere;
        let are_absent = hosts.iter().all(|host| host.way.is_none() && is_nowhere(host.address));
        hosts.first().filter(|_| are_absent).map(|host| host.address)
    }

    /// The first of the disabled addresses without which the queue may be unable to send.
    fn disabled(&self, queue: &QueueName) -> Vec<IpAddr> {
        let hosts = self.config.source_hosts(&queue.vmta);
        if self.modes.lacks_sources(queue) {
            return hosts.iter().map(|host| host.address).take(MAX_DISABLED).collect();
        }
        let applies = |ip: &IpAddr| hosts.is_empty() && self.modes.is_disabled(queue, *ip);
        self.disabled.iter().copied().filter(applies).take(MAX_DISABLED).collect()
    }

    /// The enabled addresses of a queue with their controllers. If the configuration names none,
    /// these are the addresses that have a controller.
    fn sources(&self, queue: &QueueName) -> Vec<(IpAddr, Option<&Controller>)> {
        let (hosts, is_shaped) =
            (self.config.source_hosts(&queue.vmta), shaping::is_shaped(&self.config, queue));
        let learned = self.controllers.of(&queue.domain).filter(|_| is_shaped && hosts.is_empty());
        let all = hosts.iter().map(|host| host.address).chain(learned.map(|(address, _)| address));
        let controller =
            |address| self.controllers.get(&queue.domain, address).filter(|_| is_shaped);
        let enabled = all.filter(|address| !self.modes.is_disabled(queue, *address));
        enabled.map(|address| (address, controller(address))).collect()
    }
}

fn per_hour(controller: &Controller) -> Option<u64> {
    controller.limits?.per_hour
}
