//! A streaming CSV reader for accounting files on the machine where `mtactl` runs. Columns are
//! looked up by name, so files with any `record-fields` work. Memory use is bounded.

pub(crate) mod dates;
pub(crate) mod dialect;
mod file;

use std::borrow::Cow;
use std::cmp::Ordering;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use convoy_schema::csv_cell;
use convoy_schema::idn::matches_address;
use convoy_schema::wildcard::matches;
use csv::ByteRecord;

pub(crate) use self::dialect::text;
use self::file::{FileReader, ReadError};
use crate::cli::{AcctRecordType, RowFilter};
use crate::error::Error;
use crate::moment::{Moment, second};

/// The columns that commands use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Column {
    Kind,
    Logged,
    Queued,
    Orig,
    Rcpt,
    Status,
    Answer,
    Category,
    SourceIp,
    Vmta,
    Job,
    Queue,
    Tls,
    /// The `X-job` header, which holds the job in FBL complaints and other reports about a message.
    JobHeader,
}

/// Column names as in header lines, in the order of [`Column`].
const NAMES: [&str; 14] = [
    "type",
    "timeLogged",
    "timeQueued",
    "orig",
    "rcpt",
    "dsnStatus",
    "dsnDiag",
    "bounceCat",
    "dlvSourceIp",
    "vmta",
    "jobId",
    "queue",
    "dlvTlsProtocol",
    "header_X-job",
];

impl Column {
    /// The column's name in a header line.
    pub(crate) const fn name(self) -> &'static str {
        NAMES[self as usize]
    }
}

/// A header line, and the position of each known column in it.
struct Header {
    line: ByteRecord,
    positions: [Option<usize>; NAMES.len()],
}

impl Header {
    fn new(line: &ByteRecord) -> Self {
        let place = |name: &str| line.iter().position(|title| dialect::is_named(title, name));
        let mut line: ByteRecord = line
            .iter()
            .map(|title| dialect::trim(&text(title)).to_owned())
            .collect::<Vec<_>>()
            .into();
        while line.iter().next_back().is_some_and(<[u8]>::is_empty) {
            line.truncate(line.len() - 1);
        }
        Self { positions: NAMES.map(place), line }
    }

    /// Removes blank cells beyond the last column, and returns whether the row then has one value
    /// for each column.
    fn fit(&self, values: &mut ByteRecord) -> bool {
        if dialect::filled(values.iter().skip(self.line.len())) == 0 {
            values.truncate(self.line.len());
        }
        values.len() == self.line.len()
    }
}

/// One row with the header of its file.
pub(crate) struct Row<'a> {
    header: &'a Header,
    pub(crate) values: &'a ByteRecord,
    /// `timeLogged` and `timeQueued` in Convoy's format, if the file has them in another one.
    logged: Option<String>,
    queued: Option<String>,
}

impl<'a> Row<'a> {
    const fn new(header: &'a Header, values: &'a ByteRecord) -> Self {
        Self { header, values, logged: None, queued: None }
    }

    /// The value in a column, or an empty string if the file lacks that column.
    pub(crate) fn get(&self, column: Column) -> Cow<'_, str> {
        match self.value(column) {
            // A complaint has no `jobId`, so use the job of the message that it is about.
            job if column == Column::Job && job.is_empty() => self.value(Column::JobHeader),
            kind if column == Column::Kind && kind.contains(char::is_uppercase) => {
                kind.to_lowercase().into()
            }
            value => value,
        }
    }

    fn value(&self, column: Column) -> Cow<'_, str> {
        let place = self.header.positions[column as usize];
        match text(place.and_then(|place| self.values.get(place)).unwrap_or_default()) {
            Cow::Borrowed(cell) => csv_cell::unescape(dialect::trim(cell)).into(),
            Cow::Owned(cell) => csv_cell::unescape(dialect::trim(&cell)).to_owned().into(),
        }
    }

    /// `timeLogged`, converted to a format that Convoy writes where that is possible.
    pub(crate) fn time_logged(&self) -> Cow<'_, str> {
        self.logged.as_deref().map_or_else(|| self.get(Column::Logged), Cow::Borrowed)
    }

    /// `timeQueued`, converted like [`Self::time_logged`].
    pub(crate) fn time_queued(&self) -> Cow<'_, str> {
        self.queued.as_deref().map_or_else(|| self.get(Column::Queued), Cow::Borrowed)
    }

    /// Whether the row's file has this column.
    pub(crate) fn has(&self, column: Column) -> bool {
        let has = |column: Column| self.header.positions[column as usize].is_some();
        has(column) || column == Column::Job && has(Column::JobHeader)
    }

    /// The header line of the row's file.
    pub(crate) const fn titles(&self) -> &ByteRecord {
        &self.header.line
    }
}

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

fn open(path: &Path) -> io::Result<Box<dyn Read>> {
    if path == Path::new("-") {
        return Ok(Box::new(io::stdin()));
    }
    Ok(Box::new(File::open(path)?))
}

/// Whether a row matches all conditions of the filter.
fn matches_filter(which: &RowFilter, row: &Row<'_>) -> bool {
    let fits = |pattern: &Option<String>, column| {
        pattern.as_ref().is_none_or(|pattern| matches(pattern, &row.get(column)))
    };
    let is_address = |pattern: &Option<String>, column| {
        pattern.as_ref().is_none_or(|pattern| matches_address(pattern, &row.get(column)))
    };
    let kind = |kind: &AcctRecordType| kind.short() == row.get(Column::Kind);
    (which.kinds.is_empty() || which.kinds.iter().any(kind))
        && in_time(which, &row.time_logged())
        && is_address(&which.rcpt, Column::Rcpt)
        && is_address(&which.orig, Column::Orig)
        && fits(&which.jobid, Column::Job)
        && fits(&which.vmta, Column::Vmta)
        && fits(&which.category, Column::Category)
        && fits(&which.answer, Column::Answer)
}

fn in_time(which: &RowFilter, logged: &str) -> bool {
    let fits = |given: &Option<Moment>, wrong: Ordering| {
        let is_there = |given| compare(logged, given).is_some_and(|order| order != wrong);
        given.as_ref().is_none_or(is_there)
    };
    fits(&which.since, Ordering::Less) && fits(&which.until, Ordering::Greater)
}

/// Compares the time logged in a row with a time from the command line. Dates are compared as
/// strings, because their format sorts chronologically.
fn compare(logged: &str, given: &Moment) -> Option<Ordering> {
    match given {
        Moment::Second(given) => Some(second(logged)?.cmp(given)),
        Moment::Date(given) => {
            let logged = date(logged);
            Some(logged.get(..given.len()).unwrap_or(&logged).cmp(given))
        }
    }
}

/// Returns a time from an accounting file as a date. A Unix timestamp (`iso-times no`) is converted
/// to UTC.
pub(crate) fn date(time: &str) -> Cow<'_, str> {
    // A short number, such as a bare year, is a date and not a timestamp.
    let seconds = time.parse::<i64>().ok().filter(|_| time.len() > "20260131".len());
    let at = seconds.and_then(|seconds| jiff::Timestamp::from_second(seconds).ok());
    at.map_or(Cow::Borrowed(time), |at| at.strftime("%Y-%m-%d %H:%M:%S").to_string().into())
}

#[cfg(test)]
mod tests;
