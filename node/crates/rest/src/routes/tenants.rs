//! `/tenants`: the service `Tenants`.

use std::num::{NonZeroU32, NonZeroU64};

use axum::Json;
use axum::http::StatusCode;
use convoy_admin::calls::Tenants;
use convoy_proto::objects as proto;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::routes;

use super::objects::{Named, Paging, Versioned};
use crate::access::Caller;
use crate::backend::Routes;
use crate::error::Result;
use crate::extract::{IfMatch, Input, Params, Segments};
use crate::operation::calling;
use crate::values::{MapOnly, Time, each, int64, non_empty, object, objects};

pub(super) fn routes() -> Routes {
    Routes::default()
        .routes(calling(Tenants::create, routes!(create_tenant)))
        .routes(calling(Tenants::list, routes!(list_tenants)))
        .routes(calling(Tenants::get, routes!(get_tenant)))
        .routes(calling(Tenants::update, routes!(update_tenant)))
        .routes(calling(Tenants::delete, routes!(delete_tenant)))
        .routes(calling(Tenants::suspend, routes!(suspend_tenant)))
        .routes(calling(Tenants::resume, routes!(resume_tenant)))
}

/// A customer or department whose mail has its own limits, keys and suppression list.
#[derive(Serialize, ToSchema)]
struct Tenant {
    name: String,
    /// Changes whenever the object does, and is never reused.
    version: u64,
    created_at: Time,
    updated_at: Time,
    /// Submissions get a temporary error, and queued mail waits.
    suspended: bool,
    /// Queued mail waits, but submissions are accepted.
    paused: bool,
    settings: TenantSettings,
    options: TenantOptions,
    /// Settings that may allow more than is meant: an empty list of sender domains or virtual MTAs,
    /// or a domain that another tenant has too. Absent if there are none, and in a list.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    warnings: Option<Vec<String>>,
    /// Present only when a single tenant is read, and only if every partition was counted.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    usage: Option<TenantUsage>,
    /// Present instead of `usage` if the mail could not be counted, with the reason.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    usage_problem: Option<String>,
}

/// What a tenant may do. An absent limit means no limit.
#[derive(Default, Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct TenantSettings {
    /// The domains that the tenant may send from. `*.example.com` matches all subdomains. An empty
    /// list allows the domains that no other tenant has. The single item `*` allows all domains, and
    /// `none` no domain.
    #[serde(default)]
    #[schema(max_items = 1000)]
    sender_domains: Vec<String>,
    /// The virtual MTAs and pools that the tenant may use, with its default first. An empty list
    /// allows those that no other tenant has. The single item `*` allows all, and `none` allows none.
    #[serde(default)]
    #[schema(max_items = 1000)]
    vmtas: Vec<String>,
    /// The `<content-filter>` sections that scan the tenant's mail, in this order, after those of
    /// its source.
    #[serde(default)]
    #[schema(max_items = 16)]
    content_filters: Vec<String>,
    /// Limits on submitted messages. All of them apply.
    #[serde(default, deserialize_with = "objects")]
    max_message_rates: Vec<Rate>,
    /// Limits on submitted recipients. All of them apply.
    #[serde(default, deserialize_with = "objects")]
    max_recipient_rates: Vec<Rate>,
    #[serde(default, deserialize_with = "int64")]
    max_queued_recipients: Option<u64>,
    /// A message counts once for each of its queued recipients.
    #[serde(default, deserialize_with = "int64")]
    max_queued_bytes: Option<u64>,
    /// The tenant's share of a queue relative to other tenants; 10 by default.
    #[schema(value_type = Option<u32>, minimum = 1, maximum = 1000)]
    weight: Option<NonZeroU32>,
    /// Overrides the directive `suppress-hard-bounces`.
    suppress_hard_bounces: Option<bool>,
    /// Overrides the directive `suppress-complaints`.
    suppress_complaints: Option<bool>,
    /// Overrides the directive `one-click-unsubscribe`.
    one_click_unsubscribe: Option<bool>,
}

/// Further settings of a tenant.
#[derive(Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct TenantOptions {
    /// Further domains that the tenant may use in the envelope sender, but not in `From`.
    #[serde(default)]
    #[schema(max_items = 1000)]
    bounce_domains: Vec<String>,
    /// The tenant's API keys can neither remove nor weaken the entries of its suppression list
    /// whose source is `bounce`, `complaint` or `unsubscribe`.
    #[serde(default)]
    protect_learned_entries: bool,
    /// The number of addresses up to which the tenant's API keys can fill its suppression list.
    #[serde(default, deserialize_with = "int64")]
    max_suppressions: Option<u64>,
    /// Overrides the directive `dsn-for-suppressed`.
    dsn_for_suppressed: Option<bool>,
    /// The tenant's mail leaves with the envelope sender `TENANT@DOMAIN`, at which the cluster
    /// accepts bounces and complaints.
    return_path_domain: Option<String>,
}

