//! Reads a report from the older per-day and per-hour counters, for a cluster whose format is too
//! old to have the table of outcomes.

use convoy_admin::calls::Lookups;
use convoy_base::clock::Timestamp;
use convoy_presentation::report;
use convoy_schema::labels::{self, OUTCOMES};
use convoy_schema::lookups::{Counts, Dimension, Figures, ReportRequest, ReportRow, Subject};
use convoy_schema::outcomes::Label;
use tonic::Status;

use super::selection::Selection;
use super::table::{self, Layout};
use super::view::{self, MAX_GROUPS, Report};
use crate::chart::{Chart, TIME_FORMAT};
use crate::context::Context;
use crate::notice::Notice;

pub(in crate::pages) fn dimension_named(name: &str) -> Option<Dimension> {
    match name {
        "provider" => Some(Dimension::Provider),
        "source" => Some(Dimension::Source),
        "tenant" => Some(Dimension::Tenant),
        "job" => Some(Dimension::Job),
        _ => None,
    }
}

/// The one label of a selection and its value, if the counters can answer it.
fn subject(selection: &Selection) -> Option<(Label, Option<Subject>)> {
    let named =
        |name: &str, tenant: &str| Some(Subject { name: name.into(), tenant: tenant.into() });
    match (&Vec::from_iter(&selection.filters)[..], selection.get("by")) {
        ([], "") => Some((Label::Provider, None)),
        ([], by) => Some((labels::parse(by)?, None)),
        ([(Label::Tenant, tenant), (Label::Job, job)], "") => {
            Some((Label::Job, named(job, tenant)))
        }
        ([(label, name)], "") if *label != Label::Job => Some((*label, named(name, ""))),
        _ => None,
    }
}

/// `refusal` says why the table cannot be read. It is the answer to a question that needs it.
pub(super) async fn load(
    context: &Context,
    selection: &Selection,
    refusal: Status,
) -> Result<Report, Status> {
    let Some((label, subject)) = subject(selection) else { return Err(refusal) };
    let Some(dimension) = dimension_named(labels::name(label)) else { return Err(refusal) };
    let plan = selection.question().plan(Timestamp::now().as_millis());
    let bounds_ms = plan.map_err(Status::invalid_argument)?.request.bounds_ms;
    let given =
        |name, ms: Option<&u64>| ms.filter(|_| !selection.get(name).is_empty()).map_or(0, |ms| *ms);
    let request = ReportRequest {
        by: dimension.into(),
        subject,
        sort: table::outcome_named(selection.get("sort")).unwrap_or_default().into(),
        since_ms: given("since", bounds_ms.first()),
        until_ms: given("until", bounds_ms.last()),
        with_queued: true,
        ..ReportRequest::default()
    };
    let reply = context.read(Lookups::report, request.clone()).await?;
    let notes = report::notes(&request, &reply).map_err(Status::invalid_argument)?;
    let bounds_ms: Vec<u64> =
        (0..=reply.steps.len() as u64).map(|n| reply.start_ms + n * reply.step_ms).collect();
    let line = |row: &ReportRow| {
        let (name, tenant) = row.subject.clone().map(|it| (it.name, it.tenant)).unzip();
        table::line(vec![name, tenant], counts(row.figures.as_ref()), &bounds_ms)
    };
    let lines: Vec<_> = reply.rows.iter().map(line).collect();
    let total = table::line(Vec::new(), counts(reply.total.as_ref()), &bounds_ms);
    let by = if label == Label::Job { vec![label, Label::Tenant] } else { vec![label] };
    let layout = Layout { selection, by: &by, total: &total, max_rows: MAX_GROUPS as usize };

    let charted = selection.charted().filter(|it| table::outcome_named(it).is_some());
    let chart = OUTCOMES.iter().position(|outcome| Some(*outcome) == charted).map(|at| {
        let mut chart = Chart::new(bounds_ms);
        chart.add(
            "Total",
            "0",
            reply.steps.iter().map(|it| labels::numbers(&counts(Some(it)))[at]),
        );
        Some(chart.json(true, |ms| report::utc(ms, TIME_FORMAT)))
    });
    let mut warnings =
        vec![Notice::warning(format!("Only basic figures are shown: {}.", refusal.message()))];
    if !reply.warning.is_empty() {
        warnings.push(Notice::warning(format!("Warning: {}.", reply.warning)));
    }
    Ok(Report {
        warnings,
        title: view::title(selection, if reply.step_ms < 86_400_000 { "hour" } else { "day" }),
        chart: chart.ok_or_else(|| refusal.into()),
        rates: Vec::new(),
        remarks: notes,
        notes: Vec::new(),
        groups: layout.table(&lines, |_| None),
        causes: None,
    })
}

fn counts(figures: Option<&Figures>) -> Counts {
    let Figures { delivered, deferred, bounced, remote_bounces, complaints, .. } =
        figures.cloned().unwrap_or_default();
    Counts { delivered, deferred, bounced, remote_bounces, complaints, ..Counts::default() }
}
