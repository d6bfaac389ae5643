//! The reader of CSV files that other programs or people have written: accounting files and lists.
//!
//! By itself, the `csv` crate joins all lines from a stray quote to the next one, and their rows
//! would be lost without a report. So the lines of a row are determined here, and `csv` splits them.

use std::borrow::Cow;
use std::cell::RefCell;
use std::io::{self, Cursor, Read, SeekFrom};

use csv::ByteRecord;
use encoding_rs_io::DecodeReaderBytesBuilder;

/// The usual separators, in order of preference.
pub(crate) const SEPARATORS: [char; 4] = [',', ';', '\t', '|'];
/// The maximum length of a row, and the number of bytes that are decoded at a time.
const MAX_ROW_BYTES: usize = 1 << 20;
/// The maximum number of further lines over which a quoted cell can extend.
const MAX_CONTINUATIONS: usize = 50;

/// Removes a byte order mark, and converts UTF-16 to UTF-8. Fails if the input is not text.
pub(crate) fn decoded(mut input: impl Read) -> io::Result<impl Read> {
    let mut start = Vec::new();
    (&mut input).take(convoy_text::START_BYTES as u64).read_to_end(&mut start)?;
    convoy_text::check_start(&start)
        .map_err(|error| match start[..] {
            [0x1f, 0x8b, ..] => {
                "the file is compressed with gzip: pipe it through zcat and name the file -".into()
            }
            [b'P', b'K', 3, 4, ..] => {
                "this is a ZIP archive or a workbook such as .xlsx: save it as CSV".into()
            }
            _ => error.to_string(),
        })
        .map_err(io::Error::other)?;
    let input = Cursor::new(start).chain(input);
    Ok(DecodeReaderBytesBuilder::new().utf8_passthru(true).strip_bom(true).build(input))
}

/// The rows of a file with any line ends. Invalid bytes become [`convoy_text::INVALID`].
pub(crate) struct Rows<'a> {
    input: Box<dyn Read + 'a>,
    /// The start of a line whose end has not been read yet.
    rest: Vec<u8>,
    /// Whole lines, of which those before `at` have been returned.
    text: String,
    at: usize,
    /// The number of lines that have been returned.
    count: u64,
    has_ended: bool,
}

/// The text of one row.
pub(crate) struct RowText<'a> {
    /// The number of its first line.
    pub(crate) line: u64,
    pub(crate) text: &'a str,
    /// False if the file ends without a line end, as it may while it is being written.
    pub(crate) is_finished: bool,
}

impl<'a> Rows<'a> {
    /// Reads the output of [`decoded`].
    pub(crate) fn new(input: impl Read + 'a) -> Self {
        let (rest, text) = Default::default();
        Self { input: Box::new(input), rest, text, at: 0, count: 0, has_ended: false }
    }

    /// The next lines, which stay unread.
    pub(crate) fn peek(&mut self) -> io::Result<std::str::Lines<'_>> {
        self.fill()?;
        Ok(self.text[self.at..].lines())
    }

    /// The next row. A quoted cell continues on further lines only if it ends properly, and none
    /// of the text that it would enclose `is_row` by itself.
    pub(crate) fn next(
        &mut self,
        separator: char,
        is_row: impl Fn(&str) -> bool,
    ) -> io::Result<Option<RowText<'_>>> {
        self.fill()?;
        let ahead = &self.text[self.at..];
        let Some(first) = ahead.split_inclusive('\n').next() else { return Ok(None) };
        let (mut end, mut lines) = (first.len(), 1);
        while lines <= MAX_CONTINUATIONS && repaired(&ahead[..end], separator).1 {
            let Some((bytes, count)) = continuation(&ahead[end..], separator, &is_row) else {
                break;
            };
            (end, lines) = (end + bytes, lines + count);
        }
        let line = self.count + 1;
        if end > MAX_ROW_BYTES {
            return Err(too_long(line));
        }
        (self.at, self.count) = (self.at + end, self.count + lines as u64);
        let text = ahead[..end].trim_end_matches(['\r', '\n']);
        Ok(Some(RowText { line, text, is_finished: text.len() < end }))
    }

    /// Reads until the longest row is ready or the input has ended.
    fn fill(&mut self) -> io::Result<()> {
        while self.text.len() - self.at < MAX_ROW_BYTES && !self.has_ended {
            self.text.drain(..std::mem::take(&mut self.at));
            let read = (&mut self.input).take(MAX_ROW_BYTES as u64).read_to_end(&mut self.rest)?;
            self.has_ended = read < MAX_ROW_BYTES;
            let end =
                if self.has_ended { Some(self.rest.len()) } else { last_line_end(&self.rest) };
            let end =
                end.ok_or_else(|| too_long(self.count + self.text.lines().count() as u64 + 1))?;
            self.text += &convoy_text::decode_lines(&self.rest[..end]);
            self.rest.drain(..end);
        }
        Ok(())
    }
}

