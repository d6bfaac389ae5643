//! The `backup` and `restore` commands, which save and restore replicated state other than queued
//! mail.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use clap::Args;
use convoy_proto::MAX_BACKUP_BYTES;
use convoy_proto::admin::ConfigOutcome;
use convoy_proto::backup::backups_client::BackupsClient;
use convoy_proto::backup::{Count, RestoreReply, RestoreRequest, SaveRequest};
use serde_json::{Value, json};

use super::CommandStatus;
use super::config::push;
use crate::client::Connection;
use crate::error::Error;
use crate::format::{plain, time, time_zoned};
use crate::output::{CommandOutput, Output};

/// Allowance, in bytes, for the fields of a reply other than the backup file.
const REPLY_OVERHEAD: usize = 64 << 10;

/// Options of `backup`.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  mtactl backup convoy.backup
  mtactl --local backup convoy.backup

The file holds the pushed configuration with its history and passwords, pauses, back-off modes,
disabled sources, warm-up counts and TLS state. It holds no queued mail. --local saves the connected
node's copy of the state, even without a quorum.")]
pub(crate) struct Backup {
    /// The file to write, with mode 0600; an existing one is replaced
    file: PathBuf,
}

/// Options of `restore`.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  mtactl restore convoy.backup

Every node checks the saved configuration first; after an error, nothing is changed. A restore adds
and overwrites but removes nothing, and can be repeated. The membership and the CA are not changed.")]
pub(crate) struct Restore {
    /// File written by `mtactl backup`; - for standard input
    file: PathBuf,
    /// Restore even if some nodes are unreachable; they catch up when they return
    #[arg(long)]
    skip_unreachable: bool,
}

pub(super) async fn backup(
    connection: Connection,
    output: &Output,
    options: &Backup,
) -> CommandStatus {
    let path = &options.file;
    let failed = |error| file_error(path, &error);
    let target = replaceable(path).map_err(failed)?;
    let mut client =
        BackupsClient::new(connection).max_decoding_message_size(MAX_BACKUP_BYTES + REPLY_OVERHEAD);
    let reply = client.save(SaveRequest {}).await?.into_inner();
    write_atomically(&target, &reply.file).map_err(failed)?;
    let bytes = reply.file.len();
    let mut message = format!("Wrote {} ({bytes} bytes).", path.display());
    if reply.saved.iter().any(|count| count.key == "configurations" && count.items == 0) {
        message += " No configuration has been pushed, so the backup holds none: copy the node's \
                    own file.";
    }
    let data =
        json!({"file": path.to_string_lossy(), "bytes": bytes, "saved": keyed(&reply.saved)});
    Ok(output.answer(&CommandOutput { text: lines("Saved", &reply.saved), data, message })?)
}

pub(super) async fn restore(
    connection: Connection,
    output: &Output,
    options: &Restore,
) -> CommandStatus {
    let file = read(&options.file).map_err(|error| file_error(&options.file, &error))?;
    let request = RestoreRequest { file: file.into(), skip_unreachable: options.skip_unreachable };
    let reply = BackupsClient::new(connection).restore(request).await?.into_inner();
    let verdict = summary(&reply);
    let data = json!({
        "made": time_zoned(reply.made_at),
        "restored": keyed(&reply.restored),
        "notRestored": keyed(&reply.not_restored),
        "configuration": reply.configuration.as_ref().map(push::data),
        "operatorToRenew": reply.operators_to_renew,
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
    if !reply.operators_to_renew.is_empty() {
        text += &format!(
            "Credentials of the saved cluster are not valid here. Use `mtactl cluster operator` \
             to issue new ones for: {}\n",
            plain(&reply.operators_to_renew.join(", "))
        );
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
            "The restore is incomplete: the cluster has no room for some items, or they were \
             changed concurrently.{configuration}"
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
    Error::Local(format!("{}: {error}", path.display()))
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    let source: Box<dyn io::Read> =
        if path == Path::new("-") { Box::new(io::stdin()) } else { Box::new(File::open(path)?) };
    let mut bytes = Vec::new();
    source.take(MAX_BACKUP_BYTES as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > MAX_BACKUP_BYTES {
        let most = MAX_BACKUP_BYTES >> 20;
        return Err(io::Error::other(format!("not a Convoy backup: it is larger than {most} MiB")));
    }
    Ok(bytes)
}

/// Resolves `path` to the regular file that the backup replaces, so that the rename never replaces
/// a symbolic link or a device.
fn replaceable(path: &Path) -> io::Result<PathBuf> {
    let no_file = || io::Error::other("a backup can only be written to a regular file");
    match fs::metadata(path) {
        _ if path == Path::new("-") => Err(no_file()),
        Ok(existing) if existing.is_file() => fs::canonicalize(path),
        Ok(_) => Err(no_file()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => std::path::absolute(path),
        Err(error) => Err(error),
    }
}

/// Writes `bytes` to `path`, which must be absolute. After a crash or an error, the file holds
/// either its old content or all of `bytes`.
fn write_atomically(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(format!(".{}.tmp", jiff::Timestamp::now().as_nanosecond()));
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&temporary)?;
    let written = file.write_all(bytes).and_then(|()| file.sync_all());
    if let Err(error) = written.and_then(|()| fs::rename(&temporary, path)) {
        // A failure to clean up is ignored, so that the caller sees the original error.
        let _ = fs::remove_file(&temporary);
        return Err(error);
    }
    File::open(path.parent().unwrap_or(path))?.sync_all()
}
