//! Decides whether a provider is in trouble, and why. Performs no I/O.

use std::collections::BTreeSet;

use convoy_proto::admin::{ProviderOverview, SourceOutcomes};
use convoy_proto::backlog::Trouble;
use convoy_proto::labels::{BOUNCED, DEFERRED};

/// Below this many outcomes, the shares of deferrals and bounces say too little.
pub(super) const MIN_OUTCOMES: u64 = 20;
/// The share of deferrals, in percent, from which a provider is in trouble.
pub(super) const DEFERRED_PERCENT: u64 = 25;
/// The share of bounces, in percent, from which a provider is in trouble.
const BOUNCED_PERCENT: u64 = 10;
/// A source address that has delivered nothing is taken to be refused after this many failures. The
/// number is low, because a queue waits after each refused connection.
const MIN_SOURCE_FAILURES: u64 = 3;
/// Every large mailing has some dead domains. A provider's trouble is therefore a finding only if
/// it harms this share of the mail, or this many recipients.
const MIN_PERCENT: u64 = 1;
pub(super) const MIN_RECIPIENTS: u64 = 1000;

/// The recipients that a provider's trouble must harm among this many.
pub(super) fn least_harm(volume: u64) -> u64 {
    (volume * MIN_PERCENT / 100).clamp(1, MIN_RECIPIENTS)
}

/// The trouble of the provider's queues.
pub(super) fn conditions(provider: &ProviderOverview) -> BTreeSet<Trouble> {
    provider.conditions.iter().filter_map(|it| Trouble::try_from(*it).ok()).collect()
}

/// Gives the provider the trouble of its queues, and a text with all reasons why it is in trouble.
pub(super) fn set(provider: &mut ProviderOverview, conditions: &BTreeSet<Trouble>) {
    provider.conditions = conditions.iter().map(|it| i32::from(*it)).collect();
    provider.trouble = describe(provider, conditions);
}

fn describe(provider: &ProviderOverview, conditions: &BTreeSet<Trouble>) -> String {
    let named = conditions.iter().map(|one| one.text().to_owned());
    let shares = high_shares_of(provider).map(|(percent, outcome)| format!("{percent}% {outcome}"));
    let is_explained = has_high_share(provider, DEFERRED) || !conditions.is_empty();
    let shares = shares.chain((provider.is_stuck && !is_explained).then(|| "deferred".to_owned()));
    let refused = sources(provider, |source| is_refused(provider, conditions, source), "failing");
    let disabled = sources(provider, |source| source.is_disabled, "disabled");
    named.chain(shares).chain(refused).chain(disabled).collect::<Vec<_>>().join(", ")
}

pub(super) fn has_high_share(provider: &ProviderOverview, outcome: &str) -> bool {
    high_shares_of(provider).any(|it| it.1 == outcome)
}

/// Whether an address fails while others deliver. During a wave of refusals, that depends only on
/// which recipients each address has had.
pub(super) fn is_refused(
    provider: &ProviderOverview,
    conditions: &BTreeSet<Trouble>,
    source: &SourceOutcomes,
) -> bool {
    let is_greylisted = provider.stuck_recipients == Some(0) && provider.inconclusive == 0;
    let failures = |it: &SourceOutcomes| it.bounced + if is_greylisted { 0 } else { it.deferred };
    // When all addresses start to fail, their last deliveries leave the window at different times.
    failures(source) >= MIN_SOURCE_FAILURES
        && source.delivered == 0
        && !source.is_disabled
        && !conditions.contains(&Trouble::Wave)
        && provider
            .sources
            .iter()
            .any(|other| other.delivered > failures(other).max(MIN_SOURCE_FAILURES - 1))
}

/// The [`high_shares`] of a provider's results. While mail is delivered, inconclusive attempts are
/// left out, because healthy mail has them too: at a dead MX host beside a working one, or at a
/// limit on recipients. No deferral counts if no mail is stuck.
pub(super) fn high_shares_of(
    it: &ProviderOverview,
) -> impl Iterator<Item = (u64, &'static str)> + use<> {
    let harmless = if it.delivered > 0 { it.inconclusive } else { 0 };
    let is_flowing = it.stuck_recipients == Some(0);
    high_shares(it.delivered, it.deferred.saturating_sub(harmless), it.bounced)
        .filter(move |(_, outcome)| !is_flowing || *outcome != DEFERRED)
}

