//! Tests of a source's options for incoming mail: suppressed recipients, scheduled delivery, and
//! added headers.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use convoy_base::clock::Timestamp;
use convoy_tests::client::Client;
use convoy_tests::node::Node;
use convoy_tests::sink::{Behaviour, Received, Sink, Tls};
use tempfile::TempDir;

const SOURCE: &str = "<address-list gone>\n address-file gone\n</address-list>\n\
    <source 127.0.0.1>\n always-allow-relaying yes\n suppression-lists gone\n\
    accept-invalid-recipients yes\n process-x-schedule yes\n process-x-job yes\n\
    jobid-prefix c7-\n add-date-header yes\n date-header-time delivery\n</source>\n\
    include-headers-from headers\n<acct-file acct.csv>\n records r, d, b\n</acct-file>\n";

fn text(message: &Received) -> String {
    String::from_utf8_lossy(&message.data).into_owned()
}

fn to<'a>(messages: &'a [Received], address: &str) -> Result<Vec<&'a Received>> {
    let is_to = |m: &&Received| m.recipients.iter().any(|rcpt| rcpt.contains(address));
    let found: Vec<_> = messages.iter().filter(is_to).collect();
    ensure!(!found.is_empty(), "nothing for {address} in {messages:?}");
    Ok(found)
}

/// Formats a time as schedules and accounting files do.
fn written(at: Timestamp) -> String {
    at.local().strftime("%Y-%m-%d %H:%M:%S").to_string()
}

/// Starts a node that relays all mail to `sink` and suppresses the addresses in `gone`.
async fn start(directory: &Path, sink: &Sink, gone: &str) -> Result<Node> {
    std::fs::write(directory.join("gone"), gone)?;
    std::fs::write(directory.join("headers"), "List-Owner: <mailto:list@x.example>\n")?;
    let port = sink.address.port();
    let config = format!(
        "smtp-listener 127.0.0.1:0\n{SOURCE}<domain *>\n smtp-hosts [127.0.0.1]:{port}\n\
         </domain>\n"
    );
    Node::start(directory, &config).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_applies_suppression_lists_schedules_and_headers() -> Result<()> {
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let directory = TempDir::new()?;
    let node = start(directory.path(), &sink, "ann@x.example\n").await?;
    let begin = Timestamp::now() + Duration::from_secs(3);
    let begin = written(begin);
    let end = written(Timestamp::now() + Duration::from_secs(3600));
    node.submit("later@x.example", &format!("X-Schedule: {begin}/{end}\n")).await?;
    // The scheduled message must wait on disk, not in memory.
    node.kill().await?;
    let node = Node::restart(directory.path()).await?;

    let mut session = Client::connect(node.listeners[0]).await?;
    session.ehlo().await?;
    let all = ["ann@x.example", "bob at x.example", "carl@x.example"];
    let reply = session.message("news@client.example", &all, "X-Job: spring\n\nhello").await?;
    ensure!(reply.code == 250, "{reply:?}");
    for (address, said) in [
        (all[0], "smtp;550 5.7.1 recipient is in suppression list \"gone\": <ann@x.example>"),
        (all[1], "smtp;550 5.1.3 bad recipient address: <bob at x.example>"),
    ] {
        ensure!(node.row("r", address).await?["type"] == "r");
        assert_eq!(node.row("b", address).await?["dsnDiag"], said);
    }
    assert_eq!(node.row("d", all[2]).await?["jobId"], "c7-spring");
    let delivered = node.row("d", "later@x.example").await?;
    let logged = delivered["timeLogged"].get(..begin.len()).context("timeLogged is too short")?;
    ensure!(logged >= begin.as_str(), "{logged} is before {begin}");

    // Expect one message per delivered recipient, and one DSN per rejected recipient.
    let messages = sink.wait_for(4).await;
    for address in [all[2], "later@x.example"] {
        let text = text(to(&messages, address)?[0]);
        let before = text.split("List-Owner: <mailto:list@x.example>\r\n").next();
        ensure!(before.is_some_and(|before| before.len() < text.len()), "{text}");
        ensure!(before.is_some_and(|before| before.starts_with("Received: ")), "{text}");
        ensure!(text.contains("\r\nDate: "), "{text}");
        ensure!(!text.contains("X-Schedule"), "{text}");
    }
    let dsns = to(&messages, "news@client.example")?;
    assert_eq!(dsns.len(), 2, "{messages:?}");
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn local_parts_with_misplaced_dots_are_delivered() -> Result<()> {
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let directory = TempDir::new()?;
    let node = start(directory.path(), &sink, "\"gone..\"@x.example\n").await?;
    let mut session = Client::connect(node.listeners[0]).await?;
    session.ehlo().await?;
    for command in
        ["MAIL FROM:a.@client.example", "RCPT TO:b..c@x.example", "RCPT TO:<gone..@x.example>"]
    {
        session.send(command).await?;
        session.expect(250).await?;
    }
    session.send("DATA").await?;
    session.expect(354).await?;
    session.raw(b"Subject: x\r\n\r\nhello\r\n.\r\n").await?;
    session.expect(250).await?;

    // Accounting rows keep the addresses as the client sent them, while the next server gets them
    // quoted.
    assert_eq!(node.row("d", "b..c@x.example").await?["orig"], "a.@client.example");
    let suppressed = node.row("b", "gone..@x.example").await?;
    ensure!(suppressed["dsnDiag"].contains("suppression list \"gone\""), "{suppressed:?}");
    let messages = sink.wait_for(2).await;
    let sent = to(&messages, "<\"b..c\"@x.example>")?;
    ensure!(sent[0].mail.starts_with("<\"a.\"@client.example>"), "{messages:?}");
    let dsn = text(to(&messages, "<\"a.\"@client.example>")?[0]);
    ensure!(dsn.contains("\r\nTo: \"a.\"@client.example\r\n"), "{dsn}");
    node.stop().await
}
