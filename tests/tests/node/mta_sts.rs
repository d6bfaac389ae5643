//! Tests of MTA-STS and TLS reports on a whole node: policies are fetched from a web server and
//! cached, and reports are parsed.

use std::collections::HashMap;
use std::net::Ipv4Addr;

use anyhow::{Context, Result, ensure};
use convoy_tests::certificates::TestCa;
use convoy_tests::dns::{self, Entry};
use convoy_tests::node::{Node, eventually};
use convoy_tests::rows::Row;
use convoy_tests::sink::{Behaviour, Sink, Tls};
use convoy_tests::web::HttpsServer;
use tempfile::TempDir;

const POLICY: &str = "version: STSv1\nmode: enforce\nmx: *.good.test\nmax_age: 604800\n";

/// A domain with an MTA-STS policy, and a node that fetches it.
struct Fixture {
    directory: TempDir,
    web: HttpsServer,
    node: Node,
}

impl Fixture {
    async fn new(more: &str) -> Result<Self> {
        let directory = TempDir::new()?;
        let authority = TestCa::new("web")?;
        let web = HttpsServer::start(&authority.issue(&["mta-sts.good.test"])?).await?;
        web.answer("200 OK", POLICY);
        let loopback = || Entry::Address(Ipv4Addr::LOCALHOST);
        let zone = HashMap::from([
            ("mta-sts.good.test", loopback()),
            ("mta-sts.bad.test", loopback()),
            ("good.test", Entry::Mx(vec![(10, "mx.other.test")])),
            ("mx.other.test", loopback()),
            ("_mta-sts.good.test", Entry::Text("v=STSv1; id=20261125;")),
            ("_mta-sts.bad.test", Entry::Text("v=STSv1; id=1;")),
        ]);
        let names = dns::serve(zone).await?;
        let file = directory.path().join("web.pem");
        std::fs::write(&file, authority.pem())?;
        let config = format!(
            "smtp-listener 127.0.0.1:0\nname-server {names}\nhttps-ca-file {}\n\
             mta-sts-port {}\ntls-report yes\n{more}",
            file.display(),
            web.address.port()
        );
        let node = Node::start(directory.path(), &config).await?;
        Ok(Self { directory, web, node })
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_policy_is_fetched_cached_across_a_restart_and_removed() -> Result<()> {
    let fixture = Fixture::new("").await?;
    let shown = fixture.node.mtactl(&["sts", "show"]).await?;
    ensure!(shown == "No MTA-STS policy is cached.\n", "{shown}");
    let fetched = fixture.node.mtactl(&["sts", "refresh", "good.test"]).await?;
    ensure!(fetched.contains("enforce  20261125"), "{fetched}");
    ensure!(fetched.contains("mx: *.good.test"), "{fetched}");
    let none = fixture.node.mtactl(&["sts", "refresh", "none.test"]).await?;
    ensure!(none == "none.test publishes no MTA-STS policy.\n", "{none}");
    let bad = fixture.node.mtactl(&["sts", "refresh", "bad.test"]).await;
    let bad = format!("{:#}", bad.err().context("a wrong certificate was accepted")?);
    ensure!(bad.contains("certificate does not verify"), "{bad}");

    fixture.web.answer("500 Oh", "");
    fixture.node.stop().await?;
    let node = Node::restart(fixture.directory.path()).await?;
    let shown = node.json(&["sts", "show", "good.test"]).await?;
    let policy = &shown["policy"][0];
    assert_eq!(policy["mode"], "enforce");
    assert_eq!(policy["mx"][0], "*.good.test");
    let forgotten = node.mtactl(&["sts", "forget", "good.test"]).await?;
    ensure!(forgotten == "1 policies forgotten.\n", "{forgotten}");
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn received_reports_are_shown_and_no_sessions_are_counted_initially() -> Result<()> {
    let fixture = Fixture::new("").await?;
    let listed = fixture.node.mtactl(&["tlsrpt", "list"]).await?;
    ensure!(listed == "Nothing was counted for TLS reports.\n", "{listed}");
    let preview = fixture.node.mtactl(&["tlsrpt", "preview", "good.test"]).await;
    let preview = format!("{:#}", preview.err().context("the preview succeeded without any data")?);
    ensure!(preview.contains("nothing was counted for good.test"), "{preview}");
    let file = fixture.directory.path().join("report.json");
    std::fs::write(
        &file,
        r#"{"organization-name": "Receiver", "report-id": "7", "contact-info": "a@b.c",
            "date-range": {"start-datetime": "2026-11-24T00:00:00Z",
                           "end-datetime": "2026-11-24T23:59:59Z"},
            "policies": [{"policy": {"policy-type": "no-policy-found",
                                     "policy-domain": "good.test"},
                          "summary": {"total-successful-session-count": 12,
                                      "total-failure-session-count": 0}}]}"#,
    )?;
    let path = file.to_str().context("the path is not UTF-8")?;
    let shown = fixture.node.mtactl(&["tlsrpt", "show", path]).await?;
    ensure!(shown.contains("good.test: no-policy-found, 12 successful, 0 failed"), "{shown}");
    fixture.node.stop().await
}

/// A receiving server on loopback, and the configuration that routes mail for `good.test` to it.
async fn receiver(authority: &TestCa) -> Result<(Sink, String)> {
    let tls = authority.issue(&["mx.other.test"])?.server_config(None)?;
    let sink = Sink::start(Behaviour::new(Tls::Offered(tls))).await?;
    let sections = format!(
        "<source 127.0.0.1>\n always-allow-relaying yes\n</source>\n\
         <acct-file acct.csv>\n records d, b, t, tq\n</acct-file>\n\
         <domain good.test>\n use-starttls yes\n use-mta-sts yes\n retry-after 1h\n \
         default-smtp-port {}\n</domain>\n",
        sink.address.port()
    );
    Ok((sink, sections))
}

#[tokio::test(flavor = "multi_thread")]
async fn an_mx_host_outside_the_policy_gets_no_mail_and_the_failure_is_counted() -> Result<()> {
    let (sink, sections) = receiver(&TestCa::new("mail")?).await?;
    let fixture = Fixture::new(&sections).await?;
    fixture.node.submit("user@good.test", "").await?;
    let is_its = |row: &Row| row["queue"].starts_with("good.test");
    let row = fixture.node.find_row("the message to be deferred", is_its).await?;
    ensure!(row["type"].starts_with('t') && row["dsnStatus"].starts_with("4.7."), "{row:?}");
    ensure!(sink.messages().is_empty(), "the message was delivered");

    let counted = eventually("the failure to be counted", async || {
        let listed = fixture.node.json(&["tlsrpt", "list", "good.test"]).await.ok()?;
        listed["day"].get(0).cloned()
    })
    .await?;
    assert_eq!(counted["successful"], 0, "{counted}");
    ensure!(counted["failed"].as_u64() >= Some(1), "{counted}");
    let preview = fixture.node.json(&["tlsrpt", "preview", "good.test"]).await?;
    let policy = &preview["policies"][0];
    assert_eq!(policy["policy"]["policy-type"], "sts", "{preview}");
    assert_eq!(policy["policy"]["policy-domain"], "good.test", "{preview}");
    assert_eq!(policy["failure-details"][0]["result-type"], "validation-failure", "{preview}");
    fixture.node.stop().await
}
