//! Tests of compatibility with the released commit ad9c135: its spool opens without loss, and a
//! cluster of its binaries survives a rolling upgrade.
//!
//! The tests that run released binaries are ignored by default. `make upgrade-test` and `make
//! released-spool` build the binaries and pass their directory in `CONVOY_RELEASED`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use convoy_base::clock::Timestamp;
use convoy_tests::client::submit;
use convoy_tests::history::{SubmitResult, Transaction};
use convoy_tests::invariants::{Tolerance, check_invariants};
use convoy_tests::load::{Load, Pace, Source};
use convoy_tests::node::{Launch, Node, eventually, mtactl_as};
use convoy_tests::programs::{free_port, run};
use convoy_tests::receiver::ReceiverPolicy;
use convoy_tests::shim::{Control, Shim};
use convoy_tests::sink::{Behaviour, Sink, Tls};
use convoy_tests::test_run::{RunSpec, Target, TestRun};
use convoy_tests::topology::Topology;
use convoy_tests::{rows, test_message};
use tempfile::TempDir;

/// The archived spool of the released version. The path is relative to the crate's directory, in
/// which tests run.
const FIXTURE: &str = "fixtures/spool-ad9c135.tar.xz";
/// The time to which the wall clock is set on the node that writes the fixture: 2024-01-01. With a
/// date so far in the past, the fixture's certificate has already expired and its mail is already
/// years old, so the test's behaviour does not change over time.
const WRITTEN_AT_MS: i64 = 1_704_067_200_000;
/// The number of messages in the fixture. The first half is in table and blob files, the rest in
/// the write-ahead log.
const MESSAGES: u32 = 60;
/// The id of the message whose body is stored in several chunks.
const LARGE: u32 = 1;
const LARGE_BYTES: usize = 3 << 20;

fn released(program: &str) -> Result<PathBuf> {
    let directory = std::env::var_os("CONVOY_RELEASED");
    let directory = directory.context("CONVOY_RELEASED is not set: run `make upgrade-test`")?;
    Ok(Path::new(&directory).join(program).canonicalize()?)
}

/// The state of a message when the fixture was archived.
#[derive(Clone, Copy, PartialEq, Eq)]
enum MessageState {
    Delivered,
    InPausedQueue,
    InPausedJob,
    Held,
    Deferred,
}

impl MessageState {
    const fn of(id: u32) -> Self {
        [Self::Delivered, Self::InPausedQueue, Self::InPausedJob, Self::Held, Self::Deferred]
            [id as usize % 5]
    }
}

fn recipient(id: u32) -> String {
    let domain = match MessageState::of(id) {
        MessageState::Delivered => "delivered",
        MessageState::InPausedQueue => "paused",
        MessageState::InPausedJob => "job",
        MessageState::Held => "held",
        MessageState::Deferred => "deferred",
    };
    format!("user{id}@{domain}.example")
}

fn recipients(states: &[MessageState]) -> BTreeSet<String> {
    (0..MESSAGES).filter(|id| states.contains(&MessageState::of(*id))).map(recipient).collect()
}

fn text(id: u32) -> String {
    let size = if id == LARGE { LARGE_BYTES } else { [100, 2_000, 9_000][id as usize % 3] };
    test_message::text(id, size)
}

/// Writes the node-local configuration. Its paths are relative, and all other settings are pushed.
fn write_own_config(directory: &Path) -> Result<()> {
    let config = format!(
        "spool spool\nlog-file mtad.log\nadmin-socket mtad.sock\nhost-name mta.example\n\
         queue-partitions 2\nsmtp-listener 127.0.0.1:0\ncluster-listener 127.0.0.1:{}\n",
        free_port()?
    );
    Ok(std::fs::write(directory.join("config"), config)?)
}

/// The shared configuration. Mail bounces only after a hundred years.
fn shared_config(port: u16) -> String {
    format!(
        "<source 127.0.0.0/8>\n always-allow-relaying yes\n process-x-job yes\n</source>\n\
         <domain *>\n smtp-hosts [127.0.0.1]:{port}\n max-smtp-out 7\n bounce-after 36500d\n\
         </domain>\n<acct-file acct.csv>\n records d, b, t\n</acct-file>\n"
    )
}

