//! Salvage of one partition: makes its recovered rows consistent and replays what is left of its
//! log.
//!
//! Where the rows contradict each other, a recipient stays queued: a duplicate does less harm than
//! a lost message.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use convoy_base::clock::Timestamp;
use convoy_base::id::Locator;
use convoy_proto::storage as proto;
use convoy_state::codec;
use convoy_state::lane::Lane;
use convoy_state::machine::{Changes, MachineError, Row, StateMachine as _, Table, View as _};
use convoy_state::model::OutboxPosition;
use convoy_state::partition::apply::machine::PartitionMachine;
use convoy_state::partition::keys as partition_keys;
use convoy_state::partition::tenants::{self, OpenByTenant, TenantRows};
use prost::Message;

use super::bases::{self, Bases, Refusals, SLACK, part_of};
use super::replica::Replica;
use crate::db::database::salvage::DamagedDatabase;
use crate::db::database::{Family, decode};
use crate::db::keys;
use crate::db::overlay::Overlay;

/// The number of log indexes that a salvaged partition skips. Accounting may already have received
/// the rows of entries that are lost here. It accepts the rows of each index only once, so it would
/// drop the rows of a new entry that reused such an index.
const SKIPPED_ENTRIES: u64 = 1_000_000;

type Result<T> = std::result::Result<T, MachineError>;

/// The number of rows that are read, and whose changes are written, per page.
const PAGE: usize = 1024;
/// A key above all keys of a table.
const END: [u8; 16] = [u8::MAX; 16];

/// Counts of what a partition holds after its rows were made consistent.
#[derive(Default)]
struct Census {
    messages: u64,
    recipients: u64,
    outbox_rows: u64,
    /// Messages whose body is lost.
    without_body: u64,
    /// Recipients whose row was missing and was recreated.
    reopened: u64,
    /// Recipients whose message is lost.
    orphans: u64,
    /// The highest log index that any row refers to.
    highest: u64,
    open_by_tenant: OpenByTenant,
}

pub(super) fn salvage(
    replica: &Replica<'_>,
    wreck: &DamagedDatabase,
    report: &mut SalvageReport,
) -> Result<()> {
    let counted = counters(replica)?;
    let tenant_rows = tenants::read_all(&replica.state())?;
    let first_unapplied = replica.first_unapplied();
    let refusals = find_refusals(replica)?;
    let before = reconcile(replica, wreck)?;
    let mut found = (before.messages, before.recipients);
    // A lost write takes its counters with it, so they may not show the loss.
    let has_whole_log = replica.terms.keys().next().is_some_and(|at| replica.holes_from(*at) == 0);
    if found != (counted.open_messages, counted.open_recipients)
        || before.reopened > 0
        || (wreck.skips_writes() && has_whole_log)
    {
        replay(replica, wreck, &refusals, 0..first_unapplied, true)?;
        let again = reconcile(replica, wreck)?;
        found = (again.messages, again.recipients);
    }
    write_counters(replica, counted)?;
    write_tenants(replica, &tenant_rows)?;
    replay(replica, wreck, &refusals, first_unapplied..u64::MAX, false)?;
    let after = reconcile(replica, wreck)?;
    balance(replica, &after)?;
    replica.finish(replica.last_index().max(after.highest) + SKIPPED_ENTRIES)?;

    report.messages += after.messages;
    report.recipients += after.recipients;
    let lost = counted.open_recipients.saturating_sub(found.1);
    let orphans = before.orphans.saturating_sub(found.1.saturating_sub(before.recipients));
    let losses = [
        (lost.max(orphans), "recipients lost with their envelopes"),
        (
            replica.holes_from(first_unapplied),
            "log entries lost, each with up to 64 messages or results",
        ),
        (after.without_body, "messages without a body, which will bounce"),
        (before.reopened, "recipients queued again, which may get a duplicate"),
    ];
    let losses = losses.into_iter().filter(|(count, _)| *count > 0);
    report.losses.extend(losses.map(|(count, what)| format!("{}: {what}: {count}", replica.group)));
    Ok(())
}

fn find_refusals(replica: &Replica<'_>) -> Result<Refusals> {
    let (mut refusals, first_unapplied) = (Refusals::default(), replica.first_unapplied());
    for &index in replica.terms.keys() {
        let Some(entry) = replica.entry(index)? else { continue };
        refusals.read(&entry, |other| {
            replica.terms.contains_key(&other)
                && (other < first_unapplied) == (index < first_unapplied)
        })?;
    }
    Ok(refusals)
}

