//! Tests what operators see of a cluster: providers in trouble, a dead node, a lost quorum, and the
//! diagnosis of a queue after a change of leader.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use convoy_tests::client::submit;
use convoy_tests::cluster::{Cluster, ClusterSpec};
use convoy_tests::node::{eventually, program};
use convoy_tests::sink::{Behaviour, Observer, Sink, Tls};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::process::Command;

const GOOD: &str = "127.0.0.21";
const BLOCKED: &str = "127.0.0.22";

/// Refuses connections from one source address, and defers the recipients of `slow.test`.
struct Receiver;

impl Observer for Receiver {
    fn opened(&self, peer: SocketAddr) -> Result<u32, String> {
        let is_blocked = peer.ip().to_string() == BLOCKED;
        if is_blocked { Err("421 4.7.0 address blocked".to_owned()) } else { Ok(0) }
    }

    fn recipient(&self, argument: &str) -> Option<String> {
        argument.contains("slow.test").then(|| "450 4.7.0 slow down".to_owned())
    }
}

/// The test counts attempts exactly, and a refusal on a shared connection is repeated.
fn config(sink: &Sink) -> String {
    format!(
        "<source 127.0.0.0/8>\n always-allow-relaying yes\n process-x-virtual-mta yes\n</source>\n\
         <virtual-mta good>\n smtp-source-host {GOOD} good.example\n</virtual-mta>\n\
         <virtual-mta blocked>\n smtp-source-host {BLOCKED} blocked.example\n</virtual-mta>\n\
         <domain *>\n smtp-hosts [127.0.0.1]:{}\n retry-after 1h\n share-connections no\n \
         adaptive-shaping no\n</domain>\n",
        sink.address.port()
    )
}

/// Sends one message with `count` recipients at `domain`.
async fn send(cluster: &Cluster, node: u8, vmta: &str, domain: &str, count: u32) -> Result<()> {
    let to: Vec<String> = (0..count).map(|n| format!("user{n}@{domain}")).collect();
    let to: Vec<&str> = to.iter().map(String::as_str).collect();
    let text = format!("x-virtual-mta: {vmta}\nSubject: x\n\nhello");
    submit(cluster.member(node).smtp, &to, &text).await.map(drop)
}

async fn top(cluster: &Cluster, what: &str, wanted: impl Fn(&Value) -> bool) -> Result<Value> {
    eventually(what, async || cluster.json(0, &["top"]).await.ok().filter(&wanted)).await
}

async fn check_providers(cluster: &Cluster) -> Result<()> {
    for node in cluster.all() {
        send(cluster, node, "good", "slow.test", 10).await?;
    }
    send(cluster, 1, "good", "big.test", 2).await?;
    send(cluster, 2, "blocked", "big.test", 1).await?;
    let overview = top(cluster, "both providers in trouble", |overview| {
        let (slow, big) = (&overview["provider"][0], &overview["provider"][1]);
        let has_all = slow["deferred"] == 30 && big["delivered"] == 2;
        has_all && big["trouble"] == "hosts unavailable" && overview["queuedRecipients"] == 31
    })
    .await?;
    let (slow, big) = (&overview["provider"][0], &overview["provider"][1]);
    assert_eq!(slow["trouble"], "100% deferred");
    assert_eq!(slow["lastError"], "450 4.7.0 slow down");
    assert_eq!(big["queue"], "big.test/blocked");
    let source = |address, delivered, deferred| {
        json!({"address": address, "delivered": delivered, "deferred": deferred, "bounced": 0,
               "disabled": false})
    };
    assert_eq!(big["source"], json!([source(GOOD, 2, 0), source(BLOCKED, 0, 1)]));
    // The nodes warn for as long as another test fills their disk quickly.
    let headline = "The cluster is running, but mail to slow.test is in trouble: 100% deferred.";
    let is_settled = |all: &Value| all["level"] == "ok" && all["headline"] == headline;
    top(cluster, "good health, and the worst provider in the headline", is_settled).await.map(drop)
}

/// Waits until these nodes give the same start for the worst provider, and returns it.
async fn common_start(cluster: &Cluster, nodes: &[u8]) -> Result<Value> {
    eventually("one start time", async || {
        let mut starts = Vec::new();
        for node in nodes {
            let overview = cluster.json(*node, &["top"]).await.ok()?;
            let all = overview["allFindings"].as_array()?;
            starts.push(all.iter().find(|it| it["subject"] == "slow.test")?["since"].clone());
        }
        starts.dedup();
        if starts.len() == 1 { starts.pop() } else { None }
    })
    .await
}

