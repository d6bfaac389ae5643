//! Tests of `mtactl user`, and of the traces that failed logins leave.

use anyhow::{Context, Result, ensure};
use convoy_tests::client::Client;
use convoy_tests::node::{Node, eventually};
use tempfile::TempDir;

const CONFIG: &str = "smtp-listener 127.0.0.1:0\nhealth-listener 127.0.0.1:0\n\
                      <source 0/0>\n allow-unencrypted-plain-auth yes\n</source>\n";
/// The PLAIN response of the user ann with the password "correct horse".
const ANN: &str = "AUTH PLAIN AGFubgBjb3JyZWN0IGhvcnNl";

async fn log_in(node: &Node, reply: u16) -> Result<Client> {
    let mut client = Client::connect(node.listeners[0]).await?;
    client.ehlo().await?;
    client.send(ANN).await?;
    client.expect(reply).await?;
    Ok(client)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_logs_in_until_it_is_revoked_and_failures_are_recorded() -> Result<()> {
    let directory = TempDir::new()?;
    let node = Node::start(directory.path(), CONFIG).await?;
    let file = directory.path().join("password");
    std::fs::write(&file, "correct horse\n")?;
    let file = file.to_str().context("the path is not UTF-8")?;
    node.mtactl(&["user", "create", "ann", "--password-file", file]).await?;

    let mut open = log_in(&node, 235).await?;
    node.mtactl(&["user", "revoke", "ann"]).await?;
    open.send("MAIL FROM:<ann@client.example>").await?;
    open.expect(421).await?;
    log_in(&node, 535).await?;

    let line = "login failed: client=127.0.0.1 protocol=smtp reason=revoked user=\"ann\"";
    eventually("the failed login is logged", async || node.log().contains(line).then_some(()))
        .await?;
    ensure!(!node.log().contains("correct horse"));
    let metrics = node.get_health("/metrics").await?;
    let series = r#"convoy_failed_logins_total{protocol="smtp",reason="revoked"} 1"#;
    ensure!(metrics.contains(series), "{metrics}");
    Ok(())
}
