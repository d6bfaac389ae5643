//! Tests of each partition command on small in-memory states.

use std::sync::Arc;

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, Locator, MessageId, QueueName};
use convoy_message::{Class, RecordType};

use crate::command::{self, Draft};
use crate::machine::{
    BodyPart, CommandResult, CommittedEntry, MachineError, Memory, StateMachine, Table, View,
};
use crate::model::{Operation, OutboxPosition, Target};
use crate::partition::apply::machine::PartitionMachine;
use crate::partition::index::Index;
use crate::partition::keys;
use crate::testing;

pub(crate) const GROUP: GroupId = GroupId::partition(0);

/// A partition in memory.
pub(crate) struct Partition {
    pub(crate) machine: PartitionMachine,
    pub(crate) index: Arc<Index>,
    pub(crate) state: Memory,
    pub(crate) last: u64,
    pub(crate) now: u64,
}

impl Partition {
    pub(crate) fn new() -> Self {
        let index = Arc::new(Index::default());
        let machine = PartitionMachine::new(GROUP, index.clone(), Arc::default());
        Self { machine, index, state: Memory::default(), last: 0, now: 1_000_000 }
    }

    /// Applies one entry.
    pub(crate) fn apply(&mut self, drafts: &[Draft]) -> Result<Vec<CommandResult>, MachineError> {
        self.last += 1;
        let mut drafts = drafts.to_vec();
        let proposal = command::entry(1, Timestamp(self.now), drafts.iter_mut());
        let entry = CommittedEntry {
            group: GROUP,
            index: self.last,
            term: 1,
            format: 1,
            payload: proposal.payload,
            bodies: proposal.bodies,
        };
        let answers = self.machine.apply(&entry, &mut self.state)?;
        self.machine.written()?;
        Ok(answers)
    }

    fn one(&mut self, draft: Draft) -> CommandResult {
        self.apply(&[draft]).unwrap()[0]
    }

    pub(crate) fn live(&self, upto: u64) -> Vec<BodyPart> {
        (self.machine.live_bodies())(&self.state, 0, upto).unwrap()
    }

    pub(crate) fn count(&self, table: Table) -> usize {
        self.state.rows.keys().filter(|(of, _)| *of == table).count()
    }

    fn kinds(&self) -> Vec<i32> {
        use prost::Message as _;
        let rows = self.state.scan(Table::Outbox, &[], &[255; 12], 1000).unwrap();
        let kind = |value: &[u8]| convoy_proto::storage::Record::decode(value).unwrap().kind;
        rows.iter().map(|row| kind(&row.value)).collect()
    }
}

fn submit(id: u128, to: &[&str]) -> Draft {
    Draft::submit(&testing::submission(id, to, "text"), None)
}

fn at(index: u64, slot: u16) -> Locator {
    Locator { group: GROUP, index, slot }
}

fn report(at: Locator, recipient: u16, class: Class) -> Draft {
    Draft::report(&testing::report(at, vec![testing::result(recipient, class)]), None)
}

fn part(index: u64, part: u16) -> BodyPart {
    BodyPart { index, part }
}

#[test]
fn a_message_slot_is_the_position_of_its_command_in_the_entry() {
    let mut p = Partition::new();
    let drafts = [
        submit(1, &["a@x.example"]),
        Draft::records(&[]),
        submit(2, &["b@x.example", "c@y.example"]),
    ];
    let answers = p.apply(&drafts).unwrap();
    assert_eq!(
        answers,
        [CommandResult::Stored(at(1, 0)), CommandResult::Done, CommandResult::Stored(at(1, 2))]
    );
    assert_eq!(p.live(1), [part(1, 0), part(1, 1)]);
    assert_eq!(p.count(Table::Recipient), 3);
    assert_eq!(p.count(Table::Due), 3);
    assert_eq!(p.kinds(), [5, 5, 5]);
}

#[test]
fn an_id_is_deduplicated_until_its_key_expires() {
    let mut p = Partition::new();
    assert_eq!(p.one(submit(1, &["a@x.example"])), CommandResult::Stored(at(1, 0)));
    let before = p.state.clone();
    assert_eq!(p.one(submit(1, &["a@x.example"])), CommandResult::Repeated(at(1, 0)));
    assert_eq!(p.state, before);
    p.one(report(at(1, 0), 0, Class::Delivered));
    assert_eq!(
        p.one(submit(1, &["a@x.example"])),
        CommandResult::Repeated(at(1, 0)),
        "a finished message is still deduplicated"
    );
    p.one(Draft::expire(Timestamp(p.now)));
    assert_eq!(
        p.one(submit(1, &["a@x.example"])),
        CommandResult::Repeated(at(1, 0)),
        "not old enough"
    );
    p.one(Draft::expire(Timestamp(p.now + 1)));
    assert_eq!(p.count(Table::Token), 0);
    assert_eq!(p.one(submit(1, &["a@x.example"])), CommandResult::Stored(at(8, 0)));
}

