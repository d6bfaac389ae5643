//! The cost of a message when the mail is spread over many virtual MTAs.
//!
//! Virtual MTAs with different addresses cannot share connections, so spread mail needs far more of
//! them. The cost of a connection is therefore measured too, and subtracted on both sides.

use std::path::Path;

use anyhow::{Context, Result, ensure};

use super::flow::{Workload, flow};
use super::results::{Metric, Sample};
use super::source::Amount;
use super::testbed::Testbed;
use crate::many_virtual_mtas;

const CONNECTION_EACH: &str = "<domain *>\n max-msg-per-connection 1\n</domain>";
const SIGNATURES: &str = "convoy_dkim_signatures_total{result=\"made\"} ";

/// Writes the customers' files, and returns the lines for Convoy's configuration.
pub(super) fn lines(directory: &Path, count: u32) -> Result<String> {
    let include = many_virtual_mtas::write(directory, count)?;
    Ok(include + "<source 0/0>\n process-x-virtual-mta yes\n</source>\n")
}

/// Measures the workload between two runs of a system with one virtual MTA, and then a third system
/// with one virtual MTA that opens a connection for each message.
pub(super) async fn spread(stage: &Testbed<'_>, workload: &Workload) -> Result<Sample> {
    let Amount::Messages(messages) = workload.amount else {
        anyhow::bail!("the scenario needs --messages instead of --seconds");
    };
    let cost = |sample: &Sample| {
        let get = |metric| sample.metrics.get(&metric).copied().context("a figure is missing");
        anyhow::Ok((get(Metric::Cpu)?, get(Metric::Connections)? / f64::from(messages)))
    };
    let one = Workload { virtual_mtas: 1, ..workload.clone() };
    let mut baseline = (0.0, 0.0);
    let around = async |second: &mut Testbed<'_>| {
        let before = cost(&signed_flow(second, &one).await?)?;
        let sample = signed_flow(stage, workload).await?;
        let after = cost(&signed_flow(second, &one).await?)?;
        baseline = (before.0.midpoint(after.0), before.1.midpoint(after.1));
        Ok(sample)
    };
    let mut sample = Box::pin(stage.run_second_instance(&one, around)).await?;
    let each = Workload { lines: CONNECTION_EACH, ..one };
    let play = async |second: &mut Testbed<'_>| signed_flow(second, &each).await;
    let reconnecting = cost(&Box::pin(stage.run_second_instance(&each, play)).await?)?;
    let (connection, percent) = compare(cost(&sample)?, baseline, reconnecting);
    sample.metrics.extend([(Metric::ConnectionCpu, connection), (Metric::SpreadCpu, percent)]);
    Ok(sample)
}

/// The CPU time of a connection, and that of `many` in percent of `one` without their connections.
/// Each argument is the CPU time and the number of connections per message.
fn compare(many: (f64, f64), one: (f64, f64), reconnecting: (f64, f64)) -> (f64, f64) {
    let connection = (reconnecting.0 - one.0) / (reconnecting.1 - one.1);
    let net = |(cpu, connections): (f64, f64)| connections.mul_add(-connection, cpu);
    (connection, 100.0 * net(many) / net(one))
}

/// The target does not know the customers' keys, so the nodes' counts must show the signatures.
async fn signed_flow(stage: &Testbed<'_>, workload: &Workload) -> Result<Sample> {
    let sample = flow(stage, workload).await?;
    let pages = stage.running.metrics().await?;
    let lines = pages.iter().flat_map(|page| page.lines());
    let made: u32 = lines.filter_map(|it| it.strip_prefix(SIGNATURES)?.parse::<u32>().ok()).sum();
    let sent = stage.counters.allocated();
    ensure!(made >= sent, "only {made} of {sent} messages were signed");
    Ok(sample)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_do_not_count_on_either_side() {
        let (connection, percent) = compare((270.0, 0.75), (150.0, 0.25), (300.0, 1.0));
        assert_eq!([connection, percent].map(|it| format!("{it:.0}")), ["200", "120"]);
    }
}
