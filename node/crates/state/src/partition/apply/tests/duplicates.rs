//! Tests of how a partition tracks possible duplicates.

use convoy_base::clock::Timestamp;
use convoy_base::id::{Locator, NodeId};
use convoy_message::Class;
use convoy_proto::storage as proto;
use prost::Message as _;

use super::table::{GROUP, Partition};
use crate::command::{self, Draft};
use crate::machine::{CommandResult, CommittedEntry, StateMachine as _, Table, View as _};
use crate::model::FinalDot;
use crate::partition::apply::duplicates::{TOMBSTONES, TOMBSTONES_PER_TERM};
use crate::partition::keys;
use crate::{codec, testing};

/// An in-memory partition, with the format and Raft term of its next entries.
pub(super) struct TermPartition {
    pub(super) partition: Partition,
    pub(super) format: u32,
    term: u64,
}

impl TermPartition {
    pub(super) fn new(format: u32) -> Self {
        Self { partition: Partition::new(), format, term: 1 }
    }

    pub(super) fn apply(&mut self, mut draft: Draft) -> CommandResult {
        let Partition { machine, state, last, .. } = &mut self.partition;
        *last += 1;
        let proposal = command::entry(self.format, Timestamp(1000), std::iter::once(&mut draft));
        let (payload, bodies) = (proposal.payload, proposal.bodies);
        let (term, format) = (self.term, self.format);
        let entry = CommittedEntry { group: GROUP, index: *last, term, format, payload, bodies };
        let answers = machine.apply(&entry, state).unwrap();
        machine.written().unwrap();
        answers[0]
    }

    pub(super) fn submit(&mut self, recipients: usize) -> Locator {
        let to = vec!["a@x.example"; recipients];
        let mut submission = testing::submission(self.partition.last.into(), &to, "text");
        submission.records.clear();
        let CommandResult::Stored(at) = self.apply(Draft::submit(&submission, None)) else {
            panic!()
        };
        at
    }

    fn report(&mut self, at: Locator, recipients: impl IntoIterator<Item = u16>, class: Class) {
        let results = recipients.into_iter().map(|number| testing::result(number, class));
        self.apply(Draft::report(&testing::report(at, results.collect()), None));
    }

    /// Marks the first attempt for recipient 0, made in `term`, as having an unknown result.
    fn mark(&mut self, locator: Locator, term: u64) -> CommandResult {
        let dot = FinalDot { locator, term, at: Timestamp(term), recipients: vec![(0, 0)] };
        self.apply(Draft::mark_unknown(NodeId(1), term, &[dot]))
    }

    fn counters(&self) -> proto::Counters {
        let row = self.partition.state.get(Table::State, keys::COUNTERS).unwrap().unwrap();
        proto::Counters::decode(row.as_slice()).unwrap()
    }

    fn unknown_attempts(&self, at: Locator) -> u32 {
        let row = self.partition.state.get(Table::Recipient, &keys::recipient(at, 0)).unwrap();
        proto::RecipientRow::decode(row.unwrap().as_slice()).unwrap().unknown_attempts
    }

    fn flags(&self) -> Vec<bool> {
        let rows = self.partition.state.scan(Table::Outbox, &[], &[255; 12], 100).unwrap();
        rows.iter().map(|row| codec::read_record(&row.value).unwrap().possible_duplicate).collect()
    }
}

#[test]
fn all_later_rows_of_a_marked_recipient_are_flagged_and_it_counts_once() {
    let mut led = TermPartition::new(2);
    let at = led.submit(2);
    led.term = 3;
    // Both the new leader and the restarted sender mark the first attempt.
    for term in [1, 1, 2] {
        led.mark(at, term);
    }
    assert_eq!(led.unknown_attempts(at), 2);
    led.report(at, [0, 1], Class::Deferred);
    led.report(at, [0, 1], Class::Delivered);
    assert_eq!(led.flags(), [true, false, true, false]);
    assert_eq!(led.mark(at, 1), CommandResult::Changed(0));
    assert_eq!(led.counters().possible_duplicates, 1);
}

#[test]
fn a_late_mark_counts_only_if_a_later_leader_finished_the_recipient() {
    let mut led = TermPartition::new(2);
    let (recorded, repeated, own) = (led.submit(1), led.submit(1), led.submit(1));
    led.report(recorded, [0], Class::Delivered);
    led.term = 2;
    led.report(repeated, [0], Class::Delivered);
    led.report(own, [0], Class::Delivered);
    led.term = 3;
    assert_eq!(led.mark(recorded, 1), CommandResult::Changed(0));
    assert_eq!(led.mark(own, 2), CommandResult::Changed(0));
    assert_eq!(led.mark(repeated, 1), CommandResult::Changed(1));
    assert_eq!(led.mark(repeated, 1), CommandResult::Changed(0));
    assert_eq!(led.counters().possible_duplicates, 1);
}

#[test]
fn tombstones_are_bounded_per_term_and_in_total() {
    let mut led = TermPartition::new(2);
    let count = u16::try_from(TOMBSTONES_PER_TERM).unwrap() + 1;
    let messages: Vec<_> = (0..5).map(|_| led.submit(count.into())).collect();
    for at in &messages {
        led.term += 1;
        led.report(*at, 0..count, Class::Delivered);
    }
    assert_eq!(led.counters().tombstones, 5 * TOMBSTONES_PER_TERM);
    assert_eq!(led.partition.count(Table::State) as u64, 1 + 2 * TOMBSTONES);
    assert_eq!(led.mark(messages[0], 1), CommandResult::Changed(0), "the oldest were replaced");
    assert_eq!(led.mark(messages[1], 1), CommandResult::Changed(1));
}

#[test]
fn format_1_does_not_track_possible_duplicates() {
    let mut led = TermPartition::new(1);
    let (marked, late) = (led.submit(1), led.submit(1));
    led.term = 2;
    assert_eq!(led.mark(marked, 1), CommandResult::Changed(1));
    assert_eq!(led.unknown_attempts(marked), 0);
    led.report(marked, [0], Class::Delivered);
    led.report(late, [0], Class::Delivered);
    assert_eq!(led.mark(late, 1), CommandResult::Changed(0));
    assert_eq!(led.flags(), [false, false]);
    assert_eq!(led.partition.count(Table::State), 1, "only the counters");
    let c = led.counters();
    let new = [c.possible_duplicates, c.tombstones, c.term, c.term_first_index];
    assert_eq!((new, c.term_first_tombstone), ([0; 4], 0));
}