/// Checks that all tools say since when the third node is down, and give the same next step.
async fn check_dead_node(cluster: &Cluster) -> Result<()> {
    let member = eventually("the time of the failure", async || {
        let member = cluster.json(0, &["cluster", "status"]).await.ok()?["member"][2].take();
        (member["downSince"] != "").then_some(member)
    });
    let member = member.await?;
    let (since, step) = (member["downSince"].as_str(), member["nextStep"].as_str());
    let (since, step) = (since.context("no time")?, step.context("no step")?);
    let said = format!("n3 has been unreachable or down since {} (", &since[..19]);
    let mut check = Command::new(program("mtactl"));
    check.arg("--socket").arg(cluster.member(0).directory.join("mtad.sock"));
    let check = check.args(["cluster", "status", "--check"]).output().await?;
    assert_eq!(check.status.code(), Some(2));
    let status = cluster.mtactl(0, &["cluster", "status"]).await?;
    ensure!(status.contains(&format!("\nwarning: {said}")), "{status}");
    ensure!(status.contains("[critical: NodeDown n3, since"), "{status}");
    let findings = cluster.mtactl(0, &["findings"]).await?;
    ensure!(findings.starts_with("critical: "), "{findings}");
    for text in
        [status, findings, cluster.mtactl(0, &["top"]).await?, String::from_utf8(check.stdout)?]
    {
        ensure!(text.contains(&said) && text.matches(step).count() == 1, "{text}");
        ensure!(!text.contains("replace"), "{text}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn top_shows_providers_in_trouble_a_dead_node_and_a_lost_quorum() -> Result<()> {
    let observer: Arc<dyn Observer> = Arc::new(Receiver);
    let behaviour = Behaviour { observer: Some(observer), ..Behaviour::new(Tls::NotOffered) };
    let (directory, sink) = (TempDir::new()?, Sink::start(behaviour).await?);
    let spec = ClusterSpec::steady(3, directory.path(), config(&sink));
    let mut cluster = Cluster::bootstrap(spec).await?;
    cluster.wait_redundant().await?;
    check_providers(&cluster).await?;
    let since = common_start(&cluster, &[0]).await?;
    // The times are shown in seconds.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let common = common_start(&cluster, &[2, 1, 0]).await?;
    ensure!(common.as_str() <= since.as_str(), "{common} is after {since}");
    let expected = json!({"accepted": 33, "delivered": 2, "deferred": 30, "bounced": 0});
    top(&cluster, "the traffic", |overview| overview["traffic"]["hour"] == expected).await?;

    cluster.kill(2).await?;
    let overview = top(&cluster, "the takeover", |overview| {
        let has_leaders = overview["finding"].as_array().is_some_and(|all| all.len() == 2);
        has_leaders && overview["queuedRecipients"] == 31
    })
    .await?;
    assert_eq!(
        overview["headline"],
        "1 of 3 nodes is down (n3). The others have taken over the mail, and nothing is lost. \
         Another failure would stop the cluster."
    );
    assert_eq!(overview["finding"][1]["text"], "the cluster can lose no node");
    assert_eq!(overview["node"][2]["state"], "down");
    assert_eq!(overview["missing"], json!([overview["node"][2]["name"]]));
    check_dead_node(&cluster).await?;
    // The other nodes have taken over, so a change is complete without the dead one.
    let held = cluster.mtactl(0, &["list", "--queue", "slow.test/*", "--hold"]).await?;
    assert_eq!(held.trim(), "30 recipient(s) held.");
    cluster.mtactl(0, &["schedule", "big.test/*"]).await?;
    let deleted = cluster.mtactl(0, &["delete", "--queue", "slow.test/*"]).await?;
    assert_eq!(deleted.trim(), "30 recipient(s) deleted.");

    cluster.pause(1)?;
    let text = cluster.mtactl(0, &["top"]).await?;
    ensure!(text.starts_with("CRITICAL: Quorum is lost: 2 of 3 nodes are down (n2 n3)."), "{text}");
    ensure!(text.contains("no mail is accepted or sent"), "{text}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_knows_that_deferred_mail_waits_for_its_next_attempt() -> Result<()> {
    let behaviour = Behaviour::new(Tls::NotOffered).answering("full@", "452 4.2.2 mailbox full");
    let (directory, sink) = (TempDir::new()?, Sink::start(behaviour).await?);
    let shared = format!(
        "queue-partitions 1\n<source 127.0.0.0/8>\n always-allow-relaying yes\n</source>\n\
         <domain *>\n smtp-hosts [127.0.0.1]:{}\n</domain>\n",
        sink.address.port()
    );
    let cluster = Cluster::bootstrap(ClusterSpec::steady(3, directory.path(), shared)).await?;
    cluster.wait_redundant().await?;
    let first = cluster.wait_leader("p0").await?;
    cluster.submit_to(first, "full@a.test").await?;
    for leader in [first, (first + 1) % 3] {
        cluster.transfer("p0", leader).await?;
        eventually("the right diagnosis", async || {
            let why = cluster.mtactl(leader, &["why", "a.test"]).await.ok()?;
            why.contains("for the next attempt").then_some(())
        })
        .await?;
    }
    Ok(())
}
