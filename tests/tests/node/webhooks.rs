//! Tests of accounting webhooks and HTTP delivery, from a real node to an independent web server.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use convoy_tests::certificates::TestCa;
use convoy_tests::endpoint::Endpoint;
use convoy_tests::node::{Node, eventually};
use convoy_tests::programs::{free_port, run};
use convoy_tests::simulated;
use convoy_tests::sink::{Behaviour, Sink, Tls};
use serde_json::Value;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};
use tokio::time::Instant;

/// Python's web server; it is killed when dropped.
struct Server {
    port: u16,
    _child: Child,
}

impl Server {
    /// Starts the server on `port`, or on a free port if that is 0. `tls` holds its certificate and
    /// the CA for client certificates.
    async fn start(directory: &Path, port: u16, tls: &[&Path]) -> Result<Self> {
        std::fs::create_dir_all(directory)?;
        let mut child = Command::new("python3")
            .arg(convoy_tests::package_directory().join("webhook.py"))
            .arg(directory)
            .args(tls)
            .env("PORT", port.to_string())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .context("cannot run python3")?;
        let output = child.stdout.take().context("no output")?;
        let line = BufReader::new(output).lines().next_line().await?.context("no port")?;
        Ok(Self { port: line.parse()?, _child: child })
    }
}

/// The posts that the server in `directory` answered with this status.
fn posts(directory: &Path, status: u64) -> Vec<Value> {
    let text = std::fs::read_to_string(directory.join("posts")).unwrap_or_default();
    let posts = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    posts.filter(|post| post["status"] == status).collect()
}

/// The records in posts whose body is JSON Lines.
fn records(posts: &[Value]) -> Vec<Value> {
    let contents = posts.iter().filter_map(|post| post["content"].as_str());
    let lines = contents.flat_map(str::lines);
    lines.map(|line| serde_json::from_str(line).expect("each line is a JSON object")).collect()
}

fn config(sink: &Sink, file: &str, lines: &str) -> String {
    format!(
        "smtp-listener 127.0.0.1:0\nhealth-listener 127.0.0.1:0\n\
         <source 127.0.0.1>\n always-allow-relaying yes\n</source>\n\
         <acct-file acct.csv>\n records d\n</acct-file>\n\
         <acct-file hooks/{file}>\n records d\n record-fields d *, header_X-Tag\n\
         retry-interval 1s\n {lines}\n</acct-file>\n\
         <domain *>\n smtp-hosts [127.0.0.1]:{}\n</domain>\n",
        sink.address.port()
    )
}

/// Delivers a message, and rotates the accounting file to finish the batch with its record.
async fn deliver(node: &Node, to: &str) -> Result<()> {
    node.submit(to, "X-Tag: \"quoted\", näh\n").await?;
    node.row("d", to).await?;
    node.mtactl(&["rotate", "acct"]).await?;
    Ok(())
}

fn staged(node: &Node) -> usize {
    std::fs::read_dir(node.directory.join("hooks")).map_or(0, Iterator::count)
}

async fn status(node: &Node) -> Result<Value> {
    let status = node.json(&["acct", "status"]).await?;
    let files = status["file"].as_array().context("no files")?;
    Ok(files.iter().find(|file| !file["webhook"].is_null()).context("no webhook")?["webhook"]
        .clone())
}

