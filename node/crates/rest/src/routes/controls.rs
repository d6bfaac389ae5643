//! The commands for queues, jobs and tenants: pausing, retrying, back-off and source addresses.

use std::num::NonZeroU64;

use axum::Json;
use axum::extract::State;
use convoy_admin::calls::{Admin, Jobs};
use convoy_proto::admin as proto;
use convoy_proto::jobs::PauseJobRequest;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::routes;

use super::diversions::Diversion;
use super::objects::Named;
use super::queues::QueueMode;
use super::tables::{MissingNode, Switched, switched};
use crate::access::Caller;
use crate::backend::{Routes, Shared};
use crate::error::Result;
use crate::extract::{Input, Params, Segments};
use crate::operation::calling;
use crate::scan::Outcome;
use crate::values::{Text, Time, each, int64};

pub(super) fn routes() -> Routes {
    Routes::default()
        .routes(calling(Admin::pause_queue, routes!(pause_queues)))
        .routes(calling(Admin::resume_queue, routes!(resume_queues)))
        .routes(calling(Admin::set_queue_mode, routes!(set_queue_mode)))
        .routes(calling(Admin::schedule, routes!(schedule_queues)))
        .routes(calling(Admin::pause_job, routes!(pause_job)))
        .routes(calling(Admin::resume_job, routes!(resume_job)))
        .routes(calling(Admin::pause_tenant, routes!(pause_tenant_delivery)))
        .routes(calling(Admin::resume_tenant, routes!(resume_tenant_delivery)))
        .routes(calling(Admin::disable_source, routes!(disable_source)))
        .routes(calling(Admin::enable_source, routes!(enable_source)))
        .routes(calling(Admin::disabled_sources, routes!(list_disabled_sources)))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct QueuePattern {
    /// `domain/vmta`, where `*` matches any characters.
    pattern: Text,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ModeChange {
    /// `domain/vmta`, where `*` matches any characters.
    pattern: Text,
    mode: QueueMode,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct QueueRetry {
    /// `domain/vmta`, where `*` matches any characters.
    pattern: Text,
    /// Also retry the recipients that an SMTP reply deferred individually.
    #[serde(default)]
    retry_recipients: bool,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct JobId {
    /// A job id, where `*` matches any characters.
    id: Text,
    /// Pause only this tenant's jobs. The empty name stands for mail without a tenant.
    tenant: Option<String>,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct JobToResume {
    /// A job id, where `*` matches any characters. With `tenant`, the name of a circuit breaker's
    /// pause is no pattern.
    id: Text,
    /// End only pauses that are confined to this tenant. The empty name stands for mail without a
    /// tenant.
    tenant: Option<String>,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct SourceToDisable {
    /// An IP address.
    source: Text,
    /// `domain/vmta`, where `*` matches any characters.
    pattern: Text,
    /// By default, the address stays disabled until it is enabled.
    #[schema(value_type = Option<u64>, minimum = 1)]
    #[serde(default, deserialize_with = "int64")]
    reenable_after_seconds: Option<NonZeroU64>,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct SourceToEnable {
    /// An IP address.
    source: Text,
    /// `domain/vmta`, where `*` matches any characters.
    pattern: Text,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct SourceChoice {
    /// `domain/vmta`, where `*` matches any characters. The default is all queues.
    pattern: Option<String>,
}

#[derive(Serialize, ToSchema)]
struct QueuesScheduled {
    /// The number of queues that the pattern matches.
    matching: u64,
    /// The number of queues that were waiting and are due now.
    scheduled: u64,
    recipients: u64,
    missing: Vec<MissingNode>,
}

/// A source address that some queues do not use.
#[derive(Serialize, ToSchema)]
struct DisabledSource {
    source: String,
    /// A queue or a pattern.
    pattern: String,
    since: Time,
    until: Option<Time>,
    reason: String,
}

#[derive(Serialize, ToSchema)]
struct DisabledSources {
    items: Vec<DisabledSource>,
    /// How pools route around the queues that have lost all their addresses.
    diversions: Vec<Diversion>,
}

/// Pause queues
///
/// The pause also applies to matching queues that are created later.
#[utoipa::path(
    post,
    path = "/queues/pause",
    tag = "queues",
    request_body = QueuePattern,
    responses((status = 200, description = "The result.", body = Switched))
)]
async fn pause_queues(caller: Caller, Input(body): Input<QueuePattern>) -> Result<Json<Switched>> {
    let request = proto::QueueRequest { pattern: body.pattern.0 };
    switched(caller.call(Admin::pause_queue, request).await?)
}

/// Resume queues
#[utoipa::path(
    post,
    path = "/queues/resume",
    tag = "queues",
    request_body = QueuePattern,
    responses((status = 200, description = "The result.", body = Switched))
)]
async fn resume_queues(caller: Caller, Input(body): Input<QueuePattern>) -> Result<Json<Switched>> {
    let request = proto::QueueRequest { pattern: body.pattern.0 };
    switched(caller.call(Admin::resume_queue, request).await?)
}

/// Put queues into normal or back-off mode
#[utoipa::path(
    post,
    path = "/queues/mode",
    tag = "queues",
    request_body = ModeChange,
    responses((status = 200, description = "The result.", body = Switched))
)]
async fn set_queue_mode(caller: Caller, Input(body): Input<ModeChange>) -> Result<Json<Switched>> {
    let mode = proto::QueueMode::from(body.mode).into();
    let request = proto::SetQueueModeRequest { pattern: body.pattern.0, mode };
    switched(caller.call(Admin::set_queue_mode, request).await?)
}

/// Retry queues now
#[utoipa::path(
    post,
    path = "/queues/schedule",
    tag = "queues",
    request_body = QueueRetry,
    responses(
        (status = 200, description = "The result.", body = QueuesScheduled),
        (status = 202, description = "The command continues, and its result will be in the log.")
    )
)]
async fn schedule_queues(
    State(backend): State<Shared>,
    caller: Caller,
    Input(body): Input<QueueRetry>,
) -> Result<Outcome<QueuesScheduled>> {
    let request = proto::ScheduleRequest {
        pattern: body.pattern.0,
        retry_recipients: body.retry_recipients,
        wake_only: false,
    };
    let client = caller.clone();
    let change = async move {
        let reply = client.call(Admin::schedule, request).await?;
        let proto::ScheduleReply { matching, scheduled, recipients, missing, .. } = reply;
        convoy_admin::incomplete::check_nodes(
            &missing,
            &format!("{scheduled} queue(s) scheduled."),
        )?;
        Ok(QueuesScheduled { matching, scheduled, recipients, missing: each(missing) })
    };
    backend.scans.change(&caller, "schedule", change).await
}

