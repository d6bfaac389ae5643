//! TLS interoperability with third-party mail servers, in both directions: opportunistic, required,
//! with a client certificate, and with mutual verification.

use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use convoy_tests::client::Client;
use convoy_tests::node::{Node, eventually};
use convoy_tests::relay::{Ports, Relay, RelaySoftware, Targets, certificates};
use convoy_tests::rows::{self, Row};
use convoy_tests::sink::{Behaviour, Received, Sink, Tls};
use tempfile::TempDir;

/// For each mode: its name, whether the client presents a certificate, and the TLS policy and
/// verification result in the node's accounting rows.
const MODES: [(&str, bool, [&str; 2]); 4] = [
    ("may", false, ["may", "Untrusted"]),
    ("encrypt", false, ["encrypt", "Untrusted"]),
    ("certificate", true, ["encrypt", "Untrusted"]),
    ("mutual", true, ["verify", "Verified"]),
];

const BODY: &str = "line one\n..\n.\n. x\n\ttab\n\nGrüße\n";

/// A node between a relay and a sink. Mail for `MODE.out.test` goes to the relay.
struct Site {
    software: RelaySoftware,
    sink: Sink,
    node: Node,
    relay: Relay,
    relay_port: u16,
    _directories: [TempDir; 2],
}

fn configuration(work: &Path, relay: Ports, sink: u16) -> String {
    let here = work.display();
    let domain = |name: &str, port: u16, rest: &str| {
        let rest = rest.replace("; ", "\n ");
        format!(
            "<domain {name}.out.test>\n smtp-hosts [127.0.0.1]:{port}\n retry-after 1h\n {rest}\n\
             </domain>\n"
        )
    };
    let certificate = format!("smtp-client-certificate {here}/client.pem");
    let (ours, wrong) =
        (format!("smtp-tls-ca-file {here}/ca.pem"), format!("smtp-tls-ca-file {here}/wrong.pem"));
    let Ports { tls_optional: offers, tls_required: insists, certificate_required: demands } =
        relay;
    let domains = [
        domain("may", offers, "use-starttls yes"),
        domain("encrypt", insists, "require-starttls yes"),
        domain("certificate", demands, &format!("require-starttls yes; {certificate}")),
        domain("mutual", demands, &format!("require-starttls yes; {certificate}; {ours}")),
        // Delivery to these two domains must fail.
        domain("nothing", demands, "require-starttls yes"),
        domain("wrong", offers, &format!("require-starttls yes; {wrong}")),
    ];
    format!(
        "smtp-listener 127.0.0.1:0\n\
         <smtp-listener 127.0.0.1:0>\n tls-require-client-certificate yes\n</smtp-listener>\n\
         smtp-server-tls-certificate {here}/server.crt\nsmtp-server-tls-key {here}/server.key\n\
         smtp-server-tls-ca-file {here}/ca.pem\n\
         <source 127.0.0.1>\n allow-starttls yes\n always-allow-relaying yes\n log-tls yes\n\
         </source>\n<domain *>\n smtp-hosts [127.0.0.1]:{sink}\n log-tls yes\n</domain>\n{}\
         <acct-file acct.csv>\n records d, b, t, tq\n\
         record-fields d *, dlvTlsProtocol, dlvTlsPolicy, dlvTlsVerdict\n</acct-file>\n",
        domains.concat()
    )
}

impl Site {
    async fn start(software: RelaySoftware) -> Result<Self> {
        let (directory, work) = (TempDir::new()?, TempDir::new()?);
        certificates(work.path())?;
        let read = |name: &str| std::fs::read_to_string(work.path().join(name));
        let client = read("client.crt")? + &read("client.key")?;
        std::fs::write(work.path().join("client.pem"), client)?;
        let sink = Sink::start(Behaviour::new(Tls::NotOffered)).await?;
        let ports = Ports::free()?;
        let config = configuration(work.path(), ports, sink.address.port());
        let node = Node::start(directory.path(), &config).await?;
        let [open, private] = [0, 1].map(|n: usize| node.listeners[n].port());
        let targets = Targets { node: open, private, sink: sink.address.port() };
        let relay = Relay::start(software, work.path(), ports, targets).await?;
        let _directories = [directory, work];
        Ok(Self { software, sink, node, relay, relay_port: ports.tls_optional, _directories })
    }

    fn logs(&self) -> String {
        format!(
            "the node's log:\n{}\nthe log of {:?}:\n{}",
            self.node.log(),
            self.software,
            self.relay.log()
        )
    }

    /// Waits until the message for this address reaches the sink, and returns it.
    async fn received(&self, to: &str) -> Result<Received> {
        let named = format!("<{to}>");
        let is_it = |message: &Received| message.recipients.iter().any(|to| to.contains(&named));
        let found = async || self.sink.messages().into_iter().find(is_it);
        eventually(to, found).await.with_context(|| self.logs())
    }

