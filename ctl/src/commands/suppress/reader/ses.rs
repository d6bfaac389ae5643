//! Reads the JSON of `aws sesv2 list-suppressed-destinations` and `get-suppressed-destination` as
//! the rows of a table.
//!
//! One document can have millions of entries. So each object or array is parsed when it closes, and
//! leaves only `{}` in the text of its parent.

use std::io::{self, BufReader, Bytes, Read};

use jiff::Timestamp;
use serde_json::Value;

/// The header line of the rows.
pub(super) const HEADER: &str = "EmailAddress,Reason,LastUpdateTime";
/// The number of bytes in which JSON is detected.
pub(super) const SAMPLE_BYTES: u64 = 4096;
const MAX_DEPTH: usize = 16;
/// The maximum size of an object, without the objects in it.
const MAX_OBJECT_BYTES: usize = 64 << 10;

/// Whether the text begins with brackets or braces and then a string. A brace alone is not enough,
/// because it can begin an address.
pub(super) fn is_json(start: &[u8]) -> bool {
    let mut text = start.iter().copied().filter(u8::is_ascii_graphic);
    let opens = |byte: u8| matches!(byte, b'[' | b'{');
    text.next().is_some_and(opens) && matches!(text.find(|it| !opens(*it)), Some(b'"' | b']'))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Quoting {
    Outside,
    Inside,
    AfterBackslash,
}

pub(super) struct Destinations<'a> {
    input: Bytes<BufReader<Box<dyn Read + 'a>>>,
    line: u64,
    quoting: Quoting,
    /// The first line and the text of each object and array that is still open.
    open: Vec<(u64, Vec<u8>)>,
    /// Whether a page had no `NextToken`; `None` before the first page.
    has_last_page: Option<bool>,
}

impl<'a> Destinations<'a> {
    pub(super) fn new(input: Box<dyn Read + 'a>) -> Self {
        let input = BufReader::new(input).bytes();
        Self { input, line: 1, quoting: Quoting::Outside, open: Vec::new(), has_last_page: None }
    }

    /// Whether every page has said that another follows.
    pub(super) fn lacks_pages(&self) -> bool {
        self.has_last_page == Some(false)
    }

    /// The next entry as a row under [`HEADER`], with the line on which it begins.
    pub(super) fn record(&mut self) -> io::Result<Option<(u64, String)>> {
        while let Some((line, value)) = self.closed()? {
            let is_member = self.open.last().is_some_and(|(_, text)| text.starts_with(b"{"));
            // The contacts of a mailing list have an `EmailAddress` too, but no `Reason`.
            if value.get("EmailAddress").is_some() && value.get("Reason").is_some() {
                return Ok(Some((line, row(&value))));
            }
            if value.get("SuppressedDestinationSummaries").is_some() {
                let is_last = value["NextToken"].as_str().is_none_or(str::is_empty);
                self.has_last_page = self.has_last_page.max(Some(is_last));
                continue;
            }
            let is_expected = match value.as_array() {
                Some(items) => items.iter().all(Value::is_object),
                None if is_member => value.get("EmailAddress").is_none(),
                None => value.get("SuppressedDestination").is_some(),
            };
            if !is_expected {
                return Err(foreign(line));
            }
        }
        Ok(None)
    }

    /// The next object or array that closes, with its first line.
    fn closed(&mut self) -> io::Result<Option<(u64, Value)>> {
        while let Some(byte) = self.input.next().transpose()? {
            if self.push(byte)?
                && let Some((line, text)) = self.open.pop()
            {
                match self.open.last_mut() {
                    Some((_, parent)) if parent.ends_with(b"[{},") => _ = parent.pop(),
                    Some((_, parent)) => parent.extend_from_slice(b"{}"),
                    None => {}
                }
                let text = convoy_text::decode_lines(&text);
                let value = serde_json::from_str(&convoy_text::visible(&text));
                return Ok(Some((line, value.map_err(|_| invalid(line))?)));
            }
        }
        self.open.last().map_or(Ok(None), |(line, _)| Err(invalid(*line)))
    }

    /// Takes one byte, and returns whether it closes an object or array.
    fn push(&mut self, byte: u8) -> io::Result<bool> {
        self.line += u64::from(byte == b'\n');
        let is_outside = self.quoting == Quoting::Outside;
        self.quoting = match (self.quoting, byte) {
            (Quoting::Outside, b'"') | (Quoting::AfterBackslash, _) => Quoting::Inside,
            (Quoting::Inside, b'"') => Quoting::Outside,
            (Quoting::Inside, b'\\') => Quoting::AfterBackslash,
            (same, _) => same,
        };
        // Besides white space, this skips the byte order marks of concatenated files.
        if is_outside && !byte.is_ascii_graphic() {
            return Ok(false);
        }
        if is_outside && matches!(byte, b'{' | b'[') {
            self.open.push((self.line, Vec::new()));
        }
        let depth = self.open.len();
        let Some((line, text)) = self.open.last_mut() else { return Err(invalid(self.line)) };
        if depth > MAX_DEPTH || text.len() >= MAX_OBJECT_BYTES {
            return Err(foreign(*line));
        }
        text.push(byte);
        Ok(is_outside && matches!(byte, b'}' | b']'))
    }
}

fn row(entry: &Value) -> String {
    let cell = |key: &str| entry[key].as_str().unwrap_or_default().replace('"', "\"\"");
    // Version 1 of the AWS CLI prints seconds with a fraction, and version 2 ISO 8601.
    let written = cell("LastUpdateTime");
    let seconds = entry["LastUpdateTime"].as_f64().or_else(|| written.parse().ok());
    let at = seconds.and_then(|it| Timestamp::from_millisecond((it * 1000.0).round() as i64).ok());
    let time = at.map_or(written, |at| at.to_string());
    format!("\"{}\",\"{}\",\"{time}\"", cell("EmailAddress"), cell("Reason"))
}

fn invalid(line: u64) -> io::Error {
    io::Error::other(format!("the JSON that begins in line {line} is invalid or incomplete"))
}

fn foreign(line: u64) -> io::Error {
    io::Error::other(format!(
        "the file is JSON, but line {line} does not begin a suppressed destination of Amazon SES, \
         with EmailAddress and Reason: convert it to CSV, or to one address per line"
    ))
}
