//! Tests that an account that sends spam is found, stopped and restored from any node.

use anyhow::{Context, Result, ensure};
use convoy_tests::client::Client;
use convoy_tests::cluster::{Cluster, ClusterSpec};
use convoy_tests::node::eventually;
use convoy_tests::sink::{Behaviour, Sink, Tls};
use tempfile::TempDir;

/// The PLAIN responses of the users `app` and `app2`.
const APP: &str = "AUTH PLAIN AGFwcABzZWNyZXQ=";
const APP2: &str = "AUTH PLAIN AGFwcDIAc2VjcmV0";
const FROM: &str = "news@client.example";
const MAIL: &str = "Subject: offer\n\nhello\n";

fn config(sink: &Sink) -> String {
    format!(
        "queue-partitions 3\n\
         <source 0/0>\n allow-unencrypted-plain-auth yes\n</source>\n\
         <source {{auth}}>\n always-allow-relaying yes\n</source>\n\
         <smtp-user app>\n password secret\n</smtp-user>\n\
         <smtp-user app2>\n password secret\n</smtp-user>\n\
         <domain *>\n smtp-hosts [127.0.0.1]:{}\n</domain>\n",
        sink.address.port()
    )
}

async fn log_in(cluster: &Cluster, node: u8, command: &str, reply: u16) -> Result<Client> {
    let mut client = Client::connect(cluster.node(node)?.listeners[0]).await?;
    client.ehlo().await?;
    client.send(command).await?;
    client.expect(reply).await?;
    Ok(client)
}

/// Waits until the sink has exactly these recipients.
async fn wait_for(sink: &Sink, expected: &[&str]) -> Result<()> {
    let sent = || Vec::from_iter(sink.messages().into_iter().flat_map(|it| it.recipients));
    let all = eventually("the deliveries", async || (sent().len() >= expected.len()).then(sent));
    let all = all.await?;
    let has = |rcpt: &&str| all.iter().any(|sent| sent.contains(rcpt));
    ensure!(all.len() == expected.len() && expected.iter().all(has), "{all:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_configured_user_is_found_stopped_and_restored_on_all_nodes() -> Result<()> {
    let (directory, sink) = (TempDir::new()?, Sink::start(Behaviour::new(Tls::NotOffered)).await?);
    let plan = ClusterSpec::steady(3, directory.path(), config(&sink));
    let mut cluster = Cluster::bootstrap(plan).await?;
    cluster.wait_redundant().await?;
    ensure!(cluster.mtactl(0, &["pause", "user", "ap"]).await.is_err());
    cluster.mtactl(0, &["pause", "user", "app", "--reason", "stolen"]).await?;
    let mut spammer = log_in(&cluster, 1, APP, 235).await?;
    let mut other = log_in(&cluster, 1, APP2, 235).await?;
    spammer.message(FROM, &["one@a.test", "two@a.test", "kept@b.test"], MAIL).await?;
    other.message(FROM, &["free@a.test"], MAIL).await?;
    wait_for(&sink, &["free@a.test"]).await?;

    let top = eventually("both users among the senders", async || {
        let reply = cluster.json(2, &["show", "senders", "--by", "user"]).await.ok()?;
        (reply["total"] == 2).then(|| reply["sender"][0].clone())
    });
    let top = top.await?;
    ensure!(top["name"] == "app" && top["lastHour"] == 3 && top["paused"] == true, "{top}");
    let history = cluster.mtactl(2, &["history", "--user", "app"]).await?;
    ensure!(history.contains("one@a.test") && !history.contains("free@a.test"), "{history}");

    cluster.mtactl(0, &["user", "revoke", "app"]).await?;
    spammer.send(&format!("MAIL FROM:<{FROM}>")).await?;
    spammer.expect(421).await?;
    other.message(FROM, &["still@a.test"], MAIL).await?;
    wait_for(&sink, &["free@a.test", "still@a.test"]).await?;
    drop(other);

    cluster.terminate(2).await?;
    cluster.restart(2).await?;
    cluster.wait_redundant().await?;
    log_in(&cluster, 2, APP, 535).await?;
    let users = cluster.json(2, &["user", "list"]).await?;
    let app = users["user"].get(0).context("no users")?;
    ensure!(app["state"] == "revoked" && app["configured"] == true, "{users}");
    let pauses = cluster.mtactl(2, &["show", "pauses"]).await?;
    ensure!(pauses.lines().count() == 2 && pauses.contains("stolen"), "{pauses}");

    let listed = cluster.mtactl(2, &["list", "--user", "app"]).await?;
    ensure!(listed.contains("one@a.test") && listed.contains("kept@b.test"), "{listed}");
    cluster.mtactl(2, &["delete", "--user", "app2"]).await?;
    assert_eq!(cluster.queued().await?, 3);
    cluster.mtactl(2, &["delete", "--user", "app", "--queue", "a.test/*"]).await?;
    cluster.mtactl(2, &["user", "restore", "app"]).await?;
    cluster.mtactl(2, &["resume", "user", "app"]).await?;
    log_in(&cluster, 0, APP, 235).await?.message(FROM, &["new@a.test"], MAIL).await?;
    wait_for(&sink, &["free@a.test", "still@a.test", "kept@b.test", "new@a.test"]).await
}
