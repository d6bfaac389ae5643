//! Tests of searches by user, and for the events that a report counts.

use convoy_proto::lookups::{Dimension, EventFilter, Outcome, ReportRequest};

use super::*;
use crate::legacy::report_counters::reader as reports;

/// Sends to `to` as `user`, and makes one attempt after `hours`.
fn send(replica: &mut Replica, (user, job, to): (&str, &str, &str), hours: u64, status: &str) {
    let mut envelope = envelope(1, &[to]);
    replica.messages += 1;
    let number = replica.messages;
    let (client, user) = ([192, 0, 2, 9].into(), Some(user.to_owned()));
    let helo = "app.example".to_owned();
    envelope.origin = convoy_message::Origin::Smtp { helo, client, local: client, user, tls: None };
    envelope.job = (!job.is_empty()).then(|| job.to_owned());
    (envelope.id, envelope.received_at) = (MessageId(number.into()), Timestamp(replica.now));
    let (message_id, annotation) = Default::default();
    let acceptance = Acceptance { envelope: envelope.clone(), message_id, number, annotation };
    replica.apply(|events| events.add_acceptance(PARTITION, number, &acceptance));
    replica.wait(hours);
    let (kind, category) = match status.as_bytes()[0] {
        b'2' => (RecordType::Delivery, ""),
        b'4' => (RecordType::Transient, "spam-related"),
        _ => (RecordType::Bounce, "bad-mailbox"),
    };
    let record = Record {
        queue: format!("{}/v", to.split_once('@').unwrap().1),
        dlv_source_ip: format!("198.51.100.{}", number % 2),
        dsn_status: format!("{status} (text)"),
        bounce_cat: category.into(),
        ..Record::of(kind, Timestamp(replica.now), &envelope, 0)
    };
    replica.apply(|events| events.add_record(&record));
}

fn replica() -> Replica {
    let mut replica = Replica::new(settings());
    send(&mut replica, ("app", "spring", "a@one.example"), 0, "2.0.0");
    send(&mut replica, ("app", "", "b@two.example"), 11, "2.0.0");
    send(&mut replica, ("shop", "", "c@one.example"), 1, "4.7.28");
    send(&mut replica, ("shop", "spring", "d@one.example"), 0, "4.7.1");
    send(&mut replica, ("shop", "spring", "e@two.example"), 0, "5.1.1");
    replica
}

/// The first letters of the recipients that a search finds, the newest first.
fn find(replica: &Replica, since_ms: u64, set: impl FnOnce(&mut EventFilter)) -> String {
    let mut filter = EventFilter::default();
    set(&mut filter);
    let query = Query::filtered(request(|it| it.since_ms = since_ms), filter).unwrap();
    let page = search(&replica.state, &query).unwrap().unwrap();
    page.timelines.iter().map(|timeline| &timeline.rcpt[..1]).collect()
}

#[test]
fn each_condition_selects_only_its_events() {
    let replica = replica();
    let delivered = |set: fn(&mut EventFilter)| {
        find(&replica, 0, |it| {
            it.set_outcome(Outcome::Delivered);
            set(it);
        })
    };
    assert_eq!(delivered(|_| ()), "ba");
    assert_eq!(delivered(|it| it.provider = "One.example".into()), "a");
    assert_eq!(delivered(|it| it.source_ip = "198.51.100.0".into()), "b");
    assert_eq!(delivered(|it| it.push_lacks(Dimension::Job)), "b");
    assert_eq!(delivered(|it| it.slower_than_ms = 1000), "b");
    assert_eq!(delivered(|it| it.until_ms = 1001 * HOUR_MS), "a");
    assert_eq!(find(&replica, 0, |it| it.category = "spam-related".into()), "dc");
    let cause = ("spam-related".to_owned(), "4.7.28".to_owned());
    assert_eq!(find(&replica, 0, |it| (it.category, it.status) = cause), "c");
    assert_eq!(find(&replica, 0, |it| it.user = "app".into()), "ba");
    // The acceptance is older than `since`, but the delivery is not.
    assert_eq!(find(&replica, 1001 * HOUR_MS, |it| it.user = "app".into()), "b");
    let unindexed = EventFilter { status: "4.7.1".into(), ..EventFilter::default() };
    assert!(Query::filtered(HistoryRequest::default(), unindexed).is_err());
}

#[test]
fn each_step_of_a_report_agrees_with_the_search_for_it() {
    let replica = replica();
    for span in [0, 1] {
        let request = ReportRequest { span, ..ReportRequest::default() };
        let report = reports::read(&replica.state, &request, Timestamp(replica.now)).unwrap();
        assert_eq!(report.total.map(|it| (it.delivered, it.deferred, it.bounced)), Some((2, 2, 1)));
        for (number, step) in (0..).zip(&report.steps) {
            let since_ms = report.start_ms + number * report.step_ms;
            let found = [Outcome::Delivered, Outcome::Deferred, Outcome::Bounced].map(|outcome| {
                let wanted = (outcome.into(), since_ms + report.step_ms);
                find(&replica, since_ms, |it| (it.outcome, it.until_ms) = wanted).len() as u64
            });
            assert_eq!(found, [step.delivered, step.deferred, step.bounced], "step {number}");
        }
    }
}

/// The replicas of release 0.2.0 must have the same index.
#[test]
fn format_2_indexes_none_of_the_conditions() {
    let mut replica = Replica::new(settings());
    replica.format = 2;
    send(&mut replica, ("app", "", "a@one.example"), 0, "2.0.0");
    assert_eq!(replica.find(|it| it.rcpt = "a@one.example".into()).len(), 1);
    assert_eq!(find(&replica, 0, |it| it.user = "app".into()), "");
    assert_eq!(find(&replica, 0, |it| it.set_outcome(Outcome::Delivered)), "");
}
