//! `/history`: what happened to each recipient. A tenant's key finds only that tenant's mail.

use std::num::NonZeroU32;

use axum::Json;
use convoy_admin::calls::Lookups;
use convoy_proto::admin::{self as proto, HistoryEventKind as Kind};
use convoy_proto::lookups::{EventFilter, SearchRequest};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::routes;

use super::delays::{self, Delay};
use super::objects::Paging;
use crate::access::{Caller, TenantScope};
use crate::backend::Routes;
use crate::error::Result;
use crate::extract::Params;
use crate::operation::calling_for;
use crate::values::{Text, Time, each, non_empty};

pub(super) fn routes() -> Routes {
    let search = calling_for(TenantScope::Read, Lookups::search, routes!(search_history));
    Routes::default().routes(search)
}

/// What happened to one recipient of one message.
#[derive(Serialize, ToSchema)]
pub(super) struct Timeline {
    /// Convoy's id of the message. Null for a report that refers to no known message.
    message_id: Option<String>,
    /// The `Message-ID` header, without angle brackets.
    header_message_id: Option<String>,
    sender: String,
    /// Hidden as the `privacy-policy` says.
    recipient: String,
    job_id: Option<String>,
    tenant: Option<String>,
    /// Oldest first.
    events: Vec<TimelineEvent>,
    /// What the recipient waited for between the records, oldest first.
    delays: Vec<Delay>,
    /// The number of records that are left out of the middle of a very long timeline.
    omitted_events: u64,
}

#[derive(Serialize, ToSchema)]
struct TimelineEvent {
    /// `accepted`, `deferred`, `delivered`, `bounced`, `deleted`, `remote_bounce`, `remote_status`
    /// or `complaint`.
    kind: &'static str,
    at: Time,
    queue: Option<String>,
    /// The submitting client, the MX host of an attempt, or the sender of a report.
    remote: Option<String>,
    source_ip: Option<String>,
    /// The TLS version and cipher.
    tls: Option<String>,
    /// The enhanced status code.
    status: Option<String>,
    /// The remote server's reply, the reason for a local failure, or the type of a complaint.
    reply: Option<String>,
    /// The authenticated user who submitted the message.
    user: Option<String>,
    /// The recipient may have received the message twice.
    possible_duplicate: bool,
}

#[derive(Serialize, ToSchema)]
struct TimelinePage {
    /// The most recently active first. A page before the last one may be short or empty.
    items: Vec<Timeline>,
    /// Null on the last page.
    next_page_token: Option<String>,
    /// The history has nothing from before this time.
    kept_since: Time,
    /// Set if recent records may be missing.
    warning: Option<String>,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct TenantChoice {
    /// Only the mail of this tenant. A tenant's key can name only its own, which is the default.
    #[param(value_type = Option<String>, min_length = 1)]
    pub(super) tenant: Option<Text>,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct HistoryChoice {
    /// The address of a recipient.
    #[param(value_type = Option<String>, min_length = 1)]
    recipient: Option<Text>,
    /// The envelope sender.
    #[param(value_type = Option<String>, min_length = 1)]
    sender: Option<Text>,
    /// Convoy's id of a message, or its `Message-ID` header.
    #[param(value_type = Option<String>, min_length = 1)]
    message_id: Option<Text>,
    #[param(value_type = Option<String>, min_length = 1)]
    job_id: Option<Text>,
    /// The SMTP user who submitted the mail.
    #[param(value_type = Option<String>, min_length = 1)]
    user: Option<Text>,
    /// Only recipients with a record at or after this time.
    #[param(value_type = Option<String>, format = DateTime)]
    since: Option<Time>,
}

/// Search the history
///
/// All conditions must match. They ignore case and take no wildcards. A key without a tenant must
/// give at least one besides `since`.
#[utoipa::path(
    get,
    path = "/history",
    tag = "history",
    params(TenantChoice, HistoryChoice, Paging),
    responses((status = 200, description = "One page.", body = TimelinePage))
)]
async fn search_history(
    caller: Caller,
    Params(owner): Params<TenantChoice>,
    Params(choice): Params<HistoryChoice>,
    Params(paging): Params<Paging>,
) -> Result<Json<TimelinePage>> {
    let query = proto::HistoryRequest {
        tenant: caller.tenant_for(owner.tenant)?.unwrap_or_default(),
        rcpt: Text::or_empty(choice.recipient),
        sender: Text::or_empty(choice.sender),
        message_id: Text::or_empty(choice.message_id),
        job: Text::or_empty(choice.job_id),
        since_ms: choice.since.map_or(0, |time| time.0),
        max_items: paging.page_size.map_or(0, NonZeroU32::get),
        page_token: paging.page_token.unwrap_or_default(),
    };
    let filter = choice.user.map(|user| EventFilter { user: user.0, ..EventFilter::default() });
    let request = SearchRequest { query: Some(query), filter, not_before_ms: caller.created_ms };
    let found = caller.call(Lookups::search, request).await?;
    Ok(Json(TimelinePage {
        items: with_delays(&caller, found.timelines).await,
        next_page_token: non_empty(found.next_page_token),
        kept_since: Time(found.kept_since_ms),
        warning: lag_warning(&caller, found.warning),
    }))
}

/// The warning that accounting is behind. Only an operator is told which nodes cause that.
pub(super) fn lag_warning(caller: &Caller, warning: String) -> Option<String> {
    let brief = caller.tenant.as_ref().map(|_| "recent events may be missing".to_owned());
    non_empty(warning).map(|detailed| brief.unwrap_or(detailed))
}

/// Converts timelines, and adds their delays.
pub(super) async fn with_delays(caller: &Caller, timelines: Vec<proto::Timeline>) -> Vec<Timeline> {
    let delays = delays::of_each(caller, &timelines).await;
    let joined = timelines.into_iter().zip(delays);
    joined.map(|(timeline, delays)| Timeline { delays, ..timeline.into() }).collect()
}

impl From<proto::Timeline> for Timeline {
    fn from(timeline: proto::Timeline) -> Self {
        Self {
            message_id: non_empty(timeline.id),
            header_message_id: non_empty(timeline.message_id),
            sender: timeline.sender,
            recipient: timeline.rcpt,
            job_id: non_empty(timeline.job),
            tenant: non_empty(timeline.tenant),
            events: each(timeline.events),
            delays: Vec::new(),
            omitted_events: timeline.omitted_events,
        }
    }
}

impl From<proto::HistoryEvent> for TimelineEvent {
    fn from(event: proto::HistoryEvent) -> Self {
        Self {
            kind: match event.kind() {
                Kind::Unspecified => "unknown",
                Kind::Accepted => "accepted",
                Kind::Deferred => "deferred",
                Kind::Delivered => "delivered",
                Kind::Bounced => "bounced",
                Kind::Deleted => "deleted",
                Kind::RemoteBounce => "remote_bounce",
                Kind::RemoteStatus => "remote_status",
                Kind::Complaint => "complaint",
            },
            at: Time(event.at_ms),
            queue: non_empty(event.queue),
            remote: non_empty(event.remote),
            source_ip: non_empty(event.source_ip),
            tls: non_empty(event.tls),
            status: non_empty(event.status),
            reply: non_empty(event.reply),
            user: non_empty(event.user),
            possible_duplicate: event.possible_duplicate,
        }
    }
}
