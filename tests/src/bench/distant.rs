//! The benchmark of a distant provider that allows few connections. Round trips limit the rate
//! there, so it shows whether a setting turns off the pipelining of consecutive messages.

use anyhow::{Context, Result};

use super::flow::{Workload, flow};
use super::results::{Metric, Sample};
use super::testbed::Testbed;

/// The lines that keep Convoy to the provider's limit.
const BARE: &str = "<domain *>\n max-smtp-out 5\n</domain>";
/// The same, with a source address and shaping.
pub(super) const SHAPED: &str =
    "smtp-source-host 127.0.0.1\n<domain *>\n max-smtp-out 5\n adaptive-shaping yes\n</domain>";

/// Measures the workload, and then a second system without its source address, shaping and rate
/// limit.
pub(super) async fn distant(stage: &Testbed<'_>, workload: &Workload) -> Result<Sample> {
    let rate = |sample: Sample| sample.metrics.get(&Metric::Rate).copied().context("no rate");
    let shaped = rate(flow(stage, workload).await?)?;
    let bare = Workload { lines: BARE, rate_limit: None, ..workload.clone() };
    let second = stage.run_second_instance(&bare, async |second| flow(second, &bare).await);
    let bare = rate(Box::pin(second).await?)?;
    let metrics = [
        (Metric::Rate, shaped),
        (Metric::BareRate, bare),
        (Metric::BaselineRate, 100.0 * shaped / bare),
    ];
    Ok(Sample { metrics: metrics.into(), ..Sample::default() })
}
