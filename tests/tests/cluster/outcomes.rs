//! Tests the table of outcomes: its reports, its sums after a failover, and its backup.

use std::collections::HashMap;
use std::net::SocketAddr;

use anyhow::{Result, ensure};
use convoy_tests::client::Client;
use convoy_tests::cluster::{Cluster, ClusterSpec};
use convoy_tests::dns;
use convoy_tests::node::{Node, eventually};
use convoy_tests::outcomes::{Generator, report, wait_for_report};
use convoy_tests::sink::{Behaviour, Sink, Tls};
use tempfile::TempDir;

const LISTENER: &str = "smtp-listener 127.0.0.1:0\n";
/// The last bytes of the addresses of a client without a tenant, and of those of two tenants.
const NO_TENANT: u8 = 1;
const ACME: u8 = 2;
const BETA: u8 = 3;

/// Starts a receiver, and returns it with a configuration that sends all mail to it. A refusal on a
/// shared connection would be repeated on a new one, and counted twice.
async fn receiver() -> Result<(Sink, String)> {
    let behaviour = Behaviour::new(Tls::NotOffered)
        .answering("<slow", "451 4.7.0 try later")
        .answering("<spam", "550 5.7.1 this looks like spam")
        .answering("<full", "552 5.2.2 mailbox full")
        .answering("<gone0", "550 5.1.1 <gone0@a.test>: user gone0 is unknown")
        .answering("<gone1", "550 5.1.1 <gone1@a.test>: user gone1 is unknown");
    let (sink, names) = (Sink::start(behaviour).await?, dns::serve(HashMap::new()).await?);
    let config = format!(
        "name-server {names}\nqueue-partitions 2\n\
         <source 127.0.0.{ACME}>\n default-tenant acme\n</source>\n\
         <source 127.0.0.{BETA}>\n default-tenant beta\n</source>\n\
         <source 127.0.0.0/8>\n always-allow-relaying yes\n process-x-virtual-mta yes\n</source>\n\
         <virtual-mta v1>\n smtp-source-host 127.0.0.21 v1.example\n</virtual-mta>\n\
         <virtual-mta v2>\n smtp-source-host 127.0.0.22 v2.example\n</virtual-mta>\n\
         <domain *>\n smtp-hosts [127.0.0.1]:{}\n retry-after 1h\n\
         share-connections no\n</domain>\n",
        sink.address.port()
    );
    Ok((sink, config))
}

