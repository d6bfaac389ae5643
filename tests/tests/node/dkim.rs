//! Tests that outgoing mail carries DKIM signatures that an independent verifier (dkimpy) accepts.

use std::collections::HashMap;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use convoy_tests::client::Client;
use convoy_tests::dkim::DkimKeys;
use convoy_tests::dns::{self, Entry};
use convoy_tests::node::{Node, base_config, eventually, program};
use convoy_tests::programs::{Postfix, free_port, run, try_run};
use convoy_tests::sink::{Behaviour, Received, Sink, Tls};
use tempfile::TempDir;

const LISTENER: &str = "smtp-listener 127.0.0.1:0\nhealth-listener 127.0.0.1:0\n\
    <source 127.0.0.1>\n always-allow-relaying yes\n process-x-dkim-options yes\n \
    process-x-dkim-key yes\n</source>\n";

/// Starts a node that signs all mail and relays it to `port`.
async fn node(directory: &Path, port: u16, more: &str) -> Result<Node> {
    let config = format!(
        "{LISTENER}<domain *>\n smtp-hosts [127.0.0.1]:{port}\n dkim-sign yes\n</domain>\n{more}"
    );
    Node::start(directory, &config).await
}

async fn submit(node: &Node, from: &str, to: &[&str], message: &[u8]) -> Result<()> {
    let mut session = Client::connect(node.listeners[0]).await?;
    session.ehlo().await?;
    session.send(&format!("MAIL FROM:<{from}>")).await?;
    session.expect(250).await?;
    for recipient in to {
        session.send(&format!("RCPT TO:<{recipient}>")).await?;
        session.expect(250).await?;
    }
    session.send("DATA").await?;
    session.expect(354).await?;
    let mut text = Vec::new();
    for line in message.split_inclusive(|byte| *byte == b'\n') {
        text.extend_from_slice(if line.starts_with(b".") { b"." } else { b"" });
        text.extend_from_slice(line);
    }
    session.raw(&text).await?;
    session.send(".").await?;
    session.expect(250).await?;
    Ok(())
}

/// The value of a tag in the `n`th signature, with whitespace removed.
fn tag(message: &Received, n: usize, name: &str) -> Option<String> {
    let text = String::from_utf8_lossy(&message.data).replace("\r\n ", "");
    let (header, _) = text.split_once("\r\n\r\n")?;
    let mut fields = header.lines().filter_map(|line| line.strip_prefix("DKIM-Signature:"));
    let plain: String = fields.nth(n)?.split_whitespace().collect();
    let value = |tag: &str| Some(tag.split_once('=').filter(|(n, _)| *n == name)?.1.to_owned());
    plain.split(';').find_map(value)
}

