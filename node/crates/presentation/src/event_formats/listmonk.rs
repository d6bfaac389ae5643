//! A message event in the form of listmonk's bounce API, which takes one object per request.

use convoy_proto::events::{EventType, MessageEvent};
use serde_json::{Value, json};

use super::failure::Failure;
use super::native::{convoy, time};

pub(super) const TYPES: [EventType; 4] =
    [EventType::Bounce, EventType::OutOfBand, EventType::SpamComplaint, EventType::PolicyRejection];

/// The body of a test. listmonk accepts a bounce for an address that it does not know.
pub(super) const TEST: &str =
    r#"{"email":"webhook-test@convoy.invalid","type":"soft","source":"convoy"}"#;

/// listmonk's type of bounce; `None` if the event must not count against a subscriber.
pub(super) fn kind(event: &MessageEvent) -> Option<&'static str> {
    // The format cannot say that a report may be forged.
    if event.copy || event.unverified || event.recipient.is_empty() {
        return None;
    }
    match Failure::of(event) {
        Some(failure) if failure.is_hard() => Some("hard"),
        Some(Failure::Refused | Failure::Undelivered) => Some("soft"),
        Some(_) => None,
        None => (event.r#type() == EventType::SpamComplaint).then_some("complaint"),
    }
}

pub(super) fn value(event: &MessageEvent) -> Value {
    let mut value = json!({
        "email": event.recipient,
        "type": kind(event),
        "source": "convoy",
        "created_at": time(event.at_ms),
        "meta": convoy(event),
    });
    // listmonk answers 200 to any other text, and then fails to store the bounce.
    if is_uuid(&event.job) {
        value["campaign_uuid"] = event.job.as_str().into();
    }
    value
}

fn is_uuid(text: &str) -> bool {
    text.split('-').map(str::len).eq([8, 4, 4, 4, 12])
        && text.bytes().all(|byte| byte == b'-' || byte.is_ascii_hexdigit())
}
