//! Asks the node for the names that exist.

use std::time::Duration;

use convoy_proto::admin::list_item::Item;
use convoy_proto::admin::{
    self, ClusterStatusRequest, DisabledSourcesRequest, Filter, ListEnd, OperatorListRequest,
    PausesRequest, QueuesRequest, RatesBy, RatesRequest, Sort,
};
use convoy_proto::jobs::ListJobsRequest;
use convoy_proto::jobs::jobs_client::JobsClient;
use convoy_proto::objects::credentials_client::CredentialsClient;
use convoy_proto::objects::signing_keys_client::SigningKeysClient;
use convoy_proto::objects::tenants_client::TenantsClient;
use convoy_proto::objects::{ListRequest, PauseTarget};
use convoy_proto::webhooks::webhooks_client::WebhooksClient;
use tokio::time::timeout;
use tonic::Status;

use super::nearest::{Known, queue_pattern};
use crate::cli::names::{Kind, Name};
use crate::client::{Client, Connection, admin_client};
use crate::commands::address;
use crate::commands::queues::fetch_queues;
use crate::error::Error;

/// The most names of one kind that are read, and the most in one page of objects.
const NAMES_MAX: u32 = 10_000;
const PAGE_SIZE: u32 = 1000;
/// The most recipients of rollups whose domains are read, and the time for that.
const SAMPLE_MAX: u64 = 200;
const SAMPLE_TIME: Duration = Duration::from_millis(500);

/// The candidates for `name`. `None` if it is a queue pattern that matches a queue with mail.
pub(super) async fn fetch(connection: &Connection, name: &Name) -> Result<Option<Known>, Error> {
    let mut client = admin_client(connection.clone());
    if let Some((domain, vmta)) = queue_pattern(name) {
        return Box::pin(queues(&mut client, format!("{domain}/{vmta}"))).await;
    }
    let names = match name.kind {
        Kind::Job => return Ok(Some(jobs(connection).await?)),
        Kind::PausedQueue => pauses(&mut client, PauseTarget::Queue).await?,
        Kind::PausedJob => pauses(&mut client, PauseTarget::Job).await?,
        Kind::DisabledSource => {
            let reply = client.disabled_sources(DisabledSourcesRequest::default()).await?;
            reply.into_inner().sources.into_iter().map(|it| it.source).collect()
        }
        Kind::Node => {
            let reply = client.cluster_status(ClusterStatusRequest {}).await?;
            reply.into_inner().members.into_iter().map(|it| it.name).collect()
        }
        Kind::Operator => {
            let reply = client.operator_list(OperatorListRequest::default()).await?;
            reply.into_inner().passes.into_iter().map(|it| it.name).collect()
        }
        Kind::FloatingAddress => {
            let ranges = address::fetch(connection.clone()).await?.into_iter();
            ranges.flat_map(|it| it.addresses.into_iter().chain([it.group])).collect()
        }
        kind => return Ok(Some(Box::pin(objects(connection, kind)).await?)),
    };
    Ok(Some(Known { names, is_complete: true }))
}

fn is_whole(end: &ListEnd) -> bool {
    end.missing.is_empty() && end.shown >= end.total
}

/// The node matches the pattern, because only it knows which domains share a queue.
async fn queues(client: &mut Client, pattern: String) -> Result<Option<Known>, Error> {
    let largest = QueuesRequest { sort: Sort::Recipients.into(), ..QueuesRequest::default() };
    let request = QueuesRequest { pattern, max_items: 1, ..largest.clone() };
    let (matching, end) = fetch_queues(client, request).await?;
    if !matching.is_empty() {
        return Ok(None);
    }
    let (rows, _) = fetch_queues(client, QueuesRequest { max_items: NAMES_MAX, ..largest }).await?;
    let mut names: Vec<_> = rows.into_iter().map(|row| row.name).collect();
    if names.iter().any(|name| name.contains(".rollup/")) {
        // The sample is optional: it needs the role `operator`, and scans the queue.
        let _partial = timeout(SAMPLE_TIME, add_rollup_domains(client, &mut names)).await;
    }
    let by = RatesBy::Queue.into();
    let recent = client.rates(RatesRequest { pattern: String::new(), by, max_items: NAMES_MAX });
    let recent = recent.await?.into_inner().rates.into_iter().map(|rate| rate.name);
    names.extend(recent.filter(|name| !name.contains('*')));
    Ok(Some(Known { names, is_complete: is_whole(&end) }))
}

