//! `/status`: the totals of the cluster.

use axum::Json;
use convoy_admin::calls::Admin;
use convoy_proto::admin as proto;
use serde::Serialize;
use utoipa::ToSchema;
use utoipa_axum::routes;

use super::tables::MissingNode;
use crate::access::Caller;
use crate::backend::Routes;
use crate::error::Result;
use crate::operation::calling;
use crate::values::{Time, each, non_empty};

pub(super) fn routes() -> Routes {
    Routes::default().routes(calling(Admin::status, routes!(get_status)))
}

/// The traffic and the queued mail of the whole cluster.
#[derive(Serialize, ToSchema)]
struct Status {
    time: Time,
    inbound: Direction,
    outbound: Direction,
    smtp_queues: QueueTotals,
    /// The queues that deliver to pipes, files or processors, or that discard mail.
    other_queues: QueueTotals,
    nodes: Vec<NodeStatus>,
    missing: Vec<MissingNode>,
}

#[derive(Serialize, ToSchema)]
struct NodeStatus {
    node: u64,
    host_name: String,
    /// The version of Convoy.
    version: String,
    state: RunState,
    started_at: Time,
    /// The free space on the spool's file system.
    free_bytes: u64,
    /// Why the node does not accept mail; null if it does.
    refusing: Option<String>,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum RunState {
    Starting,
    Running,
    Draining,
    Stopping,
}

/// The traffic and the connections in one direction.
#[derive(Serialize, ToSchema)]
struct Direction {
    total: Traffic,
    last_hour: Traffic,
    /// The peak over any hour.
    top_hour: Traffic,
    last_minute: Traffic,
    /// The peak over any minute.
    top_minute: Traffic,
    connections: u64,
    top_connections: u64,
    /// The configured limit.
    max_connections: u64,
}

#[derive(Serialize, ToSchema)]
struct Traffic {
    recipients: u64,
    messages: u64,
    bytes: u64,
}

#[derive(Serialize, ToSchema)]
struct QueueTotals {
    recipients: u64,
    domains: u64,
    bytes: u64,
}

/// Show the status of the cluster
#[utoipa::path(
    get,
    path = "/status",
    tag = "queues",
    responses((status = 200, description = "The status.", body = Status))
)]
async fn get_status(caller: Caller) -> Result<Json<Status>> {
    let request = proto::StatusRequest {};
    let status = caller.call(Admin::status, request).await?;
    // The reply of a single node does not list that node.
    let nodes = if status.nodes.is_empty() { std::slice::from_ref(&status) } else { &status.nodes };
    let traffic = status.traffic.unwrap_or_default();
    Ok(Json(Status {
        time: Time(status.time_now_ms),
        inbound: direction(traffic.inbound, status.inbound),
        outbound: direction(traffic.outbound, status.outbound),
        smtp_queues: totals(status.smtp_queues),
        other_queues: totals(status.other_queues),
        nodes: nodes.iter().map(node).collect(),
        missing: each(status.missing),
    }))
}

fn node(status: &proto::StatusReply) -> NodeStatus {
    let store = status.store.clone().unwrap_or_default();
    NodeStatus {
        node: status.node,
        host_name: status.host_name.clone(),
        version: status.version.clone(),
        state: match status.state() {
            proto::RunState::Unspecified | proto::RunState::Starting => RunState::Starting,
            proto::RunState::Running => RunState::Running,
            proto::RunState::Draining => RunState::Draining,
            proto::RunState::Stopping => RunState::Stopping,
        },
        started_at: Time(status.started_ms),
        free_bytes: store.free_bytes,
        refusing: non_empty(store.refusing),
    }
}

fn direction(
    windows: Option<proto::TrafficWindows>,
    connections: Option<proto::Connections>,
) -> Direction {
    let (windows, connections) = (windows.unwrap_or_default(), connections.unwrap_or_default());
    Direction {
        total: traffic(windows.total),
        last_hour: traffic(windows.last_hour),
        top_hour: traffic(windows.top_hour),
        last_minute: traffic(windows.last_minute),
        top_minute: traffic(windows.top_minute),
        connections: connections.current,
        top_connections: connections.top,
        max_connections: connections.maximum,
    }
}

fn traffic(traffic: Option<proto::Traffic>) -> Traffic {
    let proto::Traffic { recipients, messages, bytes } = traffic.unwrap_or_default();
    Traffic { recipients, messages, bytes }
}

fn totals(totals: Option<proto::QueueTotals>) -> QueueTotals {
    let proto::QueueTotals { recipients, domains, bytes } = totals.unwrap_or_default();
    QueueTotals { recipients, domains, bytes }
}