#[test]
fn a_message_is_removed_with_its_last_recipient() {
    let mut p = Partition::new();
    p.one(submit(1, &["a@x.example", "b@x.example"]));
    assert_eq!(p.one(report(at(1, 0), 1, Class::Bounced)), CommandResult::Changed(1));
    assert_eq!(p.count(Table::Message), 2, "the message row and its count of open recipients");
    assert_eq!(p.state.released, []);
    let before = p.state.clone();
    assert_eq!(p.one(report(at(1, 0), 1, Class::Delivered)), CommandResult::Changed(0));
    assert_eq!(p.state, before, "a finished recipient does not change");
    assert_eq!(p.one(report(at(1, 0), 0, Class::Delivered)), CommandResult::Changed(1));
    assert_eq!(p.count(Table::Message), 0);
    assert_eq!(p.count(Table::Due), 0);
    assert_eq!(p.state.released, [part(1, 0)]);
    assert_eq!(p.kinds(), [5, 5, 2, 1]);
    assert_eq!(p.index.figures(GROUP), Default::default());
}

#[test]
fn a_deferred_recipient_is_rescheduled() {
    let mut p = Partition::new();
    p.one(submit(1, &["a@x.example"]));
    p.now += 5;
    p.one(report(at(1, 0), 0, Class::Deferred));
    let row = &p.state.scan(Table::Recipient, &[], &[255; 13], 9).unwrap()[0];
    let row: convoy_proto::storage::RecipientRow = prost::Message::decode(&*row.value).unwrap();
    assert_eq!((row.due, row.attempts, row.first_attempt_at), (1_000_000, 1, Some(p.now)));
    let due = p.state.scan(Table::Due, &[], &[255; 40], 9).unwrap();
    assert_eq!(keys::read_due(GROUP, &due[0].key).unwrap().at, Timestamp(1_000_000));
    let mut result = testing::result(0, Class::Deferred);
    result.counts_as_attempt = false;
    p.one(Draft::report(&testing::report(at(1, 0), vec![result]), None));
    let row = &p.state.scan(Table::Recipient, &[], &[255; 13], 9).unwrap()[0];
    let row: convoy_proto::storage::RecipientRow = prost::Message::decode(&*row.value).unwrap();
    assert_eq!(row.attempts, 1);
    assert_eq!(p.count(Table::Due), 1);
}

#[test]
fn a_moved_recipient_is_only_in_its_new_queue() {
    let mut p = Partition::new();
    p.one(submit(1, &["a@x.example", "b@x.example"]));
    let other: QueueName = "x.example/spare".parse().unwrap();
    let mut result = testing::result(1, Class::Deferred);
    result.moved_to = Some(other.clone());
    result.counts_as_attempt = false;
    p.one(Draft::report(&testing::report(at(1, 0), vec![result]), None));
    let due = p.state.scan(Table::Due, &[], &[255; 60], 9).unwrap();
    let due: Vec<_> = due.iter().map(|row| keys::read_due(GROUP, &row.key).unwrap()).collect();
    assert_eq!(due.len(), 2, "{due:?}");
    let figures = p.index.figures(GROUP);
    assert_eq!(figures.queues[&other].recipients, 1);
    assert_eq!(figures.queues[&other].next_due, Some(Timestamp(1_000_000)));
    assert_eq!(figures.queues.values().map(|queue| queue.recipients).sum::<u64>(), 2);
    p.one(report(at(1, 0), 1, Class::Delivered));
    assert!(!p.index.figures(GROUP).queues.contains_key(&other));
    p.one(report(at(1, 0), 0, Class::Delivered));
    assert_eq!((p.count(Table::Due), p.count(Table::Recipient)), (0, 0));
    assert_eq!(p.index.figures(GROUP), Default::default());
}

#[test]
fn a_held_recipient_is_not_in_the_due_index() {
    let mut p = Partition::new();
    p.one(submit(1, &["a@x.example"]));
    let target = Target { locator: at(1, 0), recipient: 0, record: None };
    let hold = |held| Draft::operation(&Operation::Hold { targets: vec![target.clone()], held });
    assert_eq!(p.one(hold(true)), CommandResult::Changed(1));
    assert_eq!(p.count(Table::Due), 0);
    assert_eq!(p.one(report(at(1, 0), 0, Class::Deferred)), CommandResult::Changed(1));
    assert_eq!(p.count(Table::Due), 0, "an attempt that was in flight does not release the hold");
    assert_eq!(p.one(hold(false)), CommandResult::Changed(1));
    assert_eq!(p.count(Table::Due), 1);
    p.one(hold(true));
    let record = Some(testing::record(RecordType::Bounce));
    let targets = vec![Target { record, ..target }];
    assert_eq!(p.one(Draft::operation(&Operation::Delete { targets })), CommandResult::Changed(1));
    assert_eq!(p.count(Table::Message), 0);
    assert_eq!(p.kinds(), [5, 3, 2]);
}

