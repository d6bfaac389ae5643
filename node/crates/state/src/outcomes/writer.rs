//! Updates the table of outcomes for each log entry of the accounting group.
//!
//! It appends the entry's counts to the journal, adds the journal to the stored blocks when it is
//! old or large enough, and removes the blocks that are past their retention.

use convoy_base::clock::Timestamp;
use convoy_message::Envelope;
use convoy_proto::outcomes::{Blocks, KeyedBlock, Step, TableState};
use prost::Message as _;

use super::layout::{self, PROJECTIONS, STATE_KEY, journal_key, length_ms, period_key, period_of};
use super::rollups::Rollups;
use super::{fold, transfer};
use crate::legacy::carry;
use crate::machine::{Changes, MachineError, Table, View};

/// The journal is folded at this age or size.
const JOURNAL_MS: u64 = 60_000;
const JOURNAL_CELLS: u64 = 32_768;

/// The cells of some events of one entry.
#[derive(Debug, Default)]
pub struct Batch {
    /// Blocks by minute, with all labels and without a limit.
    pub blocks: Vec<KeyedBlock>,
    /// The number of their cells.
    pub cells: u64,
    /// Recipient domains, each with the rollup in which it has had a result.
    pub rollups: Vec<[String; 2]>,
}

/// The writer of the table. It holds nothing that is not stored.
#[derive(Debug, Default)]
pub struct Writer {
    state: Option<TableState>,
    rollups: Rollups,
}

impl Writer {
    /// Reads the state of the table.
    ///
    /// # Errors
    ///
    /// Fails if the store cannot be read.
    pub fn open(view: &dyn View) -> Result<Self, MachineError> {
        Ok(Self { state: layout::state(view)?, rollups: Rollups::read(view)? })
    }

    /// Counts the events of an entry, and does the work that is [due](Self::due). The first call
    /// starts the table. A `kept_days` of 0 stands for the default.
    ///
    /// # Errors
    ///
    /// Fails if the store cannot be read.
    pub fn append(
        &mut self,
        mut batches: Vec<Batch>,
        kept_days: u32,
        (now, log_id, format): (Timestamp, u64, u32),
        changes: &mut dyn Changes,
    ) -> Result<(), MachineError> {
        let mut state = match self.state {
            Some(state) => state,
            None => start(changes, now)?,
        };
        state.kept_days = layout::effective_days(kept_days);
        if state.is_carrying {
            carry::step(log_id, format, changes)?;
            state.is_carrying = carry::is_needed(changes)?;
        }
        for pair in batches.iter_mut().flat_map(|it| std::mem::take(&mut it.rollups)) {
            self.rollups.learn(pair, period_of(Step::Day, now.0), changes);
        }
        if state.swept_hour != hour_of(now) {
            sweep(&mut state, now, changes);
            let today = period_of(Step::Day, expiry_time(&state, now).0);
            self.rollups.remove_before(today.saturating_sub(state.kept_days), changes);
        }
        extend_journal(&mut state, batches, now, changes);
        // A clock that was set back must not postpone the fold.
        if state.journal_cells >= JOURNAL_CELLS
            || now.0.abs_diff(state.journal_since_ms) >= JOURNAL_MS
        {
            fold_journal(&mut state, (now, format), changes)?;
        }
        self.save(state, changes);
        Ok(())
    }

    /// Folds the journal, and stores the [missing](transfer::missing) blocks of a backup. Does
    /// nothing before the table has started.
    ///
    /// # Errors
    ///
    /// Fails if the store cannot be read.
    pub fn restore(
        &mut self,
        page: &Blocks,
        (now, format): (Timestamp, u32),
        changes: &mut dyn Changes,
    ) -> Result<(), MachineError> {
        let Some(mut state) = self.state else { return Ok(()) };
        // The backup may include the events of the journal, which must not be added to it later.
        fold_journal(&mut state, (now, format), changes)?;
        for keyed in transfer::missing(changes, page, now, format)? {
            if let Some(block) = &keyed.block {
                changes.put(Table::State, &keyed.key, &block.encode_to_vec());
            }
        }
        state.carried_until_ms = state.carried_until_ms.max(page.carried_until_ms.min(now.0));
        state.restored_until_ms = state.restored_until_ms.max(page.counted_until_ms.min(now.0));
        self.save(state, changes);
        Ok(())
    }

