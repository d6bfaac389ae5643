//! Read queries on a partition's rows. They block, and run on a reader thread.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::{Bytes, BytesMut};
use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, Locator, MessageId, QueueName};
use convoy_message::Envelope;
use convoy_proto::storage as proto;
use convoy_state::codec;
use convoy_state::codec::entry_size::OUTBOX_PAGE_BYTES;
use convoy_state::lane::Lane;
use convoy_state::machine::{BodyPart, MachineError, Row, Table, View};
use convoy_state::model::{
    BodyFault, Due, LoadedMessage, Oldest, OpenRecipient, OutboxPosition, OutboxRow, Stored,
};
use convoy_state::partition::keys::{self, DueRange};
use prost::Message;

use crate::db::database::Database;
use crate::db::database::verify::{ROW_BYTES, STEP_BYTES};
use crate::db::overlay::Overlay;
use crate::sharing::base_cache::BaseCache;

type Result<T> = std::result::Result<T, MachineError>;

/// Stored bytes of a body, or why they cannot be read.
type Body = std::result::Result<Bytes, BodyFault>;

/// Why a read of a message yields no body.
pub(crate) enum Unreadable {
    /// A part of the body is missing or damaged.
    Part(BodyFault),
    /// The recipe and base of a shared body are readable, but the result fails its checksum.
    Mismatch(Box<proto::MessageBodies>),
}

/// The body of a message, expanded if it is shared.
type Expanded = std::result::Result<Bytes, Unreadable>;

/// The number of message table rows that one scrub step checks.
const SCRUB_ROWS: usize = 256;

/// Read access to the state of a partition.
pub(crate) struct StateReader<'a> {
    pub(super) database: &'a Database,
    pub(super) group: GroupId,
    pub(super) view: Overlay<'a>,
}

fn decode<M: Message + Default>(bytes: &[u8]) -> Result<M> {
    M::decode(bytes).map_err(|e| MachineError::Inconsistent(e.to_string()))
}

fn malformed_key(what: &str) -> MachineError {
    MachineError::Inconsistent(format!("malformed key of {what}"))
}

impl<'a> StateReader<'a> {
    /// The state of `group` in `epoch`.
    pub(crate) fn new(database: &'a Database, group: GroupId, epoch: u16) -> Self {
        let view = Overlay::new(database, group, epoch);
        Self { database, group, view }
    }

    /// The raw rows.
    pub(crate) fn view(&self) -> &dyn View {
        &self.view
    }

