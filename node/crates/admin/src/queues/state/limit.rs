//! Finds the limit that decides how fast a queue's mail leaves. Performs no I/O.
//!
//! Rates come before connections, because a connection that waits for a rate is idle but still
//! counts towards `max-smtp-out`.

use std::net::IpAddr;

use convoy_message::attempt_stats::RECENT_WINDOW;
use convoy_proto::backlog::{Limit, LimitInUse, LimitKind, QueueCensus};

use super::facts::{Facts, Source};

pub(super) const MEMORY_LIMIT: &str = "max-bytes-in-delivery";
pub(super) const NODE_CONNECTION_LIMIT: &str = "total-max-smtp-out";
/// The name under which delivery keeps the rate of a source address that is shaped.
const SHAPED_RATE: &str = "adaptive-msg-rate";
const HOUR_MS: u64 = 3_600_000;
/// A rate of up to this many recipients an hour binds even if the queue has made no recent attempt.
const SLOW_PER_HOUR: u64 = 60;

/// The recipients that a limit can delay.
#[derive(Clone, Copy, Debug)]
pub(super) struct Demand {
    pub(super) due: u64,
    /// Those that are due or wait for their next attempt.
    pub(super) backlog: u64,
    /// The average size of their messages.
    pub(super) size_bytes: u64,
}

struct Candidate {
    limit: Limit,
    is_exhausted: bool,
}

impl Candidate {
    fn slowness(&self) -> (u64, bool) {
        (self.limit.per_hour.unwrap_or(u64::MAX), !self.is_exhausted)
    }
}

/// The attempts of the last minutes, as a rate.
pub(super) const fn observed_per_hour(census: &QueueCensus) -> u64 {
    census.recently_attempted * 3600 / RECENT_WINDOW.as_secs()
}

pub(super) fn binding(census: &QueueCensus, facts: &Facts, demand: Demand) -> Option<Limit> {
    let needs_connection = demand.due > census.connections;
    let full = facts.max_connections.filter(|(most, _)| census.connections >= u64::from(*most));
    // A rate that the queue keeps using up is not exhausted at every moment.
    let reach = (2 * observed_per_hour(census)).max(SLOW_PER_HOUR).min(demand.backlog * 60);
    let binds = |one: &Candidate| {
        let is_wanted = match one.limit.kind() {
            LimitKind::ConnectRate => needs_connection && full.is_none(),
            _ => demand.due > 0,
        };
        (one.is_exhausted && is_wanted) || one.limit.per_hour.is_some_and(|rate| rate <= reach)
    };
    let rates = candidates(census, facts, demand, |limit| limit.period_ms > 0);
    if let Some(rate) = rates.into_iter().filter(binds).min_by_key(Candidate::slowness) {
        return Some(rate.limit);
    }
    let others = candidates(census, facts, demand, |limit| limit.period_ms == 0).into_iter();
    let (memory, connections): (Vec<_>, Vec<_>) = others
        .filter_map(|one| one.is_exhausted.then_some(one.limit))
        .partition(|limit| limit.kind() == LimitKind::Memory);
    let own = full.map(|(most, directive)| Limit {
        kind: LimitKind::Connections.into(),
        name: directive.to_owned(),
        queue: facts.queue.clone(),
        value: most.to_string(),
        per_hour: None,
    });
    let memory = memory.into_iter().filter(|_| demand.due > 0);
    memory.chain(own.into_iter().chain(connections).filter(|_| needs_connection)).next()
}

/// The selected limits of the whole queue and, if every source address has one, their sum.
fn candidates(
    census: &QueueCensus,
    facts: &Facts,
    demand: Demand,
    is_selected: impl Fn(&LimitInUse) -> bool,
) -> Vec<Candidate> {
    let shaped: Vec<_> = facts.sources.iter().filter_map(|it| shaped_rate(census, it)).collect();
    let configured = census.limits.iter().filter(|limit| limit.name != SHAPED_RATE);
    let all: Vec<_> = configured.chain(&shaped).filter(|limit| is_selected(limit)).collect();
    let of = |source: &str| {
        let own = all.iter().filter(|limit| limit.source == source);
        own.map(|limit| candidate(limit, facts, demand)).collect::<Vec<_>>()
    };
    let slowest =
        |address: &IpAddr| of(&address.to_string()).into_iter().min_by_key(Candidate::slowness);
    let by_source: Option<Vec<_>> = addresses(census, facts).iter().map(slowest).collect();
    of("").into_iter().chain(by_source.and_then(sum)).collect()
}

