//! Tests of the event stream, and of reading the content of queued mail.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use convoy_tests::client::submit;
use convoy_tests::cluster::{Cluster, ClusterSpec};
use convoy_tests::node::{Node, base_config, eventually, program};
use convoy_tests::programs::{free_port, run};
use convoy_tests::sink::{Behaviour, Sink, Tls};
use serde_json::Value;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;

fn config(sink: &Sink, stream: &str) -> String {
    format!(
        "<source 127.0.0.0/8>\n always-allow-relaying yes\n</source>\n\
         <acct-file events>\n event-stream yes\n{stream}</acct-file>\n\
         <domain *>\n smtp-hosts [127.0.0.1]:{}\n</domain>\n",
        sink.address.port()
    )
}

fn parse(lines: &str) -> Result<Vec<Value>> {
    lines.lines().map(|line| Ok(serde_json::from_str(line)?)).collect()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_gets_every_record_once_while_the_collector_is_killed() -> Result<()> {
    const EACH: usize = 20;
    let (directory, sink) = (TempDir::new()?, Sink::start(Behaviour::new(Tls::NotOffered)).await?);
    let shared = format!("queue-partitions 3\n{}", config(&sink, " records r, d\n"));
    let mut cluster = Cluster::bootstrap(ClusterSpec::steady(3, directory.path(), shared)).await?;
    cluster.wait_redundant().await?;
    let collector = cluster.wait_leader("accounting").await?;
    let (reader, third) = ((collector + 1) % 3, (collector + 2) % 3);
    let mut following = Command::new(program("mtactl"))
        .arg("--socket")
        .arg(cluster.member(reader).directory.join("mtad.sock"))
        .args(["events", "--follow"])
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    let mut lines = BufReader::new(following.stdout.take().context("no output")?).lines();
    let mut events = Vec::new();
    let mut read_up_to = async |count: usize| -> Result<Vec<Value>> {
        while events.len() < count {
            let line = tokio::time::timeout(Duration::from_secs(90), lines.next_line()).await??;
            events.extend(parse(&line.context("the stream has ended")?)?);
        }
        Ok(events.clone())
    };

    for n in 0..EACH {
        cluster.submit_to(reader, &format!("before{n}@a.test")).await?;
    }
    read_up_to(1).await?;
    cluster.kill(collector).await?;
    for group in cluster.status().await?.groups.iter().map(|group| group.name.clone()) {
        cluster.wait_leader(&group).await?;
    }
    for n in 0..EACH {
        cluster.submit_to(third, &format!("after{n}@a.test")).await?;
    }
    let events = read_up_to(4 * EACH).await?;
    let mut records: Vec<_> = events
        .iter()
        .map(|it| (text(&it["record"]["type"]), text(&it["record"]["rcpt"])))
        .collect();
    records.sort_unstable();
    records.dedup();
    assert_eq!(records.len(), 4 * EACH, "a record is repeated: {events:?}");

    // Each replica, including the one that was killed, has the same events at the same positions.
    cluster.restart(collector).await?;
    for node in cluster.all() {
        let rest = async || {
            let after = ["--local", "events", "--after", text(&events[4]["position"])];
            parse(&cluster.mtactl(node, &after).await.ok()?).ok().filter(|it| it == &events[5..])
        };
        eventually("the same events on each node", rest).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn turning_the_stream_off_invalidates_its_positions() -> Result<()> {
    let (directory, sink) = (TempDir::new()?, Sink::start(Behaviour::new(Tls::NotOffered)).await?);
    let on = format!("smtp-listener 127.0.0.1:0\n{}", config(&sink, " records d\n"));
    let node = Node::start(directory.path(), &on).await?;
    node.submit("ann@a.test", "").await?;
    let first = async || parse(&node.mtactl(&["events"]).await.ok()?).ok()?.pop();
    let first = eventually("the first event", first).await?;
    let reload = async |config: &str| {
        std::fs::write(directory.path().join("config"), base_config(directory.path()) + config)?;
        node.mtactl(&["reload"]).await
    };
    reload(&on.replace("event-stream yes", "").replace("file events", "file acct.csv")).await?;
    node.submit("bob@a.test", "").await?;
    node.row("d", "bob@a.test").await?;
    let off = node.mtactl(&["events"]).await;
    ensure!(off.is_err_and(|error| error.to_string().contains("event-stream yes")));
    reload(&on).await?;
    let missed = node.mtactl(&["events", "--after", text(&first["position"])]).await;
    ensure!(missed.is_err_and(|error| error.to_string().contains("no longer stored")));
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn events_are_redacted_served_over_http_and_expire() -> Result<()> {
    let (directory, sink) = (TempDir::new()?, Sink::start(Behaviour::new(Tls::NotOffered)).await?);
    let port = free_port()?;
    let config = format!(
        "smtp-listener 127.0.0.1:0\nhttp-mgmt-port {port}\nhttp-access 127.0.0.1 monitor\n{}",
        config(&sink, " records d\n privacy-policy redact hidden\n delete-after 10s\n")
    );
    let node = Node::start(directory.path(), &config).await?;
    let key = node.json(&["apikey", "create", "reader", "--scope", "operator"]).await?;
    let get = async |query: &str| -> Result<Value> {
        let header = format!("Authorization: Bearer {}", text(&key["token"]));
        let url = format!("http://127.0.0.1:{port}/api/v1/events?{query}");
        Ok(serde_json::from_str(
            &run("curl", &["-s", "--noproxy", "*", "-H", &header, &url]).await?,
        )?)
    };
    let start = async || get("after=end").await.ok().filter(|page| page["items"].is_array());
    let start = eventually("the event stream", start).await?;
    let query = format!("after={}&wait_seconds=20", text(&start["position"]));
    let (page, submitted) = tokio::join!(get(&query), node.submit("ann@a.test", ""));
    submitted?;
    assert_eq!(page?["items"][0]["record"]["rcpt"], "hidden@a.test");

    let is_gone = async || node.mtactl(&["events"]).await.ok().filter(String::is_empty);
    eventually("the event to expire", is_gone).await?;
    assert_eq!(get(&query).await?["error"]["code"], "events_missed");
    let beyond = format!("after={}999&wait_seconds=20", text(&start["position"]));
    assert_eq!(get(&beyond).await?["error"]["code"], "events_missed");
    let missed = node.mtactl(&["events", "--after", text(&start["position"])]).await;
    ensure!(missed.is_err_and(|error| error.to_string().contains("no longer stored")));
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_content_of_queued_mail_is_shown_and_that_is_recorded() -> Result<()> {
    let (directory, sink) = (TempDir::new()?, Sink::start(Behaviour::new(Tls::NotOffered)).await?);
    let config = format!("smtp-listener 127.0.0.1:0\n{}", config(&sink, ""));
    let node = Node::start(directory.path(), &config).await?;
    node.mtactl(&["pause", "queue", "*/*"]).await?;
    let body = "a line of the body\n".repeat(20_000);
    submit(node.listeners[0], &["ann@a.test"], &format!("Subject: spring\n\n{body}end")).await?;
    let listed = node.json(&["list"]).await?;
    let id = text(&listed["recipient"][0]["message"]);

    let headers = node.mtactl(&["show", "message", id, "--headers"]).await?;
    ensure!(headers.contains("Subject: spring\r\n") && !headers.contains("a line"), "{headers}");
    let shown = node.mtactl(&["show", "message", id, "--body"]).await?;
    ensure!(shown == format!("{body}end\n").replace('\n', "\r\n"), "{} bytes", shown.len());
    let whole = node.mtactl(&["show", "message", id, "--headers", "--body"]).await?;
    ensure!(whole == format!("{headers}\r\n{shown}"), "{} bytes", whole.len());
    let logged = node.json(&["show", "actions", "--command", "show message*"]).await?;
    assert_eq!(logged["action"][2]["command"], format!("show message {id} --headers"));

    node.mtactl(&["delete", "--queue", "*/*"]).await?;
    let gone = node.mtactl(&["show", "message", id, "--body"]).await;
    ensure!(gone.is_err_and(|error| error.to_string().contains("is not stored")));
    node.stop().await
}
