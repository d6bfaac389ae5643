mod deliveries;
mod erasure;
mod filters;
mod message_events;

use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, MessageId};
use convoy_message::address::Address;
use convoy_message::{Envelope, Record, RecordType, ReportFields};
use convoy_proto::accounting::privacy::Method;
use convoy_proto::accounting::{self as wire, HistorySettings, Layout};
use convoy_proto::admin::{HistoryReply, HistoryRequest, Timeline, TrafficSpan};
use convoy_proto::format::history_event;
use prost::Message as _;

use super::keys::{Kind, TABLE};
use super::*;
use crate::codec::Acceptance;
use crate::legacy::Feature;
use crate::machine::{Changes as _, Memory, Table};
use crate::testing::envelope;

const HOUR_MS: u64 = 3_600_000;
const PARTITION: GroupId = GroupId(2);

struct Replica {
    state: Memory,
    writer: Writer,
    now: u64,
    messages: u64,
    format: u32,
}

fn settings() -> HistorySettings {
    HistorySettings { max_bytes: 1 << 30, max_age_ms: 160 * HOUR_MS, privacy: None }
}

impl Replica {
    fn new(settings: HistorySettings) -> Self {
        let (state, writer) = (Memory::default(), Writer::default());
        let format = Feature::MessageEvents.level();
        let mut replica = Self { state, writer, now: 1000 * HOUR_MS, messages: 0, format };
        replica.set(Some(settings));
        replica
    }

    fn set(&mut self, history: Option<HistorySettings>) {
        let layout = Layout { history: history.clone(), ..Layout::default() };
        self.state.put(Table::State, LAYOUT_KEY, &layout.encode_to_vec());
        self.writer.set(history, &mut self.state);
        self.apply(|_| ());
    }

    fn apply(&mut self, add: impl FnOnce(&mut NewEvents)) {
        if let Some(mut events) = self.writer.begin(self.format) {
            add(&mut events);
            self.writer.append(events, (Timestamp(self.now), 7), &mut self.state).unwrap();
        }
    }

    /// Message `n` has the log index `10 * n` and the Message-ID `m<n>@example.com`, except that
    /// all messages of the job `merge` have `m0@example.com`.
    fn accept(&mut self, job: &str, to: &[&str]) -> Envelope {
        self.messages += 1;
        let number = self.messages;
        let mut envelope = envelope(1, &["a@example.org"]);
        let template = envelope.recipients.remove(0);
        let recipient = |to: &&str| convoy_message::Recipient {
            address: Address::parse(to).unwrap(),
            ..template.clone()
        };
        envelope.recipients = to.iter().map(recipient).collect();
        (envelope.id, envelope.job) = (MessageId(number.into()), Some(job.to_owned()));
        envelope.received_at = Timestamp(self.now);
        let message_id = format!("m{}@example.com", if job == "merge" { 0 } else { number });
        let annotation = wire::Annotation::default();
        let acceptance = Acceptance { envelope: envelope.clone(), message_id, number, annotation };
        self.apply(|events| events.add_acceptance(PARTITION, 10 * number, &acceptance));
        envelope
    }

    fn attempt(&mut self, kind: RecordType, envelope: &Envelope, reply: &str) {
        let record = Record::of(kind, Timestamp(self.now), envelope, 0);
        let mut record = Record { dsn_diag: reply.into(), ..record };
        crate::legacy::complete_reason(&mut record, self.format);
        self.apply(|events| events.add_record(&record));
    }

    fn report(&mut self, kind: RecordType, rcpt: &str, message_id: &str) {
        let record = Record {
            rcpt: rcpt.into(),
            orig: "news-robert=example.org@example.com".into(),
            message: Some(MessageId(u128::MAX)),
            headers: vec![("Message-ID".into(), message_id.into())],
            report: Some(Box::new(ReportFields::default())),
            ..Record::new(kind, Timestamp(self.now))
        };
        self.apply(|events| events.add_record(&record));
    }

    fn wait(&mut self, hours: u64) {
        self.now += hours * HOUR_MS;
        if self.writer.due().is_some_and(|due| due.0 <= self.now) {
            self.apply(|_| ());
        }
    }

    fn page(&self, request: HistoryRequest) -> Result<HistoryReply, SearchError> {
        search(&self.state, &Query::new(request)?).unwrap()
    }

    fn find(&self, set: impl FnOnce(&mut HistoryRequest)) -> Vec<String> {
        self.page(request(set)).unwrap().timelines.iter().map(outline).collect()
    }

