//! `/addresses`: the owners of floating addresses, and their moves.

use axum::Json;
use convoy_admin::calls::Addresses;
use convoy_proto::addresses as proto;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::routes;

use crate::access::Caller;
use crate::backend::Routes;
use crate::error::Result;
use crate::extract::Input;
use crate::operation::calling;
use crate::values::{Text, Time, each, non_empty};

pub(super) fn routes() -> Routes {
    Routes::default()
        .routes(calling(Addresses::list, routes!(list_addresses)))
        .routes(calling(Addresses::assign, routes!(move_address)))
        .routes(calling(Addresses::rebalance, routes!(rebalance_addresses)))
}

#[derive(Serialize, ToSchema)]
struct FloatingAddressList {
    /// All floating addresses, in ascending order.
    items: Vec<FloatingAddress>,
}

#[derive(Serialize, ToSchema)]
struct FloatingAddress {
    address: String,
    /// The group with which the address moves. By default it is named by the address.
    group: String,
    state: FloatingAddressState,
    /// The node that has the address.
    node: Option<u64>,
    /// The node that should have it.
    assigned_node: Option<u64>,
    /// When `node` was chosen; without one, when the address entered its state.
    since: Time,
    /// Whether an operator chose the assigned node.
    manual: bool,
    /// Why the address has no owner or would not fail over, and what to do.
    problem: Option<String>,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum FloatingAddressState {
    Held,
    Leaving,
    Moving,
    Static,
    Unowned,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct AddressMove {
    /// A group, or an address, which stands for its group.
    target: Text,
    /// The id of the new owner.
    node: u64,
}

#[derive(Serialize, ToSchema)]
struct GroupAssignments {
    items: Vec<GroupAssignment>,
}

#[derive(Serialize, ToSchema)]
struct GroupAssignment {
    group: String,
    addresses: Vec<String>,
    node: u64,
    /// The node to which the group was assigned before. If it is `node`, nothing moves.
    previous_node: Option<u64>,
}

/// List the floating addresses with their owners
#[utoipa::path(
    get,
    path = "/addresses",
    tag = "queues",
    responses((status = 200, description = "The addresses.", body = FloatingAddressList))
)]
async fn list_addresses(caller: Caller) -> Result<Json<FloatingAddressList>> {
    let reply = caller.call(Addresses::list, proto::ListAddressesRequest {}).await?;
    Ok(Json(FloatingAddressList { items: reply.ranges.iter().flat_map(unfold).collect() }))
}

/// Move a group of floating addresses to a node
///
/// The response does not wait for the move. It has ended when the list shows the addresses as
/// `held` by the node.
#[utoipa::path(
    post,
    path = "/addresses/move",
    tag = "queues",
    request_body = AddressMove,
    responses((status = 200, description = "The group's assignment.", body = GroupAssignments))
)]
async fn move_address(
    caller: Caller,
    Input(body): Input<AddressMove>,
) -> Result<Json<GroupAssignments>> {
    let request = proto::AssignRequest { target: body.target.0, node: format!("n{}", body.node) };
    let reply = caller.call(Addresses::assign, request).await?;
    Ok(Json(GroupAssignments { items: each(reply.groups) }))
}

/// End all manual assignments, and spread the floating addresses evenly
///
/// The response does not wait for the moves.
#[utoipa::path(
    post,
    path = "/addresses/rebalance",
    tag = "queues",
    responses((status = 200, description = "The groups that move.", body = GroupAssignments))
)]
async fn rebalance_addresses(caller: Caller) -> Result<Json<GroupAssignments>> {
    let reply = caller.call(Addresses::rebalance, proto::RebalanceRequest {}).await?;
    Ok(Json(GroupAssignments { items: each(reply.groups) }))
}

fn unfold(range: &proto::AddressRange) -> impl Iterator<Item = FloatingAddress> {
    range.addresses.iter().map(move |address| FloatingAddress {
        address: address.clone(),
        group: if range.group.is_empty() { address } else { &range.group }.clone(),
        state: range.state().into(),
        node: node_if_set(range.node),
        assigned_node: node_if_set(range.assigned_node),
        since: Time(range.since_ms),
        manual: range.manual,
        problem: non_empty(range.problem.clone()),
    })
}

fn node_if_set(node: u64) -> Option<u64> {
    (node > 0).then_some(node)
}

impl From<proto::AddressState> for FloatingAddressState {
    fn from(state: proto::AddressState) -> Self {
        match state {
            proto::AddressState::Held => Self::Held,
            proto::AddressState::Leaving => Self::Leaving,
            proto::AddressState::Moving => Self::Moving,
            proto::AddressState::Static => Self::Static,
            proto::AddressState::Unowned => Self::Unowned,
        }
    }
}

impl From<proto::GroupAssignment> for GroupAssignment {
    fn from(assignment: proto::GroupAssignment) -> Self {
        let proto::GroupAssignment { group, addresses, node, previous_node } = assignment;
        Self { group, addresses, node, previous_node: node_if_set(previous_node) }
    }
}
