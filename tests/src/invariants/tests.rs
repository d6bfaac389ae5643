use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use super::*;
use crate::history::{
    Attempt, BlackHole, Connection, Limit, Minority, RcptAttempt, Replica, Row, Rule, Sent,
    SubmitResult,
};

const fn s(seconds: u64) -> At {
    Duration::from_secs(seconds)
}

const fn to(id: u32) -> Recipient {
    Recipient { id, n: 0 }
}

fn sent(id: u32, answers: &[SubmitResult]) -> Sent {
    let attempt = |(n, answer): (usize, &SubmitResult)| Attempt {
        node: 0,
        dot: Some(s(n as u64)),
        ended: s(n as u64 + 1),
        result: *answer,
    };
    let attempts = answers.iter().enumerate().map(attempt).collect();
    Sent { id, recipients: 1, refused: Vec::new(), attempts }
}

/// A delivery by node 0 whose final dot arrives at `dot`. The reply is sent one second later, and
/// the second following message ends after another second.
fn delivery(id: u32, dot: u64) -> Transaction {
    Transaction {
        receiver: 0,
        connection: 0,
        node: Some(0),
        source: IpAddr::V4(Ipv4Addr::LOCALHOST),
        recipients: vec![to(id)],
        envelope_size: 1,
        began: s(dot),
        dot: s(dot),
        replied: Some(s(dot + 1)),
        accepted: true,
        recorded: Some(s(dot + 2)),
        intact: true,
        encrypted: false,
    }
}

fn fault(node: u8, at: u64) -> Fault {
    Fault { what: "kill".to_owned(), node: Some(node), from: s(at), until: s(at), frozen: false }
}

const fn row(id: u32, delivered: bool) -> Row {
    Row { recipient: to(id), delivered }
}

/// A history in which one message is accepted, delivered and accounted for.
fn good() -> History {
    History {
        sent: vec![sent(1, &[SubmitResult::Accepted])],
        transactions: vec![delivery(1, 10)],
        rows: vec![row(1, true)],
        ..History::default()
    }
}

fn violated(history: &History) -> Vec<Invariant> {
    let mut laws: Vec<_> = check_invariants(history, Tolerance::default())
        .violations
        .iter()
        .map(|v| v.invariant)
        .collect();
    laws.dedup();
    laws
}

#[test]
fn a_correct_run_has_no_violations() {
    let judgement = check_invariants(&good(), Tolerance::default());
    assert_eq!(judgement.violations, []);
    let expected = RunCounts { accepted: 1, delivered: 1, rows: 1, ..RunCounts::default() };
    assert_eq!(judgement.counts, expected);
}

#[test]
fn accepted_mail_must_be_delivered_bounced_or_queued() {
    let lost = History { transactions: vec![], rows: vec![], ..good() };
    assert_eq!(violated(&lost), [Invariant::NothingLost, Invariant::RowsOnce]);
    assert_eq!(check_invariants(&lost, Tolerance::default()).violations[0].recipients, [to(1)]);
    let queued = History { queued: 1, ..lost.clone() };
    assert_eq!(violated(&queued), []);
    let bounced = History { rows: vec![row(1, false)], ..lost };
    assert_eq!(violated(&bounced), []);
    let mut changed = good();
    changed.transactions[0].intact = false;
    assert_eq!(violated(&changed), [Invariant::BodiesIntact]);
}

#[test]
fn after_a_recovery_every_recipient_has_its_proper_result_and_event() {
    let violated = |history: History| -> Vec<Invariant> {
        check_results(&history).iter().map(|violation| violation.invariant).collect()
    };
    let events = |events| History { events: vec![(0, vec![row(1, true)]), (1, events)], ..good() };
    assert_eq!(violated(events(vec![row(1, true)])), []);
    for wrong in [vec![], vec![row(1, false)], vec![row(1, true); 2]] {
        assert_eq!(violated(events(wrong)), [Invariant::EventsOnce]);
    }
    assert_eq!(violated(History { rows: vec![], queued: 1, ..good() }), [Invariant::MailFlows]);
    assert_eq!(violated(History { suppressed: vec![to(1)], ..good() }), [Invariant::Suppressed]);
    let mut bounced = History { rows: vec![row(1, false)], ..good() };
    assert_eq!(violated(bounced.clone()), [Invariant::NothingBounced]);
    bounced.sent[0].refused = vec![0];
    assert_eq!(violated(bounced), []);
}

#[test]
fn rejected_mail_must_not_arrive_but_in_doubt_mail_may() {
    let cases = [
        (SubmitResult::Refused(550), vec![Invariant::RefusedStaysOut]),
        (SubmitResult::Unsent, vec![Invariant::RefusedStaysOut]),
        (SubmitResult::Unknown, vec![]),
        (SubmitResult::Deferred(451), vec![]),
    ];
    for (answer, expected) in cases {
        let history = History { sent: vec![sent(1, &[answer])], ..good() };
        assert_eq!(violated(&history), expected, "{answer:?}");
    }
}

