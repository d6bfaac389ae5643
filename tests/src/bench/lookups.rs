//! The benchmarks of the message history: what it costs, and how long its lookups take.

use anyhow::{Result, ensure};
use tokio::time::Instant;

use super::flow::Workload;
use super::objects::{compare, node_directory};
use super::results::{Metric, Sample};
use super::source::send;
use super::testbed::Testbed;
use crate::node::{eventually, json};

/// Measures the throughput relative to a second instance that keeps no history.
pub(super) async fn history_cost(stage: &Testbed<'_>, workload: &Workload) -> Result<Sample> {
    let load = |stage: &Testbed<'_>| stage.load(workload);
    let compared = async |baseline: &mut Testbed<'_>| compare(stage, baseline, load).await;
    stage.run_second_instance(&Workload { lines: "history no", ..workload.clone() }, compared).await
}

/// Delivers the workload, and then searches the history for the oldest, a middle and the newest
/// message, and for mail that does not exist.
pub(super) async fn delivered(stage: &Testbed<'_>, workload: &Workload) -> Result<Sample> {
    let numbers = fill(stage, workload).await?;
    stage.counters.wait_delivered().await?;
    let mut worst = search(stage, &["history", "--sender", "bench@client.example"], 20).await?;
    worst = worst.max(search(stage, &["history", "--rcpt", "nobody@example.org"], 0).await?);
    for number in numbers {
        let (rcpt, id) = (address(number), format!("{number}@client.example"));
        worst = worst.max(search(stage, &["history", "--rcpt", &rcpt], 1).await?);
        worst = worst.max(search(stage, &["history", "--message-id", &id], 1).await?);
    }
    Ok(Sample { metrics: [(Metric::Lookup, worst)].into(), ..Sample::default() })
}

/// Queues the workload, and then lists single recipients.
pub(super) async fn queued(stage: &Testbed<'_>, workload: &Workload) -> Result<Sample> {
    stage.target.set_closed(true);
    let mut worst = 0.0f64;
    for number in fill(stage, workload).await? {
        worst = worst.max(search(stage, &["list", "--rcpt", &address(number)], 1).await?);
    }
    stage.counters.leave_queued(stage.counters.allocated());
    Ok(Sample { metrics: [(Metric::Lookup, worst)].into(), ..Sample::default() })
}

/// Submits the workload and waits until the history has it. Returns the recipients to look for.
async fn fill(stage: &Testbed<'_>, workload: &Workload) -> Result<[u32; 3]> {
    send(stage.load(workload)?, &stage.counters).await?;
    let last = stage.counters.allocated() - 1;
    let arguments = ["history", "--rcpt", &address(last)];
    eventually("the last recipient", async || search(stage, &arguments, 1).await.ok()).await?;
    Ok([0, last / 2, last - 1])
}

fn address(number: u32) -> String {
    format!("m{number}@d0.bench.example")
}

/// The milliseconds that a run of `mtactl` takes to find the `expected` number of recipients.
async fn search(stage: &Testbed<'_>, arguments: &[&str], expected: usize) -> Result<f64> {
    let began = Instant::now();
    let reply = json(node_directory(stage)?, arguments).await?;
    let took = began.elapsed();
    let found = reply["recipient"].as_array().map_or(0, Vec::len);
    ensure!(found == expected, "{arguments:?} found {found} recipients, not {expected}");
    Ok(took.as_secs_f64() * 1000.0)
}
