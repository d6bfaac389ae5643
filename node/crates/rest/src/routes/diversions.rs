//! The diversions of pools: how they are shown, and the route that overrides them.

use axum::Json;
use convoy_admin::calls::Admin;
use convoy_proto::{admin, objects};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::routes;

use super::tables::{Switched, switched};
use crate::access::Caller;
use crate::backend::Routes;
use crate::error::Result;
use crate::extract::Input;
use crate::operation::calling;
use crate::values::{Text, Time, non_empty};

pub(super) fn routes() -> Routes {
    Routes::default().routes(calling(Admin::set_diversion, routes!(set_diversion)))
}

/// How a pool treats the mail for a provider that blocks some of its members.
#[derive(Serialize, ToSchema)]
pub(super) struct Diversion {
    pool: String,
    /// The domain of the queues, or a pattern.
    domain: String,
    /// `active`, `waiting`, `stopped` or `disabled`.
    state: String,
    blocked: Vec<String>,
    /// The member that takes or took the mail of the blocked members.
    substitute: Option<String>,
    since: Time,
    evidence: String,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct DiversionOverride {
    pool: Text,
    /// A domain or the name of a rollup, where `*` matches any characters.
    domain: Text,
    /// False turns the diversion off. True restarts one that is off or has stopped.
    enabled: bool,
}

/// Turn a pool's diversion off, or restart it
#[utoipa::path(
    post,
    path = "/pools/diversion",
    tag = "queues",
    request_body = DiversionOverride,
    responses((status = 200, description = "The result.", body = Switched))
)]
async fn set_diversion(
    caller: Caller,
    Input(body): Input<DiversionOverride>,
) -> Result<Json<Switched>> {
    let (pool, domain, enabled) = (body.pool.0, body.domain.0, body.enabled);
    let request = admin::SetDiversionRequest { pool, domain, enabled };
    switched(caller.call(Admin::set_diversion, request).await?)
}

impl From<objects::Diversion> for Diversion {
    fn from(diversion: objects::Diversion) -> Self {
        Self {
            state: diversion.state_name().to_owned(),
            pool: diversion.pool,
            domain: diversion.provider,
            blocked: diversion.blocked,
            substitute: non_empty(diversion.substitute),
            since: Time(diversion.since),
            evidence: diversion.evidence,
        }
    }
}
