//! File damage on one of three nodes: the node must report the file and repair itself from its
//! peers.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tokio::time::{Instant, sleep};

use super::setup::CellFixture;
use super::{Corruption, File};
use crate::invariants::CheckResult;
use crate::node::eventually;

/// The timeout for a repair. It is longer than the recovery target, so that a slow repair is still
/// measured instead of timing out.
const REPAIR_TIME: Duration = Duration::from_secs(180);
const POLL: Duration = Duration::from_millis(200);

pub(super) async fn run(
    stage: &mut CellFixture,
    file: File,
    fault: Corruption,
) -> Result<CheckResult> {
    let cluster = &stage.test_run.cluster;
    cluster.wait_redundant().await?;
    let node = cluster.wait_leader("p0").await?;
    if matches!(file, File::Accounting | File::Ledger) {
        let directory = &cluster.member(node).directory;
        let has_rows =
            async || crate::test_run::read(directory).ok().filter(|rows| !rows.is_empty());
        eventually("accounting rows on the node", has_rows).await?;
    }
    let damaged = stage.damage(node, file, fault).await?;

    let started = Instant::now();
    stage.test_run.cluster.restart(node).await?;
    stage.check_named(node, &damaged).await?;
    while let Err(why) = check_repaired(stage, node).await {
        ensure!(!stage.test_run.cluster.has_ended(node)?, "the damaged node has exited");
        if started.elapsed() > REPAIR_TIME {
            return Err(why);
        }
        sleep(POLL).await;
    }
    stage.wait_redundant(started).await?;
    stage.deliver_from(node).await.with_context(|| format!("after the repair of {}", damaged.name))
}

async fn check_repaired(stage: &CellFixture, node: u8) -> Result<()> {
    for record in stage.damage_records(node).await? {
        ensure!(record["repair"] == "repaired", "the damage is not repaired: {record}");
    }
    Ok(())
}
