//! Caps the log entries, syncs and calls that a single message costs a cluster of three nodes.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use convoy_tests::bench::counts::Counts;
use convoy_tests::cluster::{Cluster, ClusterSpec};
use convoy_tests::sink::{Behaviour, Observer, Received, Sink, Tls};
use tempfile::TempDir;

/// The submission, the result and the accounting rows each take one entry, on three replicas.
const ENTRIES: f64 = 9.0;
/// Each replica syncs each entry once.
const SYNCS: f64 = 9.0;
/// Each entry goes to two followers, as does the notice of the open transaction. One call forwards
/// the message, and one takes its rows to the collector.
const CALLS: f64 = 10.0;
/// The counts are the medians of this many messages, so that unrelated work does not affect them.
const MESSAGES: u8 = 9;

/// A receiver that takes as long to reply as a remote one.
struct Distant;

impl Observer for Distant {
    fn arrived(&self, _: u32, _: &Received) -> (Duration, String) {
        (Duration::from_millis(50), "250 2.0.0 taken".to_owned())
    }
}

async fn counts(cluster: &Cluster) -> Result<Counts> {
    let mut pages = Vec::new();
    for number in cluster.all() {
        pages.push(cluster.node(number)?.get_health("/metrics").await?);
    }
    Counts::of(&pages).context("the nodes have no counters")
}

/// The cost of one message, until every node has written its delivery to the accounting file.
async fn cost_of_message(cluster: &Cluster, number: u8) -> Result<Counts> {
    let (earlier, to) = (counts(cluster).await?, format!("u{number}@x.example"));
    cluster.submit_to(number % 3, &to).await?;
    for node in cluster.all() {
        cluster.node(node)?.row("d", &to).await?;
    }
    Ok(counts(cluster).await?.per_message(earlier, 1))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_message_stays_within_its_budget() -> Result<()> {
    let behaviour =
        Behaviour { observer: Some(Arc::new(Distant)), ..Behaviour::new(Tls::NotOffered) };
    let (directory, sink) = (TempDir::new()?, Sink::start(behaviour).await?);
    let shared = format!(
        "health-listener 127.0.0.1:0\n<source 127.0.0.0/8>\n always-allow-relaying yes\n</source>\n\
         <acct-file acct.csv>\n records r, d\n</acct-file>\n\
         <domain *>\n smtp-hosts [127.0.0.1]:{}\n</domain>\n",
        sink.address.port()
    );
    let cluster = Cluster::bootstrap(ClusterSpec::steady(3, directory.path(), shared)).await?;
    cluster.settle_leaders().await?;
    let mut costs = Vec::new();
    for number in 0..MESSAGES {
        costs.push(cost_of_message(&cluster, number).await?);
    }
    let median = |of: fn(&Counts) -> f64| {
        let mut values: Vec<f64> = costs.iter().map(of).collect();
        values.sort_by(f64::total_cmp);
        values[values.len() / 2]
    };
    // The lower bounds check the counters: a majority must store the submission and the result.
    ensure!((4.0..=ENTRIES).contains(&median(|it| it.entries)), "{costs:#?}");
    ensure!((4.0..=SYNCS).contains(&median(|it| it.syncs)), "{costs:#?}");
    ensure!((2.0..=CALLS).contains(&median(|it| it.calls)), "{costs:#?}");
    Ok(())
}
