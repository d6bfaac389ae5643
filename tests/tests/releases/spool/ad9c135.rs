//! The spool of release 0.1.0, in format 1.

use anyhow::Result;
use tempfile::TempDir;

use super::recovery::Archive;
use super::{Writer, close, deliver_mail, open};

const ARCHIVE: Archive = Archive { path: "fixtures/recovery-ad9c135.tar.xz", format: 1 };
const FIXTURE: &str = "fixtures/spool-ad9c135.tar.xz";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "rewrites the fixture with released binaries: make released-spool"]
async fn write_the_released_spool() -> Result<()> {
    let directory = TempDir::new()?;
    let writer = Writer::start(directory.path(), "", "").await?;
    writer.queue_mail().await?.archive(FIXTURE, &[]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_released_spool_opens_and_all_its_mail_is_delivered() -> Result<()> {
    let directory = TempDir::new()?;
    let (node, sink) = open(FIXTURE, directory.path(), "").await?;
    deliver_mail(&node, &sink).await?;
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
