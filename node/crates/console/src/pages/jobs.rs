//! The jobs that have queued mail, by tenant, with their outcomes of the last day.

use std::time::Duration;

use askama::Template;
use convoy_admin::calls::{Jobs, Lookups};
use convoy_proto::admin::{ListEnd, Sort};
use convoy_proto::jobs::{ListJobsRequest, ListedJob};
use convoy_proto::lookups::{Dimension, Figures, ReportRequest, ReportRow, Subject};
use tokio::time::timeout;

use crate::context::Context;
use crate::figures::Figure as _;
use crate::frame::{Frame, MENU};
use crate::notice::{Loaded, Notice};
use crate::response::{self, Response};
use crate::{assets, links};

const MAX_JOBS: u32 = 200;
/// The number of the busiest jobs whose outcomes are read.
const MAX_REPORTED: u32 = 1000;
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Template)]
#[template(path = "jobs.html")]
struct JobsPage {
    frame: Frame,
    tenant: String,
    jobs: Loaded<(Vec<ListedJob>, ListEnd)>,
    /// Empty if there is no report.
    outcomes: Vec<ReportRow>,
}

impl JobsPage {
    fn figures(&self, job: &ListedJob) -> Option<&Figures> {
        let is_job = |subject: &Subject| subject.name == job.id && subject.tenant == job.tenant;
        self.outcomes.iter().find(|row| row.subject.as_ref().is_some_and(is_job))?.figures.as_ref()
    }
}

pub(crate) async fn page(context: &Context) -> Response {
    let tenant = context.text("tenant");
    let request = ListJobsRequest {
        tenant: (!tenant.is_empty()).then(|| tenant.clone()),
        sort: Sort::Recipients.into(),
        max_items: MAX_JOBS,
    };
    let report = ReportRequest {
        by: Dimension::Job.into(),
        max_items: MAX_REPORTED,
        ..ReportRequest::default()
    };
    let report = timeout(REPORT_TIMEOUT, context.read(Lookups::report, report));
    let (reply, report) = tokio::join!(context.read(Jobs::list, request), report);
    let outcomes = report.ok().and_then(Result::ok).map(|it| it.rows).unwrap_or_default();
    let jobs = reply.map_err(Notice::from).map(|reply| (reply.jobs, reply.end.unwrap_or_default()));
    response::html(&JobsPage { frame: Frame::new(context, "jobs"), tenant, jobs, outcomes })
}

fn messages(job: &ListedJob) -> String {
    let none = if job.tenant.is_empty() { "tenant" } else { "" };
    links::page("messages", &[("tenant", &job.tenant), ("job", &job.id), ("none", none)])
}

fn report(job: &ListedJob) -> String {
    links::page(
        "reports",
        &[("by", "job"), ("name", job.id.as_str()), ("tenant", job.tenant.as_str())],
    )
}
