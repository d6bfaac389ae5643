//! Searches the history within a deadline, for the timelines that a tenant may see.

use std::time::Duration;

use convoy_proto::admin::{HistoryReply, Timeline};
use convoy_proto::lookups::SearchRequest;
use tonic::Status;

use crate::accounting::history;
use crate::ports::Ports;
use crate::rpc::fan_out::{self, Scope};

/// How long a read of the history may take, including the wait for its turn.
const DEADLINE: Duration = Duration::from_secs(15);

pub(crate) async fn in_time<T>(read: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    within(DEADLINE, read).await
}

pub(super) async fn within<T>(
    deadline: Duration,
    read: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    let result = tokio::time::timeout(deadline, read).await;
    result.unwrap_or_else(|_| Err(fan_out::timed_out(deadline)))
}

pub(super) async fn search(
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
pub(super) fn is_visible(timeline: &Timeline, tenant: &str, not_before_ms: u64) -> bool {
    (tenant.is_empty() || timeline.tenant.eq_ignore_ascii_case(tenant))
        && timeline.events.first().is_some_and(|first| first.at_ms >= not_before_ms)
}
