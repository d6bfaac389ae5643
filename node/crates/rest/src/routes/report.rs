//! `/report`: the outcomes of mail in a range of time, as JSON or CSV. A tenant's key reads only
//! that tenant's outcomes.

use std::collections::BTreeMap;
use std::num::NonZeroU16;

use axum::Json;
use axum::http::HeaderValue;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse as _, Response};
use convoy_admin::calls::Lookups;
use convoy_base::clock::Timestamp;
use convoy_presentation::outcome_report::{Answer, Line, Plan, Question};
use convoy_presentation::report;
use convoy_proto::labels;
use convoy_proto::lookups::{CauseCount, LabelFilter, Outcome, OutcomesReply, OutcomesRequest};
use convoy_proto::outcomes::Label;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::routes;

use super::history::{TenantChoice, lag_warning};
use super::statistics::ResultCounts;
use crate::access::{Caller, TenantScope};
use crate::backend::Routes;
use crate::error::{Error, ErrorCode, Result};
use crate::extract::Params;
use crate::operation::calling_for;
use crate::values::{Text, Time, each, non_empty};

const DEFAULT_MAX_ITEMS: u32 = 100;
/// A response is built in memory, with about 2 KiB for each item.
const MAX_LINES: usize = 200_000;
/// Proxies limit the size of a response's header.
const MAX_NOTE_CHARS: usize = 300;

