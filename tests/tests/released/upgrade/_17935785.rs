//! The upgrade from release 0.5.0, which has format 5.

use anyhow::Result;

use super::isolated::upgrade_cluster;
use super::rolling::{Release, upgrade_single_node};

const RELEASE: Release = Release { printed: "0.5.0", format: 5 };

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs released binaries and root: make upgrade-test"]
async fn a_released_cluster_is_upgraded_under_load() -> Result<()> {
    upgrade_cluster(RELEASE, module_path!()).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs released binaries: make upgrade-test"]
async fn a_single_node_can_be_rolled_back_until_the_upgrade_is_finished() -> Result<()> {
    upgrade_single_node("", env!("CARGO_PKG_VERSION")).await
}