/// The shares of deferrals and bounces that are too high, in percent and with their names.
pub(super) fn high_shares(
    delivered: u64,
    deferred: u64,
    bounced: u64,
) -> impl Iterator<Item = (u64, &'static str)> {
    let all = delivered + deferred + bounced;
    let shares = [(deferred, DEFERRED_PERCENT, DEFERRED), (bounced, BOUNCED_PERCENT, BOUNCED)];
    let is_high = move |count: u64, limit: u64| all >= MIN_OUTCOMES && count * 100 >= all * limit;
    let high = shares.into_iter().filter(move |(count, limit, _)| is_high(*count, *limit));
    high.map(move |(count, _, name)| (count * 100 / all, name))
}

/// Names the source address that is in `state`, or counts them if there are several.
fn sources(
    provider: &ProviderOverview,
    is_in_state: impl Fn(&SourceOutcomes) -> bool,
    state: &str,
) -> Option<String> {
    let found: Vec<_> = provider.sources.iter().filter(|source| is_in_state(source)).collect();
    match found.as_slice() {
        [] => None,
        [one] => Some(format!("source {} {state}", one.address)),
        several => Some(format!("{} sources {state}", several.len())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_count_only_above_the_minimum_volume() {
        for ((delivered, deferred, bounced), expected) in [
            ((0, 0, 0), ""),
            ((0, 10, 9), ""),
            ((0, 20, 0), "100% deferred"),
            ((76, 24, 0), ""),
            ((75, 25, 0), "25% deferred"),
            ((91, 0, 9), ""),
            ((50, 40, 10), "40% deferred, 10% bounced"),
        ] {
            let provider = ProviderOverview { delivered, deferred, bounced, ..Default::default() };
            assert_eq!(describe(&provider, &BTreeSet::new()), expected);
        }
    }

    #[test]
    fn inconclusive_attempts_are_trouble_only_if_nothing_is_delivered() {
        for (delivered, expected) in [(0, "100% deferred"), (30, "")] {
            let (deferred, inconclusive) = (30, 30);
            let one = ProviderOverview { delivered, deferred, inconclusive, ..Default::default() };
            assert_eq!(describe(&one, &BTreeSet::new()), expected);
        }
    }

    #[test]
    fn a_source_is_named_if_it_is_disabled_or_fails_while_others_deliver() {
        for (sources, expected) in [
            (&[(9, 0, false), (0, 2, false)][..], ""),
            (&[(9, 0, false), (0, 3, false)], "source ::2 failing"),
            (&[(9, 0, false), (1, 3, false)], ""),
            (&[(0, 3, false), (0, 3, false)], ""),
            (&[(9, 90, false), (0, 90, false)], ""),
            (&[(9, 0, false), (0, 3, true)], "source ::2 disabled"),
            (&[(0, 0, true), (0, 0, true)], "2 sources disabled"),
        ] {
            let source = |(n, &(delivered, deferred, is_disabled))| {
                let address = format!("::{n}");
                SourceOutcomes { address, delivered, deferred, bounced: 0, is_disabled }
            };
            let sources = (1..).zip(sources).map(source).collect();
            let provider = ProviderOverview { sources, ..ProviderOverview::default() };
            assert_eq!(describe(&provider, &BTreeSet::new()), expected);
        }
    }

    #[test]
    fn conditions_come_first_and_can_be_read_back() {
        let all = BTreeSet::from([Trouble::Paused, Trouble::Backoff, Trouble::Unreachable]);
        let mut provider = ProviderOverview { deferred: 20, ..Default::default() };
        set(&mut provider, &all);
        assert_eq!(provider.trouble, "hosts unavailable, in back-off, paused, 100% deferred");
        assert_eq!(conditions(&provider), all);
    }
}
