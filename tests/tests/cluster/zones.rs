//! Tests of real nodes in availability zones: the loss of a zone, a replication factor of five, and
//! how the status reports both.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use convoy_tests::cluster::{Cluster, ClusterSpec, GroupStatus};
use convoy_tests::history::Sent;
use convoy_tests::invariants::{Tolerance, check_invariants};
use convoy_tests::load::{Load, Pace, Source};
use convoy_tests::node::eventually;
use convoy_tests::programs::free_port;
use convoy_tests::simulated;
use convoy_tests::test_run::{RunSpec, Target, TestRun};
use convoy_tests::topology::Topology;
use serde_json::Value;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::Instant;

/// Messages per second.
const RATE: f64 = 15.0;

/// Adds a line to a node's own configuration file.
fn configure(cluster: &Cluster, node: u8, line: &str) -> Result<()> {
    let path = cluster.member(node).directory.join("config");
    Ok(writeln!(std::fs::File::options().append(true).open(path)?, "\n{line}")?)
}

/// Starts one node per letter of `zones` under load, then assigns each node to the zone with that
/// name.
async fn start(directory: &TempDir, zones: &str) -> Result<(TestRun, Source)> {
    let target = Target { domain: "a.example".to_owned(), ..Target::default() };
    let (nodes, directory) = (u8::try_from(zones.len())?, directory.path().to_owned());
    let mut setting = RunSpec::new(nodes, Topology::loopback(), directory, vec![target]);
    setting.extra_config = "queue-partitions 4\n".to_owned();
    let test_run = TestRun::start(setting).await?;
    let load = Load {
        connections: zones.len(),
        pace: Pace::Open(RATE),
        retries: 1000,
        ..test_run.load(u32::MAX)
    };
    let source = test_run.send(load);
    for (node, zone) in (0..).zip(zones.chars()) {
        configure(&test_run.cluster, node, &format!("cluster-zone {zone}"))?;
    }
    test_run.cluster.mtactl_any(&["reload"]).await?;
    Ok((test_run, source))
}

/// Waits until `cluster status` contains all of `texts` and no replica is being moved. A status
/// that tolerates a loss needs all replicas in sync at once. A busy machine may never achieve that
/// under load, so callers pause the load for it.
async fn status_says(cluster: &Cluster, texts: &[&str]) -> Result<()> {
    let mut last = String::new();
    let waited = eventually("the status", async || {
        last = cluster.mtactl_any(&["cluster", "status"]).await.ok()?;
        let is_settled = !last.contains("replicas are moving to");
        (is_settled && texts.iter().all(|text| last.contains(text))).then_some(())
    })
    .await;
    waited.with_context(|| format!("expected {texts:?} in:\n{last}\n{}", cluster.logs()))
}

/// Waits until every group has `voters` voters that span all three of the nodes' `zones`.
async fn placed(cluster: &Cluster, zones: &str, voters: usize) -> Result<()> {
    let zone = |id: &String| zones.chars().nth(cluster.by_id(id)?.into());
    let is_placed = |group: &GroupStatus| {
        let spanned: BTreeSet<char> = group.voters.iter().filter_map(zone).collect();
        group.voters.len() == voters && spanned.len() == 3
    };
    let waited = eventually("the replicas to move", async || {
        cluster.status().await.ok()?.groups.iter().all(is_placed).then_some(())
    });
    waited.await.with_context(|| cluster.logs())
}

/// Waits until 20 more messages are accepted, and one is delivered.
async fn mail_flows(test_run: &TestRun, source: &Source) -> Result<()> {
    let (since, before) = (test_run.now(), source.accepted());
    eventually("accepted mail", async || (source.accepted() > before + 20).then_some(())).await?;
    eventually("delivered mail", async || {
        test_run.receiver_log.first_accepted(since, |_| true).map(drop)
    })
    .await
}

/// Stops the load, and checks that every accepted recipient has an accounting row.
async fn settle(test_run: &TestRun, source: Source) -> Result<Vec<Sent>> {
    let sent = source.stop().await;
    let missing = test_run.wait_for_rows(&sent, Duration::from_secs(60)).await;
    ensure!(missing.is_empty(), "not delivered: {missing:?}\n{}", test_run.cluster.logs());
    Ok(sent)
}

