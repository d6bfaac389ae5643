//! Reads the chart and the tables of a report from the table of outcomes.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use convoy_admin::calls::Lookups;
use convoy_base::clock::Timestamp;
use convoy_presentation::outcome_report::{Answer, Line, Plan, Question};
use convoy_presentation::report;
use convoy_proto::labels::{self, BOUNCED, DEFERRED, OUTCOMES, REMOTE_BOUNCE};
use convoy_proto::lookups::{
    Dimension, OutcomeGroup, OutcomesReply, OutcomesRequest, ReportRequest,
};
use convoy_proto::outcomes::Label;
use tonic::Status;

use super::rates::{RATES, Rate, RateChart};
use super::selection::Selection;
use super::table::{self, HEADINGS, Layout, OTHERS, Table};
use crate::chart::{self, Chart, TIME_FORMAT};
use crate::context::Context;
use crate::figures::Figure as _;
use crate::notice::{Loaded, Notice};

pub(super) const MAX_GROUPS: u32 = 100;
/// With a unit of time, a group has many rows.
const MAX_ROWS_OVER_TIME: usize = 500;
/// The style sheet has as many colours.
const MAX_SERIES: u32 = 8;
const MAX_QUEUED_PROVIDERS: usize = 5;
const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 3_600_000;

pub(super) struct Report {
    pub(super) warnings: Vec<Notice>,
    pub(super) title: String,
    /// As JSON, unless it is empty.
    pub(super) chart: Loaded<Option<String>>,
    pub(super) rates: Vec<RateChart>,
    /// What the report covers, and what it lacks.
    pub(super) remarks: Vec<String>,
    /// How its range was rounded, and other details that the page shows only on request.
    pub(super) notes: Vec<String>,
    pub(super) groups: Table,
    pub(super) causes: Option<Table>,
}

pub(super) async fn load(context: &Context, selection: &Selection) -> Result<Report, Status> {
    let now_ms = Timestamp::now().as_millis();
    let own_unit = selection.by().into_iter().find(|name| labels::parse(name).is_none());
    let sort = selection.sort().filter(|_| own_unit.is_none());
    let max_items = if sort.is_some() { 0 } else { MAX_GROUPS };
    let question = Question { max_items, times: false, ..selection.question() };
    let plan = question.plan(now_ms).map_err(Status::invalid_argument)?.with_checked_names();
    let since_ms = plan.request.bounds_ms.first().copied().unwrap_or_default();
    let unit = own_unit.unwrap_or_else(|| unit_for(now_ms.saturating_sub(since_ms)));
    let (unrecorded, replies, timed, chart, rates, causes, queued) = tokio::join!(
        Box::pin(table::unrecorded(context, selection.question())),
        Box::pin(context.outcomes(&plan)),
        Box::pin(load_times(context, Question { max_items, ..selection.question() }, now_ms)),
        Box::pin(load_chart(context, chart_question(selection, since_ms, unit), now_ms)),
        Box::pin(load_rates(context, over_time(selection, since_ms, unit), now_ms)),
        Box::pin(load_causes(context, selection, plan.request.clone())),
        Box::pin(queued_note(context, selection, now_ms)),
    );
    let (mut reply, previous) = replies?;
    let warning = Some(std::mem::take(&mut reply.warning)).filter(|text| !text.is_empty());
    let mut warnings = Vec::from_iter(warning.map(|it| Notice::warning(format!("Warning: {it}."))));
    let causes = causes.map_err(|status| warnings.push(status.into())).ok();
    let rates = rates.map_err(|status| warnings.push(status.into())).unwrap_or_default();
    let mut answer = plan.answer(&reply, previous.as_ref());
    match timed {
        Ok(Some(timed)) => add_times(&mut answer, &timed, &plan),
        Ok(None) => {}
        Err(status) => warnings.push(status.into()),
    }
    if let Some(at) = sort {
        answer.lines.sort_by_key(|line| Reverse(labels::numbers(&line.counts)[at]));
    } else if own_unit.is_some() {
        answer.lines.sort_by_key(|line| Reverse(line.since_ms));
    }
    let max_rows = if own_unit.is_some() { MAX_ROWS_OVER_TIME } else { MAX_GROUPS as usize };
    let unrecorded = &unrecorded.map_err(|status| warnings.push(status.into())).unwrap_or_default();
    let layout =
        Layout { selection, by: &answer.labels, total: &answer.total, unrecorded, max_rows };
    let time = |line: &Line| own_unit.map(|_| line.cells.first().cloned().unwrap_or_default());
    let groups = layout.table(&answer.lines, time);
    let [since, until] =
        [answer.total.since_ms, answer.total.until_ms].map(|ms| plan.time(ms, TIME_FORMAT));
    let zone = plan.time(answer.total.until_ms, "%:Q");
    let (mut remarks, notes) = match is_incomplete(&reply) {
        true => (answer.notes, Vec::new()),
        false => (vec![format!("Counted from {since} to {until} {zone}.")], answer.notes),
    };
    remarks.extend(queued);
    let (title, chart) = (title(selection, unit), chart.map_err(Notice::from));
    Ok(Report { warnings, title, chart, rates, remarks, notes, groups, causes })
}

