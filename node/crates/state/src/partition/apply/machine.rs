//! The partition state machine: decodes entries, applies their commands and updates the index.

use std::sync::Arc;

use bytes::{Buf, Bytes};
use convoy_base::id::{GroupId, Locator, QueueName};
use convoy_proto::storage as proto;
use prost::Message;

use crate::codec::{self, Unreadable};
use crate::machine::{
    BodyPart, Changes, CommandResult, CommittedEntry, LiveBodies, MachineError, StateMachine,
    Table, View,
};
use crate::model::{Due, OutboxPosition};
use crate::partition::count::Uncounted;
use crate::partition::index::{Effect, Index};
use crate::partition::keys;
use crate::partition::recent_cache::{CacheUpdate, RecentCache};
use crate::partition::tenants::{self, TenantRows};

impl From<Unreadable> for MachineError {
    fn from(error: Unreadable) -> Self {
        Self::Inconsistent(error.to_string())
    }
}

/// The maximum number of outbox rows read per page when counting them.
const ROWS_PAGE: usize = 1024;
/// The size limit of one page of outbox rows, in bytes.
const PAGE_BYTES: usize = 4 << 20;

/// Returns an inconsistency error, which stops the node, unless `holds` is true.
pub(super) fn ensure(holds: bool, what: impl FnOnce() -> String) -> Result<(), MachineError> {
    if holds { Ok(()) } else { Err(MachineError::Inconsistent(what())) }
}

/// Decodes a row or an entry.
pub(super) fn decode<M: Message + Default>(bytes: impl Buf) -> Result<M, MachineError> {
    M::decode(bytes).map_err(|e| MachineError::Inconsistent(e.to_string()))
}

/// The state machine of one partition.
pub struct PartitionMachine {
    group: GroupId,
    index: Arc<Index>,
    fresh: Arc<RecentCache>,
    effects: Vec<Effect>,
    cache_updates: Vec<CacheUpdate>,
    /// The rows that are not in the index yet.
    uncounted: Option<Uncounted>,
    /// The number of open recipients after the last entry.
    recipients: u64,
    /// The index of the last entry, and the tenants' rows that are not in the index yet.
    applied: u64,
    tenants: TenantRows,
}

impl PartitionMachine {
    /// Creates a state machine that keeps the partition's statistics in `index` and caches messages
    /// that are about to be sent in `fresh`.
    pub const fn new(group: GroupId, index: Arc<Index>, fresh: Arc<RecentCache>) -> Self {
        Self {
            group,
            index,
            fresh,
            effects: Vec::new(),
            cache_updates: Vec::new(),
            uncounted: None,
            recipients: 0,
            applied: 0,
            tenants: TenantRows::new(),
        }
    }
}

impl StateMachine for PartitionMachine {
    fn opened(&mut self, view: &dyn View) -> Result<(), MachineError> {
        self.effects.clear();
        self.cache_updates.clear();
        self.fresh.forget(self.group);
        self.tenants.clear();
        let rows = tenants::read_all(view)?;
        self.applied = rows.values().map(|row| row.changed_at).max().unwrap_or(0);
        self.index.tenants.merge(self.group, self.applied, rows);
        self.recipients = read_counters(view)?.open_recipients;
        self.index.begin_count(self.group, self.recipients);
        self.uncounted = Some(Uncounted::all());
        self.continue_opening(view)
    }

    fn is_opening(&self) -> bool {
        self.uncounted.is_some()
    }

    fn continue_opening(&mut self, view: &dyn View) -> Result<(), MachineError> {
        let Some(uncounted) = self.uncounted.take() else { return Ok(()) };
        let (page, left) = uncounted.next_page(view)?;
        self.index.add_page(self.group, page);
        if left.is_none() {
            self.index.end_count(self.group);
        }
        self.uncounted = left;
        Ok(())
    }

    fn apply(
        &mut self,
        entry: &CommittedEntry,
        changes: &mut dyn Changes,
    ) -> Result<Vec<CommandResult>, MachineError> {
        // Fields that stay encoded are slices of the payload, not copies.
        let read: proto::Entry = decode(entry.payload.clone())?;
        if let Some(uncounted) = &mut self.uncounted {
            uncounted.end_before(entry.index);
        }
        let mut run = ApplyContext {
            group: self.group,
            index: entry.index,
            format: entry.format,
            proposed_at: read.proposed_at,
            bodies: &entry.bodies,
            counters: read_counters(changes)?,
            changes: &mut *changes,
            fresh: &self.fresh,
            effects: &mut self.effects,
            cache_updates: &mut self.cache_updates,
            uncounted: self.uncounted.as_ref(),
            rows: 0,
            tenants: TenantRows::new(),
        };
        run.begin_counting()?;
        run.note_term(entry.term);
        let mut answers = Vec::with_capacity(read.commands.len());
        for (slot, command) in (0..).zip(read.commands) {
            answers.push(run.command(slot, command)?);
        }
        self.recipients = run.counters.open_recipients;
        self.applied = entry.index;
        self.tenants.extend(run.write_tenants());
        let counters = run.counters.encode_to_vec();
        changes.put(Table::State, keys::COUNTERS, &counters);
        Ok(answers)
    }

