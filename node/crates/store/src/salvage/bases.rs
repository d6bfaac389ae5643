//! Salvage of the bases of shared bodies. Every message names the chunks of its base, so the rows
//! of the bases are rebuilt from the messages and never trusted.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use bytes::Bytes;
use convoy_base::id::Locator;
use convoy_proto::storage as proto;
use convoy_proto::storage::command::Kind;
use convoy_state::codec;
use convoy_state::machine::{
    BodyPart, Changes as _, CommittedEntry, MachineError, Table, View as _,
};
use convoy_state::partition::keys;
use convoy_state::sharing::first_part;
use prost::Message as _;

use crate::db::database::decode;
use crate::db::overlay::Overlay;

/// The value to which the counters of open messages and open recipients are set before a replay. A
/// replay may finish a message twice, so the real counts could underflow. `balance` sets the
/// correct values afterwards.
pub(super) const SLACK: u64 = 1 << 40;

type Result<T> = std::result::Result<T, MachineError>;

/// The bases that messages refer to, and whether each is intact.
#[derive(Default)]
pub(super) struct Bases(BTreeMap<BodyPart, (proto::BaseRow, bool)>);

impl Bases {
    /// Whether a base is intact. A base that is new here is recovered chunk by chunk with `copy`,
    /// which returns whether a chunk is intact.
    pub(super) fn recover(
        &mut self,
        shared: &proto::SharedBody,
        copy: impl Fn(&proto::BodyRef) -> Result<bool>,
    ) -> Result<bool> {
        let Some(first) = first_part(&shared.base) else { return Ok(false) };
        if let Some((_, is_intact)) = self.0.get(&first) {
            return Ok(*is_intact);
        }
        let copied: Vec<bool> = shared.base.iter().map(copy).collect::<Result<_>>()?;
        let is_intact = !copied.contains(&false);
        self.0.insert(first, (row_of(shared, 0), is_intact));
        Ok(is_intact)
    }

    /// Counts a reference to a base that [`Self::recover`] has seen.
    pub(super) fn count(&mut self, shared: &proto::SharedBody) {
        if let Some((row, _)) = first_part(&shared.base).and_then(|first| self.0.get_mut(&first)) {
            row.references += 1;
        }
    }

    /// Writes the rows of the bases that have references, without leases.
    pub(super) fn write(&self, state: &mut Overlay<'_>) {
        for (first, (row, _)) in self.0.iter().filter(|(_, (row, _))| row.references > 0) {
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

/// The shared submissions of a log that were refused, as far as the log shows: a later submission
/// has the same message whole, and no delivery result names the shared one.
#[derive(Default)]
pub(super) struct Refusals {
    /// The shared submissions so far, by message id.
    shared: HashMap<Vec<u8>, Vec<Locator>>,
    replaced: BTreeSet<Locator>,
    reported: BTreeSet<Locator>,
}

impl Refusals {
    /// Reads the next entry of the log. `is_replayed` says whether an earlier entry is replayed
    /// together with this one: a whole body without its chunks replaces nothing.
    pub(super) fn read(
        &mut self,
        entry: &CommittedEntry,
        is_replayed: impl Fn(u64) -> bool,
    ) -> Result<()> {
        for (slot, command) in (0..).zip(decode::<proto::Entry>(&entry.payload)?.commands) {
            match command.kind {
                Some(Kind::Submit(submit)) => {
                    let id = id_of(&submit)?.to_vec();
                    if submit.shared.is_some() {
                        let at = Locator { group: entry.group, index: entry.index, slot };
                        self.shared.entry(id).or_default().push(at);
                    } else if submit.body.iter().all(|at| at.index == 0 || is_replayed(at.index)) {
                        self.replaced.extend(self.shared.remove(&id).unwrap_or_default());
                    }
                }
                Some(Kind::Report(report))
                    if !self.shared.is_empty() || !self.replaced.is_empty() =>
                {
                    self.reported.insert(codec::read_position(entry.group, report.message)?);
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn contains(&self, at: Locator) -> bool {
        self.replaced.contains(&at) && !self.reported.contains(&at)
    }
}

fn id_of(submit: &proto::Submit) -> Result<Bytes> {
    Ok(decode::<proto::EnvelopeIdentity>(&submit.envelope)?.id)
}

/// Prepares the replay of an entry: gives each base that it refers to a row whose count cannot
/// reach zero. Without a row, the state machine would refuse messages that were acknowledged. A
/// submission that was refused at the time has its base removed, so that it is refused again.
///
/// Returns the deduplication keys to delete after the replay, those of messages whose base is not
/// intact. Such a message may have been refused although `refusals` does not show it, and its
/// second submission must not be dropped as a duplicate.
pub(super) fn admit(
    entry: &mut CommittedEntry,
    refusals: &Refusals,
    state: &mut Overlay<'_>,
    mut is_intact: impl FnMut(&proto::SharedBody) -> Result<bool>,
) -> Result<Vec<Vec<u8>>> {
    let (mut tokens, mut is_changed) = (Vec::new(), false);
    let mut read = decode::<proto::Entry>(&entry.payload)?;
    for (slot, command) in (0..).zip(&mut read.commands) {
        let Some(Kind::Submit(submit)) = &mut command.kind else { continue };
        let Some(shared) = &mut submit.shared else { continue };
        let Some(first) = first_part(&shared.base) else { continue };
        let at = Locator { group: entry.group, index: entry.index, slot };
        if refusals.contains(at) && state.get(Table::Message, &keys::message(at))?.is_none() {
            shared.base.clear();
            is_changed = true;
            continue;
        }
        let row = row_of(shared, SLACK).encode_to_vec();
        state.put(Table::State, &keys::chunk(keys::BASE, first), &row);
        if !is_intact(shared)? {
            tokens.push(keys::token(&id_of(submit)?));
        }
    }
    if is_changed {
        entry.payload = read.encode_to_vec().into();
    }
    Ok(tokens)
}

pub(super) fn part_of(piece: &proto::BodyRef) -> BodyPart {
    BodyPart { index: piece.index, part: u16::try_from(piece.part).unwrap_or(u16::MAX) }
}