    fn covered(&self, rcpt: &str) -> (Vec<(u64, u64)>, usize) {
        let found = indexed_messages(&self.state, rcpt).unwrap();
        (found.ranges.iter().map(|it| (it.after_index, it.before_index)).collect(), found.ids.len())
    }
}

fn request(set: impl FnOnce(&mut HistoryRequest)) -> HistoryRequest {
    let mut request = HistoryRequest::default();
    set(&mut request);
    request
}

fn outline(timeline: &Timeline) -> String {
    let events: Vec<_> = timeline.events.iter().map(|it| history_event(it.kind())).collect();
    format!("{}: {}", timeline.rcpt, events.join(" "))
}

#[test]
fn every_term_finds_the_whole_timeline_across_segments() {
    let mut replica = Replica::new(settings());
    let envelope = replica.accept("Spring", &["Bob@bücher.example"]);
    replica.accept("other", &["ann@example.org"]);
    for kind in [RecordType::Transient, RecordType::Delivery] {
        replica.wait(11);
        replica.attempt(kind, &envelope, "smtp;reply");
    }
    replica.report(RecordType::FeedbackLoop, "", " <m1@example.com> (comment)");
    let expected = ["Bob@bücher.example: accepted deferred delivered complaint"];
    for rcpt in ["bob@xn--bcher-kva.example", "<\"BOB\"@BÜCHER.example>"] {
        assert_eq!(replica.find(|it| it.rcpt = rcpt.into()), expected, "{rcpt}");
    }
    for id in ["<m1@example.com>", "M1@example.com", &envelope.id.to_string()] {
        assert_eq!(replica.find(|it| it.message_id = id.into()), expected, "{id}");
    }
    assert_eq!(replica.find(|it| it.job = "spring".into()), expected);
    assert_eq!(replica.find(|it| it.sender = envelope.sender.to_string()).len(), 2);
    assert!(
        replica
            .find(|it| (it.job, it.rcpt) = ("spring".into(), "ann@example.org".into()))
            .is_empty()
    );
    let since_ms = replica.now - HOUR_MS;
    for (id, count) in [("m1@example.com", 1), ("m2@example.com", 0)] {
        assert_eq!(
            replica.find(|it| (it.message_id, it.since_ms) = (id.into(), since_ms)).len(),
            count
        );
    }
    let sender = envelope.sender.to_string();
    assert_eq!(replica.find(|it| (it.sender, it.since_ms) = (sender, since_ms)), expected);
}

#[test]
fn from_format_4_the_submitted_sender_finds_every_recipient() {
    let level = Feature::SubmittedSenders.level();
    for (format, expected) in [(level - 1, 0), (level, 2)] {
        let mut replica = Replica { format, ..Replica::new(settings()) };
        let envelope = envelope(1, &["ann@example.org", "bob@example.org"]);
        let stored = envelope.sender.to_string();
        let submitted_sender = "No-Reply@shop.example".to_owned();
        let annotation = wire::Annotation { submitted_sender, ..wire::Annotation::default() };
        let acceptance = Acceptance { envelope, message_id: String::new(), number: 1, annotation };
        replica.apply(|events| events.add_acceptance(PARTITION, 10, &acceptance));
        assert_eq!(replica.find(|it| it.sender = "no-reply@shop.example".into()).len(), expected);
        assert_eq!(replica.find(|it| it.sender = stored).len(), 2);
        assert!(replica.find(|it| it.sender = "<>".into()).is_empty());
    }
}

#[test]
fn a_repeated_complaint_is_shown_once() {
    let mut replica = Replica::new(settings());
    replica.accept("j", &["a@example.org", "b@example.org"]);
    for rcpt in ["a@example.org", "a@example.org", "b@example.org"] {
        replica.report(RecordType::FeedbackLoop, rcpt, "<m1@example.com>");
        assert_eq!(
            replica.find(|it| it.rcpt = rcpt.into()),
            [format!("{rcpt}: accepted complaint")]
        );
    }
}

#[test]
fn a_report_joins_only_the_recipient_that_it_is_about() {
    let mut replica = Replica::new(settings());
    replica.accept("j", &["a@example.org", "b@example.org"]);
    replica.report(RecordType::RemoteBounce, "B@example.org", "<m1@example.com>");
    replica.report(RecordType::FeedbackLoop, "", "<m1@example.com>");
    replica.report(RecordType::RemoteBounce, "a@example.org", "");
    assert_eq!(
        replica.find(|it| it.message_id = "m1@example.com".into()),
        [": complaint", "b@example.org: accepted remote-bounce", "a@example.org: accepted"]
    );
    assert_eq!(
        replica.find(|it| it.rcpt = "a@example.org".into()),
        ["a@example.org: remote-bounce", "a@example.org: accepted"]
    );
}

