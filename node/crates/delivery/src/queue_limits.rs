//! Derives the limits of a queue from its own settings and those of its virtual MTA.

pub(crate) mod narrow;

use std::net::IpAddr;
use std::sync::Arc;

use convoy_base::id::QueueName;
use convoy_config::settings::{DeliveryType, PerSource, Rate};
use convoy_config::{Config, DomainSettings};

use crate::limits::{LimitKey, LimitSpec};
use crate::shaping::Shaping;

/// The limits of a queue that apply regardless of the source address.
#[derive(Clone, Debug, Default)]
pub(crate) struct QueueLimits {
    /// Limits on concurrent connections.
    pub(crate) connections: Vec<LimitSpec>,
    /// Limits on the rate of new connections.
    pub(crate) connects: Vec<LimitSpec>,
    /// The rate limits that a connection is charged to before its source address is chosen. If
    /// source addresses have their own limits, `max-connect-rate` is instead charged once an
    /// address is available.
    pub(crate) charged_upfront: Vec<LimitSpec>,
    /// Limits on the rate of recipients attempted.
    pub(crate) messages: Vec<LimitSpec>,
    /// The maximum number of recipients in one transaction.
    pub(crate) batch_max: usize,
    /// Limits on the rate of bytes delivered.
    pub(crate) volumes: Vec<LimitSpec>,
    /// Whether any limit, including those of source addresses, depends on message size.
    pub(crate) needs_sizes: bool,
}

/// A queue whose limits another queue shares, with its settings. It has none in back-off mode, whose
/// limits are its own.
pub(crate) type SharedQueue = (QueueName, Option<Arc<DomainSettings>>);

impl QueueLimits {
    pub(crate) fn new(config: &Config, of_sources: &SourceLimits<'_>) -> Self {
        let SourceLimits { settings, queue, .. } = *of_sources;
        // A pseudo-queue (one for suppressed, malformed or scheduled mail) sends nothing, so it is
        // not charged to its virtual MTA's limits.
        let sends = settings.delivery_type != DeliveryType::Aside;
        let vmta = config.vmtas.get(&queue.vmta).filter(|_| sends);
        let rates = |directive, rate: fn(&DomainSettings) -> Option<Rate>| {
            let key = |queue: &QueueName| LimitKey::of_queue(directive, queue);
            of_sources
                .with_shared(|it, queue| rate(it).map(|rate| LimitSpec::events(key(queue), rate)))
        };
        let of_vmta = |directive| LimitKey::of_vmta(directive, &queue.vmta);
        let places = of_sources.with_shared(|it, queue| {
            Some(LimitSpec::connections(
                LimitKey::of_queue("max-smtp-out", queue),
                it.max_smtp_out?,
            ))
        });
        let all = vmta.and_then(|vmta| vmta.max_smtp_out);
        let all = all.map(|n| LimitSpec::connections(of_vmta("max-smtp-out"), n));
        let connects = rates("max-connect-rate", |it| it.max_connect_rate);
        let rampup = rates("smtp-out-rampup-interval", |it| {
            let period = it.smtp_out_rampup_interval;
            (!period.is_zero()).then_some(Rate { events: 1, period })
        });
        let messages = rates("max-msg-rate", |it| it.max_msg_rate);
        let mails = vmta.and_then(|vmta| vmta.max_smtp_msg_rate);
        let mails = mails.map(|rate| LimitSpec::events(of_vmta("max-smtp-msg-rate"), rate));
        let messages: Vec<_> = messages.into_iter().chain(mails).collect();
        let steps = messages.iter().map(LimitSpec::burst).chain(of_sources.bursts());
        let step = steps.fold(u64::from(settings.max_rcpt_per_transaction.max(1)), u64::min);
        let volume = rates("max-data-volume-rate", |it| it.max_data_volume_rate);
        let bytes = vmta.and_then(|vmta| vmta.max_smtp_data_volume_rate);
        let bytes = bytes.map(|rate| LimitSpec::events(of_vmta("max-smtp-data-volume-rate"), rate));
        let volumes: Vec<_> = volume.into_iter().chain(bytes).collect();
        let at_once = if of_sources.any() { Vec::new() } else { connects.clone() };
        Self {
            connections: places.into_iter().chain(all).collect(),
            connects,
            charged_upfront: at_once.into_iter().chain(rampup).collect(),
            messages,
            batch_max: usize::try_from(step).unwrap_or(usize::MAX),
            needs_sizes: !(volumes.is_empty()
                && settings.source_ip_max_data_volume_rate.is_empty()),
            volumes,
        }
    }
}

/// The limits that a queue has for each of its source addresses.
#[derive(Clone)]
pub(crate) struct SourceLimits<'a> {
    settings: &'a DomainSettings,
    queue: &'a QueueName,
    shared: &'a [SharedQueue],
    /// Set if adaptive shaping adds its limits.
    shaping: Option<&'a Shaping>,
    is_for_probe: bool,
}

impl<'a> SourceLimits<'a> {
    pub(crate) const fn new(settings: &'a DomainSettings, queue: &'a QueueName) -> Self {
        Self { settings, queue, shared: &[], shaping: None, is_for_probe: false }
    }

    /// Adds the limits of the queues that this one shares.
    pub(crate) const fn sharing(self, shared: &'a [SharedQueue]) -> Self {
        Self { shared, ..self }
    }