/// Pause a job
#[utoipa::path(
    post,
    path = "/jobs/pause",
    tag = "queues",
    request_body = JobId,
    responses((status = 200, description = "The result.", body = Switched))
)]
async fn pause_job(caller: Caller, Input(job): Input<JobId>) -> Result<Json<Switched>> {
    if let Some(tenant) = job.tenant {
        let request = PauseJobRequest { tenant, id: job.id.0, ..PauseJobRequest::default() };
        return switched(caller.call(Jobs::pause, request).await?);
    }
    let request = proto::JobRequest { id: job.id.0, tenant: None };
    switched(caller.call(Admin::pause_job, request).await?)
}

/// Resume a job
#[utoipa::path(
    post,
    path = "/jobs/resume",
    tag = "queues",
    request_body = JobToResume,
    responses((status = 200, description = "The result.", body = Switched))
)]
async fn resume_job(caller: Caller, Input(job): Input<JobToResume>) -> Result<Json<Switched>> {
    let request = proto::JobRequest { id: job.id.0, tenant: job.tenant };
    switched(caller.call(Admin::resume_job, request).await?)
}

/// Pause a tenant's queued mail
///
/// The tenant can still submit mail.
#[utoipa::path(
    post,
    path = "/tenants/{name}/delivery/pause",
    tag = "tenants",
    params(Named),
    responses((status = 200, description = "The result.", body = Switched))
)]
async fn pause_tenant_delivery(
    caller: Caller,
    Segments(named): Segments<Named>,
) -> Result<Json<Switched>> {
    let request = proto::TenantRequest { name: named.name };
    switched(caller.call(Admin::pause_tenant, request).await?)
}

/// Resume a tenant's queued mail
#[utoipa::path(
    post,
    path = "/tenants/{name}/delivery/resume",
    tag = "tenants",
    params(Named),
    responses((status = 200, description = "The result.", body = Switched))
)]
async fn resume_tenant_delivery(
    caller: Caller,
    Segments(named): Segments<Named>,
) -> Result<Json<Switched>> {
    let request = proto::TenantRequest { name: named.name };
    switched(caller.call(Admin::resume_tenant, request).await?)
}

/// Stop queues from using a source address
#[utoipa::path(
    post,
    path = "/sources/disable",
    tag = "queues",
    request_body = SourceToDisable,
    responses((status = 200, description = "The result.", body = Switched))
)]
async fn disable_source(
    caller: Caller,
    Input(body): Input<SourceToDisable>,
) -> Result<Json<Switched>> {
    let request = proto::DisableSourceRequest {
        source: body.source.0,
        pattern: body.pattern.0,
        reenable_after_ms: body.reenable_after_seconds.map_or(0, |s| s.get().saturating_mul(1000)),
    };
    switched(caller.call(Admin::disable_source, request).await?)
}

/// Let queues use a source address again
#[utoipa::path(
    post,
    path = "/sources/enable",
    tag = "queues",
    request_body = SourceToEnable,
    responses((status = 200, description = "The result.", body = Switched))
)]
async fn enable_source(
    caller: Caller,
    Input(body): Input<SourceToEnable>,
) -> Result<Json<Switched>> {
    let request = proto::EnableSourceRequest { source: body.source.0, pattern: body.pattern.0 };
    switched(caller.call(Admin::enable_source, request).await?)
}

/// List the disabled source addresses
#[utoipa::path(
    get,
    path = "/sources/disabled",
    tag = "queues",
    params(SourceChoice),
    responses((status = 200, description = "All of them.", body = DisabledSources))
)]
async fn list_disabled_sources(
    caller: Caller,
    Params(choice): Params<SourceChoice>,
) -> Result<Json<DisabledSources>> {
    let request = proto::DisabledSourcesRequest { pattern: choice.pattern.unwrap_or_default() };
    let reply = caller.call(Admin::disabled_sources, request).await?;
    let proto::DisabledSourcesReply { sources, diversions } = reply;
    Ok(Json(DisabledSources { items: each(sources), diversions: each(diversions) }))
}

impl From<proto::DisabledSource> for DisabledSource {
    fn from(disabled: proto::DisabledSource) -> Self {
        Self {
            source: disabled.source,
            pattern: disabled.queues,
            since: Time(disabled.since_ms),
            until: Time::if_set(disabled.until_ms),
            reason: disabled.reason,
        }
    }
}
