//! Tests of the STARTTLS directives against servers that offer TLS, refuse it, break the handshake
//! or require a client certificate.

use anyhow::{Result, ensure};
use convoy_tests::certificates::TestCa;
use convoy_tests::node::{Node, eventually};
use convoy_tests::rows;
use convoy_tests::sink::{Behaviour, Sink, Tls};
use tempfile::TempDir;

/// Starts a node that relays for loopback and records deliveries, bounces and transient failures,
/// with the test's own `sections` added.
async fn node(directory: &TempDir, sections: &str) -> Result<Node> {
    let config = format!(
        "smtp-listener 127.0.0.1:0\n\
         <source 127.0.0.1>\n always-allow-relaying yes\n</source>\n\
         <acct-file acct.csv>\n records d, b, t, tq\n\
         record-fields d *, dlvTlsProtocol, dlvTlsCipher, dlvTlsVerdict\n\
         record-fields b *, dlvTlsProtocol, dlvTlsCipher\n</acct-file>\n{sections}"
    );
    Node::start(directory.path(), &config).await
}

fn domain(name: &str, sink: &Sink, rest: &str) -> String {
    let port = sink.address.port();
    format!("<domain {name}>\n smtp-hosts [127.0.0.1]:{port}\n{rest}\n</domain>\n")
}

