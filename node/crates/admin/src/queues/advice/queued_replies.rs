//! Reads the last replies to a few of a queue's deferred recipients from the store. Unlike the
//! queue's events, these survive a restart and a change of leader.

use convoy_base::id::QueueName;
use convoy_proto::admin as proto;

use crate::ports::Ports;
use crate::rpc::fan_out::{self, Scope};

/// Maximum number of queues that are read for one reply. The protocol documents this number.
const MAX_QUEUES: usize = 200;

/// The replies in each of the first `queues`, from the nodes in `scope` that answer.
pub(crate) async fn of(ports: &Ports, scope: Scope, mut queues: Vec<String>) -> Vec<Vec<String>> {
    queues.truncate(MAX_QUEUES);
    let request = proto::QueuedRepliesRequest { queues };
    let others = fan_out::call_all(ports, scope, fan_out::DEADLINE, |mut peer| {
        let request = request.clone();
        async move { Ok(peer.queued_replies(request).await?.into_inner()) }
    });
    let ((others, _missing), own) = tokio::join!(others, here(ports, &request));
    let mut all = vec![Vec::new(); request.queues.len()];
    for reply in others.into_iter().map(|(_, reply)| reply).chain([own]) {
        all.iter_mut().zip(reply.queues).for_each(|(known, more)| known.extend(more.replies));
    }
    all
}

/// The replies in the partitions that this node leads.
pub(crate) async fn here(
    ports: &Ports,
    request: &proto::QueuedRepliesRequest,
) -> proto::QueuedRepliesReply {
    let mut queues = Vec::new();
    for name in request.queues.iter().take(MAX_QUEUES) {
        let Ok(name) = name.parse::<QueueName>();
        queues.push(proto::QueuedReplies { replies: ports.queue.deferrals(name).await });
    }
    proto::QueuedRepliesReply { queues }
}
