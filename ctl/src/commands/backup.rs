//! The `backup` and `restore` commands, which save and restore replicated state other than queued
//! mail.

mod destination;
mod lists;
mod outcomes;

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use clap::Args;
use convoy_proto::MAX_BACKUP_BYTES;
use convoy_proto::admin::ConfigOutcome;
use convoy_proto::backup::backups_client::BackupsClient;
use convoy_proto::backup::{Count, RestoreReply, RestoreRequest, SaveReply, SaveRequest};
use serde_json::{Value, json};
use tonic::Code;

use self::destination::Destination;
use self::lists::{ListWriter, Sections};
use super::CommandStatus;
use super::config::push;
use super::suppress::transfer::{Batch, Download, MAX_ENTRIES, Upload};
use crate::client::Connection;
use crate::error::Error;
use crate::format::{plain, time, time_zoned};
use crate::output::{CommandOutput, Output};

/// Allowance, in bytes, for the fields of a reply other than the backup file. The largest has
/// the name of every tenant with a suppression list.
const REPLY_OVERHEAD: usize = 8 << 20;

/// How many of the credentials that a restore has enabled are named in its text.
const MAX_NAMED: usize = 100;

/// Options of `backup`.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  mtactl backup convoy.backup
  mtactl --local backup convoy.backup
  mtactl backup - > convoy.backup

The file holds the pushed configuration with its history and passwords, pauses, back-off modes,
disabled sources, the limits of adaptive shaping, warm-up counts, TLS state, tenants, users, keys,
suppression lists and the data of reports. It holds no queued mail. --local saves the connected
node's copy of the state, even without a quorum.")]
pub(crate) struct Backup {
    /// The file to write, with mode 0600; an existing one is replaced; - for standard output
    file: PathBuf,
}

impl Backup {
    /// Opens the destination. If that is standard output, all messages go to standard error.
    pub(crate) fn destination(&self, output: &mut Output) -> Result<Destination, Error> {
        if self.file == Path::new("-") {
            output.use_stderr();
        }
        Destination::open(&self.file).map_err(|error| self.error(&error))
    }

    fn name(&self) -> String {
        name_of(&self.file, "standard output")
    }

    /// Never [`Error::Output`], for which a closed pipe is no failure.
    fn error(&self, error: &io::Error) -> Error {
        Error::Local(format!("{}: {error}", self.name()))
    }
}

/// Options of `restore`.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  mtactl restore convoy.backup

Every node checks the saved configuration first; after an error, nothing is changed. A restore adds
and overwrites but removes nothing, and can be repeated. The membership and the CA are not changed.
In the cluster that made the backup, later changes of credentials and webhooks stay.")]
pub(crate) struct Restore {
    /// File written by `mtactl backup`; - for standard input
    file: PathBuf,
    /// Restore even if some nodes are unreachable; they catch up when they return
    #[arg(long)]
    skip_unreachable: bool,
    /// Also restore this user, key or webhook if it was changed or deleted after the backup; a pattern, or `configuration`; repeatable
    #[arg(long, value_name = "NAME")]
    revive: Vec<String>,
}

pub(crate) async fn backup(
    connection: Connection,
    output: &Output,
    options: &Backup,
    mut file: Destination,
) -> CommandStatus {
    let path = &options.file;
    let failed = |error: io::Error| options.error(&error);
    let mut client = BackupsClient::new(connection.clone())
        .max_decoding_message_size(MAX_BACKUP_BYTES + REPLY_OVERHEAD);
    let request = SaveRequest { appends_lists: true, appends_outcomes: true };
    let mut reply = client.save(request).await?.into_inner();
    let (addresses, table) = match write(&connection, &reply, &mut file).await {
        Err(Error::Output(error)) => Err(failed(error)),
        written => written,
    }?;
    reply.saved.extend([suppressions(addresses), outcomes::count(table.blocks)]);
    let bytes = file.commit().map_err(failed)?;
    let mut message = format!("Wrote {} ({bytes} bytes).", options.name());
    if reply.saved.iter().any(|count| count.key == "configurations" && count.items == 0) {
        message += " No configuration has been pushed, so the backup holds none: copy the node's \
                    own file.";
    }
    if !table.warning.is_empty() {
        message += &format!(" Its report data may be incomplete: {}.", plain(&table.warning));
    }
    let data = json!({
        "file": path.to_string_lossy(),
        "bytes": bytes,
        "saved": keyed(&reply.saved),
        "outcomeWarning": table.warning,
    });
    Ok(output.answer(&CommandOutput { text: lines("Saved", &reply.saved), data, message })?)
}

