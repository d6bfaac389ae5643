//! The numbered lines of a list, with any line ends.
//!
//! The `csv` crate is not used, because after a stray quote it joins all lines up to the next
//! quote. The addresses on those lines would be lost without a report.

use std::collections::VecDeque;
use std::io::{self, Cursor, Read};

use super::cells;
use crate::commands::acct::csv_reader::dialect;

/// The number of bytes that are decoded at a time, and the maximum length of a line.
const CHUNK_BYTES: u64 = 1 << 20;
/// The number of characters of a skipped line that its report quotes.
const QUOTED_CHARS: usize = 60;
/// The maximum number of further lines over which a quoted cell can extend.
const MAX_CONTINUATIONS: usize = 50;

pub(super) struct Lines<'a> {
    input: Box<dyn Read + 'a>,
    /// The start of a line whose end has not been read yet.
    rest: Vec<u8>,
    ready: VecDeque<String>,
    /// The number of lines that have been returned.
    count: u64,
    has_ended: bool,
}

/// Converts UTF-16 to UTF-8, and fails if the input is not text.
pub(super) fn decoded(mut input: impl Read) -> io::Result<impl Read> {
    let mut start = Vec::new();
    (&mut input).take(convoy_text::START_BYTES as u64).read_to_end(&mut start)?;
    convoy_text::check_start(&start)?;
    dialect::decoded(Cursor::new(start).chain(input)).map_err(io::Error::other)
}

impl<'a> Lines<'a> {
    /// Reads the output of [`decoded`].
    pub(super) fn new(input: impl Read + 'a) -> Self {
        let (rest, ready) = Default::default();
        Self { input: Box::new(input), rest, ready, count: 0, has_ended: false }
    }

    /// Up to `count` of the next lines, which stay unread.
    pub(super) fn peek(&mut self, count: usize) -> io::Result<Vec<&str>> {
        self.fill(count.min(MAX_CONTINUATIONS))?;
        Ok(self.ready.iter().take(count).map(String::as_str).collect())
    }

    /// The next line and its number. If a quoted cell continues on further lines, those are
    /// appended.
    pub(super) fn record(&mut self, separator: char) -> io::Result<Option<(u64, String)>> {
        self.fill(1)?;
        let Some(mut record) = self.ready.pop_front() else { return Ok(None) };
        self.count += 1;
        let number = self.count;
        while cells::ends_in_quotes(&record, separator)
            && self.count - number < MAX_CONTINUATIONS as u64
        {
            let further = cells::continuations(&self.peek(MAX_CONTINUATIONS)?, separator);
            if further == 0 {
                break;
            }
            self.ready.drain(..further).for_each(|line| record.extend([" ", &line]));
            self.count += further as u64;
        }
        Ok(Some((number, record)))
    }

    /// Reads until `count` lines are ready or the input has ended.
    fn fill(&mut self, count: usize) -> io::Result<()> {
        while self.ready.len() < count && !self.has_ended {
            let read = (&mut self.input).take(CHUNK_BYTES).read_to_end(&mut self.rest)?;
            self.has_ended = (read as u64) < CHUNK_BYTES;
            let end =
                if self.has_ended { Some(self.rest.len()) } else { last_line_end(&self.rest) };
            let end = end.ok_or_else(|| {
                let number = self.count + self.ready.len() as u64 + 1;
                io::Error::other(format!("line {number} is longer than {} MiB", CHUNK_BYTES >> 20))
            })?;
            let text = convoy_text::decode_lines(&self.rest[..end]);
            self.ready.extend(text.lines().map(|line| convoy_text::visible(line).into_owned()));
            self.rest.drain(..end);
        }
        Ok(())
    }
}

/// The position after the last line end. A final CR does not count, because an LF may follow it.
fn last_line_end(bytes: &[u8]) -> Option<usize> {
    let (_, before_last) = bytes.split_last()?;
    let line_feed = bytes.iter().rposition(|byte| *byte == b'\n');
    line_feed.or_else(|| before_last.iter().rposition(|byte| *byte == b'\r')).map(|at| at + 1)
}

pub(super) fn quoted(text: &str) -> String {
    format!("{:?}", text.trim().chars().take(QUOTED_CHARS).collect::<String>())
}