/// Sends one message to `count` addresses, which are `to` with a number in place of `*`.
async fn send(node: SocketAddr, client: u8, vmta: &str, to: &str, count: u8) -> Result<()> {
    let to: Vec<String> = (0..count).map(|n| to.replace('*', &n.to_string())).collect();
    let to: Vec<&str> = to.iter().map(String::as_str).collect();
    let mut client = Client::connect_from([127, 0, 0, client].into(), node).await?;
    client.ehlo().await?;
    let text = format!("X-Virtual-MTA: {vmta}\nFrom: news@shop.example\n\nhello");
    let reply = client.message("bounces@esp.example", &to, &text).await?;
    ensure!(reply.code == 250, "{reply:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_provider_is_split_by_any_label_and_its_commonest_reply_is_quoted() -> Result<()> {
    let (directory, (_sink, config)) = (TempDir::new()?, receiver().await?);
    let node = Node::start(directory.path(), &(config + LISTENER)).await?;
    for (vmta, to, count) in [
        ("v1", "slow*@a.test", 3),
        ("v2", "ann*@a.test", 4),
        ("v2", "gone*@a.test", 2),
        ("v2", "slow*@b.test", 5),
        ("v1", "spam*@c.test", 24),
    ] {
        send(node.listeners[0], NO_TENANT, vmta, to, count).await?;
    }
    for (options, expected) in [
        ("--provider a.test --by source", " 0 0 0, 127.0.0.21 0 3 0, 127.0.0.22 4 0 2"),
        ("--source 127.0.0.22 --by provider", "a.test 4 0 2, b.test 0 5 0"),
        ("--outcome deferred --by provider,vmta", "a.test / v1 0 3 0, b.test / v2 0 5 0"),
        ("--vmta v1 --by sender", "shop.example 0 3 24"),
    ] {
        wait_for_report(directory.path(), options, "name delivered deferred bounced", expected)
            .await?;
    }
    let replies =
        report(directory.path(), "--provider a.test --outcome bounced --by reply").await?;
    ensure!(replies.len() == 1 && replies[0]["bounced"] == "2", "{replies:?}");
    let reply = &replies[0]["reply"];
    ensure!(reply.contains("is unknown") && !reply.contains("gone"), "{reply}");

    send(node.listeners[0], NO_TENANT, "v1", "full@c.test", 1).await?;
    eventually("the commonest reply in the overview", async || {
        let top = node.json(&["top"]).await.ok()?;
        let provider = top["provider"].as_array()?.iter().find(|it| it["bounced"] == 25)?;
        provider["lastError"].as_str()?.contains("spam").then_some(())
    })
    .await?;
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sums_of_tenants_are_exact_without_the_history_and_across_a_failover() -> Result<()> {
    let (directory, (_sink, config)) = (TempDir::new()?, receiver().await?);
    let spec =
        ClusterSpec::steady(3, directory.path(), config + "history no\nsuppress-hard-bounces no\n");
    let mut cluster = Cluster::bootstrap(spec).await?;
    cluster.wait_redundant().await?;
    let collector = cluster.wait_leader("accounting").await?;
    let other = (collector + 1) % 3;
    for tenant in ["acme", "beta"] {
        cluster.mtactl(other, &["tenant", "create", tenant]).await?;
    }
    let listener = cluster.member(other).smtp;
    let send_all = async || {
        for (to, count) in [("ann*@a.test", 7), ("gone*@a.test", 2), ("slow*@b.test", 3)] {
            send(listener, ACME, "v1", to, count).await?;
        }
        send(listener, BETA, "v1", "bob*@a.test", 5).await
    };
    let check = async |cluster: &Cluster, node: u8, expected: &str| {
        let (options, columns) =
            ("--by tenant --time-zone +05:45", "name accepted delivered bounced deleted");
        wait_for_report(&cluster.member(node).directory, options, columns, expected).await
    };
    send_all().await?;
    check(&cluster, other, "acme 12 7 2 0, beta 5 5 0 0").await?;
    // Only the collector fails over, so no delivery is in doubt.
    for partition in ["p0", "p1"] {
        cluster.transfer(partition, other).await?;
    }
    send_all().await?;
    cluster.kill(collector).await?;
    check(&cluster, other, "acme 24 14 4 0, beta 10 10 0 0").await?;

    cluster.restart(collector).await?;
    cluster.wait_redundant().await?;
    cluster.mtactl(other, &["delete", "--queue", "b.test/*"]).await?;
    cluster.transfer("accounting", collector).await?;
    check(&cluster, collector, "acme 24 14 4 6, beta 10 10 0 0").await?;
    cluster.wait_audited().await
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_outcomes_count_once_beside_those_of_the_new_node() -> Result<()> {
    let (first, second, (_sink, config)) = (TempDir::new()?, TempDir::new()?, receiver().await?);
    let (config, file) = (config + LISTENER, first.path().join("backup").display().to_string());
    let check = async |node: &Node, filter: &str, accepted: u64| {
        let options = format!("--since 9d --outcome accepted --by outcome{filter}");
        wait_for_report(&node.directory, &options, "accepted", &accepted.to_string()).await
    };
    let old = Node::start(first.path(), &config).await?;
    let generator = Generator { tenants: 3, sources: 2, providers: 5, days: 2, repeats: false };
    let generated = Box::pin(generator.restore(first.path())).await?.accepted;
    old.mtactl(&["tenant", "create", "acme"]).await?;
    send(old.listeners[0], ACME, "v1", "ann*@a.test", 3).await?;
    check(&old, "", generated + 3).await?;
    old.mtactl(&["backup", &file]).await?;
    old.stop().await?;

    let new = Node::start(second.path(), &config).await?;
    send(new.listeners[0], NO_TENANT, "v1", "bob*@a.test", 4).await?;
    check(&new, "", 4).await?;
    for is_repeated in [false, true] {
        let said = new.mtactl(&["restore", &file]).await?;
        ensure!(said.contains("Nothing was changed") == is_repeated, "{said}");
        check(&new, "", generated + 7).await?;
        check(&new, " --provider a.test", 7).await?;
        check(&new, " --tenant acme", 3).await?;
    }
    new.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_report_has_the_queued_mail_of_tenants_and_helps_with_mistyped_names() -> Result<()> {
    let (directory, (_sink, config)) = (TempDir::new()?, receiver().await?);
    let node = Node::start(directory.path(), &(config + LISTENER)).await?;
    for (tenant, client, to) in [("acme", ACME, "slow*@inbox.test"), ("beta", BETA, "b*@b.test")] {
        node.mtactl(&["tenant", "create", tenant]).await?;
        send(node.listeners[0], client, "v1", to, 2).await?;
    }
    for (options, columns, expected) in [
        ("--by tenant --time-zone UTC", "name accepted delivered queued", "acme 2 0 2, beta 2 2 0"),
        ("--provider INBOX.test. --sender Shop.example.", "name deferred", "inbox.test 2"),
    ] {
        wait_for_report(directory.path(), options, columns, expected).await?;
    }
    for (line, expected) in [
        ("report --provider inbox", "Did you mean inbox.test?"),
        ("report --provider inbox --provider b.test", "Did you mean inbox.test?"),
        ("report --provider inbox --tenant beta", "A report by provider lists the names."),
        ("report --tenant acne --by source", "Did you mean acme?"),
        ("report --cause rates", "choose from unknown, greylisting"),
        ("report --cause greylisted", "did you mean greylisting?"),
        ("report --by tenant", "100.0%"),
        ("report --time-zone UTC", "top cause"),
        ("report --category spam", "choose from bad-configuration, bad-connection"),
        ("report --category virus-related", "No mail matches"),
    ] {
        let words: Vec<&str> = line.split(' ').collect();
        let said = format!("{:?}", node.mtactl(&words).await);
        ensure!(said.contains(expected), "{line}: {said}");
    }
    let plain = node.json(&["report", "--since", "7d"]).await?;
    let zoned = node.json(&["report", "--since", "7d", "--time-zone", "UTC"]).await?;
    ensure!(plain["total"]["since"] == zoned["total"]["since"], "{plain} {zoned}");
    ensure!(plain["total"]["queued"] == 2 && plain["cause"][0]["count"] == 2, "{plain}");
    node.stop().await
}
