//! Tests what a node does with a configuration that turns nothing on.

use std::collections::HashMap;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use convoy_tests::client::{Client, submit};
use convoy_tests::dns::{self, Entry};
use convoy_tests::node::Node;
use convoy_tests::sink::{Behaviour, Observer, Received, Sink, Tls};
use serde_json::json;
use tempfile::TempDir;

/// A node for which `direct.example` and `relayed.example` both lead to the sink. The name server
/// has no DNSSEC.
async fn start(sink: &Sink, lines: &str) -> Result<(Node, TempDir)> {
    let zone = [
        ("direct.example", Entry::Mx(vec![(10, "mx.direct.example")])),
        ("mx.direct.example", Entry::Address(Ipv4Addr::LOCALHOST)),
    ];
    let (name_server, port) = (dns::serve(HashMap::from(zone)).await?, sink.address.port());
    let config = format!(
        "smtp-listener 127.0.0.1:0\nname-server {name_server}\norigin-domain example.com\n\
         <source 127.0.0.1>\n always-allow-relaying yes\n</source>\n\
         <domain *>\n default-smtp-port {port}\n</domain>\n\
         <domain relayed.example>\n smtp-hosts 127.0.0.1\n</domain>\n{lines}"
    );
    let directory = TempDir::new()?;
    Ok((Node::start(directory.path(), &config).await?, directory))
}

#[tokio::test]
async fn a_trusted_clients_mail_is_completed_and_only_a_smart_host_gets_its_control_headers()
-> Result<()> {
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let (node, _directory) = start(&sink, "").await?;
    for (count, to, is_kept) in [(1, "a@direct.example", false), (2, "a@relayed.example", true)] {
        node.submit(to, "From: root\nX-Job: j\nX-Virtual-MTA: v\nX-Envid: e\n").await?;
        let text = String::from_utf8(sink.wait_for(count).await[count - 1].data.clone())?;
        for field in ["From: root@example.com\r", "\nMessage-Id: <", "\nDate: "] {
            ensure!(text.contains(field), "{text}");
        }
        for field in ["X-Job:", "X-Virtual-MTA:", "X-Envid:"] {
            ensure!(text.contains(field) == is_kept, "{text}");
        }
    }
    let mut outsider = Client::connect_from(Ipv4Addr::new(127, 0, 0, 2), node.listeners[0]).await?;
    let offers = outsider.ehlo().await?;
    ensure!(offers.iter().any(|it| it.contains("SIZE 52428800")), "{offers:?}");
    node.stop().await
}

#[tokio::test]
async fn the_reply_table_decides_unless_a_line_of_the_operator_matches() -> Result<()> {
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let list = "<smtp-pattern-list own>\n reply /slow down/ mode=backoff\n</smtp-pattern-list>\n\
                <domain *>\n smtp-pattern-list own\n</domain>\n";
    let (node, _directory) = start(&sink, list).await?;
    for (reply, actions) in [
        ("554 Client host blocked using zen.spamhaus.org", json!(["skip-mx", "disable-source-ip"])),
        ("550 hourly rate limit exceeded", json!(["defer", "slow-by-evidence"])),
        ("451 slow down", json!(["defer", "mode=backoff", "slow-by-evidence"])),
        ("550 5.1.1 user unknown", json!(["bounce"])),
    ] {
        let found = node.json(&["resolve", "direct.example", "--reply", reply]).await?;
        ensure!(found["action"] == actions, "{found}");
    }
    node.stop().await
}

struct FewRecipients;

impl Observer for FewRecipients {
    fn arrived(&self, _: u32, message: &Received) -> (Duration, String) {
        let refusal = "554 Transaction failed: Recipient count exceeds 5.";
        (Duration::ZERO, if message.recipients.len() > 5 { refusal } else { "250 ok" }.to_owned())
    }
}

#[tokio::test]
async fn a_limit_on_recipients_that_is_stated_after_the_final_dot_is_learned() -> Result<()> {
    let observer: Option<Arc<dyn Observer>> = Some(Arc::new(FewRecipients));
    let sink = Sink::start(Behaviour { observer, ..Behaviour::new(Tls::NotOffered) }).await?;
    let (node, _directory) = start(&sink, "<acct-file acct.csv>\n</acct-file>\n").await?;
    let all: Vec<_> = (0..17).map(|number| format!("r{number}@relayed.example")).collect();
    let to: Vec<_> = all.iter().map(String::as_str).collect();
    submit(node.listeners[0], &to, "Subject: x\n\nhello").await?;
    for recipient in to {
        node.row("d", recipient).await?;
    }
    node.stop().await
}
