//! File rotation. An accounting file is closed at midnight, after `move-interval` or a webhook's
//! interval, or on an operator's command.

use std::path::Path;

use convoy_base::clock::Timestamp;

use super::naming;
use crate::wire;

/// Maximum number of rotated files per series that the checkpoint tracks, and a snapshot includes,
/// when the files stay in their directory instead of being moved.
const CLOSED_MAX: usize = 8;
/// Maximum number of pending webhook batches whose checksums are kept.
const BATCHES_MAX: usize = 2048;

const DAY_MS: u64 = 86_400_000;

/// The open files with their definitions, used to decide on time-based rotation.
#[derive(Clone, Debug, Default)]
pub(crate) struct Rotations(Vec<(wire::AcctFile, wire::Series)>);

impl Rotations {
    /// Takes the definition and series of each file, and keeps only those with an open file.
    pub(crate) fn new(files: impl Iterator<Item = (wire::AcctFile, wire::Series)>) -> Self {
        Self(files.filter(|(_, series)| series.open.is_some()).collect())
    }

    /// Whether any file is due for rotation.
    pub(crate) fn due(&self, now: Timestamp, utc_offset_s: i32) -> bool {
        let today = naming::date(now, utc_offset_s);
        self.0.iter().any(|(definition, series)| is_due(series, definition, now, &today))
    }

    /// When the next webhook batch reaches its interval.
    pub(crate) fn next_batch_due(&self) -> Option<Timestamp> {
        let due = |(definition, series): &(wire::AcctFile, wire::Series)| {
            let interval_ms = definition.post_interval_s?.saturating_mul(1000);
            Some(Timestamp(series.open.as_ref()?.opened_ms.saturating_add(interval_ms)))
        };
        self.0.iter().filter_map(due).min()
    }

    /// The names of the open files that the `rotate` command closes.
    pub(crate) fn selected_by(&self, rotate: &wire::Rotate) -> Vec<String> {
        let selected = self.0.iter().filter(|(definition, _)| selects(rotate, definition));
        selected.filter_map(|(_, series)| Some(series.open.as_ref()?.name.clone())).collect()
    }
}

/// Whether the open file of this series is due for time-based rotation. `move-interval` applies
/// only if `move-to` is set.
pub(crate) fn is_due(
    series: &wire::Series,
    file: &wire::AcctFile,
    now: Timestamp,
    today: &str,
) -> bool {
    let Some(open) = &series.open else { return false };
    let age_s = now.since(Timestamp(open.opened_ms)).as_secs();
    let moves = !file.move_to.is_empty() && file.move_interval_s > 0;
    let day_is_over = series.date.as_str() < today;
    let was_wrong = is_clock_error(Timestamp(open.opened_ms), now);
    let posts = file.post_interval_s.is_some_and(|interval_s| age_s >= interval_s);
    day_is_over || was_wrong || posts || (moves && age_s >= file.move_interval_s)
}

/// The effective time of the next log entry. `last` is the time of the previous entry, and `next`
/// is the clock of the collector that created the new one. Node clocks differ slightly, so the
/// later of the two is used, which keeps time from running backwards when the collector changes.
/// However, if `last` is more than a day ahead of `next`, it is treated as a clock error and `next`
/// is used; otherwise rotation would be suspended until that date.
pub(crate) fn time_after(last: Timestamp, next: Timestamp) -> Timestamp {
    if is_clock_error(last, next) { next } else { last.max(next) }
}

fn is_clock_error(earlier: Timestamp, now: Timestamp) -> bool {
    earlier.as_millis() > now.as_millis().saturating_add(DAY_MS)
}

/// Whether the rotate command selects this file, by full path or by file name. An empty name
/// selects all files.
pub(crate) fn selects(rotate: &wire::Rotate, file: &wire::AcctFile) -> bool {
    let last = Path::new(&file.path).file_name().map(|n| n.to_string_lossy());
    rotate.file.is_empty() || rotate.file == file.path || last.is_some_and(|n| n == rotate.file)
}

/// Closes the open file of a series, if there is one.
pub(crate) fn finish(series: &mut wire::Series, move_to: &str) {
    let Some(open) = series.open.take() else { return };
    let finished = wire::Finished {
        name: open.name,
        move_to: move_to.to_owned(),
        length_bytes: open.length_bytes,
        counts: open.counts,
        checksum: open.checksum,
    };
    if move_to.is_empty() {
        series.closed.push(finished);
        forget_old(series);
    } else {
        series.finished.push(finished);
    }
}

/// Whether another series has a file with this name that has not been moved yet. Both may be moved
/// to the same directory, where the second would overwrite the first.
pub(crate) fn is_used_by_other_series(ledger: &wire::Ledger, path: &str, name: &str) -> bool {
    let mut others = ledger.series.iter().filter(|series| series.path != path);
    others.any(|series| {
        let open = series.open.iter().map(|open| &open.name);
        let finished = series.finished.iter().map(|finished| &finished.name);
        open.chain(finished).chain(&series.begun).any(|known| known == name)
    })
}

/// Drops the oldest entries from the checkpoint's list of rotated files that stay in their
/// directory, so that the list stays within its limit.
pub(crate) fn forget_old(series: &mut wire::Series) {
    let limit = if series.posts_from.is_empty() { CLOSED_MAX } else { BATCHES_MAX };
    let excess = series.closed.len().saturating_sub(limit);
    series.closed.drain(..excess);
}
