//! The reference counts and leases of bases, the texts that shared bodies are built from.
//!
//! A base is replicated as chunks, and the first message that refers to it claims them. The base is
//! deleted when no open message refers to it and its lease has ended. The lease keeps the base
//! between two messages of a campaign that is delivered as fast as it arrives.

use convoy_proto::storage as proto;
use prost::Message as _;

use super::machine::{ApplyContext, decode, ensure, part_of};
use crate::machine::{BodyPart, MachineError, Table};
use crate::partition::keys;
use crate::sharing::{BASE_LEASE_MS, first_part};

/// The maximum number of leases that one `Expire` command examines.
const EXPIRE_LEASES: usize = 5000;

impl ApplyContext<'_> {
    /// Adds a reference to the base of a new message. Returns false if the base is gone.
    pub(super) fn refer_to_base(
        &mut self,
        shared: &proto::SharedBody,
    ) -> Result<bool, MachineError> {
        let Some(first) = first_part(&shared.base) else { return Ok(false) };
        let mut row = match self.base(first)? {
            Some(row) if row.id == shared.base_id && row.chunks == shared.base => row,
            Some(_) => return Ok(false),
            None => {
                let mut chunks = shared.base.clone();
                let is_earlier = |chunk: &proto::BodyRef| (1..self.index).contains(&chunk.index);
                if !chunks.iter().all(is_earlier) || !self.claim(&mut chunks, &shared.base_id)? {
                    return Ok(false);
                }
                self.changes.put(Table::State, &keys::chunk(keys::LEASE, first), &[]);
                proto::BaseRow { id: shared.base_id.clone(), chunks, references: 0, used_at: 0 }
            }
        };
        row.references += 1;
        row.used_at = self.proposed_at;
        self.changes.put(Table::State, &keys::chunk(keys::BASE, first), &row.encode_to_vec());
        Ok(true)
    }

    /// Removes the reference of a finished message.
    pub(super) fn release_base(&mut self, shared: &proto::SharedBody) -> Result<(), MachineError> {
        let first = first_part(&shared.base).ok_or_else(missing_base)?;
        let mut row = self.base(first)?.ok_or_else(missing_base)?;
        ensure(row.references > 0, || format!("the base in entry {} is unused", first.index))?;
        row.references -= 1;
        if row.references == 0
            && self.changes.get(Table::State, &keys::chunk(keys::LEASE, first))?.is_none()
        {
            return self.delete_base(first, &row);
        }
        self.changes.put(Table::State, &keys::chunk(keys::BASE, first), &row.encode_to_vec());
        Ok(())
    }

    /// Ends the leases of bases that no recent message has used, and returns their number.
    pub(super) fn expire_leases(&mut self) -> Result<u64, MachineError> {
        let mut ended = 0;
        let (from, to) = ([keys::LEASE], [keys::LEASE + 1]);
        for lease in self.changes.scan(Table::State, &from, &to, EXPIRE_LEASES)? {
            let first = keys::read_chunk(&lease.key).ok_or_else(missing_base)?;
            let row = self.base(first)?.ok_or_else(missing_base)?;
            if self.proposed_at.saturating_sub(row.used_at) < BASE_LEASE_MS {
                continue;
            }
            self.changes.delete(Table::State, &lease.key);
            if row.references == 0 {
                self.delete_base(first, &row)?;
            }
            ended += 1;
        }
        Ok(ended)
    }

    fn base(&self, first: BodyPart) -> Result<Option<proto::BaseRow>, MachineError> {
        let value = self.changes.get(Table::State, &keys::chunk(keys::BASE, first))?;
        value.map(|value| decode(value.as_slice())).transpose()
    }

    fn delete_base(&mut self, first: BodyPart, row: &proto::BaseRow) -> Result<(), MachineError> {
        for chunk in &row.chunks {
            let part = part_of(chunk)?;
            self.changes.delete(Table::State, &keys::chunk(keys::HELD, part));
            self.changes.release_body(part);
        }
        self.changes.delete(Table::State, &keys::chunk(keys::BASE, first));
        Ok(())
    }
}

fn missing_base() -> MachineError {
    MachineError::Inconsistent("the base of a shared body is missing".to_owned())
}
