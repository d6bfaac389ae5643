//! Selects the disabled source addresses and exhausted limits that hold up a queue, for
//! `mtactl why` and the web console.

use crate::admin::{DisabledSource, LimitRow, LimitState};
use crate::wildcard::matches;

/// The source addresses among `all` that are disabled for `queue`.
pub fn disabled_sources<'a>(
    queue: &str,
    all: &'a [DisabledSource],
) -> impl Iterator<Item = &'a DisabledSource> {
    all.iter().filter(move |one| pattern_matches(&one.queues, queue))
}

/// Whether `pattern` matches `queue`. Patterns from the node always have the form `DOMAIN/VMTA`.
fn pattern_matches(pattern: &str, queue: &str) -> bool {
    let parts = pattern.split_once('/').zip(queue.split_once('/'));
    parts.is_some_and(|((domain, vmta), (of, by))| matches(domain, of) && matches(vmta, by))
}

/// The queue's limits that are exhausted on some node, because that node either uses all the
/// connections it was granted or was granted no share of the limit.
pub fn exhausted_limits<'a>(
    queue: &str,
    all: &'a [LimitRow],
) -> impl Iterator<Item = &'a LimitRow> {
    let full = |limit: &LimitRow| {
        let connections = limit.period_ms == 0 && limit.used > 0 && limit.used >= limit.granted;
        connections || limit.state() == LimitState::Nothing
    };
    all.iter().filter(move |limit| limit.queue == queue && full(limit))
}
