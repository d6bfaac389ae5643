//! Tests that a report has every attempt, for the address that made it, and nothing else.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Result, ensure};
use convoy_tests::client::{Client, submit};
use convoy_tests::dns::{self, Entry};
use convoy_tests::middlebox::fault::{Misbehaviour, Refusal, Stage};
use convoy_tests::node::{Node, eventually};
use convoy_tests::outcomes::{report, wait_for_report};
use convoy_tests::rows;
use convoy_tests::sink::{Behaviour, Observer, Sink, Tls};
use tempfile::TempDir;

const BAD: &str = "127.0.0.21";
const POOL: &str = "<virtual-mta v1>\n smtp-source-host 127.0.0.21 v1.example\n</virtual-mta>\n\
    <virtual-mta v2>\n smtp-source-host 127.0.0.22 v2.example\n</virtual-mta>\n\
    <virtual-mta both>\n smtp-source-host 127.0.0.21 v1.example\n\
     smtp-source-host 127.0.0.22 v2.example\n</virtual-mta>\n";

/// A receiver that takes two recipients in a transaction, and may refuse the address [`BAD`].
#[derive(Default)]
struct Receiver {
    refusal: Option<(Stage, Refusal)>,
    refused: AtomicUsize,
}

impl Observer for Receiver {
    fn misbehaviour(&self, peer: SocketAddr, stage: Stage) -> Option<Misbehaviour> {
        let (at, refusal) = self.refusal?;
        (at == stage && peer.ip().to_string() == BAD).then_some(Misbehaviour::Reply(refusal))
    }

    fn limit(&self, _: u32, stage: Stage, accepted: usize) -> Option<String> {
        (stage == Stage::Rcpt && accepted == 2).then(|| "452 4.5.3 too many recipients".to_owned())
    }

    fn refused(&self, _: u32, recipients: usize) {
        self.refused.fetch_add(recipients, Ordering::Relaxed);
    }
}

struct Site {
    directory: TempDir,
    config: String,
    node: Node,
    receiver: Arc<Receiver>,
    _sink: Sink,
}

impl Site {
    /// The domains of `big.rollup` have the receiver as their host. That of `backup.test` comes
    /// after a host that refuses connections.
    async fn start(refusal: Option<(Stage, Refusal)>, directives: &str) -> Result<Self> {
        let receiver = Arc::new(Receiver { refusal, ..Receiver::default() });
        let observer = Some(Arc::clone(&receiver) as Arc<dyn Observer>);
        let sink = Sink::start(Behaviour { observer, ..Behaviour::new(Tls::NotOffered) }).await?;
        let address = |last| Entry::from(std::net::IpAddr::from([127, 0, 0, last]));
        let names = dns::serve(HashMap::from([
            ("a.test", Entry::Mx(vec![(10, "mx.a.test")])),
            ("backup.test", Entry::Mx(vec![(5, "dead.a.test"), (10, "mx.a.test")])),
            ("big.test", Entry::Mx(vec![(10, "mx.big.test")])),
            ("mx.a.test", address(1)),
            ("mx.big.test", address(1)),
            ("dead.a.test", address(9)),
        ]))
        .await?;
        let config = format!(
            "name-server {names}\nsmtp-listener 127.0.0.1:0\n{POOL}\
             <source 0/0>\n always-allow-relaying yes\n process-x-virtual-mta yes\n</source>\n\
             <acct-file acct.csv>\n records d, b, t\n</acct-file>\n\
             <mx-rollup-list>\n mx mx.big.test big.rollup\n</mx-rollup-list>\n\
             <smtp-pattern-list blocks>\n\
              reply /spamhaus/ disable-source-ip,skip-mx\n</smtp-pattern-list>\n\
             <domain *>\n default-smtp-port {}\n retry-after 1h\n{directives}\n</domain>\n",
            sink.address.port()
        );
        let directory = TempDir::new()?;
        let node = Node::start(directory.path(), &config).await?;
        Ok(Self { directory, config, node, receiver, _sink: sink })
    }

    async fn send(&self, vmta: &str, domain: &str, recipients: usize) -> Result<()> {
        let to: Vec<String> = (0..recipients).map(|n| format!("reader{n}@{domain}")).collect();
        let to: Vec<&str> = to.iter().map(String::as_str).collect();
        let mut client =
            Client::connect_from([127, 0, 0, 1].into(), self.node.listeners[0]).await?;
        client.ehlo().await?;
        let text = format!("X-Virtual-MTA: {vmta}\nFrom: news@shop.example\n\nhello");
        ensure!(client.message("news@shop.example", &to, &text).await?.code == 250);
        Ok(())
    }