    /// The queue's `limit`, and those of its shared queues. A domain whose own line allows more
    /// than a shared queue does is not bound by that queue's limit.
    fn with_shared(
        &self,
        limit: impl Fn(&DomainSettings, &QueueName) -> Option<LimitSpec>,
    ) -> Vec<LimitSpec> {
        let Some(own) = limit(self.settings, self.queue) else { return Vec::new() };
        let shared = self.shared.iter().filter_map(|(queue, it)| limit(it.as_ref()?, queue));
        let mut all: Vec<_> = shared.filter(|shared| !own.allows_more_than(shared)).collect();
        all.insert(0, own);
        all
    }

    /// Adds the limits of adaptive shaping, if the queue uses it.
    pub(crate) fn shaped_by(self, shaping: &'a Shaping) -> Self {
        Self { shaping: shaping.interval(self.settings).map(|_| shaping), ..self }
    }

    /// For a probe, leaves out the adaptive rate of the addresses that have suspects.
    pub(crate) const fn for_probe(self, is_for_probe: bool) -> Self {
        Self { is_for_probe, ..self }
    }

    /// The rate that adaptive shaping allows `source`, if it limits it.
    pub(crate) fn shaped_rate(&self, source: IpAddr) -> Option<LimitSpec> {
        let (shaping, provider) = (self.shaping?, &self.queue.domain);
        if self.is_for_probe && shaping.controllers().suspects(provider, source).is_some() {
            return None;
        }
        shaping.messages(provider, source)
    }

    /// Whether any per-source limit is configured, or may be set by adaptive shaping.
    pub(crate) fn any(&self) -> bool {
        self.settings.adaptive_shaping.is_some() || self.any_configured()
    }

    pub(crate) fn any_configured(&self) -> bool {
        let settings = self.settings;
        !(settings.source_ip_max_smtp_out.is_empty()
            && settings.source_ip_max_connect_rate.is_empty()
            && settings.source_ip_max_msg_rate.is_empty()
            && settings.source_ip_max_data_volume_rate.is_empty())
    }

    /// Limits on concurrent connections from `source`.
    pub(crate) fn connections(&self, source: IpAddr) -> Vec<LimitSpec> {
        let mut all = self.with_shared(|it, queue| {
            let most = it.source_ip_max_smtp_out.of(source)?;
            let key = LimitKey::of_source("source-ip-max-smtp-out", queue, source);
            Some(LimitSpec::connections(key, most))
        });
        all.extend(self.shaping.map(|shaping| shaping.connections(&self.queue.domain, source)));
        all
    }

    /// Limits on the rate of new connections from `source`.
    pub(crate) fn connects(&self, source: IpAddr) -> Vec<LimitSpec> {
        self.rate("source-ip-max-connect-rate", |it| &it.source_ip_max_connect_rate, source)
    }

    /// Limits on the rate of recipients attempted from `source`.
    pub(crate) fn messages(&self, source: IpAddr) -> Vec<LimitSpec> {
        let mut bounds =
            self.rate("source-ip-max-msg-rate", |it| &it.source_ip_max_msg_rate, source);
        bounds.extend(self.shaped_rate(source));
        bounds
    }

    /// Limits on the rate of bytes delivered from `source`.
    pub(crate) fn volumes(&self, source: IpAddr) -> Vec<LimitSpec> {
        self.rate("source-ip-max-data-volume-rate", |it| &it.source_ip_max_data_volume_rate, source)
    }

    fn rate(
        &self,
        directive: &str,
        rates: fn(&DomainSettings) -> &PerSource<Rate>,
        source: IpAddr,
    ) -> Vec<LimitSpec> {
        self.with_shared(|it, queue| {
            let rate = rates(it).of(source)?;
            Some(LimitSpec::events(LimitKey::of_source(directive, queue, source), rate))
        })
    }

    /// The burst size of each per-source message rate, which caps the recipients in one
    /// transaction.
    fn bursts(&self) -> Vec<u64> {
        let rates = self.settings.source_ip_max_msg_rate.values();
        rates.map(|rate| LimitSpec::events(LimitKey::from_text(""), rate).burst()).collect()
    }
}

/// The connection limits of one remote host, per source address and across all queues.
#[derive(Clone, Debug)]
pub(crate) struct RemoteHostLimits(Vec<HostLimit>);

#[derive(Clone, Debug)]
struct HostLimit {
    directive: &'static str,
    /// The host's name or address.
    host: String,
    max: u32,
}

impl RemoteHostLimits {
    pub(crate) fn new(config: &Config, host: &str, address: IpAddr) -> Self {
        let limits = &config.host_limits;
        let by_name = limits.of_name(host).map(|max| HostLimit {
            directive: "mx-connection-limit",
            host: host.to_owned(),
            max,
        });
        let by_address = limits.of_address(address).map(|max| HostLimit {
            directive: "ip-connection-limit",
            host: address.to_string(),
            max,
        });
        Self(by_name.into_iter().chain(by_address).collect())
    }

    /// Whether the host has any limit.
    pub(crate) const fn any(&self) -> bool {
        !self.0.is_empty()
    }

    /// Limits on concurrent connections from `source` to the host.
    pub(crate) fn connections(&self, source: IpAddr) -> impl Iterator<Item = LimitSpec> + '_ {
        self.0.iter().map(move |HostLimit { directive, host, max }| {
            LimitSpec::connections(LimitKey::of_host(directive, host, source), *max)
        })
    }
}
