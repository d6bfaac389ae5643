//! The text parts of a built message. A personalised text gets quoted-printable (RFC 2045 6.7)
//! whose soft line breaks depend on the nearby text.
//!
//! An ordinary encoder fills each line. In HTML that is one long line, a value of another length
//! then moves every later break, and the store finds no common text in two recipients' messages.
//! Here the breaks coincide again a few lines after the value.

use mail_builder::mime::MimePart;
use wide::u8x16;

use crate::pickup::lines::{CR, LF, has_pair};

/// A shorter text gives a message that the store does not share.
pub(super) const MIN_TEXT_BYTES: usize = 4096;
/// The range of lengths of a broken line, without its `=`.
const MIN_LINE_BYTES: usize = 44;
const MAX_LINE_BYTES: usize = 75;
const HEX: &[u8; 16] = b"0123456789ABCDEF";

/// Builds the MIME part for a text that differs between recipients.
pub(super) fn personal_part<'a>(media_type: &'a str, text: &'a str) -> MimePart<'a> {
    let is_plain = || text.is_ascii() && text.lines().all(|line| line.len() <= MAX_LINE_BYTES);
    if text.len() < MIN_TEXT_BYTES || is_plain() {
        return text_part(media_type, text);
    }
    quoted_printable(media_type, text)
}

/// Builds the MIME part for a text. `mail-builder` would label any short ASCII lines `7bit`, and
/// would put line endings into base64 as they are, although RFC 2046 4.1.1 requires CRLF.
pub(super) fn text_part<'a>(media_type: &'a str, text: &'a str) -> MimePart<'a> {
    if has_binary_bytes(text.as_bytes()) {
        return quoted_printable(media_type, text);
    }
    if text.is_ascii() {
        return MimePart::new(media_type, text);
    }
    let mut canonical = String::with_capacity(text.len());
    for line in text.split_inclusive('\n') {
        match line.strip_suffix('\n').filter(|start| !start.ends_with('\r')) {
            Some(start) => canonical.extend([start, "\r\n"]),
            None => canonical.push_str(line),
        }
    }
    MimePart::new(media_type, canonical)
}

/// Whether `text` has a NUL or a CR without LF, which only an encoded part may have (RFC 2045 2.8).
pub(super) fn has_binary_bytes(text: &[u8]) -> bool {
    has_pair(text, |byte, next| byte.simd_eq(u8x16::ZERO) | (byte.simd_eq(CR) & !next.simd_eq(LF)))
}

fn quoted_printable<'a>(media_type: &'a str, text: &str) -> MimePart<'a> {
    MimePart::new(media_type, encode(text)).transfer_encoding("quoted-printable")
}

/// No line of the result can be taken for a MIME boundary.
pub(super) fn encode(text: &str) -> String {
    let (mut encoded, mut line) =
        (String::with_capacity(text.len() + text.len() / 8), String::new());
    for (number, source) in text.split('\n').enumerate() {
        if number > 0 {
            encoded.push_str("\r\n");
        }
        escape(source.strip_suffix('\r').unwrap_or(source).as_bytes(), &mut line);
        let mut rest = line.as_str();
        loop {
            let mut room = MAX_LINE_BYTES;
            if rest.starts_with("--") {
                encoded.push_str("=2D");
                (rest, room) = (&rest[1..], room - "=2D".len());
            }
            if rest.len() <= room {
                break;
            }
            let (start, after) = rest.split_at(break_at(&rest.as_bytes()[..room]));
            encoded.push_str(start);
            encoded.push_str("=\r\n");
            rest = after;
        }
        encoded.push_str(rest);
    }
    encoded
}

/// Replaces the content of `line` with the encoding of `source`, without line breaks.
fn escape(source: &[u8], line: &mut String) {
    line.clear();
    let is_plain = |all, byte: &u8| all & matches!(byte, b' '..=b'<' | b'>'..=b'~');
    if source.iter().fold(source.last() != Some(&b' '), is_plain) {
        return line.push_str(str::from_utf8(source).unwrap_or_default());
    }
    for (at, &byte) in source.iter().enumerate() {
        let is_inner_blank = matches!(byte, b' ' | b'\t') && at + 1 < source.len();
        if is_inner_blank || (byte.is_ascii_graphic() && byte != b'=') {
            line.push(byte.into());
        } else {
            let digits = [byte >> 4, byte & 15].map(|digit| char::from(HEX[usize::from(digit)]));
            line.extend(['=', digits[0], digits[1]]);
        }
    }
}

/// The position outside an escape sequence before which the text has the highest hash.
fn break_at(line: &[u8]) -> usize {
    let (mut window, mut best) = (0_u64, (0, line.len()));
    for end in MIN_LINE_BYTES - size_of::<u64>()..=line.len() {
        window = (window << 8) | u64::from(line[end - 1]);
        let hash = window.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let is_allowed = end >= MIN_LINE_BYTES && line[end - 1] != b'=' && line[end - 2] != b'=';
        if is_allowed && hash >= best.0 {
            best = (hash, end);
        }
    }
    best.1
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use mail_parser::MessageParser;

    use super::*;

    #[test]
    fn values_of_any_length_leave_most_lines_the_same() {
        for word in ["<a href=\"x\">", "Привет "] {
            let rest: String = (0..2000).map(|n| format!("{word}{} ", n * n % 10_007)).collect();
            let written = |length| {
                let text = format!("Dear {},{rest}\t\r\n\r\n.=\r end ", "x".repeat(length));
                let mut part = Vec::new();
                personal_part("text/plain", &text).write_part(&mut part);
                let read = MessageParser::new().parse(&part).unwrap();
                assert_eq!(read.root_part().text().as_deref(), Some(text.as_str()));
                String::from_utf8(part).unwrap()
            };
            let first = written(0);
            let known: HashSet<&str> = first.lines().collect();
            assert!(first.is_ascii() && known.len() > 400);
            for length in (1..80).step_by(7) {
                let other = written(length);
                assert!(other.lines().all(|line| line.len() <= 76 && !line.ends_with([' ', '\t'])));
                let own = other.lines().filter(|line| !known.contains(line)).count();
                assert!(own < 25, "{length}: {own} lines differ");
            }
        }
    }
}
