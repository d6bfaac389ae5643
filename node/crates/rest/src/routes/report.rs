//! `/report`: the outcomes of mail in a range of time, as JSON or CSV.

use std::num::NonZeroU16;

use axum::Json;
use axum::http::HeaderValue;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse as _, Response};
use convoy_admin::calls::Lookups;
use convoy_schema::lookups::{CauseCount, Dimension, Outcome, ReportStep};
use convoy_schema::report::{Answer, Line, Question, Rows};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::routes;

use super::Routes;
use crate::access::Caller;
use crate::error::{Error, Result};
use crate::extract::Params;
use crate::operation::calling;
use crate::values::{Text, Time, each, non_empty};

const DEFAULT_MAX_ITEMS: u32 = 100;
/// Proxies limit the size of a response's header.
const MAX_NOTE_CHARS: usize = 300;

pub(super) fn routes() -> Routes {
    Routes::default().routes(calling(Lookups::report, routes!(get_report)))
}

#[derive(Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum ReportGrouping {
    Provider,
    Source,
    Tenant,
    Job,
    Hour,
    Day,
}

#[derive(Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum ReportFormat {
    Json,
    Csv,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct ReportQuery {
    /// The start of the range. By default, the range has 24 hours, or with `by=day` 30 days.
    #[param(value_type = Option<String>, format = DateTime)]
    since: Option<Time>,
    /// The range ends before this time; now by default.
    #[param(value_type = Option<String>, format = DateTime)]
    until: Option<Time>,
    /// What an item stands for. By default a provider, or with a name, an hour or a day.
    #[param(inline)]
    by: Option<ReportGrouping>,
    /// Only this domain or rollup. A domain also selects its rollup.
    #[param(value_type = Option<String>, min_length = 1)]
    provider: Option<Text>,
    /// Only this source address.
    #[param(value_type = Option<String>, min_length = 1)]
    source: Option<Text>,
    /// Only this tenant.
    #[param(value_type = Option<String>, min_length = 1)]
    tenant: Option<Text>,
    /// Only the jobs of this name.
    #[param(value_type = Option<String>, min_length = 1)]
    job: Option<Text>,
    /// The most providers, sources, tenants or jobs. By default 100, and in CSV all.
    #[param(value_type = Option<u32>, minimum = 1, maximum = 65535)]
    max_items: Option<NonZeroU16>,
    /// `json` by default.
    #[param(inline)]
    format: Option<ReportFormat>,
}

#[derive(Serialize, ToSchema)]
struct OutcomeReport {
    /// What an item stands for.
    by: String,
    /// Hours and days in order, and other items by their number of events, the largest first.
    items: Vec<OutcomeItem>,
    /// The range that was counted, with the sum of all items, including those beyond `max_items`.
    sum: OutcomeItem,
    /// The causes of the deferrals and bounces, the most frequent first.
    causes: Vec<OutcomeCause>,
    /// Sentences that state the range, and whatever is rounded, cut off or missing.
    notes: Vec<String>,
}

/// Numbers of recipients.
#[derive(Serialize, ToSchema)]
struct OutcomeItem {
    /// Empty for mail that has none. Null for a sum, such as that of the names without an item.
    name: Option<String>,
    /// The tenant of a job.
    tenant: Option<String>,
    since: Time,
    until: Time,
    delivered: u64,
    /// The number of deferred attempts.
    deferred: u64,
    bounced: u64,
    remote_bounces: u64,
    complaints: u64,
    /// The recipients that are queued now. Known only for providers and for all mail.
    queued: Option<u64>,
}

#[derive(Serialize, ToSchema)]
struct OutcomeCause {
    /// `deferred`, `bounced` or `remote_bounces`.
    outcome: String,
    /// The bounce category. Null for the sum of the causes that are not counted separately.
    category: Option<String>,
    /// The enhanced status code.
    status: Option<String>,
    count: u64,
}

/// Count deliveries, deferrals, bounces and complaints in a range of time
///
/// At most one of `provider`, `source`, `tenant` and `job` may be given. A response in CSV has each
/// note in a `Report-Note` header.
#[utoipa::path(
    get,
    path = "/report",
    tag = "history",
    params(ReportQuery),
    responses((
        status = 200,
        description = "The report.",
        content((OutcomeReport = "application/json"), (String = "text/csv"))
    ))
)]
async fn get_report(caller: Caller, Params(query): Params<ReportQuery>) -> Result<Response> {
    let is_csv = matches!(query.format, Some(ReportFormat::Csv));
    let usual = if is_csv { 0 } else { DEFAULT_MAX_ITEMS };
    let names = [query.provider, query.source, query.tenant, query.job];
    let question = Question {
        since_ms: query.since.map_or(0, |time| time.0),
        until_ms: query.until.map_or(0, |time| time.0),
        by: query.by.map(rows),
        names: names.map(|name| name.map(|text| text.0)),
        max_items: query.max_items.map_or(usual, |count| u32::from(count.get())),
    };
    let request = question.request().map_err(Error::invalid)?;
    let reply = caller.call(Lookups::report, request.clone()).await?;
    let answer = question.answer(&request, &reply).map_err(Error::invalid)?;
    if is_csv {
        return Ok(csv(&answer));
    }
    let report = OutcomeReport {
        by: answer.by.to_owned(),
        items: each(answer.lines),
        sum: answer.total.into(),
        causes: each(reply.causes),
        notes: answer.notes,
    };
    Ok(Json(report).into_response())
}

const fn rows(by: ReportGrouping) -> Rows {
    match by {
        ReportGrouping::Provider => Rows::Subjects(Dimension::Provider),
        ReportGrouping::Source => Rows::Subjects(Dimension::Source),
        ReportGrouping::Tenant => Rows::Subjects(Dimension::Tenant),
        ReportGrouping::Job => Rows::Subjects(Dimension::Job),
        ReportGrouping::Hour => Rows::Steps(ReportStep::Hour),
        ReportGrouping::Day => Rows::Steps(ReportStep::Day),
    }
}

fn csv(answer: &Answer) -> Response {
    let mut response = answer.csv().into_response();
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/csv; charset=utf-8"));
    for note in &answer.notes {
        let ascii = |c: char| if c == ' ' || c.is_ascii_graphic() { c } else { '?' };
        let text: String = note.chars().take(MAX_NOTE_CHARS).map(ascii).collect();
        if let Ok(value) = HeaderValue::from_str(text.trim_end()) {
            headers.append("report-note", value);
        }
    }
    response
}

impl From<Line> for OutcomeItem {
    fn from(line: Line) -> Self {
        let [delivered, deferred, bounced, remote_bounces, complaints] = line.counts();
        Self {
            name: line.name,
            tenant: non_empty(line.tenant),
            since: Time(line.since_ms),
            until: Time(line.until_ms),
            delivered,
            deferred,
            bounced,
            remote_bounces,
            complaints,
            queued: line.queued,
        }
    }
}

impl From<CauseCount> for OutcomeCause {
    fn from(cause: CauseCount) -> Self {
        let outcome = match cause.outcome() {
            Outcome::Deferred => "deferred",
            Outcome::RemoteBounce => "remote_bounces",
            _ => "bounced",
        };
        Self {
            outcome: outcome.to_owned(),
            category: non_empty(cause.category),
            status: non_empty(cause.status),
            count: cause.count,
        }
    }
}
