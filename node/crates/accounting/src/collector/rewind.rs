//! Accounting after the store went back in time, as it does with `mtad --salvage`.
//!
//! The files are then ahead of the store. New entries reuse log indexes that the ledger counts as
//! applied, and partitions both resend rows that are in the files and reuse their positions for new
//! rows. Time tells them apart: whatever is new was made after the last entry in the files.

use convoy_base::clock::Timestamp;
use convoy_base::id::GroupId;
use convoy_state::model::OutboxPosition;

use crate::files::writer::Marks;
use crate::wire;

/// How many rewinds are remembered.
const REWINDS_MAX: usize = 8;

/// Checks that an entry belongs to the history that the ledger knows, and otherwise makes the ledger
/// continue with it. `marks` are those of the group's state before the entry. True when it rewound.
pub(crate) fn follow(ledger: &mut wire::Ledger, index: u64, now: Timestamp, marks: &Marks) -> bool {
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

/// Was this row written before a rewind?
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
