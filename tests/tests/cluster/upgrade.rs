//! Tests of rolling upgrades from `mtad` to `mtad-next`, a build that is one format version ahead:
//! a cluster under load, and a single store that alternates between the two.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use convoy_state::format::FORMAT;
use convoy_tests::cluster::{Cluster, STEADY_LEADERS};
use convoy_tests::history::SubmitResult;
use convoy_tests::invariants::{Tolerance, check_invariants};
use convoy_tests::load::{Load, Pace, Source};
use convoy_tests::node::{Launch, Node, base_config, eventually, mtactl, program};
use convoy_tests::receiver::ReceiverPolicy;
use convoy_tests::sink::{Behaviour, Sink, Tls};
use convoy_tests::test_run::{RunSpec, Target, TestRun};
use convoy_tests::topology::Topology;
use serde_json::Value;
use tempfile::TempDir;

/// The version of both builds; the newer one adds `+next`.
const OLD: &str = env!("CARGO_PKG_VERSION");
/// The newest format of `mtad-next`.
const NEXT: u32 = FORMAT + 1;
/// Messages per second.
const RATE: f64 = 15.0;
/// The number of accepted messages that shows that mail is flowing.
const MIN_MESSAGES: u32 = 20;

/// The path of the build that is one format version ahead.
fn next() -> Result<PathBuf> {
    let path = program("mtad-next");
    let how = "`make build-tests` builds it";
    ensure!(path.exists(), "{} is missing: {how}", path.display());
    Ok(path)
}

/// What `mtad` says about the data of `mtad-next`.
fn unknown_format() -> String {
    format!("is in format {NEXT}, and mtad {OLD} reads formats 1 to {FORMAT}")
}

async fn json(cluster: &Cluster, arguments: &[&str]) -> Result<Value> {
    let arguments = [&["--json"][..], arguments].concat();
    Ok(serde_json::from_str(&cluster.mtactl_any(&arguments).await?)?)
}

/// Drains and stops a node as an operator would, and restarts it with another binary.
async fn swap_binary(cluster: &mut Cluster, node: u8, program: Option<PathBuf>) -> Result<()> {
    cluster.mtactl(node, &["drain"]).await?;
    cluster.terminate(node).await?;
    cluster.restart_as(node, program).await?;
    cluster.wait_healthy().await
}

/// Transfers all groups that `from` leads to `to`, and waits until `to` leads them.
async fn transfer_groups(cluster: &Cluster, from: u8, to: u8) -> Result<()> {
    let (from, to) = (cluster.member(from).id.clone(), cluster.member(to).id.clone());
    for group in cluster.status().await?.led_by(&from) {
        eventually(&format!("{to} to lead {group}"), async || {
            // Leadership may change during the request, so ignore errors and retry.
            let _ = cluster.mtactl_any(&["cluster", "transfer", &group, &to]).await;
            let status = cluster.status().await.ok()?;
            (status.leader(&group) == Some(&to)).then_some(())
        })
        .await?;
    }
    Ok(())
}

/// Waits until every node has accepted new messages and one has been delivered, by the node `by` if
/// given.
async fn mail_flows(test_run: &TestRun, source: &Source, by: Option<u8>) -> Result<()> {
    let since = test_run.now();
    let before = source.accepted();
    eventually("mail to be accepted by all nodes", async || {
        let sent = source.sent();
        let attempts = sent.iter().flat_map(|sent| &sent.attempts);
        let accepted =
            attempts.filter(|one| one.result == SubmitResult::Accepted && one.ended > since);
        let by: std::collections::BTreeSet<u8> = accepted.map(|one| one.node).collect();
        (by.len() == 3 && source.accepted() > before + MIN_MESSAGES).then_some(())
    })
    .await?;
    eventually("mail to be delivered", async || {
        let wanted = |sender: Option<u8>| by.is_none() || sender == by;
        test_run.receiver_log.first_accepted(since, |taken| wanted(taken.node)).map(drop)
    })
    .await
}

