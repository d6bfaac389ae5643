//! The standard gRPC health service.
//!
//! The node as a whole (the empty service name) and the submission service are healthy while the
//! node accepts mail, like `/health/ready`. The other services are healthy whenever they answer.

use std::sync::Arc;
use std::time::Duration;

use convoy_admin::{Ports, own_refusal};
use futures_util::StreamExt as _;
use futures_util::stream::{self, BoxStream};
use tonic::{Request, Response, Status};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_server::Health;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

/// How often a `Watch` call looks for a change.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The service whose health is the node's readiness to accept mail.
const SUBMISSION: &str = "convoy.submission.v1.Submission";

/// Convoy's services that are meant for clients. The others are protocols between nodes.
pub(super) const PUBLIC: [&str; 21] = [
    "convoy.addresses.v1.Addresses",
    "convoy.admin.v1.Admin",
    "convoy.backlog.v1.QueueStates",
    "convoy.backup.v1.Backups",
    "convoy.controllers.v1.Controllers",
    "convoy.deferrals.v1.Deferrals",
    "convoy.erasure.v1.Erasures",
    "convoy.events.v1.MessageEvents",
    "convoy.jobs.v1.Jobs",
    "convoy.lookups.v1.Lookups",
    "convoy.machine.v1.Machines",
    "convoy.notifications.v1.Notifications",
    "convoy.objects.v1.Credentials",
    "convoy.objects.v1.SigningKeys",
    "convoy.objects.v1.SuppressionEntries",
    "convoy.objects.v1.Suppressions",
    "convoy.objects.v1.Tenants",
    "convoy.senders.v1.Senders",
    SUBMISSION,
    "convoy.warmup.v1.WarmUps",
    "convoy.webhooks.v1.Webhooks",
];

#[derive(Clone)]
pub(super) struct NodeHealth(pub(super) Arc<Ports>);

impl NodeHealth {
    fn status(&self, service: &str) -> ServingStatus {
        match service {
            "" | SUBMISSION if own_refusal(&self.0).is_some() => ServingStatus::NotServing,
            _ if service.is_empty() || PUBLIC.contains(&service) => ServingStatus::Serving,
            _ => ServingStatus::ServiceUnknown,
        }
    }

    /// Waits until the status of a service differs from `last`.
    async fn next_status(&self, service: &str, last: Option<ServingStatus>) -> ServingStatus {
        loop {
            let status = self.status(service);
            if last != Some(status) {
                return status;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

#[tonic::async_trait]
impl Health for NodeHealth {
    async fn check(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        self.0.meta.health().note_readiness_check();
        match self.status(&request.get_ref().service) {
            ServingStatus::ServiceUnknown => Err(Status::not_found("there is no such service")),
            status => Ok(Response::new(HealthCheckResponse { status: status.into() })),
        }
    }

    type WatchStream = BoxStream<'static, Result<HealthCheckResponse, Status>>;

    async fn watch(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let start = (self.clone(), request.into_inner().service, None);
        let changes = stream::unfold(start, |(health, service, last)| async move {
            let status = health.next_status(&service, last).await;
            let item = Ok(HealthCheckResponse { status: status.into() });
            Some((item, (health, service, Some(status))))
        });
        Ok(Response::new(changes.boxed()))
    }
}