    async fn expect(&self, options: &str, columns: &str, expected: &str) -> Result<()> {
        wait_for_report(self.directory.path(), options, columns, expected).await
    }

    fn refused(&self) -> usize {
        self.receiver.refused.load(Ordering::Relaxed)
    }

    /// The types of the accounting records, once there are `count`.
    async fn records(&self, count: usize) -> Result<String> {
        eventually("the accounting records", async || {
            let rows = rows::read(self.directory.path(), "acct").ok()?;
            (rows.len() >= count).then(|| rows.iter().map(|row| row["type"].as_str()).collect())
        })
        .await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_block_is_counted_for_the_address_that_it_disables() -> Result<()> {
    for stage in [Stage::Greeting, Stage::Ehlo, Stage::Mail, Stage::Rcpt] {
        let directives = "smtp-pattern-list blocks\nmax-msg-per-connection 1";
        let site = Site::start(Some((stage, Refusal::Listed)), directives).await?;
        for _ in 0..4 {
            site.send("both", "a.test", 1).await?;
        }
        ensure!(site.records(4).await? == "dddd" && site.refused() > 0, "{stage:?}");
        let expected = format!("{BAD} a.test both blocked {}", site.refused());
        let options = "--outcome deferred,bounced --by source,provider,vmta,cause";
        site.expect(options, "source provider vmta cause deferred", &expected).await?;
        let replies = report(site.directory.path(), "--outcome deferred --by reply").await?;
        ensure!(replies[0]["reply"].contains("zen.spamhaus.org"), "{replies:?}");
        site.node.stop().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn failovers_and_limits_are_counted_and_are_no_trouble() -> Result<()> {
    let site = Site::start(None, "").await?;
    submit(site.node.listeners[0], &["ann@backup.test"], "Subject: x\n\nhello").await?;
    site.send("v2", "a.test", 40).await?;
    ensure!(site.records(41).await? == "d".repeat(41));
    let refused = site.refused();
    ensure!(refused >= 38, "{refused}");
    // The system chooses the source address of the first message.
    let expected = format!("a.test 127.0.0.22 shop.example {refused}, backup.test 127.0.0.1  1");
    let options = "--outcome deferred --by provider,source,sender";
    site.expect(options, "provider source sender deferred", &expected).await?;
    site.expect("--outcome delivered --by attempted", "attempted delivered", "yes 41").await?;

    let top = eventually("the deferrals in the overview", async || {
        let top = site.node.json(&["top"]).await.ok()?;
        top["provider"].as_array()?.iter().any(|it| it["deferred"] == refused).then_some(top)
    })
    .await?;
    ensure!(
        !top.to_string().contains("% deferred") && !top.to_string().contains("failing"),
        "{top}"
    );
    let table = site.node.mtactl(&["show", "deferrals", "a.test"]).await?;
    ensure!(table.contains(&format!(" {refused} ")), "{table}");
    site.node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_connection_counts_once_and_its_mail_is_postponed() -> Result<()> {
    let site = Site::start(Some((Stage::Greeting, Refusal::Unavailable)), "").await?;
    // This fills the MX cache, so that all recipients of the next message enter the rollup at once.
    site.send("v2", "big.test", 1).await?;
    site.records(1).await?;
    site.send("v1", "big.test", 5).await?;
    ensure!(site.records(6).await? == "dttttt" && site.refused() == 1);
    // A node that stops sends its last sums.
    site.node.stop().await?;
    let node = Node::start(site.directory.path(), &site.config).await?;
    for options in ["--by provider", "--by provider --time-zone UTC"] {
        let columns = "name deferred postponed";
        wait_for_report(site.directory.path(), options, columns, "big.rollup 1 5").await?;
    }
    ensure!(node.mtactl(&["report"]).await?.contains("postponed"));
    node.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn mail_that_bounces_with_its_queue_does_not_repeat_the_reply() -> Result<()> {
    let refusal = Some((Stage::Greeting, Refusal::PortBlocked));
    let site = Site::start(refusal, "bounce-upon-5xx-greeting yes").await?;
    site.send("v1", "a.test", 5).await?;
    ensure!(site.records(5).await?.starts_with("bbbbb"));
    let expected = format!("inconclusive {} 0, no 0 5", site.refused());
    let options = "--provider a.test --outcome deferred,bounced --by attempted";
    site.expect(options, "attempted deferred bounced", &expected).await?;
    let rows = report(site.directory.path(), "--outcome bounced --by reply").await?;
    ensure!(rows.iter().all(|row| !row["reply"].contains("No SMTP service")), "{rows:?}");
    site.node.stop().await
}
