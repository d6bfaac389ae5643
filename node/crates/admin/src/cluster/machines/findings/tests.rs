//! Tests of the sentences and levels that follow from the nodes' reports.

use convoy_base::clock::monotonic;
use convoy_proto::admin::HealthLevel;
use convoy_proto::machine::{Dependency, Duplicate, Link, Outage};
use convoy_state::health::{Answer, MachineHealth};

use super::*;

const GB: u64 = 1_000_000_000;
const DAY_MS: i64 = 86_400_000;

/// The findings on all nodes, which are numbered from 1.
fn judge(reports: Vec<Option<MachineReport>>) -> Vec<HealthFinding> {
    judge_of(reports.len(), reports)
}

/// Like [`judge`], in a cluster whose further members do not answer.
fn judge_of(members: usize, reports: Vec<Option<MachineReport>>) -> Vec<HealthFinding> {
    let reports: BTreeMap<_, _> = (1..).map(NodeId).zip(reports).collect();
    let health = MachineHealth::default();
    health.update(|own| *own = reports[&NodeId(1)].clone().unwrap_or_default());
    for (node, report) in reports.clone().into_iter().skip(1) {
        health.record(node, Answer { report, received: monotonic(), round_trip: Duration::ZERO });
    }
    let judgement = health.judgement(NodeId(1));
    let survey = Survey { reports, members, judgement, max_round_trip: Duration::from_millis(150) };
    survey.reports.keys().flat_map(|node| survey.findings(*node)).collect()
}

fn texts(reports: Vec<Option<MachineReport>>) -> Vec<String> {
    judge(reports).into_iter().map(|finding| finding.evidence).collect()
}

fn impaired(cause: Cause, groups: &[GroupId]) -> MachineReport {
    let groups = groups.iter().map(|group| group.0).collect();
    let impairment = Impairment { cause: cause.into(), groups, detail: "why".to_owned() };
    MachineReport { impairments: vec![impairment], ..MachineReport::default() }
}

fn clock(state: ClockState, offset_ms: i64) -> Option<Clock> {
    Some(Clock { state: state.into(), offset_ms, hold_left_ms: 3_480_000 })
}

#[test]
fn a_clock_is_reported_once_with_its_offset_and_the_consequence() {
    use ClockState::{Jumped, Right, Unconfirmed, Wrong};
    let (fit, unfit) = (MachineReport::default(), impaired(Cause::WrongClock, &[]));
    for (report, state, offset_ms, expected) in [
        (&fit, Right, 40, None),
        (
            &unfit,
            Wrong,
            9 * DAY_MS - 3,
            Some(
                "the clock of n1 is 9d0h ahead: n1 uses the majority's time and gives up its \
                 leaderships",
            ),
        ),
        (&fit, Wrong, -119_998, Some("the clock of n1 is 2m behind: n1 uses the majority's time")),
        (
            &fit,
            Jumped,
            -6 * DAY_MS,
            Some(
                "the clock of n1 has jumped and is 6d0h behind: n1 keeps its earlier time for \
                 another 58m",
            ),
        ),
        (
            &fit,
            Unconfirmed,
            0,
            Some("no majority confirms the clock of n1, so n1 cannot correct it"),
        ),
    ] {
        let report = MachineReport { clock: clock(state, offset_ms), ..report.clone() };
        assert_eq!(texts(vec![Some(report), Some(fit.clone()), None]), Vec::from_iter(expected));
    }
}

#[test]
fn the_time_of_a_majority_is_claimed_only_while_one_agrees() {
    let node = |state| Some(MachineReport { clock: clock(state, 120_000), ..Default::default() });
    let (wrong, right) = (|| node(ClockState::Wrong), || node(ClockState::Right));
    let earlier = "keeps the time on which a majority last agreed";
    for (members, reports, expected) in [
        (3, vec![wrong()], earlier),
        (3, vec![wrong(), right()], earlier),
        (3, vec![wrong(), right(), node(ClockState::Jumped)], earlier),
        (5, vec![wrong(), right(), right()], earlier),
        (5, vec![wrong(), right(), right(), right()], "uses the majority's time"),
    ] {
        let found = judge_of(members, reports);
        assert_eq!(found[0].text, format!("the clock of n1 is 2m ahead: n1 {expected}"));
    }
}

#[test]
fn an_impairment_has_its_level_and_evidence() {
    use HealthLevel::{Critical, Warning};
    let all = "and gives up its leaderships";
    for (cause, groups, level, what, transfer) in [
        (Cause::StalledDisk, &[][..], Critical, "has a stalled disk", all),
        (Cause::FullDisk, &[], Critical, "has a full disk", all),
        (Cause::Slow, &[], Warning, "is slow", all),
        (Cause::Unspecified, &[], Warning, "is impaired", all),
        (
            Cause::StalledRole,
            &[GroupId::ACCOUNTING],
            Warning,
            "has a stalled task",
            "and gives up the leadership of accounting",
        ),
    ] {
        let [found] = &judge(vec![None, Some(impaired(cause, groups))])[..] else { panic!() };
        assert_eq!(
            (found.level(), &found.evidence),
            (level, &format!("n2 {what} {transfer}: why"))
        );
    }
}

