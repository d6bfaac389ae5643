//! Tests of the assignments of floating addresses.

use std::net::IpAddr;

use convoy_proto::admin::ActionsRequest;
use convoy_proto::objects::Action as Logged;
use convoy_proto::storage::command::Kind as Command;

use super::*;
use crate::meta::floating::{Assignment, Assignments, Batch, Reassignment};

const LEVEL: u32 = 3;

fn address(text: &str) -> IpAddr {
    text.parse().unwrap()
}

impl Meta {
    /// A cluster of n1 and n2 at `level`.
    pub(super) fn of_two_at(level: u32) -> Self {
        let mut meta = Self::bootstrapped();
        meta.join();
        let own = NodeDescription { level, address: "a:1".into(), ..NodeDescription::default() };
        for node in [1, 2] {
            meta.change(&Change::describe(NodeId(node), &own));
        }
        assert_eq!(meta.change(&Change::raise_level(level)), CommandResult::Done);
        meta
    }

    fn assignments(&self) -> Assignments {
        Assignments::clone(&self.view.assignments.borrow().assignments)
    }

    /// A batch with one action that replaces the current assignments of these addresses.
    fn batch(&self, changes: &[(&str, Option<Assignment>)]) -> Batch {
        let change = |(text, next): &(&str, Option<Assignment>)| Reassignment {
            address: address(text),
            previous: self.assignments().get(&address(text)).copied(),
            next: *next,
        };
        Batch { changes: changes.iter().map(change).collect(), actions: vec![Logged::default()] }
    }

    fn assign(&mut self, batch: &Batch) -> CommandResult {
        let result =
            self.propose(Draft::meta(Command::AssignAddresses(batch.into()), LEVEL).unwrap());
        let (mut reopened, view) = MetaMachine::new();
        reopened.opened(&self.state).unwrap();
        assert_eq!(*view.assignments.borrow(), *self.view.assignments.borrow());
        assert_eq!(view.assignments.borrow().index == self.index, result == CommandResult::Done);
        result
    }
}

fn to(node: u64) -> Option<Assignment> {
    Some(Assignment::to(NodeId(node)))
}

#[test]
fn nothing_is_proposed_or_stored_below_level_3() {
    let mut meta = Meta::of_two_at(2);
    let (batch, before) = (meta.batch(&[("192.0.2.1", to(1))]), meta.state.clone());
    assert!(Draft::meta(Command::AssignAddresses((&batch).into()), 2).is_none());
    assert_eq!(
        Draft::meta(Command::AssignAddresses((&batch).into()), LEVEL).unwrap().format,
        LEVEL
    );
    assert_eq!(meta.assign(&batch), CommandResult::Refused);
    assert_eq!(meta.state, before);
}

#[test]
fn a_batch_is_applied_once_and_as_a_whole() {
    let mut meta = Meta::of_two_at(LEVEL);
    let first = meta.batch(&[("192.0.2.1", to(1)), ("2001:db8::1", to(2))]);
    assert_eq!(meta.assign(&first), CommandResult::Done);
    let (assigned, state) = (meta.assignments(), meta.state.clone());
    assert_eq!(assigned.values().map(|one| one.node.0).collect::<Vec<_>>(), [1, 2]);

    let mut partly_stale = meta.batch(&[("192.0.2.2", to(1))]);
    partly_stale.changes.push(first.changes[0]);
    let non_member = meta.batch(&[("192.0.2.2", to(1)), ("192.0.2.1", to(3))]);
    for refused in [first, partly_stale, non_member] {
        assert_eq!(meta.assign(&refused), CommandResult::Refused, "{refused:?}");
        assert_eq!((&meta.assignments(), &meta.state), (&assigned, &state));
    }
    assert_eq!(meta.assign(&meta.batch(&[("2001:db8::1", None)])), CommandResult::Done);
    assert!(meta.assignments().into_keys().eq([address("192.0.2.1")]));
    let all = ActionsRequest { max_items: 10, ..ActionsRequest::default() };
    assert_eq!(actions::find(&meta.state, &all).unwrap().actions.len(), 2);
}

#[test]
fn a_manual_choice_keeps_the_time_and_defeats_an_earlier_plan() {
    let mut meta = Meta::of_two_at(LEVEL);
    let since = |meta: &Meta| meta.assignments()[&address("192.0.2.1")].since.0;
    meta.assign(&meta.batch(&[("192.0.2.1", to(1))]));
    let (planned, assigned_at) = (meta.batch(&[("192.0.2.1", to(2))]), meta.now);
    meta.now += 5;
    let manual = to(1).map(|one| Assignment { manual: true, ..one });
    assert_eq!(meta.assign(&meta.batch(&[("192.0.2.1", manual)])), CommandResult::Done);
    assert_eq!(meta.assign(&planned), CommandResult::Refused);
    assert_eq!(since(&meta), assigned_at);
    meta.assign(&meta.batch(&[("192.0.2.1", to(2))]));
    assert_eq!(since(&meta), assigned_at + 5);
}

#[test]
fn a_standalone_node_assigns_addresses_and_leaves_them_out_of_its_backup() {
    let mut meta = Meta::new();
    meta.change(&Change::raise_level(LEVEL));
    assert_eq!(meta.assign(&meta.batch(&[("192.0.2.1", to(1))])), CommandResult::Done);
    let rows = meta.state.scan(Table::State, b"", &[0xff], usize::MAX).unwrap();
    assert_eq!(export::export(rows).unwrap(), convoy_proto::backup::Backup::default());
}
