//! Row formatting: the header line of an accounting file, and the encoding of a record as a CSV or
//! JSON row.

use std::borrow::Cow;

use convoy_message::{Record, RecordType};
use convoy_proto::csv_cell;
use convoy_state::privacy::Privacy;
use rayon::prelude::*;

use super::columns::{self, HEADER_PREFIX, REPORT_PREFIX};
use super::fields::{self, DateCache, Field, ValueOptions};
use super::filter::QueueFilter;
use crate::wire;

/// The fewest rows that a thread takes at a time.
const MIN_PARALLEL_ROWS: usize = 32;

/// How records are written to one file or pipe.
#[derive(Debug)]
pub(crate) struct Format {
    columns: Vec<String>,
    /// For each record type in the file, the source of each column.
    types: Vec<(RecordType, Vec<Cell>)>,
    filter: QueueFilter,
    iso_times: bool,
    user_string: String,
    privacy: Option<Privacy>,
    escape_formulas: bool,
    syntax: Syntax,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Syntax {
    Csv,
    /// One JSON object per line, with all values as strings. Used for paths that end in `.json`.
    Json,
}

/// The source of a column's value for one record type.
#[derive(Debug)]
enum Cell {
    /// The column is not configured for this record type.
    Empty,
    Filled {
        /// Message headers that override the value; the first non-empty one is used.
        instead: Vec<String>,
        source: Source,
    },
}

enum Source {
    Field(&'static Field),
    Header(String),
    /// A field of the inbound report from which the row was created.
    Report(String),
    /// A field that Convoy does not know or that this type does not have.
    Nothing,
}

impl std::fmt::Debug for Source {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Field(field) => f.write_str(field.name),
            Self::Header(name) | Self::Report(name) => f.write_str(name),
            Self::Nothing => f.write_str("-"),
        }
    }
}

impl Format {
    pub(crate) fn new(file: &wire::AcctFile) -> Self {
        let columns = columns::union(file.records.iter().map(|c| c.names.as_slice()));
        let types = file
            .records
            .iter()
            .filter_map(|of_type| {
                let kind = RecordType::parse(&of_type.r#type)?;
                let cell = |name: &String| cell(file, kind, name, of_type.names.contains(name));
                Some((kind, columns.iter().map(cell).collect()))
            })
            .collect();
        Self {
            columns,
            types,
            filter: QueueFilter::new(&file.queue_filter),
            iso_times: file.iso_times,
            user_string: file.user_string.clone(),
            privacy: file.privacy.as_ref().map(Privacy::new),
            escape_formulas: file.escape_formulas,
            syntax: if file.path.ends_with(".json") { Syntax::Json } else { Syntax::Csv },
        }
    }

    /// The header line, written at the start of every file and whenever a pipe's program starts.
    pub(crate) fn header(&self) -> Vec<u8> {
        match self.syntax {
            Syntax::Csv => csv_line(self.columns.iter().map(String::as_str)),
            Syntax::Json => Vec::new(),
        }
    }

    /// Formats records as lines, in parallel if they are many. Leaves out those that the file's
    /// record types or queue filter exclude.
    pub(crate) fn rows(
        &self,
        records: &[&Record],
        utc_offset_s: i32,
    ) -> impl Iterator<Item = (RecordType, Vec<u8>)> + use<> {
        let line = |dates: &mut DateCache, record: &&Record| {
            Some((record.kind, self.row_with(record, utc_offset_s, dates)?))
        };
        let records = records.par_iter().with_min_len(MIN_PARALLEL_ROWS);
        records.map_init(DateCache::default, line).collect::<Vec<_>>().into_iter().flatten()
    }

    #[cfg(test)]
    pub(crate) fn row(&self, record: &Record, utc_offset_s: i32) -> Option<Vec<u8>> {
        self.rows(&[record], utc_offset_s).next().map(|(_, line)| line)
    }

    fn row_with(&self, record: &Record, utc_offset_s: i32, dates: &DateCache) -> Option<Vec<u8>> {
        let (_, cells) = self.types.iter().find(|(kind, _)| *kind == record.kind)?;
        if !self.filter.passes(record.kind, &record.queue) {
            return None;
        }
        let style = ValueOptions {
            iso_times: self.iso_times,
            utc_offset_s,
            user_string: &self.user_string,
            last_date: dates,
        };
        let values = cells.iter().map(|cell| cell.value(record, &style));
        let Some(privacy) = &self.privacy else { return Some(self.line(cells, values)) };
        let redactor = privacy.redactor(record);
        let hidden =
            self.columns.iter().zip(values).map(|(name, value)| redactor.redact(name, value));
        Some(self.line(cells, hidden))
    }

    fn line<'a>(
        &'a self,
        cells: &'a [Cell],
        values: impl Iterator<Item = Cow<'a, str>>,
    ) -> Vec<u8> {
        match self.syntax {
            Syntax::Csv if self.escape_formulas => csv_line(values.map(csv_cell::escape)),
            Syntax::Csv => csv_line(values),
            Syntax::Json => json_line(self.columns.iter().zip(cells).zip(values)),
        }
    }
}

