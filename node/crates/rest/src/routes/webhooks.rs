//! `/webhooks`: the service `Webhooks`. A tenant's key reaches only its tenant's webhooks.

use std::num::NonZeroU64;

use axum::Json;
use axum::http::StatusCode;
use convoy_admin::calls::Webhooks;
use convoy_presentation::event_formats::EventFormat;
use convoy_proto::webhooks as proto;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::routes;

use super::objects::{Named, Owner, Paging, Versioned};
use crate::access::{Caller, TenantScope};
use crate::backend::Routes;
use crate::error::Result;
use crate::extract::{IfMatch, Input, Params, Segments};
use crate::operation::calling_for;
use crate::values::{MapOnly, Text, Time, each, int64, non_empty};

pub(super) fn routes() -> Routes {
    Routes::default()
        .routes(calling_for(TenantScope::Webhooks, Webhooks::create, routes!(create_webhook)))
        .routes(calling_for(TenantScope::Webhooks, Webhooks::list, routes!(list_webhooks)))
        .routes(calling_for(TenantScope::Webhooks, Webhooks::get, routes!(get_webhook)))
        .routes(calling_for(TenantScope::Webhooks, Webhooks::update, routes!(update_webhook)))
        .routes(calling_for(TenantScope::Webhooks, Webhooks::delete, routes!(delete_webhook)))
        .routes(calling_for(TenantScope::Webhooks, Webhooks::test, routes!(test_webhook)))
        .routes(calling_for(TenantScope::Webhooks, Webhooks::retry, routes!(retry_webhook)))
}

/// An HTTP endpoint that gets the records of one tenant's mail, or of all mail.
#[derive(Serialize, ToSchema)]
struct Webhook {
    name: String,
    /// Changes whenever the settings do or a retry is requested, and is never reused.
    version: u64,
    created_at: Time,
    updated_at: Time,
    /// Null for a global webhook.
    tenant: Option<String>,
    /// Without its path and query, unless the key may change the webhook.
    url: String,
    /// The types of record that are posted. Empty means all.
    events: Vec<String>,
    format: WebhookFormat,
    enabled: bool,
    /// The user name for basic authentication.
    username: Option<String>,
    status: WebhookStatus,
    /// The signing secret. Present only if this request generated it. It cannot be read again.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    secret: Option<String>,
}

/// The backlog and the results of a webhook, in records.
#[derive(Serialize, ToSchema)]
struct WebhookStatus {
    posted: u64,
    posted_at: Option<Time>,
    waiting: u64,
    /// The time of the oldest record that waits.
    waiting_since: Option<Time>,
    dropped: u64,
    /// When records were last dropped, including any that could not be counted.
    dropped_at: Option<Time>,
    failing_since: Option<Time>,
    /// The latest error, while posts fail.
    error: Option<String>,
    /// The records that later ones have overtaken, and that are still retried.
    skipped: u64,
    /// At most 100 of them, oldest first. Empty in a list of webhooks.
    skipped_events: Vec<WebhookSkippedEvent>,
}

#[derive(Serialize, ToSchema)]
struct WebhookSkippedEvent {
    id: String,
    /// The time of the record.
    at: Time,
    /// The HTTP status of its latest request; null if there was no response.
    status: Option<u32>,
    retried_at: Option<Time>,
    /// The number of skipped records between this one and the next in the list.
    unlisted: u64,
}

#[derive(Serialize, ToSchema)]
struct WebhookRetry {
    /// The number of skipped records. If it is 0, nothing was changed.
    skipped: u64,
}

#[derive(Clone, Copy, Deserialize, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum WebhookFormat {
    Convoy,
    Sparkpost,
    Listmonk,
}

/// Credentials for HTTP basic authentication. Two empty strings remove them.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct WebhookCredentials {
    username: String,
    password: String,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewWebhook {
    #[schema(pattern = "^[a-z0-9][a-z0-9._-]*$", min_length = 1, max_length = 64)]
    name: String,
    /// By default the key's tenant. Without a tenant, the webhook is global.
    tenant: Option<Text>,
    /// An `http` or `https` URL.
    url: Text,
    /// The types of record to post, such as `delivery` and `bounce`; all by default.
    #[serde(default)]
    events: Vec<String>,
    /// `convoy` by default.
    format: Option<WebhookFormat>,
    /// True by default.
    enabled: Option<bool>,
    #[schema(value_type = Option<WebhookCredentials>)]
    basic_auth: Option<MapOnly<WebhookCredentials>>,
}