#[test]
fn a_dsn_is_stored_only_once_when_a_result_is_repeated() {
    let mut p = Partition::new();
    p.one(submit(1, &["a@x.example"]));
    let mut bounce = testing::report(at(1, 0), vec![testing::result(0, Class::Bounced)]);
    bounce.notice = Some(testing::submission(2, &["from@s.example"], "notice"));
    let draft = Draft::report(&bounce, None);
    p.apply(&[submit(3, &["c@x.example"]), draft.clone()]).unwrap();
    let notice = p.state.get(Table::Message, &keys::message(at(2, 1))).unwrap();
    assert!(notice.is_some());
    assert_eq!(p.live(2), [part(2, 0), part(2, 1)]);
    p.one(draft);
    assert_eq!(p.count(Table::Recipient), 2);
}

#[test]
fn chunks_are_claimed_by_their_message_or_expire() {
    let mut p = Partition::new();
    let piece = |id: u128| Draft::chunk(MessageId(id), Bytes::from_static(b"piece"));
    let answers = p.apply(&[piece(1), piece(1), piece(2)]).unwrap();
    let expected = [0, 1, 2].map(|n| CommandResult::Piece(part(1, n)));
    assert_eq!(answers, expected);
    let body = |parts: &[u32]| {
        let piece =
            |part: &u32| convoy_proto::storage::BodyRef { index: 1, part: *part, size_bytes: 5 };
        Some(parts.iter().map(piece).collect())
    };
    let long = |id, parts: &[u32]| {
        Draft::submit(&testing::submission(id, &["a@x.example"], "piecepiece"), body(parts))
    };
    assert_eq!(p.one(long(1, &[0, 2])), CommandResult::Refused, "a chunk of another message");
    assert_eq!(p.one(long(1, &[0, 1])), CommandResult::Stored(at(3, 0)));
    assert_eq!(p.live(3), [part(1, 0), part(1, 1), part(1, 2)]);
    p.one(Draft::expire(Timestamp(p.now + 1)));
    assert_eq!(p.state.released, [part(1, 2)]);
    assert_eq!(p.live(4), [part(1, 0), part(1, 1)]);
    p.one(report(at(3, 0), 0, Class::Delivered));
    assert_eq!(p.state.released, [part(1, 2), part(1, 0), part(1, 1)]);
    assert_eq!(p.live(5), []);
    assert_eq!(p.count(Table::State), 1, "only the counters are left");
}

#[test]
fn an_acknowledgement_drops_rows_once() {
    let mut p = Partition::new();
    p.apply(&[submit(1, &["a@x.example", "b@x.example"]), submit(2, &["c@x.example"])]).unwrap();
    p.one(Draft::acknowledge(OutboxPosition { index: 1, n: 1 }));
    assert_eq!(p.count(Table::Outbox), 1);
    p.one(Draft::acknowledge(OutboxPosition { index: 1, n: 0 }));
    assert_eq!(p.count(Table::Outbox), 1);
    p.one(Draft::acknowledge(OutboxPosition { index: 9, n: 0 }));
    assert_eq!(p.count(Table::Outbox), 0);
}

#[test]
fn inconsistent_rows_stop_the_node() {
    let broken = |break_it: &dyn Fn(&mut Partition)| {
        let mut p = Partition::new();
        p.one(submit(1, &["a@x.example"]));
        break_it(&mut p);
        match p.apply(&[report(at(1, 0), 0, Class::Delivered)]) {
            Err(MachineError::Inconsistent(what)) => what,
            other => panic!("{other:?}"),
        }
    };
    let drop_table =
        |table| move |p: &mut Partition| p.state.rows.retain(|(of, _), _| *of != table);
    assert!(broken(&drop_table(Table::Due)).contains("in due index false"));
    assert!(broken(&drop_table(Table::Message)).contains("missing"));
    assert!(broken(&drop_table(Table::State)).contains("no recipient is open"));
}

#[test]
fn statistics_are_kept_per_queue() {
    let mut p = Partition::new();
    p.apply(&[submit(1, &["a@x.example", "b@y.example"]), submit(2, &["c@x.example"])]).unwrap();
    let queue: QueueName = "x.example/v1".parse().unwrap();
    let figures = p.index.figures(GROUP).queues[&queue];
    assert_eq!((figures.recipients, figures.bytes), (2, 8));
    let job = crate::partition::index::TenantJob::of("", "job1").unwrap();
    assert_eq!(p.index.figures(GROUP).jobs[&job].recipients, 3);
}

#[test]
fn storing_and_finishing_a_message_costs_no_more_than_it_did() {
    let mut p = Partition::new();
    let mut id = 0;
    convoy_base::testing::instruction_budget::check(
        concat!(module_path!(), "::storing_and_finishing_a_message_costs_no_more_than_it_did"),
        290_000,
        || {
            id += 1;
            p.one(submit(id, &["a@x.example"]));
            p.one(report(at(p.last, 0), 0, Class::Delivered));
        },
    );
}
