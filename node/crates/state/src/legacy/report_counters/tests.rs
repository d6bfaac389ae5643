use convoy_proto::accounting::EventDetails;
use convoy_proto::admin::HistoryEvent;
use convoy_proto::events::EventType;

use convoy_proto::lookups::{
    ReportReply, ReportRequest, ReportRow, ReportSpan, ReportStep, Subject,
};

use super::reader::read;
use super::*;
use crate::machine::Memory;
use crate::statistics::DAY_MS;

const NOW: Timestamp = Timestamp(20_000 * DAY_MS + 12 * HOUR_MS + 1000);

fn count(
    events: &[RecipientEvent],
    now: Timestamp,
    changes: &mut dyn Changes,
) -> Result<(), MachineError> {
    add(sums(events, now), now, changes)
}

fn event(tenant: &str, job: &str, kind: EventType, status: &str) -> RecipientEvent {
    let shown = HistoryEvent {
        queue: "big.rollup/v".into(),
        source_ip: if kind == EventType::OutOfBand { "" } else { "192.0.2.1" }.into(),
        status: status.into(),
        ..HistoryEvent::default()
    };
    let details = EventDetails {
        r#type: kind.into(),
        at_ms: NOW.0,
        accepted_ms: NOW.0,
        bounce_category: "other".into(),
        ..EventDetails::default()
    };
    RecipientEvent {
        tenant: tenant.into(),
        job: job.into(),
        rcpt: "ann@Own.example".into(),
        event: Some(shown),
        details: Some(details),
        ..RecipientEvent::default()
    }
}

fn delivery(age_ms: u64, delay_ms: u64) -> RecipientEvent {
    let mut event = event("", "", EventType::Delivery, "2.0.0");
    let details = event.details.as_mut().unwrap();
    (details.at_ms, details.accepted_ms) = (NOW.0 - age_ms, NOW.0 - age_ms - delay_ms);
    event
}

fn report(state: &Memory, set: impl FnOnce(&mut ReportRequest)) -> ReportReply {
    let mut request = ReportRequest::default();
    set(&mut request);
    read(state, &request, NOW).unwrap()
}

/// Each row as its subject and its deliveries, deferrals and bounces of both kinds.
fn table(state: &Memory, by: Dimension) -> Vec<String> {
    let line = |row: ReportRow| {
        let name =
            row.subject.map_or_else(|| "*".into(), |it| format!("{}:{}", it.tenant, it.name));
        let it = row.figures.unwrap();
        format!("{name} {} {} {}", it.delivered, it.deferred, it.bounced + it.remote_bounces)
    };
    report(state, |it| it.set_by(by)).rows.into_iter().map(line).collect()
}

#[test]
fn every_dimension_adds_up_to_the_same_outcomes() {
    let mut state = Memory::default();
    let events = [
        event("a", "j", EventType::Injection, ""),
        event("a", "j", EventType::Delay, "4.7.28"),
        event("a", "j", EventType::Delay, "4.7.28"),
        event("a", "j", EventType::Bounce, "5.1.1"),
        event("a", "", EventType::PolicyRejection, "5.7.1"),
        event("b", "j", EventType::Delivery, "2.0.0"),
        event("b", "j", EventType::OutOfBand, "5.2.2"),
    ];
    for part in events.chunks(2) {
        count(part, NOW, &mut state).unwrap();
    }
    for (by, expected) in [
        (Dimension::Provider, [":big.rollup 1 2 1", ":own.example 0 0 1"]),
        (Dimension::Source, [":192.0.2.1 1 2 1", ": 0 0 1"]),
        (Dimension::Tenant, [":a 0 2 1", ":b 1 0 1"]),
        (Dimension::Job, ["a:j 0 2 1", "b:j 1 0 1"]),
    ] {
        assert_eq!(table(&state, by), expected, "{by:?}");
    }
    let best = report(&state, |it| {
        (it.by, it.sort, it.max_items) = (Dimension::Tenant.into(), Outcome::Delivered.into(), 1);
    });
    assert_eq!((best.rows.len(), best.total_rows), (1, 2));
    assert_eq!(best.rows[0].subject.as_ref().unwrap().name, "b");

    let subject = Subject { name: "j".into(), tenant: "a".into() };
    let job = report(&state, |it| (it.by, it.subject) = (Dimension::Job.into(), Some(subject)));
    let causes: Vec<_> =
        job.causes.iter().map(|it| (it.outcome(), &*it.status, it.count)).collect();
    assert_eq!(causes, [(Outcome::Deferred, "4.7.28", 2), (Outcome::Bounced, "5.1.1", 1)]);
    assert_eq!(job.causes[0].description, "mail flood detected");
    assert!(job.rows.is_empty() && job.steps.last() == job.total.as_ref());
}