#[tokio::test(flavor = "multi_thread")]
async fn six_nodes_in_three_zones_survive_the_loss_of_a_zone() -> Result<()> {
    let directory = TempDir::new()?;
    let (mut test_run, source) = start(&directory, "aabbcc").await?;
    placed(&test_run.cluster, "aabbcc", 3).await?;
    let tolerant = ["Can lose: any one of", "Can lose: any one zone"];
    source.paused(status_says(&test_run.cluster, &tolerant)).await?;
    // A replica can fall behind between two calls.
    let status = eventually("a status in which each zone can be lost", async || {
        let status = test_run.cluster.json(0, &["cluster", "status"]).await.ok()?;
        (status["canLoseZones"] == Value::from(["a", "b", "c"].as_slice())).then_some(status)
    });
    let status = source.paused(status).await?;
    assert_eq!(status["member"][5]["zone"], "c", "{status}");
    mail_flows(&test_run, &source).await?;

    test_run.kill(0).await?;
    test_run.kill(1).await?;
    status_says(&test_run.cluster, &["Can lose: no zone"]).await?;
    mail_flows(&test_run, &source).await?;
    // Show that the other Raft groups work too: accounting rows need the accounting group, and a
    // pause needs the meta group.
    settle(&test_run, source).await?;
    test_run.cluster.pause_despite_faults("other.example/*").await?;

    test_run.cluster.restart(0).await?;
    test_run.cluster.restart(1).await?;
    status_says(&test_run.cluster, &["Can lose: any one zone"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_replication_factor_goes_from_three_to_five_and_back_under_load() -> Result<()> {
    let directory = TempDir::new()?;
    let (mut test_run, source) = start(&directory, "aabbc").await?;
    let refused = test_run.cluster.mtactl_any(&["cluster", "replicas", "4"]).await;
    ensure!(refused.is_err_and(|error| error.to_string().contains("must be 3 or 5")));
    let same = test_run.cluster.mtactl_any(&["cluster", "replicas", "3"]).await?;
    ensure!(same.contains("Nothing was changed"), "{same}");

    test_run.cluster.mtactl_any(&["cluster", "replicas", "5"]).await?;
    let five = ["Replication factor: 5\n", "Can lose: any 2 of", "Can lose: any one zone"];
    placed(&test_run.cluster, "aabbc", 5).await?;
    source.paused(status_says(&test_run.cluster, &five)).await?;
    mail_flows(&test_run, &source).await?;
    // Kill two nodes in different zones.
    test_run.kill(0).await?;
    test_run.kill(4).await?;
    mail_flows(&test_run, &source).await?;
    test_run.cluster.restart(0).await?;
    test_run.cluster.restart(4).await?;
    source.paused(status_says(&test_run.cluster, &five)).await?;

    test_run.cluster.mtactl_any(&["cluster", "replicas", "3"]).await?;
    let three = ["Replication factor: 3\n", "Can lose: any one of", "Can lose: any one zone"];
    placed(&test_run.cluster, "aabbc", 3).await?;
    source.paused(status_says(&test_run.cluster, &three)).await?;
    mail_flows(&test_run, &source).await?;

    let sent = settle(&test_run, source).await?;
    eventually("a successful audit", async || test_run.cluster.mtactl_any(&["audit"]).await.ok())
        .await?;
    let judgement = check_invariants(&test_run.history(sent).await?, Tolerance::default());
    let broken: Vec<_> = judgement.violations.iter().map(ToString::to_string).collect();
    ensure!(broken.is_empty(), "{}\n{:?}", broken.join("\n"), judgement.counts);
    Ok(())
}

async fn metrics(port: u16) -> Result<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await?;
    stream.write_all(b"GET /metrics HTTP/1.1\r\nHost: node\r\nConnection: close\r\n\r\n").await?;
    let mut page = String::new();
    stream.read_to_string(&mut page).await?;
    Ok(page)
}

#[tokio::test]
async fn a_log_that_does_not_commit_is_reported_within_ten_seconds_in_virtual_time() -> Result<()> {
    simulated!();
    let directory = TempDir::new()?;
    let plan = ClusterSpec::steady(3, directory.path(), "queue-partitions 1\n".to_owned());
    let (mut cluster, port) = (Cluster::bootstrap(plan).await?, free_port()?);
    cluster.terminate(0).await?;
    configure(&cluster, 0, &format!("health-listener 127.0.0.1:{port}"))?;
    cluster.restart(0).await?;
    status_says(&cluster, &["Can lose: any one of n1 n2 n3"]).await?;
    let is_stalled = async || {
        let page = metrics(port).await.ok()?;
        Some(page.contains("convoy_group_stalled{group=\"p0\"} 1"))
    };
    assert_eq!(is_stalled().await, Some(false));

    cluster.kill(1).await?;
    cluster.kill(2).await?;
    let since = Instant::now();
    eventually("the metric", async || is_stalled().await?.then_some(())).await?;
    ensure!(
        since.elapsed() < Duration::from_secs(10),
        "the stall was reported only after {:?}",
        since.elapsed()
    );
    status_says(&cluster, &["p0 does not commit", "Can lose: no node"]).await?;
    let log = cluster.member(0).directory.join("mtad.log");
    eventually("the log line", async || {
        std::fs::read_to_string(&log).ok()?.contains("p0 does not commit").then_some(())
    })
    .await?;

    cluster.restart(1).await?;
    eventually("the metric to clear", async || (!is_stalled().await?).then_some(())).await
}
