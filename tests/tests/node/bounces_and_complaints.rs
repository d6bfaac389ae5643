//! Tests that asynchronous bounces and FBL complaints become accounting rows. The bounces come from
//! Postfix, which accepts a message and then cannot deliver it.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use convoy_tests::client::Client;
use convoy_tests::node::{Node, eventually};
use convoy_tests::programs::{Postfix, free_port};
use convoy_tests::rows::{self, Row};
use convoy_tests::sink::{Behaviour, Sink, Tls};
use tempfile::TempDir;

/// Starts a node whose first listener is for customers, who may relay, and whose second one is
/// public.
async fn node(directory: &Path, sections: &str) -> Result<Node> {
    let config = format!(
        "smtp-listener 127.0.0.1:0 source=customers\nsmtp-listener 127.0.0.1:0\n\
         <source customers>\n always-allow-relaying yes\n process-x-envid yes\n</source>\n\
         <bounce-processor>\n<address-list>\n domain bounces.test\n</address-list>\n\
         </bounce-processor>\n\
         <feedback-loop-processor>\n<address-list>\n address abuse@fbl.test\n</address-list>\n\
         </feedback-loop-processor>\n\
         <acct-file remote.csv>\n records rb, rs, f\n record-fields rb *, header_X-Campaign\n\
         record-fields f *, arf_Version\n</acct-file>\n\
         <acct-file local.csv>\n records d, b\n</acct-file>\n{sections}"
    );
    Node::start(directory, &config).await
}

async fn send(node: &Node, listener: usize, from: &str, to: &str, text: &str) -> Result<u16> {
    let mut session = Client::connect(node.listeners[listener]).await?;
    session.ehlo().await?;
    Ok(session.message(from, &[to], text).await?.code)
}

async fn rows_of(directory: &Path, stem: &str, count: usize) -> Result<Vec<Row>> {
    eventually("accounting rows", async || {
        rows::read(directory, stem).ok().filter(|rows| rows.len() >= count)
    })
    .await
}

