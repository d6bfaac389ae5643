//! Applying delivery results: each recipient is either finished or rescheduled for another attempt.
//!
//! A recipient's outcome, DSN and accounting row are one entry. An entry has room for one generated
//! message: if there is both a DSN and a `bcc-upon-delivery` copy, the copy goes into the entry and
//! the DSN is stored before it. A repeated result changes nothing, because a finished recipient is
//! skipped.

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_base::id::Locator;
use convoy_message::{Class, Reason};
use convoy_proto::storage as proto;
use prost::Message;

use super::machine::{ApplyContext, decode, ensure, part_of};
use super::tenants::Ending;
use crate::codec;
use crate::legacy::Feature;
use crate::machine::{CommandResult, MachineError, Table};
use crate::partition::index::{Effect, TenantJob};
use crate::partition::keys;
use crate::partition::recent_cache::CacheUpdate;

impl ApplyContext<'_> {
    /// Applies the results of a delivery attempt. Recipients that are already finished are skipped.
    /// The attached DSN is stored unless all recipients were skipped.
    pub(super) fn report(
        &mut self,
        slot: u16,
        report: proto::Report,
    ) -> Result<CommandResult, MachineError> {
        let at = codec::read_position(self.group, report.message)?;
        let mut changed = 0;
        for result in report.results {
            let number = codec::read_recipient_number(result.recipient)?;
            if let Some(row) = self.recipient(at, number)? {
                self.result(at, number, row, result)?;
                changed += 1;
            }
        }
        if let Some(notice) = report.notice
            && changed > 0
        {
            self.submit(slot, notice)?;
        }
        Ok(CommandResult::Changed(changed))
    }

    fn result(
        &mut self,
        at: Locator,
        number: u16,
        row: proto::RecipientRow,
        result: proto::RecipientResult,
    ) -> Result<(), MachineError> {
        let outcome = result.outcome.ok_or_else(|| {
            MachineError::Inconsistent("a delivery result has no outcome".to_owned())
        })?;
        match codec::read_outcome(outcome.clone())?.class {
            Class::Delivered => {
                self.counters.delivered += 1;
                self.count_ended(&row, Ending::Delivered)?;
            }
            Class::Bounced => {
                self.counters.bounced += 1;
                self.count_ended(&row, Ending::Bounced)?;
            }
            Class::Deferred => {
                let mut next = row.clone();
                next.due = result.next_due;
                next.last = Some(outcome);
                next.unknown = None;
                if result.counts_as_attempt {
                    next.attempts += 1;
                    next.first_attempt_at = next.first_attempt_at.or(Some(self.proposed_at));
                }
                if Feature::Reasons.is_enabled_at(self.format) {
                    let reason = result.reason.as_ref().and_then(codec::reason::decode);
                    let is_limited = reason.is_some_and(Reason::is_limited);
                    next.limited_deferrals += u32::from(is_limited && result.counts_as_attempt);
                    next.reason = result.reason;
                }
                match result.moved_to {
                    Some(queue) => self.move_to(at, number, &row, next, queue)?,
                    None => self.replace(at, number, &row, &next)?,
                }
                return result.record.map_or(Ok(()), |record| self.recipient_record(&row, &record));
            }
        }
        self.leave_tombstone(at, number, &row)?;
        self.finish(at, number, &row, result.record.as_ref())
    }

    /// Replaces the row of an open recipient and updates its entry in the due index.
    pub(super) fn replace(
        &mut self,
        at: Locator,
        number: u16,
        old: &proto::RecipientRow,
        new: &proto::RecipientRow,
    ) -> Result<(), MachineError> {
        self.leave_queue(at, number, old)?;
        let key = keys::recipient(at, number);
        self.changes.put(Table::Recipient, &key, &new.encode_to_vec());
        if !new.held {
            let (queue, due) = Self::due_entry(at, number, new)?;
            keys::due_keys(&queue, &due).for_each(|key| self.changes.put(Table::Due, &key, &[]));
            self.effects.push(Effect::Due { queue, due: Timestamp(new.due) });
        } else if self.is_counted(at, number) {
            let queue = codec::read_queue_name(new.queue.clone())?;
            self.effects.push(Effect::Held { queue, is_held: true });
        }
        Ok(())
    }

    /// Moves an open recipient to another queue and stores `new` as its row.
    fn move_to(
        &mut self,
        at: Locator,
        number: u16,
        old: &proto::RecipientRow,
        mut new: proto::RecipientRow,
        queue: proto::QueueName,
    ) -> Result<(), MachineError> {
        new.queue = Some(queue);
        self.leave_queue(at, number, old)?;
        let key = keys::recipient(at, number);
        self.changes.put(Table::Recipient, &key, &new.encode_to_vec());
        let (queue, due) = Self::due_entry(at, number, &new)?;
        if !new.held {
            keys::due_keys(&queue, &due).for_each(|key| self.changes.put(Table::Due, &key, &[]));
        }
        if !self.is_counted(at, number) {
            let due = Timestamp(new.due);
            self.effects.extend((!new.held).then_some(Effect::Due { queue, due }));
            return Ok(());
        }
        self.effects.push(Effect::Closed {
            queue: codec::read_queue_name(old.queue.clone())?,
            job: TenantJob::of(&old.tenant, &old.job),
            bytes: old.size_bytes,
        });
        self.effects.push(Effect::Opened {
            queue,
            job: TenantJob::of(new.tenant, new.job),
            bytes: new.size_bytes,
            due: (!new.held).then_some(due),
        });
        Ok(())
    }

    /// Removes a recipient from the due index; this is the first step of every change to a
    /// recipient. It also checks the invariant that an open recipient is in the index exactly when
    /// it is not held.
    fn leave_queue(
        &mut self,
        at: Locator,
        number: u16,
        row: &proto::RecipientRow,
    ) -> Result<(), MachineError> {
        self.cache_updates.push(CacheUpdate::Changed(at));
        let (queue, due) = Self::due_entry(at, number, row)?;
        let key = keys::due(&queue, &due);
        let waits = self.changes.get(Table::Due, &key)?.is_some();
        ensure(waits != row.held, || {
            format!(
                "recipient {number} of {at} in {queue}: held {}, in due index {waits}",
                row.held
            )
        })?;
        if waits {
            self.changes.delete(Table::Due, &key);
            if let Some(key) = keys::due_by_time(&queue, &due) {
                self.changes.delete(Table::Due, &key);
            }
        } else if self.is_counted(at, number) {
            self.effects.push(Effect::Held { queue, is_held: false });
        }
        Ok(())
    }

    /// Finishes a recipient, and removes the message if this was its last open recipient.
    pub(super) fn finish(
        &mut self,
        at: Locator,
        number: u16,
        row: &proto::RecipientRow,
        record: Option<&Bytes>,
    ) -> Result<(), MachineError> {
        self.leave_queue(at, number, row)?;
        self.changes.delete(Table::Recipient, &keys::recipient(at, number));
        if let Some(record) = record {
            self.recipient_record(row, record)?;
        }
        if self.is_counted(at, number) {
            self.effects.push(Effect::Closed {
                queue: codec::read_queue_name(row.queue.clone())?,
                job: TenantJob::of(&row.tenant, &row.job),
                bytes: row.size_bytes,
            });
        }
        ensure(self.counters.open_recipients > 0, || "no recipient is open".to_owned())?;
        self.counters.open_recipients -= 1;
        let count = keys::open_count(at);
        let Some(open) = self.changes.get(Table::Message, &count)? else {
            ensure(number == 0, || {
                format!("message {at} has a single recipient, but recipient {number} was finished")
            })?;
            return self.finish_message(at);
        };
        let open = u32::from_be_bytes(open.try_into().map_err(|_| {
            MachineError::Inconsistent(format!("malformed count of open recipients of {at}"))
        })?);
        ensure(open > 0, || format!("message {at} has no open recipient to finish"))?;
        if open > 1 {
            self.changes.put(Table::Message, &count, &(open - 1).to_be_bytes());
            return Ok(());
        }
        self.changes.delete(Table::Message, &count);
        let (from, to) = keys::recipients(at);
        let left = self.changes.scan(Table::Recipient, &from, &to, 1)?;
        ensure(left.is_empty(), || {
            format!("message {at} is finished but still has recipient rows")
        })?;
        self.finish_message(at)
    }

    fn finish_message(&mut self, at: Locator) -> Result<(), MachineError> {
        let key = keys::message(at);
        let row = self
            .changes
            .get(Table::Message, &key)?
            .ok_or_else(|| MachineError::Inconsistent(format!("message {at} is missing")))?;
        let belongings: proto::MessageBelongings = decode(row.as_slice())?;
        self.forget_id(&belongings.envelope.unwrap_or_default().id)?;
        for body in &belongings.body {
            let part = part_of(body)?;
            self.changes.release_body(part);
            if part.index != at.index {
                self.changes.delete(Table::State, &keys::chunk(keys::HELD, part));
            }
        }
        if let Some(shared) = &belongings.shared {
            self.release_base(shared)?;
        }
        self.changes.delete(Table::Message, &key);
        ensure(self.counters.open_messages > 0, || "no message is open".to_owned())?;
        self.counters.open_messages -= 1;
        Ok(())
    }

    /// Deletes the id lookup row of a message. A message has one only after its deduplication key
    /// has expired.
    fn forget_id(&mut self, id: &[u8]) -> Result<(), MachineError> {
        let key = keys::open_id(id);
        if self.changes.get(Table::Token, &key)?.is_some() {
            self.changes.delete(Table::Token, &key);
        }
        Ok(())
    }
}
