//! Reads the counters as format 4 did. The tests compare the migrated figures with these.

use convoy_proto::lookups::{Figures, ReportReply, ReportRequest, Subject};

use super::*;
use crate::statistics::reports::{Found, SHOWN_CAUSES, range, subject_of};
use crate::undecodable::decode_or_log;

/// Builds a report. It reads at most [`MAX_SUBJECTS`] rows for each step.
///
/// # Errors
///
/// Fails if the state cannot be read.
pub(crate) fn read(
    view: &dyn View,
    request: &ReportRequest,
    now: Timestamp,
) -> Result<ReportReply, MachineError> {
    let range = range(request, now, |step| step.first_of(step.kept, now));
    let (step, all, mut may_lack_events) = (range.step, Subject::default(), false);
    let (dimension, subject) = match &request.subject {
        Some(subject) => (request.by(), subject),
        None => (Dimension::Unspecified, &all),
    };
    let (mut total, mut steps, mut sums) = (StoredFigures::default(), Vec::new(), BTreeMap::new());
    for number in range.numbers.clone() {
        let rest_key = step.key(number, request.by());
        let row = if request.names.is_empty() {
            if dimension != request.by() {
                add_subjects(view, &rest_key, &mut sums)?;
            }
            let start = step.key(number, dimension);
            get(view, &subject_key(&start, dimension, &subject.tenant, &subject.name))?
                .unwrap_or_default()
        } else {
            may_lack_events |= get(view, &rest_key)?.is_some_and(|rest| rest.figures.is_some());
            add_named(view, &rest_key, request, &mut sums)?
        };
        add_row(&mut total, &row, SHOWN_CAUSES);
        steps.push(row.figures.unwrap_or_default());
    }
    Ok(Found { total, steps, rows: sums, may_lack_events }.into_reply(request, &range, now))
}

/// Adds the rows of one step and dimension to `sums`, by the rest of their keys.
fn add_subjects(
    view: &dyn View,
    rest_key: &[u8],
    sums: &mut BTreeMap<Vec<u8>, Figures>,
) -> Result<(), MachineError> {
    let end = [rest_key, &[QUOTA]].concat();
    for row in view.scan(Table::State, rest_key, &end, MAX_SUBJECTS as usize + 1)? {
        let stored = decode_or_log::<StoredFigures>(row.value.as_slice()).unwrap_or_default();
        if let Some(figures) = &stored.figures {
            add_figures(sums.entry(row.key[rest_key.len()..].to_vec()).or_default(), figures);
        }
    }
    Ok(())
}

/// Like [`add_subjects`], for the subjects that have one of the request's names. Returns their sum.
fn add_named(
    view: &dyn View,
    rest_key: &[u8],
    request: &ReportRequest,
    sums: &mut BTreeMap<Vec<u8>, Figures>,
) -> Result<StoredFigures, MachineError> {
    let (end, mut sum) = ([rest_key, &[QUOTA]].concat(), StoredFigures::default());
    let is_named = |subject: Subject| match request.by() {
        Dimension::Job => request.names.contains(&subject.name),
        _ => request.names.iter().any(|name| name.eq_ignore_ascii_case(&subject.name)),
    };
    for row in view.scan(Table::State, rest_key, &end, MAX_SUBJECTS as usize + 1)? {
        let key = &row.key[rest_key.len()..];
        if subject_of(key).is_some_and(is_named) {
            let stored = decode_or_log::<StoredFigures>(row.value.as_slice()).unwrap_or_default();
            add_row(&mut sum, &stored, SHOWN_CAUSES);
            add_figures(sums.entry(key.to_vec()).or_default(), &stored.figures.unwrap_or_default());
        }
    }
    Ok(sum)
}
