//! `/shaping`: the controllers of adaptive shaping.

use std::num::{NonZeroU32, NonZeroU64};

use axum::Json;
use convoy_admin::calls::Controllers;
use convoy_proto::shaping::controller::Phase;
use convoy_proto::shaping_text::{self, UNTIL_RESET};
use convoy_proto::{controllers as proto, shaping};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::routes;

use super::objects::Paging;
use super::tables::Window;
use crate::access::Caller;
use crate::backend::Routes;
use crate::error::Result;
use crate::extract::{Input, Params};
use crate::operation::calling;
use crate::values::{Text, Time, each, int64, non_empty};

pub(super) fn routes() -> Routes {
    Routes::default()
        .routes(calling(Controllers::list, routes!(list_controllers)))
        .routes(calling(Controllers::fix, routes!(fix_controllers)))
        .routes(calling(Controllers::reset, routes!(reset_controllers)))
}

/// What a controller limits at its provider. The names are those of the scopes of replies.
#[derive(Clone, Copy, Deserialize, Serialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
enum ControllerScope {
    SourceAddress,
    SenderDomain,
    RecipientDomain,
    Connection,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct ControllerChoice {
    /// A domain, a rollup or a pattern with `*`. A domain also selects its rollup. `domain/vmta`
    /// selects the controllers that apply to that queue.
    provider: Option<Text>,
    #[param(inline)]
    scope: Option<ControllerScope>,
    /// An address, or a domain or a pattern with `*`. It needs `scope`.
    subject: Option<Text>,
}

#[derive(Serialize, ToSchema)]
struct ControllerPage {
    /// The most recently adjusted first.
    items: Vec<Controller>,
    /// Null on the last page.
    next_page_token: Option<String>,
    /// The number of items on all pages.
    total: u64,
}

#[derive(Serialize, ToSchema)]
struct Controller {
    provider: String,
    scope: ControllerScope,
    /// The address or domain. Null for the scope `connection`.
    subject: Option<String>,
    /// The tenant whose mail of the sender domain is limited. Absent if there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    tenant: Option<String>,
    /// `adapting`, `blocked` or `fixed`.
    state: String,
    /// Recipients per hour. Null, like the other limits, if there is none.
    per_hour: Option<u64>,
    connections: Option<u32>,
    messages_per_connection: Option<u32>,
    blocked_since: Option<Time>,
    /// Null unless the limits are fixed for a time.
    fixed_until: Option<Time>,
    /// The reply that caused the last cut.
    reply: Option<String>,
    suspects: Option<ControllerSuspects>,
    /// The last 20 changes of the limits, the newest last.
    adjustments: Vec<ControllerAdjustment>,
}

/// The mail that may be the cause of an address's rate limit: that which has a domain of each list.
/// An empty list stands for any domain, and an empty string for a missing one.
#[derive(Serialize, ToSchema)]
struct ControllerSuspects {
    from_domains: Vec<String>,
    envelope_domains: Vec<String>,
    recipient_domains: Vec<String>,
}

#[derive(Serialize, ToSchema)]
struct ControllerAdjustment {
    at: Time,
    per_hour: Option<u64>,
    connections: Option<u32>,
    evidence: String,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ControllerFix {
    /// A domain, a rollup or a pattern with `*`.
    provider: Text,
    /// `source-address` by default. The scope `connection` cannot be fixed.
    scope: Option<ControllerScope>,
    /// An address, or a domain or a pattern with `*`. By default, all of the scope.
    subject: Option<Text>,
    /// Recipients per hour. By default, the current limit.
    #[schema(value_type = Option<u64>, minimum = 1, maximum = 1000000000)]
    per_hour: Option<NonZeroU64>,
    /// Only for source addresses. By default, the current limit.
    #[schema(value_type = Option<u32>, minimum = 1, maximum = 100000)]
    connections: Option<NonZeroU32>,
    /// At most a year. By default, the limits stay until a reset.
    #[schema(value_type = Option<u64>, minimum = 1)]
    #[serde(default, deserialize_with = "int64")]
    duration_seconds: Option<NonZeroU64>,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ControllerReset {
    /// A domain, a rollup or a pattern with `*`.
    provider: Text,
    /// By default, all scopes.
    scope: Option<ControllerScope>,
    /// An address, or a domain or a pattern with `*`. It needs `scope`.
    subject: Option<Text>,
}

#[derive(Serialize, ToSchema)]
struct ControllersChanged {
    /// The number of controllers that were changed.
    controllers: u64,
}

/// List the controllers of adaptive shaping
#[utoipa::path(
    get,
    path = "/shaping",
    tag = "queues",
    params(ControllerChoice, Paging),
    responses((status = 200, description = "One page.", body = ControllerPage))
)]
async fn list_controllers(
    caller: Caller,
    Params(choice): Params<ControllerChoice>,
    Params(paging): Params<Paging>,
) -> Result<Json<ControllerPage>> {
    let window = Window::of(paging)?;
    let filter = Some(filter(Text::or_empty(choice.provider), choice.scope, choice.subject));
    let request = proto::ListControllersRequest { filter, max_items: window.end };
    let reply = caller.call(Controllers::list, request).await?;
    Ok(Json(ControllerPage {
        items: window.of_list(reply.controllers),
        next_page_token: window.next_token(reply.total > u64::from(window.end)),
        total: reply.total,
    }))
}

/// Fix the limits of controllers, and create those that a provider lacks
#[utoipa::path(
    post,
    path = "/shaping/fix",
    tag = "queues",
    request_body = ControllerFix,
    responses((status = 200, description = "The result.", body = ControllersChanged))
)]
async fn fix_controllers(
    caller: Caller,
    Input(body): Input<ControllerFix>,
) -> Result<Json<ControllersChanged>> {
    let request = proto::FixControllersRequest {
        filter: Some(filter(body.provider.0, body.scope, body.subject)),
        limits: Some(shaping::Limits {
            per_hour: body.per_hour.map(NonZeroU64::get),
            connections: body.connections.map(NonZeroU32::get),
        }),
        duration_ms: body.duration_seconds.map_or(0, |it| it.get().saturating_mul(1000)),
    };
    let reply = caller.call(Controllers::fix, request).await?;
    Ok(Json(ControllersChanged { controllers: reply.changed }))
}

