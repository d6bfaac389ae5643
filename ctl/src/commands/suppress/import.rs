//! The `suppress import` command.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use convoy_schema::objects::Suppression;
use serde_json::{Value, json};
use tokio::sync::{mpsc, oneshot};

use super::progress::{Progress, TERMINAL_INTERVAL};
use super::reader::ListReader;
use super::sorter::{RUN_BYTES, Sorter};
use super::transfer::{Batch, Skipped, Upload};
use super::{counted, stored};
use crate::commands::CommandStatus;
use crate::error::Error;
use crate::format::plain;
use crate::output::{CommandOutput, Output};

pub(super) async fn import(
    mut upload: Upload,
    output: &Output,
    file: PathBuf,
    template: Suppression,
) -> CommandStatus {
    let tenant = template.tenant.clone();
    let (respelled, result) = match transfer(&mut upload, &file, template).await {
        Ok(respelled) => (respelled, Ok(())),
        Err(error) => (Skipped::default(), Err(error)),
    };
    let Upload { changed, unchanged, skipped, .. } = upload;
    let mut answer = report(&skipped, &respelled);
    answer.data["changed"] = changed.into();
    answer.data["unchanged"] = unchanged.into();
    answer.message = stored(changed, unchanged, &tenant);
    if skipped.count > 0 {
        answer.message += &format!(" Skipped {} line(s).", skipped.count);
    } else if changed + unchanged == 0 {
        answer.message = format!("Nothing was changed: {} has no addresses.", file.display());
    }
    if respelled.count > 0 {
        let count = counted(respelled.count);
        answer.message +=
            &format!(" Read {count} with a typographic apostrophe in both spellings.");
    }
    let fault = match result {
        Err(error) if changed + unchanged == 0 => return Err(error),
        Err(error) => format!(
            "the import is incomplete: {error}. At least {} are stored; the command can be \
             repeated",
            counted(changed + unchanged)
        ),
        Ok(()) if changed + unchanged == 0 && skipped.count > 0 => {
            format!("Nothing was changed: no line of {} can be imported.", file.display())
        }
        Ok(()) => return Ok(output.answer(&answer)?),
    };
    Err(output.fail_with(&answer, &fault))
}

/// Lists the skipped lines, and those whose address was also read in another spelling.
fn report(skipped: &Skipped, respelled: &Skipped) -> CommandOutput {
    let (mut text, skipped_lines) = listed(skipped);
    let (notes, respelled_lines) = listed(respelled);
    text += &notes;
    let data = json!({
        "skipped": skipped.count,
        "skippedLine": skipped_lines,
        "respelled": respelled.count,
        "respelledLine": respelled_lines,
    });
    CommandOutput::data(text, data)
}

/// The first of some lines, as text and as data.
fn listed(noted: &Skipped) -> (String, Vec<Value>) {
    let lines = || noted.first.iter();
    let mut text: String =
        lines().map(|(line, reason)| format!("line {line}: {}\n", plain(reason))).collect();
    let unlisted = noted.count - noted.first.len() as u64;
    if unlisted > 0 {
        text += &format!("and {unlisted} more\n");
    }
    let first = Vec::from_iter(lines().map(|(line, why)| json!({"line": line, "reason": why})));
    (text, first)
}

/// Stores the entries of a file. A separate thread reads it, so that a slow pipe does not stall the
/// connection. Returns the lines whose address was also read in another spelling.
async fn transfer(
    upload: &mut Upload,
    path: &Path,
    template: Suppression,
) -> Result<Skipped, Error> {
    let failed = |error: io::Error| Error::Local(format!("{}: {error}", path.display()));
    let (input, size) = open(path).map_err(failed)?;
    let counters = Arc::new(Counters::default());
    let input = Counted { input, counters: Arc::clone(&counters) };
    let ((batches, mut received), (end, ended)) = (mpsc::channel(1), oneshot::channel());
    std::thread::spawn(move || end.send(read(input, template, &batches)));
    let mut progress = Progress::new();
    loop {
        match tokio::time::timeout(TERMINAL_INTERVAL, received.recv()).await {
            Ok(Some(batch)) => upload.send(batch).await?,
            Ok(None) => break,
            Err(_still_reading) => {}
        }
        progress.update(|| counters.status(size, upload.changed + upload.unchanged));
    }
    upload.finish().await?;
    let (skipped, respelled) = ended.await.map_err(io::Error::other).flatten().map_err(failed)?;
    upload.skipped.merge(skipped);
    Ok(respelled)
}

/// Opens the input, and returns its size, which is 0 if it is unknown.
fn open(path: &Path) -> io::Result<(Box<dyn Read + Send>, u64)> {
    if path == Path::new("-") {
        return Ok((Box::new(io::stdin()), 0));
    }
    let file = File::open(path)?;
    let size = file.metadata()?.len();
    Ok((Box::new(file), size))
}

/// Reads the whole input, sends its entries in sorted batches, and returns the skipped and the
/// respelled lines.
fn read(
    input: Counted,
    template: Suppression,
    batches: &mpsc::Sender<Batch>,
) -> io::Result<(Skipped, Skipped)> {
    let counters = Arc::clone(&input.counters);
    let (mut reader, mut sorter) = (ListReader::new(input, template)?, Sorter::new(RUN_BYTES));
    while let Some((line, entry)) = reader.next()? {
        sorter.push(line, entry)?;
        counters.entries.fetch_add(1, Ordering::Relaxed);
    }
    let send = |batch| batches.blocking_send(batch).map_err(|_| io::Error::other("interrupted"));
    let mut batch = Batch::default();
    sorter.finish(|line, entry| batch.push(line, entry).map_or(Ok(()), send))?;
    send(batch)?;
    Ok((reader.skipped, reader.respelled))
}

/// How much of the input has been read.
#[derive(Default)]
struct Counters {
    bytes: AtomicU64,
    entries: AtomicU64,
}

impl Counters {
    fn status(&self, size: u64, imported: u64) -> String {
        let entries = counted(self.entries.load(Ordering::Relaxed));
        match (self.bytes.load(Ordering::Relaxed) * 100).checked_div(size) {
            _ if imported > 0 => format!("{imported} of {entries} imported"),
            Some(percent) => format!("{entries} read ({percent}% of the file)"),
            None => format!("{entries} read"),
        }
    }
}

/// A reader that counts the bytes that it has read.
struct Counted {
    input: Box<dyn Read + Send>,
    counters: Arc<Counters>,
}

impl Read for Counted {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.input.read(buffer)?;
        self.counters.bytes.fetch_add(count as u64, Ordering::Relaxed);
        Ok(count)
    }
}
