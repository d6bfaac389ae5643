//! Tests of the checks on mail from untrusted clients: SPF, reverse DNS and DKIM. The signatures
//! are made by dkimpy.

use std::collections::HashMap;
use std::net::Ipv4Addr;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use convoy_tests::client::{Client, Reply};
use convoy_tests::dkim::DkimKeys;
use convoy_tests::dns::{self, Entry};
use convoy_tests::node::Node;
use convoy_tests::sink::{Behaviour, Received, Sink, Tls};
use tempfile::TempDir;

/// A client that the SPF policy allows and that has forward-confirmed reverse DNS.
const KNOWN: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
/// A client that appears in no SPF policy and has no reverse DNS.
const UNKNOWN: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 1);
/// A client that is checked but never rejected.
const TOLERATED: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 1);
/// A client that is exempt from the checks.
const EXEMPT: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 1);

const CONFIG: &str = "smtp-listener 127.0.0.1:0 proxy-protocol=yes\n\
    proxy-trusted-source 127.0.0.1\nrelay-domain to.test\n\
    <source 0/0>\n check-spf-inbound yes\n trace-spf-check yes\n check-iprev-inbound yes\n \
    check-dkim-inbound yes\n</source>\n\
    <source 203.0.113.0/24>\n reject-spf-check-fail no\n reject-spf-check-temperror no\n \
    reject-spf-check-permerror no\n</source>\n\
    <source 10.0.0.0/8>\n check-spf-inbound no\n check-iprev-inbound no\n \
    check-dkim-inbound no\n</source>\n";

/// Starts a node that relays all mail to `sink`, with a name server that also publishes the DKIM
/// keys.
async fn node(directory: &Path, sink: &Sink, dkim_keys: &DkimKeys) -> Result<Node> {
    let mut zone = HashMap::from([
        ("good.test", Entry::Text("v=spf1 ip4:192.0.2.0/24 -all")),
        ("soft.test", Entry::Text("v=spf1 a:host.good.test ~all")),
        ("bad.test", Entry::Text("v=spf1 moo -all")),
        ("down.test", Entry::Broken),
        ("1.2.0.192.in-addr.arpa", Entry::Pointer("host.good.test")),
        ("host.good.test", Entry::Address(KNOWN)),
    ]);
    for (name, record) in &dkim_keys.records {
        zone.insert(String::leak(name.clone()), Entry::Text(String::leak(record.clone())));
    }
    let names = dns::serve(zone).await?;
    let port = sink.address.port();
    let route = format!("<domain *>\n smtp-hosts [127.0.0.1]:{port}\n</domain>\n");
    Node::start(directory, &format!("name-server {names}\n{CONFIG}{route}")).await
}

/// Returns the reply to `MAIL` if it is a rejection, and otherwise the reply to the message.
async fn send(node: &Node, client: Ipv4Addr, from: &str, text: &str) -> Result<Reply> {
    let mut session = Client::connect_for(node.listeners[0], client).await?;
    session.ehlo().await?;
    session.send(&format!("MAIL FROM:<{from}>")).await?;
    let reply = session.reply().await?;
    if reply.code != 250 {
        return Ok(reply);
    }
    session.send("RSET").await?;
    session.expect(250).await?;
    session.message(from, &["u@to.test"], text).await
}

/// The message header with all fields unfolded.
fn header(message: &Received) -> Result<String> {
    let text = String::from_utf8_lossy(&message.data).into_owned();
    let (header, _) = text.split_once("\r\n\r\n").context("no header")?;
    Ok(header.replace("\r\n\t", " ").replace("  ", " "))
}

