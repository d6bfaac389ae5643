//! Tests of reading the history as message events.

use convoy_message::Origin;
use convoy_message::annotation::SentCopy;
use convoy_proto::accounting::{Annotation, RecipientEvent};
use convoy_proto::erasure::Place;
use convoy_proto::events::{EventType, MessageEvent, MessageEventPage, ReadEventsRequest};

use super::*;
use crate::codec;
use crate::erasure::PLACEHOLDER;
use crate::erasure::tests::{erase_person, has, list};
use crate::history::reader::open;
use crate::undecodable::get_or_log as get;

const ANN: &str = "ann@example.org";

impl Replica {
    /// A message of `tenant` with the job `j` and the Message-ID `name@example.com`.
    fn message(&mut self, tenant: &str, name: &str, to: &[&str], metadata: &str) -> Acceptance {
        self.messages += 1;
        let mut envelope = envelope(1, to);
        envelope.id = MessageId::new(Timestamp(self.now), self.messages.into());
        envelope.received_at = Timestamp(self.now);
        envelope.origin = Origin::Pickup { host: "h".into() };
        (envelope.job, envelope.tenant) = (Some("j".into()), Some(tenant.into()));
        let annotation = Annotation { metadata: metadata.into(), ..Annotation::default() };
        let message_id = format!("{name}@example.com");
        Acceptance { envelope, message_id, number: self.messages, annotation }
    }

    fn store(&mut self, messages: &[Acceptance]) {
        self.apply(|events| {
            messages.iter().for_each(|it| events.add_acceptance(PARTITION, 10 * it.number, it));
        });
    }