#[test]
fn a_shared_message_id_neither_hides_a_bounce_nor_blames_a_recipient() {
    let mut replica = Replica::new(settings());
    let names: Vec<_> = (0..30).map(|n| format!("r{n}@example.org")).collect();
    names.iter().for_each(|name| drop(replica.accept("merge", &[name])));
    for name in &names {
        replica.report(RecordType::RemoteBounce, name, "<m0@example.com>");
    }
    replica.report(RecordType::FeedbackLoop, "", "<m0@example.com>");
    let expected = names.iter().rev().map(|name| format!("{name}: accepted remote-bounce"));
    assert_eq!(replica.find(|it| it.job = "merge".into()), expected.collect::<Vec<_>>());
}

#[test]
fn redacted_recipients_of_one_message_and_domain_are_one_timeline() {
    let privacy = Some(wire::Privacy { method: Some(Method::Text("X".into())) });
    let mut replica = Replica::new(HistorySettings { privacy, ..settings() });
    let names: Vec<_> = (0..500).map(|n| format!("r{n}@example.org")).collect();
    replica.accept("j", &names.iter().map(String::as_str).collect::<Vec<_>>());
    let page = replica.page(request(|it| it.job = "j".into())).unwrap();
    let omitted: Vec<_> = page.timelines.iter().map(|timeline| timeline.omitted_events).collect();
    assert_eq!((omitted, page.next_page_token.as_str()), (vec![400], ""));
}

#[test]
fn pages_list_each_recipient_once_while_the_history_grows() {
    let mut replica = Replica::new(HistorySettings { max_bytes: 1 << 20, ..settings() });
    let names: Vec<_> = (0..500).map(|n| format!("r{n}@example.org")).collect();
    let envelopes: Vec<_> = names.iter().map(|name| replica.accept("j", &[name])).collect();
    envelopes.iter().step_by(2).for_each(|it| replica.attempt(RecordType::Transient, it, ""));
    let (mut request, mut found) = (request(|it| (it.job, it.max_items) = ("j".into(), 7)), vec![]);
    for envelope in &envelopes {
        let page = replica.page(request.clone()).unwrap();
        assert!(page.timelines.len() <= 7);
        found.extend(page.timelines.into_iter().map(|timeline| timeline.rcpt));
        replica.attempt(RecordType::Delivery, envelope, "");
        request.page_token = page.next_page_token;
        if request.page_token.is_empty() {
            break;
        }
    }
    found.sort_by_key(|name| (name.len(), name.clone()));
    assert_eq!(found, names);
}

#[test]
fn a_long_timeline_keeps_its_ends() {
    let mut replica = Replica::new(settings());
    let envelope = replica.accept("j", &["a@example.org"]);
    (0..128).for_each(|n| replica.attempt(RecordType::Transient, &envelope, &format!("smtp;{n}")));
    replica.attempt(RecordType::Bounce, &envelope, &"ü".repeat(900));
    let timeline = replica.page(request(|it| it.job = "j".into())).unwrap().timelines.remove(0);
    let replies: Vec<_> = timeline.events.iter().map(|event| event.reply.as_str()).collect();
    assert_eq!((timeline.omitted_events, replies.len()), (30, 100));
    assert_eq!((replies[49], replies[50], replies[99].len()), ("48", "79", 1000));
}

#[test]
fn age_and_size_bound_the_history() {
    let mut replica = Replica::new(HistorySettings { max_bytes: 1 << 20, ..settings() });
    for n in 0..8000 {
        replica.accept("j", &[&format!("r{n}@example.org")]);
    }
    let stored = |replica: &Replica| -> usize {
        replica.state.rows.iter().filter(|(key, _)| key.0 == TABLE).map(|(_, row)| row.len()).sum()
    };
    assert!((900_000..1_060_000).contains(&stored(&replica)), "{}", stored(&replica));
    assert!(replica.find(|it| it.rcpt = "r0@example.org".into()).is_empty());
    // Whatever has been removed is outside the range that the index claims to cover.
    let (ranges, _) = replica.covered("r0@example.org");
    let first_covered = format!("r{}@example.org", ranges[0].0 / 10);
    assert_eq!((ranges[0].1, replica.covered(&first_covered).1), (80_000, 1));
    replica.wait(10);
    replica.wait(149);
    assert_eq!(replica.find(|it| it.rcpt = "r7999@example.org".into()).len(), 1);
    replica.wait(11);
    assert_eq!((stored(&replica), replica.writer.due()), (0, None));
}