    fn may_wait(&self) -> bool {
        true
    }

    fn written(&mut self) -> Result<(), MachineError> {
        // Update the cache first, because updating the index wakes tasks that read the cache.
        let led = self.index.term(self.group).is_some();
        self.fresh.record(led, self.cache_updates.drain(..));
        if self.is_opening() {
            self.index.set_recipients(self.group, self.recipients);
        }
        self.index.tenants.merge(self.group, self.applied, std::mem::take(&mut self.tenants));
        self.index.record(self.group, self.effects.drain(..))
    }

    fn live_bodies(&self) -> LiveBodies {
        live_bodies
    }
}

fn read_counters(view: &dyn View) -> Result<proto::Counters, MachineError> {
    match view.get(Table::State, keys::COUNTERS)? {
        Some(value) => decode(value.as_slice()),
        None => Ok(proto::Counters::default()),
    }
}

/// Lists the body parts that are still referenced: the bodies of open messages, and chunks of large
/// bodies and of bases that are claimed or can still be claimed.
pub fn live_bodies(view: &dyn View, after: u64, upto: u64) -> Result<Vec<BodyPart>, MachineError> {
    let (from, to) = (keys::messages_from(after + 1), keys::messages_from(upto + 1));
    let mut parts = Vec::new();
    for row in view.scan(Table::Message, &from, &to, usize::MAX)? {
        let Some(at) = keys::read_message(GroupId::META, &row.key) else { continue };
        let bodies: proto::MessageBodies = decode(row.value.as_slice())?;
        for body in &bodies.body {
            // Chunks stored by other entries are collected by the next loop.
            if body.index == at.index {
                parts.push(part_of(body)?);
            }
        }
    }
    for kind in [keys::UNCLAIMED, keys::HELD] {
        let from = keys::chunk(kind, BodyPart { index: after + 1, part: 0 });
        let to = keys::chunk(kind, BodyPart { index: upto + 1, part: 0 });
        for row in view.scan(Table::State, &from, &to, usize::MAX)? {
            let part = keys::read_chunk(&row.key);
            parts.push(
                part.ok_or_else(|| MachineError::Inconsistent("malformed chunk key".into()))?,
            );
        }
    }
    parts.sort_unstable();
    parts.dedup();
    Ok(parts)
}

/// Converts a stored body reference to a `BodyPart`.
pub(super) fn part_of(body: &proto::BodyRef) -> Result<BodyPart, MachineError> {
    let part = u16::try_from(body.part)
        .map_err(|_| MachineError::Inconsistent("body part number is out of range".to_owned()))?;
    Ok(BodyPart { index: body.index, part })
}

/// The context in which the commands of one log entry are applied.
pub(super) struct ApplyContext<'a> {
    pub(super) group: GroupId,
    /// The log index of the entry.
    pub(super) index: u64,
    /// The format version of the entry.
    pub(super) format: u32,
    /// When the entry was proposed, by the proposer's clock.
    pub(super) proposed_at: u64,
    /// The body parts that came with the entry.
    pub(super) bodies: &'a [Bytes],
    pub(super) changes: &'a mut dyn Changes,
    pub(super) counters: proto::Counters,
    pub(super) fresh: &'a RecentCache,
    pub(super) effects: &'a mut Vec<Effect>,
    pub(super) cache_updates: &'a mut Vec<CacheUpdate>,
    uncounted: Option<&'a Uncounted>,
    /// The number of outbox rows that this entry has created so far.
    rows: u16,
    /// The rows of the tenants that this entry has changed so far.
    pub(super) tenants: TenantRows,
}

