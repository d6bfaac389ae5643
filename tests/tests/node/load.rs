//! Tests the load generator, the receivers and the invariant checker on a single node: a kill under
//! load violates no invariant.

use std::time::Duration;

use anyhow::{Result, ensure};
use convoy_tests::history::{Limit, Rule};
use convoy_tests::invariants::{Tolerance, check_invariants};
use convoy_tests::node::eventually;
use convoy_tests::receiver::ReceiverPolicy;
use convoy_tests::test_run::{RunSpec, Target, TestRun};
use convoy_tests::topology::Topology;
use tempfile::TempDir;

const CONNECTIONS: u32 = 4;

fn targets() -> Vec<Target> {
    let short = Duration::from_millis(5)..=Duration::from_millis(30);
    let flaky = ReceiverPolicy {
        delay: short,
        defer_recipients: 0.1,
        defer_messages: 0.1,
        ..ReceiverPolicy::default()
    };
    let clear = Target {
        domain: "clear.example".to_owned(),
        directives: format!(" max-smtp-out {CONNECTIONS}"),
        policy: flaky,
        ..Target::default()
    };
    let encrypted =
        Target { domain: "tls.example".to_owned(), encrypted: true, ..Target::default() };
    vec![clear, encrypted]
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_killed_under_load_maintains_the_invariants() -> Result<()> {
    let directory = TempDir::new()?;
    let topology = Topology::loopback();
    let setting = RunSpec::new(1, topology, directory.path().to_owned(), targets());
    let mut test_run = TestRun::start(setting).await?;
    test_run.limits.push(Limit { receiver: 0, source: None, rule: Rule::Connections(CONNECTIONS) });
    let mut load = test_run.load(300);
    load.connections = 6;
    load.recipients = 1..=3;
    load.sizes = vec![200, 5_000, 60_000];
    load.bounces = 0.1;
    load.retries = 20;
    let source = test_run.send(load);
    eventually("half of the load", async || (source.accepted() > 150).then_some(())).await?;
    test_run.kill(0).await?;
    test_run.cluster.restart(0).await?;
    let sent = source.finish().await;
    let missing = test_run.wait_for_rows(&sent, Duration::from_secs(60)).await;
    ensure!(
        missing.is_empty(),
        "recipients without a final result: {missing:?}\n{}",
        test_run.cluster.logs()
    );

    let judgement = check_invariants(&test_run.history(sent).await?, Tolerance::default());
    let broken: Vec<_> = judgement.violations.iter().map(ToString::to_string).collect();
    ensure!(broken.is_empty(), "{}\n{:?}", broken.join("\n"), judgement.counts);
    let figures = &judgement.counts;
    ensure!(figures.accepted > 300 && figures.bounced > 10, "{figures:?}");
    ensure!(figures.peaks[0].max > 1, "the connection limit was not exercised: {figures:?}");
    Ok(())
}
