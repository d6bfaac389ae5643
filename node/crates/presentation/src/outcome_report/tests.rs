//! Tests of the ranges of questions, and of the tables of their answers.

use convoy_proto::labels;
use convoy_proto::lookups::{Counts, LabelValue, OutcomeGroup, OutcomesReply, PeriodSum};
use convoy_proto::outcomes::Label;

use super::*;

/// Tuesday, 2026-03-31 12:00:00.5 UTC. Europe's clocks went forward two days before.
const NOW_MS: u64 = 1_774_958_400_500;

/// A question from words such as `since=today`.
fn question(words: &str) -> Question {
    let mut question = Question::default();
    for word in words.split_whitespace() {
        match word.split_once('=') {
            None => question.compare = true,
            Some(("since", text)) => question.since = text.into(),
            Some(("until", text)) => question.until = text.into(),
            Some(("zone", text)) => question.time_zone = text.into(),
            Some(("by", text)) => question.by = text.split(',').map(String::from).collect(),
            Some((label, value)) => {
                question.filters.push(labels::filter(labels::parse(label).unwrap(), &[value]));
            }
        }
    }
    question
}

fn plan(words: &str) -> Plan {
    question(words).plan(NOW_MS).unwrap()
}

fn utc(bounds_ms: &[u64]) -> String {
    Vec::from_iter(bounds_ms.iter().map(|ms| crate::report::utc(*ms, "%m-%d %H:%M"))).join(", ")
}

#[test]
fn a_name_or_date_is_a_whole_period_in_the_time_zone() {
    for (time, zone, expected) in [
        ("yesterday", "", "03-30 00:00, 03-31 00:00"),
        ("Tuesday", "", "03-31 00:00, 04-01 00:00"),
        ("wednesday", "-08:00", "03-25 08:00, 03-26 08:00"),
        ("sunday", "Europe/Berlin", "03-28 23:00, 03-29 22:00"),
        ("last-week", "", "03-23 00:00, 03-30 00:00"),
        ("last-month", "+05:45", "01-31 18:15, 02-28 18:15"),
        ("last-month", "+13:00", "02-28 11:00, 03-31 11:00"),
        ("2025-12", "", "12-01 00:00, 01-01 00:00"),
        ("2026-3-5T14", "+05:45", "03-05 08:15, 03-05 09:15"),
    ] {
        let plan = plan(&format!("since={time} until={time} zone={zone}"));
        assert_eq!(utc(&plan.request.bounds_ms), expected, "{time} {zone}");
    }
    assert_eq!(utc(&plan("").request.bounds_ms), "03-30 13:00, 03-31 13:00");
}

#[test]
fn the_previous_period_is_whole_units_earlier() {
    for (words, expected) in [
        ("since=this-week", "03-23 00:00, 03-24 12:00"),
        ("since=this-month", "02-01 00:00, 03-01 00:00"),
        ("since=last-month until=last-month", "01-01 00:00, 02-01 00:00"),
        ("since=1d by=day", "03-29 12:00, 03-30 00:00, 03-30 12:00"),
        ("since=90m", "03-31 09:00, 03-31 10:30"),
    ] {
        let previous = plan(&format!("{words} compare")).previous.unwrap();
        assert_eq!(utc(&previous.bounds_ms), expected, "{words}");
    }
    for zone in ["UTC", "Europe/Berlin", "America/Havana", "Australia/Lord_Howe"] {
        for (month, by) in (1..=12).flat_map(|it| ["hour", "day", "week"].map(|by| (it, by))) {
            let range = format!("since=2025-{month:02} until=2025-{month:02}");
            let plan = plan(&format!("{range} zone={zone} by={by} compare"));
            let [now, before] = [plan.request, plan.previous.unwrap()].map(|it| it.bounds_ms);
            assert_eq!(now.len(), before.len());
            assert!([now, before].iter().all(|it| it.is_sorted_by(|a, b| a < b)), "{zone} {range}");
        }
    }
}

#[test]
fn mistakes_are_refused() {
    for words in [
        "since=soon",
        "since=today until=yesterday",
        "since=9999999999999999",
        "since=7d by=minute",
        "by=hour,day",
        "by=colour",
        "zone=Mars",
        "zone=+25:00",
        "zone=-14:01",
        "since=2030-01 until=2030-02",
        "outcome=bounce",
        "transactional=maybe",
    ] {
        assert!(question(words).plan(NOW_MS).is_err(), "{words}");
    }
}

