//! `/senders`: who submits mail, and how much compared with the usual.

use std::num::NonZeroU32;

use axum::Json;
use convoy_admin::calls::Senders;
use convoy_proto::senders::{self as proto, SenderKind};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::routes;

use crate::access::Caller;
use crate::backend::Routes;
use crate::error::Result;
use crate::extract::Params;
use crate::operation::calling;
use crate::values::{Time, each, non_empty};

pub(super) fn routes() -> Routes {
    Routes::default().routes(calling(Senders::list, routes!(list_senders)))
}

/// A `client` is the address of a client that is not logged in as an SMTP user.
#[derive(Clone, Copy, Deserialize, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum TopSenderKind {
    User,
    Apikey,
    Tenant,
    Client,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct SenderChoice {
    /// By default, all kinds.
    #[param(inline)]
    by: Option<TopSenderKind>,
    /// The default is 20.
    #[param(value_type = Option<u32>, minimum = 1, maximum = 1000)]
    max_items: Option<NonZeroU32>,
}

/// All numbers are of recipients.
#[derive(Serialize, ToSchema)]
struct TopSender {
    kind: TopSenderKind,
    name: String,
    /// The tenant of its latest mail.
    tenant: Option<String>,
    /// Accepted in the last minute.
    last_minute: u64,
    /// The average before the current burst. Null while counting has only just begun.
    usual_per_hour: Option<u64>,
    /// Set while it submits far more than usual.
    unusual_since: Option<Time>,
    /// Accepted in the last hour.
    last_hour: u64,
    /// Bounces in the last hour. Null for an API key.
    bounced: Option<u64>,
    /// Complaints in the last hour.
    complaints: u64,
    /// The user or key is revoked or deleted, or the tenant is suspended.
    stopped: bool,
    /// The delivery of the user's or tenant's mail is paused.
    paused: bool,
}

#[derive(Serialize, ToSchema)]
struct TopSenders {
    /// The unusual ones first, then by the last minute, then by the last hour.
    items: Vec<TopSender>,
    total: u64,
    /// The start of the period that the usual rates cover.
    usual_since: Time,
    /// Set if recent mail may be missing.
    warning: Option<String>,
}

/// List the senders of the last hour
#[utoipa::path(
    get,
    path = "/senders",
    tag = "users",
    params(SenderChoice),
    responses((status = 200, description = "The top senders.", body = TopSenders))
)]
async fn list_senders(
    caller: Caller,
    Params(choice): Params<SenderChoice>,
) -> Result<Json<TopSenders>> {
    let kind = match choice.by {
        None => SenderKind::Unspecified,
        Some(TopSenderKind::User) => SenderKind::User,
        Some(TopSenderKind::Apikey) => SenderKind::ApiKey,
        Some(TopSenderKind::Tenant) => SenderKind::Tenant,
        Some(TopSenderKind::Client) => SenderKind::Client,
    };
    let max_items = choice.max_items.map_or(0, NonZeroU32::get);
    let request = proto::ListSendersRequest { kind: kind.into(), max_items };
    let reply = caller.call(Senders::list, request).await?;
    Ok(Json(TopSenders {
        items: each(reply.senders),
        total: reply.total,
        usual_since: Time(reply.usual_since_ms),
        warning: non_empty(reply.warning),
    }))
}

impl From<proto::Sender> for TopSender {
    fn from(sender: proto::Sender) -> Self {
        Self {
            kind: match sender.kind() {
                SenderKind::User => TopSenderKind::User,
                SenderKind::ApiKey => TopSenderKind::Apikey,
                SenderKind::Tenant => TopSenderKind::Tenant,
                SenderKind::Client | SenderKind::Unspecified => TopSenderKind::Client,
            },
            name: sender.name,
            tenant: non_empty(sender.tenant),
            last_minute: sender.last_minute,
            usual_per_hour: sender.usual_per_hour,
            unusual_since: Time::if_set(sender.unusual_since_ms),
            last_hour: sender.last_hour,
            bounced: sender.bounced,
            complaints: sender.complaints,
            stopped: sender.stopped,
            paused: sender.paused,
        }
    }
}
