//! Tests of what is counted, and under which labels.

use std::sync::Arc;

use convoy_base::id::{GroupId, MessageId};
use convoy_message::annotation::SentCopy;
use convoy_message::{RecordType, ReportFields};
use convoy_proto::accounting::{Annotation, EventDetails, HistorySettings};
use convoy_proto::erasure::Subject;
use convoy_proto::labels::{filter, numbers, sum};
use convoy_proto::lookups::OutcomesRequest;
use convoy_proto::senders::ListSendersRequest;

use super::*;
use crate::codec::Acceptance;
use crate::erasure::{Person, queue};
use crate::format::FORMAT;
use crate::history;
use crate::legacy::Feature;
use crate::machine::Memory;
use crate::outcomes::read::{Created, read};
use crate::outcomes::writer::Writer;
use crate::statistics::DAY_MS;
use crate::testing::envelope;

const AT: (Timestamp, u64) = (Timestamp(5000), 7);

fn submitted(to: &[&str]) -> Envelope {
    let (origin, tenant) = (Origin::Pickup { host: "h".into() }, Some("shop".into()));
    Envelope { origin, tenant, tenant_created_ms: 9, ..envelope(1, to) }
}

/// The count and some values of each cell, sorted.
fn shown(batch: &Batch, labels: &[Label]) -> Vec<String> {
    let blocks = batch.blocks.iter().filter_map(|it| it.block.as_ref());
    let mut lines = Vec::new();
    for cell in blocks.flat_map(|it| block::cells(it, Projection::TenantDetail)) {
        let values: Vec<&str> = labels.iter().map(|it| cell.values[*it as usize]).collect();
        lines.push(format!("{} {}", cell.count, values.join(" ")));
    }
    lines.sort();
    lines
}

#[test]
fn a_recipient_is_counted_alike_at_both_ends_or_at_neither() {
    let labels = [Label::Tenant, Label::Provider, Label::Vmta, Label::Job, Label::Sender];
    for (queue, is_internal, provider) in [
        ("big.rollup", false, Some("big.rollup")),
        ("{suppressed:tenant}", false, Some("xn--bcher-kva.example")),
        ("{bounceprocessor}", false, None),
        ("big.rollup", true, None),
    ] {
        let mut mail = submitted(&["ann@Bücher.example"]);
        mail.recipients[0].queue.domain = queue.into();
        mail.from_domain = "shop.example".into();
        if is_internal {
            mail.origin = Origin::Internal;
        }
        let kinds = [RecordType::Receipt, RecordType::Bounce];
        let records = kinds.map(|kind| Record::of(kind, AT.0, &mail, 0));
        let expected = provider.map(|it| vec![format!("1 shop {it} v1 job1 shop.example"); 2]);
        let batch = of_rows(&[mail], records.iter(), AT, FORMAT);
        assert_eq!(shown(&batch, &labels), expected.unwrap_or_default(), "{queue}");
    }
}

#[test]
fn no_label_has_a_recipient_or_an_unfit_value() {
    for job in ["for-Annabel@x.example".to_owned(), "a\0b".to_owned(), "é".repeat(128)] {
        let mail = Envelope { job: Some(job), ..submitted(&["annabel@x.example"]) };
        let record = Record {
            dsn_diag: "smtp;550 <annabel@x.example>: annabel is unknown".into(),
            ..Record::of(RecordType::Bounce, AT.0, &mail, 0)
        };
        let batch = of_rows(&[mail], [record].iter(), AT, FORMAT);
        assert_eq!(shown(&batch, &[Label::Job]), vec![format!("1 {OTHERS}"); 2]);
        let names = &batch.blocks[0].block.as_ref().unwrap().names;
        assert!(names.contains("is unknown") && !names.contains("nnabel"), "{names:?}");
    }
}

fn complaint(message: Option<u128>, header: &str, recipient: &str) -> Record {
    let copy =
        |id| SentCopy { message: Some(MessageId(id)), recipient: recipient.into(), at: AT.0 };
    let report = ReportFields { feedback_type: "abuse".into(), ..ReportFields::default() };
    Record {
        rcpt: recipient.into(),
        sent_copy: message.map(copy).map(Box::new),
        headers: vec![("Message-ID".into(), header.into())],
        report: Some(Box::new(report)),
        ..Record::new(RecordType::FeedbackLoop, AT.0)
    }
}