fn counters(replica: &Replica<'_>) -> Result<proto::Counters> {
    let row = replica.state().get(Table::State, partition_keys::COUNTERS)?;
    Ok(decode(&row.unwrap_or_default())?)
}

fn write_counters(replica: &Replica<'_>, counters: proto::Counters) -> Result<()> {
    let mut state = replica.state();
    state.put(Table::State, partition_keys::COUNTERS, &counters.encode_to_vec());
    Ok(state.write()?)
}

fn write_tenants(replica: &Replica<'_>, rows: &TenantRows) -> Result<()> {
    let mut state = replica.state();
    tenants::replace_all(&mut state, rows);
    Ok(state.write()?)
}

/// Sets the counters to match the rows, so that later audits are consistent.
fn balance(replica: &Replica<'_>, census: &Census) -> Result<()> {
    let mut tenant_rows = tenants::read_all(&replica.state())?;
    census.open_by_tenant.balance(&mut tenant_rows);
    write_tenants(replica, &tenant_rows)?;
    let old = counters(replica)?;
    let new = proto::Counters {
        accepted_messages: old.accepted_messages.max(census.messages),
        accepted_recipients: old.delivered + old.bounced + old.deleted + census.recipients,
        open_messages: census.messages,
        open_recipients: census.recipients,
        rows_made: old.rows_acknowledged + census.outbox_rows,
        ..old
    };
    write_counters(replica, new)
}

/// Applies the readable entries of `range`. If `is_repeated` is true, the state may already include
/// these entries. Their messages are then stored again, but an entry's accounting rows are
/// recreated only if they are neither in the outbox nor acknowledged.
fn replay(
    replica: &Replica<'_>,
    wreck: &DamagedDatabase,
    refusals: &Refusals,
    range: std::ops::Range<u64>,
    is_repeated: bool,
) -> Result<()> {
    let counted = counters(replica)?;
    let slack = proto::Counters { open_messages: SLACK, open_recipients: SLACK, ..counted };
    write_counters(replica, slack)?;
    let mut seen = Bases::default();
    for index in replica.terms.range(range).map(|(index, _)| *index) {
        let Some(mut entry) = replica.entry(index)? else { continue };
        let mut state = replica.state();
        let from = partition_keys::outbox(OutboxPosition { index, n: 0 });
        let to = partition_keys::outbox(OutboxPosition { index: index + 1, n: 0 });
        let waiting = state.scan(Table::Outbox, &from, &to, usize::MAX)?;
        let is_acknowledged =
            state.get(Table::State, partition_keys::ACKNOWLEDGED)?.is_some_and(|upto| upto > from);
        let tokens = bases::admit(&mut entry, refusals, &mut state, |shared| {
            seen.recover(shared, |chunk| copy_body(replica, wreck, chunk))
        })?;
        PartitionMachine::new(replica.group, Arc::default(), Arc::default())
            .apply(&entry, &mut state)?;
        tokens.iter().for_each(|token| state.delete(Table::Token, token));
        if is_repeated && (is_acknowledged || !waiting.is_empty()) {
            for row in state.scan(Table::Outbox, &from, &to, usize::MAX)? {
                state.delete(Table::Outbox, &row.key);
            }
            waiting.iter().for_each(|row| state.put(Table::Outbox, &row.key, &row.value));
        }
        state.write()?;
    }
    Ok(())
}

