//! The findings about how receivers treat the cluster's mail. Performs no I/O.
//!
//! They quote no reply, because a reply can name a recipient.

use std::collections::BTreeMap;
use std::net::IpAddr;

use convoy_schema::admin::{HealthFinding, ProviderOverview};
use convoy_schema::backlog::Trouble;
use convoy_schema::finding::Kind;
use convoy_schema::format::shell_word;
use convoy_schema::shaping::controller::Phase;
use convoy_schema::waves::Wave;
use convoy_state::meta::shaping::Controllers;

use super::trouble;

/// Every large mailing has some dead domains. A provider's trouble is therefore a finding only if
/// it harms this share of the recent mail, or this many recipients.
const MIN_PERCENT: u64 = 1;
const MIN_RECIPIENTS: u64 = 1000;
/// The most providers that the finding about an address names.
const NAMED_MAX: usize = 3;

/// Tells whether mail to a provider can still leave from an address.
type InUse<'a> = &'a dyn Fn(&ProviderOverview, IpAddr) -> bool;

pub(super) fn findings(
    providers: &[ProviderOverview],
    waves: &[Wave],
    controllers: &Controllers,
    is_in_use: InUse<'_>,
) -> Vec<HealthFinding> {
    let volume: u64 = providers.iter().map(|one| harmed(one) + one.delivered).sum();
    let least = (volume * MIN_PERCENT / 100).clamp(1, MIN_RECIPIENTS);
    let large = providers.iter().filter(|one| harmed(one) >= least);
    let of_waves = waves.iter().map(|one| wave(one, providers));
    of_waves
        .chain(sources(providers, controllers, is_in_use, least))
        .chain(large.filter_map(provider))
        .collect()
}

/// A listing puts all mail from its address at risk, so it counts the recent attempts from there.
pub(super) fn weigh_listings<'a>(
    all: &mut [HealthFinding],
    providers: impl Iterator<Item = &'a ProviderOverview>,
) {
    let mut attempts = BTreeMap::<&str, u64>::new();
    for it in providers.flat_map(|provider| &provider.sources) {
        *attempts.entry(&it.address).or_default() += it.delivered + it.deferred + it.bounced;
    }
    for one in all.iter_mut().filter(|one| one.is(Kind::SourceListed)) {
        one.recipients = attempts.get(one.source.as_str()).copied().unwrap_or(0);
    }
}

const fn harmed(provider: &ProviderOverview) -> u64 {
    provider.queued_recipients + provider.bounced
}

fn why(provider: &ProviderOverview) -> String {
    format!("run `mtactl why {}`", shell_word(&provider.name))
}

/// A pause is the operator's decision, and a wave has a finding of its own.
fn provider(provider: &ProviderOverview) -> Option<HealthFinding> {
    let ProviderOverview { name, trouble: text, queued_recipients, .. } = provider;
    let mut conditions = trouble::conditions(provider);
    conditions.remove(&Trouble::Paused);
    let is_wave = conditions.remove(&Trouble::Wave);
    if conditions.is_empty() && (is_wave || !trouble::has_bad_outcomes(provider)) {
        return None;
    }
    let finding = Kind::ProviderInTrouble.of(name, format!("mail to {name} is in trouble: {text}"));
    let finding = finding.with_details(&format!("{queued_recipients} recipient(s) queued"));
    Some(finding.harming(harmed(provider)).with_step(&why(provider)))
}

fn wave(wave: &Wave, providers: &[ProviderOverview]) -> HealthFinding {
    let scope = wave.scope.clone().unwrap_or_default();
    let provider = providers.iter().find(|one| one.name == scope.provider);
    let statement = format!("refusal wave {} holds mail to {scope}", wave.id);
    let finding =
        Kind::RefusalWave.of(scope, statement).with_details(&wave.evidence).since(wave.started_at);
    finding
        .harming(provider.map_or(0, |one| one.queued_recipients))
        .with_step("run `mtactl wave list`")
}

