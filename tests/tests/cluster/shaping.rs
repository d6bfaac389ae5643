//! Tests of adaptive shaping: three nodes send to a provider whose limits they are not told.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use convoy_tests::client::submit;
use convoy_tests::cluster::{Cluster, ClusterSpec};
use convoy_tests::node::{Node, eventually};
use convoy_tests::provider::{MESSAGE_TIME, Provider, SLOW_DOWN};
use convoy_tests::sink::{Sink, Tls};
use serde_json::Value;
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

const INTERVAL: Duration = Duration::from_secs(2);

fn config(sink: &Sink, domain: &str) -> String {
    format!(
        "<source 127.0.0.0/8>\n always-allow-relaying yes\n</source>\n\
         <smtp-pattern-list busy>\n reply /rate limited/ mode=backoff\n</smtp-pattern-list>\n\
         <domain *>\n smtp-hosts [127.0.0.1]:{}\n smtp-pattern-list busy\n adaptive-shaping yes\n\
         adaptive-interval 2s\n max-smtp-out 12\n max-rcpt-per-transaction 1\n\
         domain-affinity no\n{domain}</domain>\n",
        sink.address.port()
    )
}

async fn send(to: SocketAddr, name: &str, count: usize) -> Result<()> {
    let recipients: Vec<String> = (0..count).map(|n| format!("{name}{n}@x.example")).collect();
    for chunk in recipients.chunks(50) {
        let chunk: Vec<&str> = chunk.iter().map(String::as_str).collect();
        submit(to, &chunk, "Subject: test\n\nhello").await?;
    }
    Ok(())
}

/// Starts three nodes, and lets them send once each has `count` recipients.
async fn start(directory: &TempDir, sink: &Sink, count: usize) -> Result<Cluster> {
    let cluster =
        Cluster::bootstrap(ClusterSpec::steady(3, directory.path(), config(sink, ""))).await?;
    cluster.mtactl(0, &["pause", "queue", "*/*"]).await?;
    for listener in cluster.listeners() {
        send(listener, "user", count).await?;
    }
    cluster.mtactl(0, &["resume", "queue", "*/*"]).await?;
    Ok(cluster)
}