/// Whether events are missing from a reply, or a filter matches nothing. Its notes then say so.
fn is_incomplete(reply: &OutcomesReply) -> bool {
    !reply.unmatched.is_empty()
        || reply.uncounted_until_ms > 0
        || reply.undecided > 0
        || (reply.starts_late && reply.kept_days > 0)
}

/// The chart of each rate. There is none if the labels set the failures apart.
async fn load_rates(
    context: &Context,
    question: Question,
    now_ms: u64,
) -> Result<Vec<RateChart>, Status> {
    // Only the total is used, but without the grouping it would have another range than the table.
    let question = Question { max_items: 1, ..question };
    let plan = question.plan(now_ms).map_err(Status::invalid_argument)?;
    if plan.rates().is_empty() {
        return Ok(Vec::new());
    }
    let reply = context.read(Lookups::outcomes, plan.request.clone()).await?;
    let steps = chart::steps(&reply, reply.total.as_ref());
    let steps: Vec<_> = steps.into_iter().map(labels::counts).collect();
    let total = table::line_of(&reply.total.unwrap_or_default(), &[]).counts;
    let chart = |rate: &Rate| {
        let json = rate.chart(&reply.bounds_ms, &steps).json(true, |ms| plan.time(ms, TIME_FORMAT));
        let (title, is_high) = (rate.title, rate.is_high(&total));
        Some(RateChart { title, overall: rate.text(&total)?, is_high, json })
    };
    Ok(RATES.iter().filter(|it| plan.rates().contains(&it.kind)).filter_map(chart).collect())
}

/// The times to delivery, if they are wanted. They are kept in longer steps and with less detail
/// than some counts, so one query for both would change the counts.
async fn load_times(
    context: &Context,
    question: Question,
    now_ms: u64,
) -> Result<Option<Answer>, Status> {
    if !question.times {
        return Ok(None);
    }
    let question = Question { compare: false, ..question };
    let plan = question.plan(now_ms).map_err(Status::invalid_argument)?;
    let reply = context.read(Lookups::outcomes, plan.request.clone()).await?;
    Ok(Some(plan.answer(&reply, None)))
}

/// Copies only the times from `timed`, and says so if they are those of another range.
fn add_times(answer: &mut Answer, timed: &Answer, plan: &Plan) {
    let length = |line: &Line| line.until_ms.saturating_sub(line.since_ms);
    let by_cells: BTreeMap<_, _> = timed.lines.iter().map(|it| (it.cells.as_slice(), it)).collect();
    for line in &mut answer.lines {
        let same = by_cells.get(line.cells.as_slice()).copied();
        let times_ms = same.filter(|it| length(it) <= 2 * length(line)).and_then(|it| it.times_ms);
        line.times_ms = times_ms;
    }
    answer.total.times_ms = timed.total.times_ms;
    let [own, other] = [&answer.total, &timed.total].map(|it| [it.since_ms, it.until_ms]);
    let differs = own.into_iter().zip(other).any(|(a, b)| a.abs_diff(b) >= MINUTE_MS);
    if differs && timed.total.times_ms.is_some() {
        let [since, until] = other.map(|ms| plan.time(ms, TIME_FORMAT));
        answer.notes.push(format!("The times to delivery are those from {since} to {until}."));
    }
}

/// The finest unit that is kept for a time this long ago.
const fn unit_for(age_ms: u64) -> &'static str {
    match age_ms.div_ceil(HOUR_MS) {
        0..=3 => "minute",
        4..=337 => "hour",
        _ => "day",
    }
}

pub(super) fn title(selection: &Selection, unit: &str) -> String {
    let shown = selection.charted().map_or_else(|| selection.values(Label::Outcome), |it| vec![it]);
    let only = OUTCOMES.iter().position(|outcome| shown == [*outcome]);
    format!("{} by {unit}", only.map_or("Outcomes", |at| HEADINGS[at]))
}

