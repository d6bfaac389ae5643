//! A message event in the form of SparkPost's event webhooks, where numbers are strings and a field
//! without a value is left out.

use convoy_proto::events::{EventType, MessageEvent};
use serde_json::{Map, Value, json};

use super::failure::{Failure, is_too_large, reply_code};
use super::native::{object, time};

pub(super) fn value(event: &MessageEvent) -> Value {
    let (failure, rcpt_to) = (Failure::of(event), event.recipient.to_lowercase());
    let class = bounce_class(event, failure);
    let (wrapper, kind) = names(event.r#type(), failure, class);
    let has_reason = failure.is_some() || event.r#type() == EventType::Delay;
    let reason = if has_reason { event.reply.as_str() } else { "" };
    let (timestamp, injection_time) = ((event.at_ms / 1000).to_string(), time(event.accepted_ms));
    let texts: [(&str, &str); 21] = [
        ("type", kind),
        ("event_id", &event.id),
        ("timestamp", &timestamp),
        ("subaccount_id", &event.tenant),
        ("message_id", &event.message_id),
        ("transmission_id", &event.transmission_id),
        // Mailtrain finds the subscriber by this key, whatever the type of the recipient is.
        ("campaign_id", if event.copy { "" } else { event.job.as_str() }),
        ("rcpt_type", if event.copy { "bcc" } else { "" }),
        ("msg_from", &event.sender),
        ("raw_rcpt_to", &event.recipient),
        ("rcpt_to", &rcpt_to),
        ("recipient_domain", rcpt_to.rsplit_once('@').map_or("", |(_, domain)| domain)),
        ("injection_time", injection_time.as_deref().unwrap_or_default()),
        ("transactional", if event.transactional { "1" } else { "" }),
        ("ip_pool", &event.vmta),
        ("sending_ip", &event.source_ip),
        ("bounce_class", class.unwrap_or_default()),
        ("error_code", reply_code(reason).unwrap_or_default()),
        ("reason", reason),
        ("raw_reason", reason),
        ("fbtype", &event.feedback_type),
    ];
    let present = texts.into_iter().filter(|(_, text)| !text.is_empty());
    let mut fields: Map<String, Value> =
        present.map(|(name, text)| (name.to_owned(), text.into())).collect();
    fields.insert("rcpt_meta".to_owned(), object(&event.metadata).into());
    fields.insert("rcpt_tags".to_owned(), json!(event.tags));
    if event.unverified {
        // Convoy's own key, without which a forged report would look like a genuine one.
        fields.insert("unverified".to_owned(), true.into());
    }
    json!({ "msys": { wrapper: fields } })
}

/// SparkPost's group and type of an event.
fn names(
    kind: EventType,
    failure: Option<Failure>,
    class: Option<&str>,
) -> (&'static str, &'static str) {
    match (kind, failure) {
        (EventType::ListUnsubscribe, _) => ("unsubscribe_event", kind.name()),
        // Applications count every `bounce` and `policy_rejection` against the contact.
        (_, Some(Failure::Own)) => ("gen_event", "generation_failure"),
        (_, Some(Failure::Suppressed { is_dead: false })) => ("gen_event", "generation_rejection"),
        // Mautic bars the contact of an `out_of_band` without looking at its class.
        (EventType::OutOfBand, Some(Failure::Refused | Failure::Undelivered))
            if matches!(class, Some("21" | "22" | "23" | "24" | "40")) =>
        {
            ("message_event", "bounce")
        }
        _ => ("message_event", kind.name()),
    }
}

/// SparkPost's number for the cause of a failure or of a server's deferral.
fn bounce_class(event: &MessageEvent, failure: Option<Failure>) -> Option<&'static str> {
    let is_deferral = event.r#type() == EventType::Delay && reply_code(&event.reply).is_some();
    match failure {
        Some(Failure::Suppressed { .. }) => return Some("25"),
        // Discourse scores every event that has a class.
        Some(Failure::Own) => return None,
        None if !is_deferral => return None,
        Some(Failure::Dead | Failure::Refused | Failure::Undelivered) | None => {}
    }
    Some(match event.bounce_category.as_str() {
        _ if is_too_large(event) => "23",
        "bad-domain" | "routing-errors" => "21",
        "quota-issues" => "22",
        _ if failure == Some(Failure::Undelivered) => "24",
        "bad-mailbox" | "inactive-mailbox" if is_deferral => "20",
        "bad-mailbox" | "inactive-mailbox" => "10",
        "message-expired" | "no-answer-from-host" | "bad-connection" => "24",
        "bad-configuration" | "protocol-errors" | "invalid-sender" => "40",
        "policy-related" => "50",
        "spam-related" => "51",
        "content-related" => "52",
        "virus-related" => "53",
        "relaying-issues" => "54",
        _ if is_deferral => "70",
        // Mailtrain unsubscribes on class 1, "undetermined".
        _ => "40",
    })
}