/// Visits the rows of a table, and writes the changes after each page.
fn each_row(
    replica: &Replica<'_>,
    table: Table,
    mut visit: impl FnMut(&Row, &mut Overlay<'_>) -> Result<()>,
) -> Result<()> {
    let mut from = Vec::new();
    loop {
        let mut state = replica.state();
        let page = state.scan(table, &from, &END, PAGE)?;
        page.iter().try_for_each(|row| visit(row, &mut state))?;
        state.write()?;
        let Some(last) = page.last() else { return Ok(()) };
        from = [&last.key[..], &[0]].concat();
    }
}

/// Rebuilds all rows that are derived from the messages and their recipients.
fn reconcile(replica: &Replica<'_>, wreck: &DamagedDatabase) -> Result<Census> {
    let group = replica.group;
    let mut queued = HashMap::new();
    each_row(replica, Table::Due, |row, _| {
        let due = partition_keys::read_due(group, &row.key);
        queued.extend(due.map(|due| ((due.locator, due.recipient), due.lane)));
        Ok(())
    })?;
    let mut state = replica.state();
    state.delete_range(Table::Due, &[], &END);
    // Delete all deduplication keys: the key of a lost message would make its client's retry look
    // like a duplicate.
    state.delete_range(Table::Token, &[], &END);
    for kind in [
        partition_keys::HELD,
        partition_keys::UNCLAIMED,
        partition_keys::BASE,
        partition_keys::LEASE,
    ] {
        state.delete_range(Table::State, &[kind], &[kind + 1]);
    }
    let acknowledged = state.get(Table::State, partition_keys::ACKNOWLEDGED)?.unwrap_or_default();
    state.delete_range(Table::Outbox, &[], &acknowledged);
    state.write()?;

    let highest = partition_keys::read_outbox(&acknowledged).map_or(0, |at| at.index);
    let census = Census { highest, ..Census::default() };
    let mut work = Reconciling { replica, wreck, queued, census, bases: Bases::default() };
    each_row(replica, Table::Message, |row, state| work.message(row, state))?;
    each_row(replica, Table::Recipient, |row, state| work.recipient(row, state))?;
    let mut state = replica.state();
    work.bases.write(&mut state);
    state.write()?;
    let mut census = work.census;
    each_row(replica, Table::Outbox, |row, _| {
        census.outbox_rows += 1;
        census.highest =
            census.highest.max(partition_keys::read_outbox(&row.key).map_or(0, |at| at.index));
        Ok(())
    })?;
    Ok(census)
}

struct Reconciling<'a> {
    replica: &'a Replica<'a>,
    wreck: &'a DamagedDatabase,
    /// The recipients that the due index listed, with their priorities.
    queued: HashMap<(Locator, u16), Lane>,
    census: Census,
    bases: Bases,
}

