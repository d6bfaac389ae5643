//! The commands of an erasure: rewriting envelopes, and parting a message from its base.

use convoy_proto::erasure::{EraseRows, Place};
use convoy_proto::storage as proto;
use prost::Message as _;

use super::machine::{ApplyContext, decode, part_of};
use crate::codec;
use crate::machine::{CommandResult, MachineError, Table};
use crate::partition::erasure::ENVELOPES;
use crate::partition::keys;
use crate::partition::recent_cache::CacheUpdate;
use crate::person::rows::erase_rows;

impl ApplyContext<'_> {
    pub(super) fn erase(&mut self, command: &EraseRows) -> Result<CommandResult, MachineError> {
        let group = self.group;
        let messages = command.keys.iter().filter_map(|key| keys::read_message(group, key));
        self.cache_updates.extend(messages.map(CacheUpdate::Changed));
        let rows = (command.place() == Place::Envelopes).then_some(ENVELOPES);
        erase_rows(command, rows, self.changes).map(CommandResult::Changed)
    }

    /// Replaces the recipe of a message by chunks of its whole body. If the message is finished or
    /// has no base, the chunks stay unclaimed and expire.
    pub(super) fn unshare(
        &mut self,
        command: proto::Unshare,
    ) -> Result<CommandResult, MachineError> {
        let proto::Unshare { message, mut body } = command;
        let at = codec::read_position(self.group, message)?;
        let key = keys::message(at);
        let Some(value) = self.changes.get(Table::Message, &key)? else {
            return Ok(CommandResult::Changed(0));
        };
        let mut row: proto::MessageRow = decode(value.as_slice())?;
        let Some(shared) = row.shared.take() else { return Ok(CommandResult::Changed(0)) };
        let identity: proto::EnvelopeIdentity = decode(row.envelope.clone())?;
        let is_whole = body.iter().map(|part| part.size_bytes).sum::<u64>() == shared.size_bytes;
        let is_earlier = body.iter().all(|part| (at.index + 1..self.index).contains(&part.index));
        if !is_whole || !is_earlier || !self.claim(&mut body, &identity.id)? {
            return Ok(CommandResult::Refused);
        }
        // A recipe is in the entry of its message, so it has no row as a held chunk.
        for recipe in std::mem::replace(&mut row.body, body) {
            self.changes.release_body(part_of(&recipe)?);
        }
        self.release_base(&shared)?;
        self.changes.put(Table::Message, &key, &row.encode_to_vec());
        self.cache_updates.push(CacheUpdate::Changed(at));
        Ok(CommandResult::Changed(1))
    }
}