#[tokio::test(flavor = "multi_thread")]
async fn spf_and_reverse_dns_are_checked_and_recorded() -> Result<()> {
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let directory = TempDir::new()?;
    let node = node(directory.path(), &sink, &DkimKeys::new()?).await?;
    for (client, from, code, words) in [
        (UNKNOWN, "a@good.test", 550, "5.7.23 the SPF policy of good.test does not allow"),
        (UNKNOWN, "a@bad.test", 550, "5.7.24 the SPF policy of bad.test cannot be used"),
        (UNKNOWN, "a@down.test", 451, "4.4.3 the SPF policy of down.test is not known now"),
    ] {
        let reply = send(&node, client, from, "").await?;
        ensure!(reply.code == code && reply.lines[0].starts_with(words), "{from}: {reply:?}");
    }
    let forged = "Authentication-Results: other.test; spf=pass\n\
        authentication-results: MTA.example; dkim=pass header.d=good.test\nSubject: x\n\nhello";
    let none = "iprev=permerror reason=\"the address has no name\"";
    for (n, (client, from, spf, iprev)) in [
        (KNOWN, "a@good.test", "spf=pass", "iprev=pass"),
        (KNOWN, "a@soft.test", "spf=pass", "iprev=pass"),
        (UNKNOWN, "a@soft.test", "spf=softfail", none),
        (UNKNOWN, "a@none.test", "spf=none", none),
        (TOLERATED, "a@good.test", "spf=fail", none),
        (TOLERATED, "a@down.test", "spf=temperror", none),
        (TOLERATED, "a@bad.test", "spf=permerror", none),
    ]
    .into_iter()
    .enumerate()
    {
        let reply = send(&node, client, from, forged).await?;
        ensure!(reply.code == 250, "{from}: {reply:?}");
        let header = header(&sink.wait_for(n + 1).await[n])?;
        let mine = header.lines().next().context("no field")?;
        let start = format!("Authentication-Results: mta.example; {spf} ");
        ensure!(mine.starts_with(&start) && mine.ends_with(" dkim=none"), "{header}");
        ensure!(mine.contains(&format!(" smtp.mailfrom={from}; {iprev} ")), "{header}");
        ensure!(
            header.contains("other.test; spf=pass") && !header.contains("dkim=pass"),
            "{header}"
        );
        ensure!(header.contains("\r\nX-DNS-Trace: spf TXT "), "{header}");
    }
    let reply = send(&node, EXEMPT, "a@good.test", forged).await?;
    ensure!(reply.code == 250, "{reply:?}");
    let unchecked = header(&sink.wait_for(8).await[7])?;
    ensure!(unchecked.starts_with("Received: ") && !unchecked.contains("dkim=pass"), "{unchecked}");
    ensure!(unchecked.contains("other.test; spf=pass"), "{unchecked}");
    let log = node.log();
    let traced = "spf: TXT good.test: v=spf1 ip4:192.0.2.0/24 -all";
    ensure!(log.contains(traced) && log.contains("spf: softfail"), "{log}");
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn inbound_dkim_signatures_are_verified() -> Result<()> {
    let mut dkim_keys = DkimKeys::new()?;
    dkim_keys.key("short", "shop.test", "rsa:1024").await?;
    dkim_keys.key("new", "shop.test", "ed25519").await?;
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let directory = TempDir::new()?;
    let node = node(directory.path(), &sink, &dkim_keys).await?;
    // The second body is large enough to be hashed on another thread.
    let bodies = ["hello  you \r\n.dot\r\n\r\n\r\n".to_owned(), "many words \r\n".repeat(40_000)];
    let mut sent = 0;
    for body in &bodies {
        let plain =
            format!("From: me@shop.test\r\nSubject: a\r\n  b\r\nTo: u@to.test\r\n\r\n{body}");
        let once = dkim_keys.sign("short", "shop.test", &plain).await?;
        let twice = dkim_keys.sign("new", "shop.test", &once).await?;
        for (text, new, short) in [
            (twice.clone(), "pass", "pass"),
            (twice.replace("Subject: a", "Subject: A"), "fail", "fail"),
            // Relaxed canonicalization tolerates this change.
            (twice.replace("Subject: a\r\n  b", "subject: a b"), "pass", "fail"),
            (format!("{twice}more\r\n"), "fail", "fail"),
            (twice.replace("s=new;", "s=gone;"), "permerror", "pass"),
        ] {
            let reply = send(&node, KNOWN, "a@good.test", &text).await?;
            ensure!(reply.code == 250, "{reply:?}");
            sent += 1;
            let header = header(&sink.wait_for(sent).await[sent - 1])?;
            let mine = header.lines().next().context("no field")?;
            let found: Vec<&str> =
                mine.split("; ").filter(|one| one.starts_with("dkim=")).collect();
            let starts = [format!("dkim={new} "), format!("dkim={short} ")];
            let fits = found.iter().zip(&starts).all(|(one, start)| one.starts_with(start));
            ensure!(found.len() == 2 && fits, "{starts:?}\n{header}");
            ensure!(found[1].contains("header.d=shop.test header.s=short header.b="), "{header}");
        }
    }
    node.stop().await
}
