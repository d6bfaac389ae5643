//! Tests that pauses stop exactly the mail that they name, that they say who set them and why, and
//! that every administrative action can be traced from any node.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use convoy_tests::client::submit;
use convoy_tests::cluster::{Cluster, ClusterSpec};
use convoy_tests::node::{Node, eventually};
use convoy_tests::programs::run;
use convoy_tests::sink::{Behaviour, Sink, Tls};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::time::Instant;

/// A configuration in which `a.test` and `b.test` share the queue `big.rollup`.
fn config(sink: &Sink) -> String {
    format!(
        "<source 127.0.0.0/8>\n always-allow-relaying yes\n process-x-job yes\n\
         process-x-schedule yes\n</source>\n\
         <acct-file acct.csv>\n records d, b, t\n</acct-file>\n\
         <smtp-pattern-list busy>\n reply /slow down/ mode=backoff\n</smtp-pattern-list>\n\
         <domain a.test>\n queue-to big.rollup\n</domain>\n\
         <domain b.test>\n queue-to big.rollup\n</domain>\n\
         <domain d.test>\n queue-to c.test\n</domain>\n\
         <domain *>\n smtp-hosts [127.0.0.1]:{}\n smtp-pattern-list busy\n retry-after 1h\n\
         </domain>\n",
        sink.address.port()
    )
}

async fn start() -> Result<(TempDir, Sink, Node)> {
    let behaviour = Behaviour::new(Tls::NotOffered).answering("busy", "450 4.7.0 slow down");
    let (directory, sink) = (TempDir::new()?, Sink::start(behaviour).await?);
    let config = format!("smtp-listener 127.0.0.1:0\n{}", config(&sink));
    let node = Node::start(directory.path(), &config).await?;
    Ok((directory, sink, node))
}

fn sent(sink: &Sink) -> String {
    sink.messages().into_iter().flat_map(|message| message.recipients).collect()
}

async fn user() -> Result<String> {
    Ok(run("id", &["-un"]).await?.trim().to_owned())
}

