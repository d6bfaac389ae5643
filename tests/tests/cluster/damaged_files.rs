//! Tests of damaged identity and accounting files: what a node reports, and what a cluster repairs.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use convoy_tests::cluster::{Cluster, ClusterSpec};
use convoy_tests::node::{Node, eventually};
use convoy_tests::rows;
use serde_json::Value;
use tempfile::TempDir;

const SHARED: &str = "<source 0/0>\n always-allow-relaying yes\n</source>\n\
                      <acct-file acct.csv>\n records d\n</acct-file>\n\
                      <domain *>\n type discard\n</domain>\n";

#[derive(Clone, Copy, Debug)]
enum Corruption {
    BitFlip,
    ZeroedPage,
    Truncation,
    Deletion,
}

impl Corruption {
    const ALL: [Self; 4] = [Self::BitFlip, Self::ZeroedPage, Self::Truncation, Self::Deletion];

    fn apply(self, path: &Path) -> Result<()> {
        let mut bytes = fs::read(path).with_context(|| path.display().to_string())?;
        let middle = bytes.len() / 2;
        match self {
            Self::BitFlip => bytes[middle] ^= 1,
            Self::ZeroedPage => bytes.iter_mut().take(4096).for_each(|byte| *byte = 0),
            Self::Truncation => bytes.truncate(middle),
            Self::Deletion => return Ok(fs::remove_file(path)?),
        }
        Ok(fs::write(path, bytes)?)
    }
}

/// Whether the status lists this file of this node with this repair state.
fn lists(status: &Value, node: &str, path: &Path, repair: &str) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    status["damage"].as_array().into_iter().flatten().any(|entry| {
        let is_file = entry["path"].as_str().is_some_and(|path| path.ends_with(&*name));
        is_file && entry["node"] == node && entry["repair"] == repair
    })
}

fn newest_file(directory: &Path) -> Result<PathBuf> {
    rows::files(directory, "acct")?.pop().context("there is no accounting file")
}

/// Waits until the running nodes have the same accounting files with `count` rows.
async fn same_files(cluster: &Cluster, count: usize) -> Result<()> {
    let directories: Vec<_> =
        cluster.all_running().into_iter().map(|n| cluster.member(n).directory.clone()).collect();
    let contents = |directory: &PathBuf| -> Option<Vec<Vec<u8>>> {
        rows::files(directory, "acct").ok()?.iter().map(|path| fs::read(path).ok()).collect()
    };
    eventually("equal accounting files", async || {
        let first = contents(&directories[0])?;
        let equal = directories.iter().all(|one| contents(one).as_ref() == Some(&first));
        (equal && rows::read(&directories[0], "acct").ok()?.len() == count).then_some(())
    })
    .await
    .with_context(|| cluster.logs())
}

async fn wait_listed(cluster: &Cluster, number: u8, path: &Path, repair: &str) -> Result<()> {
    let node = &cluster.member(number).id;
    eventually(&format!("{} to be {repair}", path.display()), async || {
        lists(&cluster.json(0, &["status"]).await.ok()?, node, path, repair).then_some(())
    })
    .await
    .with_context(|| cluster.logs())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_repairs_identity_and_accounting_files() -> Result<()> {
    let directory = TempDir::new()?;
    let mut cluster =
        Cluster::bootstrap(ClusterSpec::steady(3, directory.path(), SHARED.to_owned())).await?;
    let home = cluster.member(1).directory.clone();
    cluster.submit_to(0, "first@example.com").await?;
    let identities = ["node.pem", "authority.pem", "identity.copy", "identity.json"];
    for (round, (fault, identity)) in Corruption::ALL.into_iter().zip(identities).enumerate() {
        same_files(&cluster, round + 1).await?;
        cluster.terminate(1).await?;
        let ledger = home.join(format!("spool/accounting/ledger.{}", round % 2));
        let paths = [newest_file(&home)?, ledger, home.join("spool/cluster").join(identity)];
        paths.iter().try_for_each(|path| fault.apply(path))?;
        // Give the node a row to append before it repairs the file.
        cluster.submit_to(0, &format!("r{round}@example.com")).await?;
        same_files(&cluster, round + 2).await?;
        cluster.restart(1).await?;
        for path in &paths {
            wait_listed(&cluster, 1, path, "repaired").await.context(format!("{fault:?}"))?;
        }
        cluster.wait_healthy().await?;
    }
    same_files(&cluster, 5).await?;

    // The background scrub detects damage on an idle node.
    let idle = newest_file(&cluster.member(2).directory)?;
    Corruption::Deletion.apply(&idle)?;
    wait_listed(&cluster, 2, &idle, "repaired").await?;
    same_files(&cluster, 5).await?;

    for number in cluster.all() {
        Corruption::BitFlip.apply(&newest_file(&cluster.member(number).directory)?)?;
    }
    wait_listed(&cluster, 2, &idle, "lost").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_reports_lost_files_and_keeps_running() -> Result<()> {
    let directory = TempDir::new()?;
    let config = format!("smtp-listener 127.0.0.1:0\nhealth-listener 127.0.0.1:0\n{SHARED}");
    let node = Node::start(directory.path(), &config).await?;
    node.submit("before@example.com", "").await?;
    node.row("d", "before@example.com").await?;
    node.mtactl(&["audit"]).await?;
    node.stop().await?;
    let (file, journal) = (newest_file(directory.path())?, directory.path().join("spool/in-doubt"));
    Corruption::Deletion.apply(&file)?;
    fs::write(&journal, [7; 96])?;

    let node = Node::restart(directory.path()).await?;
    let status = node.json(&["status"]).await?;
    ensure!(
        lists(&status, "n1", &file, "lost") && lists(&status, "n1", &journal, "lost"),
        "{status}"
    );
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    let audit = node.mtactl(&["audit"]).await.err().context("the audit passed")?.to_string();
    for text in [node.mtactl(&["status"]).await?, audit, node.log()] {
        ensure!(text.contains(&format!("{name}: the file is missing")), "{text}");
    }
    let metrics = node.get_health("/metrics").await?;
    ensure!(metrics.contains(&format!("{name}\",state=\"lost\"}} 1")), "{metrics}");
    node.submit("after@example.com", "").await?;
    node.row("d", "after@example.com").await?;
    node.stop().await
}
