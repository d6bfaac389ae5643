//! The spool of release 0.5.0, in format 5. Besides all that the spool of 0.4.0 has, it has the
//! tenant `guild`.

use anyhow::Result;
use tempfile::TempDir;

use super::recovery::Archive;
use super::shop::{self, Opened};
use super::{club, customers, guild};
use crate::release_program;

const ARCHIVE: Archive = Archive { path: "fixtures/recovery-17935785.tar.xz", format: 5 };
const FIXTURE: &str = "fixtures/spool-17935785.tar.xz";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "rewrites the fixture with released binaries: make released-spool"]
async fn write_the_released_spool() -> Result<()> {
    let directory = TempDir::new()?;
    let config = [club::CONFIG, guild::CONFIG].concat();
    let (writer, rest_port) = shop::begin_fixture(directory.path(), &config).await?;
    let node = customers::access(&writer.node, release_program("mtactl")?);
    Box::pin(club::write(&node, rest_port)).await?;
    Box::pin(guild::write(&node, rest_port)).await?;
    shop::finish_fixture(writer, FIXTURE, &[club::NOTES_FILE, guild::NOTES_FILE]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_released_spool_opens_with_its_outcomes_waves_notifications_and_skipped_event()
-> Result<()> {
    let directory = TempDir::new()?;
    let opened = Opened::start(FIXTURE, directory.path()).await?;
    Box::pin(guild::check(&opened)).await?;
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
