//! Model-based test: applies random commands to a partition and to a simple reference model.

use std::collections::{BTreeMap, BTreeSet};

use convoy_base::clock::Timestamp;
use convoy_base::id::{Locator, MessageId};
use convoy_message::Class;
use convoy_proto::storage as proto;
use proptest::prelude::*;
use prost::Message as _;

use super::table::{GROUP, Partition};
use crate::command::Draft;
use crate::machine::{BodyPart, Changes as _, CommandResult, Memory, Table, View};
use crate::model::{Operation, Target};
use crate::partition::audit::{AuditSource, audit};
use crate::partition::index::Index;
use crate::partition::keys;
use crate::sharing::BASE_LEASE_MS;
use crate::{codec, testing};

#[derive(Clone, Debug)]
enum Step {
    /// Submits a message with the given number of recipients; the id may have been used before.
    Submit {
        id: u8,
        recipients: u8,
    },
    /// Stores the chunk of a base.
    Base,
    /// Submits a message that refers to a base, which may be gone or may never have existed.
    Share {
        id: u8,
        base: u8,
    },
    /// Lets half of a lease pass, and ends the leases that are over.
    Expire,
    Report {
        message: u8,
        results: Vec<(u8, Class)>,
        notice: Option<u8>,
    },
    Delete {
        message: u8,
        recipient: u8,
    },
    Hold {
        message: u8,
        recipient: u8,
        held: bool,
    },
    Schedule {
        message: u8,
        recipient: u8,
        at: u64,
    },
    /// Applies the last entry's commands again, as a new entry.
    Repeat,
    Tick,
}

fn class() -> impl Strategy<Value = Class> {
    prop_oneof![Just(Class::Delivered), Just(Class::Bounced), Just(Class::Deferred)]
}

fn step() -> impl Strategy<Value = Step> {
    let message = 0..12u8;
    prop_oneof![
        5 => (0..30u8, 1..4u8).prop_map(|(id, recipients)| Step::Submit { id, recipients }),
        1 => Just(Step::Base),
        4 => (0..30u8, 0..3u8).prop_map(|(id, base)| Step::Share { id, base }),
        2 => Just(Step::Expire),
        6 => (
            message.clone(),
            prop::collection::vec((0..4u8, class()), 1..4),
            prop::option::of(100..110u8),
        )
            .prop_map(|(message, results, notice)| Step::Report { message, results, notice }),
        1 => (message.clone(), 0..4u8)
            .prop_map(|(message, recipient)| Step::Delete { message, recipient }),
        2 => (message.clone(), 0..4u8, any::<bool>())
            .prop_map(|(message, recipient, held)| Step::Hold { message, recipient, held }),
        1 => (message, 0..4u8, 0..99u64)
            .prop_map(|(message, recipient, at)| Step::Schedule { message, recipient, at }),
        2 => Just(Step::Repeat),
        1 => Just(Step::Tick),
    ]
}

#[derive(Clone, Debug)]
struct Open {
    held: bool,
    due: u64,
}

/// A base that has not been deleted.
#[derive(Default)]
struct Base {
    messages: BTreeSet<Locator>,
    /// When the last message was stored; `None` while the chunk is unclaimed.
    used_at: Option<u64>,
    is_lease_over: bool,
}

/// The reference model: the state that the partition is expected to have.
#[derive(Default)]
struct Model {
    ids: BTreeMap<u8, Locator>,
    open: BTreeMap<Locator, BTreeMap<u16, Open>>,
    accepted: u64,
    delivered: u64,
    bounced: u64,
    deleted: u64,
    outbox: usize,
    released: BTreeSet<BodyPart>,
    /// By the log index of their chunk.
    bases: BTreeMap<u64, Base>,
}

