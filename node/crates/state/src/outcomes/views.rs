//! The calls `Report` and `Statistics`, as views of the table of outcomes.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use convoy_base::clock::Timestamp;
use convoy_proto::labels::{
    self, BOUNCED, COMPLAINT, DEFERRED, DELIVERED, POSTPONED, REMOTE_BOUNCE,
};
use convoy_proto::lookups::{
    Counts, Dimension, Figures, Grouping, LabelFilter, Outcome, OutcomeGroup, OutcomesReply,
    OutcomesRequest, PeriodSum, ReportReply, ReportRequest, StatisticsReply, StatisticsRequest,
};
use convoy_proto::outcomes::{Label, Projection, Step, TableState};

use super::plan::{self, Plan};
use super::scan::{self, Created};
use super::{layout, read};
use crate::machine::{MachineError, View};
use crate::search_error::SearchError;
use crate::statistics::reports::{self, Found};
use crate::statistics::sums::{DELAY_BOUNDS_S, add_cause, add_figures};
use crate::statistics::{self as counters, DAY_MS, HOUR_MS};

/// Builds a report on one dimension.
///
/// # Errors
///
/// The outer error means that the state cannot be read.
pub fn report(
    view: &dyn View,
    request: &ReportRequest,
    created: &Created,
    now: Timestamp,
) -> Result<Result<ReportReply, SearchError>, MachineError> {
    let state = read::state(view)?;
    let range = reports::range(request, now, |it| it.number(oldest_ms(step_of(it), &state, now)));
    let (step, numbers) = (step_of(range.step), &range.numbers);
    let journal = layout::journal(view, &state)?;
    let (projection, subject) = (layout::projection_of(request.by()), columns(request.by()));
    let selection = selection(request, subject);
    let outcomes = [DELIVERED, DEFERRED, POSTPONED, BOUNCED, REMOTE_BOUNCE, COMPLAINT];
    let outcomes = labels::filter(Label::Outcome, &outcomes);
    let sum = |projection: Projection, by: &[Label], bounds: Vec<u32>| {
        let query = OutcomesRequest {
            filters: selection.iter().chain([&outcomes]).cloned().collect(),
            by: by.iter().copied().map(i32::from).collect(),
            with_delays: true,
            ..OutcomesRequest::default()
        };
        let bounds_ms =
            bounds.into_iter().map(|it| u64::from(it) * layout::length_ms(step)).collect();
        let steps = numbers.clone().map(|number| (step, number)).collect();
        scan::sum(view, &journal, (&query, &Plan { projection, bounds_ms, steps }), created)
    };
    let of_causes = if selection.is_empty() { Projection::Summary } else { projection };
    let causes =
        sum(of_causes, &[Label::Category, Label::Status], (numbers.start..=numbers.end).collect())?;
    let has_rows = !subject.is_empty() && (request.subject.is_none() || !request.names.is_empty());
    let subjects = if has_rows && !numbers.is_empty() {
        sum(projection, subject, vec![numbers.start, numbers.end])?
    } else {
        Ok(OutcomesReply::default())
    };
    Ok(causes.and_then(|causes| {
        let rows = rows(&subjects?.groups, request.by());
        let reply =
            Found { rows, ..totals(&causes, numbers.len()) }.into_reply(request, &range, now);
        Ok(ReportReply {
            kept_days: state.kept_days,
            uncounted_until_ms: read::uncounted_until_ms(&state, reply.start_ms),
            warning: read::warning(&state),
            ..reply
        })
    }))
}

const fn step_of(step: reports::Step) -> Step {
    if step.length_ms == HOUR_MS { Step::Hour } else { Step::Day }
}

/// A time in the oldest step that a report can use. The hours that were carried over have all the
/// outcomes that it shows.
fn oldest_ms(step: Step, state: &TableState, now: Timestamp) -> u64 {
    let kept_ms = layout::first_kept_ms(Projection::Summary, step, state.kept_days, now);
    let carried_ms = state.carried_until_ms.saturating_sub(DAY_MS - HOUR_MS);
    if step == Step::Hour { kept_ms.max(carried_ms) } else { kept_ms }
}

/// The labels of a subject's name and tenant.
const fn columns(by: Dimension) -> &'static [Label] {
    match by {
        Dimension::Unspecified => &[],
        Dimension::Provider => &[Label::Provider],
        Dimension::Source => &[Label::Source],
        Dimension::Tenant => &[Label::Tenant],
        Dimension::Job => &[Label::Job, Label::Tenant],
    }
}

/// The filters for the request's names or subject.
fn selection(request: &ReportRequest, columns: &[Label]) -> Vec<LabelFilter> {
    let values = match &request.subject {
        _ if !request.names.is_empty() => vec![request.names.clone()],
        Some(subject) => vec![vec![subject.name.clone()], vec![subject.tenant.clone()]],
        None => Vec::new(),
    };
    let filter = |(&label, mut values): (&Label, Vec<String>)| {
        if label != Label::Job {
            values.iter_mut().for_each(|value| value.make_ascii_lowercase());
        }
        LabelFilter { label: label.into(), values }
    };
    columns.iter().zip(values).map(filter).collect()
}