/// Waits until the processed reports have left their queues, and checks that the audit succeeds.
async fn settled(node: &Node) -> Result<()> {
    eventually("the processed reports to leave their queues", async || {
        let queues = node.mtactl(&["show", "queues"]).await.ok()?;
        let is_gone = |queue: &str| !queues.contains(queue);
        (is_gone("{bounceprocessor}") && is_gone("{feedbackloop}")).then_some(())
    })
    .await?;
    node.mtactl(&["audit"]).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_asynchronous_bounce_from_postfix_becomes_one_row() -> Result<()> {
    let directory = TempDir::new()?;
    let behaviour = Behaviour::new(Tls::NotOffered).answering("gone@", "550 5.1.1 no such user");
    let sink = Sink::start(behaviour).await?;
    let port = free_port()?;
    let hosts = format!("<domain *>\n smtp-hosts [127.0.0.1]:{port}\n</domain>\n");
    let node = node(directory.path(), &hosts).await?;
    let settings = format!(
        "relay_domains = static:all\nrelay_transport = smtp\n\
         smtpd_relay_restrictions = permit_mynetworks, reject\n\
         relayhost = [127.0.0.1]:{}\n\
         transport_maps = inline:{{ bounces.test=smtp:[127.0.0.1]:{} }}",
        sink.address.port(),
        node.listeners[1].port()
    );
    let service = format!("127.0.0.1:{port} inet n - n - - smtpd");
    let postfix = Postfix::start(directory.path(), &settings, &service).await?;

    let text = "X-Envid: QQ314159\nX-Campaign: 4711\nSubject: news\n\nhello\n";
    for user in ["user", "gone"] {
        let from = format!("news-{user}=sink.test@bounces.test");
        let code = send(&node, 0, &from, &format!("{user}@sink.test"), text).await?;
        ensure!(code == 250, "{code}");
    }
    let remote_rows = rows_of(directory.path(), "remote", 1).await;
    let remote_rows = remote_rows.with_context(|| format!("{}\n{}", node.log(), postfix.log()))?;
    settled(&node).await?;

    let row = &remote_rows[0];
    for (column, expected) in [
        ("type", "rb"),
        ("orig", "news-gone=sink.test@bounces.test"),
        ("rcpt", "gone@sink.test"),
        ("dsnStatus", "5.1.1 (bad destination mailbox address)"),
        ("dsnReportingMta", "postfix.example"),
        ("bounceCat", "bad-mailbox"),
        ("srcMta", "postfix.example (127.0.0.1)"),
        ("envId", "QQ314159"),
        ("format", "dsn"),
        ("header_X-Campaign", "4711"),
    ] {
        assert_eq!(row[column], expected, "{column} in {row:?}");
    }
    ensure!(row["dsnDiag"].starts_with("smtp;550 5.1.1 no such user"), "{row:?}");
    // Postfix accepted both messages. Processing the DSN does not count as a delivery.
    let delivered = rows_of(directory.path(), "local", 2).await?;
    let to: BTreeSet<_> = delivered.iter().map(|row| row["rcpt"].as_str()).collect();
    assert_eq!(to, BTreeSet::from(["gone@sink.test", "user@sink.test"]));
    assert_eq!(rows::read(directory.path(), "remote")?.len(), 1, "one bounce must produce one row");
    node.stop().await?;
    postfix.stop().await
}

fn report(name: &str) -> Result<String> {
    let reports =
        convoy_tests::package_directory().join("../node/crates/message/src/report/fixtures");
    Ok(std::fs::read_to_string(reports.join(name).with_extension("eml"))?)
}

#[tokio::test(flavor = "multi_thread")]
async fn untrusted_clients_can_send_complaints_but_cannot_relay() -> Result<()> {
    let directory = TempDir::new()?;
    let node = node(directory.path(), "").await?;
    let from = "abusedesk@example.com";
    let mut untrusted = Client::connect(node.listeners[1]).await?;
    untrusted.ehlo().await?;
    untrusted.send(&format!("MAIL FROM:<{from}>")).await?;
    untrusted.expect(250).await?;
    for (to, expected) in
        [("user@elsewhere.test", 550), ("boss@fbl.test", 550), ("Abuse@FBL.test", 250)]
    {
        untrusted.send(&format!("RCPT TO:<{to}>")).await?;
        untrusted.expect(expected).await?;
    }
    let code = send(&node, 1, from, "abuse@fbl.test", &report("arf")?).await?;
    ensure!(code == 250, "{code}");

    // An acknowledged report is stored together with its rows, and a crash does not duplicate them.
    node.kill().await?;
    let node = Node::restart(directory.path()).await?;
    rows_of(directory.path(), "remote", 2).await?;
    settled(&node).await?;
    let remote_rows = rows::read(directory.path(), "remote")?;
    let rcpts: Vec<_> = remote_rows.iter().map(|row| row["rcpt"].as_str()).collect();
    assert_eq!(rcpts, ["user@example.com", "other@example.com"]);
    for (column, expected) in [
        ("type", "f"),
        ("repSourceIp", "127.0.0.1"),
        ("feedbackType", "abuse"),
        ("format", "arf"),
        ("userAgent", "SomeGenerator/1.0"),
        ("reportingMta", "mail.example.com"),
        ("dlvSourceIp", "198.51.100.7"),
        ("reportedDomain", "sender.example"),
        ("header_Subject", "What is new"),
        ("arf_Version", "1"),
    ] {
        assert_eq!(remote_rows[0][column], expected, "{column}");
    }
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_free_text_complaint_is_parsed_with_a_custom_pattern() -> Result<()> {
    let directory = TempDir::new()?;
    std::fs::write(directory.path().join("addresses"), "# SpamCop\nspam@reports.test\n")?;
    std::fs::write(directory.path().join("spamcop"), "Email from (?<dlvSourceIp>[0-9\\\\.]+)\n")?;
    let section = "<feedback-loop-processor>\n<address-list>\n address-file addresses\n\
        </address-list>\n<email-patterns>\n body-pattern-file spamcop\n log-match-info yes\n\
        </email-patterns>\n</feedback-loop-processor>\n";
    let node = node(directory.path(), section).await?;
    let text = "Subject: [SpamCop] Is your data safe?\n\n[ SpamCop V4.8.6 ]\n\n\
        Email from 192.0.2.4 / Fri, 31 Mar 2017 06:11:38 -0400\n\n[ Offending message ]\n";
    let code = send(&node, 1, "x@reports.spamcop.test", "spam@reports.test", text).await?;
    ensure!(code == 250, "{code}");
    let remote_rows = rows_of(directory.path(), "remote", 1).await?;
    let row = ["type", "dlvSourceIp", "format"].map(|column| remote_rows[0][column].as_str());
    assert_eq!(row, ["f", "192.0.2.4", "spamcop"]);
    settled(&node).await?;
    let log = node.log();
    ensure!(log.contains("the pattern in spamcop matched: dlvSourceIp=\"192.0.2.4\""), "{log}");
    node.stop().await
}
