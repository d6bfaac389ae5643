//! The rolling upgrade from release 0.1.0, which raises the format from 1 to 2.

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use convoy_tests::load::Source;
use convoy_tests::test_run::TestRun;
use tempfile::TempDir;

use super::{
    FINISH, check_all_mail, check_mail_flows, load, replace_binary, start_released_cluster,
};
use crate::released;

/// Replaces a node's binary. Then checks that mail flows with that node as leader, and with another
/// node as leader.
async fn install(
    trial: &mut TestRun,
    source: &Source,
    node: u8,
    mtad: Option<PathBuf>,
) -> Result<()> {
    replace_binary(trial, node, mtad).await?;
    check_mail_flows(trial, source, node).await?;
    check_mail_flows(trial, source, (node + 1) % 3).await
}

async fn upgrade(trial: &mut TestRun, source: Source) -> Result<()> {
    check_mail_flows(trial, &source, 0).await?;
    install(trial, &source, 2, None).await?;
    let refused = trial.cluster.mtactl(2, &FINISH).await;
    let said = refused.err().context("the upgrade was finished with old members")?.to_string();
    ensure!(said.contains("n1 is too old"), "{said}");
    install(trial, &source, 2, Some(released("mtad")?)).await.context("rolling back")?;
    for node in [2, 1, 0] {
        install(trial, &source, node, None).await.with_context(|| format!("node {node}"))?;
    }
    let finished = trial.cluster.json(0, &FINISH).await?;
    ensure!(finished["raised"] == true && finished["level"] == 2, "{finished}");
    check_mail_flows(trial, &source, 2).await?;
    check_all_mail(trial, source).await?;

    trial.cluster.terminate(1).await?;
    let refused = trial.cluster.restart_as(1, Some(released("mtad")?)).await;
    let said = format!("{:#}", refused.err().context("the released mtad opened format 2")?);
    ensure!(said.contains("is in format 2"), "{said}");
    trial.cluster.restart_as(1, None).await?;
    trial.cluster.wait_redundant().await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs released binaries: make upgrade-test"]
async fn a_released_cluster_is_upgraded_under_load() -> Result<()> {
    let directory = TempDir::new()?;
    let mut trial = start_released_cluster(directory.path(), "", "").await?;
    let source = trial.send(load(&trial));
    let upgraded = upgrade(&mut trial, source).await;
    upgraded.with_context(|| trial.cluster.logs())
}