/// Adds the domains of some recipients in rollups, each as if it had a queue of its own.
async fn add_rollup_domains(client: &mut Client, names: &mut Vec<String>) -> Result<(), Status> {
    let filter = Some(Filter { queue: "*.rollup/*".to_owned(), ..Filter::default() });
    let request = admin::ListRequest { filter, max_items: SAMPLE_MAX, ..Default::default() };
    let mut items = client.list(request).await?.into_inner();
    while let Some(item) = items.message().await? {
        if let Some(Item::Row(row)) = item.item
            && let Some((_, domain)) = row.rcpt.rsplit_once('@')
            && let Some((_, vmta)) = row.queue.rsplit_once('/')
        {
            names.push(format!("{}/{vmta}", domain.to_lowercase()));
        }
    }
    Ok(())
}

async fn jobs(connection: &Connection) -> Result<Known, Status> {
    let sort = Sort::Recipients.into();
    let request = ListJobsRequest { tenant: None, sort, max_items: NAMES_MAX };
    let reply = JobsClient::new(connection.clone()).list(request).await?.into_inner();
    let is_complete = reply.end.as_ref().is_some_and(is_whole);
    Ok(Known { names: reply.jobs.into_iter().map(|job| job.id).collect(), is_complete })
}

async fn pauses(client: &mut Client, target: PauseTarget) -> Result<Vec<String>, Status> {
    let all = client.pauses(PausesRequest {}).await?.into_inner().pauses;
    Ok(all.into_iter().filter(|pause| pause.target() == target).map(|pause| pause.name).collect())
}

async fn objects(connection: &Connection, kind: Kind) -> Result<Known, Status> {
    let (mut names, mut page_token) = (Vec::new(), String::new());
    for _ in 0..NAMES_MAX / PAGE_SIZE {
        let request = ListRequest { page_token, page_size: PAGE_SIZE, ..ListRequest::default() };
        page_token = add_page(connection.clone(), kind, request, &mut names).await?;
        if page_token.is_empty() {
            break;
        }
    }
    Ok(Known { names, is_complete: page_token.is_empty() })
}

/// Adds the names in a page of objects, and returns the token of the next page.
async fn add_page(
    connection: Connection,
    kind: Kind,
    request: ListRequest,
    names: &mut Vec<String>,
) -> Result<String, Status> {
    Ok(match kind {
        Kind::Tenant => {
            let page = TenantsClient::new(connection).list(request).await?.into_inner();
            names.extend(page.tenants.into_iter().map(|it| it.name));
            page.next_page_token
        }
        Kind::User => {
            let page = CredentialsClient::new(connection).list_users(request).await?.into_inner();
            names.extend(page.users.into_iter().map(|it| it.name));
            page.next_page_token
        }
        Kind::ApiKey => {
            let mut client = CredentialsClient::new(connection);
            let page = client.list_api_keys(request).await?.into_inner();
            names.extend(page.keys.into_iter().map(|it| it.name));
            page.next_page_token
        }
        Kind::DkimKey => {
            let page = SigningKeysClient::new(connection).list(request).await?.into_inner();
            names.extend(page.keys.into_iter().map(|it| it.name));
            page.next_page_token
        }
        Kind::Webhook => {
            let page = WebhooksClient::new(connection).list(request).await?.into_inner();
            names.extend(page.webhooks.into_iter().map(|it| it.name));
            page.next_page_token
        }
        other => return Err(Status::internal(format!("{other:?} is not a kind of object"))),
    })
}
