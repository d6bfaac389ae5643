//! The `suppress import` command.

use super::reader::accounting::Judge;
use crate::client::Connection;
use convoy_proto::deferrals::deferrals_client::DeferralsClient;
use convoy_proto::deferrals::{ExplainRepliesRequest, ExplainReplyRequest, ReplyExplanation};
use convoy_proto::normalize_reply::normalize_whole_reply;
use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::runtime::Handle;

use convoy_proto::format::shell_word;
use convoy_proto::objects::Suppression;
use serde_json::{Value, json};
use tokio::sync::{mpsc, oneshot};

use super::entry::{counted, list_name, stored};
use super::reader::rows::Wanted;
use super::reader::{ListReader, Notes, Stops};
use super::sorter::{RUN_BYTES, Sorter};
use super::transfer::{Batch, Skipped, Upload};
use crate::commands::CommandStatus;
use crate::error::Error;
use crate::format::plain;
use crate::output::{CommandOutput, Output};
use crate::progress::{Progress, TERMINAL_INTERVAL};

pub(super) async fn import(
    (connection, mut upload): (Connection, Upload),
    output: &Output,
    file: PathBuf,
    template: Suppression,
    wanted: Wanted,
    takes_domains: bool,
) -> CommandStatus {
    let tenant = template.tenant.clone();
    let (mut notes, result) =
        match transfer((judge(connection), &mut upload), &file, template, wanted, takes_domains)
            .await
        {
            Ok(notes) => (notes, Ok(())),
            Err(error) => (Notes::default(), Err(error)),
        };
    notes.skipped.merge(std::mem::take(&mut upload.skipped));
    let accepted = upload.changed + upload.unchanged;
    let mut answer = report(&upload, &notes);
    answer.message = if accepted + notes.skipped.count + notes.left_out == 0 {
        format!("Nothing was changed: {} has no addresses.", file.display())
    } else {
        summary(&upload, &notes, &tenant)
    };
    let fault = match result {
        Err(error) if accepted == 0 || upload.options.dry_run => return Err(error),
        Err(error) => format!(
            "the import is incomplete: {error}. At least {} are stored; the command can be \
             repeated. {}",
            counted(accepted),
            how_to_undo(&upload.options.import_id, &tenant)
        ),
        Ok(()) if accepted == 0 && notes.left_out > 0 && !notes.is_accounting => format!(
            "Nothing was changed: no address of {} is suppressed. {} If all its contacts have \
             left, add --ignore-status; to choose lines, use --where COLUMN=VALUE.",
            file.display(),
            left_out(&notes)
        ),
        Ok(()) if accepted == 0 && notes.skipped.count > 0 => {
            format!("Nothing was changed: no line of {} can be imported.", file.display())
        }
        Ok(()) => return Ok(output.answer(&answer)?),
    };
    Err(output.fail_with(&answer, &fault))
}

/// Says what an import has done, or would do.
fn summary(upload: &Upload, notes: &Notes, tenant: &str) -> String {
    let Upload { changed, unchanged, ref options, .. } = *upload;
    let mut text = if options.dry_run {
        let (added, list) = (counted(changed), list_name(tenant));
        format!("Dry run: would add {added} to {list}; it already has {unchanged}.")
    } else {
        stored(changed, unchanged, tenant)
    };
    if changed + unchanged > 0 {
        text += &format!(" {}", stopped_mail(notes.stops));
    }
    if notes.left_out > 0 {
        text += &format!(" {}", left_out(notes));
    }
    if notes.skipped.count > 0 {
        text += &format!(" Skipped {} line(s).", notes.skipped.count);
    }
    if notes.respelled.count > 0 {
        let count = counted(notes.respelled.count);
        text += &format!(" Read {count} with a typographic apostrophe in both spellings.");
    }
    if notes.lacks_pages {
        text += " The list continues at Amazon SES: get the next page with --next-token.";
    }
    if !options.dry_run && changed + unchanged > 0 {
        text += &format!("\n{}", how_to_undo(&options.import_id, tenant));
    }
    text
}

fn stopped_mail(stops: Stops) -> String {
    match (stops.all, stops.non_transactional) {
        (_, 0) => "The imported entries stop all mail, including transactional mail.".to_owned(),
        (0, _) => "The imported entries stop all mail except transactional mail.".to_owned(),
        (all, other) => format!(
            "Entries read: {all} for all mail, and {other} for all except transactional mail."
        ),
    }
}

fn left_out(notes: &Notes) -> String {
    if notes.is_accounting {
        return format!(
            "Left out {} record(s) that are neither hard bounces nor complaints.",
            notes.left_out
        );
    }
    let columns = Vec::from_iter(notes.status_columns.iter().map(|name| format!("{name:?}")));
    let (count, columns) = (notes.left_out, columns.join(" or "));
    format!("Left out {count} line(s) that column {columns} does not mark.")
}

fn how_to_undo(import_id: &str, tenant: &str) -> String {
    let undo = format!("To undo the import: mtactl suppress remove --import {import_id}");
    if tenant.is_empty() { undo } else { format!("{undo} --tenant {}", shell_word(tenant)) }
}

