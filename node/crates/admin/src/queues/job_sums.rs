//! Adds up the queued mail of each job over the nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_proto::admin::job_item::Item;
use convoy_proto::admin::{JobItem, JobRow, JobsRequest, Missing};
use convoy_proto::jobs::jobs_client::JobsClient;
use convoy_proto::jobs::{ListJobsRequest, ListedJob};
use convoy_state::meta::queue_pattern::PauseMatcher;
use convoy_state::sample::SampleSize;
use tonic::Status;

use crate::cluster::members::Leaders;
use crate::ports::Ports;
use crate::rpc::fan_out::{self, Connection, Scope};

/// How much of each paused queue is read, and how long all of that may take.
const SAMPLE: SampleSize = SampleSize { keys: 1000, rows: 100 };
const SAMPLING_TIME: Duration = Duration::from_millis(200);

/// Which jobs are listed, and whether those of different tenants stay apart.
#[derive(Clone, Copy)]
pub(super) enum Grouping<'a> {
    /// One row for each id, without a tenant.
    ById,
    /// One row for each tenant and id, optionally of only this tenant.
    ByTenant(Option<&'a str>),
}

/// The jobs of the nodes in `scope`, ordered by name, and the nodes that did not answer.
pub(super) async fn sum(
    ports: &Ports,
    scope: Scope,
    by: Grouping<'_>,
) -> (Vec<ListedJob>, Vec<Missing>) {
    let leaders = Leaders::of_every_node(ports, scope).await;
    let others = leaders.read_others(ports, scope, |it| jobs_of(it, by));
    let ((), (others, missing)) = tokio::join!(ports.queue.counted(), others);
    let own = ports.queue.tenant_jobs().into_iter();
    let missing = leaders.gaps(ports, missing).await;
    let own = own.map(|(job, it)| (job.tenant, job.id, it.recipients, it.bytes));
    let pauses = PauseMatcher::new(&ports.queue.pause_rules());
    let mut in_paused = in_paused_queues(ports, &pauses).await;
    let flagged = others.iter().flat_map(|(_, jobs)| jobs).filter(|it| it.is_queue_paused);
    in_paused.extend(flagged.map(|it| (it.tenant.clone(), it.id.clone())));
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
    let rows = sums.into_iter().map(|(job, (recipients, bytes))| {
        let (is_queue_paused, (tenant, id)) = (in_paused.contains(&job), job);
        let is_tenant_held = pauses.is_tenant_held(&tenant);
        let paused = match by {
            Grouping::ById => pauses.is_job_paused(&id),
            Grouping::ByTenant(_) => pauses.is_tenant_job_paused(&tenant, &id),
        };
        ListedJob { tenant, id, recipients, bytes, paused, is_tenant_held, is_queue_paused }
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
            Some(ListedJob { id, recipients, bytes, paused, ..ListedJob::default() })
        }
        Item::End(_) => None,
    };
    Ok(fan_out::collect(items).await?.into_iter().filter_map(job).collect())
}

/// The tenants and jobs that samples of this node's paused queues have.
async fn in_paused_queues(ports: &Ports, pauses: &PauseMatcher) -> BTreeSet<(String, String)> {
    let mut found = BTreeSet::new();
    let sampling = async {
        for (queue, _) in ports.queue.queues().iter().filter(|it| pauses.paused_by(&it.0).is_some())
        {
            let sample = ports.queue.sample(queue, Timestamp::now(), SAMPLE).await;
            let all = sample.into_iter().map(|it| it.message.envelope);
            found.extend(all.filter_map(|it| Some((it.tenant.unwrap_or_default(), it.job?))));
        }
    };
    let _cut_short = tokio::time::timeout(SAMPLING_TIME, sampling).await;
    found
}
