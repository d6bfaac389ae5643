//! The benchmark of reports: how long they take over 30 days, and how large their table is.

use std::path::Path;

use anyhow::{Result, ensure};
use convoy_state::outcomes::layout;
use tokio::time::Instant;

use super::flow::{MIB, Workload};
use super::objects::node_directory;
use super::results::{Metric, Sample};
use super::testbed::Testbed;
use crate::node::mtactl;
use crate::outcomes::{Generator, wait_for_report};

const DAYS: u32 = 30;

const QUESTIONS: [&str; 7] = [
    "--since 30d --by provider",
    "--since 30d --provider yahoo.com --outcome deferred --by day,source",
    "--since 5d --provider yahoo.com --outcome deferred --by hour,source",
    "--since 30d --tenant shop --provider outlook.com --outcome bounced --by reply --maxitems 10",
    "--since 15d --compare --by provider",
    "--since 30d --provider gmail.com --transactional yes --times",
    "--since 30d --until yesterday --time-zone +05:45 --by tenant",
];
/// No projection but the most detailed one has these labels, so every tenant's cells are read.
const FULL_SCAN: &str = "--since 30d --provider yahoo.com --by tenant,reply --maxitems 100";

/// Restores a month of generated outcomes, checks their sum, and times reports on them.
pub(super) async fn reports(stage: &Testbed<'_>, workload: &Workload) -> Result<Sample> {
    let (node, tenants, began) = (node_directory(stage)?, workload.tenants, Instant::now());
    let (sources, providers) = (tenants / 50, tenants / 5);
    let generator = Generator { tenants, sources, providers, days: DAYS, repeats: true };
    let generated = Box::pin(generator.restore(node)).await?;
    let load_time = began.elapsed();
    let all = "--since 40d --outcome accepted --by outcome";
    wait_for_report(node, all, "accepted", &generated.accepted.to_string()).await?;
    let mut slowest = 0.0f64;
    for question in QUESTIONS {
        slowest = slowest.max(time(node, question).await?);
    }
    let full_scan = time(node, FULL_SCAN).await?;
    let metrics = [
        (Metric::LoadTime, load_time.as_secs_f64()),
        (Metric::Report, slowest),
        (Metric::FullScan, full_scan),
        (Metric::Cells, generated.cells as f64 / f64::from(tenants * DAYS)),
        (Metric::TableSize, generated.bytes as f64 / MIB),
        (Metric::TableBound, layout::max_bytes(tenants.into(), DAYS) as f64 / MIB),
    ];
    Ok(Sample { metrics: metrics.into(), ..Sample::default() })
}

/// The median of three runs of `mtactl report`, in milliseconds.
async fn time(node: &Path, question: &str) -> Result<f64> {
    let arguments: Vec<&str> = ["report", "--csv"].into_iter().chain(question.split(' ')).collect();
    let (mut times, mut rows) = ([0.0; 3], 0);
    for time in &mut times {
        let began = Instant::now();
        let csv = mtactl(node, &arguments).await?;
        *time = began.elapsed().as_secs_f64() * 1000.0;
        rows = csv.lines().skip(1).count();
        ensure!(rows > 0, "report {question} has no rows");
    }
    times.sort_by(f64::total_cmp);
    eprintln!("{:7.0} ms {rows:7} rows  report {question}", times[1]);
    Ok(times[1])
}
