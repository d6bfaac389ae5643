//! `/mail` and `/limits`: a tenant's own jobs, transmissions and limits. A tenant's key reaches
//! only those of that tenant, and learns nothing about nodes or the reasons of operators.

use axum::Json;
use convoy_admin::calls::{Jobs, Tenants};
use convoy_proto::jobs::{
    ControlAction, ControlReply, ControlRequest, ListScheduledRequest, MailState,
    ScheduledTransmission, TenantMail,
};
use convoy_proto::objects::{GetRequest, Pause, Rate, RecentMail};
use convoy_proto::pauses::PauseType;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::routes;

use super::history::TenantChoice;
use super::objects::Paging;
use super::tables::Window;
use crate::access::{Caller, TenantScope};
use crate::backend::Routes;
use crate::error::{Error, Result};
use crate::extract::{Input, Params};
use crate::operation::calling_for;
use crate::values::{Text, Time, each, non_empty};

pub(super) fn routes() -> Routes {
    Routes::default()
        .routes(calling_for(TenantScope::Read, Jobs::show, routes!(get_mail)))
        .routes(calling_for(TenantScope::Read, Jobs::list_scheduled, routes!(list_scheduled_mail)))
        .routes(calling_for(TenantScope::Control, Jobs::control, routes!(pause_mail)))
        .routes(calling_for(TenantScope::Control, Jobs::control, routes!(resume_mail)))
        .routes(calling_for(TenantScope::Control, Jobs::control, routes!(cancel_mail)))
        .routes(calling_for(TenantScope::Read, Tenants::get, routes!(get_limits)))
}

/// One job or one transmission of a tenant. The ids are exact, not patterns.
#[derive(Deserialize, IntoParams, ToSchema)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct MailChoice {
    /// A tenant's key can name only its own, which is the default. Other keys must name one.
    tenant: Option<Text>,
    /// The `campaign_id`, or another job id as the records show it.
    job_id: Option<Text>,
    /// The `id` in the response to a submission.
    transmission_id: Option<Text>,
}

/// What is queued of a job or transmission. An unknown id has no recipients.
#[derive(Serialize, ToSchema)]
struct QueuedMail {
    queued_recipients: u64,
    queued_bytes: u64,
    /// The tenant has paused it.
    paused: bool,
    /// An operator or a circuit breaker has paused its job or its tenant.
    paused_by_operator: bool,
}

#[derive(Serialize, ToSchema)]
struct MailChanged {
    /// False if there was nothing to do.
    changed: bool,
    /// The tenant's own pause is now set.
    paused: bool,
    cancelled_recipients: u64,
    /// The number of recipients whose delivery is in flight, and who may still get the message.
    in_flight: u64,
    /// The cancellation continues after this response.
    running: bool,
    /// A part of the cluster has not confirmed the change. Repeat the request.
    incomplete: bool,
}

#[derive(Serialize, ToSchema)]
struct ScheduledMail {
    /// The id of the transmission's first queued message.
    transmission_id: String,
    job_id: Option<String>,
    start_time: Time,
    queued_recipients: u64,
}

#[derive(Serialize, ToSchema)]
struct ScheduledMailPage {
    /// In the order of their submission.
    items: Vec<ScheduledMail>,
    /// Null on the last page.
    next_page_token: Option<String>,
}

/// A tenant's limits and their use.
#[derive(Serialize, ToSchema)]
struct TenantLimits {
    tenant: String,
    /// Submissions get a temporary error, and queued mail waits.
    suspended: bool,
    /// Queued mail waits, but submissions are accepted.
    paused: bool,
    queued_recipients: QueueAllowance,
    queued_bytes: QueueAllowance,
    message_rates: Vec<RateAllowance>,
    recipient_rates: Vec<RateAllowance>,
    /// The jobs and transmissions that the tenant has paused.
    own_pauses: Vec<OwnPause>,
}

#[derive(Serialize, ToSchema)]
struct QueueAllowance {
    /// Null if there is no limit.
    limit: Option<u64>,
    /// Null if the mail cannot be counted now.
    used: Option<u64>,
}

#[derive(Serialize, ToSchema)]
struct RateAllowance {
    period_seconds: u64,
    limit: u64,
    /// Null if the mail cannot be counted now.
    used: Option<u64>,
}

#[derive(Serialize, ToSchema)]
struct OwnPause {
    job_id: Option<String>,
    transmission_id: Option<String>,
    since: Time,
}

/// Show what is queued of a tenant's job or transmission
#[utoipa::path(
    get,
    path = "/mail",
    tag = "self-service",
    params(MailChoice),
    responses((status = 200, description = "The queued mail.", body = QueuedMail))
)]
async fn get_mail(caller: Caller, Params(choice): Params<MailChoice>) -> Result<Json<QueuedMail>> {
    let mail = choice.of(&caller)?;
    let MailState { recipients, bytes, paused, stopped, .. } =
        caller.call(Jobs::show, mail).await?;
    Ok(Json(QueuedMail {
        queued_recipients: recipients,
        queued_bytes: bytes,
        paused,
        paused_by_operator: stopped,
    }))
}

