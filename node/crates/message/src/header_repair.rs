//! Repairs a slightly malformed header section, so that this server and every receiver agree on its
//! fields and on where the body begins.
//!
//! The rules are those of Postfix: an mbox `From ` line becomes `X-Mailbox-Line`, white space
//! before a colon is removed, and the first line that is not a field begins the body. There are two
//! additions. A byte order mark or white space before the first field is removed, and a stray line
//! does not push [`ESSENTIAL_FIELDS`] into the body. No number of them does so with
//! [`SECRET_FIELDS`].

use crate::headers::{Headers, MAX_LINE_BYTES, field_name_end, is_well_formed, line_end, lines};

const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// Fields without which a message would go out unsigned or by the wrong route, or which the
/// recipient must not see. If one of them first occurs between a stray line and the blank line, the
/// header continues up to the blank line, and only the stray lines are moved.
const ESSENTIAL_FIELDS: [&str; 9] = [
    "from",
    "bcc",
    "resent-bcc",
    "x-virtual-mta",
    "x-job",
    "x-envid",
    "x-schedule",
    "x-dkim-options",
    "x-dkim-key",
];

/// Fields that are removed from the header, and so must never become a part of the text.
const SECRET_FIELDS: [&str; 3] = ["bcc", "resent-bcc", "x-dkim-key"];

/// Maximum number of stray lines within a header. Text with more of them is a body.
const STRAY_LINES_MAX: usize = 10;

/// A replacement for the start of a message.
#[derive(Debug, PartialEq, Eq)]
pub struct Repair {
    /// The repaired header, the blank line, and any lines that moved from the header to the body.
    pub text: Vec<u8>,
    /// The offset in the original message of the unchanged remainder.
    pub rest: usize,
}

/// Returns the repair that `message` needs, if any. Text without any field is left as it is. Lines
/// end with CRLF, and the cost is linear in the length of the header.
#[must_use]
pub fn repair(message: &[u8]) -> Option<Repair> {
    if is_well_formed(message) {
        return None;
    }
    let mut reader = Reader { message, at: 0, header: Vec::new(), seen: 0 };
    reader.read_fields();
    let (length, mut rest, seen) = (reader.header.len(), reader.at, reader.seen);
    let (mut moved, mut kept) = (Vec::new(), Vec::new());
    match reader.read_past_stray_lines() {
        Some(stray) if reader.seen != seen => (moved, rest) = (stray, reader.at),
        Some(_) | None => {
            reader.header.truncate(length);
            reader.at = rest;
            (kept, rest) = reader.read_secret_fields();
        }
    }
    let mut text = reader.header;
    if text.is_empty() {
        return None;
    }
    if kept.is_empty() && message[rest..].starts_with(b"\r\n") {
        rest += 2;
    }
    end_line(&mut text);
    if !moved.is_empty() && !body_can_take_text(&Headers::parse(&text)) {
        for line in lines(&std::mem::take(&mut moved)) {
            text.extend_from_slice(b"X-Stray-Line: ");
            text.extend_from_slice(line);
        }
        end_line(&mut text);
    }
    text.extend_from_slice(b"\r\n");
    text.extend_from_slice(&moved);
    text.extend_from_slice(&kept);
    Some(Repair { text, rest })
}

fn end_line(text: &mut Vec<u8>) {
    if !text.ends_with(b"\n") {
        text.extend_from_slice(b"\r\n");
    }
}

/// Whether lines can be put at the start of the body without damage to the rest. They would corrupt
/// base64, and formats such as a calendar.
fn body_can_take_text(headers: &Headers<'_>) -> bool {
    let value = |name| headers.get(name).unwrap_or_default().to_ascii_lowercase();
    let media_type = value("content-type");
    let is_plain = media_type.is_empty() || media_type.starts_with("text/plain");
    (is_plain || media_type.starts_with("multipart/"))
        && !value("content-transfer-encoding").contains("base64")
}

/// Copies the fields of a header in their repaired form.
struct Reader<'a> {
    message: &'a [u8],
    at: usize,
    header: Vec<u8>,
    /// One bit for each of the [`ESSENTIAL_FIELDS`] that has been read.
    seen: u16,
}