#[test]
fn only_mail_in_flight_during_a_fault_may_be_duplicated() {
    let twice = History { transactions: vec![delivery(1, 10), delivery(1, 20)], ..good() };
    // The final dot is at 10 s and the reply at 11 s.
    let cases = [
        ("no fault", None, false),
        ("before the dot", Some(fault(0, 9)), false),
        ("before the reply", Some(fault(0, 10)), true),
        ("after the reply", Some(fault(0, 12)), true),
        ("after it has settled", Some(fault(0, 14)), false),
        ("another node", Some(fault(1, 10)), false),
        ("after the duplicate", Some(fault(0, 21)), false),
    ];
    for (name, fault, allowed) in cases {
        let history = History { faults: fault.into_iter().collect(), ..twice.clone() };
        let expected = if allowed { vec![] } else { vec![Invariant::NoDuplicates] };
        assert_eq!(violated(&history), expected, "{name}");
        assert_eq!(check_invariants(&history, Tolerance::default()).counts.duplicates, 1, "{name}");
    }
}

#[test]
fn a_fault_explains_any_two_recent_duplicates_of_a_connection_but_not_three() {
    // Each of these messages is followed by two more on its connection before the fault.
    let history = |connections: &[u32]| {
        let mut history = History { faults: vec![fault(0, 13)], ..History::default() };
        for (id, &connection) in (1..).zip(connections) {
            let dot = s(10) + At::from_millis(id.into());
            history.sent.push(sent(id, &[SubmitResult::Accepted]));
            history.transactions.push(Transaction { connection, dot, ..delivery(id, 10) });
            history.transactions.push(delivery(id, 20));
            history.rows.push(row(id, true));
        }
        history
    };
    assert_eq!(violated(&history(&[1, 1])), []);
    assert_eq!(violated(&history(&[1, 1, 2])), []);
    assert_eq!(violated(&history(&[1, 1, 1])), [Invariant::NoDuplicates]);
}

#[test]
fn an_idle_session_is_assumed_to_commit_within_the_tolerance() {
    let mut first = delivery(1, 10);
    first.recorded = None;
    for (at, allowed) in [(13, true), (14, false)] {
        let history = History {
            transactions: vec![first.clone(), delivery(1, 20)],
            faults: vec![fault(0, at)],
            ..good()
        };
        assert_eq!(violated(&history).is_empty(), allowed, "{at}");
    }
}

#[test]
fn a_reply_that_was_never_written_explains_a_duplicate() {
    let mut first = delivery(1, 10);
    first.replied = None;
    first.recorded = None;
    let history = History { transactions: vec![first, delivery(1, 20)], ..good() };
    assert_eq!(violated(&history), []);
}

#[test]
fn resubmission_after_a_missing_reply_is_not_a_duplicate() {
    let history = History {
        sent: vec![sent(1, &[SubmitResult::Unknown, SubmitResult::Accepted])],
        transactions: vec![delivery(1, 10), delivery(1, 20)],
        rows: vec![row(1, true), row(1, true)],
        ..good()
    };
    let judgement = check_invariants(&history, Tolerance::default());
    assert_eq!(judgement.violations, []);
    assert_eq!((judgement.counts.duplicates, judgement.counts.repeated), (0, 1));
    let thrice = History {
        transactions: vec![delivery(1, 10), delivery(1, 20), delivery(1, 30)],
        ..history
    };
    assert_eq!(violated(&thrice), [Invariant::NoDuplicates]);
}

#[test]
fn each_result_needs_exactly_one_accurate_row() {
    let twice = History { rows: vec![row(1, true), row(1, true)], ..good() };
    assert_eq!(violated(&twice), [Invariant::RowsOnce]);
    let both = History { rows: vec![row(1, true), row(1, false)], ..good() };
    assert_eq!(violated(&both), [Invariant::RowsOnce]);
    let missing = History { rows: vec![], ..good() };
    assert_eq!(violated(&missing), [Invariant::RowsOnce]);
    let untrue = History { rows: vec![row(1, true), row(2, true)], ..good() };
    assert_eq!(violated(&untrue), [Invariant::RowsOnce]);
}

#[test]
fn accounting_replicas_must_be_identical() {
    let replica = |node, files: &[(&str, &str)]| Replica {
        node,
        files: files.iter().map(|(n, c)| ((*n).to_owned(), c.as_bytes().to_vec())).collect(),
    };
    let cases: [(&[(&str, &str)], bool); 4] = [
        (&[("a.csv", "x\ny\n")], true),
        (&[("a.csv", "x\nz\n")], false),
        (&[("a.csv", "x\n")], false),
        (&[("a.csv", "x\ny\n"), ("b.csv", "")], false),
    ];
    for (files, same) in cases {
        let replicas = vec![replica(0, &[("a.csv", "x\ny\n")]), replica(1, files)];
        let history = History { replicas, ..good() };
        assert_eq!(violated(&history).is_empty(), same, "{files:?}");
    }
}