impl Model {
    fn submit(&mut self, id: u8, recipients: u8, at: Locator, now: u64) -> CommandResult {
        if let Some(known) = self.ids.get(&id) {
            return CommandResult::Repeated(*known);
        }
        self.ids.insert(id, at);
        let open = |number| (u16::from(number), Open { held: false, due: now });
        self.open.insert(at, (0..recipients).map(open).collect());
        self.accepted += u64::from(recipients);
        self.outbox += usize::from(recipients);
        CommandResult::Stored(at)
    }

    fn finish(&mut self, at: Locator, number: u16) {
        let message = self.open.get_mut(&at).unwrap();
        message.remove(&number).unwrap();
        if message.is_empty() {
            self.open.remove(&at);
            assert!(self.released.insert(BodyPart { index: at.index, part: 0 }));
            self.bases.values_mut().for_each(|base| _ = base.messages.remove(&at));
            self.delete_unused_bases();
        }
    }

    fn share(&mut self, id: u8, base: u64, at: Locator, now: u64) -> CommandResult {
        if !self.ids.contains_key(&id) {
            let Some(base) = self.bases.get_mut(&base) else { return CommandResult::Refused };
            base.messages.insert(at);
            base.used_at = Some(now);
        }
        self.submit(id, 1, at, now)
    }

    fn expire(&mut self, now: u64) -> CommandResult {
        let mut ended = 0;
        for base in self.bases.values_mut().filter(|base| !base.is_lease_over) {
            base.is_lease_over = base.used_at.is_some_and(|at| now - at >= BASE_LEASE_MS);
            ended += u64::from(base.is_lease_over);
        }
        self.delete_unused_bases();
        CommandResult::Changed(ended)
    }

    fn delete_unused_bases(&mut self) {
        self.bases.retain(|index, base| {
            let is_unused = base.is_lease_over && base.messages.is_empty();
            if is_unused {
                self.released.insert(BodyPart { index: *index, part: 0 });
            }
            !is_unused
        });
    }

    fn get(&mut self, at: Locator, number: u16) -> Option<&mut Open> {
        self.open.get_mut(&at)?.get_mut(&number)
    }

    fn report(&mut self, at: Locator, results: &[(u8, Class)]) -> u64 {
        let mut changed = 0;
        for (number, class) in results {
            let number = u16::from(*number);
            let Some(open) = self.get(at, number) else { continue };
            changed += 1;
            match class {
                Class::Deferred => open.due = 1_000_000,
                Class::Delivered => {
                    self.delivered += 1;
                    self.finish(at, number);
                }
                Class::Bounced => {
                    self.bounced += 1;
                    self.finish(at, number);
                }
            }
        }
        self.outbox += usize::try_from(changed).unwrap();
        changed
    }
}

struct Run {
    partition: Partition,
    model: Model,
    /// The locators that steps choose from, including those of finished messages.
    known: Vec<Locator>,
    /// The log indexes of all bases, including deleted ones.
    bases: Vec<u64>,
    last: Option<Step>,
}

impl Run {
    fn message(&self, number: u8) -> Locator {
        let nowhere = Locator { group: GROUP, index: 999, slot: 0 };
        self.known.get(usize::from(number)).copied().unwrap_or(nowhere)
    }

    fn base(&mut self, index: u64) -> (Draft, CommandResult) {
        self.bases.push(index);
        self.model.bases.insert(index, Base::default());
        let stored = CommandResult::Piece(BodyPart { index, part: 0 });
        (Draft::chunk(MessageId(index.into()), "base".into()), stored)
    }

    fn share(&mut self, id: u8, base: u8, at: Locator) -> (Draft, CommandResult) {
        let index = self.bases.get(usize::from(base)).copied().unwrap_or(1);
        let shared = proto::SharedBody {
            base_id: codec::message_id(MessageId(index.into())),
            base: vec![proto::BodyRef { index, part: 0, size_bytes: 4 }],
            ..proto::SharedBody::default()
        };
        let submission = testing::submission(id.into(), &["a@x.example"], "text");
        let draft = Draft::submit_shared(&submission, shared, &"recipe".into());
        (draft, self.model.share(id, index, at, self.partition.now))
    }