#[tokio::test(flavor = "multi_thread")]
async fn records_are_posted_after_server_failures_and_a_node_restart() -> Result<()> {
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let directory = TempDir::new()?;
    let there = directory.path().join("web");
    let port = free_port()?;
    let lines = format!("http-webhook-url http://127.0.0.1:{port}/pmta?key=secret");
    let node = Node::start(directory.path(), &config(&sink, "hook.json", &lines)).await?;
    deliver(&node, "one@x.example").await?;
    let failing = eventually("a failure", async || {
        status(&node).await.ok().filter(|webhook| webhook["waiting"] == 1 && webhook["error"] != "")
    });
    let failing = failing.await?;
    let error = failing["error"].as_str().unwrap_or_default();
    ensure!(error.contains("cannot connect to") && !error.contains("secret"), "{error}");
    node.wait_for_log("cannot post accounting records: http://127.0.0.1").await?;
    let metrics = node.get_health("/metrics").await?;
    ensure!(metrics.contains("convoy_webhook_failing{file=\"hooks/hook.json\"} 1"), "{metrics}");

    node.kill().await?;
    std::fs::create_dir(&there)?;
    std::fs::write(there.join("status"), "503")?;
    let _server = Server::start(&there, port, &[]).await?;
    let node = Node::restart(directory.path()).await?;
    deliver(&node, "two@x.example").await?;
    eventually("two attempts", async || (posts(&there, 503).len() > 1).then_some(())).await?;
    ensure!(staged(&node) == 2);
    std::fs::remove_file(there.join("status"))?;
    eventually("all batches to be posted", async || (staged(&node) == 0).then_some(())).await?;

    let posts = posts(&there, 200);
    let records = records(&posts);
    let rcpts: Vec<_> = records.iter().map(|record| record["rcpt"].as_str()).collect();
    assert_eq!(rcpts, [Some("one@x.example"), Some("two@x.example")]);
    let row = node.row("d", "one@x.example").await?;
    for (name, value) in &row {
        assert_eq!(records[0][name], value.as_str(), "{name} must match the accounting file");
    }
    assert_eq!(records[0]["header_X-Tag"], "\"quoted\", näh");
    assert_eq!(posts[0]["path"], "/pmta?key=secret");
    assert_eq!(posts[0]["headers"]["content-type"], "application/x-ndjson");
    ensure!(posts[0]["headers"]["webhook-signature"].is_null(), "signed without a secret");
    let webhook = status(&node).await?;
    ensure!(webhook["posted"] == 2 && webhook["error"] == "", "{webhook}");
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn webhooks_use_mutual_tls_and_retry_a_rejected_batch() -> Result<()> {
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let directory = TempDir::new()?;
    let place = directory.path();
    let there = place.join("web");
    let authority = TestCa::new("Webhook authority")?;
    let authorities = place.join("authority.pem");
    std::fs::write(&authorities, authority.pem())?;
    let certificate = authority.issue(&["127.0.0.1"])?.write(&place.join("server.pem"))?;
    let own = authority.issue(&["node.example"])?.write(&place.join("node.pem"))?;
    std::fs::create_dir(&there)?;
    std::fs::write(there.join("status"), "400")?;
    let server = Server::start(&there, 0, &[&certificate, &authorities]).await?;
    std::fs::write(place.join("headers"), "Authorization: Bearer token\n")?;
    let lines = format!(
        "http-webhook-url https://127.0.0.1:{}/\n http-webhook-certificate {}\n\
         http-webhook-ca-file {}\n http-webhook-extra-headers {}/headers\n\
         http-webhook-transfer-encoding gzip\n http-webhook-log-verbose yes",
        server.port,
        own.display(),
        authorities.display(),
        place.display()
    );
    let node = Node::start(place, &config(&sink, "hook.csv", &lines)).await?;
    deliver(&node, "one@x.example").await?;
    eventually("two attempts", async || (posts(&there, 400).len() > 1).then_some(())).await?;
    std::fs::remove_file(there.join("status"))?;
    eventually("the batch to be posted", async || (staged(&node) == 0).then_some(())).await?;

    let posts = posts(&there, 200);
    ensure!(posts.len() == 1 && posts[0]["client"] == "node.example", "{posts:?}");
    let headers = &posts[0]["headers"];
    assert_eq!(headers["authorization"], "Bearer token");
    assert_eq!(headers["content-type"], "text/csv; charset=utf-8");
    let content = posts[0]["content"].as_str().context("no content")?;
    let mut rows = csv::Reader::from_reader(content.as_bytes());
    let rcpt = rows.headers()?.iter().position(|name| name == "rcpt").context("no rcpt")?;
    let rows: Vec<_> = rows.records().collect::<Result<_, _>>()?;
    ensure!(rows.len() == 1 && &rows[0][rcpt] == "one@x.example", "{content}");
    node.wait_for_log("400 Bad Request").await?;
    node.wait_for_log("posted hook-").await?;
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn http_delivery_retries_a_down_server_and_bounces_on_422() -> Result<()> {
    let directory = TempDir::new()?;
    let place = directory.path();
    let there = place.join("web");
    let port = free_port()?;
    std::fs::write(place.join("headers"), "Authorization: Bearer token\n")?;
    let config = format!(
        "smtp-listener 127.0.0.1:0\n<source 127.0.0.1>\n always-allow-relaying yes\n</source>\n\
         <acct-file acct.csv>\n records d, b\n</acct-file>\n\
         <domain *>\n type http-delivery\n http-delivery-url http://127.0.0.1:{port}/mail\n\
         http-delivery-extra-headers {}/headers\n retry-after 1s\n</domain>\n",
        place.display()
    );
    let node = Node::start(place, &config).await?;
    node.submit("one@x.example", "X-Tag: näh\n").await?;
    eventually("a failure", async || {
        let queues = node.mtactl(&["show", "queues"]).await.ok()?;
        queues.contains("cannot connect").then_some(())
    })
    .await?;
    let _server = Server::start(&there, port, &[]).await?;
    let row = node.row("d", "one@x.example").await?;
    assert_eq!(row["dlvType"], "http-delivery");
    std::fs::write(there.join("status"), "422")?;
    node.submit("two@x.example", "").await?;
    let row = node.row("b", "two@x.example").await?;
    ensure!(
        row["dsnStatus"].starts_with("5.6.0") && row["dsnDiag"].contains("HTTP 422"),
        "{row:?}"
    );

    let posts = posts(&there, 200);
    ensure!(posts.len() == 1, "{posts:?}");
    assert_eq!(posts[0]["path"], "/mail");
    assert_eq!(posts[0]["headers"]["authorization"], "Bearer token");
    let content = posts[0]["content"].as_str().context("no content")?;
    let mail: Value = serde_json::from_str(content)?;
    assert_eq!(mail["rcpt_to"], "one@x.example");
    let text = mail["content"]["email_rfc822"].as_str().context("no message")?;
    ensure!(text.contains("\r\nX-Tag: näh\r\n"), "{text}");
    node.stop().await
}

const OLD_SECRET: &str = "whsec_b2xkIG9sZCBvbGQgb2xkIG9sZCBvbGQg";
const NEW_SECRET: &str = "whsec_bmV3IG5ldyBuZXcgbmV3IG5ldyBuZXcgbmV3IG5ldyA=";

/// Whether the specification's library accepts a post with the old and with the new secret.
async fn verifies(post: &Value) -> Result<[bool; 2]> {
    let script = convoy_tests::package_directory().join("verify_webhook.py").display().to_string();
    let mut valid = [false; 2];
    for (valid, secret) in valid.iter_mut().zip([OLD_SECRET, NEW_SECRET]) {
        let said = run("python3", &[&script, secret, &post.to_string()]).await?;
        *valid = said.trim() == "valid";
        ensure!(*valid || said.trim() == "No matching signature found", "{said}");
    }
    Ok(valid)
}

/// Replaces a part of the configuration, and returns the first failed post after the reload.
async fn reconfigure(node: &Node, there: &Path, old: &str, new: &str) -> Result<Value> {
    let path = node.directory.join("config");
    std::fs::write(&path, std::fs::read_to_string(&path)?.replace(old, new))?;
    node.mtactl(&["reload"]).await?;
    // One request may have been in flight during the reload.
    let next = posts(there, 503).len() + 1;
    eventually("a retry", async || posts(there, 503).get(next).cloned()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn signatures_verify_during_a_rotation_and_the_id_is_stable_over_retries() -> Result<()> {
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let directory = TempDir::new()?;
    let (place, there) = (directory.path(), directory.path().join("web"));
    let server = Server::start(&there, 0, &[]).await?;
    std::fs::write(there.join("status"), "503")?;
    std::fs::write(place.join("secret"), format!("{NEW_SECRET}\n"))?;
    std::fs::write(place.join("headers"), "Webhook-Id: fixed\n")?;
    let old = format!("http-webhook-secret {OLD_SECRET}\n");
    let new = format!("http-webhook-secret-file {}/secret\n", place.display());
    let lines = format!(
        "http-webhook-url http://127.0.0.1:{}/\n{old}http-webhook-extra-headers {}/headers",
        server.port,
        place.display()
    );
    let node = Node::start(place, &config(&sink, "hook.json", &lines)).await?;
    deliver(&node, "one@x.example").await?;
    let first = eventually("a post", async || posts(&there, 503).first().cloned()).await?;
    assert_eq!(verifies(&first).await?, [true, false]);
    let both = reconfigure(&node, &there, &old, &format!("{old}{new}")).await?;
    assert_eq!(verifies(&both).await?, [true, true]);
    let compressed = reconfigure(&node, &there, &old, "http-webhook-transfer-encoding gzip\n");
    let compressed = compressed.await?;
    assert_eq!(compressed["headers"]["content-encoding"], "gzip");
    assert_eq!(verifies(&compressed).await?, [false, true]);
    let mut altered = first.clone();
    altered["content"] = "{}\n".into();
    assert_eq!(verifies(&altered).await?, [false, false]);

    node.kill().await?;
    std::fs::remove_file(there.join("status"))?;
    let node = Node::restart(place).await?;
    deliver(&node, "two@x.example").await?;
    eventually("two batches", async || (posts(&there, 200).len() == 2).then_some(())).await?;
    let header = |post: &Value, name: &str| post["headers"][name].to_string();
    let (id, accepted) = (header(&first, "webhook-id"), posts(&there, 200));
    ensure!(id.contains("msg_") && !id.contains('.'), "{id}");
    for retry in [&both, &compressed, &accepted[0]] {
        assert_eq!(header(retry, "webhook-id"), id);
        ensure!(header(retry, "webhook-timestamp") > header(&first, "webhook-timestamp"));
    }
    assert_ne!(header(&accepted[1], "webhook-id"), id);
    ensure!(!node.log().contains("whsec_"), "{}", node.log());
    node.stop().await
}

#[tokio::test]
async fn batches_of_one_second_are_posted_promptly_and_each_record_once_in_virtual_time()
-> Result<()> {
    simulated!();
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let directory = TempDir::new()?;
    let server = Endpoint::start(200).await?;
    let lines = format!(
        "http-webhook-url http://127.0.0.1:{}/\nhttp-webhook-max-interval 1s\n\
         http-webhook-secret {NEW_SECRET}",
        server.address.port()
    );
    let node = Node::start(directory.path(), &config(&sink, "hook.json", &lines)).await?;
    let records = || -> Vec<Value> {
        let bodies: String = server.posts().iter().map(|post| post.body.as_str()).collect();
        bodies.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    };
    let posted = async |count| {
        eventually("the records", async || (records().len() >= count).then_some(())).await
    };
    // Single records, whose batches only the interval can close.
    let mut delays = Vec::new();
    for n in 0..5 {
        let began = Instant::now();
        node.submit(&format!("r{n}@x.example"), "").await?;
        posted(n + 1).await?;
        delays.push(began.elapsed());
    }
    delays.sort_unstable();
    println!("from submission to post: {delays:?}");
    ensure!((1000..1800).contains(&delays[2].as_millis()), "{delays:?}");

    // A steady flow, in which batches close while records arrive.
    let mut pace = tokio::time::interval(Duration::from_millis(50));
    for n in 5..105 {
        pace.tick().await;
        node.submit(&format!("r{n}@x.example"), "").await?;
    }
    posted(105).await?;
    eventually("all batches to be removed", async || (staged(&node) == 0).then_some(())).await?;
    let (posts, records) = (server.posts(), records());
    let recipients: BTreeSet<_> = records.iter().map(|one| one["rcpt"].as_str()).collect();
    assert_eq!((records.len(), recipients.len()), (105, 105));
    let ids: BTreeSet<_> = posts.iter().map(|post| post.headers["webhook-id"].as_str()).collect();
    ensure!(ids.len() == posts.len() && posts.len() >= 8, "{} posts: {ids:?}", posts.len());
    node.stop().await
}