fn connection(node: u8, opened: u64, ended: Option<u64>) -> Connection {
    Connection {
        receiver: 0,
        node: Some(node),
        source: IpAddr::V4(Ipv4Addr::new(127, 0, 0, 1 + node)),
        opened: s(opened),
        ended: ended.map(s),
        plaintext_mails: 0,
    }
}

fn limited(rule: Rule, connections: Vec<Connection>) -> History {
    let limits = vec![Limit { receiver: 0, source: None, rule }];
    History { limits, connections, ..good() }
}

#[test]
fn connections_are_counted_over_all_nodes() {
    let open = |list: &[(u8, u64, Option<u64>)]| {
        list.iter().map(|&(node, from, to)| connection(node, from, to)).collect::<Vec<_>>()
    };
    let within = open(&[(0, 1, Some(5)), (1, 2, Some(6)), (2, 5, Some(8)), (0, 6, None)]);
    let history = limited(Rule::Connections(2), within);
    assert_eq!(violated(&history), []);
    assert_eq!(check_invariants(&history, Tolerance::default()).counts.peaks[0].max, 2);
    let over = open(&[(0, 1, Some(5)), (1, 2, Some(6)), (2, 4, Some(8))]);
    assert_eq!(violated(&limited(Rule::Connections(2), over.clone())), [Invariant::Limits]);
    let never_ended = open(&[(0, 1, None), (1, 2, None)]);
    assert_eq!(violated(&limited(Rule::Connections(1), never_ended)), [Invariant::Limits]);

    let mut frozen = limited(Rule::Connections(2), over);
    frozen.faults = vec![Fault { frozen: true, ..fault(0, 3) }];
    assert_eq!(violated(&frozen), [], "a frozen node cannot close its connections");

    let mut elsewhere = limited(Rule::Connections(0), open(&[(0, 1, Some(5))]));
    elsewhere.limits[0].source = Some(IpAddr::V4(Ipv4Addr::new(127, 0, 0, 9)));
    assert_eq!(violated(&elsewhere), []);
}

#[test]
fn a_black_hole_excuses_only_the_connections_that_its_node_opens_meanwhile() {
    let with = |node, from, until| {
        let open = vec![connection(0, 1, Some(30)), connection(1, 5, Some(30))];
        let black_holes = vec![BlackHole { node, from: s(from), until: s(until) }];
        violated(&History { black_holes, ..limited(Rule::Connections(1), open) })
    };
    assert_eq!(with(1, 4, 6), []);
    assert_eq!(with(2, 0, 30), [Invariant::Limits], "another node");
    assert_eq!(with(1, 2, 4), [Invariant::Limits], "opened after the loss");
}

#[test]
fn rates_hold_in_every_window() {
    let three = vec![connection(0, 1, None), connection(1, 2, None), connection(2, 4, None)];
    for (allowed, per, holds) in [(2, 3, true), (2, 4, false), (3, 4, true), (1, 2, false)] {
        let history = limited(Rule::Connects(allowed, s(per)), three.clone());
        assert_eq!(violated(&history).is_empty(), holds, "{allowed} in {per}s");
    }
    let tried = |n| RcptAttempt { receiver: 0, source: IpAddr::V4(Ipv4Addr::LOCALHOST), at: s(n) };
    let mut history = limited(Rule::Recipients(2, s(5)), vec![]);
    history.tried = vec![tried(1), tried(2), tried(7)];
    assert_eq!(violated(&history), []);
    history.limits[0].rule = Rule::Recipients(1, s(5));
    assert_eq!(violated(&history), [Invariant::Limits]);
}

#[test]
fn required_encryption_covers_envelopes_too() {
    let history = History { encrypted_only: vec![0], ..good() };
    assert_eq!(violated(&history), [Invariant::Encrypted]);
    assert_eq!(violated(&History { encrypted_only: vec![1], ..good() }), []);
    let mut encrypted = history;
    encrypted.transactions[0].encrypted = true;
    assert_eq!(violated(&encrypted), []);
    encrypted.connections = vec![Connection { plaintext_mails: 1, ..connection(0, 1, None) }];
    assert_eq!(violated(&encrypted), [Invariant::Encrypted]);
}

#[test]
fn nothing_may_be_accepted_without_a_quorum() {
    // The final dot is at 0 s and the reply at 1 s.
    let cases = [(0, 0, 2, false), (0, 1, 2, true), (0, 0, 1, true), (1, 0, 2, true)];
    for (node, from, until, holds) in cases {
        let minorities = vec![Minority { node, from: s(from), until: s(until) }];
        let history = History { minorities, ..good() };
        assert_eq!(violated(&history).is_empty(), holds, "{node} {from} {until}");
    }
}
