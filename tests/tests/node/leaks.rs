//! Puts a marker into every secret, blind address and internal response, submits mail in every way,
//! and searches all that leaves the node for the marker.

use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt as _;

use anyhow::{Context, Result, ensure};
use convoy_tests::certificates::TestCa;
use convoy_tests::client::Client;
use convoy_tests::dkim::DkimKeys;
use convoy_tests::dns::{self, Entry};
use convoy_tests::endpoint::Endpoint;
use convoy_tests::node::{Node, eventually};
use convoy_tests::programs::run;
use convoy_tests::sink::{Behaviour, Sink, Tls};
use serde_json::json;
use tempfile::TempDir;

const MARKER: &str = "s3cr3t";
const TRUSTED: &str = "smtp-listener 127.0.0.1:0\n<acct-file acct.csv>\nrecords d,b,t\n\
    record-fields d *, header_X-Metadata\n</acct-file>\n\
    <source 127.0.0.1>\nalways-allow-relaying yes\nallow-mailmerge yes\n</source>\n";

fn text(sink: &Sink) -> Vec<String> {
    sink.messages().iter().map(|it| String::from_utf8_lossy(&it.data).into_owned()).collect()
}

async fn receive(sink: &Sink, count: usize) -> Result<()> {
    eventually("the messages", async || (sink.messages().len() >= count).then_some(())).await
}

fn route(pattern: &str, sink: &Sink) -> String {
    format!("<domain {pattern}>\nsmtp-hosts [127.0.0.1]:{}\n</domain>\n", sink.address.port())
}

/// Sends commands, and returns the codes of the replies.
async fn say(from: Ipv4Addr, server: SocketAddr, lines: &[&str]) -> Result<Vec<u16>> {
    let (mut client, mut codes) = (Client::connect_from(from, server).await?, Vec::new());
    client.ehlo().await?;
    for line in lines {
        client.send(line).await?;
        codes.push(client.reply().await?.code);
    }
    Ok(codes)
}

