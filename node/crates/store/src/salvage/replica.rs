//! What is left of the store's identity, and of each group's log and state.

use std::collections::BTreeMap;
use std::sync::Arc;

use convoy_base::id::{GroupId, NodeId};
use convoy_proto::storage as proto;
use convoy_state::machine::{CommittedEntry, MachineError, Table};
use prost::Message as _;

use crate::compression;
use crate::db::database::{Database, Family, decode};
use crate::db::entry::{LogEntry, LogId, Payload};
use crate::db::overlay::Overlay;
use crate::db::{StoreError, keys};
use crate::open::LAYOUT;

/// Recreates the store's identity row if it is missing, and returns the number of partitions.
pub(super) fn restore_identity(
    database: &Database,
    node: NodeId,
    configured: u32,
) -> Result<u32, StoreError> {
    if let Some(identity) = database.message::<proto::Identity>(Family::Meta, keys::IDENTITY)? {
        return Ok(identity.partitions);
    }
    let mut partitions = configured;
    for family in [Family::Log, Family::Table(Table::State), Family::Table(Table::Message)] {
        let last = database.last(family, &[], &[u8::MAX])?;
        let group = last.and_then(|row| Some(u32::from_be_bytes(*row.key.first_chunk()?)));
        partitions =
            partitions.max((group.unwrap_or(0) + 1).saturating_sub(GroupId::FIRST_PARTITION));
    }
    let identity = proto::Identity { node_id: node.0, partitions, format: LAYOUT };
    let mut batch = database.batch();
    batch.put(Family::Meta, keys::IDENTITY, &identity.encode_to_vec());
    database.write(batch, false)?;
    Ok(partitions)
}

/// The recovered remains of one group in the new store.
pub(super) struct Replica<'a> {
    pub(super) database: &'a Database,
    pub(super) group: GroupId,
    pub(super) node: NodeId,
    pub(super) epoch: u16,
    /// The last entry that the group's state is known to include.
    pub(super) applied: Option<u64>,
    /// The last entry that was purged from the group's log.
    pub(super) purged: Option<u64>,
    /// The terms of the log's entries, by index.
    pub(super) terms: BTreeMap<u64, u64>,
    /// A term above all that the group has had.
    pub(super) next_term: u64,
    pub(super) format: u32,
}

impl<'a> Replica<'a> {
    pub(super) fn read(
        database: &'a Database,
        group: GroupId,
        node: NodeId,
    ) -> Result<Self, StoreError> {
        let row = |kind| keys::meta(group, kind);
        let epoch = current_epoch(database, group)?;
        let applied: proto::Applied =
            database.message(Family::Meta, &row(keys::Meta::Applied(epoch)))?.unwrap_or_default();
        let purged: Option<proto::LogId> =
            database.message(Family::Meta, &row(keys::Meta::Purged))?;
        let vote: Option<proto::Vote> = database.message(Family::Meta, &row(keys::Meta::Vote))?;
        let (mut terms, mut format) = (BTreeMap::new(), applied.format);
        let first = keys::log(group, purged.map_or(0, |purged| purged.index + 1));
        database.each(Family::Log, &first, &keys::group_end(group), |key, value| {
            if let (Some(index), Ok(record)) =
                (keys::log_index(key), decode::<proto::LogRecord>(value))
            {
                terms.insert(index, record.term);
                if let Some(proto::log_record::Payload::Normal(normal)) = record.payload {
                    format = format.max(normal.format);
                }
            }
            true
        })?;
        let known = [applied.log_id, purged].into_iter().flatten().map(|id| id.term);
        let last_term =
            known.chain(vote.map(|vote| vote.term)).chain(terms.values().copied()).max();
        let purged = purged.map(|purged| purged.index);
        let applied = applied.log_id.map(|id| id.index).max(purged);
        let next_term = last_term.unwrap_or(0) + 1;
        Ok(Self { database, group, node, epoch, applied, purged, terms, next_term, format })
    }

