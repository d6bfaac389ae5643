//! The `QueueStates` service.

use convoy_proto::admin::QueuesRequest;
use convoy_proto::backlog::{CensusReply, CensusRequest, ListedQueue, QueueStatesReply};
use tonic::{Request, Response};

use super::state::{Effort, census};
use crate::ports::Ports;
use crate::queues::show;
use crate::rpc::fan_out::Scope;
use crate::rpc::reply::Reply;

/// Maximum number of queues in a reply. The protocol documents this number.
const MAX_ITEMS: u32 = 1000;

pub(crate) async fn list(
    ports: &Ports,
    request: Request<QueuesRequest>,
) -> Reply<QueueStatesReply> {
    let (scope, request) = (Scope::of(&request), request.into_inner());
    let max_items = match request.max_items {
        0 => MAX_ITEMS,
        wanted => wanted.min(MAX_ITEMS),
    };
    // Clients that poll do not ask for the stored replies.
    let effort = if request.queued_replies { Effort::High } else { Effort::Medium };
    let request = QueuesRequest { max_items, unfiltered: false, ..request };
    let (listed, states) = show::with_states(ports, scope, &request, effort).await?;
    let queue = |(row, state)| ListedQueue { row: Some(row), state: Some(state) };
    let queues = listed.rows.into_iter().zip(states).map(queue).collect();
    Ok(Response::new(QueueStatesReply { queues, end: Some(listed.end) }))
}

pub(crate) async fn census(ports: &Ports, request: Request<CensusRequest>) -> Reply<CensusReply> {
    let queues = census::here(ports, request.get_ref()).await;
    Ok(Response::new(CensusReply { queues }))
}
