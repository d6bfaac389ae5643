//! The age of the oldest message in each queue. The age is not kept up to date; it is found on
//! request by scanning the store. Only the queues that are shown are scanned, and a long queue is
//! scanned only in part.

use convoy_base::clock::Timestamp;
use convoy_base::id::QueueName;
use convoy_proto::admin as proto;

use super::listed::Listed;
use crate::ports::Ports;
use crate::rpc::fan_out::{self, Scope};

/// Maximum number of queues scanned for one reply. The protocol documents this number.
const QUEUES_MAX: usize = 200;

/// Fills in each row's age of the oldest message, over all nodes in `scope`.
pub(crate) async fn add(ports: &Ports, scope: Scope, listed: &mut Listed<proto::QueueRow>) {
    let shown = listed.rows.iter().take(QUEUES_MAX);
    let request = proto::OldestMailRequest { queues: shown.map(|row| row.name.clone()).collect() };
    let others = fan_out::call_all(ports, scope, fan_out::DEADLINE, |mut peer| {
        let request = request.clone();
        async move { Ok(peer.oldest_mail(request).await?.into_inner()) }
    });
    let ((others, gone), own) = tokio::join!(others, here(ports, &request));
    // If a node listed its queues but then failed to report ages, it may hold older mail, so the
    // ages are only lower bounds. Nodes that answered neither request are already listed as
    // missing.
    let known = &listed.end.missing;
    let is_partial = gone.iter().any(|gone| known.iter().all(|known| known.node != gone.node));
    let replies = others.into_iter().map(|(_, reply)| reply).chain([own]);
    let replies: Vec<_> = replies.map(|reply| reply.queues).collect();
    for (n, row) in listed.rows.iter_mut().take(QUEUES_MAX).enumerate() {
        for reported in replies.iter().filter_map(|queues| queues.get(n)) {
            row.oldest_s = row.oldest_s.max(reported.oldest_s);
            row.may_be_older |= reported.may_be_older;
        }
        row.may_be_older |= is_partial;
    }
}

/// Finds the age of the oldest message in each requested queue on this node. Queues are scanned one
/// at a time, to limit the load on the store, which delivery also reads.
pub(crate) async fn here(
    ports: &Ports,
    request: &proto::OldestMailRequest,
) -> proto::OldestMailReply {
    let now = Timestamp::now();
    let mut queues = Vec::new();
    for name in request.queues.iter().take(QUEUES_MAX) {
        // Parsing a queue name cannot fail.
        let Ok(name) = name.parse::<QueueName>();
        let oldest = ports.queue.oldest(name).await;
        queues.push(proto::OldestMail {
            oldest_s: oldest.map(|oldest| now.since(oldest.received_at).as_secs()),
            may_be_older: oldest.is_some_and(|oldest| oldest.may_be_older),
        });
    }
    proto::OldestMailReply { queues }
}