#[test]
fn the_index_covers_no_message_that_it_may_lack() {
    let mut replica = Replica::new(settings());
    (0..3).for_each(|_| drop(replica.accept("j", &["a@example.org"])));
    assert_eq!(replica.covered("A@example.org"), (vec![(10, 30)], 3));
    replica.messages += 1;
    (0..2).for_each(|_| drop(replica.accept("j", &["b@example.org"])));
    assert_eq!(replica.covered("a@example.org"), (vec![(50, 60)], 3));
    replica.wait(11);
    let mut damaged = Replica { state: replica.state.clone(), ..Replica::new(settings()) };
    damaged.state.delete_range(TABLE, &Kind::Bucket.key(0, 0), &Kind::Bucket.key(1, 0));
    replica.state.put(TABLE, &Kind::Chunk.key(0, 1), b"\xff");
    for replica in [damaged, replica] {
        assert_eq!(replica.covered("a@example.org"), (vec![], 0));
    }
}

#[test]
fn a_privacy_policy_keeps_local_parts_out_of_the_state() {
    let with = |method| HistorySettings { privacy: Some(wire::Privacy { method }), ..settings() };
    let mut replica = Replica::new(settings());
    replica.accept("j", &["robert@example.org"]);
    for (method, is_hash) in
        [(Method::HmacSha256Key("k".into()), true), (Method::Text("X".into()), false)]
    {
        replica.set(Some(with(Some(method))));
        let envelope = replica.accept("j", &["Robert@example.org"]);
        replica.attempt(RecordType::Bounce, &envelope, "smtp;550 robert is unknown");
        replica.report(RecordType::RemoteBounce, "forwarded@example.net", "");
        let rows = replica.state.rows.values().map(|row| row.to_ascii_lowercase());
        assert!(!rows.into_iter().any(|row| row.windows(6).any(|word| word == b"robert")));
        assert_eq!(replica.find(|it| it.job = "j".into()).len(), 1);
        let by_rcpt = replica.page(request(|it| it.rcpt = "robert@example.org".into()));
        let expected = if is_hash { Ok(1) } else { Err(SearchError::Redacted) };
        assert_eq!(by_rcpt.map(|page| page.timelines.len()), expected);
        assert_eq!(replica.covered("robert@example.org").0.len(), usize::from(is_hash));
    }
    replica.set(None);
    assert!(replica.state.rows.keys().all(|(table, _)| *table != TABLE));
}

#[test]
fn invalid_requests_are_refused() {
    for wrong in [
        request(|it| it.rcpt = " ".into()),
        request(|it| it.job = "j".repeat(1001)),
        request(|it| (it.job, it.max_items) = ("j".into(), 1001)),
        request(|it| (it.job, it.page_token) = ("j".into(), "1.2-3".into())),
    ] {
        assert!(matches!(Query::new(wrong.clone()), Err(SearchError::Invalid(_))), "{wrong:?}");
    }
}

#[test]
fn traffic_is_counted_when_it_happened_and_expires() {
    let mut replica = Replica::new(settings());
    let envelope = replica.accept("j", &["a@example.org", "b@example.org"]);
    replica.attempt(RecordType::Bounce, &envelope, "x-pmta;deleted by administrator");
    let late = Record::of(RecordType::Delivery, Timestamp(replica.now), &envelope, 1);
    replica.now += 25_000;
    replica.apply(|events| events.add_record(&late));
    let counts = |replica: &Replica, span| {
        let steps = traffic::read(&replica.state, span, Timestamp(replica.now)).unwrap().steps;
        let counts = steps.iter().rev().map(|it| [it.accepted, it.delivered, it.bounced]);
        counts.enumerate().filter(|(_, counts)| *counts != [0; 3]).collect::<Vec<_>>()
    };
    assert_eq!(counts(&replica, TrafficSpan::Hour), [(2, [2, 1, 0])]);
    replica.wait(1);
    assert_eq!(counts(&replica, TrafficSpan::Hour), []);
    assert_eq!(counts(&replica, TrafficSpan::Day), [(12, [2, 1, 0])]);
}