pub(super) fn routes() -> Routes {
    Routes::default()
        .routes(calling_for(TenantScope::Read, Lookups::outcomes, routes!(get_report)))
        .routes(calling_for(TenantScope::Read, Lookups::outcomes, routes!(get_report_csv)))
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
    /// The start: an RFC 3339 time, a date, or a form such as `7d`, `tuesday` or `last-month`. By
    /// default, the range has 24 hours; by minute one hour, and by day or longer 30 days.
    #[param(value_type = Option<String>, min_length = 1)]
    since: Option<Text>,
    /// The range ends before this time, or with this day, week or month; now by default.
    #[param(value_type = Option<String>, min_length = 1)]
    until: Option<Text>,
    /// The time zone of dates and periods: an IANA name, an offset such as `-05:00`, or `local` for
    /// the node's. UTC by default.
    #[param(value_type = Option<String>, min_length = 1)]
    time_zone: Option<Text>,
    /// What an item stands for, separated by commas: the names of any filters, and one of `minute`,
    /// `hour`, `day`, `week` and `month`. By default a provider, or in a simple report on one name,
    /// an hour or a day.
    #[param(value_type = Option<String>, min_length = 1)]
    by: Option<Text>,
    /// Only these domains or rollups. A domain also selects its rollup.
    #[param(value_type = Option<String>, min_length = 1)]
    provider: Option<Text>,
    /// Only these source addresses.
    #[param(value_type = Option<String>, min_length = 1)]
    source: Option<Text>,
    /// Only these virtual MTAs.
    #[param(value_type = Option<String>, min_length = 1)]
    vmta: Option<Text>,
    /// Only these pools. A tenant's key can neither select nor group by pool.
    #[param(value_type = Option<String>, min_length = 1)]
    pool: Option<Text>,
    /// Only the jobs of this name.
    #[param(value_type = Option<String>, min_length = 1)]
    job: Option<Text>,
    /// Only these domains of the `From` field, or without one, of the envelope sender.
    #[param(value_type = Option<String>, min_length = 1)]
    sender: Option<Text>,
    /// `yes` or `no`.
    #[param(value_type = Option<String>, min_length = 1)]
    transactional: Option<Text>,
    /// Any of `accepted`, `delivered`, `deferred`, `bounced`, `suppressed`, `deleted`,
    /// `remote-bounce`, `complaint`, `unsubscribe` and `postponed`.
    #[param(value_type = Option<String>, min_length = 1)]
    outcome: Option<Text>,
    /// Only failures with these reply causes.
    #[param(value_type = Option<String>, min_length = 1)]
    cause: Option<Text>,
    /// Only failures of these bounce categories.
    #[param(value_type = Option<String>, min_length = 1)]
    category: Option<Text>,
    /// Only failures with these enhanced status codes.
    #[param(value_type = Option<String>, min_length = 1)]
    status: Option<Text>,
    /// Only failures with this whole reply, as `by=reply` returns it.
    #[param(value_type = Option<String>, min_length = 1)]
    reply: Option<Text>,
    /// Adds the counts of the previous period.
    compare: Option<bool>,
    /// Adds the percentiles of the time from acceptance to delivery.
    times: Option<bool>,
    /// The most groups, each with an item per period. By default 100, and in CSV all.
    #[param(value_type = Option<u32>, minimum = 1, maximum = 65535)]
    max_items: Option<NonZeroU16>,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct FormatChoice {
    /// `json` by default. A generated client reads CSV from `/report.csv` instead.
    #[param(inline)]
    format: Option<ReportFormat>,
}

impl ReportQuery {
    fn question(self, tenant: Option<String>, usual_items: u32) -> Question {
        let list = |text: Text| Vec::from_iter(text.0.split(',').map(str::to_owned));
        let one = |text: Text| vec![text.0];
        let filters = [
            (Label::Tenant, tenant.map(|name| vec![name])),
            (Label::Provider, self.provider.map(list)),
            (Label::Source, self.source.map(list)),
            (Label::Vmta, self.vmta.map(list)),
            (Label::Pool, self.pool.map(list)),
            (Label::Job, self.job.map(one)),
            (Label::Sender, self.sender.map(list)),
            (Label::Transactional, self.transactional.map(list)),
            (Label::Outcome, self.outcome.map(list)),
            (Label::Cause, self.cause.map(list)),
            (Label::Category, self.category.map(list)),
            (Label::Status, self.status.map(list)),
            (Label::Reply, self.reply.map(one)),
        ];
        let filters = filters.into_iter().filter_map(|(label, values)| {
            Some(LabelFilter { label: label.into(), values: values? })
        });
        Question {
            since: Text::or_empty(self.since),
            until: Text::or_empty(self.until),
            time_zone: Text::or_empty(self.time_zone),
            by: self.by.map(list).unwrap_or_default(),
            filters: filters.collect(),
            compare: self.compare.unwrap_or(false),
            times: self.times.unwrap_or(false),
            max_items: self.max_items.map_or(usual_items, |count| u32::from(count.get())),
        }
    }
}

#[derive(Serialize, ToSchema)]
struct OutcomeReport {
    /// What an item stands for.
    by: String,
    /// Periods in order, and then groups by their number of records, the largest first.
    items: Vec<OutcomeItem>,
    /// The range that was counted, with the sum of all items, including those beyond `max_items`.
    sum: OutcomeItem,
    /// Only in a simple report: the causes of the deferrals and bounces, the most frequent first.
    causes: Vec<OutcomeCause>,
    /// Sentences that state the range, and whatever is rounded, cut off or missing.
    notes: Vec<String>,
}

/// Numbers of recipients. In a simple report, the fields from `labels` on are null.
#[derive(Serialize, ToSchema)]
struct OutcomeItem {
    /// Empty for mail that has none. Null for a sum, such as that of the names without an item.
    name: Option<String>,
    /// The tenant of a job or group.
    tenant: Option<String>,
    since: Time,
    until: Time,
    delivered: u64,
    /// Failed attempts at a receiver. A failed connection counts once.
    deferred: u64,
    /// Retries that were deferred without asking a receiver.
    postponed: u64,
    bounced: u64,
    remote_bounces: u64,
    complaints: u64,
    /// The recipients that are queued now. A simple report has them for providers and all mail,
    /// and any other report by tenant alone for its first 100 tenants.
    queued: Option<u64>,
    /// The value of each name in `by`, without the period. A value is null for the sum of those
    /// that are not counted separately.
    #[schema(value_type = Option<Object>)]
    labels: Option<BTreeMap<&'static str, Option<String>>>,
    /// The mail is that of a deleted tenant, whose name another has now.
    former_tenant: Option<bool>,
    accepted: Option<u64>,
    suppressed: Option<u64>,
    deleted: Option<u64>,
    unsubscribes: Option<u64>,
    /// With `times`: the median time from acceptance to delivery.
    p50_ms: Option<u64>,
    p95_ms: Option<u64>,
    p99_ms: Option<u64>,
    /// With `compare`: the counts of the previous period.
    previous: Option<ResultCounts>,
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
/// Mail must match all filters. Those other than `tenant`, `job` and `reply` take several values,
/// separated by commas. A response in CSV has each note in a `Report-Note` header.
///
/// A report is simple if it concerns at most one of `provider`, `source`, `tenant` and `job`, is
/// grouped by that, by hour or by day, and has no `time_zone`, `compare`, `times`, or name of a
/// weekday, week or month. A tenant's key never gets a simple report.
#[utoipa::path(
    get,
    path = "/report",
    tag = "history",
    params(TenantChoice, ReportQuery, FormatChoice),
    responses((
        status = 200,
        description = "The report.",
        content((OutcomeReport = "application/json"), (String = "text/csv"))
    ))
)]
async fn get_report(
    caller: Caller,
    Params(owner): Params<TenantChoice>,
    Params(query): Params<ReportQuery>,
    Params(choice): Params<FormatChoice>,
) -> Result<Response> {
    render(caller, owner, query, matches!(choice.format, Some(ReportFormat::Csv))).await
}