    pub(super) fn state(&self) -> Overlay<'a> {
        Overlay::new(self.database, self.group, self.epoch)
    }

    pub(super) fn last_index(&self) -> u64 {
        self.terms.keys().next_back().copied().max(self.applied).unwrap_or(0)
    }

    /// The number of entries that are missing from the log between `first` and the last entry.
    pub(super) fn holes_from(&self, first: u64) -> u64 {
        (self.last_index() + 1).saturating_sub(first) - self.terms.range(first..).count() as u64
    }

    /// The first entry that the state does not include.
    pub(super) fn first_unapplied(&self) -> u64 {
        self.applied
            .map_or_else(|| self.terms.keys().next().copied().unwrap_or(1), |index| index + 1)
    }

    /// Reads an entry for the state machine, with empty parts in place of its bodies; `None` if it
    /// has no commands.
    pub(super) fn entry(&self, index: u64) -> Result<Option<CommittedEntry>, MachineError> {
        let record = self.database.message(Family::Log, &keys::log(self.group, index))?;
        let entry = record.map(|record| LogEntry::from_record(index, record, |_, _| Ok(None)));
        let Some(LogEntry {
            id,
            payload: Payload::Normal(proposal) | Payload::Incomplete(proposal),
        }) = entry.transpose()?
        else {
            return Ok(None);
        };
        let payload = compression::decompress_payload(&proposal.payload)
            .map_err(|damaged| MachineError::Inconsistent(damaged.to_string()))?;
        let bodies = proposal.bodies.clone();
        Ok(Some(CommittedEntry {
            group: self.group,
            index,
            term: id.term,
            format: proposal.format,
            payload,
            bodies,
        }))
    }

    /// Completes the salvage of the group. Records the state as applied up to `applied`, keeps the
    /// later log entries and fills the gaps between them with blank entries, and appends the entry
    /// that makes this node the only member.
    pub(super) fn finish(&self, applied: u64) -> Result<(), StoreError> {
        let (group, me) = (self.group, self.node.0);
        let members = proto::Membership {
            configs: vec![proto::VoterSet { node_ids: vec![me] }],
            nodes: vec![proto::Node { node_id: me, address: String::new() }],
        };
        let mut term = self.terms.range(applied..).next().map_or(self.next_term, |(_, term)| *term);
        let position = proto::LogId { term, index: applied };
        let log_id = Some(position);
        let membership =
            Some(proto::StoredMembership { log_id, membership: Some(members.clone()) });
        let state = proto::Applied { log_id, membership, format: self.format };
        let vote = proto::Vote { term: self.next_term, node_id: me, committed: true };
        let mut batch = self.database.batch();
        batch.delete_range(Family::Log, &keys::log(group, 0), &keys::log(group, applied + 1));
        batch.delete_range(Family::Meta, &group.0.to_be_bytes(), &keys::group_end(group));
        let mut put =
            |kind, value: Vec<u8>| batch.put(Family::Meta, &keys::meta(group, kind), &value);
        put(keys::Meta::Applied(self.epoch), state.encode_to_vec());
        put(keys::Meta::Purged, position.encode_to_vec());
        put(keys::Meta::Vote, vote.encode_to_vec());
        batch.put_number(group, keys::Meta::Epoch, self.epoch.into());
        let mut append = |term, index, payload| {
            let record = LogEntry { id: LogId { term, index }, payload }.to_record();
            batch.put(Family::Log, &keys::log(group, index), &record.encode_to_vec());
        };
        let last = self.last_index().max(applied);
        for index in applied + 1..=last {
            match self.terms.get(&index) {
                Some(known) => term = *known,
                None => append(term, index, Payload::Blank),
            }
        }
        append(self.next_term, last + 1, Payload::Membership(Arc::new(members)));
        self.database.write(batch, false)
    }
}

/// The epoch of a group's state. Its row is missing until the first snapshot is installed, or if it
/// is lost. The rows of a snapshot that is being received are incomplete, even if they are the only
/// ones.
fn current_epoch(database: &Database, group: GroupId) -> Result<u16, StoreError> {
    if database.number(group, keys::Meta::Epoch)?.is_some() {
        return database.epoch(group);
    }
    let staged = database.number(group, keys::Meta::Staging)?;
    if let Some(epoch) = staged.and_then(|next| u16::try_from(next).ok()?.checked_sub(1)) {
        return Ok(epoch);
    }
    let (from, to) = (group.0.to_be_bytes(), keys::group_end(group));
    let mut epochs = Vec::new();
    for table in Table::ALL {
        let first = database.scan(Family::Table(table), &from, &to, 1)?.pop();
        epochs.extend(first.and_then(|row| row.key.get(4..)?.first_chunk().copied()));
    }
    Ok(epochs.into_iter().min().map_or(0, u16::from_be_bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::db::database::Sizes;

    #[test]
    fn a_snapshot_that_is_being_received_is_not_the_state() {
        let (directory, group) = (tempfile::tempdir().unwrap(), GroupId::partition(0));
        let database = Database::open(directory.path(), &Sizes::default()).unwrap();
        let epoch = || Replica::read(&database, group, NodeId(1)).unwrap().epoch;
        let mut batch = database.batch();
        batch.put(Family::Table(Table::Message), &[&keys::state(group, 1)[..], b"k"].concat(), b"");
        database.write(batch, false).unwrap();
        assert_eq!(epoch(), 1, "the rows tell the epoch if its own row is lost");

        let mut batch = database.batch();
        batch.put_number(group, keys::Meta::Staging, 1);
        database.write(batch, false).unwrap();
        assert_eq!(epoch(), 0);
    }
}
