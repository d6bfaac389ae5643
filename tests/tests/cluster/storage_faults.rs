//! A short subset of the storage fault matrix of `make chaos`.

use anyhow::{Result, anyhow, ensure};
use convoy_tests::chaos::storage::{Cell, Corruption, File, Interruption, Phase, Role, Signal};

async fn check(cell: Cell) -> Result<()> {
    let judgement = cell.run(0).await.check.map_err(|why| anyhow!("{}: {why}", cell.name()))?;
    let broken: Vec<_> = judgement.violations.iter().map(ToString::to_string).collect();
    ensure!(broken.is_empty(), "{}\n{:?}", broken.join("\n"), judgement.counts);
    ensure!(
        judgement.counts.delivered > 100,
        "too little mail was delivered: {:?}",
        judgement.counts
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_with_a_flipped_bit_in_its_log_is_salvaged() -> Result<()> {
    check(Cell::Single(File::Log, Corruption::Flip)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_bounces_a_damaged_body_and_delivers_the_rest() -> Result<()> {
    check(Cell::Single(File::Blob, Corruption::Flip)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_restores_a_deleted_identity() -> Result<()> {
    check(Cell::Single(File::Identity, Corruption::Delete)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_with_a_truncated_log_is_rebuilt_from_its_peers() -> Result<()> {
    check(Cell::Replicated(File::Log, Corruption::Truncate)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_with_a_zeroed_page_in_a_table_is_rebuilt_from_its_peers() -> Result<()> {
    check(Cell::Replicated(File::Table, Corruption::Zero)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_fetches_a_damaged_body() -> Result<()> {
    check(Cell::Replicated(File::Blob, Corruption::Flip)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_former_leader_is_stopped_halfway_through_a_snapshot() -> Result<()> {
    check(Cell::Snapshot(Interruption(Role::FormerLeader, Phase::Transfer, Signal::Stop))).await
}