#[test]
fn a_repeated_complaint_counts_once() {
    let mut state = Memory::default();
    for (day, message, header, recipient, cells) in [
        (0, Some(1), "", "ann@x.example", 1),
        (0, Some(1), "<a@b>", "Ann@x.example", 0),
        (0, Some(1), "", "bob@x.example", 1),
        (0, None, "<c@d>", "ann@x.example", 1),
        (0, None, "c@d", "ann@x.example", 0),
        (0, None, "", "ann@x.example", 1),
        (0, None, "", "ann@x.example", 1),
        (40, Some(2), "", "ann@x.example", 1),
        (40, Some(1), "", "ann@x.example", 0),
        (70, Some(1), "", "ann@x.example", 1),
    ] {
        let records = [complaint(message, header, recipient)];
        let batch = of_late(records.iter(), &[], (Timestamp(day * DAY_MS), 7), &mut state).unwrap();
        assert_eq!(batch.cells, cells, "{day} {message:?} {header} {recipient}");
    }
}

#[test]
fn a_repeated_complaint_counts_once_for_its_sender() {
    let (mut state, at) = (Memory::default(), (Timestamp(100 * DAY_MS), 7));
    let settings = HistorySettings { max_bytes: 1 << 30, max_age_ms: DAY_MS, privacy: None };
    let mut writer = history::Writer::open(&state, Some(settings)).unwrap();
    for recipient in ["ann@x.example", "ann@x.example", "bob@x.example"] {
        let record =
            Record { tenant: "shop".into(), logged_at: at.0, ..complaint(Some(1), "", recipient) };
        let mut events = writer.begin(Feature::OutcomeTable.level()).unwrap();
        events.add_record(&record);
        let late = writer.append(events, at, &mut state).unwrap();
        of_late(std::iter::once(&record), &late, at, &mut state).unwrap();
    }
    let listed = senders::read(&state, ListSendersRequest::default(), at.0).unwrap().senders;
    let found: Vec<_> = listed.iter().map(|it| (it.name.as_str(), it.complaints)).collect();
    assert_eq!(found, [("shop", 2)]);
}

#[test]
fn a_report_has_the_tenant_and_job_that_the_history_has_found() {
    let kinds = [RecordType::Delivery, RecordType::RemoteStatus, RecordType::RemoteBounce];
    let records = kinds.map(|kind| Record::new(kind, AT.0));
    let details = Some(EventDetails { accepted_ms: 3, ..EventDetails::default() });
    let found =
        RecipientEvent { tenant: "shop".into(), job: "j".into(), details, ..Default::default() };
    let events = [RecipientEvent::default(), found];
    let batch = of_late(records.iter(), &events, AT, &mut Memory::default()).unwrap();
    let labels = [Label::Outcome, Label::Tenant, Label::Job];
    assert_eq!(shown(&batch, &labels), ["1 remote-bounce shop j"]);
    assert_eq!(batch.blocks[0].block.as_ref().unwrap().oldest_ms, 3);
}

#[test]
fn an_erased_recipient_counts_as_deleted_without_its_address() {
    let address = "annabel@x.example";
    let person = Person::new(&Subject { address: address.into(), ..Subject::default() }).unwrap();
    let text = Some(format!("to{address}"));
    let mail = Envelope { job: text.clone(), envid: text, ..submitted(&[address]) };
    let record = queue::deletion(&person, &mail, 0, AT.0).unwrap();
    assert!(record.is_unlogged && !format!("{record:?}").contains("annabel"), "{record:?}");
    let labels = [Label::Outcome, Label::Tenant, Label::Provider, Label::Sender];
    let batch = of_rows(&[], [record].iter(), AT, FORMAT);
    assert_eq!(shown(&batch, &labels), ["1 deleted shop x.example sender.example"]);
}

#[test]
fn a_job_names_no_other_recipient() {
    for (job, is_kept) in [
        ("for-bob@y.example-2", false),
        ("bob%40y.example", false),
        ("news@2026.01", true),
        ("50%.off", true),
    ] {
        let mail = Envelope { job: Some(job.into()), ..submitted(&["ann@x.example"]) };
        let expected = format!("1 {}", if is_kept { job } else { OTHERS });
        assert_eq!(
            shown(&of_rows(&[mail], std::iter::empty(), AT, FORMAT), &[Label::Job]),
            [expected]
        );
    }
}

#[test]
fn domains_are_encoded_without_unicode_tables() {
    assert_eq!(canonical("Bücher.Example"), "xn--bcher-kva.example");
    assert_eq!(canonical("BÜcher.example"), "xn--bcher-2pa.example");
}

