//! Finds the delays that overlap the time in which a recipient waited.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::collections::hash_map::Entry;

use convoy_base::clock::Timestamp;
use convoy_base::id::QueueName;
use convoy_proto::admin::{HistoryEventKind as Kind, Timeline};
use convoy_proto::delays::{Delay, DelayCause, DelayReport, DelaysReply, TimelineDelays};
use convoy_proto::objects::Pause;
use convoy_proto::pauses::PauseType;
use convoy_proto::{idn, wildcard};

use super::fold;
use super::report::Subject;
use super::rows::{self, DAY_MS};
use crate::machine::{MachineError, View};
use crate::meta::queue_pattern::QueuePattern;

/// The most delays of a timeline that are returned.
const SHOWN_MAX: usize = 20;
/// The most days of a recipient's wait, and the most of its queues, whose rows are read.
const DAYS_MAX: u64 = 32;
const QUEUES_MAX: usize = 4;
/// A recipient that was sent as quickly as this has not waited for the state of its queue.
const NOTICEABLE_MS: u64 = 1000;

/// The time in which a recipient waited.
#[derive(Clone, Copy)]
struct WaitingTime {
    since_ms: u64,
    until_ms: u64,
    /// Whether the recipient has no result yet.
    continues: bool,
}

/// The rows that one request has read, by day and subject.
type Rows = HashMap<(u64, String), Vec<DelayReport>>;

/// The delays of each of `timelines`.
///
/// # Errors
///
/// Fails if the state cannot be read.
pub fn read(
    view: &dyn View,
    timelines: &[Timeline],
    now: Timestamp,
) -> Result<DelaysReply, MachineError> {
    let (mut rows, mut reply) = (Rows::new(), DelaysReply::default());
    for timeline in timelines {
        let mut delays = Vec::new();
        if let Some(wait) = wait_of(timeline, now) {
            for (subjects, wait) in subjects(timeline, wait) {
                let mut reports = combined(view, &mut rows, &subjects, wait)?;
                reports.retain(|it| it.pause.as_ref().is_none_or(|it| applies(it, timeline)));
                delays.extend(reports.into_iter().filter_map(|report| within(report, wait)));
            }
        }
        drop_idle_limits(&mut delays);
        reply.timelines.push(TimelineDelays { delays: longest(delays, now) });
    }
    Ok(reply)
}

fn wait_of(timeline: &Timeline, now: Timestamp) -> Option<WaitingTime> {
    let since_ms = timeline.events.first().filter(|_| !timeline.id.is_empty())?.at_ms;
    let is_result = |kind| matches!(kind, Kind::Delivered | Kind::Bounced | Kind::Deleted);
    let result = timeline.events.iter().rfind(|event| is_result(event.kind()));
    let until_ms = result.map_or(now.0, |event| event.at_ms);
    Some(WaitingTime { since_ms, until_ms, continues: result.is_none() })
}

/// The subjects that include a recipient, each with the part of `wait` in which it does. Those in
/// one list are combined, because the release of a recipient also ends the hold of its message.
fn subjects(timeline: &Timeline, wait: WaitingTime) -> Vec<(Vec<String>, WaitingTime)> {
    let Timeline { id, rcpt, tenant, .. } = timeline;
    let own = vec![Subject::Message(id).name(), Subject::Recipient(id, rcpt).name()];
    let queues = queues(timeline).into_iter();
    let queues = queues.map(|queue| (Subject::Queue(queue), wait_in(queue, timeline, wait)));
    let shared = queues.chain([(Subject::Tenant(tenant), wait), (Subject::Pauses, wait)]);
    shared.map(|(subject, wait)| (vec![subject.name()], wait)).chain([(own, wait)]).collect()
}

/// The part of `wait` in which a recipient may have been in `queue`. A move has no event, so the
/// time between the events in two queues counts for both.
fn wait_in(queue: &str, timeline: &Timeline, wait: WaitingTime) -> WaitingTime {
    let events = || timeline.events.iter().filter(|event| !event.queue.is_empty());
    let before = events().take_while(|event| event.queue != queue).last();
    let after = events().rev().take_while(|event| event.queue != queue).last();
    WaitingTime {
        since_ms: before.map_or(wait.since_ms, |event| event.at_ms),
        until_ms: after.map_or(wait.until_ms, |event| event.at_ms.min(wait.until_ms)),
        continues: wait.continues && after.is_none(),
    }
}

fn queues(timeline: &Timeline) -> Vec<&str> {
    let mut queues = Vec::new();
    for queue in timeline.events.iter().map(|event| event.queue.as_str()) {
        if !queue.is_empty() && !queues.contains(&queue) && queues.len() < QUEUES_MAX {
            queues.push(queue);
        }
    }
    queues
}

