use convoy_proto::admin::HistoryEvent;

use convoy_proto::lookups::{StatisticsRequest, StatisticsRow};

use super::reader::read;
use super::*;
use crate::machine::Memory;
use crate::statistics::{DAY_MS, DEFAULT_DAYS, events_in};

const TODAY: u32 = 20_000;

fn noon(day: u32) -> Timestamp {
    Timestamp(u64::from(day) * DAY_MS + DAY_MS / 2)
}

fn event(tenant: &str, job: &str, queue: &str, kind: EventType) -> RecipientEvent {
    RecipientEvent {
        tenant: tenant.into(),
        job: job.into(),
        rcpt: "ann@Own.example".into(),
        event: Some(HistoryEvent { queue: format!("{queue}/v"), ..HistoryEvent::default() }),
        details: Some(EventDetails {
            r#type: kind.into(),
            at_ms: noon(TODAY).0,
            bounce_category: "bad-mailbox".into(),
            ..EventDetails::default()
        }),
        ..RecipientEvent::default()
    }
}

fn request(tenant: &str, by: Grouping) -> StatisticsRequest {
    StatisticsRequest { tenant: tenant.into(), by: by.into(), ..StatisticsRequest::default() }
}

/// Each row as its label and its number of events.
fn rows(state: &Memory, request: &StatisticsRequest, day: u32) -> Vec<String> {
    let line = |row: StatisticsRow| {
        let name = row.day.map(|day| day.to_string()).or(row.name).unwrap_or_else(|| "*".into());
        let tenant = row.tenant.map(|tenant| tenant + ":").unwrap_or_default();
        format!("{tenant}{name} {}", events_in(row.counts.unwrap()))
    };
    read(state, request, noon(day)).unwrap().unwrap().rows.into_iter().map(line).collect()
}

#[test]
fn a_tenant_has_only_its_own_rows_in_each_grouping() {
    let mut state = Memory::default();
    let events = [
        event("a", "welcome", "big.rollup", EventType::Injection),
        event("a", "welcome", "big.rollup", EventType::Delay),
        event("a", "welcome", "big.rollup", EventType::Bounce),
        event("a", "", "{suppressed:tenant}", EventType::PolicyRejection),
        event("a", "welcome", "processor.example", EventType::OutOfBand),
        event("a", "generated", "big.rollup", EventType::Unspecified),
        event("ab", "welcome", "secret.example", EventType::Delivery),
    ];
    for part in events.chunks(2) {
        count(part, (noon(TODAY), true), &mut state).unwrap();
    }
    for (tenant, by, expected) in [
        ("a", Grouping::Day, &["20000 5"][..]),
        ("a", Grouping::Provider, &["big.rollup 3", "own.example 2"]),
        ("a", Grouping::Job, &["a:welcome 4", "a: 1"]),
        ("a", Grouping::BounceCategory, &["bad-mailbox 2"]),
        ("ab", Grouping::Job, &["ab:welcome 1"]),
        ("ab", Grouping::BounceCategory, &[]),
        ("b", Grouping::Day, &[]),
        ("", Grouping::Day, &["20000 6"]),
        ("", Grouping::Job, &["a:welcome 4", "a: 1", "ab:welcome 1"]),
    ] {
        assert_eq!(rows(&state, &request(tenant, by), TODAY), expected, "{tenant} {by:?}");
    }
    let first = StatisticsRequest { max_items: 1, ..request("a", Grouping::Job) };
    let reply = read(&state, &first, noon(TODAY)).unwrap().unwrap();
    let ones = Counts { accepted: 1, deferred: 1, bounced: 1, ..Counts::default() };
    let total = Some(Counts { suppressed: 1, remote_bounces: 1, ..ones });
    assert_eq!((reply.rows.len(), reply.total_rows, reply.total), (1, 2, total));
    let successor = StatisticsRequest { not_before_ms: noon(TODAY).0 + 1, ..first };
    assert!(rows(&state, &successor, TODAY).is_empty());
}

#[test]
fn a_tenant_with_too_many_jobs_loses_no_count_and_takes_no_row_from_another() {
    let mut state = Memory::default();
    let delivery = |tenant, job: &str| event(tenant, job, "x.example", EventType::Delivery);
    let flood: Vec<_> = (0..MAX_NAMES + 7).map(|n| delivery("a", &format!("{n:04}"))).collect();
    count(&flood, (noon(TODAY), true), &mut state).unwrap();
    let long = "x".repeat(MAX_NAME_BYTES + 1);
    let later = [delivery("a", "0000"), delivery("b", "welcome"), delivery("b", &long)];
    count(&later, (noon(TODAY), true), &mut state).unwrap();
    let jobs = rows(&state, &request("a", Grouping::Job), TODAY);
    assert_eq!(jobs.len(), MAX_NAMES as usize + 1);
    assert_eq!(jobs[..2], ["a:* 7", "a:0000 2"]);
    assert_eq!(rows(&state, &request("b", Grouping::Job), TODAY), ["b:* 1", "b:welcome 1"]);
}

#[test]
fn a_late_event_counts_on_its_own_day_until_that_day_is_removed() {
    let mut state = Memory::default();
    let late = [event("a", "", "x.example", EventType::Delivery)];
    let last_day = TODAY + KEPT_DAYS - 1;
    count(&late, (noon(last_day), true), &mut state).unwrap();
    let recent = request("a", Grouping::Day);
    let all = StatisticsRequest { first_day: Some(0), last_day: Some(u32::MAX), ..recent.clone() };
    assert_eq!(rows(&state, &all, last_day), ["20000 1"]);
    assert_eq!(rows(&state, &recent, TODAY + DEFAULT_DAYS - 1), ["20000 1"]);
    assert!(rows(&state, &recent, TODAY + DEFAULT_DAYS).is_empty());
    count(&late, (noon(last_day + 1), true), &mut state).unwrap();
    assert!(state.scan(Table::State, &day_key(0), &day_key(u32::MAX), 1).unwrap().is_empty());
}

#[test]
fn a_row_that_counts_earlier_mail_is_hidden_from_a_later_tenant_of_that_name() {
    let created = noon(TODAY).0 - 10;
    let complaint = |job: &str, accepted_ms: u64| {
        let mut event = event("a", job, "x.example", EventType::SpamComplaint);
        event.details.as_mut().unwrap().accepted_ms = accepted_ms;
        event
    };
    let mut state = Memory::default();
    for (job, accepted_ms) in [("both", created - 1), ("both", created), ("new", created)] {
        count(&[complaint(job, accepted_ms)], (noon(TODAY), true), &mut state).unwrap();
    }
    let of_successor = |by| StatisticsRequest { not_before_ms: created, ..request("a", by) };
    assert_eq!(rows(&state, &of_successor(Grouping::Job), TODAY), ["a:new 1"]);
    assert!(rows(&state, &of_successor(Grouping::Day), TODAY).is_empty());
    assert_eq!(rows(&state, &request("a", Grouping::Day), TODAY), ["20000 3"]);
}
