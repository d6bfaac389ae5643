//! Tests of `mtactl tenant`, of the tenant as a filter and accounting field, and of the standard
//! gRPC services.

use anyhow::{Context, Result, ensure};
use convoy_tests::client::Client;
use convoy_tests::cluster::{Cluster, ClusterSpec};
use convoy_tests::node::{Node, eventually};
use convoy_tests::programs::run;
use convoy_tests::sink::{Behaviour, Sink, Tls};
use serde_json::json;
use tempfile::TempDir;
use tokio::task::JoinSet;

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

async fn start(directory: &TempDir, source: &str) -> Result<(Node, Sink)> {
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let config = format!(
        "smtp-listener 127.0.0.1:0\n<source 0/0>\n always-allow-relaying yes\n{source}</source>\n\
         <acct-file acct.csv>\n records d, b\n record-fields d *, tenant\n\
         record-fields b *, tenant\n</acct-file>\n\
         <domain *>\n smtp-hosts [127.0.0.1]:{}\n</domain>\n",
        sink.address.port()
    );
    Ok((Node::start(directory.path(), &config).await?, sink))
}

async fn refusal(node: &Node, line: &str) -> Result<String> {
    let error = node.mtactl(&words(line)).await.err();
    Ok(error.with_context(|| format!("`{line}` did not fail"))?.to_string())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenants_mail_is_paused_listed_deleted_and_accounted() -> Result<()> {
    let directory = TempDir::new()?;
    let (node, sink) = start(&directory, " default-tenant acme\n").await?;
    node.mtactl(&words("tenant create acme")).await?;
    ensure!(refusal(&node, "tenant create acme").await?.contains("already exists"));
    node.mtactl(&words("pause tenant acme")).await?;
    for to in ["ann@x.example", "bob@x.example"] {
        node.submit(to, "").await?;
    }
    let listed = node.mtactl(&words("list --tenant acme")).await?;
    ensure!(listed.contains("ann@x.example") && listed.contains("bob@x.example"), "{listed}");
    ensure!(!node.mtactl(&words("list --tenant other")).await?.contains("x.example"));
    ensure!(refusal(&node, "tenant delete acme").await?.contains("2 queued"));

    node.mtactl(&words("tenant suspend acme")).await?;
    ensure!(node.submit("eve@x.example", "").await.is_err());
    node.mtactl(&words("resume tenant acme")).await?;
    node.mtactl(&words("delete --tenant acme --rcpt bob@x.example")).await?;
    ensure!(node.row("b", "bob@x.example").await?["tenant"] == "acme");
    ensure!(sink.messages().is_empty(), "a paused or suspended tenant's mail was sent");

    node.mtactl(&words("tenant resume acme")).await?;
    ensure!(node.row("d", "ann@x.example").await?["tenant"] == "acme");
    ensure!(node.mtactl(&words("tenant resume acme")).await?.contains("Nothing was changed"));
    node.mtactl(&words("tenant delete acme")).await?;
    ensure!(node.json(&words("tenant list")).await?["total"] == 0);
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_is_visible_at_every_node_and_survives_a_crash() -> Result<()> {
    let directory = TempDir::new()?;
    let spec = ClusterSpec::steady(3, directory.path(), "queue-partitions 2\n".to_owned());
    let mut cluster = Cluster::bootstrap(spec).await?;
    let create = "tenant create acme --sender-domains Acme.example --max-msg-rate 9/h,5/s";
    let version = cluster.json(1, &words(create)).await?["tenant"]["version"].clone();
    let update = format!("tenant update acme --weight 20 --if-version {version}");
    cluster.mtactl(2, &words(&update)).await?;
    ensure!(cluster.mtactl(0, &words(&update)).await.is_err(), "the version is out of date");
    for node in cluster.all() {
        cluster.kill(node).await?;
    }
    cluster.restart_all(&cluster.all()).await?;
    for node in cluster.all() {
        let updated = async || {
            let tenant =
                cluster.json(node, &words("tenant show acme")).await.ok()?["tenant"].take();
            (tenant["weight"] == 20).then_some(tenant)
        };
        let tenant = eventually("the updated tenant", updated).await?;
        ensure!(tenant["senderDomains"] == json!(["acme.example"]), "{tenant}");
        ensure!(tenant["maxMsgRate"] == json!(["5/s", "9/h"]), "{tenant}");
    }
    Ok(())
}

/// Ends the data of `sessions` transactions per running node at the same moment, and returns how
/// many are accepted.
async fn burst(cluster: &Cluster, sessions: usize, recipients: usize) -> Result<usize> {
    let mut clients = Vec::new();
    for listener in cluster.listeners().repeat(sessions) {
        let mut client = Client::connect(listener).await?;
        client.ehlo().await?;
        let rcpt = (0..recipients).map(|number| format!("RCPT TO:<r{number}@x.example>"));
        for command in std::iter::once("MAIL FROM:<a@b.example>".to_owned()).chain(rcpt) {
            client.send(&command).await?;
            client.expect(250).await?;
        }
        client.send("DATA").await?;
        client.expect(354).await?;
        clients.push(client);
    }
    let mut replies = JoinSet::new();
    for (number, mut client) in clients.into_iter().enumerate() {
        replies.spawn(async move {
            client.send(&format!("Subject: {sessions} {number}\r\n\r\ntext\r\n.")).await?;
            anyhow::Ok(client.reply().await?.code)
        });
    }
    let codes = replies.join_all().await.into_iter().collect::<Result<Vec<_>>>()?;
    ensure!(codes.iter().all(|code| [250, 450].contains(code)), "{codes:?}");
    Ok(codes.iter().filter(|code| **code == 250).count())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_limit_holds_for_simultaneous_submissions_to_all_nodes() -> Result<()> {
    let directory = TempDir::new()?;
    let shared = "queue-partitions 3\n\
        <source 0/0>\n always-allow-relaying yes\n default-tenant acme\n</source>\n";
    let cluster =
        Cluster::bootstrap(ClusterSpec::steady(3, directory.path(), shared.to_owned())).await?;
    cluster.mtactl(0, &words("tenant create acme --max-queued-recipients 100")).await?;
    cluster.mtactl(0, &words("pause tenant acme")).await?;
    ensure!(burst(&cluster, 1, 60).await? == 1);
    let accepted = burst(&cluster, 20, 1).await?;
    ensure!(accepted == 40, "{accepted}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_grpc_client_needs_no_proto_files() -> Result<()> {
    let directory = TempDir::new()?;
    let (node, _sink) = start(&directory, "").await?;
    let script = convoy_tests::package_directory().join("grpc_client.py").display().to_string();
    run("python3", &[&script, &directory.path().join("mtad.sock").display().to_string()]).await?;
    ensure!(node.row("d", "ann@x.example").await?["tenant"] == "acme");
    node.stop().await
}
