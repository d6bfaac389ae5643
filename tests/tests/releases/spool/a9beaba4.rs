//! The spool of release 0.2.0, in format 2. Besides the mail of every fixture, it has two
//! customers.

use anyhow::Result;
use tempfile::TempDir;

use super::recovery::Archive;
use super::{close, customers, deliver_mail, open};

const ARCHIVE: Archive = Archive { path: "fixtures/recovery-a9beaba4.tar.xz", format: 2 };
const FIXTURE: &str = "fixtures/spool-a9beaba4.tar.xz";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "rewrites the fixture with released binaries: make released-spool"]
async fn write_the_released_spool() -> Result<()> {
    let directory = TempDir::new()?;
    customers::write(directory.path(), "", "").await?.archive(FIXTURE, &[customers::FILE]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_released_spool_opens_with_its_mail_objects_history_and_shared_bodies() -> Result<()> {
    let directory = TempDir::new()?;
    let own = customers::node_config(directory.path()).await?;
    let (node, sink) = open(FIXTURE, directory.path(), &own).await?;
    deliver_mail(&node, &sink).await?;
    customers::check(&node, &sink).await?;
    close(node).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "rewrites the fixture with released binaries: make released-spool"]
async fn write_the_recovery_archive() -> Result<()> {
    Box::pin(ARCHIVE.write()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_node_a_stopped_cluster_a_backup_and_an_export_open_whole() -> Result<()> {
    Box::pin(ARCHIVE.check()).await
}
