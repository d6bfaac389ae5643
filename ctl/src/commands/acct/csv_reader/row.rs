//! One row of an accounting file, and whether it matches a filter.

use std::borrow::Cow;
use std::cell::Cell;
use std::cmp::Ordering;

use convoy_proto::csv_cell;
use convoy_proto::idn::matches_address;
use convoy_proto::wildcard::matches;
use convoy_text::INVALID;
use csv::ByteRecord;

use super::column::{Column, NAMES};
use super::dialect;
use crate::commands::acct::options::{AcctRecordType, RowFilter};
use crate::moment::{Moment, second};

/// A header line, and the position of each known column in it.
pub(super) struct Header {
    line: ByteRecord,
    positions: [Option<usize>; NAMES.len()],
}

impl Header {
    pub(super) fn new(line: &ByteRecord) -> Self {
        let place = |name: &str| line.iter().position(|title| dialect::is_named(title, name));
        let mut line: ByteRecord = line
            .iter()
            .map(|title| dialect::trim(&String::from_utf8_lossy(title)).to_owned())
            .collect::<Vec<_>>()
            .into();
        while line.iter().next_back().is_some_and(<[u8]>::is_empty) {
            line.truncate(line.len() - 1);
        }
        Self { positions: NAMES.map(place), line }
    }

    /// Removes blank cells beyond the last column, and returns whether the row then has one value
    /// for each column.
    pub(super) fn fit(&self, values: &mut ByteRecord) -> bool {
        if dialect::filled(values.iter().skip(self.line.len())) == 0 {
            values.truncate(self.line.len());
        }
        values.len() == self.line.len()
    }
}

/// A cell for output, with the replacement character for invalid bytes.
pub(crate) fn text(cell: &[u8]) -> Cow<'_, str> {
    let text = String::from_utf8_lossy(cell);
    if text.contains(INVALID) { text.replace(INVALID, "\u{fffd}").into() } else { text }
}

/// One row with the header of its file.
pub(crate) struct Row<'a> {
    header: &'a Header,
    pub(crate) values: &'a ByteRecord,
    /// `timeLogged` and `timeQueued` in Convoy's format, if the file has them in another one.
    pub(super) logged: Option<String>,
    pub(super) queued: Option<String>,
    /// Whether a value that has been read is not UTF-8.
    pub(super) has_invalid: Cell<bool>,
}

impl<'a> Row<'a> {
    pub(super) const fn new(header: &'a Header, values: &'a ByteRecord) -> Self {
        Self { header, values, logged: None, queued: None, has_invalid: Cell::new(false) }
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
        let cell =
            str::from_utf8(place.and_then(|place| self.values.get(place)).unwrap_or_default());
        let cell = csv_cell::unescape(dialect::trim(cell.unwrap_or_default()));
        if cell.is_ascii() || !cell.contains(INVALID) {
            return cell.into();
        }
        // A server's reply can have any bytes.
        self.has_invalid.update(|has| has || column != Column::Answer);
        text(cell.as_bytes())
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

/// Whether a row matches all conditions of the filter.
pub(crate) fn matches_filter(which: &RowFilter, row: &Row<'_>) -> bool {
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
        && fits(&which.tenant, Column::Tenant)
        && fits(&which.category, Column::Category)
        && fits(&which.answer, Column::Answer)
}

pub(super) fn in_time(which: &RowFilter, logged: &str) -> bool {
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
