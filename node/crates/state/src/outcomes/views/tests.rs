use std::sync::Arc;

use convoy_proto::accounting::{EventDetails, RecipientEvent};
use convoy_proto::admin::HistoryEvent;
use convoy_proto::events::EventType;
use convoy_proto::lookups::{ReportSpan, Subject};
use convoy_proto::outcomes::Block;

use super::*;
use crate::format::FORMAT;
use crate::legacy::{carry, daily_counters, report_counters};
use crate::machine::{Memory, Table};
use crate::outcomes::block;
use crate::outcomes::layout::{BLOCKS, Key};
use crate::outcomes::writer::Writer;
use crate::undecodable::decode_or_log;

const NOW: Timestamp = Timestamp(20_000 * DAY_MS + 12 * HOUR_MS + 1000);
const EVENTS: u64 = 300;

fn event(mut seed: u64) -> RecipientEvent {
    use EventType::{Bounce, Delay, Delivery, Injection, OutOfBand, SpamComplaint};
    let mut pick = |choices: u64| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        usize::try_from((seed >> 33) % choices).unwrap()
    };
    let at_ms = NOW.0 - [0, 23 * HOUR_MS, 5 * DAY_MS, 45 * DAY_MS][pick(4)];
    RecipientEvent {
        tenant: ["", "a", "ab"][pick(3)].into(),
        job: ["", "News"][pick(2)].into(),
        rcpt: "ann@Own.example".into(),
        event: Some(HistoryEvent {
            queue: format!("p{}.example/v", pick(2)),
            source_ip: format!("192.0.2.{}", pick(2)),
            status: format!("5.1.{}", pick(2)),
            ..HistoryEvent::default()
        }),
        details: Some(EventDetails {
            r#type: [Injection, Delivery, Delay, Bounce, OutOfBand, SpamComplaint][pick(6)].into(),
            at_ms,
            accepted_ms: at_ms - [0, 1000, 1001, 3 * DAY_MS][pick(4)],
            bounce_category: ["other", "bad-mailbox"][pick(2)].into(),
            ..EventDetails::default()
        }),
        ..RecipientEvent::default()
    }
}

fn format_4() -> Memory {
    let (mut state, events) = (Memory::default(), (0..EVENTS).map(event).collect::<Vec<_>>());
    daily_counters::count(&events, (NOW, true), &mut state).unwrap();
    state
}

/// Converts single hours and tenants first, and then the rest at once.
fn upgraded(single_steps: u32) -> Memory {
    let mut state = format_4();
    for _ in 0..single_steps {
        carry::convert((1, FORMAT), 1, &mut state).unwrap();
    }
    assert!(carry::is_needed(&state).unwrap());
    Writer::default().append(Vec::new(), 0, (NOW, 1, FORMAT), &mut state).unwrap();
    assert!(!carry::is_needed(&state).unwrap());
    state
}

fn created_at(at_ms: u64) -> Created {
    Arc::new(move |tenant| if tenant == "a" { at_ms } else { 0 })
}

#[test]
fn reports_are_the_same_after_the_carry_over() {
    let (old, states) = (format_4(), [upgraded(0), upgraded(9)]);
    let names = ["", "P1.example", "192.0.2.1", "a", "News"];
    for (by, name) in report_counters::DIMENSIONS.into_iter().zip(names) {
        for span in [ReportSpan::Day, ReportSpan::Month] {
            let all =
                ReportRequest { by: by.into(), span: span.into(), ..ReportRequest::default() };
            let subject = Some(Subject { name: name.into(), tenant: "a".into() });
            let names = if name.is_empty() { Vec::new() } else { vec![name.to_owned()] };
            for request in [
                ReportRequest { subject, ..all.clone() },
                ReportRequest { names, ..all.clone() },
                ReportRequest { since_ms: u64::MAX, ..all.clone() },
                all,
            ] {
                let [whole, parts] = states
                    .each_ref()
                    .map(|state| report(state, &request, &created_at(0), NOW).unwrap().unwrap());
                let old = report_counters::reader::read(&old, &request, NOW).unwrap();
                let [old, whole, parts] = [old, whole, parts].map(|mut reply| {
                    reply
                        .causes
                        .sort_by_key(|it| (it.outcome, it.category.clone(), it.status.clone()));
                    reply
                });
                assert_eq!(old.causes.is_empty(), request.since_ms > 0, "{request:?}");
                assert_eq!(
                    whole,
                    ReportReply { kept_days: layout::MAX_DAYS, ..old },
                    "{request:?}"
                );
                assert_eq!(parts, whole, "{request:?}");
            }
        }
    }
}

#[test]
fn statistics_are_the_same_after_the_carry_over() {
    let (old, new) = (format_4(), upgraded(9));
    for by in [Grouping::Day, Grouping::Provider, Grouping::Job, Grouping::BounceCategory] {
        for (tenant, first_day) in [("", None), ("", Some(0)), ("a", Some(0))] {
            let (tenant, by) = (tenant.to_owned(), i32::from(by));
            let request =
                StatisticsRequest { tenant, by, first_day, ..StatisticsRequest::default() };
            let old = daily_counters::reader::read(&old, &request, NOW).unwrap().unwrap();
            let new = statistics(&new, &request, &created_at(0), NOW).unwrap().unwrap();
            assert!(old.total_rows > 1);
            assert_eq!(new, old, "{request:?}");
        }
    }
}

#[test]
fn the_carried_days_of_every_projection_have_all_events() {
    let mut totals = layout::PROJECTIONS.map(|_| 0_u64);
    for row in upgraded(9).scan(Table::State, BLOCKS[0], BLOCKS[1], usize::MAX).unwrap() {
        let key = Key::parse(&row.key).unwrap();
        let block: Block = decode_or_log(row.value.as_slice()).unwrap();
        assert!(block::is_valid(&key, &block, FORMAT), "{key:?}");
        if key.step == Step::Day {
            totals[key.projection as usize] +=
                block::cells(&block, key.projection).map(|cell| cell.count).sum::<u64>();
        }
    }
    assert_eq!(totals, layout::PROJECTIONS.map(|_| EVENTS));
}

#[test]
fn a_new_tenant_does_not_inherit_the_carried_figures_of_its_name() {
    let (state, created) = (upgraded(0), created_at(NOW.0 + 1));
    let request = ReportRequest { by: Dimension::Tenant.into(), ..ReportRequest::default() };
    let rows = report(&state, &request, &created, NOW).unwrap().unwrap().rows;
    let mut names: Vec<_> = rows
        .iter()
        .map(|row| (row.subject.as_ref().unwrap().name.as_str(), row.is_former_tenant))
        .collect();
    names.sort_unstable();
    assert_eq!(names, [("", false), ("a", true), ("ab", false)]);
    let own = StatisticsRequest { tenant: "a".into(), ..StatisticsRequest::default() };
    assert_eq!(statistics(&state, &own, &created, NOW).unwrap().unwrap().total_rows, 0);
}