#[test]
fn only_a_question_on_one_label_is_simple() {
    for words in ["", "by=job since=7d", "tenant=a by=day", "since=2026-03-01T00:00:00.5-01:00"] {
        assert!(question(words).as_simple(NOW_MS).is_some(), "{words}");
    }
    for words in ["tenant=a by=job", "pool=a", "by=day,job", "zone=UTC", "until=monday", "compare"]
    {
        assert!(question(words).as_simple(NOW_MS).is_none(), "{words}");
    }
    let day = question("since=1970-01-02 until=1970-01-02").as_simple(NOW_MS).unwrap();
    assert_eq!((day.since_ms, day.until_ms), (86_400_000, 172_800_000));
}

fn group(name: Option<&str>, period: u32, accepted: u64) -> OutcomeGroup {
    let counts = Some(Counts { accepted, ..Counts::default() });
    OutcomeGroup {
        values: vec![LabelValue { name: name.map(String::from) }],
        is_former_tenant: false,
        periods: vec![PeriodSum { period, counts, delays: Vec::new() }],
    }
}

fn reply(groups: Vec<OutcomeGroup>) -> OutcomesReply {
    let periods = groups.iter().flat_map(|group| group.periods.clone()).collect();
    let total = Some(OutcomeGroup { periods, ..OutcomeGroup::default() });
    OutcomesReply { total_groups: groups.len() as u64, groups, total, ..OutcomesReply::default() }
}

#[test]
fn a_comparison_has_the_groups_of_both_periods() {
    let plan = plan("since=yesterday by=tenant,day compare");
    let former = OutcomeGroup { is_former_tenant: true, ..group(Some("a"), 0, 2) };
    let now = reply(vec![group(Some("a"), 1, 5), former]);
    let before = reply(vec![group(Some("b"), 0, 7), group(Some("a"), 1, 3)]);
    let answer = plan.answer(&now, Some(&before));
    let shown = |it: &Line| {
        format!("{}: {} {}", it.name, it.counts.accepted, it.previous.unwrap().accepted)
    };
    let expected = ["2026-03-30 / a (former): 2 0", "2026-03-30 / b: 0 7", "2026-03-31 / a: 5 3"];
    assert_eq!(Vec::from_iter(answer.lines.iter().map(shown)), expected);
    assert_eq!(shown(&answer.total), ": 7 10");
    assert_eq!(answer.labels, [Label::Tenant]);
    let cut = plan.answer(&OutcomesReply { total_groups: 3, ..now }, Some(&before));
    assert_eq!(cut.lines.len(), 2);
    assert_eq!(cut.notes.last().unwrap(), "Only 2 of 3 groups are shown.");
}

#[test]
fn an_answer_says_what_is_rounded_and_summed() {
    let plan = plan("since=2026-02 until=2026-02 zone=+01:00 by=reply");
    let bounds_ms = plan.request.bounds_ms.iter().map(|ms| ms + 3_600_000).collect();
    let groups = vec![group(Some("=a,b"), 0, 2), group(None, 0, 1)];
    let answer = plan.answer(&OutcomesReply { bounds_ms, undecided: 4, ..reply(groups) }, None);
    assert_eq!(answer.notes[0], "Counted from 2026-02-01 01:00 to 2026-03-01 01:00 +01:00.");
    for part in ["were rounded", "(all others)", "Up to 4 more"] {
        assert!(answer.notes.concat().contains(part), "{:?}", answer.notes);
    }
    let csv = plan.csv(&answer);
    assert!(csv.starts_with("name,reply,since,until,accepted,delivered,"), "{csv}");
    let row = r#""'=a,b","'=a,b",2026-02-01T01:00:00+01:00,2026-03-01T01:00:00+01:00,2,0,"#;
    assert!(csv.contains(row), "{csv}");
}

#[test]
fn a_day_is_not_shown_as_an_hour() {
    let plan = plan("since=2026-02-09 until=2026-02-09 by=hour,tenant");
    let asked = &plan.request.bounds_ms;
    let bounds_ms = (0..25).map(|hour| asked[if hour <= 12 { 0 } else { 24 }]).collect();
    let day = OutcomesReply { bounds_ms, ..reply(vec![group(Some("a"), 12, 5)]) };
    let answer = plan.answer(&day, None);
    assert_eq!(answer.lines[0].cells[0], "2026-02-09 00:00 (whole UTC day)");
    let note = "From 2026-02-09 00:00 to 2026-02-10 00:00 UTC, these figures are kept only by UTC \
                day.";
    assert_eq!(answer.notes[1..], [note]);
}

