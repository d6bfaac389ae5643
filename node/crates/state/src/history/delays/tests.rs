use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, MessageId};
use convoy_message::{Schedule, Span};
use convoy_proto::accounting::privacy::Method;
use convoy_proto::accounting::{Annotation, HistorySettings, Privacy};
use convoy_proto::admin::{HistoryEvent, HistoryEventKind as Kind, Timeline};
use convoy_proto::delays::{Delay, DelayCause, DelayReport};
use convoy_proto::objects::{Pause, PauseNote, PauseTarget};

use super::rows::{DAY_MS, ROW_DELAYS_MAX};
use super::{read, report, rows};
use crate::codec::Acceptance;
use crate::history::{NewEvents, Writer};
use crate::machine::Memory;
use crate::testing::envelope;

const ID: MessageId = MessageId(7);
const QUEUE: &str = "x.example/v";
const RCPT: &str = "bob@x.example";
/// Times count seconds from 100 s before a midnight, so that most delays span two rows.
const START_MS: u64 = 1000 * DAY_MS - 100_000;
const NOW_S: u64 = 5000;

const fn at(seconds: u64) -> Timestamp {
    Timestamp(START_MS + seconds * 1000)
}

fn settings() -> HistorySettings {
    HistorySettings { max_bytes: 1 << 30, max_age_ms: 7 * DAY_MS, privacy: None }
}

fn stored(settings: HistorySettings, format: u32, add: impl FnOnce(&mut NewEvents)) -> Memory {
    let mut state = Memory::default();
    let mut writer = Writer::open(&state, Some(settings)).unwrap();
    let mut events = writer.begin(format).unwrap();
    add(&mut events);
    writer.append(events, (at(0), 7), &mut state).unwrap();
    state
}

fn add_all(reports: &[DelayReport]) -> impl FnOnce(&mut NewEvents) + '_ {
    move |events| reports.iter().for_each(|it| events.add_delay(it.clone()))
}

/// A recipient of the job `news` of the tenant `acme`.
fn timeline(accepted_s: u64, delivered_s: Option<u64>) -> Timeline {
    let event = |kind: Kind, seconds| HistoryEvent {
        kind: kind.into(),
        at_ms: at(seconds).0,
        queue: QUEUE.to_owned(),
        ..HistoryEvent::default()
    };
    let mut events = vec![event(Kind::Accepted, accepted_s)];
    events.extend(delivered_s.map(|seconds| event(Kind::Delivered, seconds)));
    let (id, rcpt, job, tenant) = (ID.to_string(), RCPT.into(), "news".into(), "acme".into());
    Timeline { id, rcpt, job, tenant, events, ..Timeline::default() }
}

fn delays(state: &Memory, timeline: Timeline) -> Vec<Delay> {
    read(state, &[timeline], at(NOW_S)).unwrap().timelines.remove(0).delays
}

/// Each delay as `name since-until`, without the end if it continues.
fn outline(state: &Memory, timeline: Timeline) -> String {
    let seconds = |ms: u64| ms.checked_sub(START_MS).map(|ms| (ms / 1000).to_string());
    let seconds = |ms: u64| seconds(ms).unwrap_or_default();
    let one =
        |it: &Delay| format!("{} {}-{}", it.name(), seconds(it.since_ms), seconds(it.until_ms));
    delays(state, timeline).iter().map(one).collect::<Vec<_>>().join(", ")
}

fn check(reports: &[DelayReport], timeline: Timeline, expected: &str) {
    assert_eq!(outline(&stored(settings(), 3, add_all(reports)), timeline), expected);
}

fn failure(queue: &str, status: &str, since_s: u64, retry_s: u64) -> DelayReport {
    let delay = report::delay(DelayCause::QueueFailure, (at(since_s), at(retry_s)), "refused");
    report::of_queue(&queue.parse().unwrap(), Delay { status: status.into(), ..delay }, at(since_s))
}

fn recovery(seconds: u64) -> DelayReport {
    report::end_of(failure(QUEUE, "", 0, 0), at(seconds))
}

fn limit(since_s: u64, until_s: u64) -> DelayReport {
    let delay = report::delay(DelayCause::Limit, (at(since_s), at(until_s)), "max-msg-rate");
    report::of_queue(&QUEUE.parse().unwrap(), delay, at(until_s))
}

#[test]
fn the_failures_of_a_queue_are_one_delay_for_each_recipient_that_waited() {
    let (first, again) = (failure(QUEUE, "4.4.1", 10, 610), failure(QUEUE, "4.4.1", 640, 1240));
    let dead = [first.clone(), again.clone(), failure("y.example/v", "4.4.1", 0, 9000)];
    check(&dead, timeline(5, Some(1250)), "queue-failure 10-1240");
    check(&dead, timeline(700, Some(900)), "queue-failure 700-900");
    check(&dead, timeline(0, Some(5)), "");
    check(&[first.clone(), recovery(50)], timeline(60, Some(90)), "");
    check(&[first.clone(), recovery(200)], timeline(0, Some(900)), "queue-failure 10-200");
    let twice = [first.clone(), recovery(600), again];
    check(&twice, timeline(0, Some(700)), "queue-failure 10-600, queue-failure 640-700");
    let changed = [first, failure(QUEUE, "4.4.3", 300, 9000)];
    check(&changed, timeline(0, None), "queue-failure 10-300, queue-failure 300-");
}

#[test]
fn the_waits_for_a_limit_are_joined_and_do_not_count_for_mail_that_passed_at_once() {
    let waits = [limit(10, 70), limit(12, 71), limit(70, 130), limit(500, 510)];
    check(&waits, timeline(20, Some(505)), "limited 20-130, limited 500-505");
    check(&waits, timeline(50, Some(50)), "");
}

