//! Tracking of possible duplicates: recipients that had an attempt with an unknown result. Format 2
//! only.
//!
//! The `MarkUnknown` command normally arrives while the recipient is still queued. The recipient
//! then keeps a count of such attempts, and all its later accounting rows are flagged.
//!
//! If the old leader had no time to report an attempt to its peers, the command arrives only when
//! that node restarts, and the recipient may be finished by then. That is a possible duplicate if
//! the new leader finished the recipient, but not if the old leader recorded the result itself. To
//! tell the two apart, a new leader leaves a tombstone when it finishes a recipient that was queued
//! before its term. Only the first such recipients of each term get one. That is enough, because
//! recipients with interrupted attempts are due first.

use convoy_base::id::Locator;
use convoy_proto::storage as proto;
use prost::Message as _;

use super::machine::{ApplyContext, decode};
use crate::codec;
use crate::legacy::Feature;
use crate::machine::{MachineError, Table};
use crate::partition::keys;

/// The maximum number of tombstones written in one Raft term.
pub(super) const TOMBSTONES_PER_TERM: u64 = 8192;
/// The maximum number of tombstones in a partition; beyond that, each new one replaces the oldest.
pub(super) const TOMBSTONES: u64 = 4 * TOMBSTONES_PER_TERM;

impl ApplyContext<'_> {
    const fn tracks_duplicates(&self) -> bool {
        Feature::Duplicates.is_enabled_at(self.format)
    }

    /// If this is the first entry of a new term, records its index and the number of tombstones
    /// written so far.
    pub(super) fn note_term(&mut self, term: u64) {
        if self.tracks_duplicates() && self.counters.term != term {
            self.counters.term = term;
            self.counters.term_first_index = self.index;
            self.counters.term_first_tombstone = self.counters.tombstones;
        }
    }

    /// Increments the recipient's count of attempts with unknown results, unless `row` already
    /// records `attempt` or a later one.
    pub(super) fn count_unknown(
        &mut self,
        row: &mut proto::RecipientRow,
        attempt: &proto::UnknownAttempt,
    ) {
        let is_new = row.unknown.is_none_or(|old| (old.term, old.at) < (attempt.term, attempt.at));
        if self.tracks_duplicates() && is_new {
            self.counters.possible_duplicates += u64::from(row.unknown_attempts == 0);
            row.unknown_attempts = row.unknown_attempts.saturating_add(1);
        }
    }

    /// Adds an accounting row for the recipient `row`, flagged if the recipient is a possible
    /// duplicate.
    pub(super) fn recipient_record(
        &mut self,
        row: &proto::RecipientRow,
        record: &[u8],
    ) -> Result<(), MachineError> {
        if row.unknown_attempts == 0 {
            return self.outbox(record);
        }
        self.outbox(&codec::flag_possible_duplicate(record))
    }

    /// Writes a tombstone for a finished recipient to which an earlier leader may already have
    /// delivered.
    pub(super) fn leave_tombstone(
        &mut self,
        at: Locator,
        number: u16,
        row: &proto::RecipientRow,
    ) -> Result<(), MachineError> {
        let proto::Counters { term, term_first_index, term_first_tombstone, tombstones, .. } =
            self.counters;
        let is_wanted = self.tracks_duplicates()
            && at.index < term_first_index
            && row.unknown_attempts == 0
            && tombstones - term_first_tombstone < TOMBSTONES_PER_TERM;
        if !is_wanted {
            return Ok(());
        }
        let place = keys::tombstone_place(tombstones % TOMBSTONES);
        if let Some(oldest) = self.changes.get(Table::State, &place)? {
            self.changes.delete(Table::State, &oldest);
        }
        let key = keys::tombstone(at, number);
        let tombstone = proto::Tombstone { term, attempts: row.attempts };
        self.changes.put(Table::State, &key, &tombstone.encode_to_vec());
        self.changes.put(Table::State, &place, &key);
        self.counters.tombstones += 1;
        Ok(())
    }

    /// Counts an unknown attempt made in `term` as a possible duplicate if a later leader has
    /// finished its recipient. Returns whether it was counted.
    pub(super) fn count_finished(
        &mut self,
        term: u64,
        target: &proto::Target,
    ) -> Result<bool, MachineError> {
        if !self.tracks_duplicates() {
            return Ok(false);
        }
        let (at, number) = codec::read_target(self.group, target)?;
        let key = keys::tombstone(at, number);
        let Some(value) = self.changes.get(Table::State, &key)? else { return Ok(false) };
        let tombstone: proto::Tombstone = decode(value.as_slice())?;
        // If the attempt count differs from the one that the sender saw, the result of the sender's
        // attempt may already have been recorded.
        if tombstone.term <= term || target.attempts != Some(tombstone.attempts) {
            return Ok(false);
        }
        self.changes.delete(Table::State, &key);
        self.counters.possible_duplicates += 1;
        Ok(true)
    }
}
