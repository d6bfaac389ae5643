//! `/transmissions/ID`: the state of a transmission, and its cancellation.

use axum::Json;
use axum::http::StatusCode;
use convoy_admin::calls::{Admin, Jobs, Lookups, MessageEvents};
use convoy_base::id::{MessageId, Role};
use convoy_proto::admin::{DeleteRequest, Filter, HistoryEventKind as Kind, Timeline};
use convoy_proto::events::{EventType, MessageEvent, OwnFailure, ReadEventsRequest};
use convoy_proto::jobs::{ControlAction, ControlReply, ControlRequest, TenantMail};
use convoy_proto::lookups::{FoundMessage, MessageLookup};
use convoy_state::erasure::PLACEHOLDER;
use convoy_state::meta::own_pauses::transmission_ids;
use serde_json::{Value, json};
use tokio_stream::StreamExt as _;

use crate::access::Caller;
use crate::error::{ErrorCode, Result};
use crate::extract::Segments;
use crate::values::Time;

/// The most messages of a transmission that are read for its state.
const MAX_MESSAGES_READ: u128 = 100;
/// The most pages of bounces that are searched for its other messages.
const MAX_PAGES_READ: usize = 32;

pub(super) async fn get(caller: Caller, Segments(id): Segments<String>) -> Result<Json<Value>> {
    let queued = caller.call(Jobs::show, mail(&caller, &id)?).await?;
    let mut shown = json!({"id": id, "campaign_id": queued.job_id, "state": "Generating",
        "num_queued": queued.recipients, "options": {}});
    if let Some(start) = Time::if_set(queued.start_ms) {
        shown["state"] = json!("submitted");
        shown["num_rcpts"] = json!(queued.recipients);
        shown["options"]["start_time"] = json!(start);
    } else if queued.recipients == 0 {
        let mut first = message(&caller, id.clone()).await?;
        shown["campaign_id"] = json!(first.message.take().unwrap_or_default().job_id);
        shown["state"] = json!(final_state(caller, parse(&id)?, first).await?);
    }
    Ok(Json(json!({"results": {"transmission": shown}})))
}

/// A transmission is cancelled if any of its recipients was deleted. Its first messages are read by
/// id, which waits for a result that the history still lacks. The others are searched among the
/// tenant's bounces, but only in one page if an unknown id, normally the end, has been reached.
async fn final_state(
    caller: Caller,
    id: MessageId,
    mut found: FoundMessage,
) -> Result<&'static str> {
    let mut pages = MAX_PAGES_READ;
    for read in 1..=MAX_MESSAGES_READ {
        if found.history.iter().flat_map(|history| &history.timelines).any(is_deleted) {
            return Ok("Canceled");
        }
        let next = message(&caller, MessageId(id.0.saturating_add(read)).to_string()).await;
        let Some(next) = if_found(next)? else {
            pages = 1;
            break;
        };
        found = next;
    }
    let mut request = ReadEventsRequest {
        tenant: caller.tenant.clone().unwrap_or_default(),
        types: vec![EventType::Bounce.into()],
        since_ms: id.time().0,
        page_size: 1000,
        ..ReadEventsRequest::default()
    };
    let is_deletion = |event: &MessageEvent| {
        event.own_failure() == OwnFailure::Deleted
            && event.message_id.parse().is_ok_and(|it| transmission_ids(id).contains(&it))
    };
    let caller = caller.in_role(Role::Operator);
    for _ in 0..pages {
        let page = match caller.call(MessageEvents::read, request.clone()).await {
            // The history is turned off.
            Err(error) if error.code() == ErrorCode::WrongState => break,
            page => page?,
        };
        if page.events.iter().any(is_deletion) {
            return Ok("Canceled");
        } else if !page.more {
            break;
        }
        request.after = page.position;
    }
    Ok("Success")
}

fn if_found(result: Result<FoundMessage>) -> Result<Option<FoundMessage>> {
    match result {
        Err(error) if error.code() == ErrorCode::NotFound => Ok(None),
        other => other.map(Some),
    }
}

/// An erasure deletes a queued recipient without an event. All erased recipients of a message have
/// one timeline, so their results are counted.
fn is_deleted(timeline: &Timeline) -> bool {
    let count = |kind| timeline.events.iter().filter(|event| event.kind() == kind).count();
    let results = count(Kind::Delivered) + count(Kind::Bounced);
    let is_erased = timeline.rcpt == PLACEHOLDER && timeline.omitted_events == 0;
    count(Kind::Deleted) > 0 || is_erased && results < count(Kind::Accepted)
}

pub(super) async fn delete(caller: Caller, Segments(id): Segments<String>) -> Result<StatusCode> {
    let reply = cancel(&caller, mail(&caller, &id)?).await?;
    if reply.incomplete {
        let text = "a part of the cluster has not confirmed the deletion: repeat the request";
        return Err(ErrorCode::Unavailable.because(text));
    }
    if reply.cancelled > 0 || reply.running {
        return Ok(StatusCode::NO_CONTENT);
    }
    message(&caller, id).await?;
    Err(ErrorCode::WrongState.because("all recipients are finished or in flight"))
}

async fn cancel(caller: &Caller, mail: TenantMail) -> Result<ControlReply> {
    if caller.tenant.is_some() {
        let request = ControlRequest { mail: Some(mail), action: ControlAction::Cancel.into() };
        return caller.call(Jobs::control, request).await;
    }
    // `Jobs.Control` sets a tenant's pause, so it cannot cancel mail that has no tenant.
    let (job_id, transmission_id) = ("*".to_owned(), mail.transmission_id);
    let filter = Some(Filter { job_id, transmission_id, submitted: true, ..Filter::default() });
    let request = DeleteRequest { filter, ..DeleteRequest::default() };
    let mut reports = caller.call(Admin::delete, request).await?;
    let mut reply = ControlReply { incomplete: true, ..ControlReply::default() };
    while let Some(report) = reports.next().await.transpose()? {
        reply.cancelled = report.deleted;
        reply.incomplete = !report.finished || !report.missing.is_empty();
    }
    Ok(reply)
}

fn parse(id: &str) -> Result<MessageId> {
    id.parse::<MessageId>().map_err(|error| ErrorCode::NotFound.because(error.to_string()))
}

fn mail(caller: &Caller, id: &str) -> Result<TenantMail> {
    parse(id)?;
    let tenant = caller.tenant.clone().unwrap_or_default();
    Ok(TenantMail { tenant, job_id: String::new(), transmission_id: id.to_owned() })
}

/// Fails in the same way for an unknown id as for another tenant's.
async fn message(caller: &Caller, id: String) -> Result<FoundMessage> {
    let (tenant, not_before_ms) = (caller.tenant.clone().unwrap_or_default(), caller.created_ms);
    caller.call(Lookups::message, MessageLookup { id, tenant, not_before_ms }).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unknown_id_ends_a_transmission() {
        assert!(matches!(if_found(Err(ErrorCode::NotFound.because("unknown"))), Ok(None)));
        assert!(if_found(Err(ErrorCode::Unavailable.because("no answer"))).is_err());
    }
}