impl ApplyContext<'_> {
    fn command(
        &mut self,
        slot: u16,
        command: proto::Command,
    ) -> Result<CommandResult, MachineError> {
        use proto::command::Kind;
        let kind = command
            .kind
            .ok_or_else(|| MachineError::Inconsistent("a command has no kind".to_owned()))?;
        match kind {
            Kind::Submit(submit) => self.submit(slot, submit),
            Kind::Chunk(chunk) => self.chunk(&chunk),
            Kind::Report(report) => self.report(slot, report),
            Kind::Records(records) => {
                for record in records.records {
                    self.outbox(&record)?;
                }
                Ok(CommandResult::Done)
            }
            Kind::Operation(operation) => self.operate(operation),
            Kind::OutboxAck(ack) => self.acknowledge(&ack),
            Kind::Expire(expire) => self.expire(expire.before),
            Kind::ReserveKey(command) => self.reserve_key(command),
            Kind::MarkUnknown(unknown) => self.mark_unknown(&unknown),
            Kind::Erase(command) => self.erase(&command),
            Kind::Unshare(command) => self.unshare(command),
            // A wildcard, so that a new command of the meta group needs no change here.
            _ => {
                let what = "a partition received a command for the meta group";
                Err(MachineError::Inconsistent(what.to_owned()))
            }
        }
    }

    /// Appends an accounting row to the outbox.
    pub(super) fn outbox(&mut self, record: &[u8]) -> Result<(), MachineError> {
        let at = OutboxPosition { index: self.index, n: self.rows };
        self.changes.insert(Table::Outbox, keys::outbox(at), record.to_vec());
        self.rows = self.rows.checked_add(1).ok_or_else(|| {
            MachineError::Inconsistent(format!(
                "entry {} creates too many accounting rows",
                self.index
            ))
        })?;
        self.counters.rows_made += 1;
        self.effects.push(Effect::Outbox);
        Ok(())
    }

    /// Starts counting accounting rows in a state written by an older version, which did not count
    /// them. The count starts with the rows that are in the outbox.
    fn begin_counting(&mut self) -> Result<(), MachineError> {
        if self.counters.since != 0 {
            return Ok(());
        }
        let from = self.changes.get(Table::State, keys::ACKNOWLEDGED)?.unwrap_or_default();
        self.counters.rows_made = self.count_rows(from, &keys::outbox_end())?;
        // No message has been accepted yet in a new state, so its counters cover its whole history,
        // which `since` = 1 expresses.
        let is_new = self.counters.accepted_messages == 0;
        self.counters.since = if is_new { 1 } else { self.proposed_at.max(1) };
        Ok(())
    }

    /// Counts the outbox rows in a key range, one page at a time.
    fn count_rows(&self, mut from: Vec<u8>, to: &[u8]) -> Result<u64, MachineError> {
        let mut count = 0;
        loop {
            let page = self.changes.page(Table::Outbox, &from, to, ROWS_PAGE, PAGE_BYTES)?;
            count += page.len() as u64;
            let bytes: usize = page.iter().map(|row| row.key.len() + row.value.len()).sum();
            let Some(last) = page.last().filter(|_| page.len() == ROWS_PAGE || bytes >= PAGE_BYTES)
            else {
                return Ok(count);
            };
            from.clone_from(&last.key);
            from.push(0);
        }
    }

    fn acknowledge(&mut self, ack: &proto::OutboxAck) -> Result<CommandResult, MachineError> {
        let n = u16::try_from(ack.n).map_err(|_| {
            MachineError::Inconsistent("acknowledged outbox position is out of range".to_owned())
        })?;
        let upto = keys::outbox_after(OutboxPosition { index: ack.index, n });
        let before = self.changes.get(Table::State, keys::ACKNOWLEDGED)?.unwrap_or_default();
        if before < upto {
            self.counters.rows_acknowledged += self.count_rows(before.clone(), &upto)?;
            self.changes.delete_range(Table::Outbox, &before, &upto);
            self.changes.put(Table::State, keys::ACKNOWLEDGED, &upto);
        }
        Ok(CommandResult::Done)
    }

    /// Whether the index includes this recipient. If not, the count will read its row as it is
    /// then, and no `Opened` or `Closed` effect may be recorded for it.
    pub(super) fn is_counted(&self, at: Locator, number: u16) -> bool {
        self.uncounted.is_none_or(|uncounted| !uncounted.contains(at, number))
    }

    /// Reads the row of a recipient; `None` if the recipient is not open.
    pub(super) fn recipient(
        &self,
        at: Locator,
        number: u16,
    ) -> Result<Option<proto::RecipientRow>, MachineError> {
        let value = self.changes.get(Table::Recipient, &keys::recipient(at, number))?;
        value.map(|value| decode(value.as_slice())).transpose()
    }

    /// Returns a recipient's queue and its entry in the due index.
    pub(super) fn due_entry(
        at: Locator,
        number: u16,
        row: &proto::RecipientRow,
    ) -> Result<(QueueName, Due), MachineError> {
        Ok((codec::read_queue_name(row.queue.clone())?, keys::due_of(at, number, row)))
    }
}
