//! A short subset of the scenarios `broken-*` of `make chaos`: the other nodes must do the job of a
//! node that still runs, but has lost something that it depends on.

use anyhow::Result;
use convoy_tests::chaos::FaultKind::{FilterDown, Resolver, Uplink};
use convoy_tests::chaos::NodeSelector::{Leader, ListenerOwner, Next};
use convoy_tests::chaos::Step::{Begin, Inject, Wait};
use convoy_tests::chaos::{Floating, Options, Scenario, Step, run};
use convoy_tests::dns::Failure;
use convoy_tests::network::Loss;
use convoy_tests::simulated;

use crate::chaos::check;

/// Three messages per second, because the mail belongs to a tenant.
const OPTIONS: Options = Options { rate: 6.0, ..Options::new(1) };

async fn run_and_check(scenario: Scenario) -> Result<()> {
    check(&run(&scenario, OPTIONS).await.map_err(anyhow::Error::msg)?)
}

#[tokio::test]
async fn mail_leaves_although_a_leader_has_lost_its_uplink() -> Result<()> {
    simulated!();
    const STEPS: &[Step] = &[Wait(2_000), Inject(Uplink(Loss::Dropped), Leader)];
    run_and_check(Scenario::of_services("test-uplink", "", STEPS)).await
}

#[tokio::test]
async fn mail_waits_for_no_retry_although_a_leaders_firewall_resets_its_connections() -> Result<()>
{
    simulated!();
    const STEPS: &[Step] = &[Wait(4_000), Inject(Uplink(Loss::Reset), Leader)];
    run_and_check(Scenario::of_services("test-reset", "", STEPS)).await
}

#[tokio::test]
async fn mail_flows_while_one_node_has_no_filter_and_another_no_resolver() -> Result<()> {
    simulated!();
    const STEPS: &[Step] = &[
        Wait(2_000),
        Begin(FilterDown, ListenerOwner),
        Inject(Resolver(Failure::ServFail), Next(1)),
    ];
    run_and_check(Scenario::of_services("test-services", "", STEPS).floating(Floating::Listener))
        .await
}
