//! Answers a query of the table of outcomes, with any filters and grouping.
//!
//! The view must be a snapshot: events that a fold moves out of the journal during a query would be
//! counted twice.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use convoy_base::clock::Timestamp;
use convoy_proto::lookups::{OutcomesReply, OutcomesRequest};
use convoy_proto::outcomes::{Label, TableState};

pub use super::scan::Created;
use super::{layout, plan, scan};
use crate::legacy::carry;
use crate::machine::{MachineError, View};
use crate::search_error::SearchError;

const MAX_PERIODS: usize = 2000;
const MAX_FILTERS: usize = 32;
const MAX_VALUES: usize = 100;

/// Checks a request without reading the table.
///
/// # Errors
///
/// Fails if the request is malformed or exceeds a limit.
pub fn check(request: &OutcomesRequest) -> Result<(), SearchError> {
    let OutcomesRequest { bounds_ms, filters, by, .. } = request;
    let mut labels = by.iter().copied().chain(filters.iter().map(|filter| filter.label));
    let problem = if !(2..=MAX_PERIODS + 1).contains(&bounds_ms.len()) {
        format!("a report has from 1 to {MAX_PERIODS} periods")
    } else if !bounds_ms.is_sorted() {
        "a period must not end before it begins".to_owned()
    } else if let Some(number) = labels.find(|number| Label::try_from(*number).is_err()) {
        format!("this node does not know the label with the number {number}")
    } else if by.iter().collect::<BTreeSet<_>>().len() < by.len() {
        "a report cannot be grouped by the same label twice".to_owned()
    } else if filters.len() > MAX_FILTERS || filters.iter().any(|it| it.values.len() > MAX_VALUES) {
        format!("a report has at most {MAX_FILTERS} filters, each with at most {MAX_VALUES} values")
    } else {
        return Ok(());
    };
    Err(SearchError::Invalid(problem))
}

/// The state of the table, which is empty until the first entry of the accounting group starts it.
pub(super) fn state(view: &dyn View) -> Result<TableState, MachineError> {
    Ok(match layout::state(view)? {
        Some(state) => state,
        None => TableState { is_carrying: carry::is_needed(view)?, ..TableState::default() },
    })
}

/// Sums the events that a request selects. Until the table exists, `kept_days` is 0.
///
/// # Errors
///
/// The outer error means that the state cannot be read.
pub fn read(
    view: &dyn View,
    request: &OutcomesRequest,
    created: &Created,
    now: Timestamp,
) -> Result<Result<OutcomesReply, SearchError>, MachineError> {
    if let Err(error) = check(request) {
        return Ok(Err(error));
    }
    let state = state(view)?;
    let plan = plan::choose(request, &state, now);
    let sums = scan::sum(view, &layout::journal(view, &state)?, (request, &plan), created)?;
    let has_carried = plan.bounds_ms[0].min(request.bounds_ms[0]) < state.carried_until_ms;
    Ok(sums.map(|sums| OutcomesReply {
        bounds_ms: plan.bounds_ms.iter().map(|bound| now.0.min(*bound)).collect(),
        kept_days: state.kept_days,
        starts_late: request.bounds_ms[0] < plan::first_kept_ms(&state, now),
        carried_until_ms: if has_carried { state.carried_until_ms } else { 0 },
        uncounted_until_ms: uncounted_until_ms(&state, plan.bounds_ms[0]),
        warning: warning(&state),
        ..sums
    }))
}

/// The time before which a range lacks events because the history was off, or 0.
pub(super) const fn uncounted_until_ms(state: &TableState, since_ms: u64) -> u64 {
    if since_ms < state.uncounted_until_ms { state.uncounted_until_ms } else { 0 }
}

/// Why events may be missing; empty if none are.
pub(super) fn warning(state: &TableState) -> String {
    let text = "figures from before the upgrade are still being converted, and some are missing";
    if state.is_carrying { text.to_owned() } else { String::new() }
}
