//! Derives the state of a queue from the nodes' counts of its waiting recipients (`census`) and
//! from its settings and replicated state (`facts`). Performs no I/O.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use convoy_base::clock::Timestamp;
use convoy_message::attempt_stats::RECENT_WINDOW;
use convoy_proto::backlog::{
    Cause, Limit, LimitKind, QueueCensus, QueueState, Stuck, Trouble, Waiting,
};
use convoy_state::blocker::{QueueFacts, WaitFor, blocker};

use super::cause::{self, group, merge};
use super::facts::Facts;
use super::limit::{self, Demand};
use super::{release, wording};

/// How many groups of one cause name their subject. The smaller ones are combined.
const NAMED_SUBJECTS: usize = 3;
/// Mail that adaptive shaping delays for longer than this is in trouble.
const MAX_THROTTLED_S: u64 = 3600;
/// A queue that delivers nothing is in trouble with this many recipients, of which the oldest has
/// this age.
const STALLED_RECIPIENTS: u64 = 20;
const STALLED_AGE_S: u64 = 3600;

pub(super) fn state(census: &QueueCensus, facts: &Facts) -> QueueState {
    let mut state = QueueState {
        queue: facts.queue.clone(),
        recipients: census.waiting.iter().map(|group| group.recipients).sum(),
        waiting: groups(census, facts),
        is_estimate: census.is_estimate,
        untried: census.untried,
        oldest_s: census.oldest_s,
        last_error: census.last_error.clone(),
        last_error_ms: census.last_error_ms,
        waves: facts.waves.clone(),
        past_expiry: census.expiries.get(&0).copied().unwrap_or(0),
        ..QueueState::default()
    };
    if state.last_error.is_empty() {
        state.last_error = facts.reply.clone().unwrap_or_default();
    }
    let due = state.recipients_with(Cause::Sending);
    let backlog = due + state.recipients_with(Cause::Retry);
    let demand = Demand { due, backlog, size_bytes: census.bytes / state.recipients.max(1) };
    if stopped(&state) == 0 {
        state.limit = limit::binding(census, facts, demand);
        state.drain_s = drain_s(&state, census, facts, demand);
        state.expiring = state.limit.as_ref().map_or(0, |limit| expiring(census, limit));
    } else {
        let wait_s = Timestamp(census.retry_ms).since(facts.now).as_secs();
        let too_late = census.expiries.iter().filter(|(left_s, _)| **left_s < wait_s);
        state.expiring = too_late.map(|(_, recipients)| recipients).sum();
    }
    state.trouble = trouble(&state, census, facts, backlog).into_iter().map(Into::into).collect();
    state.stuck = stuck(&state, census);
    let limit = state.limit.as_ref();
    // A slow rate binds also while it allows the few due recipients to be sent.
    let is_delayed = due > census.connections
        || census.limits.iter().any(|one| one.is_exhausted)
        || limit.is_some_and(|limit| limit.kind() == LimitKind::Memory);
    for group in &mut state.waiting {
        if group.cause() == Cause::Sending && limit.is_some() && is_delayed {
            group.set_cause(Cause::Limit);
        }
        (group.text, group.command) = wording::of(group, limit, census, facts);
        release::add(group, limit, facts);
    }
    state
}

fn queue_facts<'a>(census: &QueueCensus, facts: &'a Facts) -> QueueFacts<'a> {
    QueueFacts {
        paused_by: facts.paused_by.as_deref(),
        lacks_source: facts.lacks_sources,
        retry_at: (census.retry_ms > 0).then_some(Timestamp(census.retry_ms)),
        ..QueueFacts::default()
    }
}

/// The groups of the census, with the causes that concern the whole queue, the largest first.
fn groups(census: &QueueCensus, facts: &Facts) -> Vec<Waiting> {
    let mut queue = queue_facts(census, facts);
    // Each node has its own retry time, so the queue does not wait while one has a connection.
    queue.retry_at.take_if(|_| census.connections > 0);
    let of_queue = cause::of(blocker(None, &queue), None);
    let mut counted = census.waiting.clone();
    counted.sort_by_key(|one| Reverse(one.recipients));
    let mut groups: Vec<Waiting> = Vec::new();
    for one in counted {
        let (cause, count) = (one.cause(), one.recipients);
        let named = groups.iter().filter(|known| known.cause() == cause).count();
        // Due mail with a subject moves within its pool, and so does not wait with this queue.
        let waits_with_queue = match of_queue.cause() {
            Cause::QueuePaused => cause != Cause::Held,
            _ => cause == Cause::Sending && one.subject.is_empty(),
        };
        let one = match cause {
            _ if waits_with_queue => Waiting { recipients: count, ..of_queue.clone() },
            Cause::Sending => one,
            _ if named >= NAMED_SUBJECTS => group(cause, count),
            _ => one,
        };
        merge(&mut groups, one);
    }
    groups.sort_by_key(|one| Reverse((one.recipients, one.cause)));
    groups
}

/// The due recipients that cannot be sent at any rate.
fn stopped(state: &QueueState) -> u64 {
    state.recipients_with(Cause::Unreachable) + state.recipients_with(Cause::NoSource)
}