/// Get the same report as CSV
///
/// This is `/report?format=csv` for generated clients, which parse one media type per operation.
#[utoipa::path(
    get,
    path = "/report.csv",
    tag = "history",
    params(TenantChoice, ReportQuery),
    responses((status = 200, description = "The report.", body = String, content_type = "text/csv"))
)]
async fn get_report_csv(
    caller: Caller,
    Params(owner): Params<TenantChoice>,
    Params(query): Params<ReportQuery>,
) -> Result<Response> {
    render(caller, owner, query, true).await
}

async fn render(
    caller: Caller,
    owner: TenantChoice,
    query: ReportQuery,
    is_csv: bool,
) -> Result<Response> {
    let usual = if is_csv { 0 } else { DEFAULT_MAX_ITEMS };
    let mut question = query.question(caller.tenant_for(owner.tenant)?, usual);
    let now_ms = Timestamp::now().as_millis();
    // A simple report has the queued recipients of all tenants.
    if let Some(narrow) = question.as_simple(now_ms).filter(|_| caller.tenant.is_none()) {
        let plan = question.with_usual_rows(now_ms).plan(now_ms).ok();
        return Box::pin(simple(&caller, plan, &narrow, is_csv)).await;
    }
    if question.by.is_empty() {
        question.by.push("provider".to_owned());
    }
    let plan = question.plan(now_ms).map_err(Error::invalid)?.with_checked_names().with_queued();
    let reply = read(&caller, &plan.request).await?;
    let previous = match &plan.previous {
        Some(request) => Some(read(&caller, request).await?),
        None => None,
    };
    let respond = move || {
        let answer = plan.answer(&reply, previous.as_ref());
        if is_csv {
            return csv(plan.csv(&answer), &answer.notes);
        }
        let report = OutcomeReport {
            by: answer.by.join(","),
            items: answer.lines.iter().map(|line| item(&answer, line)).collect(),
            sum: item(&answer, &answer.total),
            causes: Vec::new(),
            notes: answer.notes,
        };
        Json(report).into_response()
    };
    // A long report would delay the other tasks of this thread.
    let response = tokio::task::spawn_blocking(respond).await;
    response.map_err(|error| ErrorCode::Internal.because(error.to_string()))
}

/// Reads outcomes, without what a tenant's key cannot read in its history either.
async fn read(caller: &Caller, request: &OutcomesRequest) -> Result<OutcomesReply> {
    let pool = i32::from(Label::Pool);
    let has_pool = request.by.contains(&pool) || request.filters.iter().any(|it| it.label == pool);
    if has_pool && caller.tenant.is_some() {
        return Err(ErrorCode::PermissionDenied.because("a tenant's API key cannot read pools"));
    }
    let mut request = OutcomesRequest { not_before_ms: caller.created_ms, ..request.clone() };
    request.checked.retain(|label| caller.tenant.is_none() || *label != i32::from(Label::Tenant));
    let mut reply = caller.call(Lookups::outcomes, request).await?;
    if reply.groups.iter().map(|group| group.periods.len()).sum::<usize>() > MAX_LINES {
        return Err(Error::invalid(format!(
            "a report has at most {MAX_LINES} items: shorten the range, or add a filter"
        )));
    }
    reply.warning = lag_warning(caller, reply.warning).unwrap_or_default();
    Ok(reply)
}