#[test]
fn a_limit_does_not_count_while_the_recipient_is_held() {
    let hold = |is_held, seconds| report::of_hold(ID, RCPT.into(), is_held, at(seconds));
    let waits = [hold(true, 10), limit(20, 30), hold(false, 50), limit(60, 70)];
    check(&waits, timeline(0, Some(80)), "held 10-50, limited 60-70");
}

#[test]
fn a_queue_does_not_delay_a_recipient_that_has_left_it() {
    let mut moved = timeline(0, None);
    let (kind, queue) = (Kind::Deferred.into(), "x.example/w".to_owned());
    moved.events.push(HistoryEvent { kind, at_ms: at(300).0, queue, ..HistoryEvent::default() });
    check(&[failure(QUEUE, "4.4.1", 10, 9000)], moved, "queue-failure 10-300");
}

#[test]
fn a_pause_delays_only_the_mail_that_it_selects() {
    use PauseTarget::{Job, Queue, SuspendedTenant, Tenant};
    for (target, name, tenant, expected) in [
        (Queue, "*/v", None, "paused 10-200"),
        (Queue, "x.example/w", None, ""),
        (Job, "ne*", None, "paused 10-200"),
        (Job, "other", None, ""),
        (Job, "news", Some("acme"), "paused 10-200"),
        (Job, "news", Some("beta"), ""),
        (Tenant, "acme", None, "paused 10-200"),
        (SuspendedTenant, "acme", None, "suspended 10-200"),
        (SuspendedTenant, "beta", None, ""),
    ] {
        let note = Some(PauseNote { author: "ann".into(), since: at(10).0, ..Default::default() });
        let tenant = tenant.map(str::to_owned);
        let pause = Pause { target: target.into(), name: name.into(), note, tenant };
        let seen = |seconds| report::of_pause(pause.clone(), at(seconds), at(1200));
        let ended = |seconds| report::end_of(seen(11), at(seconds));
        check(&[seen(11), seen(12), ended(200), ended(201)], timeline(0, Some(300)), expected);
    }
}

#[test]
fn a_hold_lasts_until_its_own_recipient_is_released() {
    let hold =
        |rcpt: &str, is_held, seconds| report::of_hold(ID, rcpt.into(), is_held, at(seconds));
    let twice = [hold(RCPT, true, 10), hold(RCPT, false, 200), hold(RCPT, true, 300)];
    check(&twice, timeline(0, None), "held 10-200, held 300-");
    check(&[hold(RCPT, true, 10), hold("ann@x.example", false, 20)], timeline(0, None), "held 10-");
    check(&[hold("ann@x.example", true, 10)], timeline(0, None), "");
}

#[test]
fn a_message_brings_its_schedule_and_the_hold_of_a_filter() {
    let mut envelope = envelope(1, &[RCPT]);
    (envelope.id, envelope.received_at) = (ID, at(0));
    envelope.hold_reason = Some("held by content filter av".into());
    let spans =
        [(400, 500), (50, 60)].map(|(from, until)| Span { from: at(from), until: at(until) });
    envelope.schedule = Schedule::new(spans.into()).map(Box::new);
    let (message_id, annotation) = (String::new(), Annotation::default());
    let acceptance = Acceptance { envelope, message_id, number: 0, annotation };
    let hold = |is_held, seconds| report::of_hold(ID, RCPT.into(), is_held, at(seconds));
    let (release, held_again) = ([hold(false, 70)], [hold(true, 20), hold(false, 70)]);
    for (format, expected) in [(3, "held 0-70, scheduled 0-50, scheduled 60-400"), (2, "")] {
        let state = stored(settings(), format, |events| {
            events.add_acceptance(GroupId(2), 1, &acceptance);
            add_all(&release)(events);
        });
        assert_eq!(outline(&state, timeline(0, Some(401))), expected);
    }
    let state = stored(settings(), 3, |events| {
        events.add_acceptance(GroupId(2), 1, &acceptance);
        add_all(&held_again)(events);
    });
    assert!(outline(&state, timeline(0, Some(401))).starts_with("held 0-70, "));
}

#[test]
fn a_held_recipient_is_stored_as_the_privacy_policy_says() {
    let privacy = Privacy { method: Some(Method::Text("hidden".into())) };
    let rcpt = crate::privacy::Privacy::new(&privacy).address(RCPT);
    let held = [report::of_hold(ID, RCPT.into(), true, at(10))];
    let state = stored(HistorySettings { privacy: Some(privacy), ..settings() }, 3, add_all(&held));
    assert_eq!(outline(&state, timeline(0, None)), "");
    assert_eq!(outline(&state, Timeline { rcpt, ..timeline(0, None) }), "held 10-");
}

#[test]
fn rows_and_replies_keep_the_longest_delays_and_old_rows_are_removed() {
    let mut waits = vec![limit(100, 200)];
    waits.extend((0..400).map(|n| limit(300 + n * 10, 302 + n * 10)));
    let mut state = stored(settings(), 3, add_all(&waits));
    let row = rows::load(&state, 1000, &format!("queue/{QUEUE}")).unwrap();
    assert_eq!(row.len(), ROW_DELAYS_MAX);
    let shown = delays(&state, timeline(0, None));
    assert_eq!((shown.len(), shown[0].since_ms), (20, at(100).0));
    rows::remove_before(1001 * DAY_MS, &mut state);
    assert_eq!(delays(&state, timeline(0, None)).len(), 20);
    rows::remove_before(1002 * DAY_MS, &mut state);
    assert!(delays(&state, timeline(0, None)).is_empty());
}
