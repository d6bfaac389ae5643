//! Tests that a tenant's queue limit is exact, survives a crash, and is freed with the mail.

use anyhow::{Result, ensure};
use convoy_tests::client::{Client, submit};
use convoy_tests::node::Node;
use tempfile::TempDir;
use tokio::task::JoinSet;

/// Nothing is delivered, because the test pauses the queue.
const CONFIG: &str = "smtp-listener 127.0.0.1:0\n\
    <source 127.0.0.1>\n always-allow-relaying yes\n default-tenant acme\n</source>\n\
    <domain *>\n smtp-hosts [127.0.0.1]:1\n</domain>\n";

async fn reply_to_mail(node: &Node) -> Result<u16> {
    let mut session = Client::connect(node.listeners[0]).await?;
    session.ehlo().await?;
    session.send("MAIL FROM:<a@client.example>").await?;
    Ok(session.reply().await?.code)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queue_limit_is_exact_and_survives_a_crash() -> Result<()> {
    let directory = TempDir::new()?;
    let node = Node::start(directory.path(), CONFIG).await?;
    ensure!(reply_to_mail(&node).await? == 451, "the tenant does not exist yet");
    node.mtactl(&["pause", "queue", "x.example/*"]).await?;
    node.mtactl(&["tenant", "create", "acme", "--max-queued-recipients", "7"]).await?;
    let (server, mut sessions) = (node.listeners[0], JoinSet::new());
    for _ in 0..20 {
        sessions.spawn(async move { submit(server, &["ann@x.example"], "Subject: x\n\nhi").await });
    }
    let results = sessions.join_all().await;
    ensure!(results.iter().filter(|result| result.is_ok()).count() == 7, "{results:?}");

    node.kill().await?;
    let node = Node::restart(directory.path()).await?;
    ensure!(reply_to_mail(&node).await? == 450);
    node.mtactl(&["delete", "--queue", "x.example/*"]).await?;
    ensure!(reply_to_mail(&node).await? == 250);
    let audit = node.json(&["audit", "--tenant", "acme"]).await?;
    let acme = &audit["tenant"][0];
    ensure!(acme["accepted"] == 7 && acme["deleted"] == 7 && acme["difference"] == 0, "{audit}");
    Ok(())
}
