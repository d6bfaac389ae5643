//! `/deferrals`: whose mail the providers defer.

use std::num::NonZeroU16;

use axum::Json;
use convoy_admin::calls::Deferrals;
use convoy_proto::deferrals as proto;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::routes;

use super::tables::MissingNode;
use crate::access::Caller;
use crate::backend::Routes;
use crate::error::Result;
use crate::extract::Params;
use crate::operation::calling;
use crate::values::{Text, each, non_empty};

const DEFAULT_MAX_ITEMS: u16 = 100;

pub(super) fn routes() -> Routes {
    Routes::default().routes(calling(Deferrals::show, routes!(show_deferrals)))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct DeferralQuery {
    /// A domain, a rollup or a pattern with `*`. A domain also selects its rollup.
    #[param(value_type = Option<String>, min_length = 1)]
    provider: Option<Text>,
    /// The most items of each table; 100 by default.
    #[param(value_type = Option<u32>, minimum = 1, maximum = 65535)]
    max_items: Option<NonZeroU16>,
}

#[derive(Serialize, ToSchema)]
struct DeferralTables {
    providers: DeferralTable,
    /// A message counts for the domain of its From field and for that of its envelope sender.
    senders: DeferralTable,
    jobs: DeferralTable,
    tenants: DeferralTable,
    missing: Vec<MissingNode>,
}

#[derive(Serialize, ToSchema)]
struct DeferralTable {
    /// Those with the most deferrals first.
    items: Vec<DeferralRow>,
    /// The number of items without `max_items`.
    total: u64,
}

/// Counts of recipients. Every attempt counts.
#[derive(Serialize, ToSchema)]
struct DeferralRow {
    /// Null for mail without a job or tenant.
    name: Option<String>,
    /// The tenant of a job.
    tenant: Option<String>,
    attempts: u64,
    delivered: u64,
    deferred: u64,
    bounced: u64,
    /// The part of the attempts that was deferred, from 0 to 1.
    deferred_share: f64,
    /// Those with the most deferrals first.
    causes: Vec<DeferralCause>,
}

#[derive(Serialize, ToSchema)]
struct DeferralCause {
    /// A cause of the directive `reply-cause`, or `no-reply`.
    cause: String,
    /// What the replies are about, if they say so.
    scope: Option<String>,
    deferred: u64,
    bounced: u64,
}

/// Show the last hour's deferrals by provider, sender domain, job and tenant
#[utoipa::path(
    get,
    path = "/deferrals",
    tag = "queues",
    params(DeferralQuery),
    responses((status = 200, description = "The counts of all nodes.", body = DeferralTables))
)]
async fn show_deferrals(
    caller: Caller,
    Params(query): Params<DeferralQuery>,
) -> Result<Json<DeferralTables>> {
    let request = proto::ShowDeferralsRequest {
        provider: Text::or_empty(query.provider),
        max_items: query.max_items.map_or(DEFAULT_MAX_ITEMS, NonZeroU16::get).into(),
    };
    let reply = caller.call(Deferrals::show, request).await?;
    Ok(Json(DeferralTables {
        providers: table(reply.providers),
        senders: table(reply.senders),
        jobs: table(reply.jobs),
        tenants: table(reply.tenants),
        missing: each(reply.missing),
    }))
}

fn table(table: Option<proto::Table>) -> DeferralTable {
    let proto::Table { rows, total } = table.unwrap_or_default();
    DeferralTable { items: each(rows), total }
}

impl From<proto::Row> for DeferralRow {
    fn from(row: proto::Row) -> Self {
        let proto::Row { name, tenant, delivered, deferred, bounced, causes, .. } = row;
        let attempts = delivered + deferred + bounced;
        Self {
            name: non_empty(name),
            tenant: non_empty(tenant),
            attempts,
            delivered,
            deferred,
            bounced,
            deferred_share: deferred as f64 / attempts.max(1) as f64,
            causes: each(causes),
        }
    }
}

impl From<proto::CauseCount> for DeferralCause {
    fn from(proto::CauseCount { cause, scope, deferred, bounced }: proto::CauseCount) -> Self {
        Self { cause, scope: non_empty(scope), deferred, bounced }
    }
}
