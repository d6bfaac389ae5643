//! Tests of `mtactl why` for single mail, and of the delays in the history, on a real node.

use anyhow::{Context, Result, ensure};
use convoy_tests::client::submit;
use convoy_tests::node::{Node, eventually};
use convoy_tests::programs::free_port;
use convoy_tests::sink::{Behaviour, Sink, Tls};
use serde_json::Value;
use tempfile::TempDir;
use tokio::net::TcpListener;

/// Starts a node that sends `dead.example` to `dead_port`, and all other mail to `sink`.
async fn start(directory: &TempDir, sink: &Sink, dead_port: u16) -> Result<Node> {
    let config = format!(
        "smtp-listener 127.0.0.1:0\n<acct-file acct.csv>\n records d, b\n</acct-file>\n\
         <source 127.0.0.1>\n always-allow-relaying yes\n process-x-job yes\n\
         default-tenant acme\n</source>\n\
         <domain dead.example>\n smtp-hosts [127.0.0.1]:{dead_port}\n</domain>\n\
         <domain slow.example>\n max-msg-rate 1/h\n</domain>\n\
         <domain paced.example>\n max-msg-rate 15/m\n</domain>\n\
         <domain *>\n smtp-hosts [127.0.0.1]:{}\n</domain>\n",
        sink.address.port()
    );
    let node = Node::start(directory.path(), &config).await?;
    mtactl(&node, "tenant create acme").await?;
    Ok(node)
}

async fn mtactl(node: &Node, line: &str) -> Result<String> {
    node.mtactl(&line.split(' ').collect::<Vec<_>>()).await
}

/// Waits until the first line of a command has all `parts`, and returns the whole output.
async fn first_line_has(node: &Node, line: &str, parts: &[&str]) -> Result<String> {
    let mut last = String::new();
    let found = eventually(line, async || {
        last = mtactl(node, line).await.unwrap_or_else(|error| error.to_string());
        let first = last.lines().next()?;
        parts.iter().all(|part| first.contains(part)).then_some(())
    });
    let found = found.await;
    found.with_context(|| format!("{parts:?} in {last}"))?;
    Ok(last)
}

/// The delays of the latest mail to an address, if the history has it.
async fn delays(node: &Node, rcpt: &str) -> Option<Vec<Value>> {
    let found = node.json(&["history", "--rcpt", rcpt]).await.ok()?;
    found["recipient"][0]["delay"].as_array().cloned()
}

/// Waits for a delay with this cause that has ended or continues, and returns its details.
async fn delay(node: &Node, rcpt: &str, cause: &str, has_ended: bool) -> Result<String> {
    let is_wanted = |it: &&Value| it["cause"] == cause && (it["until"] != "") == has_ended;
    let found = eventually(cause, async || {
        let delays = delays(node, rcpt).await?;
        delays.iter().rfind(is_wanted)?["details"].as_str().map(str::to_owned)
    });
    let found = found.await;
    let shown = mtactl(node, &format!("history --rcpt {rcpt}")).await?;
    found.context(shown)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_history_explains_a_refused_connection_and_a_hold() -> Result<()> {
    let (directory, sink) = (TempDir::new()?, Sink::start(Behaviour::new(Tls::NotOffered)).await?);
    let (port, bob, ann) = (free_port()?, "bob@dead.example", "ann@x.example");
    let node = start(&directory, &sink, port).await?;
    node.submit(bob, "Message-ID: <m1@client.example>\n").await?;
    let refused = delay(&node, bob, "queue-failure", false).await?;
    ensure!(refused.contains("connection refused"), "{refused}");
    let why = first_line_has(&node, &format!("why {bob}"), &["waits in dead.example/"]).await?;
    ensure!(why.contains("connection refused") && why.contains("queue-failure"), "{why}");

    mtactl(&node, &format!("list --rcpt {bob} --hold")).await?;
    delay(&node, bob, "held", false).await?;
    let id = why.split_whitespace().find(|word| word.len() == 26).context("no message id")?;
    for name in [bob, id, "<m1@client.example>", "m1@client.example"] {
        first_line_has(&node, &format!("why {name}"), &[bob, "until it is released"]).await?;
    }
    node.submit(ann, "").await?;
    first_line_has(&node, &format!("why {ann}"), &["no mail waits", "was delivered at"]).await?;
    let others = delays(&node, ann).await.context("no timeline")?;
    ensure!(others.iter().all(|it| it["cause"] == "limited"), "{others:?}");

    let listener = TcpListener::bind(("127.0.0.1", port)).await?;
    let _revived = Sink::on(listener, Behaviour::new(Tls::NotOffered))?;
    mtactl(&node, &format!("list --rcpt {bob} --release")).await?;
    mtactl(&node, "schedule dead.example/*").await?;
    first_line_has(&node, &format!("why {bob}"), &["was delivered at"]).await?;
    node.kill().await?;
    let node = Node::restart(directory.path()).await?;
    delay(&node, bob, "queue-failure", true).await?;
    delay(&node, bob, "held", true).await?;
    let unknown = mtactl(&node, "why eve@x.example").await?;
    ensure!(unknown.contains("no mail waits\nThe history, which begins at"), "{unknown}");
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn why_explains_a_job_and_a_tenant_and_the_history_their_pauses_and_limits() -> Result<()> {
    let (directory, sink) = (TempDir::new()?, Sink::start(Behaviour::new(Tls::NotOffered)).await?);
    let node = start(&directory, &sink, free_port()?).await?;
    let bob = "bob@x.example";
    mtactl(&node, "pause job spring --reason typo").await?;
    submit(node.listeners[0], &[bob, "ann@x.example"], "x-job: spring\nSubject: x\n\nhi").await?;
    for subject in ["spring", "--job spring", "acme", "--tenant acme"] {
        let parts = ["2 recipients in x.example/", "mtactl resume job 'spring'"];
        first_line_has(&node, &format!("why {subject}"), &parts).await?;
    }
    let paused = delay(&node, bob, "paused", false).await?;
    ensure!(paused.starts_with("job spring was paused by ") && paused.ends_with(": typo"));
    mtactl(&node, "tenant suspend acme").await?;
    delay(&node, bob, "suspended", false).await?;
    mtactl(&node, "resume job spring").await?;
    delay(&node, bob, "paused", true).await?;
    mtactl(&node, "tenant resume acme").await?;
    node.row("d", bob).await?;
    delay(&node, bob, "suspended", true).await?;
    first_line_has(&node, "why --job spring", &["job spring: no mail waits"]).await?;

    for rcpt in ["a@slow.example", "b@slow.example", "c@slow.example"] {
        node.submit(rcpt, "").await?;
    }
    first_line_has(&node, "why slow.example", &["max-msg-rate 1/h", "to drain"]).await?;
    mtactl(&node, "pause queue paced.example/*").await?;
    for rcpt in ["a@paced.example", "b@paced.example"] {
        node.submit(rcpt, "").await?;
    }
    mtactl(&node, "resume queue paced.example/*").await?;
    let limited = eventually("a delay by the rate", async || {
        let mut all = delays(&node, "a@paced.example").await?;
        all.extend(delays(&node, "b@paced.example").await?);
        all.iter().any(|it| it["details"] == "mail waited for max-msg-rate").then_some(())
    });
    limited.await?;
    node.stop().await
}