/// An absent field keeps its value.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct WebhookUpdate {
    /// The request fails with 409 if the webhook has another version.
    #[serde(default, deserialize_with = "int64")]
    #[schema(value_type = Option<u64>, minimum = 1)]
    version: Option<NonZeroU64>,
    url: Option<Text>,
    /// Empty means all.
    events: Option<Vec<String>>,
    format: Option<WebhookFormat>,
    /// While a webhook is disabled, its records wait in the backlog.
    enabled: Option<bool>,
    #[schema(value_type = Option<WebhookCredentials>)]
    basic_auth: Option<MapOnly<WebhookCredentials>>,
    /// Replaces the signing secret at once. The response has the new one.
    #[serde(default)]
    rotate_secret: bool,
}

#[derive(Serialize, ToSchema)]
struct WebhookPage {
    items: Vec<Webhook>,
    /// Null on the last page.
    next_page_token: Option<String>,
}

#[derive(Serialize, ToSchema)]
struct WebhookTest {
    /// Whether the endpoint answered with a status from 200 to 299.
    accepted: bool,
    /// The HTTP status; null if there was no response.
    status: Option<u32>,
    error: Option<String>,
    duration_ms: u64,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct WebhookOwner {
    /// The webhook's tenant; by default the key's. Without a tenant, the webhook is a global one.
    #[param(value_type = Option<String>, min_length = 1)]
    tenant: Option<Text>,
}

impl WebhookOwner {
    fn request(
        self,
        caller: &Caller,
        Named { name }: Named,
        expected_version: Option<u64>,
    ) -> Result<proto::WebhookRequest> {
        let tenant = caller.tenant_for(self.tenant)?.unwrap_or_default();
        Ok(proto::WebhookRequest { tenant, name, expected_version })
    }
}

/// Create a webhook
///
/// It gets the records that are written from now on.
#[utoipa::path(
    post,
    path = "/webhooks",
    tag = "webhooks",
    request_body = NewWebhook,
    responses((status = 201, description = "The new webhook, with its secret.", body = Webhook))
)]
async fn create_webhook(
    caller: Caller,
    Input(new): Input<NewWebhook>,
) -> Result<Versioned<Webhook>> {
    let request = proto::CreateWebhookRequest {
        tenant: caller.tenant_for(new.tenant)?.unwrap_or_default(),
        name: new.name,
        url: new.url.0,
        events: new.events,
        format: new.format.map(WebhookFormat::name).unwrap_or_default(),
        disabled: new.enabled == Some(false),
        basic_auth: new.basic_auth.map(credentials),
    };
    Ok(versioned(caller.call(Webhooks::create, request).await?).created())
}

/// List webhooks by tenant and name
#[utoipa::path(
    get,
    path = "/webhooks",
    tag = "webhooks",
    params(Owner, Paging),
    responses((status = 200, description = "One page.", body = WebhookPage))
)]
async fn list_webhooks(
    caller: Caller,
    Params(owner): Params<Owner>,
    Params(paging): Params<Paging>,
) -> Result<Json<WebhookPage>> {
    let request = paging.list(caller.tenant_for(owner.tenant.map(Text))?);
    let page = caller.call(Webhooks::list, request).await?;
    Ok(Json(WebhookPage {
        items: each(page.webhooks),
        next_page_token: non_empty(page.next_page_token),
    }))
}

/// Show a webhook with its backlog
#[utoipa::path(
    get,
    path = "/webhooks/{name}",
    tag = "webhooks",
    params(Named, WebhookOwner),
    responses((status = 200, description = "The webhook.", body = Webhook))
)]
async fn get_webhook(
    caller: Caller,
    Segments(named): Segments<Named>,
    Params(owner): Params<WebhookOwner>,
) -> Result<Versioned<Webhook>> {
    let request = owner.request(&caller, named, None)?;
    Ok(versioned(caller.call(Webhooks::get, request).await?))
}

/// Change a webhook
///
/// It keeps its backlog, and retries at once.
#[utoipa::path(
    patch,
    path = "/webhooks/{name}",
    tag = "webhooks",
    params(Named, WebhookOwner, IfMatch),
    request_body = WebhookUpdate,
    responses((status = 200, description = "The webhook.", body = Webhook))
)]
async fn update_webhook(
    caller: Caller,
    Segments(named): Segments<Named>,
    Params(owner): Params<WebhookOwner>,
    condition: IfMatch,
    Input(update): Input<WebhookUpdate>,
) -> Result<Versioned<Webhook>> {
    let request = proto::UpdateWebhookRequest {
        webhook: Some(owner.request(&caller, named, condition.or(update.version)?)?),
        url: update.url.map(|url| url.0),
        events: update.events.map(|names| proto::EventTypes { names }),
        format: update.format.map(WebhookFormat::name),
        disabled: update.enabled.map(|enabled| !enabled),
        basic_auth: update.basic_auth.map(credentials),
        rotate_secret: update.rotate_secret,
    };
    Ok(versioned(caller.call(Webhooks::update, request).await?))
}