#[test]
fn no_transfer_is_claimed_without_a_fit_node() {
    let full = || Some(impaired(Cause::FullDisk, &[]));
    assert_eq!(texts(vec![full()]), ["n1 has a full disk: why"]);
    assert_eq!(texts(vec![full(), full()]), ["n1 has a full disk: why", "n2 has a full disk: why"]);
    let stalled = |group| Some(impaired(Cause::StalledRole, &[group]));
    let first = |theirs| texts(vec![stalled(GroupId::META), stalled(theirs)]).remove(0);
    assert_eq!(first(GroupId::META), "n1 has a stalled task: why");
    assert!(first(GroupId::ACCOUNTING).contains("gives up the leadership of meta"));
}

#[test]
fn a_disk_is_reported_earlier_the_less_space_it_has() {
    for (usable_bytes, full_in_s, expected) in [
        (800 * GB, None, None),
        // A campaign begins on a large disk.
        (800 * GB, Some(3600), None),
        (200 * GB, Some(540), Some("will be full in 9m at the recent rate: 200.0 GB")),
        (90 * GB, Some(12_000), Some("will be full in 3h20m at the recent rate: 90.0 GB")),
        (90 * GB, Some(200_000), None),
        (90 * GB, None, None),
        (GB / 2, None, Some("is nearly full: 500 MB")),
        (0, Some(0), Some("is full: 0 MB")),
    ] {
        let disk = Disk { total_bytes: 1000 * GB, usable_bytes, full_in_s, ..Disk::default() };
        let report = MachineReport { disk: Some(disk), ..MachineReport::default() };
        let expected = expected.map(|text| format!("the disk of n1 {text} left for mail"));
        assert_eq!(texts(vec![Some(report)]), Vec::from_iter(expected));
    }
    let small = Disk { total_bytes: GB, free_bytes: GB, usable_bytes: GB / 2, ..Disk::default() };
    assert_eq!(space(NodeId(1), small), None);
}

#[test]
fn a_long_link_is_reported_once_and_only_if_both_nodes_measure_it() {
    let linked = |node, millis: u64, report| {
        let links = vec![Link { node, round_trip_us: millis * 1000 }];
        Some(MachineReport { links, ..report })
    };
    let fit = MachineReport::default;
    let long = "a round trip between n1 and n2 takes 240 ms, but the timeouts allow 150 ms: \
                set cluster-election-timeout 2s";
    let slow = "n2 is slow and gives up its leaderships: why";
    for (millis, other, expected) in [
        (153, linked(1, 153, fit()), None),
        (240, linked(1, 250, fit()), Some(long)),
        (240, None, Some(long)),
        (240, linked(1, 2, fit()), None),
        (240, linked(1, 250, impaired(Cause::Slow, &[])), Some(slow)),
    ] {
        assert_eq!(texts(vec![linked(2, millis, fit()), other]), Vec::from_iter(expected));
    }
}

#[test]
fn every_long_link_is_reported_with_one_timeout_that_suits_all() {
    let none = "no cluster-election-timeout allows that much";
    let (three, seven) = ("set cluster-election-timeout 3s", "set cluster-election-timeout 7s");
    for ([first, second, third], advice) in [
        ([200, 450, 200], [three; 3]),
        ([200, 200, 1000], [seven; 3]),
        ([310, 1200, 200], [three, none, three]),
    ] {
        let node = |links: [(u64, u64); 2]| {
            let links = links.map(|(node, ms)| Link { node, round_trip_us: ms * 1000 }).into();
            Some(MachineReport { links, ..MachineReport::default() })
        };
        let links =
            [[(2, first), (3, second)], [(1, first), (3, third)], [(1, second), (2, third)]];
        let found = texts(links.map(node).into());
        assert_eq!(found.len(), 3, "{found:?}");
        let pairs = ["n1 and n2", "n1 and n3", "n2 and n3"];
        for ((text, pair), advice) in found.iter().zip(pairs).zip(advice) {
            assert!(text.contains(pair) && text.ends_with(advice), "{text}");
        }
    }
}

#[test]
fn an_outage_names_its_node_and_what_follows() {
    let lacking = |dependency: Dependency, is_own| {
        let detail = "cannot work".to_owned();
        let outage = Outage { dependency: dependency.into(), detail, is_own, ..Outage::default() };
        Some(MachineReport { outages: vec![outage], ..MachineReport::default() })
    };
    let well = || Some(MachineReport::default());
    for (reports, expected) in [
        (vec![lacking(Dependency::Resolver, false)], "n1 cannot work"),
        (
            vec![well(), lacking(Dependency::Resolver, true)],
            "n2 cannot work; other nodes take over its leaderships",
        ),
        (vec![well(), lacking(Dependency::Route, true)], "n2 cannot work; other nodes can"),
        (
            vec![well(), lacking(Dependency::Uplink, false)],
            "n2 cannot work; no other node is known to do better",
        ),
        (
            vec![well(), lacking(Dependency::Resolver, false)],
            "n2 cannot work; no other node can either",
        ),
    ] {
        assert_eq!(texts(reports), [expected]);
    }
}

#[test]
fn a_clone_that_two_nodes_have_refused_is_named_once() {
    let duplicates = vec![Duplicate { node: 2, address: "copy:2526".to_owned() }];
    let witness = Some(MachineReport { duplicates, ..MachineReport::default() });
    let found = texts(vec![witness.clone(), Some(MachineReport::default()), witness]);
    assert_eq!(found, ["a clone of n2 at copy:2526 was refused, because n2 is running"]);
}
