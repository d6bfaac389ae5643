//! The calls that list jobs, and the `Jobs` service, which also controls the jobs of one tenant.

use std::sync::Arc;

use convoy_proto::admin::job_item::Item;
use convoy_proto::admin::{
    JobItem, JobRow, JobsRequest, PauseAwaitReply, PauseAwaitRequest, PauseRequest, SwitchReply,
};
use convoy_proto::jobs::{
    ControlReply, ControlRequest, ListJobsReply, ListJobsRequest, ListedJob, MailState,
    PauseJobRequest, TenantMail,
};
use convoy_proto::objects::PauseTarget;
use tokio::sync::Semaphore;
use tonic::Request;

use super::job_sums::{Grouping, sum};
use super::listed::Listed;
use super::show::{send, sort_and_truncate};
use super::{own_mail, pause};
use crate::actions::Action;
use crate::ports::Ports;
use crate::rpc::fan_out::Scope;
use crate::rpc::gate::Turn;
use crate::rpc::reply::{Reply, Stream, reply};

/// The most cancellations that scan the queue at a time. The others wait, with their mail paused.
const MAX_SCANS: usize = 2;

/// The service of a node's admin API for the jobs of tenants.
pub struct Service {
    pub(crate) ports: Arc<Ports>,
    scans: Arc<Semaphore>,
}

impl Service {
    /// Creates the service on top of `ports`.
    #[must_use]
    pub fn new(ports: Arc<Ports>) -> Self {
        Self { ports, scans: Arc::new(Semaphore::new(MAX_SCANS)) }
    }

    pub(crate) async fn list(&self, request: Request<ListJobsRequest>) -> Reply<ListJobsReply> {
        let scope = Scope::of(&request);
        let ListJobsRequest { tenant, sort, max_items } = request.into_inner();
        let (by, order) = (Grouping::ByTenant(tenant.as_deref()), JobsRequest { sort, max_items });
        let Listed { rows, end, .. } = list(&self.ports, scope, by, &order).await;
        Ok(ListJobsReply { jobs: rows, end: Some(end) }.into())
    }

    pub(crate) async fn pause(&self, request: Request<PauseJobRequest>) -> Reply<SwitchReply> {
        let action = Action::begin(&self.ports, "pause job", &request).await;
        let author = action.author();
        let PauseJobRequest { tenant, id, reason, duration_ms, is_exact } = request.into_inner();
        let request =
            PauseRequest { target: PauseTarget::Job.into(), name: id, reason, duration_ms };
        action.run(pause::pause(&self.ports, request, (Some(tenant), is_exact), author)).await
    }

    pub(crate) async fn pause_await(
        &self,
        request: Request<PauseJobRequest>,
    ) -> Reply<PauseAwaitReply> {
        let PauseJobRequest { tenant, id, .. } = request.into_inner();
        let request = PauseAwaitRequest { rule: id, is_job: true };
        reply(pause::applied_here(&self.ports, &request, Some(&tenant))).await
    }

    pub(crate) async fn show(&self, request: Request<TenantMail>) -> Reply<MailState> {
        let scope = Scope::of(&request);
        reply(own_mail::show(&self.ports, scope, request.into_inner())).await
    }

    pub(crate) async fn control(&self, request: Request<ControlRequest>) -> Reply<ControlReply> {
        let turn = request.extensions().get::<Turn>().cloned();
        let action = Action::begin(&self.ports, "self-service", &request).await;
        let (author, request) = (action.author(), request.into_inner());
        action.run(own_mail::control(&self.ports, &self.scans, turn, request, author)).await
    }
}

async fn list(
    ports: &Ports,
    scope: Scope,
    by: Grouping<'_>,
    order: &JobsRequest,
) -> Listed<ListedJob> {
    let (rows, missing) = sum(ports, scope, by).await;
    sort_and_truncate(rows, order.sort(), order.max_items, missing, |it| (it.recipients, it.bytes))
}

/// The jobs by id alone, sorted and truncated as requested.
pub(crate) async fn by_id(ports: &Ports, scope: Scope, request: &JobsRequest) -> Listed<JobRow> {
    let Listed { rows, end, recipients } = list(ports, scope, Grouping::ById, request).await;
    let row =
        |ListedJob { id, recipients, bytes, paused, .. }| JobRow { id, recipients, bytes, paused };
    Listed { rows: rows.into_iter().map(row).collect(), end, recipients }
}

/// Handles `Admin.Jobs`.
pub(crate) async fn stream(ports: &Ports, scope: Scope, request: &JobsRequest) -> Stream<JobItem> {
    let item = |item| JobItem { item: Some(item) };
    let listed = by_id(ports, scope, request).await;
    send(listed, move |row| item(Item::Row(row)), move |end| item(Item::End(end)))
}