#[test]
fn only_a_range_that_has_moved_is_called_rounded() {
    for (since, minutes, is_rounded) in
        [("today", 0, false), ("today", 7, true), ("7d", 7, false), ("30d", 600, true)]
    {
        let plan = plan(&format!("since={since}"));
        let bounds_ms = vec![plan.request.bounds_ms[0] + minutes * 60_000, NOW_MS];
        let notes = plan.answer(&OutcomesReply { bounds_ms, ..reply(Vec::new()) }, None).notes;
        assert_eq!(notes.concat().contains("rounded"), is_rounded, "{notes:?}");
    }
}

#[test]
fn a_former_tenant_is_not_said_to_have_no_mail() {
    let (label, value) = (Label::Tenant.into(), "old (former)".to_owned());
    let unmatched =
        vec![convoy_proto::lookups::UnmatchedValue { label, value, candidates: Vec::new() }];
    let notes = plan("").answer(&OutcomesReply { unmatched, ..reply(Vec::new()) }, None).notes;
    assert!(notes.last().unwrap().starts_with("A filter cannot select old (former)"), "{notes:?}");
}

#[test]
fn a_plus_may_have_become_a_space() {
    for (since, zone) in [("2026-03-02", " 05:45"), ("2026-03-02T00:00:00 05:45", "")] {
        let asked = Question { since: since.into(), time_zone: zone.into(), ..Question::default() };
        assert_eq!(utc(&asked.plan(NOW_MS).unwrap().request.bounds_ms[..1]), "03-01 18:15");
    }
}

#[test]
fn a_comparison_has_each_note_once() {
    let rounded = OutcomesReply {
        bounds_ms: vec![0, 1],
        rollups: vec!["google.rollup".into()],
        uncounted_until_ms: 1,
        ..OutcomesReply::default()
    };
    let notes = plan("compare").answer(&rounded, Some(&rounded)).notes.concat();
    for part in ["were rounded", "google.rollup", "history was off"] {
        assert_eq!(notes.matches(part).count(), 1, "{notes}");
    }
}

#[test]
fn a_time_zone_changes_neither_the_rows_nor_the_range() {
    for (words, by) in [
        ("since=7d", "provider"),
        ("job=j", "hour"),
        ("since=24h tenant=a", "hour"),
        ("since=yesterday provider=a", "day"),
        ("since=7d provider=a compare", "provider"),
        ("since=7d vmta=a", "provider"),
    ] {
        let [plain, zoned] = [words.to_owned(), format!("{words} zone=UTC")]
            .map(|words| question(&words).with_usual_rows(NOW_MS));
        assert_eq!([plain.by.join(","), zoned.by.join(",")], [by; 2], "{words}");
        assert_eq!(plain.plan(NOW_MS).unwrap().request, zoned.plan(NOW_MS).unwrap().request);
    }
}

#[test]
fn a_rate_is_left_out_if_one_of_its_counts_lacks_a_label() {
    for (words, count) in
        [("by=day,source job=j", 3), ("by=vmta", 2), ("outcome=deferred", 0), ("by=reply", 0)]
    {
        assert_eq!(plan(words).rates(), &Rate::ALL[..count], "{words}");
    }
    assert_eq!(Rate::ALL.map(|rate| rate.text(&Counts::default())), ["-"; 3]);
}

#[test]
fn a_simple_report_keeps_its_columns_and_its_empty_periods() {
    let group = |job: &str, counts| OutcomeGroup {
        values: [job, "shop"].map(|it| LabelValue { name: Some(it.into()) }).into(),
        is_former_tenant: true,
        periods: vec![PeriodSum { counts: Some(counts), ..PeriodSum::default() }],
    };
    let groups = vec![
        group("sent", Counts { delivered: 3, ..Counts::default() }),
        group("waiting", Counts { accepted: 3, ..Counts::default() }),
    ];
    let supplement = Some(convoy_proto::lookups::Supplement::default());
    let empty = OutcomesReply { supplement, ..OutcomesReply::default() };
    let rows = |words, reply| {
        let csv = plan(words).simple(reply).unwrap().csv();
        Vec::from_iter(csv.lines().skip(1).map(str::to_owned))
    };
    assert_eq!(
        rows("since=today by=job", OutcomesReply { groups, ..empty.clone() }),
        ["sent,shop (former),2026-03-31T00:00:00Z,2026-03-31T12:00:00Z,3,0,0,0,0,,0"]
    );
    let hours = rows("since=90m by=hour", empty);
    assert!(hours[0].starts_with("2026-03-31 10:00,,2026-03-31T10:30:00Z,"), "{hours:?}");
    assert!(plan("by=job").simple(OutcomesReply::default()).is_none());
}
