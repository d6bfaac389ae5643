//! How old the oldest mail of queues is. Nothing is remembered of it: the store is read when an operator
//! asks, for the queues that are shown, and of a long queue only a part.

use convoy_base::clock::Timestamp;
use convoy_base::id::QueueName;
use convoy_proto::admin as proto;

use super::show::Listed;
use crate::rpc::fan_out::{self, Scope};
use crate::service::Ports;

/// Queues that are looked at for one answer. The protocol says it, too.
const QUEUES_MAX: usize = 200;

/// Says in rows how old the oldest mail is, over all nodes that are meant.
pub(crate) async fn add(ports: &Ports, scope: Scope, listed: &mut Listed<proto::QueueRow>) {
    let shown = listed.rows.iter().take(QUEUES_MAX);
    let request = proto::OldestMailRequest { queues: shown.map(|row| row.name.clone()).collect() };
    let others = fan_out::ask(ports, scope, fan_out::DEADLINE, |mut peer| {
        let request = request.clone();
        async move { Ok(peer.oldest_mail(request).await?.into_inner()) }
    });
    let ((others, gone), own) = tokio::join!(others, here(ports, &request));
    // Who told of its queues and not of their ages may have older mail; the others are named anyway.
    let known = &listed.end.missing;
    let is_partial = gone.iter().any(|gone| known.iter().all(|known| known.node != gone.node));
    let replies = others.into_iter().map(|(_, reply)| reply).chain([own]);
    let replies: Vec<_> = replies.map(|reply| reply.queues).collect();
    for (n, row) in listed.rows.iter_mut().take(QUEUES_MAX).enumerate() {
        for told in replies.iter().filter_map(|queues| queues.get(n)) {
            row.oldest_s = row.oldest_s.max(told.oldest_s);
            row.may_be_older |= told.may_be_older;
        }
        row.may_be_older |= is_partial;
    }
}

/// The same for this node alone. One queue after the other: delivery reads the store as well.
pub(crate) async fn here(
    ports: &Ports,
    request: &proto::OldestMailRequest,
) -> proto::OldestMailReply {
    let now = Timestamp::now();
    let mut queues = Vec::new();
    for name in request.queues.iter().take(QUEUES_MAX) {
        // Any text is a name.
        let Ok(name) = name.parse::<QueueName>();
        let oldest = ports.queue.oldest(name).await;
        queues.push(proto::OldestMail {
            oldest_s: oldest.map(|oldest| now.since(oldest.received_at).as_secs()),
            may_be_older: oldest.is_some_and(|oldest| oldest.may_be_older),
        });
    }
    proto::OldestMailReply { queues }
}