/// Under TLS 1.3, a server that requires a client certificate (Exim with `tls_verify_hosts = *`)
/// rejects the client only after the handshake. This must count as a TLS failure and not as a
/// malformed EHLO reply, or mail never falls back to plaintext.
#[tokio::test(flavor = "multi_thread")]
async fn opportunistic_tls_encrypts_if_possible_and_falls_back_to_plaintext_at_once() -> Result<()>
{
    let authority = TestCa::new("test")?;
    let tls = authority.issue(&["127.0.0.1"])?.server_config(None)?;
    let offers = Sink::start(Behaviour::new(Tls::Offered(tls))).await?;
    let silent = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let refuses = Sink::start(Behaviour::new(Tls::Refused("454 4.7.0 not now".into()))).await?;
    let broken = Sink::start(Behaviour::new(Tls::BrokenHandshake)).await?;
    let tls = authority.issue(&["127.0.0.1"])?.server_config(Some(&authority))?;
    let demands = Sink::start(Behaviour::new(Tls::Offered(tls))).await?;
    let directory = TempDir::new()?;
    let mut sections =
        "<domain *>\n use-starttls yes\n require-starttls no\n log-tls yes\n</domain>\n".to_owned();
    let cases = [
        ("offers.example", &offers, true),
        ("silent.example", &silent, false),
        ("refuses.example", &refuses, false),
        ("broken.example", &broken, false),
        // This server requires a client certificate, which TLS 1.3 reveals only after the
        // handshake.
        ("demands.example", &demands, false),
    ];
    for (name, sink, _) in &cases {
        sections.push_str(&domain(name, sink, ""));
    }
    let node = node(&directory, &sections).await?;
    for (name, sink, encrypted) in &cases {
        let to = format!("user@{name}");
        node.submit(&to, "").await?;
        let row = node.row("d", &to).await?;
        assert_eq!(row["dlvTlsProtocol"].is_empty(), !encrypted, "{name}");
        assert_eq!(row["dlvTlsCipher"].is_empty(), !encrypted, "{name}");
        assert_eq!(sink.messages()[0].encrypted, *encrypted, "{name}");
        // The log gives the same reason as the accounting row.
        let words = format!("tls:{}", row["dlvTlsVerdict"]);
        eventually(&words, async || node.log().contains(&words).then_some(())).await?;
    }
    let transient = rows::read(&node.directory, "acct")?;
    ensure!(
        transient.iter().all(|row| row["type"] == "d"),
        "the fallback to plaintext must happen within the same attempt"
    );
    assert_eq!(broken.handshakes_failed(), 2, "one for each size of ClientHello");
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn required_tls_never_sends_plaintext_and_reports_the_failed_step() -> Result<()> {
    let silent = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let refuses = Sink::start(Behaviour::new(Tls::Refused("454 4.7.0 not now".into()))).await?;
    let broken = Sink::start(Behaviour::new(Tls::BrokenHandshake)).await?;
    let authority = TestCa::new("test")?;
    let tls = authority.issue(&["127.0.0.1"])?.server_config(Some(&authority))?;
    let demands = Sink::start(Behaviour::new(Tls::Offered(tls))).await?;
    let directory = TempDir::new()?;
    let cases = [
        ("silent.example", &silent),
        ("refuses.example", &refuses),
        ("broken.example", &broken),
        ("demands.example", &demands),
    ];
    let mut sections = String::new();
    for (name, sink) in &cases {
        let rest = " use-starttls yes\n require-starttls yes\n retry-after 1h\n";
        sections.push_str(&domain(name, sink, rest));
    }
    let node = node(&directory, &sections).await?;
    let mut reasons = Vec::new();
    for (name, sink) in &cases {
        node.submit(&format!("user@{name}"), "").await?;
        let row = node
            .find_row(name, |row| row["type"].starts_with('t') && row["queue"].starts_with(name))
            .await?;
        ensure!(row["dsnStatus"].starts_with("4.7."), "{name}: {}", row["dsnStatus"]);
        ensure!(sink.messages().is_empty(), "{name}: a message arrived in plaintext");
        reasons.push(row["dsnDiag"].clone());
    }
    reasons.dedup();
    assert_eq!(reasons.len(), 4, "each step has its own reason: {reasons:?}");
    let queues = node.mtactl(&["show", "queues"]).await?;
    ensure!(queues.contains("broken.example/{default}"), "{queues}");
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_certificate_is_presented_to_a_server_that_requires_one() -> Result<()> {
    let authority = TestCa::new("test")?;
    let config = authority.issue(&["127.0.0.1"])?.server_config(Some(&authority))?;
    let sink = Sink::start(Behaviour::new(Tls::Offered(config))).await?;
    let directory = TempDir::new()?;
    let certificate = directory.path().join("client.pem");
    authority.issue(&["mta.example"])?.write(&certificate)?;
    let rest = format!(
        " smtp-client-certificate {}\n use-starttls yes\n require-starttls yes\n",
        certificate.display()
    );
    let node = node(&directory, &domain("secure.example", &sink, &rest)).await?;
    node.submit("user@secure.example", "").await?;
    let row = node.row("d", "user@secure.example").await?;
    assert_eq!(row["dlvTlsProtocol"], "TLSv1.3");
    ensure!(sink.messages()[0].client_certificate, "no client certificate was presented");
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ca_file_turns_on_verification_of_chain_and_name() -> Result<()> {
    let (ours, theirs) = (TestCa::new("ours")?, TestCa::new("theirs")?);
    let good = ours.issue(&["127.0.0.1"])?.server_config(None)?;
    let wrong_name = ours.issue(&["other.example"])?.server_config(None)?;
    let untrusted = theirs.issue(&["127.0.0.1"])?.server_config(None)?;
    let good = Sink::start(Behaviour::new(Tls::Offered(good))).await?;
    let wrong_name = Sink::start(Behaviour::new(Tls::Offered(wrong_name))).await?;
    let untrusted = Sink::start(Behaviour::new(Tls::Offered(untrusted))).await?;
    let directory = TempDir::new()?;
    let roots = directory.path().join("roots.pem");
    std::fs::write(&roots, ours.pem())?;
    let roots = format!(" smtp-tls-ca-file {}\n use-starttls yes\n", roots.display());
    let required = format!("{roots} require-starttls yes\n");
    let sections = [
        domain("good.example", &good, &required),
        domain("name.example", &wrong_name, &required),
        domain("untrusted.example", &untrusted, &required),
        domain("tolerant.example", &untrusted, &roots),
    ];
    let node = node(&directory, &sections.concat()).await?;

    node.submit("user@good.example", "").await?;
    let delivery = node.row("d", "user@good.example").await?;
    ensure!(!delivery["dlvTlsProtocol"].is_empty(), "not encrypted: {delivery:?}");

    for name in ["name.example", "untrusted.example"] {
        node.submit(&format!("user@{name}"), "").await?;
        let transient = node
            .find_row(name, |row| row["type"].starts_with('t') && row["queue"].starts_with(name))
            .await?;
        ensure!(transient["dsnStatus"].starts_with("4.7."), "{transient:?}");
    }
    ensure!(
        wrong_name.messages().is_empty() && untrusted.messages().is_empty(),
        "mail was sent to an unverified server"
    );

    node.submit("user@tolerant.example", "").await?;
    let delivery = node.row("d", "user@tolerant.example").await?;
    ensure!(
        !delivery["dlvTlsProtocol"].is_empty(),
        "plaintext was used with an unverified server: {delivery:?}"
    );
    ensure!(untrusted.messages()[0].encrypted, "the sink saw plaintext");
    node.stop().await
}