/// Lists the skipped lines, those that were also read in another spelling, and whole domains.
fn report(upload: &Upload, notes: &Notes) -> CommandOutput {
    let (mut text, skipped_lines) = listed(&notes.skipped);
    let (respellings, respelled_lines) = listed(&notes.respelled);
    text += &respellings;
    text += &listed(&notes.domains).0;
    let data = json!({
        "skipped": notes.skipped.count,
        "skippedLine": skipped_lines,
        "respelled": notes.respelled.count,
        "respelledLine": respelled_lines,
        "domains": notes.domains.count,
        "morePages": notes.lacks_pages,
        "changed": upload.changed,
        "unchanged": upload.unchanged,
        "leftOut": notes.left_out,
        "statusColumn": notes.status_columns,
        "stopsAll": notes.stops.all,
        "stopsNonTransactional": notes.stops.non_transactional,
        "import": upload.options.import_id,
        "dryRun": upload.options.dry_run,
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
/// connection. Nothing is sent before the whole file has been read.
async fn transfer(
    (judge, upload): (
        impl FnMut(ExplainReplyRequest) -> io::Result<ReplyExplanation> + Send + 'static,
        &mut Upload,
    ),
    path: &Path,
    template: Suppression,
    wanted: Wanted,
    takes_domains: bool,
) -> Result<Notes, Error> {
    let failed = |error: io::Error| Error::file(path, error);
    let (input, size) = open(path).map_err(failed)?;
    let counters = Arc::new(Counters::default());
    let input = Counted { input, counters: Arc::clone(&counters) };
    let ((batches, mut received), (end, ended)) = (mpsc::channel(1), oneshot::channel());
    std::thread::spawn(move || {
        end.send(read((input, Box::new(judge)), template, wanted, takes_domains, &batches))
    });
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
    ended.await.map_err(io::Error::other).flatten().map_err(failed)
}

/// Asks the node about a reply, from another thread. Replies that differ only in addresses and ids
/// are judged once for each domain.
fn judge(
    connection: Connection,
) -> impl FnMut(ExplainReplyRequest) -> io::Result<ReplyExplanation> {
    const MAX_KNOWN: usize = 100_000;
    let (runtime, mut node, mut known) =
        (Handle::current(), DeferralsClient::new(connection), HashMap::new());
    move |request| {
        let names_sender = !request.sender.is_empty() && request.reply.contains(&request.sender);
        let case = (
            normalize_whole_reply(&request.reply, &request.rcpt),
            request.domain.clone(),
            names_sender,
        );
        if let Some(found) = known.get(&case) {
            return Ok(ReplyExplanation::clone(found));
        }
        let reply = runtime
            .block_on(node.explain_replies(ExplainRepliesRequest { replies: vec![request] }));
        let reply = reply.map_err(|status| io::Error::other(Error::from(status).to_string()))?;
        let found = reply.into_inner().explanations.pop().unwrap_or_default();
        if known.len() == MAX_KNOWN {
            known.clear();
        }
        known.insert(case, found.clone());
        Ok(found)
    }
}

/// Reads up to `max` addresses for a command that must miss no one, so every line must be readable.
/// Also returns the lines with an address that was not read, such as in a comment or other column.
pub(crate) fn all_addresses(input: impl Read, max: usize) -> io::Result<(Vec<String>, Skipped)> {
    let mut reader = ListReader::new(input, Suppression::default(), Wanted::All)?;
    (reader.unread, reader.domain_hint) = (Some(Skipped::default()), "");
    let mut addresses = Vec::new();
    while let Some((_, entry)) = reader.next()? {
        if addresses.len() == max {
            return Err(io::Error::other(format!("a list has at most {max} addresses")));
        }
        addresses.push(entry.address);
    }
    let unread = reader.unread.take().unwrap_or_default();
    let notes = reader.into_notes();
    let fault = match notes.skipped.first.iter().chain(&notes.domains.first).next() {
        Some((line, why)) => format!("line {line}: {}", plain(why)),
        None if addresses.is_empty() => "the list is empty".to_owned(),
        None if notes.lacks_pages => "the list ends before its last page".to_owned(),
        None => return Ok((addresses, unread)),
    };
    Err(io::Error::other(fault))
}

/// Opens the input, and returns its size, which is 0 if it is unknown.
pub(crate) fn open(path: &Path) -> io::Result<(Box<dyn Read + Send>, u64)> {
    if path == Path::new("-") {
        return Ok((Box::new(io::stdin()), 0));
    }
    let file = File::open(path)?;
    let size = file.metadata()?.len();
    Ok((Box::new(file), size))
}

/// Reads the whole input, and then sends its entries in sorted batches.
fn read(
    (input, judge): (Counted, Judge<'_>),
    template: Suppression,
    wanted: Wanted,
    takes_domains: bool,
    batches: &mpsc::Sender<Batch>,
) -> io::Result<Notes> {
    let counters = Arc::clone(&input.counters);
    let (mut reader, mut sorter) =
        (ListReader::new(input, template, wanted)?, Sorter::new(RUN_BYTES));
    (reader.takes_domains, reader.judge) = (takes_domains, judge);
    while let Some((line, entry)) = reader.next()? {
        sorter.push(line, entry)?;
        counters.entries.fetch_add(1, Ordering::Relaxed);
    }
    let send = |batch| batches.blocking_send(batch).map_err(|_| io::Error::other("interrupted"));
    let mut batch = Batch::default();
    sorter.finish(|line, entry| batch.push(line, entry).map_or(Ok(()), send))?;
    send(batch)?;
    Ok(reader.into_notes())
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
