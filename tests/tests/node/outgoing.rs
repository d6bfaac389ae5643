//! Tests of outgoing mail: sender rewriting, header removal, BCC copies, and DSNs such as those for
//! delays.

use std::path::Path;

use anyhow::{Result, ensure};
use convoy_tests::client::Client;
use convoy_tests::node::{Node, eventually};
use convoy_tests::programs::free_port;
use convoy_tests::rows;
use convoy_tests::sink::{Behaviour, Received, Sink, Tls};
use tempfile::TempDir;

const FILES: &str = "<acct-file acct.csv>\n records r, d, b\n</acct-file>\n";

async fn node(directory: &Path, sink: &Sink, sections: &str) -> Result<Node> {
    let port = sink.address.port();
    let config = format!(
        "smtp-listener 127.0.0.1:0\n{FILES}<domain *>\n smtp-hosts [127.0.0.1]:{port}\n\
         </domain>\n{sections}"
    );
    Node::start(directory, &config).await
}

fn text(message: &Received) -> String {
    String::from_utf8_lossy(&message.data).into_owned()
}

/// Submits a message whose recipients have this `NOTIFY` parameter.
async fn send(node: &Node, to: &[&str], notify: &str) -> Result<()> {
    let mut session = Client::connect(node.listeners[0]).await?;
    session.ehlo().await?;
    session.send("MAIL FROM:<news@client.example>").await?;
    session.expect(250).await?;
    for address in to {
        session.send(&format!("RCPT TO:<{address}> NOTIFY={notify}")).await?;
        session.expect(250).await?;
    }
    session.send("DATA").await?;
    session.expect(354).await?;
    session.send("Subject: offer\r\nX-Customer: 7\r\n\r\nhello\r\n.").await?;
    session.expect(250).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn senders_are_rewritten_and_headers_removed() -> Result<()> {
    let behaviour = Behaviour::new(Tls::NotOffered).answering("gone@", "550 5.1.1 no such user");
    let sink = Sink::start(behaviour).await?;
    let directory = TempDir::new()?;
    let sections = "<rewrite-list accepted>\n mail-from *@client.example *@brand.example\n\
        </rewrite-list>\n\
        <rewrite-list sent>\n mail-from *@brand.example *@bounces.example\n\
        from-domain [*.]client.example brand.example\n</rewrite-list>\n\
        <source 127.0.0.1>\n always-allow-relaying yes\n rewrite-list accepted\n\
        default-virtual-mta pool\n</source>\n\
        <virtual-mta one>\n</virtual-mta>\n\
        <virtual-mta-pool pool>\n virtual-mta one\n rewrite-list sent\n</virtual-mta-pool>\n\
        <domain x.example>\n remove-header X-Customer, .odd\n</domain>\n";
    let node = node(directory.path(), &sink, sections).await?;
    let mut session = Client::connect(node.listeners[0]).await?;
    session.ehlo().await?;
    let message = "From: News <news@mail.client.example>\nX-Customer: 7\n and more\n\
        .odd: 1\n.even: 2\nSubject: offer\n\n.dots\n..\nend\n";
    for to in ["user@x.example", "user@y.example", "gone@x.example"] {
        let reply = session.message("news@client.example", &[to], message).await?;
        ensure!(reply.code == 250, "{reply:?}");
    }
    for (kind, to, orig) in [
        ("r", "user@x.example", "news@brand.example"),
        ("d", "user@x.example", "news@bounces.example"),
        ("d", "user@y.example", "news@bounces.example"),
        ("b", "gone@x.example", "news@bounces.example"),
    ] {
        assert_eq!(node.row(kind, to).await?["orig"], orig, "{kind} {to}");
    }

    let messages = sink.wait_for(3).await;
    let to = |address: &str| {
        let found = messages.iter().find(|m| m.recipients.iter().any(|r| r.contains(address)));
        found.unwrap_or_else(|| panic!("nothing for {address} in {messages:?}"))
    };
    let few = to("user@x.example");
    ensure!(few.mail.starts_with("<news@bounces.example>"), "{few:?}");
    let expected = "\r\nFrom: News <news@brand.example>\r\n.even: 2\r\nSubject: offer\r\n\r\n\
        .dots\r\n..\r\nend\r\n";
    ensure!(text(few).ends_with(expected), "{}", text(few));
    let all = text(to("user@y.example"));
    ensure!(all.contains("\r\nX-Customer: 7\r\n and more\r\n.odd: 1\r\n.even: 2\r\n"), "{all}");
    ensure!(all.contains("From: News <news@brand.example>\r\n"), "{all}");
    let dsn = to("news@bounces.example");
    ensure!(dsn.mail.starts_with("<>") && text(dsn).contains("gone@x.example"), "{dsn:?}");
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_loop_ends_although_its_received_fields_are_removed_or_omitted() -> Result<()> {
    for (source, domain) in [
        ("remove-received-headers yes", ""),
        ("remove-received-headers yes\n add-received-header no", ""),
        ("add-received-header no", ""),
        ("", "remove-header Received"),
    ] {
        let (directory, port) = (TempDir::new()?, free_port()?);
        let config = format!(
            "smtp-listener 127.0.0.1:{port}\n{FILES}<source 127.0.0.1>\n\
             always-allow-relaying yes\n max-message-hops 3\n {source}\n</source>\n\
             <domain *>\n smtp-hosts [127.0.0.1]:{port}\n {domain}\n</domain>\n"
        );
        let node = Node::start(directory.path(), &config).await?;
        node.submit("ann@x.example", "").await?;
        let bounce = node.row("b", "ann@x.example").await?;
        ensure!(bounce["dsnDiag"].contains("too many hops"), "{source} {domain}: {bounce:?}");
        node.stop().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_selects_the_virtual_mta_and_adds_a_bcc() -> Result<()> {
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let directory = TempDir::new()?;
    let sections = "<virtual-mta news>\n</virtual-mta>\n<virtual-mta slow>\n</virtual-mta>\n\
        <virtual-mta rest>\n</virtual-mta>\n\
        <pattern-list of-news>\n rcpt-to /@slow\\./ virtual-mta=slow\n * virtual-mta=news\n\
        </pattern-list>\n\
        <pattern-list by-sender>\n mail-from /^news@/ call-to: of-news\n</pattern-list>\n\
        <source 127.0.0.1>\n always-allow-relaying yes\n process-x-virtual-mta yes\n\
        pattern-list by-sender\n default-virtual-mta rest\n add-x-virtual-mta-header yes\n\
        remove-received-headers yes\n bcc archive@copies.example\n</source>\n";
    let node = node(directory.path(), &sink, sections).await?;
    let mut session = Client::connect(node.listeners[0]).await?;
    session.ehlo().await?;
    let cases = [
        ("news@client.example", "a@x.example", "", "news"),
        ("news@client.example", "b@slow.example", "", "slow"),
        ("boss@client.example", "c@x.example", "", "rest"),
        ("news@client.example", "d@x.example", "X-Virtual-MTA: rest\n", "rest"),
    ];
    for (from, to, header, vmta) in cases {
        let message = format!("Received: from inside\n{header}Subject: offer\n\nhello\n");
        let reply = session.message(from, &[to], &message).await?;
        ensure!(reply.code == 250, "{reply:?}");
        assert_eq!(node.row("d", to).await?["vmta"], vmta, "{to}");
    }

    let messages = sink.wait_for(2 * cases.len()).await;
    let sent_to = |address: &str| {
        let found = messages.iter().filter(|m| m.recipients.iter().any(|r| r.contains(address)));
        found.map(text).collect::<Vec<_>>()
    };
    for (_, to, _, vmta) in cases {
        let [message] = &sent_to(to)[..] else { panic!("{to} in {messages:?}") };
        let end = format!("\r\nSubject: offer\r\nX-Virtual-MTA: {vmta}\r\n\r\nhello\r\n");
        ensure!(message.ends_with(&end) && !message.contains("from inside"), "{message}");
    }
    assert_eq!(sent_to("archive@copies.example").len(), cases.len(), "{messages:?}");
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn verp_default_applies_to_smtp_and_pickup() -> Result<()> {
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let directory = TempDir::new()?;
    let root = directory.path();
    let sections = format!(
        "pickup {0}/in {0}/bad\n<source 127.0.0.1>\n always-allow-relaying yes\n verp-default yes\n\
         </source>\n<source {{pickup}}>\n verp-default yes\n</source>\n",
        root.display()
    );
    let node = node(root, &sink, &sections).await?;
    send(&node, &["a@x.example", "b@x.example"], "NEVER").await?;
    send(&node, &["c@x.example"], "NEVER").await?;
    eventually("the directories", async || root.join("bad").exists().then_some(())).await?;
    let file = "x-sender: news@client.example\nx-receiver: d@x.example\nx-receiver: e@x.example\n\
        Subject: [*to]\n\nhello\n";
    std::fs::write(root.join("in/.1"), file)?;
    std::fs::rename(root.join("in/.1"), root.join("in/1"))?;
    for to in ["a", "b", "c", "d", "e"] {
        let path = format!("news-{to}=x.example@client.example");
        assert_eq!(node.row("d", &format!("{to}@x.example")).await?["orig"], path);
    }
    eventually("the pickup file to be removed", async || {
        (!root.join("in/1").exists()).then_some(())
    })
    .await?;
    let messages = sink.wait_for(5).await;
    assert_eq!(messages.len(), 5, "{messages:?}");
    for message in &messages {
        let to = message.recipients[0].trim_start_matches('<').split('@').next().unwrap_or("");
        let path = format!("<news-{to}=x.example@client.example>");
        ensure!(message.recipients.len() == 1 && message.mail.starts_with(&path), "{message:?}");
        let is_literal = text(message).contains("Subject: [*to]\r\n");
        ensure!(is_literal == matches!(to, "d" | "e"), "{message:?}");
    }
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn bcc_upon_delivery_copies_each_message_once_and_never_a_copy() -> Result<()> {
    // The sink does not advertise DSN, so the node must send the success DSN itself.
    let mut behaviour = Behaviour::new(Tls::NotOffered);
    behaviour.extensions.retain(|extension| extension != "DSN");
    let sink = Sink::start(behaviour).await?;
    let directory = TempDir::new()?;
    let sections = "<source 127.0.0.1>\n always-allow-relaying yes\n</source>\n\
        <domain *>\n bcc-upon-delivery archive@copies.example\n</domain>\n\
        <domain private.example>\n bcc-upon-delivery \"\"\n</domain>\n";
    let node = node(directory.path(), &sink, sections).await?;
    send(&node, &["a@x.example", "b@x.example"], "SUCCESS").await?;
    send(&node, &["c@private.example"], "NEVER").await?;
    send(&node, &["archive@copies.example"], "NEVER").await?;
    let delivered = eventually("six deliveries", async || {
        let rows = rows::read(directory.path(), "acct").ok()?;
        let delivered: Vec<_> = rows.into_iter().filter(|row| row["type"] == "d").collect();
        (delivered.len() >= 6).then_some(delivered)
    });
    let delivered = delivered.await?;
    let copies = || delivered.iter().filter(|row| row["rcpt"] == "archive@copies.example");
    assert_eq!(copies().filter(|row| row["orig"].is_empty()).count(), 1, "{delivered:?}");

    // Nothing may be sent again after a crash.
    node.kill().await?;
    let node = Node::restart(directory.path()).await?;
    send(&node, &["last@private.example"], "NEVER").await?;
    node.row("d", "last@private.example").await?;
    node.mtactl(&["audit"]).await?;
    let messages = sink.messages();
    assert_eq!(messages.len(), 6, "{messages:?}");
    let sent = |to: &str| {
        let found = messages.iter().filter(|m| m.recipients.iter().any(|r| r.contains(to)));
        found.map(|m| (m.mail.starts_with("<>"), text(m))).collect::<Vec<_>>()
    };
    let (original, dsn) = (&sent("a@x.example")[0].1, sent("news@client.example"));
    ensure!(dsn.len() == 1 && dsn[0].1.contains("Action: relayed"), "{dsn:?}");
    let copy: Vec<_> = sent("archive@copies.example")
        .into_iter()
        .filter(|(has_null_sender, _)| *has_null_sender)
        .collect();
    assert_eq!(copy, [(true, original.clone())]);
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_delay_dsn_is_sent_only_when_requested() -> Result<()> {
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let directory = TempDir::new()?;
    let sections = "<source 127.0.0.1>\n always-allow-relaying yes\n</source>\n\
        <domain down.example>\n smtp-hosts [127.0.0.9]:9\n retry-after 1s\n\
        notify-of-delay-every 3s\n</domain>\n";
    let node = node(directory.path(), &sink, sections).await?;
    send(&node, &["a@down.example"], "DELAY").await?;
    send(&node, &["b@down.example"], "FAILURE").await?;
    let messages = sink.wait_for(2).await;
    for dsn in &messages[..2] {
        ensure!(dsn.recipients[0].contains("news@client.example"), "{dsn:?}");
        let text = text(dsn);
        for part in ["Action: delayed", "Final-Recipient: rfc822; a@down.example", "X-Customer: 7"]
        {
            ensure!(text.contains(part), "no {part} in {text}");
        }
        ensure!(!text.contains("b@down.example"), "{text}");
    }
    node.mtactl(&["audit"]).await?;
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn dsns_use_the_configured_templates() -> Result<()> {
    let behaviour = Behaviour::new(Tls::NotOffered).answering("gone@", "550 5.1.1 no such user");
    let sink = Sink::start(behaviour).await?;
    let directory = TempDir::new()?;
    let words = directory.path().join("failed.txt");
    std::fs::write(&words, "Dear ${originator},\n\n${recipient} got nothing: ${response}\n")?;
    let sections = format!(
        "<source 127.0.0.1>\n always-allow-relaying yes\n</source>\n\
         dsn-failed-subject-template \"Failed: ${{subject}}\"\n\
         dsn-failed-body-template-from {}\n\
         <domain client.example>\n dsn-format plain-text\n</domain>\n",
        words.display()
    );
    let node = node(directory.path(), &sink, &sections).await?;
    send(&node, &["gone@x.example"], "FAILURE").await?;
    let dsn = text(&sink.wait_for(1).await[0]);
    for part in [
        "\r\nSubject: Failed: offer\r\n",
        "\r\n\r\nDear news@client.example,\r\n\r\ngone@x.example got nothing: 550 5.1.1 no such user\r\n",
        "\r\nX-Customer: 7\r\n",
    ] {
        ensure!(dsn.contains(part), "no {part:?} in {dsn}");
    }
    ensure!(!dsn.contains("multipart/report"), "{dsn}");
    node.stop().await
}
