//! Salvage of the bases of shared bodies. Every message names the chunks of its base, so the rows
//! of the bases are rebuilt from the messages and never trusted.

use std::collections::BTreeMap;

use convoy_proto::storage as proto;
use convoy_state::machine::{BodyPart, Changes as _, CommittedEntry, MachineError, Table};
use convoy_state::partition::keys;
use convoy_state::sharing::first_part;
use prost::Message as _;

use super::partition::{SLACK, part_of};
use crate::db::database::decode;
use crate::db::overlay::Overlay;

type Result<T> = std::result::Result<T, MachineError>;

/// The bases that messages refer to, and whether each is intact.
#[derive(Default)]
pub(super) struct Bases(BTreeMap<BodyPart, (proto::BaseRow, bool)>);

impl Bases {
    /// Counts a reference, and returns whether the base is intact. A base that is new here is
    /// recovered chunk by chunk with `copy`, which returns whether a chunk is intact.
    pub(super) fn count(
        &mut self,
        shared: &proto::SharedBody,
        copy: impl Fn(&proto::BodyRef) -> Result<bool>,
    ) -> Result<bool> {
        let Some(first) = first_part(&shared.base) else { return Ok(false) };
        if let Some((row, is_intact)) = self.0.get_mut(&first) {
            row.references += 1;
            return Ok(*is_intact);
        }
        let copied: Vec<bool> = shared.base.iter().map(copy).collect::<Result<_>>()?;
        let is_intact = !copied.contains(&false);
        self.0.insert(first, (row_of(shared, 1), is_intact));
        Ok(is_intact)
    }

    /// Writes the rows of the bases, without leases.
    pub(super) fn write(&self, state: &mut Overlay<'_>) {
        for (first, (row, _)) in &self.0 {
            state.put(Table::State, &keys::chunk(keys::BASE, *first), &row.encode_to_vec());
            for chunk in &row.chunks {
                state.put(Table::State, &keys::chunk(keys::HELD, part_of(chunk)), &[]);
            }
        }
    }
}

fn row_of(shared: &proto::SharedBody, references: u64) -> proto::BaseRow {
    let (id, chunks) = (shared.base_id.clone(), shared.base.clone());
    proto::BaseRow { id, chunks, references, used_at: 0 }
}

/// Prepares the replay of an entry: gives each base that it refers to a row whose count cannot
/// reach zero. Without a row, the state machine would refuse messages that were acknowledged.
///
/// Returns the deduplication keys to delete after the replay, those of messages whose base is not
/// intact. Such a message may have been refused at the time and then submitted whole, and the
/// second submission must not be dropped as a duplicate.
pub(super) fn admit(
    entry: &CommittedEntry,
    state: &mut Overlay<'_>,
    mut is_intact: impl FnMut(&proto::SharedBody) -> Result<bool>,
) -> Result<Vec<Vec<u8>>> {
    let mut tokens = Vec::new();
    for command in decode::<proto::Entry>(&entry.payload)?.commands {
        if let Some(proto::command::Kind::Submit(submit)) = command.kind
            && let Some(shared) = submit.shared
            && let Some(first) = first_part(&shared.base)
        {
            let row = row_of(&shared, SLACK).encode_to_vec();
            state.put(Table::State, &keys::chunk(keys::BASE, first), &row);
            if !is_intact(&shared)? {
                tokens.push(keys::token(&decode::<proto::EnvelopeIdentity>(&submit.envelope)?.id));
            }
        }
    }
    Ok(tokens)
}