    fn step(&mut self, step: &Step) {
        match step {
            Step::Repeat => return self.last.take().map_or((), |last| self.step(&last)),
            Step::Tick => return self.partition.now += 1000,
            Step::Expire => self.partition.now += BASE_LEASE_MS / 2,
            _ => {}
        }
        let next = Locator { group: GROUP, index: self.partition.last + 1, slot: 0 };
        let (draft, expected) = self.command(step, next);
        assert_eq!(self.partition.apply(&[draft]).unwrap(), [expected], "{step:?}");
        if self.model.open.contains_key(&next) {
            self.known.push(next);
        }
        self.last = Some(step.clone());
    }

    /// Applies a step to the model, and returns its command and the expected result.
    fn command(&mut self, step: &Step, next: Locator) -> (Draft, CommandResult) {
        let target = |locator, n: u8| Target { locator, recipient: n.into(), record: None };
        let now = self.partition.now;
        match step {
            Step::Base => self.base(next.index),
            Step::Share { id, base } => self.share(*id, *base, next),
            Step::Expire => (Draft::expire(Timestamp(0)), self.model.expire(now)),
            Step::Submit { id, recipients } => {
                let names = ["a@x.example", "b@y.example", "c@x.example"];
                let to = &names[..usize::from(*recipients)];
                let draft = Draft::submit(&testing::submission((*id).into(), to, "text"), None);
                (draft, self.model.submit(*id, *recipients, next, now))
            }
            Step::Report { message, results, notice } => {
                let at = self.message(*message);
                let changed = self.model.report(at, results);
                let result =
                    |(number, class): &(u8, Class)| testing::result(u16::from(*number), *class);
                let mut report = testing::report(at, results.iter().map(result).collect());
                if let Some(id) = notice {
                    let to = ["from@sender.example"];
                    report.notice = Some(testing::submission((*id).into(), &to, "notice"));
                    if changed > 0 {
                        self.model.submit(*id, 1, next, now);
                    }
                }
                (Draft::report(&report, None), CommandResult::Changed(changed))
            }
            Step::Delete { message, recipient } => {
                let at = self.message(*message);
                let targets = vec![target(at, *recipient)];
                let number = u16::from(*recipient);
                let changed = self.model.get(at, number).is_some();
                if changed {
                    self.model.deleted += 1;
                    self.model.finish(at, number);
                }
                let draft = Draft::operation(&Operation::Delete { targets });
                (draft, CommandResult::Changed(changed.into()))
            }
            Step::Hold { message, recipient, held } => {
                let at = self.message(*message);
                let targets = vec![target(at, *recipient)];
                let open = self.model.get(at, u16::from(*recipient));
                let changed = open.is_some_and(|o| std::mem::replace(&mut o.held, *held) != *held);
                let draft = Draft::operation(&Operation::Hold { targets, held: *held });
                (draft, CommandResult::Changed(changed.into()))
            }
            Step::Schedule { message, recipient, at } => {
                let place = self.message(*message);
                let targets = vec![target(place, *recipient)];
                let open = self.model.get(place, u16::from(*recipient));
                let changed = open.is_some_and(|o| std::mem::replace(&mut o.due, *at) != *at);
                let at = Timestamp(*at);
                let draft = Draft::operation(&Operation::Schedule { targets, at });
                (draft, CommandResult::Changed(changed.into()))
            }
            Step::Repeat | Step::Tick => unreachable!("{step:?} is no command"),
        }
    }