/// Waits until exactly these recipients have a row of this type, and fails on a duplicate row.
async fn wait_for_rows(node: &Node, kind: &str, expected: &BTreeSet<String>) -> Result<()> {
    let what = format!("{} rows of type {kind}", expected.len());
    let found = eventually(&what, async || {
        let rows = rows::read(&node.directory, "acct").ok()?.into_iter();
        let rows = rows.filter(|row| row["type"] == kind).map(|row| row["rcpt"].clone());
        Some(rows.collect::<Vec<_>>()).filter(|rows| expected.iter().all(|to| rows.contains(to)))
    });
    let mut found = found.await.with_context(|| node.log())?;
    found.sort();
    assert_eq!(found, Vec::from_iter(expected.iter().cloned()));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "rewrites the fixture with released binaries: make released-spool"]
async fn write_the_released_spool() -> Result<()> {
    let (mtactl, temporary) = (released("mtactl")?, TempDir::new()?);
    let directory = temporary.path();
    let ask = async |words: &[&str]| mtactl_as(&mtactl, directory, words).await;
    let behaviour = Behaviour::new(Tls::NotOffered).answering("deferred", "450 4.2.0 later");
    let sink = Sink::start(behaviour).await?;
    let environment = Shim::build(directory)?.environment(directory)?;
    Control::of(directory)?.shift_wall(WRITTEN_AT_MS - i64::try_from(Timestamp::now().0)?)?;
    let program = Some(released("mtad")?);
    let launch = Launch { directory: directory.into(), environment, program, ..Launch::default() };
    write_own_config(directory)?;
    let shared = directory.join("cluster.conf");
    std::fs::write(&shared, shared_config(sink.address.port()))?;

    let mut node = Node::launch(&launch).await?;
    ask(&["cluster", "init"]).await?;
    ask(&["config", "push", &shared.display().to_string()]).await?;
    for words in [["queue", "paused.example/*"], ["queue", "held.example/*"], ["job", "spring"]] {
        ask(&["pause", words[0], words[1]]).await?;
    }
    for id in 0..MESSAGES {
        if id == MESSAGES / 2 {
            // A restart flushes the write-ahead log to table and blob files.
            node.stop().await?;
            node = Node::launch(&launch).await?;
        }
        let job = if MessageState::of(id) == MessageState::InPausedJob {
            "x-job: spring\r\n"
        } else {
            ""
        };
        submit(node.listeners[0], &[&recipient(id)], &format!("{job}{}", text(id))).await?;
    }
    ask(&["list", "--queue", "held.example/*", "--hold"]).await?;
    ask(&["resume", "queue", "held.example/*"]).await?;
    wait_for_rows(&node, "d", &recipients(&[MessageState::Delivered])).await?;
    wait_for_rows(&node, "t", &recipients(&[MessageState::Deferred])).await?;
    // Pause these queues in the fixture. Otherwise, a test that opens the fixture later would
    // connect to the old receiver's port, which that test does not own.
    for queue in ["deferred.example/*", "job.example/*"] {
        ask(&["pause", "queue", queue]).await?;
    }
    node.stop().await?;

    let pack = "(cd \"$1\" && XZ_OPT=-2 tar --create --xz --file - --owner 0 --group 0 \
                --sort name --exclude 'LOG*' spool acct*.csv) > \"$2\"";
    run("sh", &["-c", pack, "sh", &directory.display().to_string(), FIXTURE]).await.map(drop)
}

