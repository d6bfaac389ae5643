//! Tests of DANE against a real name server, with validly signed, bogus and unsigned zones,
//! checking what a node sends to their MX hosts.

use anyhow::{Result, ensure};
use convoy_tests::certificates::{Identity, TestCa};
use convoy_tests::dnssec::{Forgery, SignedZones, Signing, Zone, forge};
use convoy_tests::node::Node;
use convoy_tests::rows::Row;
use convoy_tests::sink::{Behaviour, Sink, Tls};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use tempfile::TempDir;

/// A DANE-EE TLSA record (`3 0 0`) with the server's whole certificate.
fn dane_ee_record(identity: &Identity) -> Result<String> {
    let der = CertificateDer::from_pem_slice(identity.certificate_pem.as_bytes())?;
    Ok(format!("3 0 0 {}", hex(&der)))
}

/// A DANE-TA TLSA record (`2 0 0`) with the whole CA certificate.
fn dane_ta_record(authority: &TestCa) -> Result<String> {
    let der = CertificateDer::from_pem_slice(authority.pem().as_bytes())?;
    Ok(format!("2 0 0 {}", hex(&der)))
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02X}")).collect()
}

/// The records of a domain whose only MX host is on loopback, with TLSA records for the sink's
/// port.
fn domain(name: &str, sink: &Sink, records: &[String]) -> String {
    let port = sink.address.port();
    let mut text = format!("{name} 300 IN MX 10 mx.{name}\nmx.{name} 300 IN A 127.0.0.1\n");
    for record in records {
        text.push_str(&format!("_{port}._tcp.mx.{name} 300 IN TLSA {record}\n"));
    }
    text
}

struct Site {
    node: Node,
    _zones: SignedZones,
    _directories: [TempDir; 2],
}

impl Site {
    /// Starts the name server and a node. `domains` pairs each domain with the sink that receives
    /// its mail. Forged responses claim to come from the unsigned zone `plain`.
    async fn start(
        zones: &[Zone],
        domains: &[(&str, &Sink)],
        forgery: Option<Forgery>,
    ) -> Result<Self> {
        let directories = [TempDir::new()?, TempDir::new()?];
        let zones = SignedZones::start(directories[0].path(), zones).await?;
        // Without a forger, the default must find out that the name server has signatures.
        let dane = if forgery.is_some() { "use-dane yes" } else { "" };
        let name_server = match forgery {
            Some(forgery) => forge(zones.address, forgery, "plain").await?,
            None => zones.address,
        };
        let mut config = format!(
            "smtp-listener 127.0.0.1:0\nname-server {name_server}\ndnssec-trust-anchors {}\n\
             <source 127.0.0.1>\n always-allow-relaying yes\n</source>\n\
             <acct-file acct.csv>\n records d, b, tq\n\
             record-fields d *, dlvTlsVerdict, dlvTlsPolicy, dlvTlsGroup\n\
             record-fields tq *, dlvTlsVerdict, dlvTlsPolicy\n</acct-file>\n\
             <domain *>\n {dane}\n retry-after 1h\n log-tls yes\n</domain>\n",
            zones.anchors.display()
        );
        for (name, sink) in domains {
            let port = sink.address.port();
            config.push_str(&format!("<domain {name}>\n default-smtp-port {port}\n</domain>\n"));
        }
        let node = Node::start(directories[1].path(), &config).await?;
        Ok(Self { node, _zones: zones, _directories: directories })
    }

    /// Sends a message to a domain, and returns the row of its delivery or of the queue's deferral.
    async fn outcome(&self, domain: &str) -> Result<Row> {
        self.node.submit(&format!("user@{domain}"), "").await?;
        let queue = format!("{domain}/");
        self.node.find_row(domain, |row| row["queue"].starts_with(&queue)).await
    }
}

async fn sink(identity: &Identity) -> Result<Sink> {
    Sink::start(Behaviour::new(Tls::Offered(identity.server_config(None)?))).await
}

