//! CSV dialect detection: finds the separator of an accounting file, which may
//! have been saved again by a spreadsheet or an editor.

use std::io;

use csv::ByteRecord;

use super::column::NAMES;
use crate::csv_file::{Rows, SEPARATORS, split};

/// The header must be among this many lines at the start of the file.
const PROBE_LINES: usize = 200;

pub(super) const NO_HEADER: &str =
    "not an accounting file: it does not begin with a header line that has the column `type`";

/// The separator with which one of the first lines is a header.
pub(super) fn separator(rows: &mut Rows<'_>) -> io::Result<char> {
    let (lines, mut cells) = (rows.peek()?.take(PROBE_LINES), ByteRecord::new());
    let has_header = |separator: &char| {
        lines.clone().any(|line| split(line, *separator, &mut cells) && is_header(&cells))
    };
    Ok(SEPARATORS.into_iter().find(has_header).unwrap_or(','))
}

/// Whether a line begins with a record type, and so cannot continue the row before it.
pub(super) fn is_row(line: &str, separator: char) -> bool {
    let first = line.trim_start_matches(separator).split_once(separator).map(|it| trim(it.0));
    first.is_some_and(|it| {
        ["d", "b", "t", "tq", "r", "rb", "rs", "f", "type"].contains(&&*it.to_lowercase())
    })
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