/// Reads the same figures as any other report, unless the cluster is too old for that.
async fn simple(
    caller: &Caller,
    plan: Option<Plan>,
    question: &report::Question,
    is_csv: bool,
) -> Result<Response> {
    let mut found = None;
    if let Some(plan) = plan.map(|plan| plan.with_checked_names().with_supplement()) {
        found = read(caller, &plan.request).await.ok().and_then(|reply| plan.simple(reply));
    }
    let answer = if let Some(mut answer) = found {
        let note = report::all_outcomes_note(&answer, "time_zone=UTC");
        answer.notes.extend(note.filter(|_| is_csv));
        answer
    } else {
        let request = question.request().map_err(Error::invalid)?;
        let reply = caller.call(Lookups::report, request.clone()).await?;
        question.answer(&request, &reply).map_err(Error::invalid)?
    };
    if is_csv {
        return Ok(csv(answer.csv(), &answer.notes));
    }
    let report = OutcomeReport {
        by: answer.by.to_owned(),
        items: each(answer.lines),
        sum: answer.total.into(),
        causes: each(answer.causes),
        notes: answer.notes,
    };
    Ok(Json(report).into_response())
}

fn csv(text: String, notes: &[String]) -> Response {
    let mut response = text.into_response();
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/csv; charset=utf-8"));
    for note in notes {
        let ascii = |c: char| if c == ' ' || c.is_ascii_graphic() { c } else { '?' };
        let text: String = note.chars().take(MAX_NOTE_CHARS).map(ascii).collect();
        if let Ok(value) = HeaderValue::from_str(text.trim_end()) {
            headers.append("report-note", value);
        }
    }
    response
}

fn item(answer: &Answer, line: &Line) -> OutcomeItem {
    let names = answer.labels.iter().copied().map(labels::name);
    let [p50_ms, p95_ms, p99_ms] = line.times_ms.map_or([None; 3], |times| times.map(Some));
    OutcomeItem {
        name: line.cells.first().map(|_| line.name.clone()),
        tenant: non_empty(answer.tenant(line).to_owned()),
        since: Time(line.since_ms),
        until: Time(line.until_ms),
        delivered: line.counts.delivered,
        deferred: line.counts.deferred,
        postponed: line.counts.postponed,
        bounced: line.counts.bounced,
        remote_bounces: line.counts.remote_bounces,
        complaints: line.counts.complaints,
        queued: line.queued,
        labels: Some(names.zip(line.values.iter().cloned()).collect()),
        former_tenant: Some(line.is_former_tenant),
        accepted: Some(line.counts.accepted),
        suppressed: Some(line.counts.suppressed),
        deleted: Some(line.counts.deleted),
        unsubscribes: Some(line.counts.unsubscribes),
        p50_ms,
        p95_ms,
        p99_ms,
        previous: line.previous.map(ResultCounts::from),
    }
}

impl From<report::Line> for OutcomeItem {
    fn from(line: report::Line) -> Self {
        let [delivered, deferred, bounced, remote_bounces, complaints] = line.counts();
        Self {
            name: line.name,
            tenant: non_empty(line.tenant),
            since: Time(line.since_ms),
            until: Time(line.until_ms),
            delivered,
            deferred,
            postponed: line.figures.postponed,
            bounced,
            remote_bounces,
            complaints,
            queued: line.queued,
            labels: None,
            former_tenant: None,
            accepted: None,
            suppressed: None,
            deleted: None,
            unsubscribes: None,
            p50_ms: None,
            p95_ms: None,
            p99_ms: None,
            previous: None,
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