/// A limit on submissions in a period.
#[derive(Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Rate {
    #[schema(minimum = 1, maximum = 1000000000)]
    count: u64,
    per: Period,
}

#[derive(Clone, Copy, Deserialize, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum Period {
    Second = 1,
    Minute = 60,
    Hour = 3600,
    Day = 86_400,
}

/// A tenant's mail in the queue.
#[derive(Serialize, ToSchema)]
struct TenantUsage {
    queued_recipients: u64,
    queued_bytes: u64,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewTenant {
    #[schema(pattern = "^[a-z0-9][a-z0-9._-]*$", min_length = 1, max_length = 64)]
    name: String,
    #[serde(default, deserialize_with = "object")]
    settings: TenantSettings,
    #[schema(value_type = Option<TenantOptions>)]
    options: Option<MapOnly<TenantOptions>>,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct TenantUpdate {
    /// The request fails with 409 if the tenant has another version.
    #[schema(value_type = Option<u64>, minimum = 1)]
    #[serde(default, deserialize_with = "int64")]
    version: Option<NonZeroU64>,
    #[serde(deserialize_with = "object")]
    settings: TenantSettings,
    #[schema(value_type = Option<TenantOptions>)]
    options: Option<MapOnly<TenantOptions>>,
}

#[derive(Serialize, ToSchema)]
struct TenantPage {
    items: Vec<Tenant>,
    /// Null on the last page.
    next_page_token: Option<String>,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct Cascade {
    /// Delete the tenant even if it has users or keys, and those with it.
    with_credentials: Option<bool>,
}

/// Create a tenant
#[utoipa::path(
    post,
    path = "/tenants",
    tag = "tenants",
    request_body = NewTenant,
    responses((status = 201, description = "The new tenant.", body = Tenant))
)]
async fn create_tenant(caller: Caller, Input(new): Input<NewTenant>) -> Result<Versioned<Tenant>> {
    let tenant = new.settings.of_tenant(new.name);
    let reply = match new.options {
        None => caller.call(Tenants::create, tenant).await?,
        Some(MapOnly(options)) => {
            let (tenant, options) = (Some(tenant), Some(options.into()));
            let request = proto::UpdateTenantRequest { tenant, expected_version: Some(0), options };
            caller.call(Tenants::update, request).await?
        }
    };
    Ok(versioned(reply).created())
}

/// List tenants by name
#[utoipa::path(
    get,
    path = "/tenants",
    tag = "tenants",
    params(Paging),
    responses((status = 200, description = "One page.", body = TenantPage))
)]
async fn list_tenants(caller: Caller, Params(paging): Params<Paging>) -> Result<Json<TenantPage>> {
    let proto::TenantPage { tenants, next_page_token, mut options } =
        caller.call(Tenants::list, paging.list(None)).await?;
    let item = |tenant: proto::Tenant| Tenant::new(options.remove(&tenant.name), tenant);
    let items = tenants.into_iter().map(item).collect();
    Ok(Json(TenantPage { items, next_page_token: non_empty(next_page_token) }))
}

/// Show a tenant and its queued mail
#[utoipa::path(
    get,
    path = "/tenants/{name}",
    tag = "tenants",
    params(Named),
    responses((status = 200, description = "The tenant.", body = Tenant))
)]
async fn get_tenant(caller: Caller, Segments(named): Segments<Named>) -> Result<Versioned<Tenant>> {
    Ok(versioned(caller.call(Tenants::get, named.get()).await?))
}

/// Replace a tenant's settings
///
/// Absent settings return to their defaults. `options` replaces all options; without it, they keep
/// their values.
#[utoipa::path(
    put,
    path = "/tenants/{name}",
    tag = "tenants",
    params(Named, IfMatch),
    request_body = TenantUpdate,
    responses((status = 200, description = "The tenant.", body = Tenant))
)]
async fn update_tenant(
    caller: Caller,
    Segments(named): Segments<Named>,
    condition: IfMatch,
    Input(update): Input<TenantUpdate>,
) -> Result<Versioned<Tenant>> {
    let request = proto::UpdateTenantRequest {
        expected_version: condition.or(update.version)?,
        tenant: Some(update.settings.of_tenant(named.name)),
        options: update.options.map(|options| options.0.into()),
    };
    Ok(versioned(caller.call(Tenants::update, request).await?))
}

/// Delete a tenant and its suppression list
///
/// Fails while the tenant has queued mail.
#[utoipa::path(
    delete,
    path = "/tenants/{name}",
    tag = "tenants",
    params(Named, Cascade, IfMatch),
    responses((status = 204, description = "The tenant is deleted."))
)]
async fn delete_tenant(
    caller: Caller,
    Segments(named): Segments<Named>,
    Params(cascade): Params<Cascade>,
    condition: IfMatch,
) -> Result<StatusCode> {
    let request = proto::DeleteTenantRequest {
        name: named.name,
        expected_version: condition.version,
        with_credentials: cascade.with_credentials.unwrap_or_default(),
    };
    caller.call(Tenants::delete, request).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Suspend a tenant
///
/// Its submissions get a temporary error, and its queued mail waits.
#[utoipa::path(
    post,
    path = "/tenants/{name}/suspend",
    tag = "tenants",
    params(Named, IfMatch),
    responses((status = 200, description = "The tenant.", body = Tenant))
)]
async fn suspend_tenant(
    caller: Caller,
    Segments(named): Segments<Named>,
    condition: IfMatch,
) -> Result<Versioned<Tenant>> {
    Ok(versioned(caller.call(Tenants::suspend, named.change(condition)).await?))
}