fn over_time(selection: &Selection, since_ms: u64, unit: &str) -> Question {
    let mut question = selection.question();
    question.by.retain(|name| name != unit);
    question.by.push(unit.to_owned());
    // The default start depends on the unit.
    if question.since.is_empty() && unit == "day" {
        question.since = report::utc(since_ms, "%Y-%m-%dT%H:%M:%SZ");
    }
    Question { compare: false, times: false, ..question }
}

fn chart_question(selection: &Selection, since_ms: u64, unit: &str) -> Question {
    let mut question = over_time(selection, since_ms, unit);
    question.filters.extend(selection.charted().map(|it| labels::filter(Label::Outcome, &[it])));
    Question { compare: true, max_items: MAX_SERIES, ..question }
}

async fn load_chart(
    context: &Context,
    question: Question,
    now_ms: u64,
) -> Result<Option<String>, Status> {
    let mut plan = question.plan(now_ms).map_err(Status::invalid_argument)?;
    if let Some(previous) = &mut plan.previous {
        previous.by.clear();
    }
    let (reply, previous) = context.outcomes(&plan).await?;
    let chart = stacked(&plan.request, &reply, &previous.unwrap_or_default());
    Ok(chart.map(|chart| chart.json(true, |ms| plan.time(ms, TIME_FORMAT))))
}

/// A series for each group, for the rest, and for the previous total. `None` without any event.
fn stacked(
    request: &OutcomesRequest,
    reply: &OutcomesReply,
    previous: &OutcomesReply,
) -> Option<Chart> {
    let events = |reply: &OutcomesReply, group: Option<&OutcomeGroup>| -> Vec<u64> {
        chart::steps(reply, group).iter().map(|counts| counts.iter().sum::<u64>()).collect()
    };
    let has_any = |counts: &[u64]| counts.iter().any(|count| *count > 0);
    let mut rest = events(reply, reply.total.as_ref());
    let before = events(previous, previous.total.as_ref());
    if !has_any(&rest) && !has_any(&before) {
        return None;
    }
    let (mut chart, by) = (Chart::new(reply.bounds_ms.clone()), Vec::from_iter(request.by()));
    let named = reply.groups.iter().filter(|it| it.values.iter().all(|value| value.name.is_some()));
    for (number, group) in named.enumerate() {
        let counts = events(reply, Some(group));
        for (left, count) in rest.iter_mut().zip(&counts) {
            *left = left.saturating_sub(*count);
        }
        let name = table::names(&by, &table::line_of(group, &[])).join(" / ");
        chart.add(if by.is_empty() { "Total" } else { &name }, &number.to_string(), counts);
    }
    if has_any(&rest) {
        chart.add(OTHERS, "rest", rest);
    }
    if has_any(&before) {
        // A step that is now kept only as part of a longer one cannot be compared.
        let length = |step: &[u64]| step[1].saturating_sub(step[0]);
        let longest = reply.bounds_ms.windows(2).map(length).max().unwrap_or_default();
        let fits =
            previous.bounds_ms.windows(2).map(|step| (1..=2 * longest).contains(&length(step)));
        chart.add(
            "Previous period",
            "previous",
            fits.zip(before).map(|(fits, count)| fits.then_some(count)),
        );
    }
    Some(chart)
}

async fn load_causes(
    context: &Context,
    selection: &Selection,
    mut request: OutcomesRequest,
) -> Result<Table, Status> {
    let by = [Label::Category, Label::Status];
    request.checked.clear();
    request.filters.push(labels::filter(Label::Outcome, &[DEFERRED, BOUNCED, REMOTE_BOUNCE]));
    (request.by, request.max_items, request.with_delays) = (by.map(i32::from).into(), 0, false);
    let reply = context.read(Lookups::outcomes, request).await?;
    let lines: Vec<_> =
        reply.groups.iter().map(|it| table::line_of(it, &reply.bounds_ms)).collect();
    let total = table::line_of(&reply.total.unwrap_or_default(), &reply.bounds_ms);
    let question =
        Question { compare: false, ..selection.with("by", "category,status").question() };
    let (unrecorded, max_rows) =
        (&table::unrecorded(context, question).await?, MAX_GROUPS as usize);
    let layout = Layout { selection, by: &by, total: &total, unrecorded, max_rows };
    Ok(layout.table(&lines, |_| None))
}

