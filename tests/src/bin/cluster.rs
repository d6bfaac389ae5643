//! `make cluster`: a failover demonstration. It sends mail through three nodes on loopback, kills
//! one midway, and verifies that nothing was lost.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use convoy_tests::cluster::{Status, fresh_directory};
use convoy_tests::invariants::{CheckResult, Tolerance, check_invariants};
use convoy_tests::load::{Pace, Source};
use convoy_tests::receiver::ReceiverPolicy;
use convoy_tests::test_run::{RunSpec, Target, TestRun};
use convoy_tests::topology::Topology;
use tokio::time::sleep;

const NODES: u8 = 3;
const MESSAGES: u32 = 900;
/// Messages per second. This exceeds what the receivers accept, so that mail is queued when the
/// node dies.
const RATE: f64 = 60.0;
/// Messages accepted before the kill.
const MESSAGES_BEFORE_KILL: u32 = 400;
/// The timeout for each phase of the demonstration.
const PHASE_TIMEOUT: Duration = Duration::from_secs(120);

#[tokio::main]
async fn main() -> ExitCode {
    let shown = tokio::select! {
        shown = demonstrate() => shown,
        _ = tokio::signal::ctrl_c() => Err(anyhow::anyhow!("interrupted")),
    };
    match shown {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("cluster: failed: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn target(domain: &str, encrypted: bool) -> Target {
    let delay = Duration::from_millis(300)..=Duration::from_millis(600);
    Target {
        domain: domain.to_owned(),
        directives: String::new(),
        encrypted,
        policy: ReceiverPolicy { delay, ..ReceiverPolicy::default() },
    }
}

async fn demonstrate() -> Result<bool> {
    let directory = fresh_directory("convoy-cluster")?;
    println!("Starting {NODES} nodes in {}", directory.display());
    let targets = vec![target("clear.example", false), target("tls.example", true)];
    let setting = RunSpec::new(NODES, Topology::loopback(), directory, targets);
    let mut test_run = TestRun::start(setting).await?;
    let result = run(&mut test_run).await;
    if result.is_err() {
        eprintln!("{}", test_run.cluster.logs());
    }
    result
}

async fn run(test_run: &mut TestRun) -> Result<bool> {
    print_status(&test_run.cluster.status().await?);
    let mut load = test_run.load(MESSAGES);
    load.pace = Pace::Open(RATE);
    load.connections = 12;
    load.bounces = 0.05;
    load.retries = 20;
    println!("\nSending {MESSAGES} messages through all nodes, {RATE} per second");
    let source = test_run.send(load);
    wait_accepted(&source, MESSAGES_BEFORE_KILL).await?;

    let victim = victim(test_run).await?;
    let member = test_run.cluster.member(victim);
    println!("{} messages accepted; kill -9 of {}", source.accepted(), member.id);
    let killed = test_run.kill(victim).await?;
    let takeover = test_run.takeover(&source.sent(), victim, killed).await?;
    let takeover = takeover.context("the killed node had nothing to send")?;
    println!("After {} ms the other nodes have taken over its deliveries", takeover.as_millis());
    print_status(&test_run.cluster.status().await?);

    test_run.cluster.restart(victim).await?;
    test_run.cluster.wait_healthy().await?;
    println!("\nThe killed node is back; waiting until everything is delivered");
    let sent =
        tokio::time::timeout(PHASE_TIMEOUT, source.finish()).await.context("sending timed out")?;
    let missing = test_run.wait_for_rows(&sent, PHASE_TIMEOUT).await;
    if !missing.is_empty() {
        println!("{} recipients have no final result after {PHASE_TIMEOUT:?}", missing.len());
    }
    let judgement = check_invariants(&test_run.history(sent).await?, Tolerance::default());
    Ok(print_summary(&judgement, takeover))
}

async fn wait_accepted(source: &Source, count: u32) -> Result<()> {
    let reached = async {
        while source.accepted() < count {
            sleep(Duration::from_millis(50)).await;
        }
    };
    let waited = tokio::time::timeout(PHASE_TIMEOUT, reached).await;
    waited.with_context(|| format!("only {} messages were accepted", source.accepted()))
}

/// The node that leads the most partitions.
async fn victim(test_run: &TestRun) -> Result<u8> {
    let status = test_run.cluster.status().await?;
    let leads = |node: &u8| {
        let led = status.led_by(&test_run.cluster.member(*node).id);
        led.iter().filter(|group| group.starts_with('p')).count()
    };
    let victim = test_run.cluster.all_running().into_iter().max_by_key(leads);
    let victim = victim.context("no node is running")?;
    ensure!(leads(&victim) > 0, "no node leads a partition");
    Ok(victim)
}

fn print_status(status: &Status) {
    for member in &status.members {
        let led = status.led_by(&member.id).join(" ");
        let reached = if member.reachable { "reachable" } else { "unreachable" };
        println!("  {:4} {:22} {:9} {reached}; leads {led}", member.id, member.address, {
            &member.standing
        });
    }
}

fn print_summary(judgement: &CheckResult, takeover: Duration) -> bool {
    let figures = &judgement.counts;
    for violation in &judgement.violations {
        println!("violated: {violation}");
    }
    println!(
        "cluster: accepted={} delivered={} bounced={} queued={} lost={} duplicates={} \
         in_flight_at_kill={} takeover_ms={}",
        figures.accepted,
        figures.delivered,
        figures.bounced,
        figures.queued,
        figures.lost,
        figures.duplicates,
        figures.in_flight,
        takeover.as_millis()
    );
    judgement.violations.is_empty() && figures.duplicates <= figures.in_flight
}