impl Reader<'_> {
    /// Reads up to the first line that is not part of a field.
    fn read_fields(&mut self) {
        while self.read_field() {}
    }

    fn read_field(&mut self) -> bool {
        let message = self.message;
        let (start, mut end) = (self.header.len(), line_end(message, self.at));
        let mut line = without_mark(&message[self.at..end]);
        // An indented first line continues nothing. If the next line is indented too, the whole
        // text may be, and it would become a single field.
        if self.at == 0 && !matches!(message.get(end), Some(b' ' | b'\t')) {
            line = line.trim_ascii_start();
        }
        if let Some(colon) = usable_name_end(line) {
            let name = line[..colon].trim_ascii_end();
            let is_named = |known: &&str| name.eq_ignore_ascii_case(known.as_bytes());
            self.seen |= ESSENTIAL_FIELDS.iter().position(is_named).map_or(0, |n| 1 << n);
            self.header.extend_from_slice(name);
            self.header.extend_from_slice(&line[colon..]);
        } else if self.is_mbox_line(line, end) {
            self.header.extend_from_slice(b"X-Mailbox-Line: ");
            self.header.extend_from_slice(line);
        } else {
            return false;
        }
        let first_end = end;
        while matches!(message.get(end), Some(b' ' | b'\t')) {
            end = line_end(message, end);
        }
        self.header.extend_from_slice(&message[first_end..end]);
        self.at = end;
        if is_secret(line) {
            self.read_unfolded_lines(start);
        }
        true
    }

    /// Folds the further lines of a PEM key, or of an address list, that are not indented. `start`
    /// is the offset of their field in the header.
    fn read_unfolded_lines(&mut self, start: usize) {
        let has = |text: &[u8], mark: &str| memchr::memmem::find(text, mark.as_bytes()).is_some();
        let field = &self.header[start..];
        let mut is_in_key = has(field, "-----BEGIN ") && !has(field, "-----END ");
        loop {
            let line = &self.message[self.at..line_end(self.message, self.at)];
            let is_open = is_in_key || self.header.trim_ascii_end().ends_with(b",");
            if !is_open || line.is_empty() || line == b"\r\n" || usable_name_end(line).is_some() {
                return;
            }
            is_in_key &= !has(line, "-----END ");
            self.header.push(b' ');
            self.header.extend_from_slice(line);
            self.at += line.len();
        }
    }

    /// Adds the [`SECRET_FIELDS`] before the blank line to the header. Returns the other lines up to
    /// the end of the last such field, and the offset of that end.
    fn read_secret_fields(&mut self) -> (Vec<u8>, usize) {
        let (mut others, mut rest) = (Vec::new(), self.at);
        loop {
            let (start, end) = (self.at, line_end(self.message, self.at));
            let line = &self.message[start..end];
            if line.is_empty() || line == b"\r\n" {
                return (others, rest);
            } else if is_secret(without_mark(line)) && self.read_field() {
                others.extend_from_slice(&self.message[rest..start]);
                rest = self.at;
            } else {
                self.at = end;
            }
        }
    }

    /// Whether `line`, which ends at `end`, is the separator line of an mbox file. Such a line
    /// comes before the `From` field, and a header follows it.
    fn is_mbox_line(&self, line: &[u8], end: usize) -> bool {
        let is_separator = |line: &[u8]| {
            line[line.iter().take_while(|byte| **byte == b'>').count()..].starts_with(b"From ")
        };
        let next = without_mark(&self.message[end..line_end(self.message, end)]);
        let has_from = self.seen & 1 != 0;
        !has_from && is_separator(line) && (is_separator(next) || usable_name_end(next).is_some())
    }

    /// Reads up to the blank line and returns the stray lines, or `None` if there are too many.
    fn read_past_stray_lines(&mut self) -> Option<Vec<u8>> {
        let mut stray = Vec::new();
        for _ in 0..=STRAY_LINES_MAX {
            let line = &self.message[self.at..line_end(self.message, self.at)];
            if line.is_empty() || line == b"\r\n" {
                return Some(stray);
            }
            stray.extend_from_slice(without_mark(line));
            self.at += line.len();
            self.read_fields();
        }
        None
    }
}

/// Whether `line` starts one of the [`SECRET_FIELDS`].
fn is_secret(line: &[u8]) -> bool {
    let name = usable_name_end(line).map(|colon| line[..colon].trim_ascii_end());
    name.is_some_and(|name| SECRET_FIELDS.iter().any(|it| name.eq_ignore_ascii_case(it.as_bytes())))
}

/// The offset of the colon if `line` starts a field whose name fits into one line.
fn usable_name_end(line: &[u8]) -> Option<usize> {
    field_name_end(line).filter(|colon| *colon < MAX_LINE_BYTES)
}

fn without_mark(mut line: &[u8]) -> &[u8] {
    while let Some(rest) = line.strip_prefix(BYTE_ORDER_MARK) {
        line = rest;
    }
    line
}

impl<'a> Headers<'a> {
    /// Returns the value that [`Self::get`] has once the header is [repaired](repair). For a sound
    /// header, parsing stops at the first matching field.
    #[must_use]
    pub fn first(message: &[u8], name: &str) -> Option<String> {
        Self::find(message, name).or_else(|| Self::find(&repair(message)?.text, name))
    }
}

#[cfg(test)]
mod tests;
