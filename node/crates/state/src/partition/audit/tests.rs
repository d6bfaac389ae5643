//! Audits of small consistent states, and of the same states with one defect each.

use convoy_base::clock::Timestamp as Time;
use convoy_message::Class;

use super::*;
use crate::command::{self, Draft};
use crate::machine::{CommittedEntry, Memory, StateMachine as _};
use crate::model::{FinalDot, Operation, Target};
use crate::partition::apply::machine::PartitionMachine;
use crate::partition::keys;
use crate::testing;

const GROUP: GroupId = GroupId(2);

fn at(index: u64) -> Locator {
    Locator { group: GROUP, index, slot: 0 }
}

/// Builds two messages with two recipients each: one delivered, one held, one deferred and one new.
fn state() -> Memory {
    let mut machine =
        PartitionMachine::new(GROUP, std::sync::Arc::default(), std::sync::Arc::default());
    let mut state = Memory::default();
    let to = ["a@x.example", "b@y.example"];
    let target = Target { locator: at(1), recipient: 1, record: None };
    let dot = FinalDot { locator: at(2), term: 1, at: Time(5), recipients: vec![(1, 0), (0, 7)] };
    let mut drafts = [
        Draft::submit(&testing::submission(1, &to, "one"), None),
        Draft::submit(&testing::submission(2, &to, "two"), None),
        Draft::report(&testing::report(at(1), vec![testing::result(0, Class::Delivered)]), None),
        Draft::report(&testing::report(at(2), vec![testing::result(0, Class::Deferred)]), None),
        Draft::operation(&Operation::Hold { targets: vec![target], held: true }),
        Draft::mark_unknown(convoy_base::id::NodeId(3), 1, &[dot]),
    ];
    for (index, draft) in (1..).zip(&mut drafts) {
        let proposal = command::entry(crate::format::FORMAT, Time(1000), std::iter::once(draft));
        let entry = CommittedEntry {
            group: GROUP,
            index,
            term: 1,
            format: 1,
            payload: proposal.payload,
            bodies: proposal.bodies,
        };
        machine.apply(&entry, &mut state).unwrap();
    }
    state
}

fn run(state: &Memory) -> PartitionAudit {
    let bodies = |part: BodyPart| Ok((part.index <= 2).then_some(3));
    let source = AuditSource {
        group: GROUP,
        applied: 6,
        view: state,
        body: Some(&bodies),
        expired: &|| false,
    };
    audit(&source).unwrap()
}

#[test]
fn a_consistent_state_has_no_findings() {
    let audited = run(&state());
    assert_eq!(audited.findings, Vec::<String>::new());
    let found = audited.found;
    assert_eq!((found.queued_messages, found.queued_recipients), (2, 3));
    assert_eq!((found.held, found.due, found.unknown, found.bodies), (1, 2, 1, 2));
    // Four receipt rows, one delivery row and one deferral row.
    assert_eq!((found.rows_waiting, audited.counted.rows_made), (6, 6));
    assert_eq!((audited.counted.accepted, audited.counted.delivered), (4, 1));
    assert_eq!(audited.checksum, run(&state()).checksum);
}

#[test]
fn each_kind_of_inconsistency_is_found() {
    let whole = state();
    let first = |table: Table| {
        let keys = whole.rows.keys().filter(|(of, _)| *of == table);
        keys.map(|(_, key)| key.clone()).next().unwrap()
    };
    let removed = |table: Table, key: &[u8]| {
        let mut state = whole.clone();
        state.rows.remove(&(table, key.to_vec())).unwrap();
        state
    };
    let recipient = keys::recipient(at(2), 0);
    let mut strange = whole.clone();
    strange.rows.insert((Table::Due, first(Table::Due)[..4].to_vec()), Vec::new());
    let mut counted = whole.clone();
    let counters = proto::Counters { accepted_recipients: 9, ..proto::Counters::default() };
    counted.rows.insert((Table::State, keys::COUNTERS.to_vec()), counters.encode_to_vec());
    for (state, expected) in [
        (removed(Table::Due, &first(Table::Due)), "is not scheduled in its queue"),
        (
            removed(Table::Recipient, &recipient),
            "the counters show 3 open recipients, but 2 were found",
        ),
        (
            removed(Table::Recipient, &recipient),
            "the due index has a stray entry for recipient 0 of p0:2.0",
        ),
        (removed(Table::Message, &keys::message(at(2))), "recipient 0 of p0:2.0 has no message"),
        (
            removed(Table::Outbox, &first(Table::Outbox)),
            "the counters show 6 waiting accounting rows",
        ),
        (strange, "cannot be read"),
        (counted, "9 accepted, but 0 delivered + 0 bounced + 0 deleted + 0 queued"),
    ] {
        let audited = run(&state);
        let found = audited.findings.iter().any(|finding| finding.contains(expected));
        assert!(found, "{expected:?} is not in {:?}", audited.findings);
        assert_ne!(audited.checksum, run(&whole).checksum);
    }
}

#[test]
fn missing_and_truncated_bodies_are_found() {
    let whole = state();
    for (size, expected) in [(None, "is missing"), (Some(1), "has 1 bytes instead of 3")] {
        let bodies = |_| Ok(size);
        let source = AuditSource {
            group: GROUP,
            applied: 6,
            view: &whole,
            body: Some(&bodies),
            expired: &|| false,
        };
        let audited = audit(&source).unwrap();
        assert_eq!(audited.findings.len(), 2);
        assert!(audited.findings[0].contains(expected), "{:?}", audited.findings);
    }
}

#[test]
fn an_audit_stops_at_its_timeout() {
    let whole = state();
    let source =
        AuditSource { group: GROUP, applied: 6, view: &whole, body: None, expired: &|| true };
    assert!(matches!(audit(&source), Err(AuditAbort::Expired)));
}

#[test]
fn damage_to_a_base_that_no_message_needs_is_not_a_finding() {
    let mut state = state();
    let first = BodyPart { index: 1, part: 0 };
    let chunk = |index| proto::BodyRef { index, size_bytes: 99, ..proto::BodyRef::default() };
    // The first chunk has the wrong size, and the second is missing.
    let row = proto::BaseRow { chunks: vec![chunk(1), chunk(5)], ..proto::BaseRow::default() };
    let row = row.encode_to_vec();
    state.rows.insert((Table::State, keys::chunk(keys::BASE, first)), row);
    state.rows.insert((Table::State, keys::chunk(keys::LEASE, first)), Vec::new());
    assert_eq!(run(&state).findings, Vec::<String>::new());
}
