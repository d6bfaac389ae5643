//! Pauses with an author, a reason and an end.

use std::num::NonZeroU64;

use axum::Json;
use convoy_admin::calls::{Admin, Jobs, Senders};
use convoy_proto::admin as proto;
use convoy_proto::jobs::PauseJobRequest;
use convoy_proto::objects::{self, PauseTarget};
use convoy_proto::senders::PauseUserRequest;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::routes;

use super::tables::{Switched, switched};
use crate::access::Caller;
use crate::backend::Routes;
use crate::error::{Error, Result};
use crate::extract::Input;
use crate::operation::calling;
use crate::values::{Text, Time, each, int64, non_empty};

pub(super) fn routes() -> Routes {
    Routes::default()
        .routes(calling(Admin::pauses, routes!(list_pauses)))
        .routes(calling(Admin::pause, routes!(add_pause)))
}

#[derive(Clone, Copy, Deserialize, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum PauseKind {
    Queue,
    Job,
    Tenant,
    User,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewPause {
    kind: PauseKind,
    /// A queue pattern, a job pattern or the name of a tenant or an SMTP user.
    name: Text,
    /// Only for a job: pause only this tenant's. The empty name stands for mail without a tenant.
    tenant: Option<String>,
    /// One line of up to 300 bytes.
    reason: Option<Text>,
    /// At most a year. By default, the pause lasts until it is resumed.
    #[schema(value_type = Option<u64>, minimum = 1)]
    #[serde(default, deserialize_with = "int64")]
    duration_seconds: Option<NonZeroU64>,
}

#[derive(Serialize, ToSchema)]
struct Pause {
    kind: PauseKind,
    name: String,
    /// Set if only this tenant's jobs are paused. The empty name stands for mail without a tenant.
    /// If a circuit breaker has set the pause, `name` is no pattern.
    tenant: Option<String>,
    /// Whether this is the suspension of a tenant, which also stops its submissions.
    suspended: bool,
    /// Unknown for a pause that was set before the upgrade to format 2.
    author: Option<String>,
    since: Option<Time>,
    until: Option<Time>,
    reason: Option<String>,
}

#[derive(Serialize, ToSchema)]
struct Pauses {
    /// At most 5,000.
    items: Vec<Pause>,
    total: u64,
}

/// List pauses
#[utoipa::path(
    get,
    path = "/pauses",
    tag = "queues",
    responses((status = 200, description = "The pauses of all kinds.", body = Pauses))
)]
async fn list_pauses(caller: Caller) -> Result<Json<Pauses>> {
    let reply = caller.call(Admin::pauses, proto::PausesRequest {}).await?;
    Ok(Json(Pauses { items: each(reply.pauses), total: reply.total }))
}

/// Pause queues, jobs, a tenant or a user, with a reason or for a time
#[utoipa::path(
    post,
    path = "/pauses",
    tag = "queues",
    request_body = NewPause,
    responses((status = 200, description = "The result.", body = Switched))
)]
async fn add_pause(caller: Caller, Input(body): Input<NewPause>) -> Result<Json<Switched>> {
    let (name, reason) = (body.name.0, Text::or_empty(body.reason));
    let duration_ms = body.duration_seconds.map_or(0, |it| it.get().saturating_mul(1000));
    let target = match (body.kind, body.tenant) {
        (PauseKind::Job, Some(tenant)) => {
            let request =
                PauseJobRequest { tenant, id: name, reason, duration_ms, is_exact: false };
            return switched(caller.call(Jobs::pause, request).await?);
        }
        (_, Some(_)) => return Err(Error::invalid("only the pause of a job can have a `tenant`")),
        (PauseKind::User, None) => {
            let request = PauseUserRequest { name, reason, duration_ms };
            return switched(caller.call(Senders::pause_user, request).await?);
        }
        (PauseKind::Queue, None) => PauseTarget::Queue,
        (PauseKind::Job, None) => PauseTarget::Job,
        (PauseKind::Tenant, None) => PauseTarget::Tenant,
    };
    let request = proto::PauseRequest { target: target.into(), name, reason, duration_ms };
    switched(caller.call(Admin::pause, request).await?)
}

impl From<objects::Pause> for Pause {
    fn from(pause: objects::Pause) -> Self {
        let target = pause.target();
        let note = pause.note.unwrap_or_default();
        Self {
            kind: match target {
                PauseTarget::User | PauseTarget::RevokedUser => PauseKind::User,
                PauseTarget::Unspecified | PauseTarget::Queue => PauseKind::Queue,
                PauseTarget::Job | PauseTarget::OwnJob | PauseTarget::OwnTransmission => {
                    PauseKind::Job
                }
                PauseTarget::Tenant | PauseTarget::SuspendedTenant => PauseKind::Tenant,
            },
            name: pause.name,
            tenant: pause.tenant,
            suspended: target == PauseTarget::SuspendedTenant,
            author: non_empty(note.author),
            since: Time::if_set(note.since),
            until: Time::if_set(note.until),
            reason: non_empty(note.reason),
        }
    }
}