/// Pushes the stored configuration again, with only the port of the receiver changed.
async fn redirect(node: &Node, sink: &Sink) -> Result<()> {
    let stored = node.mtactl(&["config", "show"]).await?;
    let port = regex::Regex::new(r"\]:\d+")?;
    let text = port.replace(&stored, format!("]:{}", sink.address.port()));
    ensure!(
        text.contains(&shared_config(sink.address.port())),
        "the stored configuration is not the expected one: {stored}"
    );
    let path = node.directory.join("cluster.conf");
    std::fs::write(&path, text.as_bytes())?;
    node.mtactl(&["config", "push", &path.display().to_string()]).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_released_spool_opens_and_all_its_mail_is_delivered() -> Result<()> {
    let temporary = TempDir::new()?;
    let (directory, sink) = (temporary.path(), Sink::start(Behaviour::new(Tls::NotOffered)).await?);
    let into = directory.display().to_string();
    run("tar", &["--extract", "--no-same-owner", "--file", FIXTURE, "--directory", &into]).await?;
    write_own_config(directory)?;
    let node = Node::restart(directory).await?;
    redirect(&node, &sink).await?;
    node.mtactl(&["resume", "queue", "job.example/*"]).await?;

    // Each step must deliver only its own messages, which shows that every pause and hold was
    // preserved.
    let mut done = vec![MessageState::Delivered];
    wait_for_rows(&node, "d", &recipients(&done)).await?;
    for (state, command) in [
        (MessageState::InPausedQueue, &["resume", "queue", "paused.example/*"][..]),
        (MessageState::InPausedJob, &["resume", "job", "spring"]),
        (MessageState::Held, &["list", "--queue", "held.example/*", "--release"]),
        (MessageState::Deferred, &["resume", "queue", "deferred.example/*"]),
    ] {
        node.mtactl(command).await?;
        done.push(state);
        wait_for_rows(&node, "d", &recipients(&done)).await?;
    }
    wait_for_rows(&node, "t", &recipients(&[MessageState::Deferred])).await?;

    let messages = sink.messages();
    let by_recipient: BTreeMap<_, _> = messages.iter().map(|m| (&m.recipients[0], m)).collect();
    let queued: Vec<u32> =
        (0..MESSAGES).filter(|id| MessageState::of(*id) != MessageState::Delivered).collect();
    assert_eq!(messages.len(), queued.len());
    for id in queued {
        let message = by_recipient.get(&format!("<{}>", recipient(id)));
        let is_intact = message.is_some_and(|message| message.data.ends_with(text(id).as_bytes()));
        ensure!(is_intact, "message {id} is missing or corrupted");
    }
    node.mtactl(&["audit"]).await?;
    ensure!(!node.log().contains(" damaged "), "{}", node.log());
    node.stop().await
}

/// Starts a cluster of released binaries under load. Mail to `paused.example` stays queued until
/// the end.
async fn start_released_cluster(directory: &Path) -> Result<(TestRun, Source)> {
    let target = |domain: &str| Target { domain: domain.to_owned(), ..Target::default() };
    let policy = ReceiverPolicy { defer_messages: 0.05, ..ReceiverPolicy::default() };
    let targets = vec![
        Target { policy, ..target("plain.example") },
        Target { encrypted: true, ..target("tls.example") },
        target("paused.example"),
    ];
    let mut setting = RunSpec::new(3, Topology::loopback(), directory.to_owned(), targets);
    (setting.extra_config, setting.program) =
        ("queue-partitions 3\n".to_owned(), Some(released("mtad")?));
    let trial = TestRun::start(setting).await?;
    let shared = directory.join("cluster.conf");
    std::fs::write(&shared, trial.cluster.shared().replace("queue-partitions 3\n", ""))?;
    trial.cluster.mtactl_any(&["config", "push", &shared.display().to_string()]).await?;
    trial.cluster.mtactl_any(&["pause", "queue", "paused.example/*"]).await?;
    let source = trial.send(Load {
        per_connection: 10,
        recipients: 1..=3,
        sizes: vec![200, 5_000, 60_000],
        bounces: 0.05,
        pace: Pace::Open(15.0),
        // Each connection waits for its own node instead of failing over, so that every node gets
        // mail.
        fails_over: false,
        retries: 1000,
        ..trial.load(20_000)
    });
    Ok((trial, source))
}

/// Makes `leader` the leader of every group, and waits until it delivers and all nodes accept mail.
async fn check_mail_flows(trial: &TestRun, source: &Source, leader: u8) -> Result<()> {
    for group in trial.cluster.status().await?.groups {
        trial.cluster.transfer(&group.name, leader).await?;
    }
    let (since, before) = (trial.now(), source.accepted());
    eventually("all nodes to accept mail", async || {
        let attempts = source.sent().into_iter().flat_map(|sent| sent.attempts);
        let accepted =
            attempts.filter(|one| one.result == SubmitResult::Accepted && one.ended > since);
        let nodes: BTreeSet<u8> = accepted.map(|one| one.node).collect();
        (nodes.len() == 3 && source.accepted() > before + 30).then_some(())
    })
    .await?;
    let by_leader = |transaction: &Transaction| transaction.node == Some(leader);
    eventually("a delivery", async || trial.receiver_log.first_accepted(since, by_leader).map(drop))
        .await
}

/// Replaces a node's binary as `docs/how-to/upgrade.md` describes. Then checks that mail flows with that
/// node as leader, and with another node as leader.
async fn install(
    trial: &mut TestRun,
    source: &Source,
    node: u8,
    mtad: Option<PathBuf>,
) -> Result<()> {
    trial.cluster.mtactl(node, &["drain"]).await?;
    trial.cluster.terminate(node).await?;
    trial.cluster.restart_as(node, mtad).await?;
    trial.cluster.wait_healthy().await?;
    check_mail_flows(trial, source, node).await?;
    check_mail_flows(trial, source, (node + 1) % 3).await
}

async fn upgrade(trial: &mut TestRun, source: Source) -> Result<()> {
    let finish = ["cluster", "upgrade", "--finish"];
    check_mail_flows(trial, &source, 0).await?;
    install(trial, &source, 2, None).await?;
    let refused = trial.cluster.mtactl(2, &finish).await;
    let said = refused.err().context("the upgrade was finished with old members")?.to_string();
    ensure!(said.contains("n1 is too old"), "{said}");
    install(trial, &source, 2, Some(released("mtad")?)).await.context("rolling back")?;
    for node in [2, 1, 0] {
        install(trial, &source, node, None).await.with_context(|| format!("node {node}"))?;
    }
    let finished = trial.cluster.json(0, &finish).await?;
    ensure!(finished["raised"] == true && finished["level"] == 2, "{finished}");
    check_mail_flows(trial, &source, 2).await?;

    let sent = source.stop().await;
    trial.cluster.mtactl_any(&["resume", "queue", "paused.example/*"]).await?;
    let missing = trial.wait_for_rows(&sent, Duration::from_secs(120)).await;
    ensure!(missing.is_empty(), "neither delivered nor bounced: {missing:?}");
    trial.cluster.wait_audited().await?;
    let judgement = check_invariants(&trial.history(sent).await?, Tolerance::default());
    let figures = &judgement.counts;
    println!("{figures:?}");
    ensure!(judgement.violations.is_empty(), "{:?}", judgement.violations);
    ensure!(figures.accepted > 500 && figures.bounced > 0 && figures.duplicates == 0);
    for node in 0..3 {
        ensure!(trial.cluster.damage_reports(node).is_empty(), "node {node} reported damage");
    }

    trial.cluster.terminate(1).await?;
    let refused = trial.cluster.restart_as(1, Some(released("mtad")?)).await;
    let said = format!("{:#}", refused.err().context("the released mtad opened format 2")?);
    ensure!(said.contains("is in format 2"), "{said}");
    trial.cluster.restart_as(1, None).await?;
    trial.cluster.wait_redundant().await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs released binaries: make upgrade-test"]
async fn a_released_cluster_is_upgraded_under_load() -> Result<()> {
    let directory = TempDir::new()?;
    let (mut trial, source) = start_released_cluster(directory.path()).await?;
    let upgraded = upgrade(&mut trial, source).await;
    upgraded.with_context(|| trial.cluster.logs())
}
