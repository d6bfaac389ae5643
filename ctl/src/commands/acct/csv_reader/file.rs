//! Reading of one accounting file: header lines, damaged rows, and the rows that wait until the
//! order of day and month is known.

use std::io::Read;

use csv::ByteRecord;

use super::column::Column;
use super::dates::{self, Reading};
use super::dialect;
use super::row::{Header, Row, matches_filter};
use crate::commands::acct::options::{DateOrder, RowFilter};
use crate::csv_file::{self, RowText, Rows};
use crate::error::Error;

/// Maximum size of the rows that wait for a date which shows the order of day and month.
const MAX_WAITING_BYTES: usize = 64 << 20;
/// A line above the header with at most this many cells is a title. A longer one is a row whose
/// header is missing.
const MAX_TITLE_CELLS: usize = 3;

/// Why a file was not read to the end.
pub(super) enum ReadError {
    /// The file cannot be read, or is not an accounting file.
    File(String),
    /// The row callback returned an error.
    Callback(Error),
    /// The row callback wants no more rows.
    Enough,
}

/// The state of reading one file.
pub(super) struct FileReader<'a> {
    which: &'a RowFilter,
    /// Whether the result depends on the dates of the rows.
    needs_dates: bool,
    take: &'a mut dyn FnMut(&Row<'_>) -> Result<bool, Error>,
    /// Called with the line number of each row that has an open quote or the wrong number of values.
    damaged: &'a mut dyn FnMut(u64),
    order: Option<DateOrder>,
    /// The rows since the first ambiguous date, with their line numbers.
    waiting: Vec<(u64, ByteRecord)>,
    waiting_bytes: usize,
}

