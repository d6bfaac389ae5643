//! Collects the data for a page. Nothing is read from the store, and no table has more than
//! [`MAX_ROWS`] rows.

use convoy_config::model::monitor::{RowOrder, WebMonitor};
use convoy_proto::admin as proto;
use tonic::Status;

use super::request::{PageRequest, QueueStateFilter, Topic};
use crate::cluster::members;
use crate::node::status;
use crate::queues::show::{self, Listed};
use crate::rpc::fan_out::Scope;
use crate::service::Ports;
use crate::tls::{certificates, stats};

/// Maximum number of rows in a table.
pub(super) const MAX_ROWS: u32 = 1000;

/// The data for one page.
pub(super) enum PageData {
    Status(Box<proto::StatusReply>),
    Queues(Listed<proto::QueueRow>),
    Domains(Listed<proto::DomainRow>),
    Vmtas(Listed<proto::VmtaRow>),
    Jobs(Listed<proto::JobRow>),
    Cluster(Box<proto::ClusterStatusReply>),
    Tls(Box<proto::TlsReply>),
    Certificates(proto::CertShowReply),
}

/// Collects the data for the requested page.
pub(super) async fn find(
    ports: &Ports,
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
            let mode = match ask.only {
                QueueStateFilter::Backoff => proto::QueueMode::Backoff,
                QueueStateFilter::All
                | QueueStateFilter::Errors
                | QueueStateFilter::Paused
                | QueueStateFilter::Connected => proto::QueueMode::Unspecified,
            };
            let request = proto::QueuesRequest {
                pattern: ask.queue.clone(),
                connected,
                paused: ask.only == QueueStateFilter::Paused,
                mode: mode.into(),
                errors,
                sort: sort.into(),
                max_items,
                mode_events: ask.topic == Topic::Queue,
                ..proto::QueuesRequest::default()
            };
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
            PageData::Jobs(show::list_jobs(ports, scope, &request).await)
        }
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

const fn rows(wanted: u32) -> u32 {
    if wanted == 0 || wanted > MAX_ROWS { MAX_ROWS } else { wanted }
}
