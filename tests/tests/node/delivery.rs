//! Tests of delivery: routing by DNS, DSNs for failures, and retries across a restart.

use std::collections::HashMap;
use std::net::Ipv4Addr;

use anyhow::{Result, ensure};
use convoy_tests::client::Client;
use convoy_tests::dns::{self, Entry};
use convoy_tests::node::Node;
use convoy_tests::sink::{Behaviour, Sink, Tls};
use tempfile::TempDir;

const BASE: &str = "smtp-listener 127.0.0.1:0\n\
    <source 127.0.0.1>\n always-allow-relaying yes\n</source>\n\
    <acct-file acct.csv>\n records d, b, t, tq\n</acct-file>\n";

async fn send(node: &Node, from: &str, to: &[&str]) -> Result<()> {
    let mut session = Client::connect(node.listeners[0]).await?;
    session.ehlo().await?;
    let reply = session.message(from, to, "Subject: test\n\nhello").await?;
    ensure!(reply.code == 250, "{reply:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn mail_is_routed_by_mx_and_bounces_without_a_usable_host() -> Result<()> {
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let zone = HashMap::from([
        // Nothing listens on the preferred MX host.
        ("two.example", Entry::Mx(vec![(20, "up.example"), (10, "down.example")])),
        ("down.example", Entry::Address(Ipv4Addr::new(127, 0, 0, 9))),
        ("up.example", Entry::Address(Ipv4Addr::LOCALHOST)),
        ("null.example", Entry::Mx(vec![(0, ".")])),
        ("client.example", Entry::Mx(vec![(5, "up.example")])),
    ]);
    let server = dns::serve(zone).await?;
    let directory = TempDir::new()?;
    let port = sink.address.port();
    let config =
        format!("{BASE}name-server {server}\n<domain *>\n default-smtp-port {port}\n</domain>\n");
    let node = Node::start(directory.path(), &config).await?;
    let from = "sender@client.example";
    send(&node, from, &["u@two.example", "u@up.example", "u@[127.0.0.1]"]).await?;
    let delivery = node.row("d", "u@two.example").await?;
    assert_eq!(delivery["dsnMta"], "up.example (127.0.0.1)");
    node.row("d", "u@up.example").await?;
    node.row("d", "u@[127.0.0.1]").await?;

    for (to, status) in [("u@gone.example", "5.1.2 "), ("u@null.example", "5.1.10 ")] {
        send(&node, from, &[to]).await?;
        let bounce = node.row("b", to).await?;
        ensure!(bounce["dsnStatus"].starts_with(status), "{bounce:?}");
    }
    let messages = sink.wait_for(5).await;
    let dsns: Vec<_> = messages.iter().filter(|m| m.mail.starts_with("<>")).collect();
    assert_eq!(dsns.len(), 2);
    ensure!(dsns.iter().all(|dsn| dsn.recipients[0].contains(from)), "{dsns:?}");

    // A message with a null sender gets no DSN.
    send(&node, "", &["v@gone.example"]).await?;
    node.row("b", "v@gone.example").await?;
    node.stop().await?;
    assert_eq!(sink.messages().len(), 5);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn retries_continue_across_a_restart_until_the_message_bounces() -> Result<()> {
    let behaviour = Behaviour::new(Tls::NotOffered).answering("full", "452 4.2.2 mailbox full");
    let sink = Sink::start(behaviour).await?;
    let directory = TempDir::new()?;
    let port = sink.address.port();
    let config = format!(
        "{BASE}<domain *>\n smtp-hosts [127.0.0.1]:{port}\n retry-after 1s, 2s\n\
         retry-recipients-after 1s\n bounce-after 6s\n</domain>\n"
    );
    let node = Node::start(directory.path(), &config).await?;
    let many: Vec<String> = (0..300).map(|n| format!("u{n}@x.example")).collect();
    let mut to: Vec<&str> = many.iter().map(String::as_str).collect();
    to.push("full@x.example");
    send(&node, "sender@client.example", &to).await?;
    node.row("t", "full@x.example").await?;
    let messages = sink.wait_for(1).await;
    assert_eq!(messages[0].recipients.len(), 300, "all recipients must be in one transaction");
    node.kill().await?;

    let node = Node::restart(directory.path()).await?;
    let bounce = node.row("b", "full@x.example").await?;
    assert_eq!(bounce["dsnStatus"], "4.2.2 (mailbox full)");
    assert_eq!(bounce["dsnDiag"], "smtp;452 4.2.2 mailbox full");
    let messages = sink.wait_for(2).await;
    ensure!(
        messages[1].recipients[0].contains("sender@client.example"),
        "only the DSN may be sent after the restart"
    );
    node.stop().await
}