/// Bodies with edge cases that are known to break DKIM implementations.
fn bodies() -> Vec<Vec<u8>> {
    vec![
        b"Hello.\r\n".to_vec(),
        b"".to_vec(),
        b"\r\n \r\n\t\r\n\r\n".to_vec(),
        b"text  with\t blanks \r\n \t \r\n\tand an end\r\n \r\n\r\n\r\n".to_vec(),
        b".\r\n..\r\n. x\r\n.x.\r\nlast\r\n".to_vec(),
        "Gr\u{fc}\u{df}e aus K\u{f6}ln\r\n".as_bytes().to_vec(),
        b"no UTF-8: \xe4\xf6\xfc\x80\xff\r\n".to_vec(),
        [vec![b'x'; 20_000], b" \r\n".to_vec(), b"y  z".repeat(2_000), b"\r\n".to_vec()].concat(),
        // Large enough to be hashed on another thread.
        b"one more  line \r\n.and another\r\n".repeat(12_000),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn signatures_verify_for_all_canonicalizations_bodies_and_key_types() -> Result<()> {
    let mut dkim_keys = DkimKeys::new()?;
    let kinds = ["rsa:2048", "rsa:1024", "ed25519", "rsa:4096"];
    let mut config = String::new();
    for (n, algorithm) in kinds.iter().enumerate() {
        config += &dkim_keys.key("s1", &format!("from{n}.example"), algorithm).await?;
    }
    let forms = ["relaxed/relaxed", "relaxed/simple", "simple/relaxed", "simple/simple"];
    for (n, form) in forms.iter().enumerate() {
        let (headers, body) =
            form.split_once('/').context("expected header/body canonicalization")?;
        config += &format!(
            "<domain to{n}.example>\n dkim-headers-canon {headers}\n dkim-body-canon {body}\n \
             dkim-add-timestamp yes\n dkim-expire-after 7d\n dkim-headers X-Folded, X-Twice\n \
             dkim-query-method dns/txt\n</domain>\n"
        );
    }
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let directory = TempDir::new()?;
    let node = node(directory.path(), sink.address.port(), &config).await?;
    let bodies = bodies();
    let to: Vec<String> = (0..forms.len()).map(|n| format!("user@to{n}.example")).collect();
    let to: Vec<&str> = to.iter().map(String::as_str).collect();
    for (n, body) in bodies.iter().enumerate() {
        let from = format!("a.b+c@from{}.example", n % kinds.len());
        let header = format!(
            "X-Twice: 1\r\nFrom: \"Me, myself\" <{from}>\r\nTo:  You <user@to.example>\r\n\
             X-Folded: a\r\n\t b \r\n  c\r\nX-Twice:  2 \r\nSubject:   {n}  blanks \t\r\n\r\n"
        );
        submit(&node, &from, &to, &[header.as_bytes(), body].concat()).await?;
    }
    let messages = sink.wait_for(bodies.len() * forms.len()).await;
    let said = dkim_keys.verify(messages.iter().map(|message| message.data.as_slice())).await?;
    for (message, good) in messages.iter().zip(said) {
        let what = String::from_utf8_lossy(&message.data[..message.data.len().min(2_000)]);
        ensure!(good == [true], "{good:?}:\n{what}");
        let n = forms.iter().position(|f| tag(message, 0, "c").as_deref() == Some(f));
        let n = n.with_context(|| format!("unknown canonicalization:\n{what}"))?;
        ensure!(message.recipients[0].contains(&format!("to{n}.")), "{what}");
        let time = |name| tag(message, 0, name).and_then(|time| time.parse::<u64>().ok());
        assert_eq!(time("x").zip(time("t")).map(|(x, t)| x - t), Some(7 * 86_400), "{what}");
        let covered = tag(message, 0, "h").unwrap_or_default();
        assert_eq!(covered.matches("X-Twice").count(), 2, "{what}");
    }
    // As a control, the verifier must detect a change of one byte.
    let damaged = replace_first(&messages[0].data, b"Subject", b"Sabject");
    assert_eq!(dkim_keys.verify([damaged.as_slice()]).await?, [[false]]);
    let metrics = node.get_health("/metrics").await?;
    let count = format!("convoy_dkim_signatures_total{{result=\"made\"}} {}", messages.len());
    ensure!(metrics.contains(&count), "{metrics}");
    node.stop().await
}

fn replace_first(text: &[u8], from: &[u8], to: &[u8]) -> Vec<u8> {
    let at = text
        .windows(from.len())
        .position(|part| part == from)
        .expect("the pattern occurs in the text");
    [&text[..at], to, &text[at + from.len()..]].concat()
}

#[tokio::test(flavor = "multi_thread")]
async fn dual_signing_oversigning_and_identities() -> Result<()> {
    let mut dkim_keys = DkimKeys::new()?;
    let mut config = dkim_keys.key("r1", "shop.example", "rsa:2048").await?;
    config += &dkim_keys.key("e1", "shop.example", "ed25519").await?;
    config += &dkim_keys.key("m1", "esp.example", "rsa:2048").await?;
    config += "<domain to.example>\n second-dkim-sign yes\n \
        second-dkim-identity bounce@mail.esp.example\n second-dkim-body-canon simple\n \
        dkim-identity-fallback @esp.example\n dkim-disallow-adding-headers Subject, Reply-To\n\
        </domain>\n<domain both.example>\n second-dkim-sign yes\n</domain>\n";
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let directory = TempDir::new()?;
    let node = node(directory.path(), sink.address.port(), &config).await?;
    let cases = [
        ("a@news.shop.example", "u@to.example"),
        ("a@other.example", "u@to.example"),
        ("a@shop.example", "u@both.example"),
    ];
    for (n, (from, to)) in cases.into_iter().enumerate() {
        let text = format!("From: {from}\r\nSubject: x\r\n\r\nhello\r\n");
        submit(&node, "s@client.example", &[to], text.as_bytes()).await?;
        sink.wait_for(n + 1).await;
    }
    let messages = sink.wait_for(3).await;
    let said = dkim_keys.verify(messages.iter().map(|message| message.data.as_slice())).await?;
    assert_eq!(said, [[true, true], [true, true], [true, true]]);
    let tags = |n: usize, name| [tag(&messages[n], 0, name), tag(&messages[n], 1, name)];
    let some = |texts: [&str; 2]| texts.map(|text| Some(text.to_owned()));
    // A parent domain's key is used if the subdomain has none.
    assert_eq!(tags(0, "d"), some(["shop.example", "esp.example"]));
    assert_eq!(tags(0, "i"), some(["a@news.shop.example", "bounce@mail.esp.example"]));
    assert_eq!(tags(1, "d"), some(["esp.example", "esp.example"]));
    assert_eq!(tags(1, "i"), some(["@esp.example", "bounce@mail.esp.example"]));
    // One RSA and one Ed25519 signature, so that every verifier supports one of them.
    assert_eq!(tags(2, "s"), some(["r1", "e1"]));
    assert_eq!(tags(2, "a"), some(["rsa-sha256", "ed25519-sha256"]));
    // The first signature oversigns these headers, so adding a second Subject or a Reply-To breaks
    // it.
    let first = &messages[0].data;
    for added in [&b"Subject: y\r\n"[..], b"Reply-To: z@evil.example\r\n"] {
        let more = [added, first].concat();
        assert_eq!(dkim_keys.verify([more.as_slice()]).await?, [[false, true]]);
    }
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn x_dkim_headers_select_the_key_and_are_removed() -> Result<()> {
    let mut dkim_keys = DkimKeys::new()?;
    let mut config = dkim_keys.key("a", "shop.example", "rsa:2048").await?;
    config += &dkim_keys.key("b", "shop.example", "rsa:2048").await?;
    let own = dkim_keys.key("c", "shop.example", "rsa:2048").await?;
    let listed = dkim_keys.key("d", "shop.example", "rsa:2048").await?;
    config += &format!(
        "<domain-key-list customer>\n {listed}</domain-key-list>\n\
         <domain asked.example>\n dkim-sign if-x-dkim-options-present\n</domain>\n"
    );
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let directory = TempDir::new()?;
    let node = node(directory.path(), sink.address.port(), &config).await?;
    let path = own.split(", ").last().context("the line has no key path")?.trim();
    let key = std::fs::read_to_string(path)?.trim_end().replace('\n', "\r\n ");
    let own = format!("X-DKIM-Options: s=c\r\nX-DKIM-Key: {key}\r\n");
    let cases = [
        ("u@to.example", "", Some("a")),
        ("u@to.example", "X-DKIM-Options: s=b; i=@shop.example\r\n", Some("b")),
        ("u@to.example", "X-DKIM-Options: s=d; key-list=customer\r\n", Some("d")),
        ("u@to.example", own.as_str(), Some("c")),
        ("u@to.example", "X-DKIM-Options: s=nobody\r\n", None),
        ("u@asked.example", "", None),
        ("u@asked.example", "X-DKIM-Options: d=shop.example\r\n", Some("a")),
    ];
    for (n, (to, options, selector)) in cases.iter().enumerate() {
        let text = format!("{options}From: me@shop.example\r\n\r\nhello\r\n");
        submit(&node, "s@client.example", &[to], text.as_bytes()).await?;
        let message = sink.wait_for(n + 1).await.remove(n);
        assert_eq!(tag(&message, 0, "s").as_deref(), *selector, "{options}");
        let good = dkim_keys.verify([message.data.as_slice()]).await?;
        assert_eq!(good[0].as_slice(), selector.map_or(&[][..], |_| &[true]), "{options}");
        let text = String::from_utf8_lossy(&message.data).to_lowercase();
        ensure!(!text.contains("x-dkim"), "{text}");
    }
    let said = "mail is sent without a DKIM signature: no domain-key matches shop.example";
    assert_eq!(node.log().matches(said).count(), 1);
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn signatures_survive_bdat_through_postfix() -> Result<()> {
    let mut dkim_keys = DkimKeys::new()?;
    let key = dkim_keys.key("s1", "shop.example", "rsa:2048").await?;
    let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let directory = TempDir::new()?;
    let port = free_port()?;
    let settings = format!(
        "relay_domains = to.example\nrelay_transport = smtp:[127.0.0.1]:{}\n\
         smtpd_relay_restrictions = reject_unauth_destination\nsmtpd_recipient_restrictions =",
        sink.address.port()
    );
    let service = format!("127.0.0.1:{port} inet n - n - - smtpd");
    let postfix = Postfix::start(directory.path(), &settings, &service).await?;
    let config =
        format!("{key}<domain to.example>\n ignore-chunking no\n log-commands yes\n</domain>\n");
    let node = node(directory.path(), port, &config).await?;
    let bodies: Vec<_> = bodies().into_iter().filter(|body| body.len() < 1_000).collect();
    for body in &bodies {
        let header =
            b"From: me@shop.example\r\nSubject: chunks\r\nDate: Thu, 1 Jan 2026 00:00:00 +0000\
            \r\nMessage-ID: <1@shop.example>\r\nTo: u@to.example\r\n\r\n";
        submit(&node, "s@client.example", &["u@to.example"], &[header, &body[..]].concat()).await?;
    }
    let arrived = eventually("all messages", async || {
        Some(sink.messages()).filter(|messages| messages.len() == bodies.len())
    });
    let messages = arrived.await.with_context(|| format!("{}\n{}", node.log(), postfix.log()))?;
    let said = dkim_keys.verify(messages.iter().map(|message| message.data.as_slice())).await?;
    ensure!(said.iter().all(|good| good == &[true]), "{said:?}");
    let log = node.log();
    ensure!(
        log.contains("<<< BDAT ") && log.contains("dkim:signed by d=shop.example s=s1"),
        "{log}"
    );
    node.stop().await?;
    postfix.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn dsns_are_signed_and_a_reload_switches_the_key() -> Result<()> {
    let mut dkim_keys = DkimKeys::new()?;
    let old = dkim_keys.key("old", "mta.example", "rsa:2048").await?;
    let behaviour = Behaviour::new(Tls::NotOffered).answering("nobody", "550 5.1.1 no such user");
    let sink = Sink::start(behaviour).await?;
    let directory = TempDir::new()?;
    let node = node(directory.path(), sink.address.port(), &old).await?;
    let new = dkim_keys.key("new", "mta.example", "rsa:2048").await?;
    let text = b"From: me@unknown.example\r\n\r\nhello\r\n";
    for (n, selector) in ["old", "new"].into_iter().enumerate() {
        submit(&node, "s@client.example", &["nobody@to.example"], text).await?;
        let dsn = sink.wait_for(n + 1).await.remove(n);
        assert_eq!(tag(&dsn, 0, "s").as_deref(), Some(selector));
        assert_eq!(tag(&dsn, 0, "i").as_deref(), Some("MAILER-DAEMON@mta.example"));
        assert_eq!(dkim_keys.verify([dsn.data.as_slice()]).await?, [[true]]);
        let config = directory.path().join("config");
        let before = std::fs::read_to_string(&config)?;
        std::fs::write(&config, before.replace(&old, &new))?;
        node.mtactl(&["reload"]).await?;
    }
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn dkim_check_compares_dns_records_with_the_keys() -> Result<()> {
    let mut dkim_keys = DkimKeys::new()?;
    let mut keys = dkim_keys.key("a", "shop.example", "ed25519").await?;
    let (name, record) = dkim_keys.records.iter().next().context("no DNS record")?;
    let text: &'static str = String::leak(record.clone());
    let zone = HashMap::from([(&*String::leak(name.clone()), Entry::Text(text))]);
    let names = dns::serve(zone).await?;
    keys += &dkim_keys.key("b", "shop.example", "rsa:1024").await?;
    let directory = TempDir::new()?;
    let node = node(directory.path(), 25, &format!("{keys}name-server {names}\n")).await?;
    let said = node.mtactl(&["dkim", "check", "Shop.example"]).await?;
    let lines: Vec<&str> = said.lines().collect();
    ensure!(
        lines[1].starts_with("a._domainkey.shop.example ") && lines[1].ends_with("good"),
        "{said}"
    );
    ensure!(lines[2].ends_with("there is no such record"), "{said}");
    let missing = &dkim_keys.records["b._domainkey.shop.example"];
    assert_eq!(lines[4], format!("b._domainkey.shop.example. IN TXT ( \"{missing}\" )"));
    let none = node.mtactl(&["dkim", "check", "other.example"]).await;
    let none =
        format!("{:#}", none.err().context("the check succeeded for a domain without a key")?);
    ensure!(none.contains("no domain-key matches other.example"), "{none}");
    node.stop().await
}

#[tokio::test]
async fn check_config_reports_unusable_keys() -> Result<()> {
    let directory = TempDir::new()?;
    let path = |name: &str| directory.path().join(name).display().to_string();
    run("openssl", &["genrsa", "-out", &path("short"), "768"]).await?;
    std::fs::write(path("text"), "hello")?;
    let config = format!(
        "{}smtp-listener 127.0.0.1:0\ndomain-key s1,a.example,{}\ndomain-key s2,b.example,{}\n\
         domain-key s3,c.example,{}\ndomain-key s4\n<domain *>\n dkim-sign yes\n dk-sign yes\n \
         dkim-algorithm rsa-sha1\n</domain>\n",
        base_config(directory.path()),
        path("short"),
        path("text"),
        path("gone"),
    );
    let checked = path("checked");
    let check = async |config: &str| {
        std::fs::write(&checked, config)?;
        try_run(&program("mtad").display().to_string(), &["--check-config", &checked]).await
    };
    let (good, said) = check(&config).await?;
    ensure!(
        !good && said.contains("checked:9:12: error: SELECTOR,DOMAIN,FILE is expected"),
        "{said}"
    );
    let (good, said) = check(&config.replace("domain-key s4\n", "")).await?;
    ensure!(!good, "accepted:\n{said}");
    for part in [
        "checked:6:25: error: ",
        "short: the RSA key has 768 bits; DKIM needs at least 1024",
        "text: no private key in this file",
        "gone: No such file or directory",
        "receivers reject rsa-sha1",
        "`dk-sign` has no effect: receivers no longer check DomainKeys",
    ] {
        ensure!(said.contains(part), "no {part:?} in\n{said}");
    }
    Ok(())
}
