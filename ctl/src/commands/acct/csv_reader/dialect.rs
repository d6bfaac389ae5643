//! CSV dialect detection: finds the separator of an accounting file, which may
//! have been saved again by a spreadsheet or an editor.

use std::io::{Cursor, Read};

use csv::ByteRecord;
use encoding_rs_io::DecodeReaderBytesBuilder;

use super::column::NAMES;

/// The header line must be within this many bytes of the start of the file.
const PROBE_BYTES: u64 = 64 << 10;
const SEPARATORS: [u8; 4] = *b",;\t|";
const GZIP_MAGIC: &[u8] = b"\x1f\x8b";
const ZIP_MAGIC: &[u8] = b"PK\x03\x04";

pub(super) const NO_HEADER: &str =
    "not an accounting file: it does not begin with a header line that has the column `type`";

/// Returns a reader for the records of `input`. UTF-16 is converted to UTF-8.
pub(super) fn reader(input: impl Read) -> Result<csv::Reader<impl Read>, String> {
    let mut decoded = decoded(input)?;
    let start = probe(&mut decoded)?;
    let separator = SEPARATORS.into_iter().find(|separator| has_header(&start, *separator));
    Ok(builder(separator.unwrap_or(b',')).from_reader(Cursor::new(start).chain(decoded)))
}

/// Removes a byte order mark, and converts UTF-16 to UTF-8 if the mark says so.
pub(crate) fn decoded(mut input: impl Read) -> Result<impl Read, String> {
    let start = probe(&mut input)?;
    if start.starts_with(GZIP_MAGIC) {
        return Err("the file is compressed: pipe it through zcat and name the file -".into());
    } else if start.starts_with(ZIP_MAGIC) {
        return Err("this is a workbook or a ZIP archive: save it as CSV".into());
    }
    convoy_text::check_start(&start).map_err(|error| error.to_string())?;
    Ok(DecodeReaderBytesBuilder::new()
        .utf8_passthru(true)
        .strip_bom(true)
        .build(Cursor::new(start).chain(input)))
}

fn probe(input: &mut impl Read) -> Result<Vec<u8>, String> {
    let mut start = Vec::new();
    input.take(PROBE_BYTES).read_to_end(&mut start).map_err(|error| error.to_string())?;
    Ok(start)
}

fn builder(separator: u8) -> csv::ReaderBuilder {
    let mut builder = csv::ReaderBuilder::new();
    builder.has_headers(false).flexible(true).delimiter(separator);
    builder
}

fn has_header(start: &[u8], separator: u8) -> bool {
    let records = builder(separator).from_reader(start).into_byte_records();
    records.flatten().any(|record| is_header(&record))
}

/// Whether a record is a header line: `type` is its first cell, or it has `type` and another known
/// column name. A row of data can hold such words too, so the record must not have a record type
/// in its first cell.
pub(super) fn is_header(record: &ByteRecord) -> bool {
    let has = |name: &&str| record.iter().any(|cell| is_named(cell, name));
    record.get(0).is_some_and(|first| {
        is_named(first, NAMES[0])
            || !matches!(first.len(), 1 | 2) && has(&NAMES[0]) && NAMES[1..].iter().any(has)
    })
}

/// Whether `title` is the column name `name`, also if written as in `Time Logged` or `time_logged`.
pub(super) fn is_named(title: &[u8], name: &str) -> bool {
    fn letters(name: &[u8]) -> impl Iterator<Item = u8> {
        name.iter().copied().filter(u8::is_ascii_alphanumeric).map(|byte| byte.to_ascii_lowercase())
    }
    letters(title).eq(letters(name.as_bytes()))
}

/// The number of cells that are not blank.
pub(super) fn filled<'a>(cells: impl IntoIterator<Item = &'a [u8]>) -> usize {
    cells.into_iter().filter(|cell| !trim(&String::from_utf8_lossy(cell)).is_empty()).count()
}

/// Removes surrounding white space, zero-width characters and the DOS end-of-file mark.
pub(super) fn trim(text: &str) -> &str {
    text.trim_matches(|c: char| {
        c.is_whitespace() || matches!(c, '\u{1a}' | '\u{200b}'..='\u{200f}' | '\u{feff}')
    })
}
