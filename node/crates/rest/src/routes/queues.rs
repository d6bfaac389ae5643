//! `/queues` and `/jobs`: the tables of queues and jobs.

use axum::Json;
use convoy_admin::calls::{Admin, Jobs};
use convoy_proto::admin as proto;
use convoy_proto::admin::{job_item, queue_item};
use convoy_proto::jobs::{ListJobsRequest, ListedJob};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::routes;

use super::objects::Paging;
use super::tables::{MissingNode, Part, Window};
use crate::access::{Caller, TenantScope};
use crate::backend::Routes;
use crate::error::{ErrorCode, Result};
use crate::extract::Params;
use crate::operation::{calling, calling_for};
use crate::values::{Text, Time, each, non_empty};

pub(super) fn routes() -> Routes {
    Routes::default().routes(calling(Admin::queues, routes!(list_queues))).routes(calling_for(
        TenantScope::Read,
        Jobs::list,
        routes!(list_jobs),
    ))
}

/// The mail for one domain from one virtual MTA.
#[derive(Serialize, ToSchema)]
struct Queue {
    /// `domain/vmta`.
    name: String,
    recipients: u64,
    bytes: u64,
    connections: u32,
    paused: bool,
    mode: QueueMode,
    /// When back-off mode began.
    mode_since: Option<Time>,
    /// When back-off mode ends by itself.
    mode_until: Option<Time>,
    mode_reason: Option<String>,
    /// The `queue-priority` setting.
    priority: Option<u32>,
    /// When the queue will be tried again.
    retry_at: Option<Time>,
    last_error: Option<String>,
    last_error_at: Option<Time>,
    /// Why the queue is not delivering.
    waiting_for: Option<String>,
    advice: Option<Advice>,
}

/// What to do about the most serious of the queue's recent SMTP replies.
#[derive(Serialize, ToSchema)]
struct Advice {
    /// The cause that the reply names, such as `rate`, `authentication` or `address_blocked`.
    kind: String,
    reply: String,
    summary: Option<String>,
    /// The URLs in the reply. They come from the remote server, and may lack a scheme.
    urls: Vec<String>,
    /// Whether retrying early or ending back-off mode would be useless or make matters worse.
    avoid_retry: bool,
}

#[derive(Clone, Copy, Deserialize, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum QueueMode {
    Normal,
    Backoff,
}

#[derive(Serialize, ToSchema)]
struct QueuePage {
    items: Vec<Queue>,
    /// Null on the last page.
    next_page_token: Option<String>,
    /// The number of items on all pages.
    total: u64,
    missing: Vec<MissingNode>,
}

/// The queued mail that has one job id.
#[derive(Serialize, ToSchema)]
struct Job {
    id: String,
    /// Null in a list that is not by tenant. Empty for mail without a tenant.
    tenant: Option<String>,
    recipients: u64,
    bytes: u64,
    paused: bool,
}

#[derive(Serialize, ToSchema)]
struct JobPage {
    items: Vec<Job>,
    /// Null on the last page.
    next_page_token: Option<String>,
    /// The number of items on all pages.
    total: u64,
    missing: Vec<MissingNode>,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct QueueChoice {
    /// `domain/vmta`, where `*` matches any characters. The default is all queues.
    pattern: Option<String>,
    /// Only queues that are paused, or only those that are not.
    paused: Option<bool>,
    /// Only queues with connections, or only those without.
    connected: Option<bool>,
    /// If true, only queues with an error.
    errors: Option<bool>,
    /// Only queues in this mode.
    #[param(inline)]
    mode: Option<QueueMode>,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct JobChoice {
    /// Only the jobs of this tenant. The empty string selects mail without a tenant.
    tenant: Option<String>,
    /// If true, each tenant's job is an item. By default, jobs with the same id are added up.
    by_tenant: Option<bool>,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct Order {
    /// By `name` by default. The other orders are descending.
    #[param(inline)]
    sort: Option<Sort>,
}

#[derive(Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum Sort {
    Name,
    Recipients,
    Bytes,
}

/// List queues
#[utoipa::path(
    get,
    path = "/queues",
    tag = "queues",
    params(QueueChoice, Order, Paging),
    responses((status = 200, description = "One page.", body = QueuePage))
)]
async fn list_queues(
    caller: Caller,
    Params(choice): Params<QueueChoice>,
    Params(order): Params<Order>,
    Params(paging): Params<Paging>,
) -> Result<Json<QueuePage>> {
    let window = Window::of(paging)?;
    let request = proto::QueuesRequest {
        pattern: choice.pattern.unwrap_or_default(),
        paused: choice.paused == Some(true),
        running: choice.paused == Some(false),
        connected: choice.connected == Some(true),
        unconnected: choice.connected == Some(false),
        errors: choice.errors == Some(true),
        mode: choice.mode.map_or(proto::QueueMode::Unspecified, Into::into).into(),
        sort: order.sort().into(),
        max_items: window.end,
        ..Default::default()
    };
    let stream = caller.call(Admin::queues, request).await?;
    let part = |item: proto::QueueItem| match item.item? {
        queue_item::Item::Row(row) => Some(Part::Row(row)),
        queue_item::Item::End(end) => Some(Part::End(end)),
    };
    let (items, end) = window.read(stream, part).await?;
    let next_page_token = window.next_token(end.total > end.shown);
    Ok(Json(QueuePage { items, next_page_token, total: end.total, missing: each(end.missing) }))
}