/// Adds the mail that waits with its whole queue, also while the next connection is being tried.
fn stuck(state: &QueueState, census: &QueueCensus) -> Option<Stuck> {
    let is_paced = state.limit.as_ref().is_some_and(|it| it.kind() != LimitKind::Connections);
    let is_idle =
        !is_paced && census.recently_delivered == 0 && census.overdue_s >= RECENT_WINDOW.as_secs();
    let due = stopped(state) + if is_idle { state.recipients_with(Cause::Sending) } else { 0 };
    let waiting = due + state.recipients_with(Cause::Retry) + state.recipients_with(Cause::Sending);
    let deferred = census.stuck.clone()?;
    // The sample does not know of a pause of the whole queue.
    let recipients = deferred.recipients.max(due).min(waiting);
    let waited_s = if due > deferred.recipients { census.overdue_s } else { deferred.waited_s };
    Some(Stuck { recipients, waited_s, ..deferred })
}

fn drain_s(state: &QueueState, census: &QueueCensus, facts: &Facts, demand: Demand) -> Option<u64> {
    // It is unknown when the provider will accept the mail of a wave.
    if state.recipients_with(Cause::Wave) > 0 {
        return None;
    }
    // Recent attempts show the queue's speed only if it has had due mail all that time.
    let observed = Some(limit::observed_per_hour(census))
        .filter(|rate| *rate > 0 && census.overdue_s >= RECENT_WINDOW.as_secs());
    let rate = state.limit.as_ref().and_then(|limit| limit.per_hour).or(observed);
    let of_backlog = rate.filter(|_| demand.backlog > 0).map(|rate| seconds(demand.backlog, rate));
    let longest = of_backlog.max(throttled_s(state, facts))?;
    Some(longest.max(census.last_retry_s))
}

/// The time that the slowest throttled domain needs for its mail.
fn throttled_s(state: &QueueState, facts: &Facts) -> Option<u64> {
    let time = |one: &Waiting| {
        let (_, rate) = facts.throttled.iter().find(|(subject, _)| *subject == one.subject)?;
        Some(seconds(one.recipients, *rate))
    };
    state.waiting.iter().filter(|one| one.cause() == Cause::Throttled).filter_map(time).max()
}

fn seconds(recipients: u64, per_hour: u64) -> u64 {
    (recipients * 3600).div_ceil(per_hour.max(1))
}

/// The recipients that expire even if the limit is always used in full for the most urgent ones.
fn expiring(census: &QueueCensus, limit: &Limit) -> u64 {
    // A connection rate limits messages, each of which may have many recipients.
    let Some(rate) = limit.per_hour.filter(|_| limit.kind() != LimitKind::ConnectRate) else {
        return 0;
    };
    let (mut urgent, mut worst) = (0_u64, 0);
    for (left_s, recipients) in census.expiries.iter().collect::<BTreeMap<_, _>>() {
        urgent += recipients;
        let attempts = rate.saturating_mul(*left_s) / 3600 + 1;
        worst = urgent.saturating_sub(attempts).max(worst);
    }
    worst
}

fn trouble(state: &QueueState, census: &QueueCensus, facts: &Facts, backlog: u64) -> Vec<Trouble> {
    let has_mail = backlog + stopped(state) + state.recipients_with(Cause::Throttled) > 0;
    let is_blocked = !facts.sources.is_empty() && facts.sources.iter().all(|it| it.is_blocked);
    let waits_for = |what| queue_facts(census, facts).waits().any(|it| it == what);
    let is_cut_off = is_blocked || waits_for(WaitFor::Hosts) || waits_for(WaitFor::Source);
    let is_unreachable =
        waits_for(WaitFor::Hosts) && !waits_for(WaitFor::Source) && facts.reroute.is_none();
    let kind = state.limit.as_ref().map(Limit::kind);
    let shaped = state.limit.as_ref().filter(|_| kind == Some(LimitKind::Shaping));
    let shaped_s = shaped.and_then(|limit| limit.per_hour).map(|rate| seconds(backlog, rate));
    let is_throttled = shaped_s.max(throttled_s(state, facts)) > Some(MAX_THROTTLED_S);
    let status = census.last_error.split([' ', '-']).nth(1).unwrap_or_default();
    let are_mailboxes_full = status.starts_with("4.2.") && census.overdue_s < STALLED_AGE_S;
    // A configured rate may allow no attempt for many minutes.
    let is_stalled = backlog >= STALLED_RECIPIENTS
        && state.oldest_s > Some(STALLED_AGE_S)
        && census.recently_delivered == 0
        && !are_mailboxes_full
        && !matches!(kind, Some(LimitKind::Rate | LimitKind::ConnectRate));
    let all = [
        (has_mail && is_blocked, Trouble::Blocked),
        (has_mail && is_unreachable, Trouble::Unreachable),
        (has_mail && waits_for(WaitFor::Source), Trouble::NoSource),
        (state.recipients_with(Cause::Wave) > 0, Trouble::Wave),
        (state.expiring > 0, Trouble::Expiring),
        (is_throttled && !is_blocked, Trouble::Throttled),
        (is_stalled && !is_cut_off && !is_throttled, Trouble::Stalled),
        (facts.is_in_backoff, Trouble::Backoff),
        (waits_for(WaitFor::QueuePause), Trouble::Paused),
    ];
    all.into_iter().filter_map(|(holds, trouble)| holds.then_some(trouble)).collect()
}

#[cfg(test)]
mod tests;
