//! The `show limits` call: each node's share and use of the cluster-wide limits.

use convoy_base::id::NodeId;
use convoy_proto::admin as proto;
use convoy_proto::shaping_text::{CONNECTION_LIMIT, UNLIMITED_CONNECTIONS};
use tonic::Status;

use super::filter::queues_or_all;
use super::modes::Modes;
use super::selection::Selection;
use crate::ports::{LimitUsage, Ports};
use crate::rpc::fan_out::{self, Scope};

/// Returns a row for each limit on each node in `scope`.
pub(crate) async fn limits(
    ports: &Ports,
    scope: Scope,
    request: proto::LimitsRequest,
) -> Result<proto::LimitsReply, Status> {
    let selection = Selection::resolve(ports, queues_or_all(&request.pattern)?).await;
    // Other nodes report more than the selection if it has shared queues.
    let is_exact = selection.shared().is_empty();
    let max_items = if is_exact { request.max_items } else { 0 };
    let max_rows = usize::try_from(request.max_items).unwrap_or(usize::MAX);
    let (others, missing) = fan_out::call_all(ports, scope, fan_out::DEADLINE, |mut peer| {
        let request = proto::LimitsRequest { pattern: selection.enclosing(), max_items };
        async move { Ok(peer.limits(request).await?.into_inner()) }
    })
    .await;
    let figures = in_force(ports).into_iter();
    let me = ports.cluster.me();
    let own = figures.filter(|limit| selection.matches(&limit.queue)).map(|limit| row(limit, me));
    let mut rows: Vec<proto::LimitRow> = own.collect();
    let mut total = rows.len() as u64;
    for (_, mut reply) in others {
        reply.rows.retain(|row| row.queue.parse().is_ok_and(|queue| selection.matches(&queue)));
        total += reply.end.filter(|_| is_exact).map_or(reply.rows.len() as u64, |end| end.total);
        rows.extend(reply.rows);
    }
    let sort_key =
        |row: &proto::LimitRow| (row.name.clone(), row.queue.clone(), row.source.clone(), row.node);
    rows.sort_by_cached_key(sort_key);
    if max_rows > 0 {
        rows.truncate(max_rows);
    }
    let end = proto::ListEnd { shown: rows.len() as u64, total, missing };
    Ok(proto::LimitsReply { rows, end: Some(end) })
}

/// The limits in use on this node, each named after the directive that sets it in its queue's
/// current mode (normal or back-off). The delivery engine itself uses the same name in both modes,
/// so that a limit's usage count survives a mode change.
pub(crate) fn in_force(ports: &Ports) -> Vec<LimitUsage> {
    let modes = Modes::new(ports);
    let mut limits = ports.delivery.limits();
    limits.retain(|it| it.name != CONNECTION_LIMIT || it.limit != u64::from(UNLIMITED_CONNECTIONS));
    for limit in &mut limits {
        limit.name = modes.directive(&limit.queue, &limit.name).to_owned();
    }
    limits
}

fn row(limit: LimitUsage, node: NodeId) -> proto::LimitRow {
    proto::LimitRow {
        name: limit.name,
        queue: limit.queue.to_string(),
        source: limit.source,
        limit: limit.limit,
        period_ms: u64::try_from(limit.period.as_millis()).unwrap_or(u64::MAX),
        granted: limit.granted,
        used: limit.used,
        coordinator: limit.coordinator.map_or(0, |node| node.0),
        state: limit.state.into(),
        node: node.0,
    }
}
