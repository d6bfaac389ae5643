//! The spool of release 0.1.0, in format 1.

use anyhow::Result;
use tempfile::TempDir;

use super::{Writer, close, deliver_mail, open};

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
