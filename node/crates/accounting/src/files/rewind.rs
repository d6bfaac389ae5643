//! Rewind detection: handles a store that was rolled back to an earlier state (a rewind), as `mtad
//! --salvage` does.
//!
//! The accounting files are then ahead of the store, which causes two ambiguities. New log entries
//! reuse indexes that the checkpoint counts as already applied. Partitions resend rows that are
//! already in the files, but also reuse the outbox positions of those rows for new rows. Timestamps
//! resolve both: an entry or row is new if it was created after the last entry that was written to
//! the files.

use convoy_base::clock::Timestamp;
use convoy_base::id::GroupId;
use convoy_state::model::OutboxPosition;

use crate::model::Marks;
use crate::wire;

/// Maximum number of rewinds that the checkpoint remembers.
const REWINDS_MAX: usize = 8;

/// Checks whether an entry continues the history that the checkpoint records. If not, records a
/// rewind so that the checkpoint continues from this entry, and returns true. `marks` are the
/// high-water marks in the group's state before the entry.
pub(crate) fn detect_rewind(
    ledger: &mut wire::Ledger,
    index: u64,
    now: Timestamp,
    marks: &Marks,
) -> bool {
    let latest_ms = ledger.latest_ms.max(ledger.now_ms);
    let went_back = if index <= ledger.applied {
        now.as_millis() > latest_ms
    } else {
        ledger.marks.iter().any(|mark| {
            let known = marks.get(&wire::partition(mark.partition)).copied();
            known.unwrap_or_default() < wire::position(mark.upto)
        })
    };
    if went_back {
        let written = std::mem::replace(&mut ledger.marks, wire::marks(marks));
        ledger.rewinds.push(wire::Rewind { marks: written, until_ms: ledger.now_ms });
        ledger.rewinds.drain(..ledger.rewinds.len().saturating_sub(REWINDS_MAX));
        ledger.applied = index.saturating_sub(1);
    }
    went_back
}

/// Whether this row was already written before a rewind.
pub(crate) fn has_row(
    ledger: &wire::Ledger,
    partition: GroupId,
    at: OutboxPosition,
    logged_at: Timestamp,
) -> bool {
    let covers =
        |mark: &wire::Mark| mark.partition == partition.0 && at <= wire::position(mark.upto);
    let mut later = ledger.rewinds.iter().filter(|one| logged_at.as_millis() <= one.until_ms);
    later.any(|rewind| rewind.marks.iter().any(covers))
}
