//! Tests of minor directives: alias expansion, `relay-debug`, outbound SPF checks, a log line for
//! each message, and `worker-threads`.

use std::collections::HashMap;

use anyhow::{Result, ensure};
use convoy_tests::client::Client;
use convoy_tests::dns::{self, Entry};
use convoy_tests::node::{Node, eventually};
use convoy_tests::sink::{Behaviour, Sink, Tls};
use tempfile::TempDir;

#[tokio::test(flavor = "multi_thread")]
async fn aliases_are_expanded_and_outbound_spf_is_enforced() -> Result<()> {
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let names = dns::serve(HashMap::from([
        ("good.test", Entry::Text("v=spf1 ip4:127.0.0.1 -all")),
        ("bad.test", Entry::Text("v=spf1 ip4:192.0.2.1 -all")),
    ]));
    let config = format!(
        "smtp-listener 127.0.0.1:0\nname-server {}\nsmtp-source-host 127.0.0.1 mta.example\n\
         relay-domain x.example\nrelay-debug yes\nalias info office@x.example\n\
         <acct-file acct.csv>\n records d, b\n</acct-file>\n\
         <source 127.0.0.1>\n always-allow-relaying no\n</source>\n\
         <domain x.example>\n smtp-hosts [127.0.0.1]:{}\n log-messages yes\n\
         check-spf-outbound yes\n</domain>\n",
        names.await?,
        sink.address.port()
    );
    let directory = TempDir::new()?;
    let node = Node::start(directory.path(), &config).await?;
    let mut session = Client::connect(node.listeners[0]).await?;
    session.ehlo().await?;
    session.send("MAIL FROM:<a@good.test>").await?;
    session.expect(250).await?;
    session.send("RCPT TO:<b@elsewhere.test>").await?;
    session.expect(450).await?;
    session.send("RSET").await?;
    session.expect(250).await?;

    let to = ["info@mta.example", "office@x.example"];
    let reply = session.message("a@good.test", &to, "Subject: one\n\nhello").await?;
    ensure!(reply.code == 250, "{reply:?}");
    node.row("d", "office@x.example").await?;
    let messages = sink.wait_for(1).await;
    ensure!(messages.len() == 1 && messages[0].recipients.len() == 1, "{messages:?}");
    let line = "bytes from <a@good.test> to <office@x.example>: 1 delivered";
    eventually("the log line for the message", async || node.log().contains(line).then_some(()))
        .await?;

    let reply = session.message("a@bad.test", &to[1..], "Subject: two\n\nhello").await?;
    ensure!(reply.code == 250, "{reply:?}");
    let bounced = node.row("b", "office@x.example").await?;
    ensure!(bounced["dsnStatus"].starts_with("5.7.23"), "{bounced:?}");
    ensure!(bounced["dsnDiag"].contains("SPF of bad.test for 127.0.0.1 is fail"), "{bounced:?}");
    ensure!(sink.messages().len() == 1, "the message was sent although SPF failed");
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn worker_threads_replaces_the_number_of_cores() -> Result<()> {
    let directory = TempDir::new()?;
    let config = "smtp-listener 127.0.0.1:0\nworker-threads 3\n";
    let node = Node::start(directory.path(), config).await?;
    node.wait_for_log("using 3 core(s) and ").await?;
    let tasks = format!("/proc/{}/task", node.pid().unwrap_or_default());
    eventually("three arbiters", async || {
        let threads = std::fs::read_dir(&tasks).ok()?.flatten();
        let names = threads.filter_map(|it| std::fs::read_to_string(it.path().join("comm")).ok());
        (names.filter(|name| name.starts_with("actix-rt")).count() == 3).then_some(())
    })
    .await
}
