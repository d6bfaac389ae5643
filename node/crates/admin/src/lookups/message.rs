//! Joins what the queue and the history have about one message.

use std::collections::HashMap;
use std::time::Duration;

use convoy_base::clock::{Timestamp, monotonic};
use convoy_base::id::MessageId;
use convoy_proto::admin::{
    HistoryEvent, HistoryEventKind as Kind, HistoryReply, HistoryRequest, MessageReply,
    MessageRequest, RecipientState, Timeline,
};
use convoy_proto::lookups::{FoundMessage, MessageLookup, SearchRequest};
use tonic::{Code, Status};

use super::search::search;
use crate::ports::Ports;
use crate::queues::message::{self, FINISHED};
use crate::rpc::fan_out::Scope;
use crate::rpc::reply::refused;

const MAX_TIMELINES: u32 = 1000;
/// How long and at what interval the history is read again while it lacks the results of a message
/// that has just left the queue.
const RESULT_WAIT: Duration = Duration::from_secs(3);
const REREAD_INTERVAL: Duration = Duration::from_millis(250);

/// How long a lookup waits for the history.
#[derive(Debug, PartialEq, Eq)]
struct Waits {
    /// While it has no timeline. This is the same for another tenant's message as for an unknown
    /// id, so that the delay does not reveal which ids exist.
    for_timelines: Duration,
    /// While a timeline has no result.
    for_results: Duration,
}

impl Waits {
    /// `age` is that of the id, which contains the time of the message's acceptance.
    fn of(queued: Option<&MessageReply>, age: Duration) -> Self {
        let is_queued = queued.is_some_and(|it| it.finished.is_empty());
        let has_just_finished = !is_queued && queued.is_some_and(|it| !it.locator.is_empty());
        Self {
            for_timelines: if is_queued { Duration::ZERO } else { RESULT_WAIT.saturating_sub(age) },
            for_results: if has_just_finished { RESULT_WAIT } else { Duration::ZERO },
        }
    }
}

pub(crate) async fn find(
    ports: &Ports,
    scope: Scope,
    lookup: MessageLookup,
) -> Result<FoundMessage, Status> {
    let id: MessageId = lookup.id.trim().parse().map_err(refused)?;
    let lookup = MessageLookup { id: id.to_string(), ..lookup };
    let queued = Box::pin(in_queue(ports, scope, id, &lookup)).await;
    let waits = Waits::of(queued.as_ref().ok(), Timestamp::now().since(id.time()));
    let history = Box::pin(timelines(ports, scope, &lookup, waits)).await;
    let timelines = history.as_ref().map_or(&[][..], |found| found.timelines.as_slice());
    let is_confined = !lookup.tenant.is_empty();
    let is_current = history.as_ref().is_ok_and(|found| found.warning.is_empty());
    let message = match (queued, &history) {
        // The queue does not know the tenant of a finished message.
        (Ok(known), _) if !is_confined || known.finished.is_empty() => known,
        (Ok(finished), _) if !timelines.is_empty() => finished,
        (Err(_), _) if !timelines.is_empty() => {
            let finished = if timelines.iter().all(has_result) { FINISHED } else { "" };
            MessageReply { id: lookup.id, finished: finished.to_owned(), ..Default::default() }
        }
        (_, Err(status)) if status.code() != Code::FailedPrecondition => return Err(status.clone()),
        (Err(status), _) if !is_confined || !is_current => return Err(status),
        _ => return Err(not_found(&lookup)),
    };
    let message = with_results(message, timelines);
    let message = if is_confined { for_tenant(message) } else { message };
    Ok(FoundMessage { message: Some(message), history: history.ok() })
}

/// The same for another tenant's message as for one that never existed.
fn not_found(lookup: &MessageLookup) -> Status {
    Status::not_found(format!("{} is neither in the queue nor in the history", lookup.id))
}