fn too_long(line: u64) -> io::Error {
    io::Error::other(format!("line {line} is longer than {} MiB", MAX_ROW_BYTES >> 20))
}

/// The position after the last line end. A final CR does not count, because an LF may follow it.
fn last_line_end(bytes: &[u8]) -> Option<usize> {
    let (_, before_last) = bytes.split_last()?;
    let line_feed = bytes.iter().rposition(|byte| *byte == b'\n');
    line_feed.or_else(|| before_last.iter().rposition(|byte| *byte == b'\r')).map(|at| at + 1)
}

/// The length and the number of the lines that end a quoted cell which was left open before them.
fn continuation(
    text: &str,
    separator: char,
    is_row: impl Fn(&str) -> bool,
) -> Option<(usize, usize)> {
    let mut bytes = 0;
    for (count, line) in (1..=MAX_CONTINUATIONS).zip(text.split_inclusive('\n')) {
        bytes += line.len();
        match quoted(line, separator) {
            Quoted::Closed(length) if !is_row(&line[..length]) => return Some((bytes, count)),
            Quoted::Open if !is_row(line) => {}
            _ => break,
        }
    }
    None
}

/// How a cell in double quotes ends.
enum Quoted {
    /// At a quote before a separator or the end of the row. Has the length of the content.
    Closed(usize),
    /// Not at all.
    Open,
    /// At a quote before other text, as in `"Ann" <ann@example.com>`.
    Stray,
}

/// Finds the end of a quoted cell in the text after its opening quote.
fn quoted(text: &str, separator: char) -> Quoted {
    let mut from = 0;
    while let Some(at) = text[from..].find('"').map(|at| from + at) {
        if text[at + 1..].starts_with('"') {
            from = at + 2;
            continue;
        }
        let after = text[at + 1..].trim_start_matches(|c| is_padding(c, separator));
        let is_end = after.is_empty() || after.starts_with(separator);
        return if is_end { Quoted::Closed(at) } else { Quoted::Stray };
    }
    Quoted::Open
}

const fn is_padding(c: char, separator: char) -> bool {
    c != separator && c.is_whitespace()
}

/// Spells a row so that `csv` reads it as it is meant: a quoted cell loses the padding before it,
/// and any other cell that begins with a quote gets some. Also returns whether a quote stays open.
fn repaired(row: &str, separator: char) -> (Cow<'_, str>, bool) {
    let (mut text, mut copied, mut from, mut is_open) = (String::new(), 0, 0, false);
    while let Some(at) = row[from..].find('"').map(|at| from + at) {
        from = at + 1;
        let before = row[..at].trim_end_matches(|c| is_padding(c, separator));
        if !before.is_empty() && !before.ends_with(separator) {
            continue;
        }
        let end = quoted(&row[from..], separator);
        is_open |= matches!(end, Quoted::Open);
        let padding = if let Quoted::Closed(length) = end {
            from += length + 1;
            ""
        } else {
            " "
        };
        if row[before.len()..at] != *padding {
            text.extend([&row[copied..before.len()], padding]);
            copied = at;
        }
    }
    (
        if text.is_empty() && copied == 0 { row.into() } else { (text + &row[copied..]).into() },
        is_open,
    )
}

fn reader(separator: char) -> csv::Reader<Cursor<Vec<u8>>> {
    let mut builder = csv::ReaderBuilder::new();
    builder.has_headers(false).flexible(true).delimiter(separator as u8);
    // UTF-8 never has this byte, so the text is one row.
    let mut reader = builder.terminator(csv::Terminator::Any(0xff)).from_reader(Cursor::default());
    // This uses up the first row, which a reader keeps as its header.
    let _empty = reader.read_byte_record(&mut ByteRecord::new());
    reader
}

/// Splits a row at one of [`SEPARATORS`]. Returns false if a quote stays open, in which case it is
/// an ordinary character.
pub(crate) fn split(row: &str, separator: char, cells: &mut ByteRecord) -> bool {
    thread_local! {
        // Building a reader takes much longer than reading a row.
        static READERS: RefCell<[csv::Reader<Cursor<Vec<u8>>>; 4]> =
            RefCell::new(SEPARATORS.map(reader));
    }
    let (text, is_open) = repaired(row, separator);
    let read = READERS.with_borrow_mut(|readers| {
        let reader = &mut readers[SEPARATORS.iter().position(|it| *it == separator).unwrap_or(0)];
        text.as_bytes().clone_into(reader.get_mut().get_mut());
        reader.seek_raw(SeekFrom::Start(0), csv::Position::new())?;
        reader.read_byte_record(cells)
    });
    read.expect("a flexible reader of bytes in memory cannot fail");
    !is_open
}
