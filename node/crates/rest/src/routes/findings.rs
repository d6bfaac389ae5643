//! `/findings`: what is wrong with the cluster and its sending.

use axum::Json;
use convoy_admin::calls::Admin;
use convoy_proto::admin::{HealthFinding, OverviewRequest};
use serde::Serialize;
use utoipa::ToSchema;
use utoipa_axum::routes;

use crate::access::Caller;
use crate::backend::Routes;
use crate::error::Result;
use crate::operation::calling;
use crate::values::{Time, each};

pub(super) fn routes() -> Routes {
    Routes::default().routes(calling(Admin::overview, routes!(list_findings)))
}

#[derive(Serialize, ToSchema)]
struct FindingList {
    /// One sentence on the state of the cluster.
    headline: String,
    /// The most harmful first.
    items: Vec<ClusterFinding>,
}

/// A finding. Its name and subject identify it.
#[derive(Serialize, ToSchema)]
struct ClusterFinding {
    /// What is wrong, such as `SourceListed`. A name never changes.
    name: String,
    /// `warning` or `critical`.
    severity: String,
    /// The node, address, provider or other thing concerned; empty for the whole cluster.
    subject: String,
    since: Time,
    evidence: String,
    next_step: String,
    /// An estimate of the recipients that it harms; 0 if there is none.
    recipients: u64,
    /// Whether the health level leaves it out.
    advisory: bool,
    /// Set while no notifications are sent for it.
    silenced_until: Option<Time>,
}

/// List what is wrong with the cluster and its sending
#[utoipa::path(
    get,
    path = "/findings",
    tag = "queues",
    responses((status = 200, description = "The findings.", body = FindingList))
)]
async fn list_findings(caller: Caller) -> Result<Json<FindingList>> {
    let reply = caller.call(Admin::overview, OverviewRequest {}).await?;
    Ok(Json(FindingList { headline: reply.headline, items: each(reply.all_findings) }))
}

impl From<HealthFinding> for ClusterFinding {
    fn from(finding: HealthFinding) -> Self {
        Self {
            severity: finding.severity().to_owned(),
            name: finding.name,
            subject: finding.subject,
            since: Time(finding.since_ms),
            evidence: finding.evidence,
            next_step: finding.next_step,
            recipients: finding.recipients,
            advisory: finding.is_advisory,
            silenced_until: Time::if_set(finding.silenced_until_ms),
        }
    }
}
