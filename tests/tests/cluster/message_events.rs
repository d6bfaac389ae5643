//! Tests that message events outlast their collector.

use std::time::Duration;

use anyhow::{Context, Result};
use convoy_proto::events::{EventType, MessageEvent, ReadEventsRequest};
use convoy_tests::client::Client;
use convoy_tests::cluster::{Cluster, ClusterSpec};
use convoy_tests::node::eventually;
use convoy_tests::objects::Objects;
use convoy_tests::sink::{Behaviour, Sink, Tls};
use tempfile::TempDir;

/// Submits a message whose metadata is its recipient.
async fn submit(cluster: &Cluster, node: u8, to: &str) -> Result<()> {
    let text = format!(
        "From: s@z.test\r\nX-MSYS-API: {{\"metadata\": {{\"to\": \"{to}\"}}, \"tags\": [\"t\"]}}\
         \r\n\r\nHello\r\n"
    );
    let mut session = Client::connect(cluster.member(node).smtp).await?;
    session.ehlo().await?;
    assert_eq!(session.message("s@z.test", &[to], &text).await?.code, 250);
    Ok(())
}

/// Waits until a node returns `count` injections and deliveries after a position.
async fn read(cluster: &Cluster, node: u8, after: &str, count: usize) -> Result<Vec<MessageEvent>> {
    let objects =
        Objects::connect(&cluster.member(node).directory, Duration::from_secs(30)).await?;
    let types = vec![EventType::Injection.into(), EventType::Delivery.into()];
    let request = ReadEventsRequest { after: after.into(), types, ..ReadEventsRequest::default() };
    eventually("the events", async || {
        let page = objects.message_events().read(request.clone()).await.ok()?.into_inner();
        (page.events.len() >= count).then_some(page.events)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn ids_positions_and_metadata_are_the_same_after_a_failover() -> Result<()> {
    let (directory, sink) = (TempDir::new()?, Sink::start(Behaviour::new(Tls::NotOffered)).await?);
    let shared = format!(
        "queue-partitions 3\n<source 127.0.0.0/8>\n always-allow-relaying yes\n</source>\n\
         <domain *>\n smtp-hosts [127.0.0.1]:{}\n</domain>\n",
        sink.address.port()
    );
    let mut cluster = Cluster::bootstrap(ClusterSpec::steady(3, directory.path(), shared)).await?;
    cluster.wait_redundant().await?;
    let collector = cluster.wait_leader("accounting").await?;
    let (reader, third) = ((collector + 1) % 3, (collector + 2) % 3);
    cluster.mtactl(reader, &["pause", "queue", "late.test/*"]).await?;
    submit(&cluster, collector, "ann@a.test").await?;
    submit(&cluster, collector, "bob@late.test").await?;
    let before = read(&cluster, reader, "", 3).await?;

    cluster.kill(collector).await?;
    for group in cluster.status().await?.groups.iter().map(|group| group.name.clone()) {
        cluster.wait_leader(&group).await?;
    }
    cluster.mtactl(reader, &["resume", "queue", "late.test/*"]).await?;
    let position = &before.last().context("no event")?.position;
    let after = read(&cluster, third, position, 1).await?;
    assert_eq!((after[0].r#type(), &*after[0].recipient), (EventType::Delivery, "bob@late.test"));
    let all = read(&cluster, reader, "", 4).await?;
    assert_eq!(all, [before, after].concat());
    for event in all {
        assert_eq!(event.metadata, format!(r#"{{"to":"{}"}}"#, event.recipient));
        assert_eq!((event.tags, event.transmission_id), (vec!["t".to_owned()], event.message_id));
    }
    Ok(())
}