/// The intervals of `subjects` from the day before a wait to its end.
fn combined(
    view: &dyn View,
    rows: &mut Rows,
    subjects: &[String],
    wait: WaitingTime,
) -> Result<Vec<DelayReport>, MachineError> {
    let first = (wait.since_ms / DAY_MS).saturating_sub(1);
    let mut known = Vec::new();
    for day in first..=(wait.until_ms / DAY_MS).min(first + DAYS_MAX) {
        for subject in subjects {
            let row = match rows.entry((day, subject.clone())) {
                Entry::Occupied(read) => read.into_mut(),
                Entry::Vacant(unread) => unread.insert(rows::load(view, day, subject)?),
            };
            row.iter().for_each(|report| fold::add(&mut known, report.clone()));
        }
    }
    Ok(known)
}

/// Whether a pause includes a recipient. Its subject has already selected the tenant.
fn applies(pause: &Pause, timeline: &Timeline) -> bool {
    match PauseType::of(pause) {
        Some(PauseType::Tenant | PauseType::SuspendedTenant) => true,
        Some(PauseType::TenantJob) if pause.note.iter().any(|it| it.names_one_job()) => {
            pause.name == timeline.job
        }
        Some(PauseType::Job | PauseType::TenantJob) => {
            wildcard::matches(&pause.name, &timeline.job)
        }
        Some(PauseType::Queue) => QueuePattern::parse_idn(&pause.name)
            .is_ok_and(|pattern| queues(timeline).iter().any(|it| is_in(&pattern, it, timeline))),
        Some(PauseType::User) => timeline.events.first().is_some_and(|it| it.user == pause.name),
        Some(PauseType::RevokedUser | PauseType::OwnJob | PauseType::OwnTransmission) | None => {
            false
        }
    }
}

/// Whether a pattern matches a queue, or the recipient's own domain in it.
fn is_in(pattern: &QueuePattern, queue: &str, timeline: &Timeline) -> bool {
    let Ok(queue) = queue.parse::<QueueName>();
    let domain = timeline.rcpt.rsplit_once('@').map_or("", |(_, domain)| domain);
    let domain = idn::to_ascii(domain).to_ascii_lowercase();
    pattern.matches(&queue) || pattern.matches(&QueueName { domain, ..queue })
}

/// The part of a delay that lies within a wait, unless that explains nothing.
fn within(report: DelayReport, wait: WaitingTime) -> Option<Delay> {
    let delay = report.delay.filter(|_| !report.is_end)?;
    let since_ms = delay.since_ms.max(wait.since_ms);
    let until_ms = delay.until_ms.min(wait.until_ms);
    // Mail can pass a queue that is limited or in back-off, and one that has just recovered.
    let least_ms = match delay.cause() {
        DelayCause::Backoff | DelayCause::Limit => NOTICEABLE_MS,
        DelayCause::QueueFailure if delay.since_ms < wait.since_ms => NOTICEABLE_MS,
        DelayCause::Unspecified
        | DelayCause::QueueFailure
        | DelayCause::Hold
        | DelayCause::Pause
        | DelayCause::Suspension
        | DelayCause::Schedule => 1,
    };
    let is_shown = until_ms.saturating_sub(since_ms) >= least_ms;
    let until_ms = if wait.continues && delay.until_ms > wait.until_ms { 0 } else { until_ms };
    is_shown.then_some(Delay { since_ms, until_ms, ..delay })
}

/// Drops the limits during which the recipient could not have been sent anyway.
fn drop_idle_limits(delays: &mut Vec<Delay>) {
    use DelayCause::{Hold, Limit, Pause, Schedule, Suspension};
    let span = |it: &Delay| (it.since_ms, if it.until_ms == 0 { u64::MAX } else { it.until_ms });
    let is_stop = |it: &&Delay| matches!(it.cause(), Hold | Pause | Schedule | Suspension);
    let stops: Vec<_> = delays.iter().filter(is_stop).map(span).collect();
    delays.retain(|delay| {
        let (since_ms, until_ms) = span(delay);
        delay.cause() != Limit || !stops.iter().any(|it| it.0 <= since_ms && until_ms <= it.1)
    });
}

/// The [`SHOWN_MAX`] longest delays, oldest first.
fn longest(mut delays: Vec<Delay>, now: Timestamp) -> Vec<Delay> {
    let end = |delay: &Delay| if delay.until_ms == 0 { now.0 } else { delay.until_ms };
    delays.sort_by_key(|delay| Reverse(end(delay).saturating_sub(delay.since_ms)));
    delays.truncate(SHOWN_MAX);
    delays.sort_by_key(|delay| delay.since_ms);
    delays
}