    /// Stores a message for `ANN`, whose metadata is its name.
    fn submit(&mut self, tenant: &str, name: &str) -> Envelope {
        let message = self.message(tenant, name, &[ANN], &format!(r#"{{"name":"{name}"}}"#));
        self.store(std::slice::from_ref(&message));
        message.envelope
    }

    fn read(&self, request: ReadEventsRequest) -> Result<MessageEventPage, EventsError> {
        read_events(&self.state, &EventQuery::new(request)?).unwrap()
    }

    fn read_all(&self, mut request: ReadEventsRequest) -> Vec<MessageEvent> {
        let mut events = Vec::new();
        loop {
            let page = self.read(request.clone()).unwrap();
            events.extend(page.events);
            if !page.more {
                return events;
            }
            request.after = page.position;
        }
    }

    fn types(&self, tenant: &str) -> Vec<&'static str> {
        self.read_all(of(tenant)).iter().map(|event| event.r#type().name()).collect()
    }
}

fn of(tenant: &str) -> ReadEventsRequest {
    ReadEventsRequest { tenant: tenant.into(), ..ReadEventsRequest::default() }
}

fn copy_of(envelope: &Envelope) -> SentCopy {
    SentCopy { message: Some(envelope.id), recipient: ANN.into(), at: envelope.received_at }
}

/// A complaint that has a token, but neither the recipient nor the Message-ID.
fn verified_complaint(envelope: &Envelope, feedback_type: &str, now: u64) -> Record {
    let report = ReportFields { feedback_type: feedback_type.into(), ..ReportFields::default() };
    let mut record = Record {
        rcpt: "redacted@example.org".into(),
        tenant: envelope.tenant.clone().unwrap(),
        report: Some(Box::new(report)),
        ..Record::new(RecordType::FeedbackLoop, Timestamp(now))
    };
    record.sent_copy = Some(Box::new(copy_of(envelope)));
    record
}

#[test]
fn every_event_has_the_annotation_of_its_message_across_segments() {
    let mut replica = Replica::new(settings());
    let mut message = replica.message("acme", "a", &[ANN], r#"{"a":1,"b":1}"#);
    message.annotation.recipient_metadata = r#"{"b":2}"#.into();
    message.annotation.tags = vec!["t".into()];
    message.annotation.transmission_id = codec::message_id(MessageId(9));
    replica.store(std::slice::from_ref(&message));
    let envelope = &message.envelope;
    for kind in [RecordType::Transient, RecordType::Delivery] {
        replica.submit("other", "b");
        replica.wait(11);
        replica.attempt(kind, envelope, "smtp;reply");
    }
    replica.report(RecordType::RemoteBounce, ANN, "<a@example.com>");
    let complaint = verified_complaint(envelope, "abuse", replica.now);
    let unsubscribe = copy_of(envelope).unsubscribe("acme", Timestamp(replica.now));
    replica.apply(|events| [complaint, unsubscribe].iter().for_each(|it| events.add_record(it)));
    assert_eq!(
        replica.types("acme"),
        ["injection", "delay", "delivery", "out_of_band", "spam_complaint", "list_unsubscribe"]
    );
    assert_eq!(replica.types("other"), ["injection", "injection"]);
    for event in replica.read_all(of("acme")) {
        assert_eq!(event.metadata, r#"{"a":1,"b":2}"#, "{event:?}");
        assert_eq!(event.tags, ["t"]);
        assert_eq!(event.transmission_id, MessageId(9).to_string());
        assert_eq!(event.message_id, envelope.id.to_string());
        assert_eq!([event.job.as_str(), event.recipient.as_str()], ["j", ANN]);
        assert_eq!(event.header_message_id, "a@example.com");
        assert_eq!(event.accepted_ms, envelope.received_at.0);
        assert_eq!(event.unverified, event.r#type() == EventType::OutOfBand);
    }
    let timelines = replica.page(request(|it| it.tenant = "acme".into())).unwrap().timelines;
    assert!(timelines.iter().all(|it| !it.events.is_empty()), "an unsubscribe is listed");
}

#[test]
fn pages_have_each_event_once_and_ids_never_change() {
    let mut replica = Replica::new(HistorySettings { max_bytes: 1 << 20, ..settings() });
    let (mut after, mut followed) = (String::new(), Vec::new());
    for n in 0..400 {
        replica.submit("other", "x");
        let envelope = replica.submit("acme", &n.to_string());
        replica.attempt(RecordType::Delivery, &envelope, "");
        let page = replica.read(ReadEventsRequest { after, page_size: 3, ..of("acme") }).unwrap();
        after = page.position;
        followed.extend(page.events);
    }
    assert_eq!(followed.len(), 800);
    assert_eq!(replica.read_all(ReadEventsRequest { page_size: 7, ..of("acme") }), followed);
    for (n, event) in followed.iter().enumerate() {
        assert_eq!(event.metadata, format!(r#"{{"name":"{}"}}"#, n / 2));
    }
    let all = replica.read_all(ReadEventsRequest { brief: true, ..of("") });
    let ids: std::collections::HashSet<_> = all.iter().map(|event| &event.id).collect();
    assert_eq!((all.len(), ids.len()), (1200, 1200));
    assert!(followed.iter().all(|event| ids.contains(&event.id)));
    let after = followed[797].position.clone();
    assert_eq!(replica.read_all(ReadEventsRequest { after, ..of("acme") }), followed[798..]);
}

#[test]
fn events_are_selected_by_type_and_time() {
    let mut replica = Replica::new(settings());
    let old = replica.submit("acme", "old");
    replica.wait(11);
    let (now, new) = (replica.now, replica.submit("acme", "new"));
    replica.attempt(RecordType::Bounce, &old, "");
    replica.attempt(RecordType::Bounce, &new, "");
    let types = vec![EventType::Bounce.into()];
    for (request, count) in [
        (of("acme"), 4),
        (of("ACME"), 0),
        (ReadEventsRequest { types, ..of("acme") }, 2),
        (ReadEventsRequest { since_ms: now, ..of("acme") }, 3),
        (ReadEventsRequest { accepted_since_ms: now, ..of("acme") }, 2),
        (ReadEventsRequest { after: "end".into(), ..of("acme") }, 0),
    ] {
        assert_eq!(replica.read_all(request.clone()).len(), count, "{request:?}");
    }
}

#[test]
fn a_reader_learns_that_it_has_missed_events() {
    let mut replica = Replica::new(settings());
    let lagging = Replica { state: replica.state.clone(), ..Replica::new(settings()) };
    let queued = replica.submit("acme", "a");
    let after = replica.read(of("acme")).unwrap().position;
    let stale = ReadEventsRequest { after, ..of("acme") };
    assert_eq!(lagging.read(stale.clone()), Err(EventsError::Ahead));
    replica.wait(11);
    replica.wait(161);
    replica.attempt(RecordType::Bounce, &queued, "");
    let page = replica.read(stale).unwrap();
    assert!(page.missed && page.events.is_empty());
    let resumed = ReadEventsRequest { after: page.position, ..of("acme") };
    let [bounce] = <[_; 1]>::try_from(replica.read_all(resumed.clone())).unwrap();
    // The acceptance is gone, and no transmission id is made up.
    assert_eq!(bounce.message_id, queued.id.to_string());
    assert_eq!([bounce.job, bounce.transmission_id], ["j", ""]);
    replica.set(None);
    assert_eq!(replica.read(resumed.clone()), Err(EventsError::NotStarted));
    replica.set(Some(settings()));
    assert!(replica.read(resumed).unwrap().missed);
}

#[test]
fn a_tenant_cannot_attract_the_reports_of_another() {
    let mut replica = Replica::new(settings());
    let own = replica.submit("acme", "same");
    (0..10).for_each(|_| drop(replica.submit("thief", "same")));
    replica.report(RecordType::FeedbackLoop, ANN, "<same@example.com>");
    let complaint = verified_complaint(&own, "abuse", replica.now);
    replica.apply(|events| events.add_record(&complaint));
    assert_eq!(replica.types("acme"), ["injection", "spam_complaint"]);
    assert_eq!(replica.types("thief"), ["injection"; 10]);
    assert_eq!(replica.find(|it| it.tenant = "thief".into()), [&*format!("{ANN}: accepted"); 10]);
    assert_eq!(replica.types("").len(), 13);
}

#[test]
fn a_report_finds_an_acceptance_in_its_own_entry_or_a_later_one() {
    let mut replica = Replica::new(settings());
    let [first, second] = ["a", "b"].map(|name| replica.message("acme", name, &[ANN], "{\"k\":1}"));
    let unverified = Record {
        headers: vec![("Message-ID".into(), "<a@example.com>".into())],
        ..Record::new(RecordType::RemoteBounce, Timestamp(replica.now))
    };
    let early = verified_complaint(&second.envelope, "abuse", replica.now);
    replica.apply(|events| {
        events.add_record(&unverified);
        events.add_record(&early);
        events.add_acceptance(PARTITION, 10, &first);
    });
    replica.store(&[second]);
    assert_eq!(replica.types("acme"), ["injection", "out_of_band", "spam_complaint", "injection"]);
    for event in replica.read_all(of("acme")) {
        assert_eq!([event.metadata, event.job, event.recipient], ["{\"k\":1}", "j", ANN]);
    }
}

#[test]
fn the_events_of_a_bcc_copy_are_marked_and_lack_the_metadata() {
    let mut replica = Replica::new(settings());
    replica.format = Feature::ArchiveCopies.level();
    let mut message = replica.message("acme", "a", &[ANN, "vault@example.net"], r#"{"a":1}"#);
    message.annotation.copy = "vault@example.net".into();
    replica.store(std::slice::from_ref(&message));
    let bounce = Record::of(RecordType::Bounce, Timestamp(replica.now), &message.envelope, 1);
    replica.apply(|events| events.add_record(&bounce));
    let events = replica.read_all(of("acme"));
    let found: Vec<_> = events.iter().map(|it| (it.copy, it.metadata.is_empty())).collect();
    assert_eq!(found, [(false, false), (true, true), (true, true)]);
}

#[test]
fn only_what_became_of_submitted_mail_is_an_event() {
    let mut replica = Replica::new(settings());
    let envelope = replica.submit("acme", "a");
    let suppressed =
        "smtp;550 5.7.1 recipient is in suppression list \"tenant\": <ann@example.org>";
    replica.attempt(RecordType::Bounce, &envelope, suppressed);
    replica.attempt(RecordType::Bounce, &envelope, "x-pmta;deleted by administrator");
    let generated = Envelope { origin: Origin::Internal, ..envelope.clone() };
    replica.attempt(RecordType::Delivery, &generated, "");
    replica.report(RecordType::RemoteStatus, ANN, "<a@example.com>");
    let not_spam = verified_complaint(&envelope, "not-spam", replica.now);
    replica.apply(|events| events.add_record(&not_spam));
    assert_eq!(replica.types(""), ["injection", "policy_rejection", "bounce"]);
}

#[test]
fn the_reason_of_a_bounce_is_stored_at_level_6_whatever_its_words_are() {
    use convoy_proto::events::OwnFailure::{QueueBounced, Unspecified};
    for (format, dsn_diag, expected) in [
        (6, "x-pmta;any words", QueueBounced),
        (5, "x-pmta;any words", Unspecified),
        (5, "x-pmta;bounce-queue;reply:550 no", QueueBounced),
    ] {
        let mut replica = Replica::new(settings());
        replica.format = format;
        let envelope = replica.submit("acme", "a");
        let mut record = Record::of(RecordType::Bounce, Timestamp(replica.now), &envelope, 0);
        record.reason = Some(convoy_message::Reason::QueueBounced);
        dsn_diag.clone_into(&mut record.dsn_diag);
        replica.apply(|events| events.add_record(&record));
        let events = replica.read_all(ReadEventsRequest::default());
        assert_eq!(events[1].own_failure(), expected, "{dsn_diag} at {format}");
    }
}

#[test]
fn the_metadata_of_a_request_is_stored_once_per_chunk_and_a_page_is_bounded() {
    let mut replica = Replica::new(settings());
    let metadata = format!(r#"{{"a":"{}"}}"#, "x".repeat(10_000));
    let messages: Vec<_> =
        (0..256).map(|n| replica.message("acme", &n.to_string(), &[ANN], &metadata)).collect();
    replica.store(&messages);
    let stored: usize = replica.state.rows.values().map(Vec::len).sum();
    assert!(stored < 200_000, "{stored}");
    let request = ReadEventsRequest { page_size: 1000, ..of("acme") };
    assert!(replica.read(request.clone()).unwrap().encoded_len() < 1_100_000);
    let events = replica.read_all(request);
    assert!(events.len() == 256 && events.iter().all(|event| event.metadata == metadata));
}

#[test]
fn a_privacy_policy_hides_the_addresses_in_metadata() {
    let privacy = Some(wire::Privacy { method: Some(Method::Text("X".into())) });
    let mut replica = Replica::new(HistorySettings { privacy, ..settings() });
    let message = replica.message("acme", "a", &[ANN, "bob@b.example"], r#"{"e":"bob@b.example"}"#);
    replica.store(&[message]);
    let events = replica.read_all(of("acme"));
    assert_eq!(
        Vec::from_iter(events.iter().map(|it| &*it.metadata)),
        [r#"{"e":"X@b.example"}"#; 2]
    );
    assert_eq!(events[0].recipient, "X@example.org");
}

#[test]
fn an_entry_of_format_2_stores_nothing_of_format_3() {
    let mut replica = Replica::new(settings());
    replica.format = Feature::History.level();
    let envelope = replica.submit("acme", "a");
    let unsubscribe = copy_of(&envelope).unsubscribe("acme", Timestamp(replica.now));
    replica.apply(|events| events.add_record(&unsubscribe));
    replica.report(RecordType::RemoteBounce, ANN, "<a@example.com>");
    let chunk =
        |number| get::<wire::HistoryChunk>(&replica.state, TABLE, &Kind::Chunk.key(0, number));
    let events = (0..3).filter_map(|number| chunk(number).unwrap()).flat_map(|it| it.events);
    let stored = events.map(|it: RecipientEvent| (it.tenant, it.details));
    assert_eq!(Vec::from_iter(stored), [("acme".to_owned(), None), (String::new(), None)]);
    assert_eq!(replica.find(|it| it.job = "j".into()), [format!("{ANN}: accepted remote-bounce")]);
    assert!(replica.types("").is_empty());
}

#[test]
fn invalid_requests_for_events_are_refused() {
    for wrong in [
        ReadEventsRequest { page_size: 1001, ..of("") },
        ReadEventsRequest { types: vec![0], ..of("") },
        ReadEventsRequest { after: "5f0c1a9e33b2d874-1042".into(), ..of("") },
    ] {
        assert!(matches!(EventQuery::new(wrong), Err(EventsError::Invalid(_))));
    }
}

const SMALL_HISTORY_BYTES: u64 = 64 << 10;

fn small_history(format: u32) -> Replica {
    let settings = HistorySettings { max_bytes: SMALL_HISTORY_BYTES, ..settings() };
    Replica { format, ..Replica::new(settings) }
}

/// Defers a message until its events would have filled a small history three times.
fn flood(replica: &mut Replica, envelope: &Envelope) {
    for _ in 0..200 {
        replica.attempt(RecordType::Transient, envelope, &"x".repeat(900));
    }
}

#[test]
fn the_tenant_that_holds_most_of_a_full_history_loses_its_events() {
    let mut replica = small_history(Feature::HistoryShares.level());
    // Both are in one chunk, and have the same metadata.
    let [loud, quiet] = ["loud", "quiet"].map(|it| replica.message(it, it, &[ANN], r#"{"a":1}"#));
    replica.store(&[loud.clone(), quiet.clone()]);
    let before = replica.read_all(of("quiet"));
    let positions = ["quiet", "loud", ""].map(|it| (it, replica.read(of(it)).unwrap().position));
    flood(&mut replica, &loud.envelope);
    replica.attempt(RecordType::Delivery, &quiet.envelope, "smtp;250");
    flood(&mut replica, &loud.envelope);

    let after = replica.read_all(of("quiet"));
    assert_eq!(replica.types("quiet"), ["injection", "delivery"]);
    assert_eq!((&after[0], after[1].metadata.as_str()), (&before[0], r#"{"a":1}"#));
    let found = replica.find(|it| it.message_id = "quiet@example.com".into());
    assert_eq!(found, ["ann@example.org: accepted delivered"]);
    assert!(replica.find(|it| it.message_id = "loud@example.com".into()).is_empty());
    assert!((30..73).contains(&replica.types("loud").len()));
    for (tenant, after) in positions {
        let page = replica.read(ReadEventsRequest { after, ..of(tenant) }).unwrap();
        assert_eq!(page.missed, tenant != "quiet", "{tenant}");
        let next = ReadEventsRequest { after: page.position, ..of(tenant) };
        assert!(!replica.read(next).unwrap().missed, "{tenant}");
    }
    let (_, bounds) = open(&replica.state).unwrap().unwrap();
    assert!(bounds.closed_bytes <= SMALL_HISTORY_BYTES);

    replica.wait(200);
    replica.wait(200);
    assert!(replica.types("quiet").is_empty());
}

#[test]
fn below_format_4_a_full_history_loses_its_oldest_events() {
    let mut replica = small_history(Feature::HistoryShares.level() - 1);
    let [_, loud] = ["quiet", "loud"].map(|it| replica.submit(it, it));
    flood(&mut replica, &loud);
    assert!(replica.types("quiet").is_empty());
}

#[test]
fn a_report_with_a_token_is_in_the_timeline_of_the_tokens_recipient_only() {
    let bob = "bob@example.org";
    for (named, header) in [(ANN, ""), ("", ""), ("x@example.org", ""), (bob, "<a@example.com>")] {
        let mut replica = Replica::new(settings());
        replica.format = Feature::OutcomeTable.level();
        let message = replica.message("acme", "a", &[ANN, bob], "");
        replica.store(std::slice::from_ref(&message));
        replica.submit("acme", "a");
        replica.wait(11);
        let complaint = Record {
            rcpt: named.into(),
            headers: vec![("Message-ID".into(), header.into())],
            ..verified_complaint(&message.envelope, "abuse", replica.now)
        };
        replica.apply(|events| events.add_record(&complaint));
        let [own, other, later] = [
            "ann@example.org: accepted complaint",
            "bob@example.org: accepted",
            "ann@example.org: accepted",
        ];
        let id = message.envelope.id.to_string();
        assert_eq!(replica.find(|it| it.message_id = id), [own, other], "{named}");
        assert_eq!(replica.find(|it| it.tenant = "acme".into()), [own, later, other], "{named}");
        assert!(replica.find(|it| it.rcpt = ANN.into()).contains(&own.to_owned()), "{named}");
        let event = replica.read_all(of("acme")).pop().unwrap();
        assert_eq!(event.sender, message.envelope.sender.to_string());
    }
}

#[test]
fn erased_recipients_lose_the_texts_of_a_request_and_the_others_keep_them() {
    // The last message does not fit into one chunk.
    for (count, per_message, first) in [(3, 1, 0), (3, 1, 1), (3, 3, 0), (3, 3, 2), (66, 66, 0)] {
        let mut replica = Replica::new(settings());
        let all: Vec<String> = (0..count).map(|n| format!("p{n}@example.org")).collect();
        let mut all: Vec<&str> = all.iter().map(String::as_str).collect();
        let mut messages: Vec<Acceptance> = Vec::new();
        for to in all.chunks(per_message) {
            let mut message = replica.message("acme", "private", to, r#"{"a":"private"}"#);
            message.annotation.tags = vec!["private".into()];
            messages.push(message);
        }
        replica.store(&messages);
        let before = replica.read_all(of("acme"));
        assert_eq!(before.len(), all.len());
        all.rotate_left(first);
        for done in 1..=all.len() {
            assert_eq!(
                erase_person(&mut replica.state, &list(&all[..done], "acme"), Place::History),
                1
            );
            for (old, new) in before.iter().zip(replica.read_all(of("acme"))) {
                if all[..done].contains(&old.recipient.as_str()) {
                    assert_eq!(new.recipient, PLACEHOLDER);
                    assert!(!format!("{new:?}").contains("private"), "{new:?}");
                } else {
                    assert_eq!(*old, new);
                }
            }
        }
        assert!(count > 3 || !has(&replica.state, "private"));
    }
}

#[test]
fn a_recipient_keeps_its_own_address_in_the_texts_that_it_shares_with_an_erased_one() {
    const JOANN: &str = "joann@example.org";
    let mut replica = Replica::new(settings());
    let metadata = |address: &str| format!(r#"{{"to":"{address} {JOANN}"}}"#);
    let mut message = replica.message("acme", "a", &[ANN, JOANN], &metadata(ANN));
    message.annotation.tags = vec![JOANN.into()];
    replica.store(&[message]);
    assert_eq!(erase_person(&mut replica.state, &list(&[ANN], "acme"), Place::History), 1);
    let other = replica.read_all(of("acme")).pop().unwrap();
    assert_eq!(other.metadata, metadata(PLACEHOLDER));
    assert_eq!(other.tags, [JOANN]);
}