fn type_policy_verdict(row: &Row) -> (&str, &str, &str) {
    (&row["type"], &row["dlvTlsPolicy"], &row["dlvTlsVerdict"])
}

#[tokio::test(flavor = "multi_thread")]
async fn only_signed_tlsa_records_are_enforced() -> Result<()> {
    let (ours, theirs) = (TestCa::new("ours")?, TestCa::new("theirs")?);
    let identity = ours.issue(&["mx.named.signed", "named.signed"])?;
    let other = theirs.issue(&["elsewhere.example"])?;
    let good = sink(&identity).await?;
    let clear = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let broken = Sink::start(Behaviour::new(Tls::BrokenHandshake)).await?;
    let useless = "1 1 1 0000000000000000000000000000000000000000000000000000000000000000";
    let alias = format!(
        "alias 300 IN MX 10 mx.alias\nmx.alias 300 IN CNAME mx.own\n\
         _{}._tcp.mx.alias 300 IN TLSA {}\n",
        good.address.port(),
        dane_ee_record(&other)?
    );
    let redirected = "old 300 IN DNAME new\nd.new 300 IN MX 10 mx.own\n".to_owned();
    let below = [
        domain("own", &good, &[dane_ee_record(&identity)?]),
        domain("named", &good, &[dane_ta_record(&ours)?]),
        domain("misnamed", &good, &[dane_ta_record(&ours)?]),
        domain("mismatch", &good, &[dane_ee_record(&other)?]),
        domain("both", &good, &[dane_ee_record(&other)?, dane_ee_record(&identity)?]),
        domain("useless", &good, &[useless.to_owned()]),
        domain("stripped", &clear, &[dane_ee_record(&identity)?]),
        domain("broken", &broken, &[dane_ee_record(&identity)?]),
        domain("norecords", &clear, &[]),
        alias,
        redirected,
    ];
    let zone = |name, signing, records: String| Zone { name, signing, records };
    let zones = [
        zone("signed", Signing::Valid, below.concat()),
        zone("bogus", Signing::WrongKey, domain("d", &clear, &[])),
        zone("plain", Signing::None, domain("d", &clear, &[dane_ee_record(&identity)?])),
    ];
    let cases = [
        ("own.signed", &good, ("d", "dane", "Verified")),
        ("named.signed", &good, ("d", "dane", "Verified")),
        ("misnamed.signed", &good, ("tq", "dane", "")),
        ("mismatch.signed", &good, ("tq", "dane", "")),
        ("both.signed", &good, ("d", "dane", "Verified")),
        ("useless.signed", &good, ("d", "dane-unusable", "Untrusted")),
        ("stripped.signed", &clear, ("tq", "dane", "")),
        ("broken.signed", &broken, ("tq", "dane", "")),
        ("norecords.signed", &clear, ("d", "may", "Clear (not offered)")),
        // The TLSA records of the CNAME's target apply, not those of the alias.
        ("alias.signed", &good, ("d", "dane", "Verified")),
        // The CNAME synthesized from a signed DNAME record has no signature of its own.
        ("d.old.signed", &good, ("d", "dane", "Verified")),
        ("d.plain", &clear, ("d", "may", "Clear (not offered)")),
    ];
    let domains: Vec<_> = cases.iter().map(|(name, sink, _)| (*name, *sink)).collect();
    let site = Site::start(&zones, &domains, None).await?;
    for (name, _, expected) in &cases {
        let row = site.outcome(name).await?;
        assert_eq!(type_policy_verdict(&row), *expected, "{name}: {row:?}\n{}", site.node.log());
    }
    let row = site.outcome("d.bogus").await?;
    assert_eq!(&row["type"], "tq", "{row:?}");
    ensure!(row["dsnDiag"].contains("does not validate"), "{}", row["dsnDiag"]);
    assert_eq!(broken.messages().len(), 0);
    site.node.stop().await
}

