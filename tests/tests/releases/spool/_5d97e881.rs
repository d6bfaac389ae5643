//! The spool of release 0.3.0, in format 3. Besides the mail of every fixture and the two
//! customers, it has the tenant `shop`.

use anyhow::Result;
use tempfile::TempDir;

use super::recovery::Archive;
use super::shop::{self, Opened};

const ARCHIVE: Archive = Archive { path: "fixtures/recovery-5d97e881.tar.xz", format: 3 };
const FIXTURE: &str = "fixtures/spool-5d97e881.tar.xz";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "rewrites the fixture with released binaries: make released-spool"]
async fn write_the_released_spool() -> Result<()> {
    let directory = TempDir::new()?;
    let (writer, _) = shop::begin_fixture(directory.path(), "").await?;
    shop::finish_fixture(writer, FIXTURE, &[]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_released_spool_opens_with_its_events_pauses_users_webhook_and_shaping() -> Result<()> {
    let directory = TempDir::new()?;
    let opened = Opened::start(FIXTURE, directory.path()).await?;
    opened.check().await?;
    opened.finish_upgrade().await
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
