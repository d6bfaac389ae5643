//! Runs `mtad --export-mail` and `mtad --salvage` on crash images.

use std::collections::HashSet;
use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use convoy_proto::backup::MailSection;
use convoy_proto::sections::{MAIL_HEAD, MAX_MAIL_BYTES, Reader};
use convoy_proto::storage::Envelope;
use prost::Message as _;
use tokio::process::Command;
use tokio::time::timeout;

use super::recording::Recording;
use super::recovery::undelivered;
use crate::history::{At, Recipient};
use crate::test_message;

const TIME_LIMIT: Duration = Duration::from_secs(60);

/// Checks the installed images of a power cut at `at`, and changes them. A salvage must find no
/// damage. With `feigns_damage` it must instead build a new store, which has all the mail.
pub(super) async fn check(recording: &Recording, at: At, feigns_damage: bool) -> Result<()> {
    check_exports(recording, at).await?;
    if feigns_damage {
        advance_watermark(&recording.directory(0).join("spool/store/WATERMARK"))?;
    }
    let mut arguments = vec!["--salvage"];
    arguments.extend((recording.traces.len() > 1).then_some("--others-are-lost"));
    let report = mtad(recording, 0, &arguments).await?;
    ensure!(report.contains("Recovered:") == feigns_damage, "the salvage reports: {report}");
    check_exports(recording, at).await.context("after the salvage")
}

/// Makes the store appear to have lost the end of its write-ahead log.
fn advance_watermark(path: &Path) -> Result<()> {
    let mut bytes = fs::read(path)?;
    let (numbers, checksum) = bytes.split_last_chunk_mut().context("the watermark is empty")?;
    // The first number is the synced sequence number, in big-endian order.
    numbers[3] += 1;
    *checksum = crc32fast::hash(numbers).to_be_bytes();
    Ok(fs::write(path, bytes)?)
}

/// The exports must have every accepted recipient that was still to be delivered.
async fn check_exports(recording: &Recording, at: At) -> Result<()> {
    let mut safe = HashSet::new();
    for node in recording.run.cluster.all() {
        mtad(recording, node, &["--export-mail", "export"]).await?;
        let path = recording.directory(node).join("export");
        safe.extend(exported(&fs::read(&path)?)?);
        fs::remove_file(path)?;
    }
    let due = undelivered(&recording.history(at..At::MAX)).into_iter();
    let missing: Vec<_> = due.filter(|to| !safe.contains(to)).map(|to| to.to_string()).collect();
    ensure!(missing.is_empty(), "the export lacks {}", missing.join(" "));
    Ok(())
}

fn exported(file: &[u8]) -> Result<Vec<Recipient>> {
    let sections = file.strip_prefix(MAIL_HEAD).context("the file is no export")?;
    let mut reader = Reader::new(sections, MAIL_HEAD, "export", MAX_MAIL_BYTES);
    let mut found = Vec::new();
    while let Some(section) = reader.section()? {
        let Some(mail) = MailSection::decode(&section[..])?.mail else { continue };
        for recipient in Envelope::decode(&mail.envelope[..])?.recipients {
            let (_, to) = test_message::recognise(&recipient.address).context(recipient.address)?;
            ensure!(test_message::has_body(&mail.body, to), "the export has changed {to}");
            found.push(to);
        }
    }
    Ok(found)
}

async fn mtad(recording: &Recording, node: u8, arguments: &[&str]) -> Result<String> {
    let mut command = Command::new(&recording.mtad);
    command.args(["--config", "config"]).args(arguments);
    let output = command.current_dir(recording.directory(node)).kill_on_drop(true).output();
    let name = format!("mtad {} on node {node}", arguments[0]);
    let output = timeout(TIME_LIMIT, output).await.context(name.clone())??;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    ensure!(output.status.success(), "{name} ended with {}: {text}", output.status);
    Ok(text)
}
