//! Runs the upgrade of a release with floating addresses, which need namespaces of their own.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use convoy_tests::isolation;
use convoy_tests::network::Network;
use convoy_tests::topology::Topology;
use tokio::time::timeout;

use super::rolling::{self, Release};

/// The upgrade fails if it takes longer than this. Every wait within it has a shorter timeout.
const TIME_LIMIT: Duration = Duration::from_secs(2400);
/// The variable that is set for the isolated process.
const ISOLATED: &str = "CONVOY_ISOLATED";

/// Runs the upgrade test of the module `module_path` again in isolation, where it upgrades a cluster.
pub(super) async fn upgrade_cluster(release: Release, module_path: &str) -> Result<()> {
    if std::env::var_os(ISOLATED).is_some() {
        isolation::prepare().await?;
        let network = Network::with_base([192, 0, 2])?;
        return rolling::upgrade_cluster(release, Topology::Namespaces(network)).await;
    }
    let (_, module) = module_path.split_once("::").context("the module has no path")?;
    let test = format!("{module}::a_released_cluster_is_upgraded_under_load");
    let mut command = isolation::command(&std::env::current_exe()?);
    command.args(["--ignored", "--nocapture", "--exact", &test]).env(ISOLATED, "1");
    let ended = command.stdout(Stdio::piped()).spawn()?.wait_with_output();
    let output = timeout(TIME_LIMIT, ended).await.context("the upgrade timed out")??;
    let said = String::from_utf8_lossy(&output.stdout);
    ensure!(output.status.success() && said.contains(" 1 passed"), "{}: {said}", output.status);
    print!("{said}");
    Ok(())
}
