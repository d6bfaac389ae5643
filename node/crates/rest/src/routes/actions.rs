//! The log of administrative actions.

use std::num::{NonZeroU32, NonZeroU64};

use axum::Json;
use convoy_admin::calls::Admin;
use convoy_proto::admin as proto;
use convoy_proto::objects::{self, ActionLog};
use serde::{Deserialize, Serialize};
use tonic::Status;
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::routes;

use crate::access::Caller;
use crate::backend::Routes;
use crate::error::Result;
use crate::extract::Params;
use crate::operation::calling;
use crate::values::{Time, each, int64};

pub(super) fn routes() -> Routes {
    Routes::default().routes(calling(Admin::actions, routes!(list_actions)))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct ActionChoice {
    /// Read the log of changes to suppression lists instead of the general log.
    suppressions: Option<bool>,
    /// Read the log of automatic actions instead of the general log. `author` is then the
    /// mechanism, `command` what it did, and `result` its evidence.
    automatic: Option<bool>,
    /// Read the log of searches for recipients and of refusals instead of the general log.
    access: Option<bool>,
    /// A pattern, where `*` matches any characters.
    author: Option<String>,
    /// A pattern for the whole command, such as `delete*`.
    command: Option<String>,
    /// Only actions from this time on.
    #[param(value_type = Option<String>, format = DateTime)]
    since: Option<Time>,
    /// Only actions with a smaller number. For the next page, pass the number of the last item.
    #[param(value_type = Option<u64>, minimum = 1)]
    #[serde(default, deserialize_with = "int64")]
    before: Option<NonZeroU64>,
    /// The default is 100.
    #[param(value_type = Option<u32>, minimum = 1, maximum = 1000)]
    page_size: Option<NonZeroU32>,
}

#[derive(Serialize, ToSchema)]
struct Action {
    number: u64,
    time: Time,
    /// The node that received the command, or that acted by itself.
    node: u64,
    author: String,
    command: String,
    result: String,
}

#[derive(Serialize, ToSchema)]
struct Actions {
    items: Vec<Action>,
    /// Whether older actions match too.
    more: bool,
}

/// List administrative actions
#[utoipa::path(
    get,
    path = "/actions",
    tag = "queues",
    params(ActionChoice),
    responses((status = 200, description = "The actions, newest first.", body = Actions))
)]
async fn list_actions(
    caller: Caller,
    Params(choice): Params<ActionChoice>,
) -> Result<Json<Actions>> {
    let chosen = [choice.suppressions, choice.automatic, choice.access];
    let log = match chosen.map(Option::unwrap_or_default) {
        [false, false, false] => i32::from(ActionLog::General),
        [true, false, false] => i32::from(ActionLog::Suppressions),
        [false, true, false] => i32::from(ActionLog::Automatic),
        [false, false, true] => i32::from(ActionLog::Access),
        _ => {
            let text = "give only one of suppressions, automatic and access";
            return Err(Status::invalid_argument(text).into());
        }
    };
    let request = proto::ActionsRequest {
        log,
        max_items: choice.page_size.map_or(0, NonZeroU32::get),
        before: choice.before.map_or(0, NonZeroU64::get),
        since_ms: choice.since.map_or(0, |time| time.0),
        author: choice.author.unwrap_or_default(),
        command: choice.command.unwrap_or_default(),
    };
    let reply = caller.call(Admin::actions, request).await?;
    Ok(Json(Actions { items: each(reply.actions), more: reply.more }))
}

impl From<objects::Action> for Action {
    fn from(action: objects::Action) -> Self {
        let objects::Action { number, at, node, author, command, result, .. } = action;
        Self { number, time: Time(at), node, author, command, result }
    }
}
