//! The `Lookups` service: the history, single messages and the statistics, for all tenants or as
//! one tenant may see them.

mod message;

use std::sync::Arc;
use std::time::Duration;

use convoy_schema::admin::{HistoryReply, Timeline};
use convoy_schema::delays::{DelaysReply, DelaysRequest};
use convoy_schema::lookups::lookups_server::Lookups;
use convoy_schema::lookups::{
    FoundMessage, MessageLookup, ReportReply, ReportRequest, SearchRequest, StatisticsReply,
    StatisticsRequest,
};
use tonic::{Request, Status};

use crate::accounting::history;
use crate::ports::Ports;
use crate::rpc::fan_out::{self, Scope};
use crate::rpc::reply::{Reply, reply};

/// How long a read of the history may take, including the wait for its turn.
const DEADLINE: Duration = Duration::from_secs(15);

/// The service of a node's admin API that reports what became of mail.
pub struct Service {
    ports: Arc<Ports>,
}

impl Service {
    /// Creates the service on top of `ports`.
    #[must_use]
    pub const fn new(ports: Arc<Ports>) -> Self {
        Self { ports }
    }
}

#[tonic::async_trait]
impl Lookups for Service {
    async fn search(&self, request: Request<SearchRequest>) -> Reply<HistoryReply> {
        let scope = Scope::of(&request);
        reply(search(&self.ports, scope, request.into_inner())).await
    }

    async fn message(&self, request: Request<MessageLookup>) -> Reply<FoundMessage> {
        let scope = Scope::of(&request);
        reply(message::find(&self.ports, scope, request.into_inner())).await
    }

    async fn delays(&self, request: Request<DelaysRequest>) -> Reply<DelaysReply> {
        let scope = Scope::of(&request);
        reply(in_time(Box::pin(history::delays(&self.ports, scope, request.into_inner())))).await
    }

    async fn statistics(&self, request: Request<StatisticsRequest>) -> Reply<StatisticsReply> {
        let scope = Scope::of(&request);
        let read = Box::pin(history::statistics(&self.ports, scope, request.into_inner()));
        reply(in_time(read)).await
    }

    async fn report(&self, request: Request<ReportRequest>) -> Reply<ReportReply> {
        let scope = Scope::of(&request);
        let read = Box::pin(history::report(&self.ports, scope, request.into_inner()));
        reply(in_time(read)).await
    }
}

async fn in_time<T>(read: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    let result = tokio::time::timeout(DEADLINE, read).await;
    result.unwrap_or_else(|_| Err(fan_out::timed_out(DEADLINE)))
}

async fn search(
    ports: &Ports,
    scope: Scope,
    request: SearchRequest,
) -> Result<HistoryReply, Status> {
    let query = request.query.unwrap_or_default();
    let tenant = query.tenant.trim().to_owned();
    let mut found =
        in_time(Box::pin(history::search_filtered(ports, scope, query, request.filter))).await?;
    found.timelines.retain(|timeline| is_visible(timeline, &tenant, request.not_before_ms));
    Ok(found)
}

/// A search finds a timeline by any of its events, but only the first says whose mail it is.
fn is_visible(timeline: &Timeline, tenant: &str, not_before_ms: u64) -> bool {
    (tenant.is_empty() || timeline.tenant.eq_ignore_ascii_case(tenant))
        && timeline.events.first().is_some_and(|first| first.at_ms >= not_before_ms)
}
