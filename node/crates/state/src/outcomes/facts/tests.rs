//! Tests of what is counted, and under which labels.

use convoy_base::id::MessageId;
use convoy_message::annotation::SentCopy;
use convoy_message::{RecordType, ReportFields};
use convoy_schema::accounting::EventDetails;
use convoy_schema::erasure::Subject;

use super::*;
use crate::erasure::{Person, queue};
use crate::machine::Memory;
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
        let batch = of_rows(&[mail], records.iter(), AT);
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
        let batch = of_rows(&[mail], [record].iter(), AT);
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
    let batch = of_rows(&[], [record].iter(), AT);
    assert_eq!(shown(&batch, &labels), ["1 deleted shop x.example sender.example"]);
}