async fn start(directory: &TempDir) -> Result<(TestRun, Source)> {
    let short = Duration::from_millis(5)..=Duration::from_millis(30);
    let clear = Target {
        domain: "clear.example".to_owned(),
        policy: ReceiverPolicy { delay: short, defer_messages: 0.05, ..ReceiverPolicy::default() },
        ..Target::default()
    };
    let encrypted =
        Target { domain: "tls.example".to_owned(), encrypted: true, ..Target::default() };
    let topology = Topology::loopback();
    let mut setting =
        RunSpec::new(3, topology, directory.path().to_owned(), vec![clear, encrypted]);
    // An unplanned election can duplicate a message, and this test allows no duplicate.
    setting.extra_config = format!("queue-partitions 3\n{STEADY_LEADERS}");
    let test_run = TestRun::start(setting).await?;
    let load = Load {
        connections: 6,
        per_connection: 10,
        recipients: 1..=2,
        sizes: vec![200, 5_000, 60_000],
        bounces: 0.05,
        pace: Pace::Open(RATE),
        // Each connection waits for its own node to come back, so that all nodes get mail.
        fails_over: false,
        retries: 1000,
        seed: 11,
        ..test_run.load(u32::MAX)
    };
    let source = test_run.send(load);
    Ok((test_run, source))
}

/// Checks a mixed cluster with one upgraded node: leadership moves in both directions, the upgrade
/// cannot be finished, and the node can be rolled back.
async fn check_mixed_cluster(test_run: &mut TestRun, source: &Source, next: &Path) -> Result<()> {
    let (old, new) = (0, 2);
    swap_binary(&mut test_run.cluster, new, Some(next.to_owned())).await?;
    let status = test_run.cluster.mtactl(old, &["cluster", "status"]).await?;
    let warned = format!("members run different versions: {OLD} on n1 n2, {OLD}+next on n3");
    ensure!(status.contains(&warned), "{status}");
    let level = format!("Level: {FORMAT}; an upgrade to {NEXT} is in progress, not yet on n1 n2");
    ensure!(status.contains(&level), "{status}");
    for from in [old, 1] {
        transfer_groups(&test_run.cluster, from, new).await?;
    }
    mail_flows(test_run, source, Some(new)).await?;
    transfer_groups(&test_run.cluster, new, old).await?;
    mail_flows(test_run, source, Some(old)).await?;

    let refused = test_run.cluster.mtactl(new, &["cluster", "upgrade", "--finish"]).await;
    let said = refused.err().context("an upgrade was finished with old members")?.to_string();
    let too_old = format!("n1 is too old: {OLD} reads formats 1 to {FORMAT}, and not {NEXT}");
    for expected in [too_old.as_str(), "n2 is too old", &format!("the level stays {FORMAT}")] {
        ensure!(said.contains(expected), "{said}");
    }

    swap_binary(&mut test_run.cluster, new, None).await?;
    mail_flows(test_run, source, None).await
}

