//! Output state of one configured accounting file: its format, its buffered rows, and the series of
//! dated files written for it.

use std::path::{Path, PathBuf};

use convoy_base::clock::Timestamp;
use convoy_message::RecordType;

use super::naming::Naming;
use crate::files::webhook_batches::PendingBatches;
use crate::format::row::Format;
use crate::wire;

/// A configured file.
pub(crate) struct OutFile {
    pub definition: wire::AcctFile,
    pub format: Format,
    pub naming: Naming,
}

impl OutFile {
    pub(crate) fn new(base: &Path, definition: &wire::AcctFile) -> Self {
        Self {
            definition: definition.clone(),
            format: Format::new(definition),
            naming: Naming::new(base, &definition.path),
        }
    }

    /// The status of this file, given its series in the checkpoint.
    pub(crate) fn stats(&self, base: &Path, series: Option<&wire::Series>) -> AccountingFileStats {
        let open = series.and_then(|s| s.open.as_ref());
        AccountingFileStats {
            target: self.definition.path.clone(),
            directory: self.naming.directory.clone(),
            current: open.map(|o| self.naming.directory.join(&o.name)),
            rows: open.map_or(0, |o| o.rows),
            length_bytes: open.map_or(0, |o| o.length_bytes),
            last_row_at: open.filter(|o| o.rows > 0).map(|o| Timestamp(o.last_row_ms)),
            pending_batches: series.and_then(|series| PendingBatches::of(base, series)),
        }
    }
}

/// The status of a configured accounting file, as shown to operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccountingFileStats {
    /// The path as configured.
    pub target: String,
    /// The directory that holds the files on this node.
    pub directory: PathBuf,
    /// The path of the open file; `None` between a rotation and the next row.
    pub current: Option<PathBuf>,
    /// Number of rows in the open file.
    pub rows: u64,
    /// Length of the open file.
    pub length_bytes: u64,
    /// When the last row of the open file was written.
    pub last_row_at: Option<Timestamp>,
    /// The batches that still have to be posted, if the file is a webhook.
    pub(crate) pending_batches: Option<PendingBatches>,
}

/// Buffers the rows to be written to one file.
pub(crate) struct RowBuffer<'a> {
    pub file: &'a OutFile,
    pub series: &'a mut wire::Series,
    pub now: Timestamp,
    pub today: String,
    pub waiting: Option<BufferedRows>,
}

#[derive(Default)]
pub(crate) struct BufferedRows {
    pub bytes: Vec<u8>,
    pub rows: u64,
    /// Row counts by record type, if `count-moved-records` is set.
    pub counts: Vec<wire::TypeCount>,
}

impl RowBuffer<'_> {
    /// Whether another row would exceed `max-size`. A file always gets at least one row.
    pub(crate) fn is_full(&self, row_bytes: usize) -> bool {
        let (bytes, rows) = self.waiting.as_ref().map_or((0, 0), |w| (w.bytes.len(), w.rows));
        let (length, begun) = self.series.open.as_ref().map_or_else(
            || (self.file.format.header().len() as u64, 0),
            |open| (open.length_bytes, open.rows),
        );
        begun + rows > 0
            && length + (bytes + row_bytes) as u64 > self.file.definition.max_size_bytes
    }

    pub(crate) fn add(&mut self, kind: RecordType, row: &[u8]) {
        let waiting = self.waiting.get_or_insert_default();
        waiting.bytes.extend_from_slice(row);
        waiting.rows += 1;
        if self.file.definition.count_moved {
            count(&mut waiting.counts, kind.short(), 1);
        }
    }
}

/// Adds `rows` to the count of a record type.
pub(crate) fn count(counts: &mut Vec<wire::TypeCount>, kind: &str, rows: u64) {
    match counts.iter_mut().find(|known| known.r#type == kind) {
        Some(known) => known.rows += rows,
        None => counts.push(wire::TypeCount { r#type: kind.to_owned(), rows }),
    }
}

/// Formats row counts for the log, such as `12 d, 3 b`.
pub(crate) fn format_counts(counts: &[wire::TypeCount]) -> String {
    let words = counts.iter().map(|of_type| format!("{} {}", of_type.rows, of_type.r#type));
    words.collect::<Vec<_>>().join(", ")
}

/// Whether both definitions produce the same header and rows for the same consumer (webhook or
/// plain file). The `count-moved-records` setting must match too, because row counting cannot start
/// or stop in the middle of a file.
pub(crate) fn same_format(old: &wire::AcctFile, new: &wire::AcctFile) -> bool {
    let posts = |file: &wire::AcctFile| file.post_interval_s.is_some();
    old.records == new.records
        && old.iso_times == new.iso_times
        && old.privacy == new.privacy
        && old.escape_formulas == new.escape_formulas
        && old.count_moved == new.count_moved
        && posts(old) == posts(new)
}

/// Returns the series for this path, creating it if necessary.
pub(crate) fn series<'a>(ledger: &'a mut wire::Ledger, path: &str) -> &'a mut wire::Series {
    let at = ledger.series.iter().position(|s| s.path == path).unwrap_or_else(|| {
        ledger.series.push(wire::Series { path: path.to_owned(), ..wire::Series::default() });
        ledger.series.len() - 1
    });
    &mut ledger.series[at]
}