/// The rate that the controller of an address has set, which delivery may not have used yet.
fn shaped_rate(census: &QueueCensus, source: &Source) -> Option<LimitInUse> {
    let (limit, source) = (source.per_hour?, source.address.to_string());
    let mut in_use =
        census.limits.iter().filter(|it| it.name == SHAPED_RATE && it.source == source);
    let (name, is_exhausted) = (SHAPED_RATE.to_owned(), in_use.any(|it| it.is_exhausted));
    Some(LimitInUse { name, source, limit, period_ms: HOUR_MS, is_exhausted, ..Default::default() })
}

/// The queue's source addresses. If the system chooses them, they are known from their limits.
fn addresses(census: &QueueCensus, facts: &Facts) -> Vec<IpAddr> {
    let mut all: Vec<IpAddr> = facts.sources.iter().map(|source| source.address).collect();
    if all.is_empty() {
        let own = census.limits.iter().filter(|limit| limit.queue == facts.queue);
        all.extend(own.filter_map(|limit| limit.source.parse::<IpAddr>().ok()));
    }
    all.sort_unstable();
    all.dedup();
    all
}

/// One limit for the limits of all source addresses, named after the slowest.
fn sum(all: Vec<Candidate>) -> Option<Candidate> {
    let per_hour: Option<u64> = all.iter().map(|one| one.limit.per_hour).sum();
    let (is_exhausted, is_single) = (all.iter().all(|one| one.is_exhausted), all.len() == 1);
    let slowest = all.into_iter().min_by_key(Candidate::slowness)?.limit;
    let value = match per_hour {
        Some(per_hour) if slowest.kind() == LimitKind::Shaping => format!("{per_hour}/h"),
        _ if is_single => slowest.value,
        _ => format!("{} per source address", slowest.value),
    };
    Some(Candidate { limit: Limit { per_hour, value, ..slowest }, is_exhausted })
}

fn candidate(limit: &LimitInUse, facts: &Facts, demand: Demand) -> Candidate {
    let name = limit.name.as_str();
    let events = limit.limit.saturating_mul(HOUR_MS).checked_div(limit.period_ms);
    let (kind, per_hour) = match events {
        None if name == MEMORY_LIMIT => (LimitKind::Memory, None),
        None => (LimitKind::Connections, None),
        Some(events) if name == SHAPED_RATE => (LimitKind::Shaping, Some(events)),
        Some(events) if name.ends_with("connect-rate") || name.ends_with("rampup-interval") => {
            let messages = facts.messages_per_connection.map(u64::from);
            (LimitKind::ConnectRate, messages.map(|messages| events.saturating_mul(messages)))
        }
        Some(bytes) if name.ends_with("data-volume-rate") => {
            (LimitKind::Rate, bytes.checked_div(demand.size_bytes))
        }
        Some(events) => (LimitKind::Rate, Some(events)),
    };
    let is_exhausted =
        if events.is_some() { limit.is_exhausted } else { limit.used >= limit.limit };
    let limit = Limit {
        kind: kind.into(),
        name: if kind == LimitKind::Shaping { "adaptive shaping" } else { name }.to_owned(),
        queue: if limit.source.is_empty() { limit.queue.clone() } else { facts.queue.clone() },
        value: value(limit),
        per_hour: per_hour.map(|rate| rate.max(1)),
    };
    Candidate { limit, is_exhausted }
}

/// A limit's value in the syntax of the configuration.
fn value(limit: &LimitInUse) -> String {
    let count = limit.limit;
    match limit.period_ms {
        _ if count == 0 => String::new(),
        period_ms if limit.name.ends_with("rampup-interval") => format!("{}s", period_ms / 1000),
        0 => count.to_string(),
        1000 => format!("{count}/s"),
        60_000 => format!("{count}/m"),
        HOUR_MS => format!("{count}/h"),
        86_400_000 => format!("{count}/d"),
        period_ms => format!("{count}/{}s", period_ms / 1000),
    }
}
