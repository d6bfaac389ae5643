//! Tests of graceful shutdown: after SIGTERM, a node transfers leadership at once and does not wait
//! for nodes that are down.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use convoy_tests::client::Client;
use convoy_tests::invariants::{Tolerance, check_invariants};
use convoy_tests::load::Pace;
use convoy_tests::node::eventually;
use convoy_tests::receiver::ReceiverPolicy;
use convoy_tests::simulated;
use convoy_tests::test_run::{RunSpec, Target, TestRun};
use convoy_tests::topology::Topology;
use tempfile::TempDir;
use tokio::time::Instant;

/// The duration of the longest transaction.
const SLOWEST: Duration = Duration::from_millis(1500);
/// How long the leadership transfer may take.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(120);

async fn three(directory: &TempDir, delay: Duration) -> Result<TestRun> {
    let target = Target {
        domain: "slow.example".to_owned(),
        // A low limit, so that most mail stays queued.
        directives: " max-smtp-out 3".to_owned(),
        encrypted: false,
        policy: ReceiverPolicy { delay: delay / 2..=delay, ..ReceiverPolicy::default() },
    };
    let directory = directory.path().to_owned();
    TestRun::start(RunSpec::new(3, Topology::loopback(), directory, vec![target])).await
}

/// A stopping node must not wait for its clients, or for deliveries that have not started, before
/// it transfers leadership. That would delay its mail by half a minute.
#[tokio::test]
async fn a_stopping_node_transfers_leadership_at_once_without_duplicates() -> Result<()> {
    simulated!();
    let directory = TempDir::new()?;
    let mut test_run = three(&directory, SLOWEST).await?;
    let mut load = test_run.load(60);
    load.pace = Pace::Open(20.0);
    load.retries = 20;
    let source = test_run.send(load);
    eventually("a backlog", async || (source.accepted() >= 50).then_some(())).await?;
    let node = test_run.cluster.wait_leader("p0").await?;
    let id = test_run.cluster.member(node).id.clone();
    let asked = (0..3).find(|by| *by != node).context("no other node")?;

    // A client in the middle of a message delays the exit, but not the leadership transfer.
    let mut lingering = Client::connect(test_run.cluster.member(node).smtp).await?;
    lingering.ehlo().await?;
    lingering.send("MAIL FROM:<sender@client.example>").await?;
    lingering.expect(250).await?;
    let begun = Instant::now();
    let led = async || {
        let status = test_run.cluster.mtactl(asked, &["--json", "cluster", "status"]).await.ok()?;
        let status = convoy_tests::cluster::Status::parse(&status).ok()?;
        Some(status.led_by(&id).len())
    };
    test_run.cluster.signal_stop(node)?;
    eventually("other nodes to take over leadership", async || {
        (led().await == Some(0)).then_some(())
    })
    .await?;
    let handed = begun.elapsed();
    ensure!(handed < TRANSFER_TIMEOUT + SLOWEST, "the leadership transfer took {handed:?}");

    // A leadership that arrives later, as from a rebalancing that had already begun, is passed on.
    let transfer = ["cluster", "transfer", "p0", &id];
    eventually("the stopping node to get p0", async || {
        test_run.cluster.mtactl(asked, &transfer).await.ok()
    })
    .await?;
    let begun = Instant::now();
    eventually("p0 to be passed on", async || (led().await == Some(0)).then_some(())).await?;
    ensure!(begun.elapsed() < TRANSFER_TIMEOUT + SLOWEST, "p0 was kept for {:?}", begun.elapsed());
    drop(lingering);
    test_run.cluster.wait_ended(node).await?;

    test_run.cluster.restart(node).await?;
    let sent = tokio::time::timeout(DELIVERY_TIMEOUT, source.finish())
        .await
        .context("sending timed out")?;
    let missing = test_run.wait_for_rows(&sent, DELIVERY_TIMEOUT).await;
    ensure!(missing.is_empty(), "not delivered: {missing:?}");
    let judgement = check_invariants(&test_run.history(sent).await?, Tolerance::default());
    ensure!(judgement.violations.is_empty(), "{:?}", judgement.counts);
    ensure!(judgement.counts.duplicates == 0, "{:?}", judgement.counts);
    Ok(())
}

#[tokio::test]
async fn the_last_node_stops_promptly_and_logs_the_groups_without_quorum() -> Result<()> {
    simulated!();
    let directory = TempDir::new()?;
    let mut test_run = three(&directory, SLOWEST).await?;
    let mut load = test_run.load(30);
    load.retries = 0;
    let source = test_run.send(load);
    eventually("a backlog", async || (source.accepted() >= 20).then_some(())).await?;
    let last = test_run.cluster.wait_leader("p0").await?;
    for node in (0..3).filter(|node| *node != last) {
        test_run.cluster.kill(node).await?;
    }
    let begun = Instant::now();
    test_run.cluster.signal_stop(last)?;
    test_run.cluster.wait_ended(last).await?;
    let took = begun.elapsed();
    ensure!(took < Duration::from_secs(30), "stopped after {took:?}");
    let log = std::fs::read_to_string(test_run.cluster.member(last).directory.join("mtad.log"))?;
    let said = log.lines().find(|line| line.contains("no majority answers for"));
    let said =
        said.with_context(|| format!("the log does not name the groups without a quorum:\n{log}"))?;
    ensure!(said.contains("p0") && log.contains("mtad stopped"), "{said}");
    Ok(())
}