/// Checks that the old binary refuses to start once the cluster format version has been raised.
async fn check_no_rollback(cluster: &mut Cluster, next: &Path) -> Result<()> {
    cluster.terminate(1).await?;
    let refused = cluster.restart_as(1, None).await;
    let said = format!("{:#}", refused.err().context("the old binary started")?);
    ensure!(said.contains(&unknown_format()), "{said}");
    ensure!(said.contains("install that version here"), "{said}");
    cluster.restart_as(1, Some(next.to_owned())).await?;
    cluster.wait_healthy().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_under_load_is_upgraded_node_by_node() -> Result<()> {
    let (directory, next) = (TempDir::new()?, next()?);
    let (mut test_run, source) = start(&directory).await?;
    mail_flows(&test_run, &source, None).await?;
    check_mixed_cluster(&mut test_run, &source, &next).await?;
    for node in [2, 1, 0] {
        swap_binary(&mut test_run.cluster, node, Some(next.to_owned())).await?;
        mail_flows(&test_run, &source, None).await?;
    }

    let dry = json(&test_run.cluster, &["cluster", "upgrade", "--finish", "--dry-run"]).await?;
    assert_eq!(
        (&dry["data"]["level"], &dry["data"]["raised"]),
        (&FORMAT.into(), &false.into()),
        "{dry}"
    );
    let done = json(&test_run.cluster, &["cluster", "upgrade", "--finish"]).await?;
    assert_eq!((&done["data"]["level"], &done["data"]["raised"]), (&NEXT.into(), &true.into()));
    mail_flows(&test_run, &source, None).await?;
    let status = json(&test_run.cluster, &["cluster", "status"]).await?;
    assert_eq!(status["data"]["level"], NEXT, "{status}");
    check_no_rollback(&mut test_run.cluster, &next).await?;
    mail_flows(&test_run, &source, None).await?;

    let sent = source.stop().await;
    let missing = test_run.wait_for_rows(&sent, Duration::from_secs(60)).await;
    ensure!(
        missing.is_empty(),
        "recipients without a final result: {missing:?}\n{}",
        test_run.cluster.logs()
    );
    eventually("a successful audit", async || test_run.cluster.mtactl_any(&["audit"]).await.ok())
        .await?;
    let judgement = check_invariants(&test_run.history(sent).await?, Tolerance::default());
    let broken: Vec<_> = judgement.violations.iter().map(ToString::to_string).collect();
    ensure!(broken.is_empty(), "{}\n{:?}", broken.join("\n"), judgement.counts);
    let figures = &judgement.counts;
    ensure!(
        figures.accepted > 200 && figures.bounced > 0 && figures.duplicates == 0,
        "{figures:?}"
    );

    // A node with the old binary cannot join either.
    let refused = test_run.cluster.join().await;
    let said = format!("{:#}", refused.err().context("the old binary joined")?);
    ensure!(said.contains(&format!("the cluster uses format {NEXT}")), "{said}");
    Ok(())
}

/// A standalone node that can be started with either binary.
struct Standalone {
    launch: Launch,
    sink: Sink,
    accepted: usize,
}

impl Standalone {
    async fn new(directory: &TempDir) -> Result<Self> {
        let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
        let directory = directory.path().to_owned();
        let config = format!(
            "{}smtp-listener 127.0.0.1:0\n\
             <source 127.0.0.0/8>\n always-allow-relaying yes\n</source>\n\
             <domain *>\n smtp-hosts [127.0.0.1]:{}\n</domain>\n\
             <acct-file acct.csv>\n records d\n</acct-file>\n",
            base_config(&directory),
            sink.address.port()
        );
        std::fs::write(directory.join("config"), config)?;
        Ok(Self { launch: Launch { directory, ..Launch::default() }, sink, accepted: 0 })
    }

    async fn start(&self, program: Option<&Path>) -> Result<Node> {
        Node::launch(&Launch { program: program.map(Path::to_owned), ..self.launch.clone() }).await
    }

    /// Leaves three messages in the queue of `node`.
    async fn fill(&mut self, node: &Node) -> Result<()> {
        node.mtactl(&["pause", "queue", "*/*"]).await?;
        for _ in 0..3 {
            node.submit(&format!("user{}@a.example", self.accepted), "").await?;
            self.accepted += 1;
        }
        Ok(())
    }

    /// Resumes delivery on `node`, and waits until every message accepted so far has a row.
    async fn empty(&self, node: &Node) -> Result<()> {
        node.mtactl(&["resume", "queue", "*/*"]).await?;
        let all = async || (self.sink.messages().len() >= self.accepted).then_some(());
        eventually("all mail to be delivered", all).await?;
        eventually("a row per message", async || {
            let rows = convoy_tests::rows::read(&node.directory, "acct").ok()?;
            (rows.len() == self.accepted).then_some(())
        })
        .await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_works_with_both_versions_until_the_format_version_is_raised() -> Result<()> {
    let (directory, next) = (TempDir::new()?, next()?);
    let mut standalone = Standalone::new(&directory).await?;
    for program in [None, Some(next.as_path()), None, Some(next.as_path())] {
        let node = standalone.start(program).await?;
        if standalone.accepted > 0 {
            standalone.empty(&node).await?;
        }
        standalone.fill(&node).await?;
        // Each version must also read the store that the other leaves after a crash.
        node.kill().await?;
    }

    let node = standalone.start(Some(&next)).await?;
    let done = mtactl(&node.directory, &["cluster", "upgrade", "--finish"]).await?;
    ensure!(done.contains(&format!("The level is {NEXT} now.")), "{done}");
    standalone.empty(&node).await?;
    standalone.fill(&node).await?;
    node.stop().await?;
    let refused = standalone.start(None).await;
    let said = format!("{:#}", refused.err().context("the old binary started")?);
    ensure!(said.contains(&unknown_format()), "{said}");
    let node = standalone.start(Some(&next)).await?;
    standalone.empty(&node).await?;
    node.stop().await
}