/// Writes the node's part of a backup, the suppression lists and the outcomes. The number is that
/// of the lists' entries.
async fn write(
    connection: &Connection,
    reply: &SaveReply,
    file: &mut Destination,
) -> Result<(u64, outcomes::Saved), Error> {
    let mut table = outcomes::Saved::default();
    if reply.suppression_lists.is_empty() && !reply.has_outcomes {
        file.write_all(&reply.file)?;
        return Ok((0, table));
    }
    let (mut writer, mut count) = (ListWriter::new(file, &reply.file)?, 0);
    for tenant in &reply.suppression_lists {
        let mut list = Download::new(connection.clone(), tenant.clone(), String::new());
        while let Some(entries) = match list.next(MAX_ENTRIES).await {
            // The tenant was deleted after the node had listed it.
            Err(status) if status.code() == Code::NotFound => None,
            page => page?,
        } {
            count += entries.len() as u64;
            writer.section(entries)?;
        }
    }
    if reply.has_outcomes {
        table = Box::pin(outcomes::save(connection.clone(), &mut writer)).await?;
    }
    writer.finish()?;
    Ok((count, table))
}

fn suppressions(items: u64) -> Count {
    Count { key: "suppressions".to_owned(), name: "suppressed addresses".to_owned(), items }
}

/// Restores the suppression lists after their tenants and before the configuration, with which a
/// new cluster begins to accept mail. The outcomes come last, because mail need not wait for them.
async fn restore_all(connection: Connection, options: &Restore) -> Result<RestoreReply, Error> {
    let path = &options.file;
    let (head, sections) = lists::open(path).map_err(|error| file_error(path, &error))?;
    let request = RestoreRequest {
        file: head.into(),
        skip_unreachable: options.skip_unreachable,
        revive: options.revive.clone(),
        before_lists: sections.as_ref().is_some_and(Sections::has_entries),
    };
    let mut client = BackupsClient::new(connection.clone())
        .max_decoding_message_size(MAX_BACKUP_BYTES + REPLY_OVERHEAD);
    let mut reply = client.restore(request.clone()).await?.into_inner();
    let accepted = [ConfigOutcome::Acceptable, ConfigOutcome::Pushed];
    let is_accepted = reply.configuration.iter().all(|c| accepted.contains(&c.outcome()));
    let Some(mut sections) = sections.filter(|_| is_accepted) else { return Ok(reply) };
    let mut addresses = 0;
    if request.before_lists {
        addresses = restore_lists(connection.clone(), &mut sections, path).await?;
        let last = client.restore(RestoreRequest { before_lists: false, ..request }).await?;
        reply = combine(reply, last.into_inner())?;
    }
    let blocks = Box::pin(outcomes::restore(connection, sections)).await?;
    reply.restored.extend([suppressions(addresses), blocks]);
    Ok(reply)
}

/// Adds up the replies from before and after the suppression lists.
fn combine(first: RestoreReply, mut last: RestoreReply) -> Result<RestoreReply, Error> {
    if last.restored.is_empty() {
        return Err(Error::Local(
            "The restore is incomplete: not every node has accepted the configuration. Repeat the \
             command."
                .to_owned(),
        ));
    }
    for (count, earlier) in last.restored.iter_mut().zip(first.restored) {
        count.items += earlier.items;
    }
    last.credentials_enabled.extend(first.credentials_enabled);
    Ok(last)
}

/// Imports the saved entries, and returns how many changed. The node skips those that have expired.
async fn restore_lists(
    connection: Connection,
    sections: &mut Sections,
    path: &Path,
) -> Result<u64, Error> {
    let (mut upload, mut batch) = (Upload::new(connection.clone(), false), Batch::default());
    while let Some(mut entries) = sections.next().map_err(|error| file_error(path, &error))? {
        // An import takes a whole domain only as `*@example.com`.
        for entry in entries.iter_mut().filter(|entry| entry.address.starts_with('@')) {
            entry.address.insert(0, '*');
        }
        for full in entries.into_iter().filter_map(|entry| batch.push(0, entry)) {
            upload.send(full).await?;
        }
    }
    upload.send(batch).await?;
    upload.finish().await?;
    Ok(upload.changed)
}

pub(crate) async fn restore(
    connection: Connection,
    output: &Output,
    options: &Restore,
) -> CommandStatus {
    let reply = restore_all(connection, options).await?;
    let verdict = summary(&reply);
    let data = json!({
        "made": time_zoned(reply.made_at),
        "restored": keyed(&reply.restored),
        "notRestored": keyed(&reply.not_restored),
        "configuration": reply.configuration.as_ref().map(push::data),
        "operatorToRenew": reply.operators_to_renew,
        "credentialEnabled": reply.credentials_enabled,
        "laterChange": reply.later_changes,
        "dkimKeyWarning": reply.dkim_key_warnings,
    });
    let answer =
        CommandOutput { text: text(&reply), data, message: verdict.clone().unwrap_or_default() };
    match verdict {
        Ok(_) => Ok(output.answer(&answer)?),
        Err(message) => Err(output.fail_with(&answer, &message)),
    }
}

