//! `show limits`: how nodes stand to the limits of the cluster.

use convoy_base::id::NodeId;
use convoy_proto::admin as proto;
use convoy_state::meta::queue_pattern::QueuePattern;
use tonic::Status;

use super::backoff::Modes;
use crate::ports::LimitFigures;
use crate::rpc::fan_out::{self, Scope};
use crate::rpc::reply::refused;
use crate::service::Ports;

/// Rows of all nodes that are meant: each node's share of every limit.
pub(crate) async fn limits(
    ports: &Ports,
    scope: Scope,
    request: proto::LimitsRequest,
) -> Result<proto::LimitsReply, Status> {
    let pattern = match request.pattern.as_str() {
        "" => QueuePattern::all(),
        text => QueuePattern::parse(text).map_err(refused)?,
    };
    let most = usize::try_from(request.max_items).unwrap_or(usize::MAX);
    let (others, missing) = fan_out::ask(ports, scope, fan_out::DEADLINE, |mut peer| {
        let request = request.clone();
        async move { Ok(peer.limits(request).await?.into_inner()) }
    })
    .await;
    let figures = in_force(ports).into_iter();
    let me = ports.cluster.me();
    let own = figures.filter(|limit| pattern.matches(&limit.queue)).map(|limit| row(limit, me));
    let mut rows: Vec<proto::LimitRow> = own.collect();
    let mut total = rows.len() as u64;
    for (_, reply) in others {
        total += reply.end.map_or(0, |end| end.total);
        rows.extend(reply.rows);
    }
    let place =
        |row: &proto::LimitRow| (row.name.clone(), row.queue.clone(), row.source.clone(), row.node);
    rows.sort_by_cached_key(place);
    if most > 0 {
        rows.truncate(most);
    }
    let end = proto::ListEnd { shown: rows.len() as u64, total, missing };
    Ok(proto::LimitsReply { rows, end: Some(end) })
}

/// The limits that are in use here, by the directives that set them in the modes that queues have.
/// Delivery knows each by one name in both modes, so that its count goes on when the mode changes.
pub(crate) fn in_force(ports: &Ports) -> Vec<LimitFigures> {
    let modes = Modes::new(ports);
    let mut limits = ports.delivery.limits();
    for limit in &mut limits {
        limit.name = modes.directive(&limit.queue, &limit.name).to_owned();
    }
    limits
}

fn row(limit: LimitFigures, node: NodeId) -> proto::LimitRow {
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