async fn post(node: &Node, request: serde_json::Value) -> Result<()> {
    let url = format!("https://{}/api/v1/transmissions", node.api.first().context("no listener")?);
    let (kind, body) = ("Content-Type: application/json", request.to_string());
    run("curl", &["-sSfk", "-H", "Authorization: key-1", "-H", kind, "-d", &body, &url])
        .await
        .map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn no_way_of_submission_and_delivery_shows_a_secret() -> Result<()> {
    let (sink, web) =
        (Sink::start(Behaviour::new(Tls::NotOffered)).await?, Endpoint::start(200).await?);
    let directory = TempDir::new()?;
    let at = directory.path().display();
    TestCa::new("test")?.issue(&["mta.example"])?.write(&directory.path().join("api.pem"))?;
    for name in ["pickup", "bad", "pipe"] {
        std::fs::create_dir(directory.path().join(name))?;
    }
    let config = format!(
        "{TRUSTED}{}pickup {at}/pickup {at}/bad\n\
         <transmissions-api>\napi-key key-1\n<transmissions-api-listener 127.0.0.1:0>\n\
         tls-certificate {at}/api.pem\n</transmissions-api-listener>\n</transmissions-api>\n\
         <domain file.example>\ntype file\nfile-destination {at}/files\n</domain>\n\
         <domain pipe.example>\ntype pipe\ncommand \"/usr/bin/tee {at}/pipe/$to\"\n</domain>\n\
         <domain web.example>\ntype http-delivery\nhttp-delivery-url {}\n</domain>\n",
        route("*", &sink),
        web.url()
    );
    let node = Node::start(directory.path(), &config).await?;
    let secrets = format!(
        "Bcc: {MARKER}@a.example\r\nResent-Bcc: a@a.example,\r\n {MARKER}@a.example\r\n\
         X-DKIM-Key: -----BEGIN PRIVATE KEY----- {MARKER} -----END PRIVATE KEY-----\r\n"
    );
    let (mut count, here, server) = (0, Ipv4Addr::LOCALHOST, node.listeners[0]);
    let domains = ["smtp.example", "file.example", "pipe.example", "web.example"];
    for (domain, strays) in domains.iter().flat_map(|it| [0, 1, 30].map(|strays| (it, strays))) {
        let header = format!("From: a@a.example\r\n{}", "stray line\r\n".repeat(strays));
        let message = format!("{header}{secrets}Subject: x\r\n\r\ntext\r\n");
        let mut to = || {
            count += 1;
            format!("u{count}@{domain}")
        };
        let (rcpt, data) = (format!("RCPT TO:<{}>", to()), format!("{message}."));
        let codes = say(here, server, &["MAIL FROM:<a@a.example>", &rcpt, "DATA", &data]).await?;
        assert_eq!(codes, [250, 250, 354, 250]);
        let (rcpt, data) = (format!("RCPT TO:<{}>", to()), format!("[a]\r\n [b]\r\n{data}"));
        let codes =
            say(here, server, &["XMRG FROM:<a@a.example>", &rcpt, "XPRT 1 LAST", &data]).await?;
        assert_eq!(codes, [250, 250, 354, 250]);
        let (address, draft) = (to(), directory.path().join("draft"));
        std::fs::write(
            &draft,
            format!("x-sender: a@a.example\r\nx-receiver: {address}\r\n{message}"),
        )?;
        std::fs::rename(draft, directory.path().join("pickup").join(address))?;
        let built = json!({"from": "a@a.example", "subject": "x", "text": "text"});
        for content in [json!({"email_rfc822": message}), built] {
            let (recipients, metadata) = (json!([{"address": to()}]), json!({"segment": MARKER}));
            post(
                &node,
                json!({"recipients": recipients, "metadata": metadata, "content": content}),
            )
            .await?;
        }
    }
    let rows = eventually("the deliveries", async || {
        convoy_tests::rows::read(directory.path(), "acct").ok().filter(|it| it.len() >= count)
    });
    let rows = rows.await?;
    ensure!(rows.iter().all(|row| row["type"] == "d"), "{rows:?}");
    assert_eq!(rows.iter().filter(|row| row["header_X-Metadata"].contains(MARKER)).count(), 24);
    let mut all = text(&sink);
    all.extend(web.posts().iter().map(|it| it.body.clone()));
    for name in ["files", "pipe"] {
        for file in std::fs::read_dir(directory.path().join(name))? {
            let file = file?;
            ensure!(name == "pipe" || file.metadata()?.permissions().mode() & 0o137 == 0);
            all.push(std::fs::read_to_string(file.path())?);
        }
    }
    assert_eq!(all.len(), count);
    for message in all {
        ensure!(!message.contains(MARKER) && message.contains("Subject: x"), "{message}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stranger_gets_no_text_sent_no_signature_and_no_internal_response() -> Result<()> {
    let behaviour = || Behaviour { extensions: Vec::new(), ..Behaviour::new(Tls::NotOffered) };
    let (victim, office) = (Sink::start(behaviour()).await?, Sink::start(behaviour()).await?);
    let (directory, mut keys) = (TempDir::new()?, DkimKeys::new()?);
    keys.key("s", "own.example", "ed25519").await?;
    let script = directory.path().join("refuse");
    std::fs::write(&script, format!("echo {MARKER}; exit 67"))?;
    let config = format!(
        "{TRUSTED}{}{}domain-key s,own.example,{}\n<domain *>\ndkim-sign yes\n</domain>\n\
         alias postmaster boss@own.example\nrelay-domain pipe.example\n\
         <domain own.example>\nbcc-upon-delivery archive@own.example\n</domain>\n\
         <domain pipe.example>\ntype pipe\ncommand \"/bin/sh {}\"\n</domain>\n",
        route("*", &victim),
        route("own.example", &office),
        keys.path("s.own.example.pem").display(),
        script.display()
    );
    let node = Node::start(directory.path(), &config).await?;
    let mail = format!("MAIL FROM:<victim@third.example> RET=FULL ENVID={MARKER}");
    let help = format!("RCPT TO:<help@pipe.example> ORCPT=rfc822;{MARKER}");
    let data = format!(
        "From: boss@own.example\r\nSubject: {MARKER}\r\nMessage-ID: <{MARKER}@a>\r\n\r\n{MARKER}\r\n."
    );
    let postmaster = "RCPT TO:<Postmaster@mta.example> NOTIFY=SUCCESS";
    let lines = [&*mail, "RCPT TO:<nobody@mta.example>", postmaster, &help, "DATA", &data];
    let codes = say(Ipv4Addr::new(127, 0, 0, 2), node.listeners[0], &lines).await?;
    assert_eq!(codes, [250, 550, 250, 250, 354, 250]);
    receive(&victim, 2).await?;
    receive(&office, 2).await?;
    ensure!(text(&victim).iter().all(|dsn| !dsn.contains(MARKER) && dsn.contains("Status: ")));
    ensure!(text(&office).iter().all(|it| !it.contains("DKIM-Signature")));
    ensure!(node.row("b", "help@pipe.example").await?["dsnDiag"].contains(MARKER));
    // A trusted client's mail is signed, and its DSN has everything.
    assert_eq!(
        say(Ipv4Addr::LOCALHOST, node.listeners[0], &[&lines[..1], &lines[2..]].concat()).await?[4],
        250
    );
    receive(&victim, 4).await?;
    receive(&office, 4).await?;
    ensure!(text(&victim)[2..].iter().all(|dsn| dsn.contains(MARKER)));
    ensure!(text(&office)[2..].iter().all(|it| it.contains("DKIM-Signature")));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_merged_name_that_adds_an_address_bounces_only_its_recipient() -> Result<()> {
    let (sink, directory) = (Sink::start(Behaviour::new(Tls::NotOffered)).await?, TempDir::new()?);
    let node = Node::start(directory.path(), &format!("{TRUSTED}{}", route("*", &sink))).await?;
    let lines = [
        "XMRG FROM:<>",
        "XDFN name=\"Ann Lee\"",
        "RCPT TO:<ann@a.example>",
        r#"XDFN name="Bob"" <eve@b.example>, ""Bob""#,
        "RCPT TO:<bob@a.example>",
        "XPRT 1 LAST",
        "To: \"[name]\" <[*to]>\r\n\r\ntext\r\n.",
    ];
    assert_eq!(say(Ipv4Addr::LOCALHOST, node.listeners[0], &lines).await?[6], 250);
    let bounce = node.row("b", "bob@a.example").await?;
    ensure!(bounce["dsnStatus"].starts_with("5.6.0") && bounce["dsnDiag"].contains("merge"));
    node.row("d", "ann@a.example").await?;
    ensure!(matches!(&text(&sink)[..], [only] if only.contains("\"Ann Lee\" <ann@a.example>")));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_domain_in_a_rollup_keeps_its_tls_requirement_and_shares_the_limits() -> Result<()> {
    let (sink, directory) = (Sink::start(Behaviour::new(Tls::NotOffered)).await?, TempDir::new()?);
    let domains = ["partner.example", "margin.example", "other.example"];
    let zone = domains.map(|name| (name, Entry::Mx(vec![(10, "mx.filter.example")])));
    let host = ("mx.filter.example", Entry::Address(Ipv4Addr::LOCALHOST));
    let names = dns::serve(zone.into_iter().chain([host]).collect()).await?;
    let config = format!(
        "{TRUSTED}name-server {names}\n\
         <mx-rollup-list>\nmx *.filter.example filter.rollup\n</mx-rollup-list>\n\
         <domain filter.rollup>\ndefault-smtp-port {}\nmax-msg-rate 1000/m\n</domain>\n\
         <domain partner.example>\nrequire-starttls yes\n</domain>\n\
         <domain margin.example>\nremove-header X-Margin\n</domain>\n",
        sink.address.port()
    );
    let node = Node::start(directory.path(), &config).await?;
    node.submit("ann@partner.example", "").await?;
    node.mtactl(&["pause", "queue", "filter.rollup/*"]).await?;
    node.submit("ann@margin.example", &format!("X-Margin: {MARKER}\n")).await?;
    let why = async || node.mtactl(&["why", "margin.example"]).await.ok();
    eventually("the pause", async || why().await.filter(|it| it.contains("filter.rollup/*")))
        .await?;
    ensure!(sink.messages().is_empty());
    node.mtactl(&["resume", "queue", "filter.rollup/*"]).await?;
    node.row("d", "ann@margin.example").await?;
    let limits = node.mtactl(&["show", "limits"]).await?;
    ensure!(limits.contains("filter.rollup/{default}"), "{limits}");
    node.submit("ann@other.example", "").await?;
    assert_eq!(node.row("d", "ann@other.example").await?["queue"], "filter.rollup/{default}");
    let refused = async || {
        node.mtactl(&["why", "partner.example"]).await.ok().filter(|it| it.contains("STARTTLS"))
    };
    eventually("the refusal of plaintext", refused).await?;
    ensure!(sink.messages().len() == 2 && !text(&sink).concat().contains(MARKER));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_mail_leaves_the_target_of_queue_to_when_its_domain_gets_settings() -> Result<()> {
    let (sink, directory) = (Sink::start(Behaviour::new(Tls::NotOffered)).await?, TempDir::new()?);
    let config =
        format!("{TRUSTED}<domain *>\nqueue-to {{relay}}\n</domain>\n{}", route("{relay}", &sink));
    let node = Node::start(directory.path(), &config).await?;
    node.mtactl(&["pause", "queue", "*/*"]).await?;
    for to in ["ann@partner.example", "ann@other.example"] {
        node.submit(to, "X-Margin: 40%\n").await?;
    }
    let file = directory.path().join("config");
    let own = "<domain partner.example>\nremove-header X-Margin\n</domain>\n";
    std::fs::write(&file, std::fs::read_to_string(&file)? + own)?;
    node.mtactl(&["reload"]).await?;
    node.mtactl(&["resume", "queue", "*/*"]).await?;
    receive(&sink, 2).await?;
    for message in sink.messages() {
        let has_field = String::from_utf8_lossy(&message.data).contains("X-Margin");
        assert_eq!(has_field, message.recipients[0].contains("other"));
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn mail_for_an_unverified_smart_host_waits_with_a_finding() -> Result<()> {
    let (authority, directory) = (TestCa::new("private")?, TempDir::new()?);
    let tls = Tls::Offered(authority.issue(&["127.0.0.1"])?.server_config(None)?);
    let sink = Sink::start(Behaviour::new(tls)).await?;
    let login = format!("<domain *>\nauth-username ann\nauth-password {MARKER}\n</domain>\n");
    let node =
        Node::start(directory.path(), &format!("{TRUSTED}{}{login}", route("*", &sink))).await?;
    node.submit("ann@a.example", "").await?;
    let findings = async || node.json(&["top"]).await.map(|it| it["allFindings"].to_string());
    let found = eventually("the finding", async || {
        findings().await.ok().filter(|it| it.contains("SmartHostUnverified"))
    });
    ensure!(found.await?.contains("smtp-tls-ca-file"));
    assert_eq!((sink.handshakes_done(), sink.messages().len()), (0, 0));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_without_lists_gets_nothing_that_another_has() -> Result<()> {
    let (sink, directory) = (Sink::start(Behaviour::new(Tls::NotOffered)).await?, TempDir::new()?);
    let vmtas = ["own", "pooled", "free"].map(|it| format!("<virtual-mta {it}>\n</virtual-mta>\n"));
    let config = format!(
        "{TRUSTED}{}{}<source 127.0.0.1>\ndefault-tenant shop\nprocess-x-virtual-mta yes\n</source>\n\
         <virtual-mta-pool banks>\nvirtual-mta pooled\n</virtual-mta-pool>\n\
         <virtual-mta-pool mixed>\nvirtual-mta own\nvirtual-mta free\n</virtual-mta-pool>\n",
        route("*", &sink),
        vmtas.concat()
    );
    let node = Node::start(directory.path(), &config).await?;
    let bank = "tenant create bank --sender-domains bank.example --bounce-domains b.example --vmtas own,banks";
    node.mtactl(&Vec::from_iter(bank.split(' '))).await?;
    node.mtactl(&["tenant", "create", "shop"]).await?;
    for is_open in [false, true] {
        for (sender, field, is_free) in [
            ("a@shop.example", "From: a@shop.example\nX-Virtual-MTA: free", true),
            ("a@shop.example", "From: undisclosed", true),
            ("a@Bank.Example", "From: a@shop.example", false),
            ("a@b.example", "From: a@shop.example", false),
            ("a@shop.example", "From: a@shop.example, <b@login.BANK.example.>", false),
            ("a@shop.example", "X-Virtual-MTA: OWN", false),
            ("a@shop.example", "X-Virtual-MTA: pooled", false),
            ("a@shop.example", "X-Virtual-MTA: mixed", false),
        ] {
            let (mail, data) = (
                format!("MAIL FROM:<{sender}>"),
                format!("{field}\n\ntext\n.").replace('\n', "\r\n"),
            );
            let mut codes = say(Ipv4Addr::LOCALHOST, node.listeners[0], &[&mail]).await?;
            if codes == [250] {
                codes = say(
                    Ipv4Addr::LOCALHOST,
                    node.listeners[0],
                    &[&mail, "RCPT TO:<a@a.example>", "DATA", &data],
                )
                .await?;
            }
            assert_eq!(
                codes.last(),
                Some(if is_free || is_open { &250 } else { &550 }),
                "{sender} {field}"
            );
        }
        node.mtactl(&["tenant", "update", "shop", "--sender-domains", "*", "--vmtas", "*"]).await?;
    }
    Ok(())
}