/// List jobs
///
/// A tenant's key gets only that tenant's jobs.
#[utoipa::path(
    get,
    path = "/jobs",
    tag = "queues",
    params(JobChoice, Order, Paging),
    responses((status = 200, description = "One page.", body = JobPage))
)]
async fn list_jobs(
    caller: Caller,
    Params(choice): Params<JobChoice>,
    Params(order): Params<Order>,
    Params(paging): Params<Paging>,
) -> Result<Json<JobPage>> {
    let window = Window::of(paging)?;
    let (sort, max_items) = (i32::from(order.sort()), window.end);
    let tenant = caller.tenant_for(choice.tenant.map(Text))?;
    let (items, end) = if tenant.is_some() || choice.by_tenant == Some(true) {
        let request = ListJobsRequest { tenant, sort, max_items };
        let reply = caller.call(Jobs::list, request).await?;
        (window.of_list(reply.jobs), reply.end.unwrap_or_default())
    } else {
        let stream = caller.call(Admin::jobs, proto::JobsRequest { sort, max_items }).await?;
        let part = |item: proto::JobItem| match item.item? {
            job_item::Item::Row(row) => Some(Part::Row(row)),
            job_item::Item::End(end) => Some(Part::End(end)),
        };
        window.read(stream, part).await?
    };
    if caller.tenant.is_some() && !end.missing.is_empty() {
        return Err(ErrorCode::Unavailable.because("a part of the queue cannot be counted now"));
    }
    let next_page_token = window.next_token(end.total > end.shown);
    Ok(Json(JobPage { items, next_page_token, total: end.total, missing: each(end.missing) }))
}

impl Order {
    const fn sort(&self) -> proto::Sort {
        match self.sort {
            None | Some(Sort::Name) => proto::Sort::Name,
            Some(Sort::Recipients) => proto::Sort::Recipients,
            Some(Sort::Bytes) => proto::Sort::Size,
        }
    }
}

impl From<QueueMode> for proto::QueueMode {
    fn from(mode: QueueMode) -> Self {
        match mode {
            QueueMode::Normal => Self::Normal,
            QueueMode::Backoff => Self::Backoff,
        }
    }
}

impl From<proto::QueueRow> for Queue {
    fn from(row: proto::QueueRow) -> Self {
        let is_backoff = row.mode() == proto::QueueMode::Backoff;
        Self {
            name: row.name,
            recipients: row.recipients,
            bytes: row.bytes,
            connections: row.connections,
            paused: row.paused,
            mode: if is_backoff { QueueMode::Backoff } else { QueueMode::Normal },
            mode_since: Time::if_set(row.mode_since_ms),
            mode_until: Time::if_set(row.mode_until_ms),
            mode_reason: non_empty(row.mode_reason),
            priority: row.priority,
            retry_at: Time::if_set(row.retry_ms),
            last_error: non_empty(row.last_error),
            last_error_at: Time::if_set(row.last_error_ms),
            waiting_for: non_empty(row.waiting_for),
            advice: row.advice.map(|advice| Advice {
                kind: advice.kind_name(),
                reply: advice.reply,
                summary: non_empty(advice.summary),
                urls: advice.urls,
                avoid_retry: advice.avoid_retry,
            }),
        }
    }
}

impl From<proto::JobRow> for Job {
    fn from(row: proto::JobRow) -> Self {
        let proto::JobRow { id, recipients, bytes, paused } = row;
        Self { id, tenant: None, recipients, bytes, paused }
    }
}

impl From<ListedJob> for Job {
    fn from(ListedJob { tenant, id, recipients, bytes, paused, .. }: ListedJob) -> Self {
        Self { id, tenant: Some(tenant), recipients, bytes, paused }
    }
}
