//! Tests what an operator sees of a wave of refusals, and decides about it, on a real node.

use anyhow::{Context, Result, ensure};
use convoy_tests::node::{Node, eventually};
use convoy_tests::sink::{Behaviour, Sink, Tls};
use tempfile::TempDir;

async fn mtactl(node: &Node, line: &str) -> Result<String> {
    node.mtactl(&line.split(' ').collect::<Vec<_>>()).await
}

async fn prints(node: &Node, line: &str, parts: &[&str]) -> Result<()> {
    let text = mtactl(node, line).await?;
    ensure!(parts.iter().all(|part| text.contains(part)), "{line}: {parts:?} in {text}");
    Ok(())
}

async fn await_text(node: &Node, line: &str, part: &str) -> Result<()> {
    eventually(&format!("{part} in {line}"), async || prints(node, line, &[part]).await.ok()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_held_reply_is_shown_until_it_is_confirmed() -> Result<()> {
    let behaviour = Behaviour::new(Tls::NotOffered).answering("gone", "550 5.1.1 User Unknown");
    let (directory, sink) = (TempDir::new()?, Sink::start(behaviour).await?);
    let config = format!(
        "smtp-listener 127.0.0.1:0\nhold-refusal-waves yes\n\
         <acct-file acct.csv>\n records d, b\n</acct-file>\n\
         <source 127.0.0.1>\n always-allow-relaying yes\n</source>\n\
         <domain a.example>\n queue-to big.example\n</domain>\n\
         <domain *>\n smtp-hosts [127.0.0.1]:{}\n retry-after 1h\n</domain>\n",
        sink.address.port()
    );
    let node = Node::start(directory.path(), &config).await?;
    let hold = "wave hold a.example --reply UNKNOWN";
    prints(&node, hold, &["Refusal wave 1", "now waits"]).await?;
    prints(&node, hold, &["Refusal wave 1", "Nothing was changed"]).await?;
    node.submit("gone@big.example", "").await?;
    await_text(&node, "why gone@big.example", "bounced at").await?;
    node.submit("gone@a.example", "").await?;
    await_text(&node, "why gone@a.example", "the end of refusal wave 1").await?;

    let list = node.json(&["list"]).await?;
    let id = list["recipient"][0]["message"].as_str().context("no message")?;
    for line in ["wave list", "top", "why a.example", "why gone@a.example", &format!("why {id}")] {
        prints(&node, line, &["held by", "UNKNOWN", "ends by", "mtactl wave confirm 1"]).await?;
    }
    prints(&node, "why a.example", &["mtactl wave release 1"]).await?;
    let why = node.json(&["why", "a.example"]).await?;
    let state = &why["queue"][0]["queueState"];
    ensure!(state["waiting"][0]["cause"] == "wave" && state["trouble"][0] == "wave", "{state}");
    let top = node.json(&["top"]).await?;
    ensure!(top["wave"][0]["provider"] == "big.example", "{top}");
    ensure!(!top["finding"].to_string().contains("wave"), "{top}");
    ensure!(top["allFindings"][0]["name"] == "RefusalWave", "{top}");

    // The reply is still the same, so the hold resumes.
    prints(&node, "wave release 1", &["recovered at", "is tried again"]).await?;
    await_text(&node, "wave list", "active since").await?;
    await_text(&node, "why gone@a.example", "the end of refusal wave 1").await?;

    prints(&node, "wave confirm other.example", &["Nothing was changed"]).await?;
    prints(&node, "wave confirm a.example", &["confirmed at", "one last attempt"]).await?;
    prints(&node, "wave confirm 1", &["confirmed at", "Nothing was changed"]).await?;
    ensure!(mtactl(&node, "wave confirm 2").await.is_err());
    await_text(&node, "why gone@a.example", "bounced at").await?;
    prints(&node, "show actions", &[hold, "wave confirm a.example"]).await?;
    node.stop().await
}