impl<'a> FileReader<'a> {
    pub(super) fn new(
        which: &'a RowFilter,
        groups_by_date: bool,
        take: &'a mut dyn FnMut(&Row<'_>) -> Result<bool, Error>,
        damaged: &'a mut dyn FnMut(u64),
    ) -> Self {
        Self {
            which,
            needs_dates: groups_by_date || which.since.is_some() || which.until.is_some(),
            take,
            damaged,
            order: which.date_order,
            waiting: Vec::new(),
            waiting_bytes: 0,
        }
    }

    /// Reads the file. Concatenated files have several header lines.
    pub(super) fn read(mut self, input: impl Read) -> Result<(), ReadError> {
        let unreadable = |error: std::io::Error| ReadError::File(error.to_string());
        let mut rows = Rows::new(csv_file::decoded(input).map_err(unreadable)?);
        let separator = dialect::separator(&mut rows).map_err(unreadable)?;
        let (mut values, mut header, mut has_title) = (ByteRecord::new(), None::<Header>, false);
        while let Some(RowText { line, text, is_finished }) =
            rows.next(separator, |it| dialect::is_row(it, separator)).map_err(unreadable)?
        {
            let is_whole = csv_file::split(text, separator, &mut values);
            if values.iter().all(|cell| dialect::filled([cell]) == 0) {
                continue;
            }
            match &header {
                _ if dialect::is_header(&values) => {
                    header.iter().try_for_each(|header| self.release(header))?;
                    header = Some(Header::new(&values));
                }
                None if dialect::filled(&values) <= MAX_TITLE_CELLS => has_title = true,
                None => return Err(ReadError::File(dialect::NO_HEADER.to_owned())),
                Some(header) if is_whole && header.fit(&mut values) => {
                    self.add(header, line, &values)?
                }
                Some(_) if is_finished => (self.damaged)(line),
                // The last row of a file that is still being written may be incomplete.
                Some(_) => {}
            }
        }
        match header {
            Some(header) => self.release(&header),
            None if has_title => Err(ReadError::File(dialect::NO_HEADER.to_owned())),
            None => Ok(()),
        }
    }

    /// Passes a row on, or keeps it while the order of day and month is unknown.
    fn add(&mut self, header: &Header, line: u64, values: &ByteRecord) -> Result<(), ReadError> {
        if self.order.is_none() {
            let mut waits = !self.waiting.is_empty();
            for column in [Column::Logged, Column::Queued] {
                match dates::read(&Row::new(header, values).get(column)) {
                    Reading::Decisive(order, _) => self.order = Some(order),
                    Reading::Ambiguous { .. } => waits = true,
                    Reading::Unchanged | Reading::Certain(_) | Reading::Invalid => {}
                }
            }
            if waits && self.order.is_none() && self.waiting_bytes < MAX_WAITING_BYTES {
                self.waiting_bytes += values.as_slice().len() + values.len() * size_of::<usize>();
                self.waiting.push((line, values.iter().collect()));
                return Ok(());
            }
            self.release(header)?;
        }
        self.pass(header, line, values)
    }

    /// Passes on the rows that wait.
    fn release(&mut self, header: &Header) -> Result<(), ReadError> {
        self.waiting_bytes = 0;
        let waiting = std::mem::take(&mut self.waiting);
        waiting.iter().try_for_each(|(line, values)| self.pass(header, *line, values))
    }

    fn pass(&mut self, header: &Header, line: u64, values: &ByteRecord) -> Result<(), ReadError> {
        let mut row = Row::new(header, values);
        match self.time(&row, Column::Logged, self.order) {
            Ok(logged) => row.logged = logged,
            Err(reason) if self.needs_dates => {
                return Err(ReadError::File(format!("line {line}: {reason}")));
            }
            Err(_) => {}
        }
        row.queued = self.time(&row, Column::Queued, self.order).unwrap_or_default();
        if self.order.is_none() && (row.logged.is_none() || row.queued.is_none()) {
            self.time_within_a_day(&mut row);
        }
        let wants_more =
            !matches_filter(self.which, &row) || (self.take)(&row).map_err(ReadError::Callback)?;
        if row.has_invalid.get() {
            return Err(ReadError::File(convoy_text::DecodeError::NotUtf8(line).to_string()));
        }
        if wants_more { Ok(()) } else { Err(ReadError::Enough) }
    }

    /// Sets both times of a row if they are ambiguous but on the same day, because their difference
    /// is then the same in either order.
    fn time_within_a_day(&self, row: &mut Row<'_>) {
        let time = |column| self.time(row, column, Some(DateOrder::Mdy)).unwrap_or_default();
        if let (Some(logged), Some(queued)) = (time(Column::Logged), time(Column::Queued))
            && logged.split(' ').next() == queued.split(' ').next()
        {
            (row.logged, row.queued) = (Some(logged), Some(queued));
        }
    }

    /// The time in a column in Convoy's format, or `None` if the cell needs no conversion.
    fn time(
        &self,
        row: &Row<'_>,
        column: Column,
        order: Option<DateOrder>,
    ) -> Result<Option<String>, String> {
        let (name, text) = (column.name(), row.get(column));
        if self.needs_dates && !row.has(column) {
            return Err(format!("no column {name}: add it to record-fields of the <acct-file>"));
        }
        match (dates::read(&text), order) {
            (Reading::Unchanged, _) => Ok(None),
            (Reading::Certain(time), _)
            | (Reading::Ambiguous { month_first: time, .. }, Some(DateOrder::Mdy))
            | (Reading::Ambiguous { day_first: time, .. }, Some(DateOrder::Dmy)) => Ok(Some(time)),
            (Reading::Decisive(valid, time), _) if order == Some(valid) => Ok(Some(time)),
            (Reading::Decisive(..), _) => Err(format!(
                "{name} {text:?} does not have the order of day and month that earlier dates or \
                 --date-order gave"
            )),
            (Reading::Ambiguous { .. }, None) => Err(format!(
                "day and month are ambiguous in {name} {text:?}: use --date-order mdy if the month \
                 comes first, or --date-order dmy"
            )),
            (Reading::Invalid, _) => Err(format!(
                "{name} {text:?} is not a date: save the column as in 2026-01-31 14:30:00"
            )),
        }
    }
}
