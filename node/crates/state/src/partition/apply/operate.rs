//! Operator commands on queued recipients (delete, schedule, hold), and the marking of unknown
//! results.

use convoy_base::id::Locator;
use convoy_proto::storage as proto;

use super::machine::ApplyContext;
use super::tenants::Ending;
use crate::codec;
use crate::machine::{CommandResult, MachineError};

impl ApplyContext<'_> {
    /// Applies an operator command and returns the number of recipients changed.
    pub(super) fn operate(
        &mut self,
        operation: proto::Operation,
    ) -> Result<CommandResult, MachineError> {
        use proto::operation::Kind;
        let kind = operation
            .kind
            .ok_or_else(|| MachineError::Inconsistent("an operation has no kind".to_owned()))?;
        let changed = match kind {
            Kind::Delete(delete) => {
                self.each(&delete.targets, |run, at, number, row, target| {
                    run.counters.deleted += 1;
                    run.count_ended(&row, Ending::Deleted)?;
                    run.finish(at, number, &row, target.record.as_ref())?;
                    Ok(true)
                })?
            }
            Kind::Schedule(schedule) => self
                .each(&schedule.targets, |run, at, number, row, _| {
                    run.change(at, number, &row, |new| new.due = schedule.at)
                })?,
            Kind::Hold(hold) => self.each(&hold.targets, |run, at, number, row, _| {
                run.change(at, number, &row, |new| new.held = hold.held)
            })?,
            Kind::SetPriority(set) => self.each(&set.targets, |run, at, number, row, _| {
                run.set_priority(at, number, &row, set.priority)
            })?,
        };
        Ok(CommandResult::Changed(changed))
    }

    /// Records that the last attempt for these recipients has an unknown result. If a recipient has
    /// more attempts than the sender saw, a result has been recorded since, and that result is
    /// kept.
    pub(super) fn mark_unknown(
        &mut self,
        unknown: &proto::MarkUnknown,
    ) -> Result<CommandResult, MachineError> {
        let mut changed = self.each(&unknown.targets, |run, at, number, row, target| {
            if target.attempts.is_some_and(|seen| seen != row.attempts) {
                return Ok(false);
            }
            let at_dot = if target.at == 0 { unknown.at } else { target.at };
            let attempt =
                proto::UnknownAttempt { term: unknown.term, at: at_dot, node_id: unknown.node_id };
            // Do not overwrite the mark of an attempt from a later term.
            if row.unknown.is_some_and(|known| known.term > attempt.term) {
                return Ok(false);
            }
            let mut marked = row.clone();
            run.count_unknown(&mut marked, &attempt);
            marked.unknown = Some(attempt);
            run.change(at, number, &row, |new| *new = marked)
        })?;
        for target in &unknown.targets {
            changed += u64::from(self.count_finished(unknown.term, target)?);
        }
        Ok(CommandResult::Changed(changed))
    }

    /// Calls `act` for every target that is still open, and returns how many of them it changed.
    fn each(
        &mut self,
        targets: &[proto::Target],
        mut act: impl FnMut(
            &mut Self,
            Locator,
            u16,
            proto::RecipientRow,
            &proto::Target,
        ) -> Result<bool, MachineError>,
    ) -> Result<u64, MachineError> {
        let mut changed = 0;
        for target in targets {
            let (at, number) = codec::read_target(self.group, target)?;
            if let Some(row) = self.recipient(at, number)?
                && act(self, at, number, row, target)?
            {
                changed += 1;
            }
        }
        Ok(changed)
    }

    fn change(
        &mut self,
        at: Locator,
        number: u16,
        row: &proto::RecipientRow,
        change: impl FnOnce(&mut proto::RecipientRow),
    ) -> Result<bool, MachineError> {
        let mut new = row.clone();
        change(&mut new);
        if new == *row {
            return Ok(false);
        }
        self.replace(at, number, row, &new)?;
        Ok(true)
    }
}