/// List a tenant's transmissions that wait for their start time
#[utoipa::path(
    get,
    path = "/mail/scheduled",
    tag = "self-service",
    params(TenantChoice, Paging),
    responses((status = 200, description = "One page.", body = ScheduledMailPage))
)]
async fn list_scheduled_mail(
    caller: Caller,
    Params(owner): Params<TenantChoice>,
    Params(paging): Params<Paging>,
) -> Result<Json<ScheduledMailPage>> {
    let (tenant, window) = (tenant(&caller, owner.tenant)?, Window::of(paging)?);
    let request = ListScheduledRequest { tenant, max_items: window.end + 1 };
    let rows = caller.call(Jobs::list_scheduled, request).await?.transmissions;
    let next_page_token = window.next_token(rows.len() > window.end as usize);
    Ok(Json(ScheduledMailPage { items: window.of_list(rows), next_page_token }))
}

/// Pause a tenant's job or transmission
///
/// The pause of a job also holds the mail that is submitted later.
#[utoipa::path(
    post,
    path = "/mail/pause",
    tag = "self-service",
    request_body = MailChoice,
    responses((status = 200, description = "The result.", body = MailChanged))
)]
async fn pause_mail(caller: Caller, Input(choice): Input<MailChoice>) -> Result<Json<MailChanged>> {
    control(&caller, choice, ControlAction::Pause).await
}

/// Resume a tenant's job or transmission
///
/// The pauses of operators and circuit breakers stay.
#[utoipa::path(
    post,
    path = "/mail/resume",
    tag = "self-service",
    request_body = MailChoice,
    responses((status = 200, description = "The result.", body = MailChanged))
)]
async fn resume_mail(
    caller: Caller,
    Input(choice): Input<MailChoice>,
) -> Result<Json<MailChanged>> {
    control(&caller, choice, ControlAction::Resume).await
}

/// Cancel a tenant's job or transmission
///
/// Its queued recipients are deleted, without DSNs.
#[utoipa::path(
    post,
    path = "/mail/cancel",
    tag = "self-service",
    request_body = MailChoice,
    responses((status = 200, description = "The result.", body = MailChanged))
)]
async fn cancel_mail(
    caller: Caller,
    Input(choice): Input<MailChoice>,
) -> Result<Json<MailChanged>> {
    control(&caller, choice, ControlAction::Cancel).await
}

/// Show a tenant's limits and their use
#[utoipa::path(
    get,
    path = "/limits",
    tag = "self-service",
    params(TenantChoice),
    responses((status = 200, description = "The limits.", body = TenantLimits))
)]
async fn get_limits(
    caller: Caller,
    Params(owner): Params<TenantChoice>,
) -> Result<Json<TenantLimits>> {
    let name = tenant(&caller, owner.tenant)?;
    let reply = caller.call(Tenants::get, GetRequest { name }).await?;
    let (tenant, usage, recent) = (reply.tenant.unwrap_or_default(), reply.usage, reply.recent);
    Ok(Json(TenantLimits {
        suspended: tenant.suspended,
        paused: tenant.paused,
        queued_recipients: QueueAllowance {
            limit: tenant.max_queued_recipients,
            used: usage.map(|usage| usage.queued_recipients),
        },
        queued_bytes: QueueAllowance {
            limit: tenant.max_queued_bytes,
            used: usage.map(|usage| usage.queued_bytes),
        },
        message_rates: rates(&tenant.max_message_rates, &recent, |it| it.messages),
        recipient_rates: rates(&tenant.max_recipient_rates, &recent, |it| it.recipients),
        own_pauses: each(reply.own_pauses),
        tenant: tenant.name,
    }))
}

fn rates(
    rates: &[Rate],
    recent: &[RecentMail],
    count: fn(&RecentMail) -> u64,
) -> Vec<RateAllowance> {
    let allowance = |rate: &Rate| RateAllowance {
        period_seconds: rate.period_seconds,
        limit: rate.count,
        used: recent.iter().find(|it| it.period_seconds == rate.period_seconds).map(count),
    };
    rates.iter().map(allowance).collect()
}

async fn control(
    caller: &Caller,
    choice: MailChoice,
    action: ControlAction,
) -> Result<Json<MailChanged>> {
    let request = ControlRequest { mail: Some(choice.of(caller)?), action: action.into() };
    let ControlReply { changed, paused, cancelled, in_flight, running, incomplete } =
        caller.call(Jobs::control, request).await?;
    if incomplete {
        let text = "not every node has confirmed the change: repeat the request";
        return Err(tonic::Status::unavailable(text).into());
    }
    Ok(Json(MailChanged {
        changed,
        paused,
        cancelled_recipients: cancelled,
        in_flight,
        running,
        incomplete,
    }))
}

pub(super) fn tenant(caller: &Caller, named: Option<Text>) -> Result<String> {
    caller.tenant_for(named)?.ok_or_else(|| Error::invalid("this API key must name a `tenant`"))
}

impl MailChoice {
    fn of(self, caller: &Caller) -> Result<TenantMail> {
        Ok(TenantMail {
            tenant: tenant(caller, self.tenant)?,
            job_id: Text::or_empty(self.job_id),
            transmission_id: Text::or_empty(self.transmission_id),
        })
    }
}

impl From<Pause> for OwnPause {
    fn from(pause: Pause) -> Self {
        let id = |kind| (PauseType::of(&pause) == Some(kind)).then(|| pause.name.clone());
        Self {
            job_id: id(PauseType::OwnJob),
            transmission_id: id(PauseType::OwnTransmission),
            since: Time(pause.note.as_ref().map_or(0, |note| note.since)),
        }
    }
}

impl From<ScheduledTransmission> for ScheduledMail {
    fn from(row: ScheduledTransmission) -> Self {
        Self {
            transmission_id: row.id,
            job_id: non_empty(row.job_id),
            start_time: Time(row.start_ms),
            queued_recipients: row.recipients,
        }
    }
}
