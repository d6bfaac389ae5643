//! Reports: the outcomes of mail over time, by cause, and by provider, source address, tenant or
//! job.

mod view;

use askama::Template;
use convoy_admin::calls::Lookups;
use convoy_schema::lookups::{Dimension, ReportRequest, ReportSpan, Subject};
use convoy_schema::report;
use tonic::Status;

use self::view::{DIMENSIONS, OUTCOMES, Report, Selection};
pub(super) use self::view::{dimension_named, outcome_named};
use crate::context::Context;
use crate::frame::{Frame, MENU};
use crate::notice::{Loaded, Notice};
use crate::response::{self, Response};
use crate::{assets, links};

const MAX_ROWS: u32 = 100;

/// Each span with its value in a URL and its label.
const SPANS: [(ReportSpan, &str, &str); 3] = [
    (ReportSpan::Day, "", "24 hours"),
    (ReportSpan::Week, "week", "7 days"),
    (ReportSpan::Month, "month", "30 days"),
];

/// One link of a switch.
struct Choice {
    label: &'static str,
    url: String,
    is_current: bool,
}

#[derive(Template)]
#[template(path = "reports.html")]
struct ReportsPage {
    frame: Frame,
    /// What the report is about, unless that is all mail.
    subject: Option<String>,
    /// The URL of the report on all mail.
    all_url: String,
    /// The heading of the column of subjects.
    dimension: &'static str,
    /// The times in the form for a range, and the parameters that the form keeps.
    since: String,
    until: String,
    kept: Vec<(&'static str, String)>,
    spans: Vec<Choice>,
    dimensions: Vec<Choice>,
    orders: Vec<Choice>,
    report: Loaded<Report>,
}

pub(crate) async fn page(context: &Context) -> Response {
    let given = |name: &str| context.parameters.get(name);
    let (span, span_key, _) =
        SPANS.into_iter().find(|it| it.1 == given("span")).unwrap_or(SPANS[0]);
    let (by, by_key, dimension) =
        DIMENSIONS.into_iter().find(|it| it.1 == given("by")).unwrap_or(DIMENSIONS[0]);
    let sort = OUTCOMES.into_iter().find(|it| it.1 == given("sort"));
    let sort_key = sort.map_or("", |it| it.1);
    let subject = (!given("name").is_empty() || !given("none").is_empty()).then(|| Subject {
        name: context.text("name"),
        tenant: if by == Dimension::Job { context.text("tenant") } else { String::new() },
    });
    let request = ReportRequest {
        span: span.into(),
        by: by.into(),
        subject: subject.clone(),
        sort: sort.map(|it| it.0).unwrap_or_default().into(),
        max_items: MAX_ROWS,
        with_queued: true,
        ..ReportRequest::default()
    };
    let (since, until) = (given("since"), given("until"));
    let range = [since, until].map(str::to_owned);
    let selection = Selection { by, span: span_key, range, subject };
    let report = Box::pin(load(context, request, &selection)).await.map_err(Notice::from);

    let table = |by: &str, sort: &str| {
        links::page(
            "reports",
            &[("by", by), ("span", span_key), ("since", since), ("until", until), ("sort", sort)],
        )
    };
    let choice = |label, url, is_current| Choice { label, url, is_current };
    let spans = SPANS.map(|(_, key, label)| {
        let other = Selection { span: key, range: Default::default(), ..selection.clone() };
        choice(label, other.url(sort_key), key == span_key && since.is_empty() && until.is_empty())
    });
    let orders = [("", "All")].into_iter().chain(OUTCOMES.map(|(_, key, label)| (key, label)));
    let kept = ["by", "sort", "name", "tenant", "none"].map(|name| (name, context.text(name)));
    response::html(&ReportsPage {
        frame: Frame::new(context, "reports"),
        subject: selection.subject.as_ref().map(|it| view::title(by, it)),
        all_url: table(by_key, ""),
        dimension,
        since: since.to_owned(),
        until: until.to_owned(),
        kept: kept.into_iter().filter(|it| !it.1.is_empty()).collect(),
        spans: spans.into(),
        dimensions: DIMENSIONS
            .map(|(_, key, label)| choice(label, table(key, sort_key), key == by_key))
            .into(),
        orders: orders
            .map(|(key, label)| choice(label, table(by_key, key), key == sort_key))
            .collect(),
        report,
    })
}

/// Reads the report for the range of `selection`.
async fn load(
    context: &Context,
    request: ReportRequest,
    selection: &Selection,
) -> Result<Report, Status> {
    let time = |text: &str| match text {
        "" => Ok(0),
        text => report::parse_utc(text)
            .ok_or_else(|| Status::invalid_argument("write a time such as 2026-01-31T14:00")),
    };
    let [since, until] = &selection.range;
    let request = ReportRequest { since_ms: time(since)?, until_ms: time(until)?, ..request };
    let reply = context.read(Lookups::report, request.clone()).await?;
    let notes = report::notes(&request, &reply).map_err(Status::invalid_argument)?;
    Ok(Report { notes, ..Report::new(&reply, selection) })
}
