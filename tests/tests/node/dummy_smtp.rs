//! Tests of the built-in SMTP sink (`dummy-smtp-*`): no mail leaves the node, but all of it is
//! accounted for as if it had been sent.

use anyhow::{Result, ensure};
use convoy_tests::client::Client;
use convoy_tests::node::{Node, eventually};
use convoy_tests::programs::free_port;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::net::TcpStream;

/// Sends a message to the sink. Returns the advertised extensions and the reply to the message.
async fn probe_sink(port: u16) -> Result<(Vec<String>, String)> {
    let mut session = Client::connect(([127, 0, 0, 1], port).into()).await?;
    let offers = session.ehlo().await?;
    let reply =
        session.message("news@a.example", &["ann@b.example"], "Subject: x\n\nhello").await?;
    Ok((offers, format!("{} {}", reply.code, reply.lines.join(" "))))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sink_discards_or_rejects_mail_as_configured() -> Result<()> {
    let (directory, port) = (TempDir::new()?, free_port()?);
    let config = format!(
        "smtp-listener 127.0.0.1:0\n<source 127.0.0.1>\n always-allow-relaying yes\n</source>\n\
         <acct-file acct.csv>\n records d, b\n</acct-file>\n\
         <domain *>\n smtp-hosts [127.0.0.1]:{port}\n</domain>\n\
         dummy-smtp-has-pipelining yes\ndummy-smtp-has-verp yes\ndummy-smtp-port {port}\n"
    );
    let node = Node::start(directory.path(), &config).await?;
    ensure!(
        node.listeners.len() == 1,
        "the dummy service must not be reported as an SMTP listener"
    );
    let mut greeting = String::new();
    let stream = TcpStream::connect(("127.0.0.1", port)).await?;
    BufReader::new(stream).read_line(&mut greeting).await?;
    ensure!(
        greeting.starts_with("220 ") && greeting.contains("throws all mail away"),
        "{greeting}"
    );

    node.submit("ann@b.example", "").await?;
    let delivered = node.row("d", "ann@b.example").await?;
    ensure!(delivered["dsnDiag"].contains("message thrown away"), "{delivered:?}");
    let (offers, _) = probe_sink(port).await?;
    ensure!(["PIPELINING", "VERP"].iter().all(|it| offers.iter().any(|offer| offer == it)));
    ensure!(!offers.iter().any(|offer| offer == "CHUNKING"), "{offers:?}");

    let replies = directory.path().join("refused");
    std::fs::write(&replies, "random_bounce:550 5.1.1 <<RCPT_USER>@<RCPT_DOMAIN>>: gone\n")?;
    let path = directory.path().join("config");
    let before = std::fs::read_to_string(&path)?;
    let refusing = format!(
        "{before}dummy-smtp-blacklist {}\ndummy-smtp-blacklist-bounce-percent 100\n",
        replies.display()
    );
    std::fs::write(&path, refusing)?;
    node.mtactl(&["reload"]).await?;
    eventually("the sink to reject mail", async || {
        let (_, reply) = probe_sink(port).await.ok()?;
        (reply == "550 5.1.1 <ann@b.example>: gone").then_some(())
    })
    .await?;
    node.submit("bob@b.example", "").await?;
    let bounced = node.row("b", "bob@b.example").await?;
    ensure!(bounced["dsnDiag"].contains("<bob@b.example>: gone"), "{bounced:?}");

    std::fs::write(&path, before.replace(&format!("dummy-smtp-port {port}"), ""))?;
    node.mtactl(&["reload"]).await?;
    eventually("the sink to stop", async || {
        TcpStream::connect(("127.0.0.1", port)).await.is_err().then_some(())
    })
    .await?;
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sink_listens_before_queued_mail_is_delivered_at_startup() -> Result<()> {
    let (directory, port) = (TempDir::new()?, free_port()?);
    let config = format!(
        "smtp-listener 127.0.0.1:0\n<source 127.0.0.1>\n always-allow-relaying yes\n</source>\n\
         <acct-file acct.csv>\n records d, b\n</acct-file>\n\
         <domain *>\n smtp-hosts [127.0.0.1]:{port}\n</domain>\n"
    );
    let node = Node::start(directory.path(), &config).await?;
    node.submit("ann@b.example", "").await?;
    node.kill().await?;
    let path = directory.path().join("config");
    let before = std::fs::read_to_string(&path)?;
    std::fs::write(&path, format!("{before}dummy-smtp-port {port}\n"))?;
    let node = Node::restart(directory.path()).await?;
    // The sink must be listening before delivery starts. If the first connection were refused, the
    // message would wait ten minutes for its retry.
    node.row("d", "ann@b.example").await?;
    node.stop().await
}
