//! Tests of nodes that hang or are slow, and of what readers of the history and the events are
//! told meanwhile.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use convoy_tests::cluster::{Cluster, ClusterSpec};
use convoy_tests::node::{eventually, program};
use convoy_tests::programs::free_port;
use convoy_tests::rows;
use convoy_tests::shim::{Hang, Shim};
use convoy_tests::simulated;
use convoy_tests::sink::{Behaviour, Sink, Tls};
use serde_json::Value;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::process::Command;
use tokio::time::{Instant, sleep, timeout};

/// The time within which a stalled node hands over.
const HAND_OVER: Duration = Duration::from_secs(10);

async fn start(nodes: u8, more: &str) -> Result<(TempDir, Sink, Cluster)> {
    let (directory, sink) = (TempDir::new()?, Sink::start(Behaviour::new(Tls::NotOffered)).await?);
    let shared = format!(
        "queue-partitions 3\n{more}<source 127.0.0.0/8>\n always-allow-relaying yes\n</source>\n\
         <acct-file acct.csv>\n records d\n</acct-file>\n\
         <acct-file events>\n event-stream yes\n records d\n</acct-file>\n\
         <domain *>\n smtp-hosts [127.0.0.1]:{}\n domain-affinity no\n</domain>\n",
        sink.address.port()
    );
    let shim = Some(Shim::build(directory.path())?);
    let spec = ClusterSpec { shim, ..ClusterSpec::new(nodes, directory.path(), shared) };
    let cluster = Cluster::bootstrap(spec).await?;
    if nodes > 1 {
        cluster.wait_redundant().await?;
    }
    Ok((directory, sink, cluster))
}

/// The groups that `node` leads, according to the node after it.
async fn led_by(cluster: &Cluster, node: u8) -> Result<Vec<String>> {
    Ok(cluster.status_of((node + 1) % 3).await?.led_by(&cluster.member(node).id))
}

/// Waits until the accounting files of `node` have exactly one row for each recipient.
async fn has_rows(cluster: &Cluster, node: u8, recipients: &[&str]) -> Result<()> {
    eventually(&format!("the rows of {recipients:?}"), async || {
        let rows = rows::read(&cluster.member(node).directory, "acct").ok()?;
        let is_once = |to: &&str| rows.iter().filter(|row| row["rcpt"] == **to).count() == 1;
        recipients.iter().all(is_once).then_some(())
    })
    .await
}

#[tokio::test]
async fn a_node_with_a_hung_disk_hands_over_and_forwards_its_clients_mail() -> Result<()> {
    simulated!();
    let (_directory, sink, cluster) = start(3, "").await?;
    let victim = cluster.wait_leader("accounting").await?;
    let other = (victim + 1) % 3;
    cluster.control(victim)?.hang(Hang::SyncsAndWrites, "")?;
    let began = Instant::now();
    // All but the first message in a partition wait behind an entry that is never applied.
    let mut recipients = vec!["a@a.test", "b@a.test", "c@a.test", "bystander@a.test"];
    let submit = async |node: u8, n: usize| {
        sleep(Duration::from_millis(200 * n as u64)).await;
        cluster.submit_to(node, recipients[n]).await
    };
    tokio::try_join!(submit(victim, 0), submit(victim, 1), submit(victim, 2), submit(other, 3))?;
    has_rows(&cluster, other, &recipients).await?;
    ensure!(began.elapsed() < HAND_OVER, "the rows took {:?}", began.elapsed());
    // The rows do not depend on every group, so the others may be handed over later.
    let led = eventually("the hand-over", async || {
        let is_due = began.elapsed() >= HAND_OVER;
        led_by(&cluster, victim).await.ok().filter(|led| is_due || led.is_empty())
    });
    assert_eq!(led.await?, [""; 0]);

    timeout(HAND_OVER / 2, cluster.submit_to(victim, "later@a.test")).await??;
    recipients.push("later@a.test");
    eventually("the history at the hung node", async || {
        let shown = cluster.mtactl(victim, &["history", "--rcpt", "later@a.test"]).await.ok()?;
        shown.contains("delivered").then_some(())
    })
    .await?;
    cluster.control(victim)?.release()?;
    has_rows(&cluster, victim, &recipients).await?;
    assert_eq!(sink.messages().len(), recipients.len(), "a message was sent twice");
    Ok(())
}

#[tokio::test]
async fn a_hung_in_doubt_journal_stops_no_mail_on_a_node_with_one_core() -> Result<()> {
    simulated!();
    let (_directory, sink, cluster) = start(1, "worker-threads 1\n").await?;
    cluster.control(0)?.hang(Hang::SyncsAndWrites, "spool/in-doubt")?;
    let journal = cluster.member(0).directory.join("spool/in-doubt");
    let recipients = ["a@a.test", "b@a.test", "c@b.test"];
    for (before, recipient) in recipients.into_iter().enumerate() {
        timeout(Duration::from_secs(1), cluster.submit_to(0, recipient)).await??;
        sleep(Duration::from_secs(1)).await;
        assert_eq!(sink.messages().len(), before + 1);
    }
    has_rows(&cluster, 0, &recipients).await?;
    assert_eq!(std::fs::metadata(&journal)?.len(), 0, "the write hangs");
    cluster.control(0)?.release()?;
    eventually("the records", async || (std::fs::metadata(&journal).ok()?.len() > 0).then_some(()))
        .await
}

