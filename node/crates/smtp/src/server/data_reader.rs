//! Message data reader: finds the end of the data, removes dot-stuffing and validates line endings.
//!
//! Only CRLF `.` CRLF ends a message (RFC 5321 4.1.1.4), which prevents SMTP smuggling. Any other
//! arrangement of CR, LF and dot is content. Content with a bare CR or LF is either converted or
//! rejected. It is rejected only after its end has arrived, so that client and server stay in sync.

use memchr::memchr;

use super::buffer::Buffer;
use super::line_scan::{LeadingDots, well_formed_end};
use crate::incoming::HEADROOM_BYTES;

/// Why message data was discarded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DataError {
    /// The data has a CR without LF, or an LF without CR.
    BareLineEnd,
    /// The data exceeds the size limit.
    TooLarge,
    /// There is currently no memory for the data.
    OutOfMemory,
}

/// What happens to a CR or LF that is not part of a CRLF.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BareLineEnds {
    /// The message or command is rejected.
    Reject,
    /// As in Postfix, an LF ends a line, extra CRs before it are dropped, and any other CR becomes
    /// a space. Such a line ending is never part of the end-of-data marker.
    Convert,
}

/// The message data received so far.
#[derive(Debug)]
pub(super) enum Body {
    /// The buffered data, and the limit on its size.
    Kept { buffer: Buffer, max_bytes: u64 },
    /// The data was discarded. The rest is still read, but not stored.
    Dropped(DataError),
}

impl Body {
    pub(super) fn new(max_bytes: u64, announced_bytes: Option<u64>) -> Self {
        // Cap the announced size at the limit. If the size comes from a BDAT command, it has not
        // been checked yet.
        let text_bytes = announced_bytes.unwrap_or(0).min(max_bytes);
        // Add about 3 % to the announced size, because some clients count each CRLF as one octet
        // and so announce too little.
        let text_bytes = text_bytes.saturating_add(text_bytes / 32);
        let buffer = Buffer::new(usize::try_from(text_bytes).unwrap_or(usize::MAX));
        Self::Kept { buffer, max_bytes }
    }

    fn push(&mut self, text: &[u8]) {
        let Self::Kept { buffer, max_bytes } = self else { return };
        if (buffer.len() + text.len() - HEADROOM_BYTES) as u64 > *max_bytes {
            return self.drop_for(DataError::TooLarge);
        }
        buffer.push(text);
    }

    /// Discards the data. If it was already discarded, the first reason is kept.
    pub(super) fn drop_for(&mut self, fault: DataError) {
        if let Self::Kept { .. } = self {
            *self = Self::Dropped(fault);
        }
    }

    /// The bytes of message data held in memory.
    pub(super) fn held_bytes(&self) -> usize {
        match self {
            Self::Kept { buffer, .. } => buffer.len(),
            Self::Dropped(_) => 0,
        }
    }
}

/// The reader's position within a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LinePosition {
    /// After CRLF, or at the start of the message.
    LineStart,
    /// Within a line.
    Line,
    /// After a CR.
    Cr,
    /// After a dot at the start of a line.
    Dot,
    /// After a dot at the start of a line and a CR.
    DotCr,
    /// After a converted LF.
    Lf,
    /// After a converted LF and a dot.
    LfDot,
}

/// Reads message data after `DATA`: removes dot-stuffing and finds the end.
#[derive(Debug)]
pub(super) struct DataReader {
    at: LinePosition,
    bare: BareLineEnds,
    pub(super) body: Body,
}

impl DataReader {
    pub(super) const fn new(body: Body, bare: BareLineEnds) -> Self {
        Self { at: LinePosition::LineStart, bare, body }
    }

    /// Consumes data from the front of `input`. Returns the number of octets consumed and whether
    /// they included the end-of-data marker. Input after the marker is not consumed.
    pub(super) fn read(&mut self, input: &[u8]) -> (usize, bool) {
        let mut taken = 0;
        while taken < input.len() {
            if self.at == LinePosition::Line
                || (self.at == LinePosition::LineStart && input[taken] != b'.')
            {
                taken += self.take_lines(&input[taken..]);
            }
            let Some(byte) = input.get(taken) else { break };
            taken += 1;
            if self.step(*byte) {
                return (taken, true);
            }
        }
        (taken, false)
    }

    /// Fast path: copies well-formed lines in bulk, up to a line ending that is malformed or
    /// followed by a dot. Returns the number of octets consumed.
    fn take_lines(&mut self, text: &[u8]) -> usize {
        let end = well_formed_end(text, LeadingDots::Stop);
        if end > 0 {
            self.body.push(&text[..end]);
            let ends_line = text[end - 1] == b'\n';
            self.at = if ends_line { LinePosition::LineStart } else { LinePosition::Line };
        }
        end
    }