/// One finding for each address that cannot send to some providers.
fn sources(
    providers: &[ProviderOverview],
    controllers: &Controllers,
    is_in_use: InUse<'_>,
    least_volume: u64,
) -> Vec<HealthFinding> {
    let mut by_address = BTreeMap::<String, Vec<(&str, &ProviderOverview)>>::new();
    for provider in providers {
        let is_large = harmed(provider) + provider.delivered >= least_volume;
        for (address, state) in unusable_sources(provider, is_large, controllers, is_in_use) {
            by_address.entry(address).or_default().push((state, provider));
        }
    }
    let finding = |(address, places): (String, Vec<(&str, &ProviderOverview)>)| {
        let named = places.iter().take(NAMED_MAX).map(|(state, at)| format!("{state} {}", at.name));
        let more =
            (places.len() > NAMED_MAX).then(|| format!("and {} more", places.len() - NAMED_MAX));
        let states = named.chain(more).collect::<Vec<_>>().join(", ");
        let shares = places.iter().map(|(_, at)| harmed(at) / at.sources.len().max(1) as u64);
        let finding =
            Kind::SourceBlocked.of(&address, format!("source address {address} is {states}"));
        finding.harming(shares.sum()).with_step(&why(places[0].1))
    };
    by_address.into_iter().map(finding).collect()
}

/// The addresses that cannot send to a provider, each with the words that go before its name.
/// At a small provider, greylisting or a few unknown users can be all that an address has met.
fn unusable_sources(
    provider: &ProviderOverview,
    is_large: bool,
    controllers: &Controllers,
    is_in_use: InUse<'_>,
) -> BTreeMap<String, &'static str> {
    let (mut states, conditions) = (BTreeMap::new(), trouble::conditions(provider));
    for source in &provider.sources {
        if source.is_disabled {
            states.insert(source.address.clone(), "disabled for");
        } else if is_large && trouble::is_refused(provider, &conditions, source) {
            states.insert(source.address.clone(), "failing at");
        }
    }
    for (address, controller) in controllers.of(&provider.name) {
        if matches!(controller.phase, Some(Phase::BlockedSince(_))) && is_in_use(provider, address)
        {
            states.insert(address.to_string(), "blocked by");
        }
    }
    states
}

#[cfg(test)]
mod tests {
    use convoy_schema::admin::SourceOutcomes;

    use super::*;

    #[test]
    fn pauses_waves_and_small_dead_domains_are_not_blamed_on_a_provider_or_address() {
        for (condition, queued_recipients, deferred, expected) in [
            (Trouble::Unreachable, 500, 0, "ProviderInTrouble"),
            (Trouble::Unreachable, 5, 0, ""),
            (Trouble::Paused, 500, 0, ""),
            (Trouble::Backoff, 500, 9, "SourceBlocked ProviderInTrouble"),
            (Trouble::Wave, 500, 9, ""),
        ] {
            let sources = vec![
                SourceOutcomes { delivered: 1, ..SourceOutcomes::default() },
                SourceOutcomes { deferred, ..SourceOutcomes::default() },
            ];
            let mut one = ProviderOverview { queued_recipients, sources, ..Default::default() };
            trouble::set(&mut one, &[condition].into());
            assert_eq!(one.trouble.contains("failing"), expected.contains("Source"));
            let healthy = ProviderOverview { delivered: 9000, ..Default::default() };
            let found = findings(&[one, healthy], &[], &Controllers::default(), &|_, _| true);
            let names: Vec<_> = found.into_iter().map(|it| it.name).collect();
            assert_eq!(names.join(" "), expected, "{condition:?}");
        }
    }

    #[test]
    fn a_few_failures_at_a_small_provider_are_not_blamed_on_an_address() {
        for (delivered, expected) in [(1, None), (500, Some("SourceBlocked"))] {
            let sources = vec![
                SourceOutcomes { delivered, ..SourceOutcomes::default() },
                SourceOutcomes { deferred: 3, ..SourceOutcomes::default() },
            ];
            let one = ProviderOverview { delivered, deferred: 3, sources, ..Default::default() };
            let healthy = ProviderOverview { delivered: 9000, ..Default::default() };
            let found = findings(&[one, healthy], &[], &Controllers::default(), &|_, _| true);
            assert_eq!(found.first().map(|it| it.name.as_str()), expected);
        }
    }

    #[test]
    fn a_listing_harms_the_recent_recipients_of_its_address() {
        let source = SourceOutcomes {
            address: "::1".into(),
            delivered: 5,
            bounced: 1,
            ..Default::default()
        };
        let one = ProviderOverview { sources: vec![source], ..Default::default() };
        let mut all = ["::1", "::11"]
            .map(|it| HealthFinding { source: it.into(), ..Kind::SourceListed.of("", "") });
        weigh_listings(&mut all, [&one, &one].into_iter());
        assert_eq!(all.map(|it| it.recipients), [12, 0]);
    }
}
