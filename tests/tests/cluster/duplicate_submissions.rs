//! Tests duplicate submission detection: a client that disconnects before it sees the reply
//! resubmits the message to another node.

use anyhow::{Context, Result, ensure};
use convoy_tests::client::submit;
use convoy_tests::cluster::{Cluster, ClusterSpec};
use convoy_tests::node::eventually;
use tempfile::TempDir;

/// Submits a message, disconnects without QUIT, and returns the message id.
async fn send(cluster: &Cluster, by: u8, number: u32) -> Result<String> {
    let text = format!("Message-ID: <{number}@client.example>\nSubject: x\n\nhello");
    let reply = submit(cluster.member(by).smtp, &["a@b.example"], &text).await?;
    let text = reply.lines.join(" ");
    let id = text.split_whitespace().find(|word| word.len() == 26);
    id.map(str::to_owned).with_context(|| format!("no id in {text}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_resubmitted_to_another_node_is_stored_once() -> Result<()> {
    let directory = TempDir::new()?;
    let shared = "queue-partitions 2\n<source 127.0.0.0/8>\n always-allow-relaying yes\n\
                  </source>\n<domain *>\n smtp-hosts [127.0.0.1]:1\n</domain>\n";
    let cluster =
        Cluster::bootstrap(ClusterSpec::steady(3, directory.path(), shared.to_owned())).await?;
    // The deduplication key may reach the second node a few milliseconds after the client does, so
    // retry with new messages.
    let mut number = 0;
    let id = eventually("a duplicate submission to be recognised", async || {
        number += 1;
        let first = send(&cluster, 0, number).await.ok()?;
        let second = send(&cluster, 1, number).await.ok()?;
        (first == second).then_some(first)
    })
    .await?;
    let details = cluster.mtactl(2, &["show", "message", &id]).await?;
    ensure!(details.contains("a@b.example"), "{details}");
    Ok(())
}