/// Says where mail still waits: it has no final outcome yet.
async fn queued_note(context: &Context, selection: &Selection, now_ms: u64) -> Option<String> {
    let name = match selection.values(Label::Provider)[..] {
        [only] => only.to_owned(),
        _ => String::new(),
    };
    let is_own = selection.filters.len() == usize::from(!name.is_empty());
    let request = ReportRequest {
        by: Dimension::Provider.into(),
        name,
        since_ms: now_ms.saturating_sub(HOUR_MS),
        with_queued: true,
        ..ReportRequest::default()
    };
    let reply = if is_own { context.read(Lookups::report, request).await.ok() } else { None };
    let Some(reply) = reply.filter(|reply| !reply.lacks_queues) else {
        return Some("Recipients that are still queued are in no percentage.".to_owned());
    };
    let all = reply.queued.filter(|count| *count > 0)?.of("recipient");
    let mut rows: Vec<_> =
        reply.rows.into_iter().filter_map(|row| row.queued.zip(row.subject)).collect();
    rows.sort_by_key(|(count, _)| Reverse(*count));
    let most = rows.iter().take(MAX_QUEUED_PROVIDERS).filter(|(count, _)| *count > 0);
    let most: Vec<_> =
        most.map(|(count, it)| format!("{} for {}", count.grouped(), it.name)).collect();
    Some(format!("Still queued, and in no percentage: {all} ({}).", most.join(", ")))
}

#[cfg(test)]
mod tests {
    use convoy_proto::lookups::{Counts, LabelValue, PeriodSum};
    use serde_json::{Value, json};

    use super::*;

    fn group(name: Option<&str>, counts: [u64; 3]) -> OutcomeGroup {
        let sum = |(period, deferred)| {
            let counts = Some(Counts { deferred, ..Counts::default() });
            PeriodSum { period, counts, delays: Vec::new() }
        };
        OutcomeGroup {
            values: vec![LabelValue { name: name.map(str::to_owned) }],
            periods: (0..).zip(counts).map(sum).collect(),
            is_former_tenant: false,
        }
    }

    #[test]
    fn times_change_neither_the_counts_nor_their_range() {
        let plan = Question { by: vec!["tenant".into()], ..Question::default() };
        let plan = plan.plan(100 * HOUR_MS).unwrap();
        let answer = |hours: [u64; 2], count| {
            let bank = group(Some("bank"), [count, 0, 0]);
            let reply = OutcomesReply {
                bounds_ms: hours.map(|hour| hour * HOUR_MS).into(),
                groups: vec![bank.clone()],
                total: Some(bank),
                ..OutcomesReply::default()
            };
            plan.answer(&reply, None)
        };
        let (mut shown, mut timed) = (answer([23, 47], 68), answer([24, 48], 57));
        timed.lines[0].times_ms = Some([1, 2, 3]);
        timed.total.times_ms = Some([1, 2, 3]);
        add_times(&mut shown, &timed, &plan);
        for line in [&shown.lines[0], &shown.total] {
            let figures = (line.counts.deferred, line.since_ms, line.times_ms);
            assert_eq!(figures, (68, 23 * HOUR_MS, Some([1, 2, 3])));
        }
        let note = shown.notes.last().unwrap();
        assert!(note.ends_with("from 1970-01-02 00:00 to 1970-01-03 00:00."), "{note}");
    }

    #[test]
    fn the_series_add_up_and_only_like_steps_are_compared() {
        let request = OutcomesRequest { by: vec![Label::Job.into()], ..OutcomesRequest::default() };
        let reply = |bounds_ms: [u64; 4]| OutcomesReply {
            bounds_ms: bounds_ms.into(),
            groups: vec![group(None, [0, 4, 1]), group(Some("a"), [0, 1, 2])],
            total: Some(group(None, [0, 7, 3])),
            ..OutcomesReply::default()
        };
        let chart = stacked(&request, &reply([50, 50, 51, 52]), &reply([0, 0, 24, 25])).unwrap();
        let shown: Value = serde_json::from_str(&chart.json(true, |ms| ms.to_string())).unwrap();
        let expected = json!([
            {"name": "a", "key": "0", "counts": [1, 2]},
            {"name": "All others", "key": "rest", "counts": [6, 1]},
            {"name": "Previous period", "key": "previous", "counts": [null, 3]},
        ]);
        assert_eq!((&shown["bounds"], &shown["series"]), (&json!(["50", "51", "52"]), &expected));
    }
}