/// The queue's part of the answer. For a tenant, the error is `UNAVAILABLE` if a node that might
/// have the message did not answer.
async fn in_queue(
    ports: &Ports,
    scope: Scope,
    id: MessageId,
    lookup: &MessageLookup,
) -> Result<MessageReply, Status> {
    if lookup.tenant.is_empty() {
        let request = MessageRequest { id: lookup.id.clone(), in_files: false };
        return message::message(ports, scope, true, &request).await;
    }
    // The accounting files are not searched, because that reads the rows of all tenants.
    let (found, missing) = message::locate(ports, scope, id).await;
    let may_be_own = |it: &MessageReply| {
        !it.finished.is_empty()
            || it.tenant == lookup.tenant && it.received_ms >= lookup.not_before_ms
    };
    found.filter(may_be_own).ok_or_else(|| match missing.is_empty() {
        true => not_found(lookup),
        false => Status::unavailable("a part of the queue cannot be searched now"),
    })
}

async fn timelines(
    ports: &Ports,
    scope: Scope,
    lookup: &MessageLookup,
    waits: Waits,
) -> Result<HistoryReply, Status> {
    let query = HistoryRequest {
        message_id: lookup.id.clone(),
        tenant: lookup.tenant.clone(),
        max_items: MAX_TIMELINES,
        ..HistoryRequest::default()
    };
    let request =
        SearchRequest { query: Some(query), not_before_ms: lookup.not_before_ms, filter: None };
    let started = monotonic();
    loop {
        let found = search(ports, scope, request.clone()).await?;
        let wait = match found.timelines.as_slice() {
            [] => waits.for_timelines,
            all if all.iter().all(has_result) => Duration::ZERO,
            _ => waits.for_results,
        };
        if started + wait <= monotonic() {
            return Ok(found);
        }
        tokio::time::sleep(REREAD_INTERVAL).await;
    }
}

fn is_result(event: &HistoryEvent) -> bool {
    matches!(event.kind(), Kind::Delivered | Kind::Bounced | Kind::Deleted)
}

fn has_result(timeline: &Timeline) -> bool {
    timeline.events.iter().any(is_result)
}

/// Adds what the queue no longer has: the results of finished recipients, and the envelope of a
/// finished message.
fn with_results(mut message: MessageReply, timelines: &[Timeline]) -> MessageReply {
    let Some(first) = timelines.first() else { return message };
    if message.recipients.is_empty() {
        let accepted = first.events.iter().find(|event| event.kind() == Kind::Accepted);
        let mut recipients: Vec<_> = timelines.iter().map(recipient).collect();
        recipients.sort_by(|a, b| a.rcpt.cmp(&b.rcpt));
        return MessageReply {
            orig: first.sender.clone(),
            received_ms: accepted.map_or(0, |event| event.at_ms),
            tenant: first.tenant.clone(),
            job_id: first.job.clone(),
            recipients,
            ..message
        };
    }
    let finished = timelines.iter().filter(|timeline| has_result(timeline));
    let finished: HashMap<&str, &Timeline> = finished.map(|it| (it.rcpt.as_str(), it)).collect();
    for state in message.recipients.iter_mut().filter(|state| state.finished) {
        if let Some(timeline) = finished.get(state.rcpt.as_str()) {
            *state = RecipientState { is_archive: state.is_archive, ..recipient(timeline) };
        }
    }
    message
}

fn recipient(timeline: &Timeline) -> RecipientState {
    let events = || timeline.events.iter();
    let is_attempt =
        |it: &&HistoryEvent| matches!(it.kind(), Kind::Deferred | Kind::Delivered | Kind::Bounced);
    let attempts = events().filter(is_attempt).count() as u64 + timeline.omitted_events;
    let last = events().rfind(|it| is_result(it) || it.kind() == Kind::Deferred);
    let HistoryEvent { status, reply, remote, .. } = last.cloned().unwrap_or_default();
    RecipientState {
        rcpt: timeline.rcpt.clone(),
        queue: last.or(timeline.events.first()).map(|it| it.queue.clone()).unwrap_or_default(),
        finished: has_result(timeline),
        attempts: attempts.try_into().unwrap_or(u32::MAX),
        first_attempt_ms: events().find(is_attempt).map_or(0, |it| it.at_ms),
        last_status: status,
        last_reply: reply,
        last_mta: remote,
        ..RecipientState::default()
    }
}