fn text(reply: &RestoreReply) -> String {
    let mut text = reply.configuration.as_ref().map(push::text).unwrap_or_default();
    text += &lines("Restored", &reply.restored);
    text += &lines("Not restored", &reply.not_restored);
    text += &named(
        "These were changed or deleted after the backup, and stay so without --revive NAME:",
        &reply.later_changes,
    );
    text += &enabled_text(&reply.credentials_enabled);
    text += &named("Not every node can open these DKIM keys:", &reply.dkim_key_warnings);
    if !reply.operators_to_renew.is_empty() {
        text += &format!(
            "Credentials of the saved cluster are not valid here. Use `mtactl cluster operator` \
             to issue new ones for: {}\n",
            plain(&reply.operators_to_renew.join(", "))
        );
    }
    text
}

/// Names the users and keys that the restore has enabled.
fn enabled_text(names: &[String]) -> String {
    let heading = "These credentials work as they did in the backup. Revoke or delete any that \
                   were withdrawn since:";
    named(heading, names)
}

/// Renders `heading` and the first of `names`, or nothing if there are none.
fn named(heading: &str, names: &[String]) -> String {
    if names.is_empty() {
        return String::new();
    }
    let mut text = format!("{heading}\n");
    text.extend(names.iter().take(MAX_NAMED).map(|name| format!("    {}\n", plain(name))));
    if names.len() > MAX_NAMED {
        text += &format!("    and {} more, which --json lists\n", names.len() - MAX_NAMED);
    }
    text
}

/// Summarises the result in a sentence. It is an `Err` unless everything was restored.
fn summary(reply: &RestoreReply) -> Result<String, String> {
    let any = |counts: &[Count]| counts.iter().any(|count| count.items > 0);
    let configuration = match &reply.configuration {
        Some(pushed) if pushed.outcome() == ConfigOutcome::Unreachable => {
            return Err("Nothing was changed: not every node could check the configuration. Add \
                 --skip-unreachable to restore without the unreachable nodes."
                .to_owned());
        }
        Some(pushed) => format!(" {}", push::summary(pushed)?),
        None => String::new(),
    };
    let made = time(reply.made_at);
    match (any(&reply.restored), any(&reply.not_restored)) {
        (_, true) if !reply.replication_factor_refused.is_empty() => Err(format!(
            "The restore is incomplete: {}. Repeat it when more nodes have joined.{configuration}",
            reply.replication_factor_refused
        )),
        (_, true) => Err(format!(
            "The restore is incomplete: the cluster has no room for some items, its level is too \
             low for them, the node lacks their sealing key, or they were changed \
             concurrently.{configuration}"
        )),
        (_, false) if !reply.dkim_key_warnings.is_empty() => Err(format!(
            "The restore is incomplete: {} DKIM key(s) cannot be opened. If you need them, add \
             their sealing key as the last line of sealing-key-file on every node, run `mtactl \
             reload`, and repeat the restore.{configuration}",
            reply.dkim_key_warnings.len()
        )),
        (true, false) => Ok(format!("The backup of {made} is restored.{configuration}")),
        (false, false) => Ok(format!(
            "Nothing was changed: the cluster already has everything that can be restored from \
             the backup of {made}."
        )),
    }
}

/// Renders `heading` and one line for each non-zero count. Returns an empty string if all counts
/// are zero.
fn lines(heading: &str, counts: &[Count]) -> String {
    let line = |count: &Count| format!("{:>8}  {}\n", count.items, plain(&count.name));
    let lines: String = counts.iter().filter(|count| count.items > 0).map(line).collect();
    if lines.is_empty() { lines } else { format!("{heading}:\n{lines}") }
}

fn keyed(counts: &[Count]) -> Value {
    Value::Object(counts.iter().map(|count| (count.key.clone(), count.items.into())).collect())
}

fn file_error(path: &Path, error: &io::Error) -> Error {
    Error::Local(format!("{}: {error}", name_of(path, "standard input")))
}

/// What messages call `path`. `stream` is the meaning of `-`.
fn name_of(path: &Path, stream: &str) -> String {
    if path == Path::new("-") { stream.to_owned() } else { path.display().to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dkim_key_that_cannot_be_opened_makes_the_restore_incomplete() {
        let dkim_key_warnings = vec!["a.example/e2 is not restored".to_owned()];
        let reply = RestoreReply { dkim_key_warnings, ..RestoreReply::default() };
        assert!(text(&reply).ends_with("keys:\n    a.example/e2 is not restored\n"));
        assert!(summary(&reply).unwrap_err().contains("1 DKIM key(s) cannot be opened"));
    }

    #[test]
    fn the_first_enabled_credentials_are_named() {
        assert_eq!(text(&RestoreReply::default()), "");
        let credentials_enabled = (0..102).map(|n| format!("API key k{n}")).collect();
        let text = text(&RestoreReply { credentials_enabled, ..RestoreReply::default() });
        assert!(text.contains("since:\n    API key k0\n"), "{text}");
        assert!(text.ends_with("k99\n    and 2 more, which --json lists\n"), "{text}");
    }
}
