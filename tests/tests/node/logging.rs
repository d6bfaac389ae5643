//! Tests of the log formats of a real node.

use anyhow::{Context as _, Result, ensure};
use convoy_tests::node::{Node, eventually};
use convoy_tests::sink::{Behaviour, Sink, Tls};
use serde_json::Value;
use tempfile::TempDir;

/// A reply that would add a key to the object if it were not escaped.
const REPLY: &str = r#"550 5.1.1 no\","level":"forged"#;

async fn bounce(node: &Node, to: &str) -> Result<String> {
    node.submit(to, "").await?;
    eventually("the bounce in the log", async || {
        let log = node.log();
        log.lines().find(|line| line.contains(to) && line.contains("1 bounced")).map(str::to_owned)
    })
    .await
    .with_context(|| node.log())
}

#[tokio::test(flavor = "multi_thread")]
async fn every_line_is_a_json_object_until_a_reload_selects_text() -> Result<()> {
    let sink = Sink::start(Behaviour::new(Tls::NotOffered).answering("unknown", REPLY)).await?;
    let directory = TempDir::new()?;
    let config = format!(
        "log-format json\nsmtp-listener 127.0.0.1:0\n\
         <source 127.0.0.1>\n always-allow-relaying yes\n</source>\n\
         <domain *>\n smtp-hosts [127.0.0.1]:{}\n log-commands yes\n log-messages yes\n</domain>\n",
        sink.address.port()
    );
    let node = Node::start(directory.path(), &config).await?;
    bounce(&node, "unknown1@x.example").await?;
    node.mtactl(&["rotate", "log"]).await?;
    let log = std::fs::read_to_string(directory.path().join("mtad.log.1"))?;
    let mut messages = Vec::new();
    for line in log.lines() {
        let object: Value = serde_json::from_str(line).with_context(|| line.to_owned())?;
        let text = |key: &str| object[key].as_str().unwrap_or_default();
        ensure!(object.as_object().is_some_and(|keys| keys.len() == 3), "{line}");
        ensure!(["info", "warn", "error"].contains(&text("level")), "{line}");
        ensure!(text("time").len() == 24 && text("time").ends_with('Z'), "{line}");
        messages.push(text("message").to_owned());
    }
    ensure!(messages.iter().any(|message| message == "mtad ready"), "{log}");
    ensure!(messages.iter().any(|message| message.contains(REPLY)), "{log}");

    let path = directory.path().join("config");
    std::fs::write(&path, std::fs::read_to_string(&path)?.replace("log-format json\n", ""))?;
    node.mtactl(&["reload"]).await?;
    let line = bounce(&node, "unknown2@x.example").await?;
    ensure!(line.starts_with(|c: char| c.is_ascii_digit()), "{line}");
    node.stop().await
}
