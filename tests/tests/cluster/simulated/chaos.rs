//! Three nodes under continuous load must maintain the invariants through a network partition, a
//! wrong clock and a hung disk.

use anyhow::Result;
use convoy_tests::chaos::{FaultKind, Needs, NodeSelector, Scenario, Step, run};
use convoy_tests::shim::{DAY_MS, Hang};
use convoy_tests::simulated;

use crate::chaos::{OPTIONS, check};

const PARTITIONED: Scenario = Scenario::new(
    "test-parted",
    "a leader is partitioned from the other two nodes",
    &[
        Step::Wait(2_000),
        Step::Begin(FaultKind::Isolated, NodeSelector::Leader),
        Step::Wait(4_000),
        Step::End,
    ],
)
.needs(Needs::Namespaces);

const FAULTY_MACHINES: Scenario = Scenario::of_machines(
    "test-machines",
    "the collector's clock is wrong while mail is deferred, then the next collector's disk hangs",
    Needs::Shim,
    &[
        Step::Begin(FaultKind::Deferrals, NodeSelector::Leader),
        Step::Wait(2_000),
        Step::Inject(FaultKind::Clock(9 * DAY_MS), NodeSelector::Collector),
        Step::Inject(FaultKind::HungDisk(Hang::Syncs, ""), NodeSelector::Collector),
    ],
);

#[tokio::test]
async fn a_leader_without_a_majority_accepts_nothing_and_nothing_is_lost() -> Result<()> {
    simulated!();
    check(&run(&PARTITIONED, OPTIONS).await.map_err(anyhow::Error::msg)?)
}

#[tokio::test]
async fn a_wrong_clock_and_a_hung_disk_harm_no_other_node() -> Result<()> {
    simulated!();
    check(&run(&FAULTY_MACHINES, OPTIONS).await.map_err(anyhow::Error::msg)?)
}
