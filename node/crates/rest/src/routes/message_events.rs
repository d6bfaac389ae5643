//! The events of submitted mail, by long polling.

use std::num::NonZeroU32;

use axum::Json;
use convoy_admin::calls::MessageEvents;
use convoy_presentation::event_formats::EventFormat;
use convoy_proto::admin::AccountingLag;
use convoy_proto::events::{EventType, ReadEventsRequest};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::routes;

use crate::access::{Caller, TenantScope};
use crate::backend::Routes;
use crate::error::{Error, ErrorCode, Result};
use crate::extract::Params;
use crate::operation::calling_for;
use crate::values::{Text, Time};

pub(super) fn routes() -> Routes {
    let route = calling_for(TenantScope::Read, MessageEvents::read, routes!(list_message_events));
    Routes::default().routes(route)
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct MessageEventChoice {
    /// Only the records of this tenant. A tenant's key always gets only its own.
    #[param(value_type = Option<String>, min_length = 1)]
    tenant: Option<Text>,
    /// Only these types of record, separated by commas: `injection`, `delivery`, `delay`, `bounce`,
    /// `out_of_band`, `spam_complaint`, `list_unsubscribe` or `policy_rejection`.
    #[param(value_type = Option<String>, min_length = 1)]
    types: Option<Text>,
    /// The `position` of the previous page, or `end` for only new records. By default, the page
    /// begins at the oldest stored record.
    #[param(value_type = Option<String>, min_length = 1)]
    after: Option<Text>,
    /// Only records of what happened at or after this time.
    #[param(value_type = Option<String>, format = DateTime)]
    since: Option<Time>,
    /// The form of the items. The default is `convoy`.
    #[param(inline)]
    format: Option<ItemFormat>,
    /// The default is 100.
    #[param(value_type = Option<u32>, minimum = 1, maximum = 1000)]
    page_size: Option<NonZeroU32>,
    /// How long to wait if there is no record yet. The default is 0.
    #[param(maximum = 20)]
    wait_seconds: Option<u32>,
}

#[derive(Clone, Copy, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum ItemFormat {
    Convoy,
    SparkPost,
}

#[derive(Serialize, ToSchema)]
struct MessageEventPage {
    /// The records, in the form in which a webhook of the same format gets them.
    #[schema(value_type = Vec<Object>)]
    items: Vec<serde_json::Value>,
    /// The value of `after` for the next request, also if this page is empty.
    position: String,
    /// Whether the next request can get further records at once. This page may then be short or
    /// empty.
    more: bool,
    /// How far the records were behind the mail when the request began; normally 0.
    lag_seconds: u64,
    /// Why recent records may be missing; normally empty.
    warning: String,
}

fn types(list: Option<Text>) -> Result<Vec<i32>> {
    let number = |name: &str| {
        let known = EventType::OF_MESSAGES.into_iter().find(|it| it.name() == name).map(i32::from);
        known.ok_or_else(|| {
            let all = EventType::OF_MESSAGES.map(EventType::name).join(", ");
            Error::invalid(format!("unknown event type {name:?}; expected: {all}"))
        })
    };
    list.iter().flat_map(|list| list.0.split(',')).map(number).collect()
}

/// Read what became of submitted mail, after a position
///
/// If records after the position may have been removed, the error has the code `events_missed`.
#[utoipa::path(
    get,
    path = "/events/message",
    tag = "queues",
    params(MessageEventChoice),
    responses(
        (status = 200, description = "The next events, oldest first.", body = MessageEventPage)
    )
)]
async fn list_message_events(
    caller: Caller,
    Params(choice): Params<MessageEventChoice>,
) -> Result<Json<MessageEventPage>> {
    let request = ReadEventsRequest {
        tenant: caller.tenant_for(choice.tenant)?.unwrap_or_default(),
        types: types(choice.types)?,
        after: Text::or_empty(choice.after),
        since_ms: choice.since.map_or(0, |since| since.0),
        accepted_since_ms: caller.created_ms,
        page_size: choice.page_size.map_or(0, NonZeroU32::get),
        wait_ms: choice.wait_seconds.unwrap_or(0).saturating_mul(1000),
        brief: false,
    };
    let page = caller.call(MessageEvents::read, request).await?;
    let AccountingLag { seconds: lag_seconds, mut warning } = page.lag.unwrap_or_default();
    if caller.tenant.is_some() && !warning.is_empty() {
        // The reason names the operator's nodes.
        "recent events may be missing".clone_into(&mut warning);
    }
    if page.missed {
        return Err(ErrorCode::EventsMissed.because(format!(
            "events after this position may have been removed; the stored events begin after {}",
            page.position
        )));
    }
    let format = match choice.format {
        None | Some(ItemFormat::Convoy) => EventFormat::Convoy,
        Some(ItemFormat::SparkPost) => EventFormat::SparkPost,
    };
    let items = page.events.iter().map(|event| format.value(event)).collect();
    let (position, more) = (page.position, page.more);
    Ok(Json(MessageEventPage { items, position, more, lag_seconds, warning }))
}
