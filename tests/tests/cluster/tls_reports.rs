//! Tests TLS reporting in a cluster: the daily counts of all nodes for a domain go into one report,
//! and an independent verifier (dkimpy) accepts its signature for the `tlsrpt` service.

use std::collections::HashMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use convoy_tests::certificates::TestCa;
use convoy_tests::cluster::{Cluster, ClusterSpec};
use convoy_tests::dkim::{DkimKeys, Kind};
use convoy_tests::dns::{self, Entry};
use convoy_tests::node::eventually;
use convoy_tests::shim::{Control, Shim};
use convoy_tests::sink::{Behaviour, Received, Sink, Tls};
use convoy_tlsrpt::carry;
use tempfile::TempDir;

/// How far the clock is advanced: one day, plus the hours after the end of a day within which its
/// reports are sent.
const LATER_MS: i64 = (24 * 60 + 4 * 60 + 20) * 60_000;
/// How long to wait for the report. Nodes check for due reports only once a minute.
const REPORT_TIMEOUT: Duration = Duration::from_secs(150);

async fn bootstrap(directory: &TempDir, sink: &Sink, key: &str) -> Result<Cluster> {
    let zone = HashMap::from([(
        "_smtp._tls.receiver.test",
        Entry::Text("v=TLSRPTv1; rua=mailto:tls@reports.test"),
    )]);
    let shared = format!(
        "queue-partitions 6\nname-server {}\ntls-report yes\ntls-report-sender tls@sender.test\n{key}\
         <source 127.0.0.0/8>\n always-allow-relaying yes\n</source>\n\
         <domain *>\n smtp-hosts [127.0.0.1]:{}\n max-msg-per-connection 1\n\
         domain-affinity no\n</domain>\n",
        dns::serve(zone).await?,
        sink.address.port()
    );
    let library = directory.path().join("library");
    std::fs::create_dir_all(&library)?;
    Cluster::bootstrap(ClusterSpec {
        shim: Some(Shim::build(&library)?),
        ..ClusterSpec::steady(3, directory.path(), shared)
    })
    .await
}

/// The Raft term of each group.
async fn terms(cluster: &Cluster) -> Result<Vec<u64>> {
    Ok(cluster.status().await?.groups.iter().map(|group| group.term).collect())
}

fn is_report(message: &Received) -> bool {
    message.recipients.iter().any(|to| to.contains("tls@reports.test"))
}

async fn wait_for_report(sink: &Sink) -> Received {
    let mut seen = 0;
    loop {
        let messages = sink.wait_for(seen + 1).await;
        seen = messages.len();
        if let Some(report) = messages.into_iter().find(is_report) {
            return report;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_counts_of_three_nodes_are_sent_in_one_report() -> Result<()> {
    let tls = TestCa::new("test")?.issue(&["127.0.0.1"])?.server_config(None)?;
    let sink = Sink::start(Behaviour::new(Tls::Offered(tls))).await?;
    let directory = TempDir::new()?;
    // A key that is published only for TLS reports.
    let mut dkim_keys = DkimKeys::new()?;
    let key = dkim_keys.key("reports", "sender.test", "rsa:2048").await?;
    let record =
        dkim_keys.records.get_mut("reports._domainkey.sender.test").context("no DNS record")?;
    *record = record.replace("v=DKIM1;", "v=DKIM1; s=tlsrpt;");
    let cluster = bootstrap(&directory, &sink, &key).await?;
    let terms_before = terms(&cluster).await?;
    let mut sent = 0;
    for by in 0..3 {
        for number in 0..4 {
            cluster.submit_to(by, &format!("user{by}{number}@receiver.test")).await?;
            sent += 1;
        }
    }
    sink.wait_for(sent).await;
    let mut counting = 0;
    for by in 0..3 {
        let here = cluster.json(by, &["--local", "show", "tls", "receiver.test"]).await?;
        counting += usize::from(here["domain"][0]["encrypted"].as_u64() > Some(0));
    }
    ensure!(counting > 1, "all sessions were made by one node");
    // Each node publishes its counts to the others within seconds. There are more sessions than
    // messages if a partition changes its leader during one.
    let at_least = u64::try_from(sent)?;
    eventually("all counts", async || {
        let preview = cluster.json(0, &["tlsrpt", "preview", "receiver.test"]).await.ok()?;
        let counted = &preview["policies"][0]["summary"]["total-successful-session-count"];
        (counted.as_u64() >= Some(at_least)).then_some(())
    })
    .await?;
    let has_new_leader = terms(&cluster).await? != terms_before;
    let at_most = if has_new_leader { sink.handshakes_done().into() } else { at_least };

    for by in 0..3 {
        Control::of(&cluster.member(by).directory)?.shift_wall(LATER_MS)?;
    }
    let message = tokio::time::timeout(REPORT_TIMEOUT, wait_for_report(&sink)).await;
    let message = message.context("no report arrived")?;
    let said = dkim_keys.verify_as(Kind::TlsReport, [message.data.as_slice()]).await?;
    assert_eq!(said, [[true]], "{}", String::from_utf8_lossy(&message.data));
    let report = carry::open(&message.data)?;
    let [policy] = &report.policies[..] else { anyhow::bail!("{report:?}") };
    assert!((at_least..=at_most).contains(&policy.successful), "{at_most} sessions: {report:?}");
    assert_eq!(policy.failed, 0, "{report:?}");
    // Every node must know that the report was sent.
    for by in 0..3 {
        eventually("the report to be marked as sent", async || {
            let listed = cluster.json(by, &["tlsrpt", "list", "receiver.test"]).await.ok()?;
            let outcome = listed["day"][0]["outcome"].as_str()?;
            (outcome == "sent to mailto:tls@reports.test").then_some(())
        })
        .await?;
    }
    assert_eq!(sink.messages().iter().filter(|message| is_report(message)).count(), 1);
    Ok(())
}