fn cell(file: &wire::AcctFile, kind: RecordType, name: &str, listed: bool) -> Cell {
    if !listed {
        return Cell::Empty;
    }
    let mapped = |map: &&wire::HeaderMap| {
        kind != RecordType::TransientQueue
            && RecordType::parse(&map.r#type) == Some(kind)
            && map.field.eq_ignore_ascii_case(name)
    };
    let instead = file.header_maps.iter().filter(mapped).map(|m| m.header.clone()).collect();
    let source = match fields::find(name) {
        Some(field) if field.types.contains(&kind) => Source::Field(field),
        Some(_) => Source::Nothing,
        None => prefixed_source(name),
    };
    Cell::Filled { instead, source }
}

/// Resolves a column name that is not a known field by its `header_` or `arf_` prefix.
fn prefixed_source(name: &str) -> Source {
    if let Some(header) = name.strip_prefix(HEADER_PREFIX) {
        return Source::Header(header.to_owned());
    }
    let of_report = name.strip_prefix(REPORT_PREFIX);
    of_report.map_or(Source::Nothing, |field| Source::Report(field.to_owned()))
}

impl Cell {
    fn value<'a>(&'a self, record: &'a Record, style: &ValueOptions<'a>) -> Cow<'a, str> {
        let Self::Filled { instead, source } = self else {
            return Cow::Borrowed("");
        };
        let replaced = instead.iter().map(|h| fields::header(record, h)).find(|v| !v.is_empty());
        match (replaced, source) {
            (Some(value), _) => Cow::Borrowed(value),
            (None, Source::Field(field)) => (field.value)(record, style),
            (None, Source::Header(name)) => Cow::Borrowed(fields::header(record, name)),
            (None, Source::Report(name)) => Cow::Borrowed(fields::report_field(record, name)),
            (None, Source::Nothing) => Cow::Borrowed(""),
        }
    }
}

/// Formats an RFC 4180 line: it ends in CRLF, and values are quoted only if they contain a comma,
/// quote or line break.
fn csv_line<T: AsRef<str>>(values: impl IntoIterator<Item = T>) -> Vec<u8> {
    let mut writer = csv::WriterBuilder::new()
        .terminator(csv::Terminator::CRLF)
        .buffer_capacity(512)
        .from_writer(Vec::with_capacity(512));
    for value in values {
        writer.write_field(value.as_ref()).expect("writing to a Vec cannot fail");
    }
    writer.write_record(None::<&[u8]>).expect("the number of columns is constant");
    writer.into_inner().expect("writing to a Vec cannot fail")
}

fn json_line<'a>(cells: impl Iterator<Item = ((&'a String, &'a Cell), Cow<'a, str>)>) -> Vec<u8> {
    let members: Vec<String> = cells
        .filter(|((_, cell), _)| !matches!(cell, Cell::Empty))
        .map(|((name, _), value)| {
            format!("{}:{}", serde_json::Value::from(name.as_str()), serde_json::Value::from(value))
        })
        .collect();
    format!("{{{}}}\n", members.join(",")).into_bytes()
}

#[cfg(test)]
mod tests;
