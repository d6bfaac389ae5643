//! A streaming CSV reader for accounting files on the machine where `mtactl` runs. Columns are
//! looked up by name, so files with any `record-fields` work. Memory use is bounded.

mod column;
pub(crate) mod dates;
mod dialect;
mod file;
mod row;

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

pub(crate) use self::column::Column;
use self::file::{FileReader, ReadError};
pub(crate) use self::row::{Row, date, matches_filter, text};
use super::options::RowFilter;
use crate::error::Error;

/// The files and rows that were skipped. They are reported so that a partial result is not mistaken
/// for a complete one.
#[derive(Debug, Default)]
pub(crate) struct Skipped {
    files: SkipCount,
    rows: SkipCount,
}

/// The number of skipped items of one kind, and the location of the first.
#[derive(Debug, Default)]
struct SkipCount {
    count: u64,
    first: String,
}

impl SkipCount {
    fn note(&mut self, place: impl FnOnce() -> String) {
        if self.count == 0 {
            self.first = place();
        }
        self.count += 1;
    }
}

impl Skipped {
    /// The error message with which the command fails, or `None` if nothing was skipped.
    pub(crate) fn error_message(&self) -> Option<String> {
        let one = |gap: &SkipCount, what: &str| {
            (gap.count > 0).then(|| format!("{} {what}, the first: {}", gap.count, gap.first))
        };
        let files = one(&self.files, "file(s) could not be read");
        let rows = one(&self.rows, "damaged row(s) left out");
        let message: Vec<String> = files.into_iter().chain(rows).collect();
        (!message.is_empty()).then(|| message.join("; "))
    }
}

/// Passes each matching row to `take` until it returns `false`. An unreadable file is skipped and
/// the remaining files are still read. With `groups_by_date` or a time filter, a date that cannot be
/// interpreted makes its file unreadable.
pub(crate) fn read(
    which: &RowFilter,
    groups_by_date: bool,
    mut take: impl FnMut(&Row<'_>) -> Result<bool, Error>,
) -> Result<Skipped, Error> {
    let mut gaps = Skipped::default();
    for path in &which.files {
        let name = path.display();
        let mut damaged = |line: u64| gaps.rows.note(|| format!("{name}, line {line}"));
        let input = open(path).map_err(|error| ReadError::File(error.to_string()));
        let reader = FileReader::new(which, groups_by_date, &mut take, &mut damaged);
        match input.and_then(|input| reader.read(input)) {
            Ok(()) => {}
            Err(ReadError::Enough) => break,
            Err(ReadError::File(reason)) => gaps.files.note(|| format!("{name}: {reason}")),
            Err(ReadError::Callback(error)) => return Err(error),
        }
    }
    Ok(gaps)
}

/// Like [`read`], but also passes the rows that do not match the filter.
pub(crate) fn read_all(
    which: &RowFilter,
    groups_by_date: bool,
    take: impl FnMut(&Row<'_>) -> Result<bool, Error>,
) -> Result<Skipped, Error> {
    let (files, date_order) = (which.files.clone(), which.date_order);
    let needs_dates = groups_by_date || which.since.is_some() || which.until.is_some();
    read(&RowFilter { files, date_order, ..RowFilter::default() }, needs_dates, take)
}

fn open(path: &Path) -> io::Result<Box<dyn Read>> {
    if path == Path::new("-") {
        return Ok(Box::new(io::stdin()));
    }
    Ok(Box::new(File::open(path)?))
}

#[cfg(test)]
mod tests;
