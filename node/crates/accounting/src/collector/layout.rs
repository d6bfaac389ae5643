//! The file layout: the definitions of the accounting files as stored in the group's log. It comes
//! from the collector's configuration and is therefore the same on every replica.

use std::path::Path;
use std::time::Duration;

use convoy_base::clock::Timestamp;

use bytes::Bytes;
use convoy_config::settings::{AcctFile, AcctTarget, History, Privacy};

use crate::format::columns;
use crate::wire;
use crate::wire::privacy::Method;

const DEFAULT_HISTORY_BYTES: u64 = 4 << 30;
const DAY_S: u64 = 86_400;

/// Builds the layout of the configured files, with all columns resolved. If two sections have the
/// same target, the first one wins.
pub(crate) fn describe(files: &[AcctFile]) -> wire::Layout {
    let mut layout = wire::Layout::default();
    for file in files.iter().map(describe_file) {
        let taken = layout.files.iter().any(|f| f.path == file.path && f.command == file.command);
        if !taken {
            layout.files.push(file);
        }
    }
    layout
}

/// The layout of the event stream, whose records are JSON whatever its section is called.
pub(crate) fn describe_event_stream(section: &AcctFile) -> wire::AcctFile {
    wire::AcctFile { path: "events.json".to_owned(), ..describe_file(section) }
}

/// The settings of the history. By default it takes only a small part of the file system of `spool`,
/// because a full disk stops mail, and keeps events for at least the `needed` time.
pub(crate) fn describe_history(
    history: &History,
    spool: &Path,
    needed: Duration,
) -> wire::HistorySettings {
    let default_bytes = || DEFAULT_HISTORY_BYTES.min(file_system_bytes(spool) / 10);
    wire::HistorySettings {
        max_bytes: history.max_bytes.unwrap_or_else(default_bytes),
        max_age_ms: millis(if history.is_max_age_set {
            history.max_age
        } else {
            history.max_age.max(needed)
        }),
        privacy: history.privacy.as_ref().map(describe_privacy),
    }
}

/// The age to which the history must reach, in whole days, to keep the events that have waited for
/// a webhook since the given time.
pub(crate) fn needed_history(waits_since: Option<Timestamp>, now: Timestamp) -> Duration {
    let days = waits_since.map_or(0, |since| now.since(since).as_secs() / DAY_S);
    Duration::from_secs((days + 2) * DAY_S)
}

/// The size limit of the records that wait in `directory` for one pipe or webhook.
pub(crate) fn max_backlog_bytes(directory: &Path) -> u64 {
    file_system_bytes(directory) / 5
}

/// The size of the file system on which `path` is or will be created.
fn file_system_bytes(path: &Path) -> u64 {
    let found =
        path.ancestors().chain([Path::new(".")]).find_map(|it| rustix::fs::statvfs(it).ok());
    found.map(|it| it.f_blocks.saturating_mul(it.f_frsize)).filter(|it| *it > 0).unwrap_or(u64::MAX)
}

fn describe_file(file: &AcctFile) -> wire::AcctFile {
    let (path, command) = match &file.target {
        AcctTarget::File(path) => (path.to_string_lossy().into_owned(), Vec::new()),
        AcctTarget::Pipe(command) => (String::new(), command.clone()),
    };
    let records = file.records.iter().map(|of_type| wire::Columns {
        r#type: of_type.kind.short().to_owned(),
        names: columns::resolve(of_type.kind, &of_type.fields),
    });
    let queue_filter = file
        .queue_filter
        .iter()
        .map(|p| wire::QueuePattern { negated: p.negated, pattern: p.pattern.clone() });
    let header_maps = file.header_maps.iter().map(|m| wire::HeaderMap {
        r#type: m.kind.short().to_owned(),
        header: m.header.clone(),
        field: m.field.clone(),
    });
    wire::AcctFile {
        path,
        command,
        records: records.collect(),
        move_to: file
            .move_to
            .as_ref()
            .map_or_else(String::new, |dir| dir.to_string_lossy().into_owned()),
        move_interval_s: file.move_interval.as_secs(),
        max_size_bytes: file.max_size_bytes,
        delete_after_s: file.delete_after.map(|d| d.as_secs()),
        iso_times: file.iso_times,
        user_string: file.user_string.clone(),
        world_readable: file.world_readable,
        queue_filter: queue_filter.collect(),
        header_maps: header_maps.collect(),
        write_timeout_ms: millis(file.write_timeout),
        retry_interval_ms: millis(file.retry_interval),
        post_interval_s: file.webhook.as_ref().map(|webhook| webhook.max_interval.as_secs()),
        privacy: file.privacy.as_ref().map(describe_privacy),
        count_moved: file.counts_moved,
        escape_formulas: file.escapes_formulas,
    }
}

/// Converts the configured policy to the form stored in the group's log.
fn describe_privacy(policy: &Privacy) -> wire::Privacy {
    let method = match policy {
        Privacy::Redacted(text) => Method::Text(text.clone()),
        Privacy::SipHash(key) => Method::SiphashKey(Bytes::copy_from_slice(key)),
        Privacy::HmacSha256(key) => Method::HmacSha256Key(Bytes::copy_from_slice(key)),
    };
    wire::Privacy { method: Some(method) }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