/// Waits until the only controller has a value for `limit`.
async fn controller(cluster: &Cluster, node: u8, limit: &str) -> Result<Value> {
    let found = eventually("a controller", async || {
        let shown = cluster.json(node, &["show", "shaping", "x.example"]).await.ok()?;
        shown["controller"].get(0).filter(|one| one[limit].is_u64()).cloned()
    });
    found.await.with_context(|| cluster.logs())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_learned_rate_is_explained_survives_its_leader_and_can_be_overridden() -> Result<()> {
    let (directory, (provider, sink)) =
        (TempDir::new()?, Provider::start(8.0, 100, Tls::NotOffered).await?);
    let mut cluster = start(&directory, &sink, 600).await?;
    let learned = controller(&cluster, 1, "perHour").await?;
    ensure!(learned["source"] == "127.0.0.1" && learned["reply"] == SLOW_DOWN, "{learned}");
    let why = cluster.mtactl(2, &["why", "x.example"]).await?;
    ensure!(why.contains("adaptive shaping limits 127.0.0.1 to "), "{why}");
    ensure!(why.contains("attempts throttled in") && !why.contains("backoff since"), "{why}");

    // The first report may contain only refusals, and a blocked controller is not cut again.
    let is_open = |one: &Value| one["state"] != "blocked";
    let open = async || controller(&cluster, 1, "perHour").await.ok().filter(is_open);
    eventually("a controller that is not blocked", open).await.with_context(|| cluster.logs())?;

    let leader = cluster.wait_leader("meta").await?;
    cluster.kill(leader).await?;
    let survivor = cluster.all_running()[0];
    let first = &learned["adjustment"][0];
    let count = |one: &Value| one["adjustment"].as_array().map_or(0, Vec::len);
    let before = count(&controller(&cluster, survivor, "perHour").await?);
    // The dead node's share stays reserved for a minute, so the limit may be unused and not rise.
    provider.state().rate = 0.0;
    let continued = eventually("an adjustment by the next leader", async || {
        let now = controller(&cluster, survivor, "perHour").await.ok()?;
        (count(&now) > before).then_some(now)
    });
    ensure!(continued.await.with_context(|| cluster.logs())?["adjustment"][0] == *first);
    provider.state().rate = 8.0;

    let fix = ["set", "shaping", "x.example", "--msg-rate", "2/s"];
    ensure!(cluster.json(survivor, &fix).await?["changed"] == 1);
    ensure!(cluster.json(survivor, &fix).await?["changed"] == 0);
    cluster.restart(leader).await?;
    cluster.wait_healthy().await?;
    let fixed = controller(&cluster, leader, "perHour").await?;
    ensure!(fixed["state"] == "fixed" && fixed["perHour"] == 7200, "{fixed}");
    let started = Instant::now();
    let (delivered, _) = provider.watch(INTERVAL * 2).await;
    let allowed = started.elapsed().as_secs_f64() * 2.0 + 3.0;
    ensure!(delivered <= allowed, "{delivered} recipients, of {allowed} that are allowed");

    cluster.mtactl(survivor, &["pause", "queue", "*/*"]).await?;
    ensure!(cluster.json(survivor, &["reset", "shaping", "x.example"]).await?["changed"] == 1);
    ensure!(cluster.json(survivor, &["show", "shaping"]).await?["total"] == 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn greylisting_and_full_mailboxes_set_no_limit_and_refused_connections_do() -> Result<()> {
    let (directory, (provider, sink)) =
        (TempDir::new()?, Provider::start(1e6, 100, Tls::NotOffered).await?);
    let config = format!("smtp-listener 127.0.0.1:0\n{}", config(&sink, ""));
    let node = Node::start(directory.path(), &config).await?;
    send(node.listeners[0], "grey", 30).await?;
    send(node.listeners[0], "full", 30).await?;
    sleep(INTERVAL * 2).await;
    ensure!(node.json(&["show", "shaping"]).await?["total"] == 0);

    provider.state().max_connections = 2;
    eventually("no connection", async || (provider.state().open == 0).then_some(())).await?;
    send(node.listeners[0], "user", 200).await?;
    let found = eventually("a controller", async || {
        node.json(&["show", "shaping"]).await.ok()?["controller"].get(0).cloned()
    });
    let found = found.await.with_context(|| node.log())?;
    // The period may have ended before the second connection got as far as `MAIL`.
    let limit = found["adjustment"][0]["connections"].as_u64();
    ensure!(matches!(limit, Some(1 | 2)) && found["perHour"].is_null(), "{found}");
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_limit_can_be_set_before_any_throttling_and_ends_with_its_time() -> Result<()> {
    let (directory, (provider, sink)) =
        (TempDir::new()?, Provider::start(1e6, 100, Tls::NotOffered).await?);
    let config = format!("smtp-listener 127.0.0.1:0\n{}", config(&sink, ""));
    let node = Node::start(directory.path(), &config).await?;
    let fix = |time| ["set", "shaping", "x.example", "--msg-rate", "1/h", "--for", time];
    ensure!(node.json(&fix("2h")).await?["changed"] == 1);
    send(node.listeners[0], "user", 20).await?;
    sleep(INTERVAL).await;
    ensure!(provider.state().delivered <= 1);
    node.mtactl(&fix("1s")).await?;
    eventually("all mail", async || (provider.state().delivered == 20).then_some(())).await?;
    ensure!(node.json(&["show", "shaping"]).await?["total"] == 0);
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_block_is_probed_with_single_recipients_and_a_reset_takes_effect_at_once() -> Result<()> {
    let (directory, (provider, sink)) =
        (TempDir::new()?, Provider::start(0.0, 100, Tls::NotOffered).await?);
    let domain = " max-rcpt-per-transaction 50\n max-smtp-out 1\n";
    let config = format!("smtp-listener 127.0.0.1:0\n{}", config(&sink, domain));
    let node = Node::start(directory.path(), &config).await?;
    send(node.listeners[0], "first", 50).await?;
    eventually("a block", async || {
        let shown = node.json(&["show", "shaping"]).await.ok()?;
        (shown["controller"][0]["state"] == "blocked").then_some(())
    })
    .await?;
    node.mtactl(&["set", "shaping", "x.example", "--msg-rate", "1/h"]).await?;
    provider.state().rate = 1e6;
    send(node.listeners[0], "second", 50).await?;
    sleep(INTERVAL * 2).await;
    ensure!(provider.state().delivered <= 1);
    node.mtactl(&["reset", "shaping", "x.example"]).await?;
    eventually("an empty queue but for the first mail", async || {
        let shown = node.json(&["show", "queues"]).await.ok()?;
        (shown["queue"][0]["rcp"] == 50).then_some(())
    })
    .await?;
    node.stop().await
}

/// Measures 20 intervals after 20 intervals of settling.
async fn measure(rate: f64, max_connections: u32) -> Result<()> {
    let (directory, (provider, sink)) =
        (TempDir::new()?, Provider::start(rate, max_connections, Tls::NotOffered).await?);
    let cluster = start(&directory, &sink, 1500).await?;
    sleep(INTERVAL * 20).await;
    let (delivered, deferred) = provider.watch(INTERVAL * 20).await;
    let capacity = rate.min(f64::from(max_connections) / MESSAGE_TIME.as_secs_f64());
    let used = delivered / (capacity * INTERVAL.as_secs_f64() * 20.0);
    let deferred = deferred / (delivered + deferred);
    println!("{}", cluster.mtactl(0, &["show", "shaping", "--history"]).await?);
    println!("{:.0} % of the capacity used, {:.1} % deferred", used * 100.0, deferred * 100.0);
    ensure!(used >= 0.8 && deferred <= 0.03);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn three_nodes_settle_at_a_token_bucket() -> Result<()> {
    measure(30.0, 100).await
}

#[tokio::test(flavor = "multi_thread")]
async fn three_nodes_settle_at_a_connection_cap() -> Result<()> {
    measure(1e6, 4).await
}