/// End a tenant's suspension
#[utoipa::path(
    post,
    path = "/tenants/{name}/resume",
    tag = "tenants",
    params(Named, IfMatch),
    responses((status = 200, description = "The tenant.", body = Tenant))
)]
async fn resume_tenant(
    caller: Caller,
    Segments(named): Segments<Named>,
    condition: IfMatch,
) -> Result<Versioned<Tenant>> {
    Ok(versioned(caller.call(Tenants::resume, named.change(condition)).await?))
}

fn versioned(reply: proto::TenantReply) -> Versioned<Tenant> {
    let usage = reply.usage.map(|usage| TenantUsage {
        queued_recipients: usage.queued_recipients,
        queued_bytes: usage.queued_bytes,
    });
    let usage_problem = non_empty(reply.usage_problem);
    let warnings = Some(reply.warnings).filter(|warnings| !warnings.is_empty());
    let tenant = Tenant::new(reply.options, reply.tenant.unwrap_or_default());
    let tenant = Tenant { warnings, usage, usage_problem, ..tenant };
    Versioned::new(tenant.version, tenant)
}

impl TenantSettings {
    fn of_tenant(self, name: String) -> proto::Tenant {
        proto::Tenant {
            name,
            revision: None,
            suspended: false,
            paused: false,
            pause_note: None,
            suspension_note: None,
            sender_domains: self.sender_domains,
            vmtas: self.vmtas,
            content_filters: self.content_filters,
            max_message_rates: each(self.max_message_rates),
            max_recipient_rates: each(self.max_recipient_rates),
            max_queued_recipients: self.max_queued_recipients,
            max_queued_bytes: self.max_queued_bytes,
            weight: self.weight.map_or(0, NonZeroU32::get),
            suppress_hard_bounces: self.suppress_hard_bounces,
            suppress_complaints: self.suppress_complaints,
            one_click_unsubscribe: self.one_click_unsubscribe,
        }
    }
}

impl Tenant {
    fn new(options: Option<proto::TenantOptions>, tenant: proto::Tenant) -> Self {
        let revision = tenant.revision.unwrap_or_default();
        let settings = TenantSettings {
            sender_domains: tenant.sender_domains,
            vmtas: tenant.vmtas,
            content_filters: tenant.content_filters,
            max_message_rates: each(tenant.max_message_rates),
            max_recipient_rates: each(tenant.max_recipient_rates),
            max_queued_recipients: tenant.max_queued_recipients,
            max_queued_bytes: tenant.max_queued_bytes,
            weight: NonZeroU32::new(tenant.weight),
            suppress_hard_bounces: tenant.suppress_hard_bounces,
            suppress_complaints: tenant.suppress_complaints,
            one_click_unsubscribe: tenant.one_click_unsubscribe,
        };
        Self {
            name: tenant.name,
            version: revision.version,
            created_at: Time(revision.created_at),
            updated_at: Time(revision.updated_at),
            suspended: tenant.suspended,
            paused: tenant.paused,
            settings,
            options: options.unwrap_or_default().into(),
            warnings: None,
            usage: None,
            usage_problem: None,
        }
    }
}

impl From<TenantOptions> for proto::TenantOptions {
    fn from(options: TenantOptions) -> Self {
        Self {
            bounce_domains: options.bounce_domains,
            protect_learned_entries: options.protect_learned_entries,
            max_suppressions: options.max_suppressions,
            dsn_for_suppressed: options.dsn_for_suppressed,
            return_path_domain: options.return_path_domain.unwrap_or_default(),
        }
    }
}

impl From<proto::TenantOptions> for TenantOptions {
    fn from(options: proto::TenantOptions) -> Self {
        Self {
            bounce_domains: options.bounce_domains,
            protect_learned_entries: options.protect_learned_entries,
            max_suppressions: options.max_suppressions,
            dsn_for_suppressed: options.dsn_for_suppressed,
            return_path_domain: non_empty(options.return_path_domain),
        }
    }
}

impl From<Rate> for proto::Rate {
    fn from(rate: Rate) -> Self {
        Self { count: rate.count, period_seconds: rate.per as u64 }
    }
}

impl From<proto::Rate> for Rate {
    fn from(rate: proto::Rate) -> Self {
        let mut periods = [Period::Second, Period::Minute, Period::Hour].into_iter();
        let per = periods.find(|period| *period as u64 == rate.period_seconds);
        Self { count: rate.count, per: per.unwrap_or(Period::Day) }
    }
}
