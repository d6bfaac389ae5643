//! Collects the data for a page. Only `listqueue` and `confirmDelete` read the store, and no table
//! has more than [`MAX_ROWS`] rows.

use std::sync::Arc;
use std::time::Duration;

use convoy_config::model::monitor::{RowOrder, WebMonitor};
use convoy_proto::admin as proto;
use convoy_proto::admin::list_item::Item;
use convoy_proto::format::is_of_other_domain;
use futures_util::StreamExt as _;
use tonic::Status;

use super::request::{MailFilter, PageRequest, QueueStateFilter, Topic};
use crate::cluster::members;
use crate::node::status;
use crate::ports::Ports;
pub use crate::queues::listed::Listed;
use crate::queues::{jobs, recipients, show};
use crate::rpc::fan_out::Scope;
use crate::tls::{certificates, stats};

/// Maximum number of rows in a table.
pub const MAX_ROWS: u32 = 1000;
/// Number of recipients that `listqueue` shows without `maxitems`.
const DEFAULT_RECIPIENTS: u32 = 100;
/// How long a page may scan the store.
const SCAN_TIMEOUT: Duration = Duration::from_secs(30);

/// What surrounds the data of a page.
pub struct Frame<'a> {
    /// The request.
    pub ask: &'a PageRequest,
    /// The name of this node.
    pub host_name: &'a str,
    /// Its number.
    pub node: u64,
    /// The current time.
    pub now_ms: u64,
    /// The number of nodes in the cluster.
    pub nodes: usize,
    /// The CSRF token for command forms, if the client may give commands.
    pub token: Option<&'a str>,
}

/// The data for one page.
#[expect(missing_docs, reason = "the variants are named after their pages")]
pub enum PageData {
    Status(Box<proto::StatusReply>),
    Queues(Listed<proto::QueueRow>),
    Domains(Listed<proto::DomainRow>),
    Vmtas(Listed<proto::VmtaRow>),
    Jobs(Listed<proto::JobRow>),
    Recipients(Vec<proto::ListRow>, proto::ListDone),
    /// The recipients that a deletion would remove, with `more` if counting them took too long, and
    /// how many of them belong to another domain than the one that was named.
    Deletion(proto::ListDone, u64),
    Cluster(Box<proto::ClusterStatusReply>),
    Tls(Box<proto::TlsReply>),
    Certificates(proto::CertShowReply),
}

/// Collects the data for the requested page.
pub(super) async fn find(
    ports: &Arc<Ports>,
    ask: &PageRequest,
    defaults: &WebMonitor,
) -> Result<PageData, Status> {
    let scope = if ask.everywhere { Scope::Everywhere } else { Scope::Here };
    let max_items = rows(ask.most.unwrap_or(defaults.max_items));
    let sort = ask.sort.unwrap_or(match defaults.order {
        RowOrder::Recipients => proto::Sort::Recipients,
        RowOrder::Name => proto::Sort::Name,
        RowOrder::Size => proto::Sort::Size,
    });
    let (connected, errors) =
        (ask.only == QueueStateFilter::Connected, ask.only == QueueStateFilter::Errors);
    Ok(match ask.topic {
        Topic::Status => PageData::Status(Box::new(status::status(ports, scope).await)),
        Topic::Queues | Topic::Queue => {
            let request = queues_request(ask, sort, max_items);
            PageData::Queues(show::list_queues(ports, scope, &request).await?)
        }
        Topic::Domains => {
            let request = proto::DomainsRequest {
                connected,
                errors,
                sort: sort.into(),
                max_items,
                ..proto::DomainsRequest::default()
            };
            PageData::Domains(show::list_domains(ports, scope, &request).await)
        }
        Topic::Vmtas => {
            let request = proto::VmtasRequest { sort: sort.into(), max_items };
            PageData::Vmtas(show::list_vmtas(ports, scope, &request).await)
        }
        Topic::Jobs => {
            let request = proto::JobsRequest { sort: sort.into(), max_items };
            PageData::Jobs(jobs::by_id(ports, scope, &request).await)
        }
        Topic::Job => PageData::Jobs(job(ports, scope, &ask.mail.job_id).await),
        Topic::Recipients => queued_recipients(ports, scope, ask).await?,
        Topic::Deletion => count(ports, &ask.queue).await?,
        // One node's view of the cluster says little, so always ask all nodes.
        Topic::Cluster => {
            PageData::Cluster(Box::new(members::status(ports, Scope::Everywhere).await))
        }
        Topic::Tls => {
            let request = proto::TlsRequest { domain: String::new(), max_items };
            PageData::Tls(Box::new(stats::lately(ports, scope, &request).await))
        }
        Topic::Certificates => PageData::Certificates(certificates::show(ports, scope).await),
    })
}