#[tokio::test]
async fn a_collector_whose_files_hang_gives_up_only_accounting_until_they_work() -> Result<()> {
    simulated!();
    let (_directory, _sink, cluster) = start(3, "").await?;
    let victim = cluster.wait_leader("accounting").await?;
    let other = (victim + 1) % 3;
    cluster.control(victim)?.hang(Hang::SyncsAndWrites, "acct")?;
    let began = Instant::now();
    cluster.submit_to(other, "first@a.test").await?;
    eventually("another collector", async || {
        let status = cluster.status_of(other).await.ok()?;
        status.leader("accounting").filter(|id| *id != cluster.member(victim).id).map(drop)
    })
    .await?;
    cluster.submit_to(victim, "second@a.test").await?;
    has_rows(&cluster, other, &["first@a.test", "second@a.test"]).await?;
    ensure!(began.elapsed() < HAND_OVER, "the rows took {:?}", began.elapsed());

    for node in cluster.all() {
        eventually("the report of the stall", async || {
            // Unlike the list of findings, the warnings show what this node itself knows.
            let status = cluster.json(node, &["cluster", "status"]).await.ok()?;
            let shown = status["warning"].to_string();
            shown.contains("its replica of accounting applies no entries").then_some(())
        })
        .await?;
    }
    cluster.mtactl(other, &["cluster", "balance"]).await?;
    let transfer = ["cluster", "transfer", "accounting", &cluster.member(victim).id];
    let refused = cluster.mtactl(other, &transfer).await;
    ensure!(refused.is_err_and(|error| error.to_string().contains("applies no entries")));
    let led = led_by(&cluster, victim).await?;
    ensure!(!led.is_empty() && !led.contains(&"accounting".to_owned()), "it leads {led:?}");

    cluster.control(victim)?.release()?;
    has_rows(&cluster, victim, &["first@a.test", "second@a.test"]).await?;
    cluster.transfer("accounting", victim).await
}

async fn events_page(port: u16, header: &str) -> Result<Value> {
    let (mut stream, mut reply) = (TcpStream::connect(("127.0.0.1", port)).await?, String::new());
    let request = format!("GET /api/v1/events HTTP/1.0\r\nHost: 127.0.0.1\r\n{header}\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    stream.read_to_string(&mut reply).await?;
    Ok(serde_json::from_str(reply.split_once("\r\n\r\n").context("no body")?.1)?)
}

#[tokio::test]
async fn readers_are_told_how_far_accounting_is_behind() -> Result<()> {
    simulated!();
    let port = free_port()?;
    let web = format!("http-mgmt-port {port}\nhttp-access 127.0.0.1 monitor\n");
    let (_directory, _sink, cluster) = start(1, &web).await?;
    let key = cluster.json(0, &["apikey", "create", "reader", "--scope", "operator"]).await?;
    let header = format!("Authorization: Bearer {}", key["token"].as_str().context("no token")?);
    let page = async || events_page(port, &header).await;
    let history = async || cluster.mtactl(0, &["history", "--rcpt", "late@a.test"]).await.ok();
    let is_bare = |shown: &String| shown.contains("No mail matches.") && !shown.contains("Warning");
    eventually("an empty history", async || history().await.filter(is_bare)).await?;
    let mut following = Command::new(program("mtactl"))
        .arg("--socket")
        .arg(cluster.member(0).directory.join("mtad.sock"))
        .args(["events", "--follow"])
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    let mut notices = BufReader::new(following.stderr.take().context("no output")?).lines();

    cluster.control(0)?.hang(Hang::SyncsAndWrites, "acct")?;
    cluster.submit_to(0, "first@a.test").await?;
    let is_behind = |shown: &String| shown.contains("s behind");
    eventually("a warning", async || history().await.filter(is_behind)).await?;
    cluster.submit_to(0, "late@a.test").await?;
    let shown = history().await.context("no history")?;
    ensure!(shown.contains("No mail matches so far.") && is_behind(&shown), "{shown}");
    let behind = page().await?;
    ensure!(behind["lag_seconds"].as_u64() >= Some(1) && behind["warning"] != "", "{behind}");
    let notice = timeout(HAND_OVER, notices.next_line()).await??.context("no warning")?;
    ensure!(is_behind(&notice), "{notice}");

    cluster.control(0)?.release()?;
    let is_current = |shown: &String| shown.contains("delivered") && !shown.contains("Warning");
    eventually("a current history", async || history().await.filter(is_current)).await?;
    let is_current = |page: &Value| page["lag_seconds"] == 0 && page["warning"] == "";
    eventually("current events", async || page().await.ok().filter(is_current)).await?;
    Ok(())
}

#[tokio::test]
async fn one_throttled_node_gives_up_its_leaderships() -> Result<()> {
    simulated!();
    let (_directory, _sink, cluster) = start(3, "").await?;
    let victim = cluster.wait_leader("meta").await?;
    let (stopped, running) = (Duration::from_millis(250), Duration::from_millis(50));
    let _throttle = cluster.throttle(victim, stopped, running)?;
    let is_slow = |node| cluster.log(node).contains("this node is slow");
    eventually("the slow node to lead nothing", async || {
        (is_slow(victim) && led_by(&cluster, victim).await.ok()?.is_empty()).then_some(())
    })
    .await?;
    cluster.submit_to(victim, "ann@a.test").await?;
    has_rows(&cluster, (victim + 1) % 3, &["ann@a.test"]).await?;
    ensure!(!is_slow((victim + 1) % 3) && !is_slow((victim + 2) % 3));
    Ok(())
}

/// A frozen node keeps its connections open, so only a deadline ends the calls to it.
#[tokio::test]
async fn top_does_not_wait_for_a_frozen_node() -> Result<()> {
    simulated!();
    let (_directory, _sink, mut cluster) = start(3, "").await?;
    cluster.kill(2).await?;
    cluster.pause(1)?;
    let text = timeout(Duration::from_secs(5), cluster.mtactl(0, &["top"])).await??;
    ensure!(text.starts_with("CRITICAL: Quorum is lost"), "{text}");
    Ok(())
}