impl Reconciling<'_> {
    fn message(&mut self, row: &Row, state: &mut Overlay<'_>) -> Result<()> {
        let Some(at) = partition_keys::read_message(self.replica.group, &row.key) else {
            // This row is a message's count of open recipients. Delete it if the message's main row
            // is missing.
            let message = [&row.key[..row.key.len() - 1], &[0]].concat();
            if state.get(Table::Message, &message)?.is_none() {
                state.delete(Table::Message, &row.key);
            }
            return Ok(());
        };
        let message: proto::MessageRow = decode(&row.value)?;
        let envelope: proto::EnvelopeOutline = decode(&message.envelope)?;
        let mut has_body = true;
        for piece in &message.body {
            has_body &= copy_body(self.replica, self.wreck, piece)?;
        }
        if let Some(shared) = &message.shared {
            has_body &=
                self.bases.recover(shared, |chunk| copy_body(self.replica, self.wreck, chunk))?;
        }
        let open = self.open_recipients(at, &envelope, has_body, state)?;
        if open == 0 {
            state.delete(Table::Message, &row.key);
            return Ok(());
        }
        if let Some(shared) = &message.shared {
            self.bases.count(shared);
        }
        if envelope.recipients.len() > 1 {
            state.put(Table::Message, &partition_keys::open_count(at), &open.to_be_bytes());
        }
        for part in message.body.iter().map(part_of).filter(|part| part.index != at.index) {
            state.put(Table::State, &partition_keys::chunk(partition_keys::HELD, part), &[]);
            // An erasure stores a body after its message.
            self.census.highest = self.census.highest.max(part.index);
        }
        let token = proto::TokenRow { message: Some(codec::position(at)) };
        state.put(Table::Token, &partition_keys::open_id(&envelope.id), &token.encode_to_vec());
        self.census.messages += 1;
        self.census.without_body += u64::from(!has_body);
        self.census.highest = self.census.highest.max(at.index);
        Ok(())
    }

    /// Recreates missing rows of open recipients, and returns the total number of open recipients.
    fn open_recipients(
        &mut self,
        at: Locator,
        envelope: &proto::EnvelopeOutline,
        has_body: bool,
        state: &mut Overlay<'_>,
    ) -> Result<u32> {
        let (from, to) = partition_keys::recipients(at);
        let rows = state.scan(Table::Recipient, &from, &to, usize::MAX)?;
        let number = |row: &Row| Some(partition_keys::read_recipient(at.group, &row.key)?.1);
        let present: HashSet<u16> = rows.iter().filter_map(number).collect();
        let all = || (0..).zip(&envelope.recipients);
        let is_known =
            |number: u16| present.contains(&number) || self.queued.contains_key(&(at, number));
        // If no recipient is known to be open, reopen all of them, but only if the body exists. A
        // message row with neither a body nor open recipients is a stale row of a finished message.
        let reopens_all = has_body && !all().any(|(number, _)| is_known(number));
        let missing = all().filter(|(n, _)| !present.contains(n) && (reopens_all || is_known(*n)));
        let mut open = u32::try_from(present.len()).unwrap_or(u32::MAX);
        for (number, recipient) in missing {
            let row = proto::RecipientRow {
                due: Timestamp::now().0,
                queue: recipient.queue.clone(),
                // Only the due index knows of a release.
                held: envelope.hold_reason.is_some() && !self.queued.contains_key(&(at, number)),
                size_bytes: envelope.size_bytes,
                job: envelope.job.clone(),
                tenant: tenants::owner_of(envelope, recipient).to_owned(),
                lane: self.lane((at, number), envelope, recipient).stored().clone(),
                ..proto::RecipientRow::default()
            };
            state.put(
                Table::Recipient,
                &partition_keys::recipient(at, number),
                &row.encode_to_vec(),
            );
            open += 1;
            self.census.reopened += u64::from(reopens_all);
        }
        Ok(open)
    }

    /// The lane of a recipient whose row is lost. Only the due index knows of a changed priority.
    fn lane(
        &self,
        key: (Locator, u16),
        envelope: &proto::EnvelopeOutline,
        recipient: &proto::RecipientOutline,
    ) -> Lane {
        if let Some(lane) = self.queued.get(&key) {
            return lane.clone();
        }
        let given = codec::read_given_priority(recipient.priority).unwrap_or_default();
        let (tenant, job) = (tenants::owner_of(envelope, recipient), &envelope.job);
        Lane::of_new_recipient(self.replica.format, given, envelope.transactional, tenant, job)
    }

    fn recipient(&mut self, row: &Row, state: &mut Overlay<'_>) -> Result<()> {
        let Some((at, number)) = partition_keys::read_recipient(self.replica.group, &row.key)
        else {
            return Ok(());
        };
        if state.get(Table::Message, &partition_keys::message(at))?.is_none() {
            state.delete(Table::Recipient, &row.key);
            self.census.orphans += 1;
            return Ok(());
        }
        let recipient: proto::RecipientRow = decode(&row.value)?;
        self.census.open_by_tenant.add(&recipient);
        if !recipient.held {
            let due = partition_keys::due_of(at, number, &recipient);
            for key in partition_keys::due_keys(&codec::read_queue_name(recipient.queue)?, &due) {
                state.put(Table::Due, &key, &[]);
            }
        }
        self.census.recipients += 1;
        Ok(())
    }
}

/// Copies a part of a body from the damaged store, or writes a tombstone (an empty value) if
/// the part is unreadable. Returns whether the part is intact.
fn copy_body(
    replica: &Replica<'_>,
    wreck: &DamagedDatabase,
    piece: &proto::BodyRef,
) -> Result<bool> {
    let Replica { database, group, .. } = *replica;
    let part = part_of(piece);
    if database.body(group, part)?.is_some_and(|bytes| bytes.len() as u64 == piece.size_bytes) {
        return Ok(true);
    }
    let bytes = wreck.body(group, part, piece.size_bytes);
    let mut batch = database.batch();
    batch.put(Family::Body, &keys::body(group, part), bytes.as_deref().unwrap_or_default());
    database.write(batch, false)?;
    Ok(bytes.is_some())
}

/// What was recovered, and what was not.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SalvageReport {
    /// The files that could not be read in full, one line each.
    pub unreadable: Vec<String>,
    /// Messages in the new store.
    pub messages: u64,
    /// Recipients in the new store.
    pub recipients: u64,
    /// Descriptions of lost or uncertain data, one line each.
    pub losses: Vec<String>,
}
