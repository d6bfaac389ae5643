//! Reads the table of outcomes, from the same replica as the history.

use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_proto::labels;
use convoy_proto::lookups::lookups_client::LookupsClient;
use convoy_proto::lookups::{Counts, LabelFilter, OutcomeGroup, OutcomesReply, OutcomesRequest};
use convoy_proto::outcomes::Label;
use tonic::Status;

use super::history::read_counts;
use crate::ports::Ports;
use crate::rpc::fan_out::Scope;

/// Timeout for another node's work on the table.
pub(crate) const DEADLINE: Duration = Duration::from_secs(30);

/// Answers a request whose filters have their values as they are stored.
pub(crate) async fn read(
    ports: &Ports,
    scope: Scope,
    request: OutcomesRequest,
) -> Result<OutcomesReply, Status> {
    read_counts!(ports, (scope, DEADLINE), LookupsClient::outcomes, request)
}

/// The results of a group of attempts at remote hosts.
pub(crate) struct Attempts<const N: usize> {
    /// `None` stands for the values that are not counted separately, and for a former tenant.
    pub(crate) values: [Option<String>; N],
    pub(crate) counts: Counts,
}

impl<const N: usize> Attempts<N> {
    fn of(group: OutcomeGroup, by: [Label; N]) -> Self {
        let OutcomeGroup { values, is_former_tenant, periods } = group;
        let mut names = values.into_iter().map(|value| value.name);
        let is_named = |label: Label| label != Label::Tenant || !is_former_tenant;
        Self {
            values: by.map(|label| names.next().flatten().filter(|_| is_named(label))),
            counts: labels::sum(&periods).counts.unwrap_or_default(),
        }
    }
}

/// The attempts of the last `window`. `None` if the table cannot be read, is behind, or does not
/// have the whole window in detail. The nodes' own counts are better then.
pub(crate) async fn recent_attempts<const N: usize>(
    ports: &Ports,
    window: Duration,
    by: [Label; N],
    filter: Option<LabelFilter>,
) -> Option<Vec<Attempts<N>>> {
    let (attempts, is_behind) = collected_attempts(ports, window, by, filter).await?;
    (!is_behind).then_some(attempts)
}

/// Like [`recent_attempts`], but returns whether the table is behind, along with what it has.
pub(crate) async fn collected_attempts<const N: usize>(
    ports: &Ports,
    window: Duration,
    by: [Label; N],
    filter: Option<LabelFilter>,
) -> Option<(Vec<Attempts<N>>, bool)> {
    let mut filters = vec![labels::filter(Label::Attempted, &[labels::YES, labels::INCONCLUSIVE])];
    filters.extend(filter);
    // The range ends in the future, because the replica reads its clock later than this node.
    let (now, window) = (Timestamp::now().0, window.as_secs() * 1000);
    let since = now.saturating_sub(window);
    let request = OutcomesRequest {
        bounds_ms: vec![since, now + window],
        filters,
        by: by.map(i32::from).to_vec(),
        ..OutcomesRequest::default()
    };
    let reply = Box::pin(read(ports, Scope::Everywhere, request)).await.ok()?;
    let has_minutes = reply.bounds_ms.first()?.abs_diff(since) < 60_000;
    let is_covered = reply.kept_days > 0 && reply.carried_until_ms == 0 && has_minutes;
    if !is_covered || reply.uncounted_until_ms > 0 {
        return None;
    }
    let attempts = reply.groups.into_iter().map(|group| Attempts::of(group, by)).collect();
    Some((attempts, !reply.warning.is_empty()))
}
