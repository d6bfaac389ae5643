//! The event stream, by long polling.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use axum::Json;
use convoy_admin::calls::Admin;
use convoy_proto::admin as proto;
use serde::{Deserialize, Serialize};
use tokio_stream::StreamExt as _;
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::routes;

use crate::access::Caller;
use crate::backend::Routes;
use crate::error::{ErrorCode, Result};
use crate::extract::Params;
use crate::operation::calling;
use crate::values::Text;

pub(super) fn routes() -> Routes {
    Routes::default().routes(calling(Admin::events, routes!(list_events)))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct EventChoice {
    /// The `position` of a record or a page, or `end` for only new records. By default, the page
    /// begins at the oldest stored record.
    #[param(value_type = Option<String>, min_length = 1)]
    after: Option<Text>,
    /// The default is 100.
    #[param(value_type = Option<u32>, minimum = 1, maximum = 1000)]
    page_size: Option<NonZeroU32>,
    /// How long to wait if there is no record yet. The default is 0.
    #[param(maximum = 20)]
    wait_seconds: Option<u32>,
}

#[derive(Serialize, ToSchema)]
struct Event {
    position: String,
    /// The accounting record, with the field names of accounting files.
    record: BTreeMap<String, String>,
}

#[derive(Serialize, ToSchema)]
struct Events {
    items: Vec<Event>,
    /// The value of `after` for the next request, also if this page is empty.
    position: String,
    /// Whether further records are stored already.
    more: bool,
    /// How far the stream was behind the mail when the request began; normally 0.
    lag_seconds: u64,
    /// Why recent records may be missing; normally empty.
    warning: String,
}

/// Read accounting records after a position
///
/// If some of these records are no longer stored, the error has the code `events_missed`.
#[utoipa::path(
    get,
    path = "/events",
    tag = "queues",
    params(EventChoice),
    responses((status = 200, description = "The next events, oldest first.", body = Events))
)]
async fn list_events(caller: Caller, Params(choice): Params<EventChoice>) -> Result<Json<Events>> {
    let request = proto::EventsRequest {
        after: Text::or_empty(choice.after),
        page_size: choice.page_size.map_or(0, NonZeroU32::get),
        wait_ms: choice.wait_seconds.unwrap_or(0).saturating_mul(1000),
        follow: false,
    };
    let page = caller.call(Admin::events, request).await?.next().await;
    let page = page.ok_or_else(|| ErrorCode::Unavailable.because("the node is stopping"))??;
    let proto::AccountingLag { seconds: lag_seconds, warning } = page.lag.unwrap_or_default();
    let event = |proto::AcctEvent { position, record }| {
        let record = serde_json::from_str(&record);
        Ok(Event {
            position,
            record: record.map_err(|e| ErrorCode::Internal.because(e.to_string()))?,
        })
    };
    let items = page.events.into_iter().map(event).collect::<Result<_>>()?;
    Ok(Json(Events { items, position: page.position, more: page.more, lag_seconds, warning }))
}
