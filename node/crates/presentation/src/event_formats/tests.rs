//! Tests of what applications can conclude from an event in each format.

use super::*;

/// An event from `TYPE|STATUS|CATEGORY|REPLY`.
fn event(line: &str) -> MessageEvent {
    let parts: Vec<&str> = line.split('|').collect();
    let mut event = MessageEvent {
        r#type: EventType::parse(parts[0]).unwrap().into(),
        status: parts[1].into(),
        bounce_category: parts[2].into(),
        reply: parts[3].into(),
        recipient: "ann@x.example".into(),
        job: "welcome".into(),
        ..MessageEvent::default()
    };
    convoy_proto::text_codec::complete_event(&mut event);
    event
}

/// SparkPost's type and class, and listmonk's type.
fn outline(event: &MessageEvent) -> String {
    let value = EventFormat::SparkPost.value(event);
    let (wrapper, fields) = value["msys"].as_object().unwrap().iter().next().unwrap();
    let (kind, class) = (fields["type"].as_str().unwrap(), fields["bounce_class"].as_str());
    assert_eq!(wrapper == "gen_event", kind.starts_with("generation_"));
    let listmonk = listmonk::kind(event);
    assert_eq!(EventFormat::Convoy.value(event)["hard_bounce"], listmonk == Some("hard"));
    [kind, class.unwrap_or("-"), listmonk.unwrap_or("-")].join(" ")
}

#[test]
fn only_a_dead_address_looks_like_one() {
    const OWN: &str = "generation_failure - -";
    for (line, expected) in [
        ("bounce|5.1.1|bad-mailbox|550 5.1.1 unknown", "bounce 10 hard"),
        ("bounce|5.1.1|bad-mailbox|550 mailbox deleted by administrator", "bounce 10 hard"),
        ("bounce|5.1.2|bad-domain|no such domain", "bounce 21 hard"),
        ("bounce|5.2.2|quota-issues|552 5.2.2 full", "bounce 22 soft"),
        ("bounce|5.7.1|spam-related|550 5.7.1 spam", "bounce 51 soft"),
        ("bounce|5.1.8|invalid-sender|550 5.1.8 unknown sender", "bounce 40 soft"),
        ("bounce|5.0.0|other|550 no", "bounce 40 soft"),
        ("bounce|5.3.4|other|the server takes messages up to 9 bytes", "bounce 23 soft"),
        ("bounce|4.1.1|bad-mailbox|450 4.1.1 unknown", "bounce 24 soft"),
        ("bounce|4.7.1|policy-related|451 4.7.1 later", "bounce 24 soft"),
        ("bounce|5.7.1|policy-related|451 4.7.1 later (bounced by a list)", "bounce 24 soft"),
        ("bounce|5.0.0|bad-mailbox|deleted by administrator", OWN),
        ("bounce|5.7.23|policy-related|SPF of a.example for 192.0.2.1 is fail", OWN),
        ("bounce|5.7.30|policy-related|the server does not offer REQUIRETLS", OWN),
        ("bounce|5.1.1|bad-mailbox|bounce-queue;reply:550 5.1.1 unknown", OWN),
        ("bounce|2.0.0||success", OWN),
        ("out_of_band|5.1.1|bad-mailbox|550 5.1.1 unknown", "out_of_band 10 hard"),
        ("out_of_band|5.2.2|quota-issues|552 5.2.2 full", "bounce 22 soft"),
        ("out_of_band|4.4.7|message-expired|X-Convoy; message expired", "bounce 24 soft"),
        ("out_of_band|5.0.0|other|X-Convoy; deleted by administrator", OWN),
        ("out_of_band|5.7.23|policy-related|X-Convoy; SPF is fail", OWN),
        ("delay|4.1.1|bad-mailbox|450 4.1.1 unknown", "delay 20 -"),
        ("delay|4.3.0|other|the key cannot be read", "delay - -"),
        ("spam_complaint|||", "spam_complaint - complaint"),
        ("delivery|2.0.0||250 ok", "delivery - -"),
    ] {
        assert_eq!(outline(&event(line)), expected, "{line}");
    }
}

#[test]
fn a_suppressed_recipient_is_dead_only_if_it_has_bounced() {
    for (source, expected) in [
        (" (bounce: 550 unknown)", "policy_rejection 25 hard"),
        (" (domain-bounce)", "policy_rejection 25 hard"),
        (" (unsubscribe)", "generation_rejection 25 -"),
        (" (import: a <b> (bounce))", "generation_rejection 25 -"),
        ("", "generation_rejection 25 -"),
    ] {
        let reply = format!("550 5.7.1 recipient is in suppression list \"tenant\": <a@b>{source}");
        assert_eq!(outline(&event(&format!("policy_rejection|5.7.1||{reply}"))), expected);
    }
}

#[test]
fn a_copy_counts_against_no_contact() {
    let copy = MessageEvent { copy: true, ..event("bounce|5.1.1|bad-mailbox|550 unknown") };
    let value = EventFormat::SparkPost.value(&copy);
    assert_eq!(value["msys"]["message_event"]["rcpt_type"], "bcc");
    assert!(value["msys"]["message_event"]["campaign_id"].is_null(), "{value}");
    assert!(!EventFormat::Listmonk.includes(&copy));
}

#[test]
fn listmonk_gets_one_object_with_a_campaign_only_if_that_is_a_uuid() {
    let body = |events: &[MessageEvent]| -> Value {
        serde_json::from_slice(&render(EventFormat::Listmonk, events)).unwrap()
    };
    let mut events = [event("bounce|5.1.1|bad-mailbox|550 unknown")];
    assert_eq!(body(&events)["email"], "ann@x.example");
    assert_eq!(body(&events).get("campaign_uuid"), None);
    events[0].job = "2e7e4b51-f31b-418a-a120-e41800cb689f".into();
    assert_eq!(body(&events)["campaign_uuid"], events[0].job);
    assert_eq!(body(&[])["type"], "soft");
}
