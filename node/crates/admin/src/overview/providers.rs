//! Merges the providers that the nodes report, and chooses the providers and source addresses that
//! a reply lists. Performs no I/O.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use convoy_proto::admin::{ProviderOverview, SourceOutcomes};
use convoy_proto::backlog::QueueState;

use super::recent::Recent;
use super::trouble;

/// Maximum number of providers in the overview of the cluster.
const PROVIDERS_MAX: usize = 50;
/// Maximum number of distinct source addresses in a reply.
const SOURCES_MAX: usize = 64;

/// Sums the nodes' rows by provider, and judges each provider from its sums. Those with mail for
/// which `is_delayed` holds, or without deliveries, are kept like those in trouble, because
/// [`judge`] may find that they are.
pub(super) fn merge<'a>(
    rows: impl Iterator<Item = &'a ProviderOverview>,
    recent: &Recent,
    is_delayed: impl Fn(&str) -> bool,
) -> Vec<ProviderOverview> {
    let mut by_name: BTreeMap<&str, Vec<&ProviderOverview>> = BTreeMap::new();
    for row in rows {
        by_name.entry(&row.name).or_default().push(row);
    }
    let all: Vec<_> = by_name.values().map(|rows| sum(rows, recent)).collect();
    let chosen = choose(all, PROVIDERS_MAX, |one| {
        let (is_in_trouble, volume) = rank(one);
        let is_idle = one.delivered == 0 && one.queued_recipients >= trouble::MIN_OUTCOMES;
        (is_in_trouble || is_idle || (one.queued_recipients > 0 && is_delayed(&one.name)), volume)
    });
    shortlist(chosen, PROVIDERS_MAX)
}

/// Adds the trouble that the states of the providers' queues show.
pub(super) fn judge(
    mut all: Vec<ProviderOverview>,
    states: &[QueueState],
) -> Vec<ProviderOverview> {
    for provider in &mut all {
        let state = states.iter().find(|state| state.queue == provider.queue);
        let mut conditions = trouble::conditions(provider);
        conditions.extend(state.into_iter().flat_map(QueueState::trouble));
        trouble::set(provider, &conditions);
        if let Some(state) = state.filter(|_| provider.last_error.is_empty()) {
            provider.last_error.clone_from(&state.last_error);
        }
    }
    shortlist(all, PROVIDERS_MAX)
}

fn sum(rows: &[&ProviderOverview], recent: &Recent) -> ProviderOverview {
    let total = |of: fn(&ProviderOverview) -> u64| rows.iter().map(|row| of(row)).sum();
    // The queue and the error come from the node that has the most trouble with the provider.
    let mut ranked = rows.to_vec();
    ranked.sort_by_key(|row| {
        (row.trouble.is_empty(), Reverse((row.deferred + row.bounced, row.queued_recipients)))
    });
    let first = |of: fn(&ProviderOverview) -> &String| {
        ranked.iter().map(|row| of(row)).find(|text| !text.is_empty()).cloned().unwrap_or_default()
    };
    let mut provider = ProviderOverview {
        name: first(|row| &row.name),
        queued_recipients: total(|row| row.queued_recipients),
        delivered: total(|row| row.delivered),
        deferred: total(|row| row.deferred),
        bounced: total(|row| row.bounced),
        last_error: first(|row| &row.last_error),
        queue: first(|row| &row.queue),
        inconclusive: total(|row| row.inconclusive),
        sources: sum_sources(rows.iter().flat_map(|row| &row.sources)),
        ..ProviderOverview::default()
    };
    let queues = rows.iter().flat_map(|row| row.other_queues.iter().chain([&row.queue]));
    let others: BTreeSet<_> = queues.filter(|it| **it != provider.queue).cloned().collect();
    provider.other_queues = others.into_iter().collect();
    let conditions = rows.iter().flat_map(|row| trouble::conditions(row)).collect();
    recent.apply(&mut provider, &conditions);
    trouble::set(&mut provider, &conditions);
    provider
}

/// Sums the outcomes by address, in the numerical order of the addresses.
fn sum_sources<'a>(parts: impl Iterator<Item = &'a SourceOutcomes>) -> Vec<SourceOutcomes> {
    let mut sums: BTreeMap<Option<IpAddr>, SourceOutcomes> = BTreeMap::new();
    for part in parts {
        let sum = sums.entry(part.address.parse().ok()).or_default();
        sum.address.clone_from(&part.address);
        sum.delivered += part.delivered;
        sum.deferred += part.deferred;
        sum.bounced += part.bounced;
        sum.is_disabled |= part.is_disabled;
    }
    sums.into_values().collect()
}

/// The rows of a reply: at most `limit` providers, with a bounded set of source addresses.
pub(super) fn shortlist(all: Vec<ProviderOverview>, limit: usize) -> Vec<ProviderOverview> {
    let mut chosen = choose(all, limit, rank);
    limit_sources(&mut chosen);
    chosen
}

const fn rank(one: &ProviderOverview) -> (bool, u64) {
    (!one.trouble.is_empty(), one.queued_recipients + one.delivered + one.deferred + one.bounced)
}

/// Chooses up to `limit` items: those in trouble first, then the busiest. `rank` says whether an
/// item is in trouble and what its volume is. Two fifths of the places go to the busiest in any
/// case, so that a long tail of dead domains cannot displace the large providers. Items of equal
/// rank keep their order.
pub(super) fn choose<T>(mut all: Vec<T>, limit: usize, rank: impl Fn(&T) -> (bool, u64)) -> Vec<T> {
    all.sort_by_cached_key(|one| Reverse(rank(one).1));
    let reserved = all.len().min(limit * 2 / 5);
    all[reserved..].sort_by_cached_key(|one| !rank(one).0);
    all.truncate(limit);
    all.sort_by_key(|one| Reverse(rank(one)));
    all
}

/// Keeps the addresses that are disabled or have the most failures, and then the busiest.
fn limit_sources(providers: &mut [ProviderOverview]) {
    let mut sums = sum_sources(providers.iter().flat_map(|provider| &provider.sources));
    sums.sort_by_key(|one| Reverse((one.is_disabled, one.deferred + one.bounced, one.delivered)));
    let kept: BTreeSet<_> = sums.into_iter().take(SOURCES_MAX).map(|one| one.address).collect();
    for provider in providers {
        provider.sources.retain(|source| kept.contains(&source.address));
    }
}

#[cfg(test)]
mod tests;
