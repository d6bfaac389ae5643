//! `/queues/states`: what the mail of the largest queues waits for.

use axum::Json;
use convoy_admin::calls::QueueStates;
use convoy_proto::{admin, backlog};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::routes;

use super::tables::MissingNode;
use crate::access::Caller;
use crate::backend::Routes;
use crate::error::Result;
use crate::extract::Params;
use crate::operation::calling;
use crate::values::{Time, each, non_empty};

/// The number of queues in a response.
const MAX_ITEMS: u32 = 100;

pub(super) fn routes() -> Routes {
    Routes::default().routes(calling(QueueStates::list, routes!(list_queue_states)))
}

/// What the recipients of a queue wait for, and whether that is a problem.
#[derive(Serialize, ToSchema)]
struct QueueState {
    /// `domain/vmta`.
    queue: String,
    recipients: u64,
    /// The largest group first. The groups add up to `recipients`.
    waiting: Vec<WaitingGroup>,
    /// Whether the groups, `untried` and `oldest_seconds` come from a part of the recipients.
    is_estimate: bool,
    /// Recipients that have had no attempt, without the held ones.
    untried: Option<u64>,
    limit: Option<BindingLimit>,
    /// An estimate of the time until the mail has had its next attempt.
    drain_seconds: Option<u64>,
    /// An estimate of how many recipients will expire before their next attempt.
    expiring: u64,
    /// The age of the oldest message, without held recipients.
    oldest_seconds: Option<u64>,
    /// Why the queue is in trouble, such as `blocked` or `expiring`. Empty if it is not.
    trouble: Vec<String>,
    /// The latest failure of the queue or of one of its recipients.
    last_error: Option<String>,
}

/// Recipients that wait for the same thing.
#[derive(Serialize, ToSchema)]
struct WaitingGroup {
    /// Such as `limit`, `retry` or `held`.
    cause: String,
    recipients: u64,
    /// What is paused or throttled.
    subject: Option<String>,
    /// When the first of them stops waiting.
    until: Option<Time>,
    text: String,
    /// The next step.
    command: Option<String>,
}

/// The limit that decides how fast the queue's mail leaves.
#[derive(Serialize, ToSchema)]
struct BindingLimit {
    /// `rate`, `shaping`, `connect_rate`, `connections` or `memory`.
    kind: String,
    name: String,
    value: Option<String>,
    /// The recipients that the limit allows in an hour.
    per_hour: Option<u64>,
}

#[derive(Serialize, ToSchema)]
struct QueueStateList {
    /// The 100 matching queues that have the most recipients.
    items: Vec<QueueState>,
    /// The number of matching queues.
    total: u64,
    missing: Vec<MissingNode>,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct StateChoice {
    /// `domain/vmta`, where `*` matches any characters. The default is all queues.
    pattern: Option<String>,
}

/// Explain the largest queues
#[utoipa::path(
    get,
    path = "/queues/states",
    tag = "queues",
    params(StateChoice),
    responses((status = 200, description = "The states.", body = QueueStateList))
)]
async fn list_queue_states(
    caller: Caller,
    Params(choice): Params<StateChoice>,
) -> Result<Json<QueueStateList>> {
    let request = admin::QueuesRequest {
        pattern: choice.pattern.unwrap_or_default(),
        sort: admin::Sort::Recipients.into(),
        max_items: MAX_ITEMS,
        queued_replies: true,
        ..Default::default()
    };
    let reply = caller.call(QueueStates::list, request).await?;
    let items = reply.queues.into_iter().filter_map(|queue| queue.state).map(Into::into).collect();
    let end = reply.end.unwrap_or_default();
    Ok(Json(QueueStateList { items, total: end.total, missing: each(end.missing) }))
}

impl From<backlog::QueueState> for QueueState {
    fn from(state: backlog::QueueState) -> Self {
        Self {
            trouble: state.trouble().map(backlog::Trouble::name).collect(),
            queue: state.queue,
            recipients: state.recipients,
            waiting: each(state.waiting),
            is_estimate: state.is_estimate,
            untried: state.untried,
            limit: state.limit.map(Into::into),
            drain_seconds: state.drain_s,
            expiring: state.expiring,
            oldest_seconds: state.oldest_s,
            last_error: non_empty(state.last_error),
        }
    }
}

impl From<backlog::Waiting> for WaitingGroup {
    fn from(group: backlog::Waiting) -> Self {
        Self {
            cause: group.cause().name(),
            recipients: group.recipients,
            subject: non_empty(group.subject),
            until: Time::if_set(group.until_ms),
            text: group.text,
            command: non_empty(group.command),
        }
    }
}

impl From<backlog::Limit> for BindingLimit {
    fn from(limit: backlog::Limit) -> Self {
        let (kind, per_hour) = (limit.kind().name(), limit.per_hour);
        Self { kind, name: limit.name, value: non_empty(limit.value), per_hour }
    }
}
