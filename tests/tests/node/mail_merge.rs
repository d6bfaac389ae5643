//! Tests of mail merge: a template is submitted once, and each recipient gets a personalized
//! message.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use convoy_tests::client::Client;
use convoy_tests::node::{Node, eventually};
use convoy_tests::rows;
use convoy_tests::sink::{Behaviour, Received, Sink, Tls};
use tempfile::TempDir;

const RECIPIENTS: usize = 700;

async fn start(directory: &Path, sink: &Sink) -> Result<Node> {
    let config = format!(
        "smtp-listener 127.0.0.1:0\n<acct-file acct.csv>\n records r, d\n</acct-file>\n\
         <source 127.0.0.1>\n always-allow-relaying yes\n allow-mailmerge yes\n process-x-job yes\n\
         </source>\n<domain x.example>\n smtp-hosts [127.0.0.1]:{}\n</domain>\n",
        sink.address.port()
    );
    Node::start(directory, &config).await
}

/// Sends a merge up to the content of its last part, pipelined with `XACK OFF` as client libraries
/// do.
async fn begin(node: &Node) -> Result<Client> {
    let mut client = Client::connect(node.listeners[0]).await?;
    let offered = client.ehlo().await?;
    ensure!(["XACK", "XMRG"].iter().all(|name| offered.iter().any(|line| line == name)));
    client.send("XMRG FROM:<news@client.example> VERP").await?;
    client.expect(250).await?;
    client.send("XACK OFF").await?;
    client.expect(250).await?;
    let mut commands = String::new();
    for n in 0..RECIPIENTS {
        let last = 2 + n % 2;
        write!(commands, "XDFN name=\"Reader {n}\" *parts=1,{last} *envid=e{n}\r\n")?;
        write!(commands, "RCPT TO:<u{n}@x.example>\r\n")?;
    }
    client.raw(commands.as_bytes()).await?;
    let header = "Message-ID: <[*envid]@client.example>\r\nSubject: For [name]\r\nTo: [*to]\r\n\
                  x-job: spring\r\n\r\nDear [name],\r\n.\r\n";
    for (command, text) in [("XPRT 1", header), ("XPRT 2", "..even\r\n.\r\n")] {
        client.send(command).await?;
        client.expect(354).await?;
        client.raw(text.as_bytes()).await?;
        client.expect(250).await?;
    }
    client.send("XPRT 3 LAST").await?;
    client.expect(354).await?;
    Ok(client)
}

const LAST_PART: &[u8] = b"odd\r\n.\r\n";

/// Checks that a message has the right content for its recipient, and returns the recipient's
/// number.
fn check(message: &Received) -> Result<usize> {
    let [recipient] = &message.recipients[..] else { anyhow::bail!("{:?}", message.recipients) };
    let number = recipient.strip_prefix("<u").and_then(|rest| rest.split_once('@'));
    let n: usize = number.context("an unknown recipient")?.0.parse()?;
    let sender = format!("<news-u{n}=x.example@client.example>");
    ensure!(message.mail.starts_with(&sender), "{} instead of {sender}", message.mail);
    let text = String::from_utf8_lossy(&message.data);
    let part = if n.is_multiple_of(2) { ".even" } else { "odd" };
    let expected = format!(
        "Subject: For Reader {n}\r\nTo: u{n}@x.example\r\n\r\nDear Reader {n},\r\n{part}\r\n"
    );
    ensure!(text.starts_with("Received: ") && text.ends_with(&expected), "{text}");
    Ok(n)
}

#[tokio::test(flavor = "multi_thread")]
async fn every_recipient_gets_its_own_message() -> Result<()> {
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let directory = TempDir::new()?;
    let node = start(directory.path(), &sink).await?;
    let mut client = begin(&node).await?;
    client.raw(LAST_PART).await?;
    client.expect(250).await?;
    let messages = sink.wait_for(RECIPIENTS).await;
    let numbers = messages.iter().map(check).collect::<Result<BTreeSet<_>>>()?;
    ensure!((messages.len(), numbers.len()) == (RECIPIENTS, RECIPIENTS));
    let rows = eventually("a row for each message", async || {
        let mut rows = rows::read(directory.path(), "acct").ok()?;
        rows.retain(|row| row["type"] == "r");
        (rows.len() >= RECIPIENTS).then_some(rows)
    })
    .await?;
    ensure!(rows.len() == RECIPIENTS, "{} rows", rows.len());
    for row in &rows {
        let n = row["rcpt"].trim_start_matches('u').trim_end_matches("@x.example");
        ensure!(row["jobId"] == "spring" && row["envId"] == format!("e{n}"), "{row:?}");
    }
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_merge_resubmitted_after_a_lost_reply_is_not_sent_twice() -> Result<()> {
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let directory = TempDir::new()?;
    let node = start(directory.path(), &sink).await?;
    let mut client = begin(&node).await?;
    client.raw(LAST_PART).await?;
    // Disconnect when some messages are already stored. The client cannot know whether all of them
    // are, so it submits the merge again.
    sink.wait_for(1).await;
    drop(client);
    let mut client = begin(&node).await?;
    client.raw(LAST_PART).await?;
    client.expect(250).await?;
    sink.wait_for(RECIPIENTS).await;
    node.stop().await?;
    let rows = rows::read(directory.path(), "acct")?;
    let received = rows.iter().filter(|row| row["type"] == "r").count();
    ensure!(received == RECIPIENTS, "{received} messages were stored");
    ensure!(sink.messages().len() == RECIPIENTS, "{} messages arrived", sink.messages().len());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_can_request_verp() -> Result<()> {
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let directory = TempDir::new()?;
    let node = start(directory.path(), &sink).await?;
    let mut client = Client::connect(node.listeners[0]).await?;
    let offered = client.ehlo().await?;
    ensure!(offered.iter().any(|line| line == "VERP"), "{offered:?}");
    for (command, code) in [
        ("MAIL FROM:<news@client.example> VERP", 250),
        ("RCPT TO:<a@x.example>", 250),
        ("RCPT TO:<b@x.example>", 250),
        ("DATA", 354),
        ("Subject: x\r\n\r\nhello\r\n.", 250),
    ] {
        client.send(command).await?;
        client.expect(code).await?;
    }
    let messages = sink.wait_for(2).await;
    let senders: BTreeSet<_> =
        messages.iter().filter_map(|message| message.mail.split(' ').next()).collect();
    let expected = ["a", "b"].map(|to| format!("<news-{to}=x.example@client.example>"));
    ensure!(senders.iter().eq(&expected), "{senders:?}");
    node.stop().await
}
