//! The rolling upgrade from the last release, and its steps.

mod isolated;
mod readings;
mod rolling;
mod services;
mod stock;
mod sweep;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::release_program;
use anyhow::{Context, Result, ensure};
use convoy_state::format::FORMAT;
use convoy_tests::history::{Sent, SubmitResult, Transaction};
use convoy_tests::invariants::{Tolerance, check_invariants};
use convoy_tests::load::{Load, Pace, Source};
use convoy_tests::node::{eventually, program};
use convoy_tests::receiver::ReceiverPolicy;
use convoy_tests::test_run::{RunSpec, Target, TestRun};
use convoy_tests::topology::Topology;

const FINISH: [&str; 3] = ["cluster", "upgrade", "--finish"];
/// The file in the directory of a run that has the pushed configuration.
const SHARED_FILE: &str = "cluster.conf";

/// The release under test, or this tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Version {
    Old,
    New,
}

impl Version {
    fn program(self, name: &str) -> Result<PathBuf> {
        match self {
            Self::Old => release_program(name),
            Self::New => Ok(program(name)),
        }
    }
}

/// Starts a cluster of released binaries, with these additions to each node's own configuration and
/// to the shared one. Mail to `paused.example` stays queued until the end.
async fn start_released_cluster(
    topology: Topology,
    directory: &Path,
    own: &str,
    shared: &str,
) -> Result<TestRun> {
    let target = |domain: &str| Target { domain: domain.to_owned(), ..Target::default() };
    let policy = ReceiverPolicy { defer_messages: 0.05, ..ReceiverPolicy::default() };
    let targets = vec![
        Target { policy, ..target("plain.example") },
        Target { encrypted: true, ..target("tls.example") },
        target("paused.example"),
    ];
    let mut setting = RunSpec::new(3, topology, directory.to_owned(), targets);
    // With four partitions, each node is the preferred leader of at least one.
    let own = format!("queue-partitions 4\n{own}");
    (setting.extra_config, setting.program) =
        (format!("{own}{shared}"), Some(release_program("mtad")?));
    let test_run = TestRun::start(setting).await?;
    let path = directory.join(SHARED_FILE);
    std::fs::write(&path, test_run.cluster.shared().replace(&own, ""))?;
    test_run.cluster.mtactl_any(&["config", "push", &path.display().to_string()]).await?;
    test_run.cluster.mtactl_any(&["pause", "queue", "paused.example/*"]).await?;
    Ok(test_run)
}

/// The load during an upgrade.
fn load(test_run: &TestRun) -> Load {
    Load {
        per_connection: 10,
        recipients: 1..=3,
        sizes: vec![200, 5_000, 60_000],
        bounces: 0.05,
        pace: Pace::Open(15.0),
        // Each connection waits for its own node instead of failing over, so that every node gets
        // mail.
        fails_over: false,
        retries: 1000,
        ..test_run.load(36_000)
    }
}

/// Makes `leader` the leader of every group, and waits until it delivers and all nodes accept mail.
async fn check_mail_flows(test_run: &TestRun, source: &Source, leader: u8) -> Result<()> {
    for group in test_run.cluster.status().await?.groups {
        test_run.cluster.transfer(&group.name, leader).await?;
    }
    let (since, before) = (test_run.now(), source.accepted());
    eventually("all nodes to accept mail", async || {
        let attempts = source.sent().into_iter().flat_map(|sent| sent.attempts);
        let accepted =
            attempts.filter(|one| one.result == SubmitResult::Accepted && one.ended > since);
        let nodes: BTreeSet<u8> = accepted.map(|one| one.node).collect();
        (nodes.len() == 3 && source.accepted() > before + 30).then_some(())
    })
    .await?;
    let by_leader = |transaction: &Transaction| transaction.node == Some(leader);
    eventually("a delivery", async || {
        test_run.receiver_log.first_accepted(since, by_leader).map(drop)
    })
    .await
}

/// Replaces a node's binary as `docs/how-to/upgrade.md` describes. `None` is this tree's `mtad`.
async fn replace_binary(test_run: &mut TestRun, node: u8, mtad: Option<PathBuf>) -> Result<()> {
    test_run.cluster.mtactl(node, &["drain"]).await?;
    test_run.cluster.terminate(node).await?;
    test_run.cluster.restart_as(node, mtad).await?;
    test_run.cluster.wait_healthy().await
}

/// Checks that the upgraded `node` refuses to finish while n1 runs the release.
async fn check_cannot_finish(test_run: &TestRun, node: u8) -> Result<()> {
    let refused = test_run.cluster.mtactl(node, &FINISH).await;
    let said = refused.err().context("the upgrade was finished with old members")?.to_string();
    ensure!(said.contains("n1 is too old"), "{said}");
    Ok(())
}

async fn finish(test_run: &TestRun) -> Result<()> {
    let finished = test_run.cluster.json(0, &FINISH).await?;
    ensure!(finished["raised"] == true && finished["level"] == FORMAT, "{finished}");
    Ok(())
}

/// Checks that the release refuses a node's store after `finish`, and leaves it intact.
async fn check_no_rollback(test_run: &mut TestRun) -> Result<()> {
    test_run.cluster.terminate(1).await?;
    let refused = test_run.cluster.restart_as(1, Some(release_program("mtad")?)).await;
    let said = format!("{:#}", refused.err().context("the released mtad opened the store")?);
    ensure!(said.contains(&format!("is in format {FORMAT}")), "{said}");
    test_run.cluster.restart_as(1, None).await?;
    test_run.cluster.wait_redundant().await?;
    test_run.cluster.wait_audited().await
}

/// Stops the load and delivers the paused mail. Then checks that no message was lost, damaged or
/// delivered twice, and returns the submissions.
async fn check_all_mail(test_run: &TestRun, source: Source) -> Result<Vec<Sent>> {
    let sent = source.stop().await;
    test_run.cluster.mtactl_any(&["resume", "queue", "paused.example/*"]).await?;
    let missing = test_run.wait_for_rows(&sent, Duration::from_secs(120)).await;
    ensure!(missing.is_empty(), "neither delivered nor bounced: {missing:?}");
    test_run.cluster.wait_audited().await?;
    let history = test_run.history(sent).await?;
    let judgement = check_invariants(&history, Tolerance::default());
    let figures = &judgement.counts;
    println!("{figures:?}");
    ensure!(judgement.violations.is_empty(), "{:?}", judgement.violations);
    ensure!(figures.accepted > 500 && figures.bounced > 0 && figures.duplicates == 0);
    for node in 0..3 {
        ensure!(test_run.cluster.damage_reports(node).is_empty(), "node {node} reported damage");
    }
    Ok(history.sent)
}