/// Leaves out the cluster's layout and the operator's diagnosis, which can quote the replies to
/// other tenants' mail in the same queue.
fn for_tenant(mut message: MessageReply) -> MessageReply {
    message.recipients.retain(|state| !state.is_archive);
    let recipient = |state: RecipientState| RecipientState {
        waiting_for: String::new(),
        // Before an attempt, this is the reason of a content filter or of a move.
        last_reply: match state.attempts == 0 && !state.finished {
            true => String::new(),
            false => state.last_reply,
        },
        ..state
    };
    MessageReply {
        recipients: message.recipients.into_iter().map(recipient).collect(),
        locator: String::new(),
        partition: String::new(),
        leader: 0,
        term: 0,
        replicas: Vec::new(),
        // The accounting files were not read.
        cut: true,
        ..message
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn timeline(rcpt: &str, kinds: &[Kind]) -> Timeline {
        let event = |(at_ms, kind): (u64, &Kind)| HistoryEvent {
            kind: (*kind).into(),
            at_ms,
            reply: format!("reply {at_ms}"),
            ..HistoryEvent::default()
        };
        let events = (1..).zip(kinds).map(event).collect();
        Timeline { rcpt: rcpt.into(), tenant: "acme".into(), events, ..Timeline::default() }
    }

    fn outline(message: &MessageReply) -> Vec<String> {
        let line = |it: &RecipientState| {
            format!("{} {} {} {}", it.rcpt, it.finished, it.attempts, it.last_reply)
        };
        message.recipients.iter().map(line).collect()
    }

    #[test]
    fn the_history_supplies_only_what_the_queue_no_longer_has() {
        let timelines = [
            timeline("b", &[Kind::Accepted, Kind::Deferred]),
            timeline("a", &[Kind::Accepted, Kind::Deferred, Kind::Delivered, Kind::Complaint]),
        ];
        let gone = with_results(MessageReply::default(), &timelines);
        assert_eq!(outline(&gone), ["a true 2 reply 3", "b false 1 reply 2"]);
        assert_eq!((gone.tenant.as_str(), gone.received_ms), ("acme", 1));

        let done = RecipientState { rcpt: "a".into(), finished: true, ..Default::default() };
        let open = RecipientState { rcpt: "b".into(), attempts: 5, ..Default::default() };
        let queued = MessageReply { recipients: vec![done, open], ..MessageReply::default() };
        assert_eq!(outline(&with_results(queued, &timelines)), ["a true 2 reply 3", "b false 5 "]);
    }

    #[test]
    fn without_a_timeline_a_finished_message_takes_as_long_as_an_unknown_one() {
        let queued = MessageReply { locator: "p0:1".into(), ..MessageReply::default() };
        let finished = MessageReply { finished: FINISHED.into(), ..queued.clone() };
        for (message, age, expected) in [
            (None, 1, [2, 0]),
            (Some(&finished), 1, [2, 3]),
            (None, 60, [0, 0]),
            (Some(&finished), 60, [0, 3]),
            (Some(&queued), 1, [0, 0]),
        ] {
            let [for_timelines, for_results] = expected.map(Duration::from_secs);
            let waits = Waits::of(message, Duration::from_secs(age));
            assert_eq!(waits, Waits { for_timelines, for_results }, "{message:?} {age}");
        }
    }

    #[test]
    fn a_tenant_sees_only_timelines_that_begin_with_its_own_mail() {
        let own = timeline("a", &[Kind::Accepted, Kind::Complaint]);
        for (tenant, not_before_ms, expected) in
            [("acme", 1, true), ("", 0, true), ("beta", 0, false), ("acme", 2, false)]
        {
            let is_visible = crate::lookups::search::is_visible(&own, tenant, not_before_ms);
            assert_eq!(is_visible, expected, "{tenant} {not_before_ms}");
        }
    }
}
