//! Connections through a witness, to a host that this node cannot reach.

use std::future::{pending, ready};

use convoy_state::dependencies::{Target, Trouble};
use futures_util::future::BoxFuture;

use super::*;

/// Nodes 2 and 3 reach every host, and the remembered comparison names node 3.
struct Witnesses;

impl Dependencies for Witnesses {
    fn worked(&self, _: &Target) {}

    fn resolved(&self, _: &str) {}

    fn compare(&self, _: Trouble) -> BoxFuture<'static, Option<NodeId>> {
        Box::pin(ready(Some(NodeId(3))))
    }

    fn another_witness(&self, _: Target, failed: NodeId) -> BoxFuture<'_, Option<NodeId>> {
        Box::pin(ready([NodeId(3), NodeId(2)].into_iter().find(|node| *node != failed)))
    }

    fn patience(&self, _: Option<NodeId>, _: &Target) -> Duration {
        Duration::from_secs(3)
    }

    fn recovery(&self) -> BoxFuture<'_, ()> {
        Box::pin(pending())
    }

    fn smart_host(&self, _: &str, _: Option<(&str, Duration)>) {}
}

#[actix_rt::test]
async fn mail_does_not_wait_for_a_retry_when_its_witness_has_died() {
    let mut sink = Sink::start(Behaviour::default()).await;
    let listening = sink.address;
    sink.address.set_ip([127, 0, 0, 9].into());
    let site = Harness::start(&sink, "retry-after 10m");
    *site.cluster.tunnel_end.lock() = Some(listening);
    site.delivery.report_to(Arc::new(Witnesses));
    site.cluster.kill(3);

    site.queue.submit(Message::default());
    site.queue.until_empty().await;
    assert_eq!(sink.messages().len(), 1);
    let nodes: Vec<_> = site.cluster.opened.lock().iter().map(|(node, _)| *node).collect();
    assert_eq!(nodes, [NodeId(3), NodeId(2)]);
}