/// A value of a group, unless it is summed as others or belongs to a former tenant.
fn value(group: &OutcomeGroup, position: usize) -> Option<&str> {
    group.values.get(position)?.name.as_deref().filter(|_| !group.is_former_tenant)
}

fn figures(sum: &PeriodSum) -> Figures {
    let Counts { delivered, deferred, bounced, remote_bounces, complaints, postponed, .. } =
        sum.counts.unwrap_or_default();
    let mut delays: Vec<u64> = Vec::new();
    for bucket in &sum.delays {
        let number = DELAY_BOUNDS_S.partition_point(|bound| bound * 1000 < bucket.upto_ms);
        delays.resize(delays.len().max(number + 1), 0);
        delays[number] += bucket.count;
    }
    Figures { delivered, deferred, bounced, remote_bounces, complaints, delays, postponed }
}

/// All of a report but its rows, from the sums by category and status.
fn totals(causes: &OutcomesReply, steps: usize) -> Found {
    let mut found = Found {
        steps: vec![Figures::default(); steps],
        may_lack_events: causes.undecided > 0,
        ..Found::default()
    };
    for sum in causes.total.iter().flat_map(|total| &total.periods) {
        let step = figures(sum);
        add_figures(found.total.figures.get_or_insert_default(), &step);
        found.steps[sum.period as usize] = step;
    }
    for group in &causes.groups {
        let (category, status) = value(group, 0).zip(value(group, 1)).unwrap_or_default();
        let counts = labels::sum(&group.periods).counts.unwrap_or_default();
        for (outcome, count) in [
            (Outcome::Deferred, counts.deferred),
            (Outcome::Bounced, counts.bounced),
            (Outcome::RemoteBounce, counts.remote_bounces),
        ] {
            if count > 0 {
                let cause = (outcome, category, status);
                add_cause(&mut found.total.causes, cause, count, reports::SHOWN_CAUSES);
            }
        }
    }
    found
}

fn rows(groups: &[OutcomeGroup], by: Dimension) -> BTreeMap<Vec<u8>, Figures> {
    let mut rows = BTreeMap::new();
    for group in groups {
        let [name, tenant] = [0_usize, 1].map(|at| group.values.get(at)?.name.as_deref());
        let key = name.map(|name| {
            let mut key = reports::subject_key(&[], by, tenant.unwrap_or_default(), name);
            key.extend(group.is_former_tenant.then_some(reports::FORMER));
            key
        });
        let row: &mut Figures = rows.entry(key.unwrap_or_default()).or_default();
        group.periods.iter().for_each(|sum| add_figures(row, &figures(sum)));
    }
    rows
}

/// Builds the daily statistics of a tenant, or of all mail.
///
/// # Errors
///
/// The outer error means that the state cannot be read.
pub fn statistics(
    view: &dyn View,
    request: &StatisticsRequest,
    created: &Created,
    now: Timestamp,
) -> Result<Result<StatisticsReply, SearchError>, MachineError> {
    let state = read::state(view)?;
    let days = counters::days(request, counters::day_of(plan::first_kept_ms(&state, now)), now);
    if days.is_empty() {
        return Ok(Ok(counters::table(BTreeMap::new(), request)));
    }
    let (first, end) = (*days.start(), days.end() + 1);
    let (by, bounds) = match request.by() {
        Grouping::Day => (Vec::new(), (first..=end).collect::<Vec<_>>()),
        Grouping::Provider => (vec![Label::Provider], vec![first, end]),
        Grouping::Job => (vec![Label::Job, Label::Tenant], vec![first, end]),
        Grouping::BounceCategory => (vec![Label::Category], vec![first, end]),
    };
    let mut query = OutcomesRequest {
        bounds_ms: bounds.into_iter().map(|day| u64::from(day) * DAY_MS).collect(),
        by: by.into_iter().map(i32::from).collect(),
        not_before_ms: request.not_before_ms,
        ..OutcomesRequest::default()
    };
    if !request.tenant.is_empty() {
        query.filters.push(labels::filter(Label::Tenant, &[request.tenant.as_str()]));
    }
    if request.by() == Grouping::BounceCategory {
        query.filters.push(labels::filter(Label::Outcome, &[BOUNCED, REMOTE_BOUNCE]));
    }
    Ok(read::read(view, &query, created, now)?.map(|reply| {
        let mut rows = BTreeMap::new();
        for group in &reply.groups {
            for sum in &group.periods {
                let day = (request.by() == Grouping::Day).then_some(first + sum.period);
                let [name, tenant] = [0, 1].map(|at| value(group, at).map(str::to_owned));
                let row: &mut Counts = rows.entry((day, name, tenant)).or_default();
                counters::add(row, sum.counts.unwrap_or_default());
            }
        }
        StatisticsReply { warning: reply.warning, ..counters::table(rows, request) }
    }))
}