/// Delete a webhook and its backlog
#[utoipa::path(
    delete,
    path = "/webhooks/{name}",
    tag = "webhooks",
    params(Named, WebhookOwner, IfMatch),
    responses((status = 204, description = "The webhook is deleted."))
)]
async fn delete_webhook(
    caller: Caller,
    Segments(named): Segments<Named>,
    Params(owner): Params<WebhookOwner>,
    condition: IfMatch,
) -> Result<StatusCode> {
    let request = owner.request(&caller, named, condition.version)?;
    caller.call(Webhooks::delete, request).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Test a webhook
///
/// Posts a signed batch without records, and reports the status of the response.
#[utoipa::path(
    post,
    path = "/webhooks/{name}/test",
    tag = "webhooks",
    params(Named, WebhookOwner),
    responses((status = 200, description = "The result, also of a failure.", body = WebhookTest))
)]
async fn test_webhook(
    caller: Caller,
    Segments(named): Segments<Named>,
    Params(owner): Params<WebhookOwner>,
) -> Result<Json<WebhookTest>> {
    let request = owner.request(&caller, named, None)?;
    let reply = caller.call(Webhooks::test, request).await?;
    Ok(Json(WebhookTest {
        accepted: reply.error.is_empty(),
        status: Some(reply.status).filter(|status| *status > 0),
        error: non_empty(reply.error),
        duration_ms: reply.duration_ms,
    }))
}

/// Post the skipped records of a webhook again
///
/// Does not wait for the requests. A record leaves `status.skipped_events` when it is accepted.
#[utoipa::path(
    post,
    path = "/webhooks/{name}/retry",
    tag = "webhooks",
    params(Named, WebhookOwner),
    responses((status = 200, description = "How many events are retried.", body = WebhookRetry))
)]
async fn retry_webhook(
    caller: Caller,
    Segments(named): Segments<Named>,
    Params(owner): Params<WebhookOwner>,
) -> Result<Json<WebhookRetry>> {
    let request = owner.request(&caller, named, None)?;
    Ok(Json(WebhookRetry { skipped: caller.call(Webhooks::retry, request).await?.skipped }))
}

fn credentials(MapOnly(given): MapOnly<WebhookCredentials>) -> proto::BasicAuth {
    proto::BasicAuth { username: given.username, password: given.password }
}

fn versioned(reply: proto::WebhookReply) -> Versioned<Webhook> {
    let secret = non_empty(reply.secret);
    let webhook = Webhook { secret, ..reply.webhook.unwrap_or_default().into() };
    Versioned::new(webhook.version, webhook)
}

impl WebhookFormat {
    fn name(self) -> String {
        let format = match self {
            Self::Convoy => EventFormat::Convoy,
            Self::Sparkpost => EventFormat::SparkPost,
            Self::Listmonk => EventFormat::Listmonk,
        };
        format.name().to_owned()
    }
}

impl From<proto::SkippedEvent> for WebhookSkippedEvent {
    fn from(event: proto::SkippedEvent) -> Self {
        Self {
            id: event.id,
            at: Time(event.at),
            status: Some(event.status).filter(|status| *status > 0),
            retried_at: Time::if_set(event.retried_at),
            unlisted: event.unlisted,
        }
    }
}

impl From<proto::Webhook> for Webhook {
    fn from(webhook: proto::Webhook) -> Self {
        let revision = webhook.revision.unwrap_or_default();
        let status = webhook.status.unwrap_or_default();
        Self {
            name: webhook.name,
            version: revision.version,
            created_at: Time(revision.created_at),
            updated_at: Time(revision.updated_at),
            tenant: non_empty(webhook.tenant),
            url: webhook.url,
            events: webhook.events,
            format: match EventFormat::parse(&webhook.format).unwrap_or_default() {
                EventFormat::Convoy => WebhookFormat::Convoy,
                EventFormat::SparkPost => WebhookFormat::Sparkpost,
                EventFormat::Listmonk => WebhookFormat::Listmonk,
            },
            enabled: !webhook.disabled,
            username: non_empty(webhook.username),
            status: WebhookStatus {
                posted: status.posted,
                posted_at: Time::if_set(status.posted_at),
                waiting: status.waiting,
                waiting_since: Time::if_set(status.waiting_since),
                dropped: status.dropped,
                dropped_at: Time::if_set(status.dropped_at),
                failing_since: Time::if_set(status.failing_since),
                error: non_empty(status.error),
                skipped: status.skipped,
                skipped_events: each(status.skipped_events),
            },
            secret: None,
        }
    }
}
