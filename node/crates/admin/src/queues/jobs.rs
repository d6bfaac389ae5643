//! The calls that list jobs, and the `Jobs` service, which also controls the jobs of one tenant.

use std::collections::BTreeMap;
use std::sync::Arc;

use convoy_proto::admin::job_item::Item;
use convoy_proto::admin::{
    JobItem, JobRow, JobsRequest, Missing, PauseAwaitReply, PauseAwaitRequest, PauseRequest,
    SwitchReply,
};
use convoy_proto::jobs::jobs_client::JobsClient;
use convoy_proto::jobs::{
    ControlReply, ControlRequest, ListJobsReply, ListJobsRequest, ListedJob, MailState,
    PauseJobRequest, TenantMail,
};
use convoy_proto::objects::PauseTarget;
use convoy_state::meta::queue_pattern::PauseMatcher;
use tokio::sync::Semaphore;
use tonic::{Request, Status};

use super::listed::Listed;
use super::show::{send, sort_and_truncate};
use super::{own_mail, pause};
use crate::actions::Action;
use crate::cluster::members::Leaders;
use crate::ports::Ports;
use crate::rpc::fan_out::{self, Connection, Scope};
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
        let PauseJobRequest { tenant, id, reason, duration_ms } = request.into_inner();
        let request =
            PauseRequest { target: PauseTarget::Job.into(), name: id, reason, duration_ms };
        action.run(pause::pause(&self.ports, request, Some(tenant), author)).await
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

/// Which jobs are listed, and whether those of different tenants stay apart.
#[derive(Clone, Copy)]
enum Grouping<'a> {
    /// One row for each id, without a tenant.
    ById,
    /// One row for each tenant and id, optionally of only this tenant.
    ByTenant(Option<&'a str>),
}

/// The jobs of the nodes in `scope`, ordered by name, and the nodes that did not answer.
async fn sum(ports: &Ports, scope: Scope, by: Grouping<'_>) -> (Vec<ListedJob>, Vec<Missing>) {
    let leaders = Leaders::of_every_node(ports, scope).await;
    let others = leaders.read_others(ports, scope, |it| jobs_of(it, by));
    let ((), (others, missing)) = tokio::join!(ports.queue.counted(), others);
    let own = ports.queue.tenant_jobs().into_iter();
    let missing = leaders.gaps(ports, missing).await;
    let own = own.map(|(job, it)| (job.tenant, job.id, it.recipients, it.bytes));
    let others = others.into_iter().flat_map(|(_, jobs)| jobs);
    let others = others.map(|job| (job.tenant, job.id, job.recipients, job.bytes));
    let mut sums: BTreeMap<(String, String), (u64, u64)> = BTreeMap::new();
    for (tenant, id, recipients, bytes) in own.chain(others) {
        let tenant = match by {
            Grouping::ById => String::new(),
            Grouping::ByTenant(Some(only)) if only != tenant => continue,
            Grouping::ByTenant(_) => tenant,
        };
        let sum = sums.entry((tenant, id)).or_default();
        *sum = (sum.0 + recipients, sum.1 + bytes);
    }
    let pauses = PauseMatcher::new(&ports.queue.pause_rules());
    let rows = sums.into_iter().map(|((tenant, id), (recipients, bytes))| {
        let paused = match by {
            Grouping::ById => pauses.is_job_paused(&id),
            Grouping::ByTenant(_) => pauses.is_tenant_job_paused(&tenant, &id),
        };
        ListedJob { tenant, id, recipients, bytes, paused }
    });
    (rows.collect(), missing)
}

/// Another node's jobs. A node of release 0.2.0 has only the call without tenants.
async fn jobs_of(node: Connection, by: Grouping<'_>) -> Result<Vec<ListedJob>, Status> {
    if let Grouping::ByTenant(tenant) = by {
        let request = ListJobsRequest { tenant: tenant.map(str::to_owned), ..Default::default() };
        let mut client = JobsClient::new(node).max_decoding_message_size(fan_out::MAX_REPLY_BYTES);
        return Ok(client.list(request).await?.into_inner().jobs);
    }
    let items = fan_out::admin_client(node).jobs(JobsRequest::default()).await?.into_inner();
    let job = |item: JobItem| match item.item? {
        Item::Row(JobRow { id, recipients, bytes, paused }) => {
            Some(ListedJob { tenant: String::new(), id, recipients, bytes, paused })
        }
        Item::End(_) => None,
    };
    Ok(fan_out::collect(items).await?.into_iter().filter_map(job).collect())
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
