//! A short form of the scenario `maintenance` of `make chaos`.

use anyhow::{Result, bail, ensure};
use convoy_tests::chaos::{Maintenance, Options, Scenario, Slowness, Task, run};
use convoy_tests::simulated;

use crate::chaos::check;

/// Three messages per second.
const OPTIONS: Options = Options { rate: 10.0, ..Options::new(1) };

#[tokio::test]
async fn a_restart_with_a_slow_client_and_a_slow_receiver_disturbs_no_other_mail() -> Result<()> {
    simulated!();
    let plan = Maintenance { tasks: &[Task::RestartListenerOwner], slowness: Slowness::OneOfEach };
    let outcome = run(&Scenario::of_maintenance("test-restart", "", plan), OPTIONS).await;
    let outcome = outcome.map_err(anyhow::Error::msg)?;
    check(&outcome)?;
    let [pauses] = outcome.pauses.as_slice() else { bail!("the restart was not measured") };
    ensure!(pauses.cuts > 0, "the restart met no slow session: {pauses}");
    Ok(())
}