    /// Reads one raw row.
    pub(crate) fn row(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>> {
        self.view.get(table, key)
    }

    /// Rows with `from <= key < to`.
    pub(crate) fn rows(
        &self,
        table: Table,
        from: &[u8],
        to: &[u8],
        limit: usize,
    ) -> Result<Vec<Row>> {
        self.view.scan(table, from, to, limit)
    }

    /// Recipients in all lanes of a queue that are due from `from` to `to`, both included.
    pub(crate) fn due(
        &self,
        queue: &QueueName,
        from: Timestamp,
        to: Timestamp,
        limit: usize,
    ) -> Result<Vec<Due>> {
        let mut due = self.due_in(&DueRange::lane(queue, &Lane::default()), from, to, limit)?;
        due.extend(self.due_in(&DueRange::other_lanes(queue), from, to, limit)?);
        due.sort();
        due.truncate(limit);
        Ok(due)
    }

    /// Looks up a message by its id. The second value is true if the id index covers messages of
    /// that age, in which case `None` means that the partition does not have the message.
    pub(crate) fn locate(&self, id: MessageId) -> Result<(Option<Locator>, bool)> {
        let bytes = codec::message_id(id);
        for key in [keys::token(&bytes), keys::open_id(&bytes)] {
            if let Some(value) = self.view.get(Table::Token, &key)? {
                let row: proto::TokenRow = decode(&value)?;
                return Ok((Some(codec::read_position(self.group, row.message)?), true));
            }
        }
        let counters: proto::Counters = match self.view.get(Table::State, keys::COUNTERS)? {
            Some(value) => decode(&value)?,
            None => return Ok((None, true)),
        };
        let since = counters.since;
        Ok((None, since != 0 && id.time().0 >= since))
    }

    /// The locators of the messages with these ids. Recent messages may be finished.
    pub(crate) fn locate_all(&self, ids: &Range<MessageId>) -> Result<BTreeSet<Locator>> {
        let (from, to) = (codec::message_id(ids.start), codec::message_id(ids.end));
        let tokens = (keys::token(&from), keys::token(&to));
        let mut found = BTreeSet::new();
        // An id moves from the first range to the second, so in this order none is missed.
        for (from, to) in [tokens, (keys::open_id(&from), keys::open_id(&to))] {
            for row in self.view.scan(Table::Token, &from, &to, usize::MAX)? {
                let row: proto::TokenRow = decode(&row.value)?;
                found.insert(codec::read_position(self.group, row.message)?);
            }
        }
        Ok(found)
    }

    /// Whether the partition has the deduplication key of a message.
    pub(crate) fn has_token(&self, id: MessageId) -> Result<bool> {
        Ok(self.view.get(Table::Token, &keys::token(&codec::message_id(id)))?.is_some())
    }

    /// The creation times of the oldest deduplication keys, among those older than `before`.
    pub(crate) fn token_times(&self, before: Timestamp, limit: usize) -> Result<Vec<Timestamp>> {
        let (from, to) = keys::tokens_before(before.0);
        let time = |row: &Row| {
            keys::read_token_time(&row.key).ok_or_else(|| malformed_key("a deduplication record"))
        };
        self.view.scan(Table::Token, &from, &to, limit)?.iter().map(time).collect()
    }

    /// A message with its open recipients.
    pub(crate) fn message(&self, at: Locator) -> Result<Option<Stored>> {
        match self.view.get(Table::Message, &keys::message(at))? {
            Some(row) => self.stored(at, &row).map(Some),
            None => Ok(None),
        }
    }

    fn stored(&self, locator: Locator, row: &[u8]) -> Result<Stored> {
        let row: proto::MessageRow = decode(row)?;
        let mut envelope = codec::read_envelope(&row.envelope)?;
        let waiting = self.waiting(locator, &mut envelope)?;
        Ok(Stored { locator, envelope, waiting })
    }

    /// Reads the open recipients, and updates `envelope` with the current queue of any that were
    /// moved.
    fn waiting(&self, at: Locator, envelope: &mut Envelope) -> Result<Vec<OpenRecipient>> {
        let found = if envelope.recipients.len() == 1 {
            // Use a point lookup for a single recipient: a scan opens every SST file, whereas Bloom
            // filters let a point lookup skip most of them.
            let key = keys::recipient(at, 0);
            Vec::from_iter(self.view.get(Table::Recipient, &key)?.map(|value| Row { key, value }))
        } else {
            let (from, to) = keys::recipients(at);
            self.view.scan(Table::Recipient, &from, &to, usize::MAX)?
        };
        let mut waiting = Vec::with_capacity(found.len());
        for row in &found {
            let (_, number) = keys::read_recipient(self.group, &row.key)
                .ok_or_else(|| malformed_key("a recipient"))?;
            let row: proto::RecipientRow = decode(&row.value)?;
            let named = envelope.recipients.get_mut(usize::from(number));
            let named = named.ok_or_else(|| malformed_key("the number of a recipient"))?;
            named.queue = codec::read_queue_name(row.queue.clone())?;
            waiting.push(codec::read_waiting(number, row)?);
        }
        Ok(waiting)
    }

    /// Reads a message with its open recipients, and its body unless that exceeds `max_bytes` or is
    /// damaged.
    pub(crate) fn whole(
        &self,
        at: Locator,
        max_bytes: u64,
        bases: &BaseCache,
    ) -> Result<Option<LoadedMessage>> {
        let Some(row) = self.view.get(Table::Message, &keys::message(at))? else {
            return Ok(None);
        };
        let stored = self.stored(at, &row)?;
        if stored.envelope.size_bytes > max_bytes {
            return Ok(Some(LoadedMessage { stored, body: None }));
        }
        Ok(self.body_of(at, &row, bases)?.map(|body| LoadedMessage { stored, body: body.ok() }))
    }

    /// Reads the body of a message, or the reason why it cannot be read.
    pub(crate) fn body_or_fault(&self, at: Locator, bases: &BaseCache) -> Result<Option<Expanded>> {
        match self.short_row(at)? {
            Some(row) => self.body_of(at, &row, bases),
            None => Ok(None),
        }
    }

    fn body_of(&self, at: Locator, row: &[u8], bases: &BaseCache) -> Result<Option<Expanded>> {
        let row: proto::MessageBodies = decode(row)?;
        let body = match (self.pieces(&row.body)?, &row.shared) {
            (Ok(recipe), Some(shared)) => match self.expand(&recipe, shared, bases)? {
                Ok(Some(body)) => Ok(body),
                Ok(None) => Err(Unreadable::Mismatch(Box::new(row.clone()))),
                Err(fault) => Err(Unreadable::Part(fault)),
            },
            (body, _) => body.map_err(Unreadable::Part),
        };
        // Since `row` was read, the message may have been finished, or parted from its base.
        if body.is_err() {
            let Some(now) = self.view.get(Table::Message, &keys::message(at))? else {
                return Ok(None);
            };
            if decode::<proto::MessageBodies>(&now)?.body != row.body {
                return self.body_of(at, &now, bases);
            }
        }
        Ok(Some(body))
    }

    /// Builds a shared body from its recipe, and reads its base unless that is cached. The body is
    /// `None` if it fails its checksum.
    fn expand(
        &self,
        recipe: &[u8],
        shared: &proto::SharedBody,
        bases: &BaseCache,
    ) -> Result<std::result::Result<Option<Bytes>, BodyFault>> {
        if let Some(body) = bases.expand(recipe, shared) {
            return Ok(Ok(Some(body)));
        }
        Ok(self.pieces(&shared.base)?.map(|base| bases.expand_and_insert(recipe, base, shared)))
    }

    pub(super) fn pieces(&self, pieces: &[proto::BodyRef]) -> Result<Body> {
        let read: Vec<Body> =
            pieces.iter().map(|piece| self.piece(piece)).collect::<Result<_>>()?;
        Ok(read.into_iter().collect::<std::result::Result<_, _>>().map(join))
    }

    fn piece(&self, piece: &proto::BodyRef) -> Result<Body> {
        let part = u16::try_from(piece.part).map_err(|_| malformed_key("a part of a body"))?;
        let part = BodyPart { index: piece.index, part };
        Ok(match self.database.body(self.group, part)? {
            Some(bytes) if bytes.len() as u64 == piece.size_bytes => Ok(bytes.into()),
            Some(tombstone) if tombstone.is_empty() => Err(BodyFault::Lost),
            Some(_) | None => {
                self.database.suspects.add((self.group, part), Some(piece.size_bytes));
                Err(BodyFault::Unavailable)
            }
        })
    }

    /// One step of the scrub (the background integrity check): reads the bodies of the messages
    /// after `after`. Returns the bytes read and the last message checked, if any.
    pub(crate) fn verify_bodies(&self, after: Option<Locator>) -> Result<(usize, Option<Locator>)> {
        let from = after.map_or_else(|| keys::messages_from(0), keys::message_after);
        let (mut size, mut last) = (0, None);
        for row in self.view.scan(Table::Message, &from, &[u8::MAX; 12], SCRUB_ROWS)? {
            let Some(at) = keys::read_message(self.group, &row.key) else { continue };
            for piece in decode::<proto::MessageBodies>(&row.value)?.body {
                size += self.piece(&piece)?.map_or(0, |bytes| bytes.len());
            }
            (size, last) = (size + ROW_BYTES + row.value.len(), Some(at));
            if size >= STEP_BYTES {
                break;
            }
        }
        Ok((size, last))
    }

    /// One step of the scrub: reads the bases whose keys follow `after`. Returns the bytes read and
    /// the last key checked, if any.
    pub(crate) fn verify_bases(&self, after: &[u8]) -> Result<(usize, Option<Vec<u8>>)> {
        let from = [after, &[0]].concat().max(vec![keys::BASE]);
        let (mut size, mut last) = (0, None);
        for row in self.view.scan(Table::State, &from, &[keys::BASE + 1], SCRUB_ROWS)? {
            for chunk in decode::<proto::BaseRow>(&row.value)?.chunks {
                size += self.piece(&chunk)?.map_or(0, |bytes| bytes.len());
            }
            last = Some(row.key);
            if size >= STEP_BYTES {
                break;
            }
        }
        Ok((size, last))
    }

    /// Messages after `after`, in order.
    pub(crate) fn page(&self, after: Option<Locator>, limit: usize) -> Result<Vec<Stored>> {
        let from = after.map_or_else(|| keys::messages_from(0), keys::message_after);
        let end = [u8::MAX; 12];
        // Read twice as many rows as messages, because each message may have a second row with its
        // count of open recipients.
        let found = self.view.scan(Table::Message, &from, &end, limit.saturating_mul(2))?;
        let messages = found
            .iter()
            .filter_map(|row| Some((keys::read_message(self.group, &row.key)?, &row.value)));
        messages.take(limit).map(|(at, value)| self.stored(at, value)).collect()
    }

    /// The oldest message among the first `limit` recipients that are due in a queue.
    pub(crate) fn oldest(&self, queue: &QueueName, limit: usize) -> Result<Option<Oldest>> {
        let due = self.due(queue, Timestamp(0), Timestamp(u64::MAX), limit)?;
        let mut messages: Vec<Locator> = due.iter().map(|due| due.locator).collect();
        // Locators are ordered by arrival.
        messages.sort_unstable();
        messages.dedup();
        for at in messages {
            // The message may have been finished between the two reads.
            if let Some(row) = self.short_row(at)? {
                let may_be_older = due.len() >= limit;
                return Ok(Some(Oldest { received_at: received_at(&row)?, may_be_older }));
            }
        }
        Ok(None)
    }

    /// Finds the first open message stored by entry `index` or later, and returns its log index and
    /// time of receipt.
    pub(crate) fn first_from(&self, index: u64) -> Result<Option<(u64, Timestamp)>> {
        let end = [u8::MAX; 12];
        let found = self.view.scan(Table::Message, &keys::messages_from(index), &end, 1)?;
        let Some(row) = found.first() else { return Ok(None) };
        // A message's main row sorts before its other rows.
        let Some(at) = keys::read_message(self.group, &row.key) else { return Ok(None) };
        Ok(Some((at.index, received_at(&row.value)?)))
    }

    /// Rows of the outbox after `after`.
    pub(crate) fn outbox(&self, after: OutboxPosition, limit: usize) -> Result<Vec<OutboxRow>> {
        let from = match self.view.get(Table::State, keys::ACKNOWLEDGED)? {
            // Start after the acknowledged rows: they are deleted, and skipping their tombstones is
            // slow.
            Some(acknowledged) => acknowledged.max(keys::outbox_after(after)),
            None => keys::outbox_after(after),
        };
        let found =
            self.view.page(Table::Outbox, &from, &keys::outbox_end(), limit, OUTBOX_PAGE_BYTES)?;
        let mut out = Vec::with_capacity(found.len());
        for row in found {
            let at = keys::read_outbox(&row.key).ok_or_else(|| malformed_key("the outbox"))?;
            out.push(OutboxRow { index: at.index, n: at.n, record: row.value.into() });
        }
        Ok(out)
    }
}

fn received_at(row: &[u8]) -> Result<Timestamp> {
    let row: proto::MessageRow = decode(row)?;
    Ok(codec::read_envelope(&row.envelope)?.received_at)
}

fn join(mut pieces: Vec<Bytes>) -> Bytes {
    if pieces.len() == 1 {
        return pieces.pop().unwrap_or_default();
    }
    let mut body = BytesMut::with_capacity(pieces.iter().map(Bytes::len).sum());
    pieces.iter().for_each(|piece| body.extend_from_slice(piece));
    body.freeze()
}