    /// Waits for the first row for this domain whose type starts with `kind`.
    async fn row(&self, kind: &str, domain: &str) -> Result<Row> {
        let wanted = |row: &Row| row["type"].starts_with(kind) && row["queue"].starts_with(domain);
        let found = async || {
            rows::read(&self.node.directory, "acct").ok()?.into_iter().find(|row| wanted(row))
        };
        eventually(domain, found).await.with_context(|| self.logs())
    }
}

async fn send(port: u16, to: &str) -> Result<u16> {
    let mut session = Client::connect(([127, 0, 0, 1], port).into()).await?;
    session.ehlo().await?;
    let text = format!("Subject: {to}\n\n{BODY}");
    Ok(session.message("sender@client.example", &[to], &text).await?.code)
}

/// The message with its header fields unfolded.
fn unfolded(message: &Received) -> String {
    String::from_utf8_lossy(&message.data).replace("\r\n\t", " ").replace("\r\n ", " ")
}

/// Whether the body arrived unchanged.
fn is_intact(message: &Received) -> bool {
    message.data.ends_with(format!("\r\n\r\n{}", BODY.replace('\n', "\r\n")).as_bytes())
}

/// Checks mail from the node to the relay.
async fn check_outbound(site: &Site) -> Result<()> {
    let port = site.node.listeners[0].port();
    for (mode, presents_certificate, [policy, verdict]) in MODES {
        let (domain, to) = (format!("{mode}.out.test"), format!("user@{mode}.out.test"));
        ensure!(send(port, &to).await? == 250, "{to}");
        let row = site.row("d", &domain).await?;
        assert_eq!(row["dlvTlsProtocol"], "TLSv1.3", "{row:?}");
        assert_eq!([&row["dlvTlsPolicy"], &row["dlvTlsVerdict"]], [policy, verdict], "{row:?}");
        let message = site.received(&to).await?;
        let text = unfolded(&message);
        ensure!(text.contains(site.software.verified()) == presents_certificate, "{to}: {text}");
        ensure!(is_intact(&message), "{to}: {text}");
    }
    for mode in ["nothing", "wrong"] {
        let domain = format!("{mode}.out.test");
        ensure!(send(port, &format!("user@{domain}")).await? == 250, "{domain}");
        let row = site.row("t", &domain).await?;
        ensure!(row["dsnStatus"].starts_with("4.7."), "{row:?}");
    }
    Ok(())
}

/// Checks mail from the relay through the node.
async fn check_inbound(site: &Site) -> Result<()> {
    for (mode, presents_certificate, _) in MODES {
        let to = format!("user@{mode}.in.test");
        ensure!(send(site.relay_port, &to).await? == 250, "{to}: {}", site.logs());
        let message = site.received(&to).await?;
        let text = unfolded(&message);
        let own = text.lines().find(|line| line.contains(" by mta.example "));
        let own = own.with_context(|| text.clone())?;
        ensure!(own.contains("(using TLSv1.3 with cipher TLS_"), "{to}: {own}");
        ensure!(own.contains("client certificate verified") == presents_certificate, "{to}: {own}");
        ensure!(is_intact(&message), "{to}: {text}");
    }
    // The relay must reject the node's certificate. This comes last, because the relay may skip the
    // node afterwards.
    if send(site.relay_port, "user@wrong.in.test").await? == 250 {
        let refused = async || site.relay.log().contains(site.software.refusal()).then_some(());
        eventually("the relay to reject the certificate", refused)
            .await
            .with_context(|| site.logs())?;
    }
    Ok(())
}

async fn interoperates(software: RelaySoftware) -> Result<()> {
    if let Some(why) = software.unavailable().await? {
        bail!("{software:?} cannot run: {why}");
    }
    let site = Site::start(software).await?;
    check_outbound(&site).await?;
    check_inbound(&site).await?;
    if site.sink.messages().len() != 2 * MODES.len() {
        bail!("more messages arrived than were sent: {}", site.logs());
    }
    site.relay.stop().await?;
    site.node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn postfix_and_the_node_encrypt_in_every_mode() -> Result<()> {
    interoperates(RelaySoftware::Postfix).await
}

#[tokio::test(flavor = "multi_thread")]
async fn exim_and_the_node_encrypt_in_every_mode() -> Result<()> {
    interoperates(RelaySoftware::Exim).await
}

#[tokio::test(flavor = "multi_thread")]
async fn opensmtpd_and_the_node_encrypt_in_every_mode() -> Result<()> {
    interoperates(RelaySoftware::OpenSmtpd).await
}

#[tokio::test(flavor = "multi_thread")]
async fn aiosmtpd_and_the_node_encrypt_in_every_mode() -> Result<()> {
    interoperates(RelaySoftware::Aiosmtpd).await
}

#[tokio::test(flavor = "multi_thread")]
async fn nodemailer_and_the_node_encrypt_in_every_mode() -> Result<()> {
    interoperates(RelaySoftware::Nodemailer).await
}
