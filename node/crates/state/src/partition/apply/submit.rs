//! Storing messages: submissions, chunks of large bodies, and the expiry of deduplication keys and
//! unclaimed chunks.

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_base::id::Locator;
use convoy_proto::storage as proto;
use prost::Message as _;

use super::machine::{ApplyContext, decode, ensure, part_of};
use crate::codec;
use crate::idempotency::ID_LIFETIME;
use crate::machine::{BodyPart, CommandResult, MachineError, Table};
use crate::model::Due;
use crate::partition::index::{Effect, TenantJob};
use crate::partition::keys;
use crate::partition::recent_cache::{CacheUpdate, CachedBody, CachedMessage};
use crate::partition::tenants::owner_of;

/// The maximum number of deduplication keys, and of chunks, that one `Expire` command removes.
const EXPIRE_ROWS: usize = 5000;

impl ApplyContext<'_> {
    /// Stores a message, unless a message with the same id was accepted recently.
    pub(super) fn submit(
        &mut self,
        slot: u16,
        mut submit: proto::Submit,
    ) -> Result<CommandResult, MachineError> {
        let envelope: proto::EnvelopeOutline = decode(submit.envelope.clone())?;
        let at = Locator { group: self.group, index: self.index, slot };
        let token = keys::token(&envelope.id);
        if let Some(value) = self.changes.get(Table::Token, &token)? {
            let earlier: proto::TokenRow = decode(value.as_slice())?;
            return Ok(CommandResult::Repeated(codec::read_position(self.group, earlier.message)?));
        }
        if !self.claim(&mut submit.body, &envelope.id)? {
            return Ok(CommandResult::Refused);
        }
        if let Some(shared) = &submit.shared
            && !self.refer_to_base(shared)?
        {
            return Ok(CommandResult::Refused);
        }
        let position = codec::position(at);
        let row = proto::TokenRow { message: Some(position) };
        self.changes.insert(Table::Token, token, row.encode_to_vec());
        let now = Timestamp(self.proposed_at);
        let ages_from = if submit.keyed { now + ID_LIFETIME } else { now };
        let by_age = keys::token_at(ages_from.0, &envelope.id);
        self.changes.insert(Table::Token, by_age, Vec::new());
        if let Some(message_id) = submit.history_message_id.take() {
            let number = self.counters.accepted_messages;
            let (envelope, annotation) = (submit.envelope.clone(), submit.annotation.clone());
            self.outbox(&codec::acceptance(envelope, message_id, number, annotation))?;
        }
        for record in &submit.records {
            self.outbox(record)?;
        }
        self.count_accepted(&envelope, submit.tenant_created_at)?;
        self.open_recipients(at, envelope)?;
        let proto::Submit { envelope, body, shared, .. } = submit;
        let row = proto::MessageRow { envelope, body, shared };
        self.changes.insert(Table::Message, keys::message(at), row.encode_to_vec());
        if let Some(body) = self.body_in_memory(&row.body) {
            // Copy the envelope, so that the cache does not keep the whole entry in memory.
            let envelope = Bytes::copy_from_slice(&row.envelope);
            let due = Timestamp(self.proposed_at);
            let shared = row.shared.map(|shared| {
                let base_id = Bytes::copy_from_slice(&shared.base_id);
                Box::new(proto::SharedBody { base_id, ..shared })
            });
            let body = CachedBody { bytes: body, shared };
            self.cache_updates.push(CacheUpdate::Stored(at, CachedMessage { envelope, due, body }));
        }
        self.counters.accepted_messages += 1;
        self.counters.open_messages += 1;
        Ok(CommandResult::Stored(at))
    }

    fn open_recipients(
        &mut self,
        at: Locator,
        mut envelope: proto::EnvelopeOutline,
    ) -> Result<(), MachineError> {
        let count = u16::try_from(envelope.recipients.len())
            .map_err(|_| MachineError::Inconsistent("too many recipients".to_owned()))?;
        ensure(count > 0, || format!("message {at} has no recipients"))?;
        if count > 1 {
            let open = u32::from(count).to_be_bytes().to_vec();
            self.changes.insert(Table::Message, keys::open_count(at), open);
        }
        for (number, recipient) in (0..).zip(std::mem::take(&mut envelope.recipients)) {
            let tenant = owner_of(&envelope, &recipient);
            let is_urgent = envelope.transactional && !recipient.is_archive;
            let lane = self.lane(tenant, &envelope.job, is_urgent, &recipient)?;
            let row = proto::RecipientRow {
                lane: lane.stored().clone(),
                due: self.proposed_at,
                held: envelope.hold_reason.is_some(),
                queue: recipient.queue,
                size_bytes: envelope.size_bytes,
                job: envelope.job.clone(),
                tenant: tenant.to_owned(),
                ..proto::RecipientRow::default()
            };
            let key = keys::recipient(at, number);
            self.changes.insert(Table::Recipient, key, row.encode_to_vec());
            let queue = codec::read_queue_name(row.queue)?;
            let waits = Due { at: Timestamp(row.due), locator: at, recipient: number, lane };
            let waits = (!row.held).then_some(waits);
            for key in waits.iter().flat_map(|waits| keys::due_keys(&queue, waits)) {
                self.changes.insert(Table::Due, key, Vec::new());
            }
            self.effects.push(Effect::Opened {
                queue,
                job: TenantJob::of(row.tenant, row.job),
                bytes: row.size_bytes,
                due: waits,
            });
        }
        self.counters.accepted_recipients += u64::from(count);
        self.counters.open_recipients += u64::from(count);
        Ok(())
    }

    /// Validates the body references and claims the chunks that earlier entries stored. Returns
    /// false if a chunk is no longer available.
    pub(super) fn claim(
        &mut self,
        body: &mut [proto::BodyRef],
        id: &[u8],
    ) -> Result<bool, MachineError> {
        for piece in body.iter_mut() {
            if piece.index == 0 {
                piece.index = self.index;
                self.check_own_part(piece)?;
            } else if !self.is_unclaimed(part_of(piece)?, id)? {
                return Ok(false);
            }
        }
        for piece in body.iter() {
            let part = part_of(piece)?;
            if part.index != self.index {
                self.changes.delete(Table::State, &keys::chunk(keys::UNCLAIMED, part));
                self.changes.put(Table::State, &keys::chunk(keys::HELD, part), &[]);
            }
        }
        Ok(true)
    }

    fn check_own_part(&self, piece: &proto::BodyRef) -> Result<(), MachineError> {
        let number = usize::try_from(piece.part).unwrap_or(usize::MAX);
        let size = self.bodies.get(number).map(|body| body.len() as u64);
        // Accept an empty part too: it is the placeholder for a body that is damaged or lost.
        ensure(size == Some(piece.size_bytes) || size == Some(0), || {
            format!("entry {} has no part {number} of {} bytes", self.index, piece.size_bytes)
        })
    }

    /// Returns the message body if it is in memory: it came with this entry, or this node received
    /// it a moment ago.
    fn body_in_memory(&self, body: &[proto::BodyRef]) -> Option<Bytes> {
        match body {
            [piece] if piece.index == self.index => {
                let bytes = self.bodies.get(usize::try_from(piece.part).ok()?)?;
                (bytes.len() as u64 == piece.size_bytes).then(|| bytes.clone())
            }
            [first, ..] => self.fresh.lent(self.group, first),
            [] => None,
        }
    }

    fn is_unclaimed(&self, part: BodyPart, id: &[u8]) -> Result<bool, MachineError> {
        let Some(row) = self.changes.get(Table::State, &keys::chunk(keys::UNCLAIMED, part))? else {
            return Ok(false);
        };
        Ok(decode::<proto::ChunkRow>(row.as_slice())?.message_id == id)
    }

    /// Stores a chunk of a large body until a submission claims it.
    pub(super) fn chunk(&mut self, chunk: &proto::Chunk) -> Result<CommandResult, MachineError> {
        let mut piece = chunk
            .body
            .ok_or_else(|| MachineError::Inconsistent("a chunk has no body".to_owned()))?;
        self.check_own_part(&piece)?;
        piece.index = self.index;
        let row =
            proto::ChunkRow { proposed_at: self.proposed_at, message_id: chunk.message_id.clone() };
        let part = part_of(&piece)?;
        let key = keys::chunk(keys::UNCLAIMED, part);
        self.changes.put(Table::State, &key, &row.encode_to_vec());
        Ok(CommandResult::Piece(part))
    }

    /// Removes a deduplication key. If its message is still open, an id lookup row replaces the
    /// key; that row is deleted together with the message.
    fn expire_dedup_key(&mut self, id: &[u8]) -> Result<(), MachineError> {
        if keys::is_idempotency_key(id) {
            self.changes.delete(Table::Token, id);
            return Ok(());
        }
        let token = keys::token(id);
        if let Some(value) = self.changes.get(Table::Token, &token)? {
            let row: proto::TokenRow = decode(value.as_slice())?;
            let at = codec::read_position(self.group, row.message)?;
            if self.changes.get(Table::Message, &keys::message(at))?.is_some() {
                self.changes.put(Table::Token, &keys::open_id(id), &value);
            }
        }
        self.changes.delete(Table::Token, &token);
        Ok(())
    }

    /// Removes deduplication keys and unclaimed chunks older than `before`, at most a few thousand
    /// per call, ends the leases of idle bases, and returns the number of all these.
    pub(super) fn expire(&mut self, before: u64) -> Result<CommandResult, MachineError> {
        let (from, to) = keys::tokens_before(before);
        let old = self.changes.scan(Table::Token, &from, &to, EXPIRE_ROWS)?;
        if let (Some(first), Some(last)) = (old.first(), old.last()) {
            let mut end = last.key.clone();
            end.push(0);
            let start = first.key.clone();
            self.changes.delete_range(Table::Token, &start, &end);
        }
        for row in &old {
            let id = keys::read_token_at(&row.key).ok_or_else(|| {
                MachineError::Inconsistent("malformed deduplication key".to_owned())
            })?;
            self.expire_dedup_key(id)?;
        }
        let mut forgotten = old.len() as u64 + self.expire_leases()?;
        // Chunks are ordered by log index, and therefore roughly by age.
        let (from, to) = ([keys::UNCLAIMED], [keys::UNCLAIMED + 1]);
        for row in self.changes.scan(Table::State, &from, &to, EXPIRE_ROWS)? {
            let part = keys::read_chunk(&row.key)
                .ok_or_else(|| MachineError::Inconsistent("malformed chunk key".to_owned()))?;
            if decode::<proto::ChunkRow>(row.value.as_slice())?.proposed_at < before {
                self.changes.delete(Table::State, &row.key);
                self.changes.release_body(part);
                forgotten += 1;
            }
        }
        Ok(CommandResult::Changed(forgotten))
    }
}
