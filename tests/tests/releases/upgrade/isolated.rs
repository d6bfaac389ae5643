//! Runs the upgrade of a cluster with floating addresses, which need namespaces of their own.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use convoy_tests::isolation;
use convoy_tests::network::Network;
use convoy_tests::topology::Topology;
use tokio::time::timeout;

use super::rolling;

/// The upgrade fails if it takes longer than this. Every wait within it has a shorter timeout.
const TIME_LIMIT: Duration = Duration::from_secs(2400);
/// The variable that is set for the isolated process.
const ISOLATED: &str = "CONVOY_ISOLATED";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs released binaries and root: make upgrade-test"]
async fn a_cluster_is_upgraded_under_load() -> Result<()> {
    // The test runs itself again in isolation.
    if std::env::var_os(ISOLATED).is_some() {
        isolation::prepare().await?;
        let network = Network::with_base([192, 0, 2])?;
        return rolling::upgrade_cluster(Topology::Namespaces(network)).await;
    }
    let test = "upgrade::isolated::a_cluster_is_upgraded_under_load";
    let mut command = isolation::command(&std::env::current_exe()?);
    command.args(["--ignored", "--nocapture", "--exact", test]).env(ISOLATED, "1");
    let ended = command.stdout(Stdio::piped()).spawn()?.wait_with_output();
    let output = timeout(TIME_LIMIT, ended).await.context("the upgrade timed out")??;
    let said = String::from_utf8_lossy(&output.stdout);
    ensure!(output.status.success() && said.contains(" 1 passed"), "{}: {said}", output.status);
    print!("{said}");
    Ok(())
}