    fn check(&self) {
        let (partition, model) = (&self.partition, &self.model);
        let open: usize = model.open.values().map(BTreeMap::len).sum();
        let counters = partition.state.get(Table::State, keys::COUNTERS).unwrap();
        let counters = counters.map(|row| proto::Counters::decode(&*row).unwrap());
        let counters = counters.unwrap_or_default();
        let finished = model.delivered + model.bounced + model.deleted;
        assert_eq!(model.accepted, finished + open as u64);
        assert_eq!(counters.accepted_recipients, model.accepted);
        assert_eq!(counters.open_recipients, open as u64);
        assert_eq!(counters.open_messages, model.open.len() as u64);
        assert_eq!((counters.delivered, counters.bounced), (model.delivered, model.bounced));
        assert_eq!(counters.deleted, model.deleted);
        assert_eq!(partition.count(Table::Recipient), open);
        assert_eq!(partition.count(Table::Outbox), model.outbox);
        self.check_due();
        let released: Vec<_> = model.released.iter().copied().collect();
        let mut found = partition.state.released.clone();
        found.sort();
        assert_eq!(found, released);
        let live = model.open.keys().map(|at| at.index).chain(model.bases.keys().copied());
        let live: BTreeSet<_> = live.map(|index| BodyPart { index, part: 0 }).collect();
        assert_eq!(partition.live(partition.last), Vec::from_iter(live));
    }

    /// Checks that the audit finds nothing, and that it notices a missing or miscounted base.
    fn check_audit(&self) {
        let findings = |view: &Memory| {
            let expired = &|| false;
            audit(&AuditSource { group: GROUP, applied: 0, view, body: None, expired })
                .unwrap()
                .findings
        };
        assert_eq!(findings(&self.partition.state), [""; 0]);
        for (index, _) in self.model.bases.iter().filter(|(_, base)| !base.messages.is_empty()) {
            let key = keys::chunk(keys::BASE, BodyPart { index: *index, part: 0 });
            let mut state = self.partition.state.clone();
            let row = proto::BaseRow { references: 99, ..proto::BaseRow::default() };
            state.put(Table::State, &key, &row.encode_to_vec());
            assert!(findings(&state)[0].contains("counts 99 messages"));
            state.delete(Table::State, &key);
            assert!(findings(&state)[0].ends_with("messages is missing"));
        }
    }

    /// Checks that the due index holds exactly the recipients that are open and not held.
    fn check_due(&self) {
        let rows = self.partition.state.scan(Table::Due, &[], &[255; 64], 1000).unwrap();
        let read = |key: &[u8]| keys::read_due(GROUP, key).unwrap();
        let found: BTreeSet<_> = rows
            .iter()
            .map(|row| read(&row.key))
            .map(|due| (due.locator, due.recipient, due.at.0))
            .collect();
        let expected: BTreeSet<_> = self
            .model
            .open
            .iter()
            .flat_map(|(at, open)| open.iter().map(|(number, open)| (*at, *number, open.clone())))
            .filter(|(_, _, open)| !open.held)
            .map(|(at, number, open)| (at, number, open.due))
            .collect();
        assert_eq!(found, expected);
    }

    /// Checks that the incrementally updated statistics equal those that a restart would rebuild
    /// from the rows.
    fn check_index(&self) {
        let rebuilt = super::count::recount(&self.partition.state);
        let sizes = |index: &Index| {
            let figures = index.figures(GROUP);
            let queues: BTreeMap<_, _> =
                figures.queues.into_iter().map(|(q, f)| (q, (f.recipients, f.bytes))).collect();
            let jobs: BTreeMap<_, _> =
                figures.jobs.into_iter().map(|(j, f)| (j, (f.recipients, f.bytes))).collect();
            (queues, jobs, figures.held)
        };
        assert_eq!(sizes(&rebuilt), sizes(&self.partition.index));
        for (queue, figures) in rebuilt.figures(GROUP).queues {
            let hint = self.partition.index.figures(GROUP).queues[&queue].next_due;
            assert!(
                hint <= figures.next_due || figures.next_due.is_none(),
                "the next-due hint must not be later than the real due time"
            );
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    #[test]
    fn the_partition_matches_the_reference_model(steps in prop::collection::vec(step(), 1..60)) {
        let mut run = Run {
            partition: Partition::new(),
            model: Model::default(),
            known: Vec::new(),
            bases: Vec::new(),
            last: None,
        };
        for step in &steps {
            run.step(step);
            run.check();
        }
        run.check_index();
        run.check_audit();
    }
}
