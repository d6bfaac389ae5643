//! The rolling upgrade from release 0.1.0, which has format 1.

use std::path::PathBuf;

use anyhow::{Context, Result};
use convoy_tests::load::Source;
use convoy_tests::test_run::TestRun;
use convoy_tests::topology::Topology;
use tempfile::TempDir;

use super::{
    check_all_mail, check_cannot_finish, check_mail_flows, check_no_rollback, finish, load,
    replace_binary, start_released_cluster,
};
use crate::released;

/// Replaces a node's binary. Then checks that mail flows with that node as leader, and with another
/// node as leader.
async fn install(
    test_run: &mut TestRun,
    source: &Source,
    node: u8,
    mtad: Option<PathBuf>,
) -> Result<()> {
    replace_binary(test_run, node, mtad).await?;
    check_mail_flows(test_run, source, node).await?;
    check_mail_flows(test_run, source, (node + 1) % 3).await
}

async fn upgrade(test_run: &mut TestRun, source: Source) -> Result<()> {
    check_mail_flows(test_run, &source, 0).await?;
    install(test_run, &source, 2, None).await?;
    check_cannot_finish(test_run, 2).await?;
    install(test_run, &source, 2, Some(released("mtad")?)).await.context("rolling back")?;
    for node in [2, 1, 0] {
        install(test_run, &source, node, None).await.with_context(|| format!("node {node}"))?;
    }
    finish(test_run).await?;
    check_mail_flows(test_run, &source, 2).await?;
    check_all_mail(test_run, source).await?;
    check_no_rollback(test_run).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs released binaries: make upgrade-test"]
async fn a_released_cluster_is_upgraded_under_load() -> Result<()> {
    let directory = TempDir::new()?;
    let mut test_run =
        start_released_cluster(Topology::loopback(), directory.path(), "", "").await?;
    let source = test_run.send(load(&test_run));
    let upgraded = upgrade(&mut test_run, source).await;
    upgraded.with_context(|| test_run.cluster.logs())
}