/// The command and result of each action in a reply of `show actions`.
fn actions(reply: &Value) -> Vec<String> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let line = |one: &Value| format!("{}: {}", text(&one["command"]), text(&one["result"]));
    reply["action"].as_array().into_iter().flatten().map(line).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_pattern_pauses_and_resumes_the_jobs_that_list_finds() -> Result<()> {
    let (_directory, sink, node) = start().await?;
    node.mtactl(&["pause", "job", "spammer-*"]).await?;
    node.submit("one@x.test", "x-job: spammer-1\n").await?;
    node.submit("two@x.test", "x-job: Spammer-2\n").await?;
    node.submit("free@x.test", "x-job: spring\n").await?;
    node.row("d", "free@x.test").await?;
    let listed = node.mtactl(&["list", "--jobid", "spammer-*"]).await?;
    ensure!(listed.contains("one@x.test") && listed.contains("two@x.test"), "{listed}");

    let refused = node.mtactl(&["resume", "job", "spammer-1"]).await.err().context("resumed")?;
    ensure!(refused.to_string().contains("mtactl resume job 'spammer-*'"), "{refused}");
    assert_eq!(sink.messages().len(), 1);
    node.mtactl(&["resume", "job", "spam*"]).await?;
    node.row("d", "one@x.test").await?;
    node.row("d", "two@x.test").await?;
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_domain_means_its_mail_in_a_shared_queue() -> Result<()> {
    let (_directory, sink, node) = start().await?;
    node.mtactl(&["pause", "queue", "a.test/*", "--reason", "blocked"]).await?;
    submit(node.listeners[0], &["held@a.test", "free@b.test"], "Subject: x\n\nhello").await?;
    node.submit("doomed@a.test", "").await?;
    assert_eq!(node.row("d", "free@b.test").await?["queue"], "big.rollup/{default}");

    let why = node.mtactl(&["why", "a.test"]).await?;
    let note = format!("queue a.test/* was paused by {} at ", user().await?);
    ensure!(why.contains(&note) && why.contains(": blocked\n"), "{why}");
    ensure!(why.contains("mtactl resume queue 'a.test/*'"), "{why}");
    ensure!(node.mtactl(&["why", "big.rollup"]).await?.contains(&note));
    for command in [["show", "queues", "a.test/*"], ["show", "domains", "a.test"]] {
        let shown = node.mtactl(&command).await?;
        ensure!(shown.contains("Mail for a.test is in big.rollup,"), "{shown}");
    }
    for (pattern, expected) in [("a.test/*", true), ("b.test/*", false)] {
        let listed = node.mtactl(&["list", "--queue", pattern]).await?;
        assert_eq!(listed.contains("held@a.test"), expected, "{listed}");
    }
    let deleted = node.mtactl(&["delete", "--queue", "a.test/*", "--rcpt", "doomed@*"]).await?;
    ensure!(deleted.contains("1 recipient(s) deleted"), "{deleted}");
    let rate = async |domain| {
        let rates = node.json(&["show", "rates", domain]).await.ok()?;
        rates["all"]["deliveredPerMin"].as_f64()
    };
    eventually("the rate of b.test", async || rate("b.test").await.filter(|it| *it > 0.0)).await?;
    assert_eq!(rate("a.test").await, Some(0.0));
    ensure!(!sent(&sink).contains("a.test"), "{}", sent(&sink));

    node.mtactl(&["resume", "queue", "a.test/*"]).await?;
    node.row("d", "held@a.test").await?;
    let set = node.json(&["set", "queue", "--mode=backoff", "a.test/*"]).await?;
    assert_eq!(set["sharedQueue"], json!(["big.rollup/*"]));
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_warns_if_the_domain_is_the_name_of_a_shared_queue() -> Result<()> {
    let (_directory, _sink, node) = start().await?;
    node.mtactl(&["pause", "queue", "*/*"]).await?;
    submit(node.listeners[0], &["u@C.test", "u@d.test", "u@a.test"], "Subject: x\n\nhello").await?;
    for (pattern, warns) in [("c.test/*", true), ("d.test/*", false), ("big.rollup/*", false)] {
        let said = node.mtactl(&["delete", "--queue", pattern, "--dry-run"]).await?;
        assert_eq!(said.contains("1 recipient(s) belong to other domains"), warns, "{said}");
    }
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_timed_pause_ends_by_itself_also_after_a_restart() -> Result<()> {
    let (directory, _sink, node) = start().await?;
    node.mtactl(&["tenant", "create", "acme"]).await?;
    // Pausing again removes the end, and keeps the reason.
    node.mtactl(&["pause", "job", "spring", "--reason", "wrong link", "--for", "4s"]).await?;
    node.mtactl(&["pause", "job", "spring"]).await?;
    let began = Instant::now();
    node.mtactl(&["pause", "queue", "x.test/*", "--for", "5s"]).await?;
    node.mtactl(&["pause", "tenant", "acme", "--for", "5s"]).await?;
    node.submit("one@x.test", "").await?;
    node.kill().await?;

    let node = Node::restart(directory.path()).await?;
    node.row("d", "one@x.test").await?;
    ensure!(began.elapsed() >= Duration::from_secs(5), "the pause ended early");
    let ended = async || {
        let reply = node.json(&["show", "actions", "--by", "mtad"]).await.ok()?;
        (actions(&reply).len() == 2).then_some(())
    };
    eventually("the end of both pauses", ended).await?;
    let left = node.json(&["show", "pauses"]).await?;
    let pause = &left["pause"][0];
    assert_eq!((&left["total"], &pause["name"]), (&json!(1), &json!("spring")));
    assert_eq!((&pause["reason"], &pause["by"]), (&json!("wrong link"), &json!(user().await?)));
    for bad in [["--for", "0s"], ["--for", "400d"], ["--reason", "a\nb"]] {
        ensure!(node.mtactl(&["pause", "job", "x", bad[0], bad[1]]).await.is_err(), "{bad:?}");
    }
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_keeps_the_reason_and_the_end_of_a_pause() -> Result<()> {
    let (directory, _sink, node) = start().await?;
    node.mtactl(&["pause", "queue", "x.test/*", "--for", "1h", "--reason", "blocked"]).await?;
    let before = node.json(&["show", "pauses"]).await?;
    let file = directory.path().join("backup").display().to_string();
    node.mtactl(&["backup", &file]).await?;
    node.mtactl(&["resume", "queue", "*/*"]).await?;
    assert_eq!(node.mtactl(&["show", "pauses"]).await?, "Nothing is paused.\n");
    node.mtactl(&["restore", &file]).await?;
    assert_eq!(node.json(&["show", "pauses"]).await?, before);
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_mail_names_its_real_cause() -> Result<()> {
    let (_directory, _sink, node) = start().await?;
    node.submit("busy@x.test", "").await?;
    let backoff = eventually("back-off mode", async || {
        let shown = node.mtactl(&["show", "queues", "--mode=backoff"]).await.ok()?;
        shown.lines().find(|line| line.starts_with("x.test/")).map(str::to_owned)
    });
    let line = backoff.await?;
    ensure!(line.ends_with("450 4.7.0 slow down"), "{line}");

    let schedule = "X-Schedule: 2099-01-01 10:00:00/2099-01-01 11:00:00\n";
    node.submit("later@y.test", schedule).await?;
    let listed = node.json(&["list", "--rcpt", "later@y.test"]).await?.to_string();
    ensure!(listed.contains("as its schedule says"), "{listed}");
    ensure!(!listed.contains("mtactl schedule"), "{listed}");
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn actions_outlive_the_node_that_received_them() -> Result<()> {
    let (directory, sink) = (TempDir::new()?, Sink::start(Behaviour::new(Tls::NotOffered)).await?);
    let shared = format!("queue-partitions 3\n{}", config(&sink));
    let mut cluster = Cluster::bootstrap(ClusterSpec::steady(3, directory.path(), shared)).await?;
    cluster.wait_redundant().await?;
    let paused = cluster.json(0, &["pause", "queue", "a.test/*"]).await?;
    assert_eq!(paused["unconfirmed"], json!([]));
    for node in cluster.all() {
        cluster.submit_to(node, "ann@a.test").await?;
    }
    cluster.mtactl(0, &["delete", "--queue", "a.test/*"]).await?;
    let key = cluster.json(0, &["apikey", "create", "shop"]).await?;
    cluster.mtactl(0, &["suppress", "add", "bob@b.test"]).await?;
    ensure!(cluster.mtactl(0, &["pause", "tenant", "unknown"]).await.is_err());
    cluster.kill(0).await?;
    cluster.wait_leader("meta").await?;

    let expected = [
        "pause tenant unknown: failed: there is no tenant \"unknown\"",
        "apikey create shop --scope send: done",
        "delete --queue 'a.test/*': 3 recipient(s) deleted",
        "delete --queue 'a.test/*': started",
        "pause queue 'a.test/*': done; No queued mail matches this name.",
    ];
    let logged = eventually("the last action on another node", async || {
        let reply = cluster.json(1, &["show", "actions", "--maxitems", "5"]).await.ok()?;
        (actions(&reply).first()? == expected[0]).then_some(reply)
    });
    let logged = logged.await?;
    assert_eq!(actions(&logged), expected);
    assert_eq!(logged["action"][2]["by"], user().await?);
    let token = key["token"].as_str().context("no token")?;
    ensure!(!logged.to_string().contains(token) && !cluster.logs().contains(token));
    let lists = cluster.json(2, &["show", "actions", "--suppressions"]).await?;
    assert_eq!(actions(&lists), ["suppress add bob@b.test: 1 changed, 0 unchanged, 0 skipped"]);

    let paused = cluster.mtactl(1, &["pause", "job", "*"]).await.err();
    let paused = paused.context("a pause that a node has not confirmed has succeeded")?.to_string();
    ensure!(paused.contains("n1 has not confirmed the pause"), "{paused}");
    assert_eq!(sent(&sink), "");
    Ok(())
}
