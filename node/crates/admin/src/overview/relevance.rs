//! Discounts a provider's recent failures if their cause has been repaired or lies elsewhere, as
//! after a hold has ended or a source address was removed.
//!
//! Failures stay in the recent counts for a while, and would otherwise keep a finding alive.
//! Performs no I/O.

use std::net::IpAddr;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::id::QueueName;
use convoy_config::Config;
use convoy_message::attempt_stats::RECENT_WINDOW;
use convoy_proto::admin::ProviderOverview;
use convoy_proto::backlog::Trouble;
use convoy_proto::waves::{Wave, WaveState};

use super::trouble;

/// Outcomes are counted by the minute, so they can stay this much longer than the window.
const ROUNDING: Duration = Duration::from_secs(60);

/// The present state, against which recent failures are judged.
pub(super) struct Relevance<'a> {
    config: &'a Config,
    /// Including those that have ended.
    waves: &'a [Wave],
    now: Timestamp,
}

impl<'a> Relevance<'a> {
    pub(super) const fn new(config: &'a Config, waves: &'a [Wave], now: Timestamp) -> Self {
        Self { config, waves, now }
    }

    /// Whether the address is configured, or the system may choose it for the provider's queue.
    pub(super) fn is_in_use(&self, provider: &ProviderOverview, address: IpAddr) -> bool {
        let queue = queue_of(provider);
        let hosts = self.config.source_hosts(&queue.vmta);
        let system_chooses = hosts.iter().all(|it| it.address.is_ipv4() != address.is_ipv4());
        self.config.source_hosts_at(address).next().is_some()
            || (system_chooses && self.config.vmtas.contains_key(&queue.vmta))
    }

    /// The provider with only the trouble that is current, and is its own.
    pub(super) fn current(
        &self,
        provider: &ProviderOverview,
        is_stranded: impl Fn(&QueueName) -> bool,
    ) -> ProviderOverview {
        let (mut one, mut conditions) = (provider.clone(), trouble::conditions(provider));
        let is_in_use = |text: &str| text.parse().is_ok_and(|ip| self.is_in_use(provider, ip));
        one.sources.retain(|it| it.delivered > 0 || it.is_disabled || is_in_use(&it.address));
        if self.has_recovered(provider) {
            (one.deferred, one.bounced, one.is_stuck) = (0, 0, false);
            one.sources.retain(|it| it.delivered > 0 || it.is_disabled);
        }
        if is_stranded(&queue_of(provider)) {
            let effects =
                [Trouble::Unreachable, Trouble::NoSource, Trouble::Stalled, Trouble::Expiring];
            conditions.retain(|it| !effects.contains(it));
            one.is_stuck = false;
        }
        trouble::set(&mut one, &conditions);
        one
    }

    /// Whether the recent outcomes include the refusals of a wave whose mail has been released.
    fn has_recovered(&self, provider: &ProviderOverview) -> bool {
        self.waves.iter().filter(|it| it.provider() == provider.name).any(|it| match it.state() {
            WaveState::Recovered => {
                self.now.since(Timestamp(it.ended_at)) < RECENT_WINDOW + ROUNDING
            }
            WaveState::Active => !it.is_manual() && provider.queued_recipients == 0,
            WaveState::Confirmed | WaveState::Expired => false,
        })
    }
}

fn queue_of(provider: &ProviderOverview) -> QueueName {
    let (domain, vmta) = provider.queue.split_once('/').unwrap_or_default();
    QueueName { domain: domain.to_owned(), vmta: vmta.to_owned() }
}

#[cfg(test)]
mod tests {
    use convoy_proto::admin::SourceOutcomes;
    use convoy_proto::waves::WaveScope;

    use super::*;

    const CONFIG: &str = "<virtual-mta v>\nsmtp-source-host 192.0.2.1 a.example\n</virtual-mta>\n";

    fn left(provider: &ProviderOverview, waves: &[Wave], now_ms: u64) -> String {
        let config = Config::from_text(CONFIG).unwrap();
        let relevance = Relevance::new(&config, waves, Timestamp(now_ms));
        relevance.current(provider, |queue| queue.vmta == "stranded").trouble
    }

    #[test]
    fn removed_addresses_and_stranded_mail_are_not_a_providers_trouble() {
        for (vmta, address, expected) in [
            ("v", "192.0.2.1", "hosts unavailable, source 192.0.2.1 failing"),
            ("{default}", "192.0.2.2", "hosts unavailable, source 192.0.2.2 failing"),
            ("v", "192.0.2.2", "hosts unavailable"),
            ("stranded", "192.0.2.2", ""),
        ] {
            let sources = vec![
                SourceOutcomes { delivered: 3, ..Default::default() },
                SourceOutcomes { address: address.into(), deferred: 3, ..Default::default() },
            ];
            let (queue, conditions) = (format!("a.test/{vmta}"), vec![Trouble::Unreachable.into()]);
            let one = ProviderOverview { conditions, queue, sources, ..Default::default() };
            assert_eq!(left(&one, &[], 0), expected);
        }
    }

    #[test]
    fn the_bounces_of_a_recovered_wave_do_not_count() {
        for (name, state, now_ms, expected) in [
            ("a.test", WaveState::Recovered, 1000, ""),
            ("a.test", WaveState::Recovered, 600_000, "100% bounced"),
            ("a.test", WaveState::Confirmed, 1000, "100% bounced"),
            ("b.test", WaveState::Recovered, 1000, "100% bounced"),
        ] {
            let scope = Some(WaveScope { provider: "a.test".into(), ..Default::default() });
            let wave = Wave { scope, state: state.into(), ..Default::default() };
            let one = ProviderOverview { name: name.into(), bounced: 20, ..Default::default() };
            assert_eq!(left(&one, &[wave], now_ms), expected);
        }
    }
}
