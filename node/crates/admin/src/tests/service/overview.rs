//! Tests of the overview, from the ports of the nodes to the reply.

use convoy_base::id::QueueName;
use convoy_message::Outcomes;

use super::fan_out::two;
use super::*;

async fn overview(node: &mut Fixture) -> proto::OverviewReply {
    node.client.overview(proto::OverviewRequest {}).await.unwrap().into_inner()
}

fn troubles(reply: &proto::OverviewReply) -> Vec<(&str, &str)> {
    reply.providers.iter().map(|one| (one.name.as_str(), one.trouble.as_str())).collect()
}

fn waiting(error: &str) -> Activity {
    let last_error = Some((Timestamp(9), error.to_owned()));
    Activity { retry_at: Some(Timestamp(10)), last_error, ..Activity::default() }
}

#[tokio::test]
async fn providers_are_summed_over_the_nodes() {
    let (mut one, two) = two(2).await;
    let outcomes = Outcomes { delivered: 5, deferred: 5, bounced: 5 };
    for node in [&one, &two] {
        *node.delivery.lately.lock() = vec![("yahoo.com/vm1".parse().unwrap(), outcomes)];
        *node.delivery.by_source.lock() =
            vec![("yahoo.com".into(), [192, 0, 2, 1].into(), outcomes)];
    }
    two.activity("gmail.com", waiting("421 busy"));
    two.activity("empty.example", waiting("421 long ago"));
    let reply = overview(&mut one).await;
    let expected = [("yahoo.com", "33% bounced"), ("gmail.com", "hosts unavailable")];
    assert_eq!((troubles(&reply), reply.queued_recipients), (expected.to_vec(), 12));
    let [yahoo, gmail] = &reply.providers[..] else { panic!("{reply:?}") };
    assert_eq!((yahoo.queue.as_str(), yahoo.queued_recipients), ("yahoo.com/vm1", 8));
    assert_eq!((yahoo.sources[0].address.as_str(), yahoo.sources[0].deferred), ("192.0.2.1", 10));
    assert_eq!(gmail.last_error, "421 busy");
}

#[tokio::test]
async fn restrictions_are_found_among_many_busier_providers() {
    let mut node = Fixture::start(1).await;
    node.add_sources(&["192.0.2.1"]);
    let delivered = Outcomes { delivered: 100, ..Outcomes::default() };
    let busy = |n| (format!("d{n}.example").parse::<QueueName>().unwrap(), delivered);
    *node.delivery.lately.lock() = (0..2000).map(busy).collect();
    *node.delivery.by_source.lock() =
        vec![("d999.example".into(), [192, 0, 2, 1].into(), delivered)];
    node.client.set_queue_mode(mode("yahoo.com/vm1", proto::QueueMode::Backoff)).await.unwrap();
    node.client.pause_queue(proto::QueueRequest { pattern: "gmail.com/*".into() }).await.unwrap();
    let (source, pattern) = ("192.0.2.1".to_owned(), "d999.example/*".to_owned());
    let request = proto::DisableSourceRequest { source, pattern, reenable_after_ms: 0 };
    node.client.disable_source(request).await.unwrap();
    let reply = overview(&mut node).await;
    let expected = [
        ("d999.example", "source 192.0.2.1 disabled"),
        ("yahoo.com", "in back-off"),
        ("gmail.com", "paused"),
        ("d0.example", ""),
    ];
    assert_eq!(troubles(&reply)[..4], expected);
    assert_eq!((reply.providers.len(), reply.pauses), (50, 1));
    assert_eq!(reply.providers[1].queue, "yahoo.com/vm1");
}
