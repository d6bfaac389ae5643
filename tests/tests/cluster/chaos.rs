//! A short subset of `make chaos`: three real nodes under continuous load must maintain the
//! invariants through a kill, a drain and the loss of a disk.

use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use convoy_tests::chaos::{NodeSelector, Options, Outcome, Scenario, Step, run};

/// A low rate, so that the tests also pass on slow machines.
pub(crate) const OPTIONS: Options = Options { rate: 10.0, idle: Duration::ZERO, ..Options::new(1) };

const DISRUPTED: Scenario = Scenario::new(
    "test-disrupted",
    "a leader is killed, another one drained, a third loses its disk",
    &[
        Step::Wait(2_000),
        Step::Kill(NodeSelector::Leader),
        Step::Wait(1_000),
        Step::Restart,
        Step::Healthy,
        Step::Drain(NodeSelector::Leader),
        Step::Wait(1_000),
        Step::Undrain,
        Step::Healthy,
        Step::Replace(NodeSelector::Follower),
        Step::Healthy,
    ],
);

pub(crate) fn check(outcome: &Outcome) -> Result<()> {
    let name = &outcome.name;
    let judgement = outcome.check.as_ref().map_err(|why| anyhow!("{name}: {why}"))?;
    let broken: Vec<_> = judgement.violations.iter().map(ToString::to_string).collect();
    ensure!(broken.is_empty(), "{name}: {}\n{:?}", broken.join("\n"), judgement.counts);
    ensure!(
        judgement.counts.accepted > 20,
        "{name}: too little mail was accepted: {:?}",
        judgement.counts
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kill_a_drain_and_a_lost_disk_lose_no_mail() -> Result<()> {
    let outcome = run(&DISRUPTED, OPTIONS).await.map_err(anyhow::Error::msg)?;
    check(&outcome)?;
    ensure!(outcome.drains.len() == 1, "the drain was not measured");
    Ok(())
}