#[test]
fn a_domain_is_reported_under_its_rollup_while_its_mail_goes_there() {
    let (mut state, mut writer) = (Memory::default(), Writer::default());
    let created: Created = Arc::new(|_| 0);
    let mut mail = submitted(&["ann@x.example", "bob@y.example"]);
    for (day, queue, [rolled_up, own]) in
        [(1, "big.rollup/v1", [3, 0]), (2, "x.example/v1", [1, 2]), (40, "x.example/v1", [0, 3])]
    {
        let now = Timestamp(day * DAY_MS + 5000);
        mail.received_at = now;
        let records = [
            Record { queue: queue.into(), ..Record::of(RecordType::Delivery, now, &mail, 0) },
            Record { logged_at: now, ..complaint(None, "", "ann@x.example") },
        ];
        let early = of_rows(std::slice::from_ref(&mail), records.iter(), (now, 7), FORMAT);
        let late = of_late(records.iter(), &[], (now, 7), &mut state).unwrap();
        writer.append(vec![early, late], 0, (now, 7, FORMAT), &mut state).unwrap();
        let events = |name: &str, filters| -> u64 {
            let (bounds_ms, by) = (vec![day * DAY_MS, now.0], vec![i32::from(Label::Provider)]);
            let request = OutcomesRequest { bounds_ms, filters, by, ..OutcomesRequest::default() };
            let groups = read(&state, &request, &created, now).unwrap().unwrap().groups;
            let named = groups.into_iter().filter(|it| it.values[0].name.as_deref() == Some(name));
            named.flat_map(|it| numbers(&sum(&it.periods).counts.unwrap())).sum()
        };
        let found = ["big.rollup", "x.example", "y.example"].map(|it| events(it, Vec::new()));
        assert_eq!(found, [rolled_up, own, 1], "{day}");
        assert_eq!(events("big.rollup", vec![filter(Label::Provider, &["big.rollup"])]), rolled_up);
    }
}

#[test]
fn a_report_without_a_token_has_the_author_and_the_generation_of_its_message() {
    let mut state = Memory::default();
    let settings = HistorySettings { max_bytes: 1 << 30, max_age_ms: DAY_MS, privacy: None };
    let mut writer = history::Writer::open(&state, Some(settings)).unwrap();
    let mut events = writer.begin(Feature::OutcomeTable.level()).unwrap();
    for (number, author) in [(1_u64, "former.example"), (2, "")] {
        let mut envelope = submitted(&["ann@x.example"]);
        (envelope.id, envelope.tenant_created_ms) = (MessageId(number.into()), number);
        envelope.from_domain = author.into();
        let (message_id, annotation) = (format!("{number}@b"), Annotation::default());
        let acceptance = Acceptance { envelope, message_id, number, annotation };
        events.add_acceptance(GroupId(2), number, &acceptance);
    }
    let records = ["1@b", "2@b", "3@b"].map(|id| Record {
        orig: "b@return.example".into(),
        from_domain: "quoted.example".into(),
        ..complaint(None, id, "ann@x.example")
    });
    for record in &records {
        events.add_record(record);
    }
    let late = writer.append(events, AT, &mut state).unwrap();
    let batch = of_late(records.iter(), &late, AT, &mut state).unwrap();
    let expected = ["1 former.example", "1 quoted.example", "1 sender.example"];
    assert_eq!(shown(&batch, &[Label::Sender]), expected);
    let generations = batch.blocks.iter().map(|it| Key::parse(&it.key).unwrap().generation);
    assert_eq!(generations.collect::<Vec<_>>(), [0, 1, 2]);
}

#[test]
fn a_failure_without_an_attempt_is_no_reply_from_format_6() {
    use RecordType::{Bounce, Transient};
    let mail = submitted(&["ann@x.example"]);
    for (kind, dlv_type, cause, format, expected) in [
        (Transient, "smtp", "rate", 6, "1 deferred yes 421 busy"),
        (Transient, "smtp", "", 6, "1 postponed no 421 busy"),
        (Transient, "", "", 6, "1 postponed no 421 busy"),
        (Transient, "http-delivery", "", 6, "1 deferred no 421 busy"),
        (Transient, "smtp", "", 5, "1 deferred no 421 busy"),
        (Bounce, "smtp", "rate", 6, "1 bounced yes 421 busy"),
        (Bounce, "smtp", "", 6, "1 bounced no delivery time expired"),
        (Bounce, "smtp", "", 5, "1 bounced no 421 busy"),
    ] {
        let record = Record {
            dsn_status: "4.4.7 (delivery time expired)".into(),
            dsn_diag: "smtp;421 busy".into(),
            dsn_mta: "mx.x.example".into(),
            dlv_type: dlv_type.into(),
            reply_cause: cause.into(),
            ..Record::of(kind, AT.0, &mail, 0)
        };
        let batch = of_rows(&[], [record].iter(), AT, format);
        assert_eq!(shown(&batch, &[Label::Outcome, Label::Attempted, Label::Reply]), [expected]);
    }
}
