//! Convoy's own form of an event: one flat object, in which every key is always present.

use convoy_proto::events::MessageEvent;
use serde_json::{Map, Value, json};

use super::failure::Failure;

pub(super) fn object(json: &str) -> Map<String, Value> {
    serde_json::from_str(json).unwrap_or_default()
}

fn given(text: &str) -> Option<&str> {
    Some(text).filter(|text| !text.is_empty())
}

/// A time in RFC 3339 format; `None` for 0.
#[must_use]
pub fn time(at_ms: u64) -> Option<String> {
    let at = i64::try_from(at_ms).ok().filter(|at| *at > 0)?;
    jiff::Timestamp::from_millisecond(at).ok().map(|at| format!("{at:.3}"))
}

pub(super) fn convoy(event: &MessageEvent) -> Value {
    let mut value = json!({
        "id": event.id,
        "type": event.r#type().name(),
        "time": time(event.at_ms),
        "tenant": given(&event.tenant),
        "message_id": given(&event.message_id),
        "header_message_id": given(&event.header_message_id),
        "transmission_id": given(&event.transmission_id),
        "job": given(&event.job),
        "metadata": object(&event.metadata),
        "tags": event.tags,
        "sender": given(&event.sender),
        "recipient": given(&event.recipient),
        "accepted_at": time(event.accepted_ms),
        "transactional": event.transactional,
        "vmta": given(&event.vmta),
        "remote": given(&event.remote),
        "source_ip": given(&event.source_ip),
        "status": given(&event.status),
        "reply": given(&event.reply),
        "bounce_category": given(&event.bounce_category),
        "hard_bounce": Failure::of(event).is_some_and(Failure::is_hard),
        "feedback_type": given(&event.feedback_type),
        "unverified": event.unverified,
        "possible_duplicate": event.possible_duplicate,
        "copy": event.copy,
    });
    if let Some(pause) = &event.pause {
        value["pause"] = json!({
            "scope": pause.scope,
            "name": pause.name,
            "breaker_reason": given(&pause.breaker_reason),
            "until": time(pause.until_ms),
        });
    }
    value
}