#[test]
fn an_event_counts_in_its_own_step_until_that_is_removed() {
    let mut state = Memory::default();
    let ages = [0, 23 * HOUR_MS, 24 * HOUR_MS, 7 * DAY_MS, 29 * DAY_MS, 30 * DAY_MS];
    count(&ages.map(|age| delivery(age, 0)), NOW, &mut state).unwrap();
    for (span, steps, expected) in [
        (ReportSpan::Day, 24, &[(0, 1), (23, 1)][..]),
        (ReportSpan::Week, 7, &[(5, 2), (6, 1)]),
        (ReportSpan::Month, 30, &[(0, 1), (22, 1), (28, 2), (29, 1)]),
    ] {
        let reply = report(&state, |it| it.set_span(span));
        let used = reply.steps.iter().map(|it| it.delivered).enumerate().filter(|it| it.1 > 0);
        assert_eq!((reply.steps.len(), used.collect::<Vec<_>>().as_slice()), (steps, expected));
        let end_ms = reply.start_ms + reply.step_ms * steps as u64;
        assert!((end_ms - reply.step_ms..end_ms).contains(&NOW.0));
    }
    count(&[], Timestamp(NOW.0 + 30 * DAY_MS), &mut state).unwrap();
    assert!(state.scan(Table::State, PREFIX, b"reports0", 1).unwrap().is_empty());
}

#[test]
fn a_range_is_widened_to_the_finest_steps_that_are_kept() {
    let mut state = Memory::default();
    count(&[0, 2 * HOUR_MS, DAY_MS, 2 * DAY_MS].map(|age| delivery(age, 0)), NOW, &mut state)
        .unwrap();
    let today = 20_000 * DAY_MS;
    for (since_ms, until_ms, step, expected) in [
        (today - DAY_MS, today, ReportStep::Unspecified, (DAY_MS, 1, 1, false)),
        (0, today, ReportStep::Unspecified, (DAY_MS, 1, 1, false)),
        (today, 0, ReportStep::Unspecified, (HOUR_MS, 13, 2, false)),
        (today, u64::MAX, ReportStep::Day, (DAY_MS, 1, 2, false)),
        (NOW.0 - 2 * HOUR_MS, NOW.0 - HOUR_MS, ReportStep::Unspecified, (HOUR_MS, 2, 1, false)),
        (NOW.0 - DAY_MS, 0, ReportStep::Unspecified, (HOUR_MS, 24, 2, true)),
        (1, 0, ReportStep::Unspecified, (DAY_MS, 30, 4, true)),
        (1, 2, ReportStep::Unspecified, (DAY_MS, 0, 0, true)),
        (u64::MAX, 0, ReportStep::Unspecified, (HOUR_MS, 0, 0, false)),
    ] {
        let reply = report(&state, |it| {
            (it.since_ms, it.until_ms, it.step) = (since_ms, until_ms, step.into());
        });
        let delivered = reply.total.unwrap().delivered;
        let found = (reply.step_ms, reply.steps.len(), delivered, reply.starts_late);
        assert_eq!(found, expected, "{since_ms}..{until_ms}");
    }
}

#[test]
fn names_select_a_rollup_with_its_domain_and_the_job_of_every_tenant() {
    let mut state = Memory::default();
    let events = [
        event("a", "j", EventType::Delivery, "2.0.0"),
        event("b", "j", EventType::OutOfBand, "5.2.2"),
        event("b", "k", EventType::Delivery, "2.0.0"),
    ];
    count(&events, NOW, &mut state).unwrap();
    for (by, names, expected) in [
        (Dimension::Provider, "Own.example big.rollup", (2, 2, 1)),
        (Dimension::Job, "j", (2, 1, 1)),
        (Dimension::Tenant, "c", (0, 0, 0)),
    ] {
        let names: Vec<String> = names.split(' ').map(str::to_owned).collect();
        let reply = report(&state, |it| (it.by, it.names) = (by.into(), names));
        let total = reply.total.unwrap();
        assert_eq!((reply.rows.len(), total.delivered, total.remote_bounces), expected, "{by:?}");
    }
}

#[test]
fn a_delay_is_in_the_first_bucket_that_it_does_not_exceed() {
    let mut state = Memory::default();
    for delay_ms in [0, 1000, 1001, 10 * DAY_MS] {
        count(&[delivery(0, delay_ms)], NOW, &mut state).unwrap();
    }
    let reply = report(&state, |_| ());
    let delays = reply.total.unwrap().delays;
    assert_eq!((delays[0], delays[1], delays[reply.delay_bounds_ms.len()]), (2, 1, 1));
}

#[test]
fn too_many_jobs_or_causes_lose_no_count_and_take_no_row_from_another_tenant() {
    let mut state = Memory::default();
    let deferral = |tenant: &str, number: u32| {
        event(tenant, &format!("{number:04}"), EventType::Delay, &format!("4.0.{number}"))
    };
    let flood: Vec<_> = (0..MAX_NAMES + 7).map(|number| deferral("a", number)).collect();
    count(&flood, NOW, &mut state).unwrap();
    count(&[deferral("b", 0)], NOW, &mut state).unwrap();
    let jobs = table(&state, Dimension::Job);
    assert_eq!(jobs.len(), MAX_NAMES as usize + 2);
    assert_eq!([&jobs[0], &jobs[jobs.len() - 1]], ["* 0 7 0", "b:0000 0 1 0"]);
    let causes = report(&state, |_| ()).causes;
    assert_eq!(causes.len(), STORED_CAUSES + 1);
    assert_eq!(causes.iter().map(|it| it.count).sum::<u64>(), u64::from(MAX_NAMES) + 8);

    let many: Vec<_> = (0..MAX_SUBJECTS).map(|number| deferral(&number.to_string(), 0)).collect();
    count(&many, NOW, &mut state).unwrap();
    assert_eq!(table(&state, Dimension::Job).len(), MAX_SUBJECTS as usize + 1);
}