    /// Records that events before `now` went uncounted. Does nothing before the table has started.
    pub fn mark_uncounted(&mut self, now: Timestamp, changes: &mut dyn Changes) {
        if let Some(state) = self.state {
            self.save(TableState { uncounted_until_ms: now.0, ..state }, changes);
        }
    }

    /// Whether a restored backup has already counted the acceptance of this message.
    #[must_use]
    pub fn has_restored(&self, mail: &Envelope) -> bool {
        mail.is_imported && self.state.is_some_and(|it| mail.received_at.0 <= it.restored_until_ms)
    }

    /// When the table needs an entry even if there are no events.
    #[must_use]
    pub fn due(&self) -> Option<Timestamp> {
        let state = self.state?;
        Some(Timestamp(if state.is_carrying {
            0
        } else if has_journal(&state) {
            state.journal_since_ms.saturating_add(JOURNAL_MS)
        } else {
            (state.swept_hour + 1).saturating_mul(length_ms(Step::Hour))
        }))
    }

    fn save(&mut self, state: TableState, changes: &mut dyn Changes) {
        if self.state.replace(state) != Some(state) {
            changes.put(Table::State, STATE_KEY, &state.encode_to_vec());
        }
    }
}

const fn hour_of(time: Timestamp) -> u64 {
    time.0 / length_ms(Step::Hour)
}

const fn has_journal(state: &TableState) -> bool {
    state.journal_first < state.journal_next
}

/// A period has expired only if both the entry's clock and the time of the last sweep say so.
fn expiry_time(state: &TableState, now: Timestamp) -> Timestamp {
    now.min(Timestamp(state.swept_ms))
}

fn start(view: &dyn View, now: Timestamp) -> Result<TableState, MachineError> {
    let is_carrying = carry::is_needed(view)?;
    Ok(TableState {
        swept_hour: hour_of(now),
        swept_ms: now.0,
        carried_until_ms: if is_carrying { now.0 } else { 0 },
        is_carrying,
        ..TableState::default()
    })
}

fn extend_journal(
    state: &mut TableState,
    batches: Vec<Batch>,
    now: Timestamp,
    changes: &mut dyn Changes,
) {
    let mut row = Blocks::default();
    for batch in batches {
        state.journal_cells += batch.cells;
        row.blocks.extend(batch.blocks);
    }
    if row.blocks.is_empty() {
        return;
    }
    if !has_journal(state) {
        state.journal_since_ms = now.0;
    }
    changes.put(Table::State, &journal_key(state.journal_next), &row.encode_to_vec());
    state.journal_next += 1;
}

fn fold_journal(
    state: &mut TableState,
    (now, format): (Timestamp, u32),
    changes: &mut dyn Changes,
) -> Result<(), MachineError> {
    if !has_journal(state) {
        return Ok(());
    }
    let journal = layout::journal(changes, state)?;
    fold::fold(&journal, state.kept_days, (expiry_time(state, now), format), changes)?;
    // A range tombstone for each fold would slow down all reads.
    for number in state.journal_first..state.journal_next {
        changes.delete(Table::State, &journal_key(number));
    }
    state.journal_first = state.journal_next;
    state.journal_cells = 0;
    state.journal_since_ms = now.0;
    Ok(())
}

/// Removes expired blocks. Its time moves by at most a day in each hour, so that one wrong clock
/// can neither delete a year nor stop the removal for long.
fn sweep(state: &mut TableState, now: Timestamp, changes: &mut dyn Changes) {
    state.swept_hour = hour_of(now);
    let (last_ms, day_ms) = (state.swept_ms, length_ms(Step::Day));
    state.swept_ms = now.0.clamp(last_ms.saturating_sub(day_ms), last_ms.saturating_add(day_ms));
    let time = expiry_time(state, now);
    for projection in PROJECTIONS {
        for &step in layout::steps(projection) {
            let first_ms = layout::first_kept_ms(projection, step, state.kept_days, time);
            let [from, to] =
                [0, period_of(step, first_ms)].map(|it| period_key(projection, step, it));
            if from < to {
                changes.delete_range(Table::State, &from, &to);
            }
        }
    }
}