/// Remove controllers, with their learned or fixed limits
#[utoipa::path(
    post,
    path = "/shaping/reset",
    tag = "queues",
    request_body = ControllerReset,
    responses((status = 200, description = "The result.", body = ControllersChanged))
)]
async fn reset_controllers(
    caller: Caller,
    Input(body): Input<ControllerReset>,
) -> Result<Json<ControllersChanged>> {
    let filter = Some(filter(body.provider.0, body.scope, body.subject));
    let reply = caller.call(Controllers::reset, proto::ResetControllersRequest { filter }).await?;
    Ok(Json(ControllersChanged { controllers: reply.changed }))
}

fn filter(
    provider: String,
    scope: Option<ControllerScope>,
    subject: Option<Text>,
) -> proto::ControllerFilter {
    let scope = match scope {
        None => proto::ControllerScope::Unspecified,
        Some(ControllerScope::SourceAddress) => proto::ControllerScope::SourceAddress,
        Some(ControllerScope::SenderDomain) => proto::ControllerScope::SenderDomain,
        Some(ControllerScope::RecipientDomain) => proto::ControllerScope::RecipientDomain,
        Some(ControllerScope::Connection) => proto::ControllerScope::Connection,
    };
    proto::ControllerFilter { provider, scope: scope.into(), subject: Text::or_empty(subject) }
}

impl From<proto::ControllerScope> for ControllerScope {
    fn from(scope: proto::ControllerScope) -> Self {
        match scope {
            proto::ControllerScope::SourceAddress | proto::ControllerScope::Unspecified => {
                Self::SourceAddress
            }
            proto::ControllerScope::SenderDomain => Self::SenderDomain,
            proto::ControllerScope::RecipientDomain => Self::RecipientDomain,
            proto::ControllerScope::Connection => Self::Connection,
        }
    }
}

impl From<proto::ListedController> for Controller {
    fn from(listed: proto::ListedController) -> Self {
        let scope = listed.scope().into();
        let state = listed.controller.unwrap_or_default();
        let shaping::Limits { per_hour, connections } = state.limits.unwrap_or_default();
        Self {
            state: shaping_text::state(&state).to_owned(),
            provider: state.provider,
            scope,
            subject: non_empty(listed.subject),
            tenant: non_empty(listed.tenant),
            per_hour,
            connections,
            messages_per_connection: listed.messages_per_connection,
            blocked_since: match state.phase {
                Some(Phase::BlockedSince(at)) => Some(Time(at)),
                Some(Phase::Probes(_)) | None => None,
            },
            fixed_until: Time::if_set(state.fixed_until).filter(|until| until.0 != UNTIL_RESET),
            reply: non_empty(state.reply),
            suspects: listed.suspects.map(|it| ControllerSuspects {
                from_domains: it.authors,
                envelope_domains: it.envelopes,
                recipient_domains: it.recipients,
            }),
            adjustments: each(state.adjustments),
        }
    }
}

impl From<shaping::Adjustment> for ControllerAdjustment {
    fn from(shaping::Adjustment { at, limits, evidence }: shaping::Adjustment) -> Self {
        let shaping::Limits { per_hour, connections } = limits.unwrap_or_default();
        Self { at: Time(at), per_hour, connections, evidence }
    }
}