fn queues_request(ask: &PageRequest, sort: proto::Sort, max_items: u32) -> proto::QueuesRequest {
    let mode = match ask.only {
        QueueStateFilter::Backoff => proto::QueueMode::Backoff,
        QueueStateFilter::All
        | QueueStateFilter::Errors
        | QueueStateFilter::Paused
        | QueueStateFilter::Connected => proto::QueueMode::Unspecified,
    };
    proto::QueuesRequest {
        pattern: ask.queue.clone(),
        connected: ask.only == QueueStateFilter::Connected,
        paused: ask.only == QueueStateFilter::Paused,
        mode: mode.into(),
        errors: ask.only == QueueStateFilter::Errors,
        sort: sort.into(),
        max_items,
        mode_events: ask.topic == Topic::Queue,
        ..proto::QueuesRequest::default()
    }
}

/// The job with exactly this id, or an empty list if it has no queued mail.
async fn job(ports: &Ports, scope: Scope, id: &str) -> Listed<proto::JobRow> {
    let Listed { mut rows, end, .. } =
        jobs::by_id(ports, scope, &proto::JobsRequest::default()).await;
    rows.retain(|row| row.id == id);
    let (count, recipients) = (rows.len() as u64, rows.iter().map(|row| row.recipients).sum());
    Listed { rows, end: proto::ListEnd { shown: count, total: count, ..end }, recipients }
}

/// The search that `listqueue` makes.
pub(super) fn list_request(ask: &PageRequest) -> proto::ListRequest {
    let MailFilter { job_id, env_id, rcpt, orig } = *ask.mail.clone();
    let queue = ask.queue.clone();
    proto::ListRequest {
        filter: Some(proto::Filter { queue, job_id, env_id, rcpt, orig, ..Default::default() }),
        max_items: rows(ask.most.unwrap_or(DEFAULT_RECIPIENTS)).into(),
        action: proto::ListAction::Show.into(),
        vmta: String::new(),
        priority: None,
        is_preview: false,
    }
}

/// Scans the store for the recipients that the request selects.
async fn queued_recipients(
    ports: &Arc<Ports>,
    scope: Scope,
    ask: &PageRequest,
) -> Result<PageData, Status> {
    let request = list_request(ask);
    // The scan stops when the stream is dropped.
    let items = recipients::list(ports, scope, request)?;
    let mut items = Box::pin(items.take_until(tokio::time::sleep(SCAN_TIMEOUT)));
    let mut found = Vec::new();
    while let Some(item) = items.next().await {
        match item?.item {
            Some(Item::Row(row)) => found.push(row),
            Some(Item::Done(done)) => return Ok(PageData::Recipients(found, done)),
            Some(Item::Examined(_)) | None => {}
        }
    }
    let seconds = SCAN_TIMEOUT.as_secs();
    Err(Status::deadline_exceeded(format!("the search took over {seconds} s: use mtactl list")))
}

/// Counts the recipients that `delete --queue` selects, on all nodes.
async fn count(ports: &Arc<Ports>, queue: &str) -> Result<PageData, Status> {
    let filter = proto::Filter { queue: queue.to_owned(), ..proto::Filter::default() };
    let request = proto::ListRequest { filter: Some(filter), ..proto::ListRequest::default() };
    let items = recipients::list(ports, Scope::Everywhere, request)?;
    let mut items = Box::pin(items.take_until(tokio::time::sleep(SCAN_TIMEOUT)));
    let (mut recipients, mut others) = (0, 0);
    while let Some(item) = items.next().await {
        match item?.item {
            Some(Item::Row(row)) => {
                recipients += 1;
                others += u64::from(is_of_other_domain(queue, &row.rcpt));
            }
            Some(Item::Done(done)) => return Ok(PageData::Deletion(done, others)),
            Some(Item::Examined(_)) | None => {}
        }
    }
    let counted = proto::ListDone { recipients, more: true, ..proto::ListDone::default() };
    Ok(PageData::Deletion(counted, others))
}

const fn rows(wanted: u32) -> u32 {
    if wanted == 0 || wanted > MAX_ROWS { MAX_ROWS } else { wanted }
}