    /// Processes one byte. Returns true at the end of the message.
    fn step(&mut self, byte: u8) -> bool {
        use LinePosition::{Cr, Dot, DotCr, Lf, LfDot, Line, LineStart};
        self.at = match (self.at, byte) {
            (DotCr, b'\n') => return true,
            (LineStart, b'.') => Dot,
            (Lf, b'.') => LfDot,
            (LineStart | Line | Lf, b'\r') => Cr,
            (Dot, b'\r') => DotCr,
            (Cr, b'\n') => self.put(b"\r\n", LineStart),
            (Cr, b'\r') => self.repair(b"", Cr),
            (DotCr | LfDot, b'\r') => self.repair(b".", Cr),
            (Cr, _) => self.repair(&[b' ', byte], Line),
            (DotCr, _) => self.repair(&[b'.', b' ', byte], Line),
            (LineStart | Line | Lf, b'\n') => self.repair(b"\r\n", Lf),
            (Dot | LfDot, b'\n') => self.repair(b".\r\n", Lf),
            // Some clients double a dot after a bare LF and some do not, so a single one is kept.
            (LfDot, b'.') | (LineStart | Line | Lf | Dot, _) => self.put(&[byte], Line),
            (LfDot, _) => self.put(&[b'.', byte], Line),
        };
        false
    }

    fn put(&mut self, text: &[u8], next: LinePosition) -> LinePosition {
        self.body.push(text);
        next
    }

    /// Handles a bare CR or LF. `text` is what the converted message gets in its place.
    fn repair(&mut self, text: &[u8], next: LinePosition) -> LinePosition {
        if self.bare == BareLineEnds::Reject {
            self.body.drop_for(DataError::BareLineEnd);
        }
        self.put(text, next)
    }
}

/// Reads `BDAT` chunks. They have a known length and no dot-stuffing, but line endings are still
/// validated, because the message may be relayed with `DATA`.
#[derive(Debug)]
pub(super) struct ChunkReader {
    bare: BareLineEnds,
    after_cr: bool,
    ends_line: bool,
    pub(super) body: Body,
}

impl ChunkReader {
    pub(super) const fn new(body: Body, bare: BareLineEnds) -> Self {
        Self { bare, after_cr: false, ends_line: true, body }
    }

    pub(super) fn read(&mut self, input: &[u8]) {
        if input.is_empty() {
            return;
        }
        if self.bare == BareLineEnds::Convert {
            return self.convert(input);
        }
        if !self.has_valid_line_endings(input) {
            self.body.drop_for(DataError::BareLineEnd);
        }
        self.body.push(input);
        self.ends_line = input.ends_with(b"\n");
        self.after_cr = input.ends_with(b"\r");
    }

    /// Appends data and converts its line endings. A final CR is held back until the next byte
    /// shows what it means.
    fn convert(&mut self, mut input: &[u8]) {
        while let Some(first) = input.first() {
            let (text, taken): (&[u8], usize) = match first {
                b'\r' => (b"", 1),
                b'\n' => (b"\r\n", 1),
                _ if self.after_cr => (b" ", 0),
                _ => {
                    let end = well_formed_end(input, LeadingDots::Ignore);
                    (&input[..end], end)
                }
            };
            self.body.push(text);
            self.after_cr = *first == b'\r';
            self.ends_line = text.ends_with(b"\n");
            input = &input[taken..];
        }
    }

    /// Whether every CR so far is followed by LF, and every LF is preceded by CR.
    fn has_valid_line_endings(&self, input: &[u8]) -> bool {
        let rest = if self.after_cr { input.strip_prefix(b"\n") } else { Some(input) };
        // The LF of a final CR may come with the next input.
        rest.is_some_and(|rest| {
            matches!(rest[well_formed_end(rest, LeadingDots::Ignore)..], [] | [b'\r'])
        })
    }

    /// Completes the message after the last chunk, adding a final CRLF if it is missing.
    pub(super) fn finish(mut self) -> Body {
        if self.after_cr && self.bare == BareLineEnds::Reject {
            self.body.drop_for(DataError::BareLineEnd);
        } else if !self.ends_line {
            self.body.push(b"\r\n");
        }
        self.body
    }
}

/// The result of searching for a command line at the front of the input.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Line<'a> {
    /// A complete line without its CRLF, and its length including the CRLF.
    Whole(&'a [u8], usize),
    /// The line ending has not arrived yet.
    Partial,
    /// The line ends in an LF without CR, which is not a valid line ending.
    BareLf,
    /// The line exceeds the limit. Holds the number of octets to skip now; the line ending lies
    /// beyond them.
    TooLong(usize),
}

/// Finds the first line of `input`. `max_bytes` includes the CRLF.
pub(super) fn first_line(input: &[u8], max_bytes: usize, bare: BareLineEnds) -> Line<'_> {
    match memchr(b'\n', input) {
        Some(end) if end >= max_bytes => Line::TooLong(max_bytes),
        Some(end) if bare == BareLineEnds::Convert => {
            let length =
                input[..end].iter().rposition(|byte| *byte != b'\r').map_or(0, |at| at + 1);
            Line::Whole(&input[..length], end + 1)
        }
        Some(end) if end > 0 && input[end - 1] == b'\r' => Line::Whole(&input[..end - 1], end + 1),
        Some(_) => Line::BareLf,
        None if input.len() >= max_bytes => Line::TooLong(max_bytes),
        None => Line::Partial,
    }
}

#[cfg(test)]
mod tests;
