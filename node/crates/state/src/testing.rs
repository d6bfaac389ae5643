//! Test fixtures shared by the queue's tests.

#![allow(clippy::unwrap_used, reason = "only tests call this code")]

pub mod lists;

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_base::id::{Locator, MessageId, QueueName};
use convoy_message::address::{Address, ReversePath};
use convoy_message::{Class, Envelope, Notify, Outcome, Recipient, Record, RecordType, Status};

use crate::codec;
use crate::machine::{
    Changes, CommandResult, CommittedEntry, LiveBodies, MachineError, StateMachine, Table, View,
    no_bodies,
};
use crate::model::{AttemptReport, RecipientResult, Submission};

/// A state machine that only stores the payload of the last entry.
pub struct LastPayloadMachine;

impl StateMachine for LastPayloadMachine {
    fn opened(&mut self, _view: &dyn View) -> Result<(), MachineError> {
        Ok(())
    }

    fn apply(
        &mut self,
        entry: &CommittedEntry,
        changes: &mut dyn Changes,
    ) -> Result<Vec<CommandResult>, MachineError> {
        changes.put(Table::State, b"last", &entry.payload);
        Ok(Vec::new())
    }

    fn written(&mut self) -> Result<(), MachineError> {
        Ok(())
    }

    fn live_bodies(&self) -> LiveBodies {
        no_bodies
    }
}

pub(crate) fn envelope(id: u128, recipients: &[&str]) -> Envelope {
    let recipient = |address: &&str| {
        let address = Address::parse(address).unwrap();
        let queue = QueueName { domain: address.domain_key(), vmta: "v1".to_owned() };
        Recipient {
            address,
            notify: Notify::Unspecified,
            orcpt: None,
            queue,
            priority: None,
            is_archive: false,
        }
    };
    let sender = ReversePath::Address(Address::parse("from@sender.example").unwrap());
    let recipients = recipients.iter().map(recipient).collect();
    Envelope {
        job: Some("job1".to_owned()),
        ..Envelope::new(MessageId(id), Timestamp(1000), sender, recipients)
    }
}

pub fn record(kind: RecordType) -> Record {
    Record::new(kind, Timestamp(5))
}

pub fn submission(id: u128, recipients: &[&str], body: impl Into<Bytes>) -> Submission {
    let body = body.into();
    let mut envelope = envelope(id, recipients);
    envelope.size_bytes = body.len() as u64;
    let records = recipients.iter().map(|_| record(RecordType::Receipt)).collect();
    Submission { records, ..Submission::new(envelope, body) }
}

pub(crate) fn outcome(class: Class) -> Outcome {
    Outcome {
        class,
        status: Status(2, 0, 0),
        reply: "250 ok".to_owned(),
        reason: String::new(),
        mta: "mx.example (192.0.2.1)".to_owned(),
    }
}

pub fn result(recipient: u16, class: Class) -> RecipientResult {
    let kind = match class {
        Class::Delivered => RecordType::Delivery,
        Class::Bounced => RecordType::Bounce,
        Class::Deferred => RecordType::Transient,
    };
    RecipientResult {
        recipient,
        outcome: outcome(class),
        reason: None,
        next_due: Timestamp(1_000_000),
        counts_as_attempt: true,
        moved_to: None,
        postponed_for: None,
        record: Some(codec::encode_record(record(kind))),
    }
}

pub fn report(locator: Locator, results: Vec<RecipientResult>) -> AttemptReport {
    AttemptReport::of(locator, results)
}

/// Adds a tenant with this weight to a directory.
pub fn add_tenant(directory: &crate::meta::directory::Directory, name: &str, weight: u32) {
    let tenant =
        convoy_proto::objects::Tenant { name: name.to_owned(), weight, ..Default::default() };
    directory.insert(tenant, Bytes::new());
}