/// Starts a node behind a forging DNS proxy, and the sink for the domains `d.signed`, which has
/// TLSA records, and `d.plain`.
async fn forged(forgery: Forgery) -> Result<(Site, Sink)> {
    let identity = TestCa::new("ours")?.issue(&["mx.d.signed"])?;
    let clear = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
    let zone = |name, signing, records| Zone { name, signing, records };
    let zones = [
        zone("signed", Signing::Valid, domain("d", &clear, &[dane_ee_record(&identity)?])),
        zone("plain", Signing::None, domain("d", &clear, &[])),
    ];
    let domains = [("d.signed", &clear), ("d.plain", &clear)];
    let site = Site::start(&zones, &domains, Some(forgery)).await?;
    Ok((site, clear))
}

/// A forged denial of TLSA records carries the SOA record of an unrelated unsigned zone, to make
/// its lack of signatures look legitimate. The node must not trust it, or mail would be sent in
/// plaintext.
#[tokio::test(flavor = "multi_thread")]
async fn hiding_tlsa_records_does_not_downgrade_to_plaintext() -> Result<()> {
    for forgery in [Forgery::NoTlsa, Forgery::OtherTlsa] {
        let (site, clear) = forged(forgery).await?;
        let row = site.outcome("d.signed").await?;
        assert_eq!(&row["type"], "tq", "{forgery:?}: {row:?}\n{}", site.node.log());
        let row = site.outcome("d.plain").await?;
        assert_eq!(
            type_policy_verdict(&row),
            ("d", "may", "Clear (not offered)"),
            "{forgery:?}: {row:?}"
        );
        assert_eq!(clear.messages().len(), 1);
        site.node.stop().await?;
    }
    Ok(())
}

/// A forged NXDOMAIN carries the SOA record of an unrelated unsigned zone, to make its lack of
/// signatures look legitimate. The node must not trust it, or mail under `use-dane` would bounce.
#[tokio::test(flavor = "multi_thread")]
async fn a_forged_nxdomain_does_not_bounce_mail_for_a_signed_domain() -> Result<()> {
    let (site, clear) = forged(Forgery::NoDomain).await?;
    let row = site.outcome("d.signed").await?;
    assert_eq!(&row["type"], "tq", "{row:?}\n{}", site.node.log());
    // In an unsigned zone, the forgery cannot be detected.
    let row = site.outcome("d.plain").await?;
    assert_eq!(&row["type"], "b", "{row:?}\n{}", site.node.log());
    assert_eq!(clear.messages().len(), 0);
    site.node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn resolve_shows_each_step_of_the_dane_check() -> Result<()> {
    let authority = TestCa::new("ours")?;
    let identity = authority.issue(&["mx.d.signed"])?;
    let server = sink(&identity).await?;
    let records = domain("d", &server, &[dane_ee_record(&identity)?]);
    let zones = [Zone { name: "signed", signing: Signing::Valid, records }];
    let site = Site::start(&zones, &[("d.signed", &server)], None).await?;
    let said = site.node.mtactl(&["resolve", "d.signed", "--connect", "--use-dane"]).await?;
    for expected in [
        "d.signed MX: 1 (secure)",
        "mx.d.signed A: 1 (secure)",
        "_tcp.mx.d.signed TLSA: 1 (secure)",
        "policy dane",
        "verdict Verified by TLSA 3 0 0",
        "decision: mail is sent over TLS",
    ] {
        ensure!(said.contains(expected), "{expected} is missing in\n{said}");
    }
    let json = site.node.json(&["resolve", "d.signed", "--connect", "--use-mta-sts"]).await?;
    ensure!(json["step"].as_array().is_some_and(|steps| steps.len() > 8), "{json}");
    ensure!(server.messages().is_empty(), "`resolve` must not send mail");
    site.node.stop().await
}
