//! Folds long lines where no transfer encoding is available: in header fields, and in the preamble
//! and epilogue of a multipart.

use super::lines::{CRLF, HEADER_BLANKS_MAX, has_long_line};
use super::long_words;
use crate::headers::{MAX_LINE_BYTES, field_name_end, line_end, lines};

/// Maximum length of a boundary line without padding (RFC 2046 5.1.1).
const BOUNDARY_LINE_BYTES: usize = 74;

/// Folds a header section (RFC 5322 2.2.3), or several that are separated by blank lines.
pub(super) fn header(mut section: &[u8], out: &mut Vec<u8>) {
    while !section.is_empty() {
        let mut end = line_end(section, 0);
        while section.get(end).is_some_and(|byte| is_blank(*byte)) {
            end = line_end(section, end);
        }
        let field;
        (field, section) = section.split_at(end);
        if has_long_line(field) {
            each_line(&long_words::split(field), out, is_long, header_line);
        } else {
            out.extend_from_slice(field);
        }
    }
}

fn header_line(line: &[u8], out: &mut Vec<u8>) {
    let mut words = Vec::with_capacity(line.len());
    for run in line.trim_ascii_end().chunk_by(|a, b| is_blank(*a) == is_blank(*b)) {
        let kept = if is_blank(run[0]) { run.len().min(HEADER_BLANKS_MAX) } else { run.len() };
        words.extend_from_slice(&run[..kept]);
    }
    if words.is_empty() {
        words.push(b' ');
    }
    let name = field_name_end(&words).map_or(0, |colon| colon + 1);
    fold_line(&words, name, out);
}

/// Folds a preamble or an epilogue, which mail programs do not display.
pub(super) fn preamble(text: &[u8], out: &mut Vec<u8>) {
    each_line(text, out, is_long, |line, out| {
        // The first piece must not become a boundary line.
        fold_line(line, if line.starts_with(b"--") { BOUNDARY_LINE_BYTES + 1 } else { 0 }, out);
    });
}

/// Copies `text`, except that `replace` writes the lines that are unfit. Neither function sees the
/// line end.
pub(super) fn each_line(
    text: &[u8],
    out: &mut Vec<u8>,
    is_unfit: impl Fn(&[u8]) -> bool,
    replace: impl Fn(&[u8], &mut Vec<u8>),
) {
    for line in lines(text) {
        let content = line.strip_suffix(b"\n").unwrap_or(line);
        let content = content.strip_suffix(b"\r").unwrap_or(content);
        if is_unfit(content) {
            replace(content, out);
            out.extend_from_slice(&line[content.len()..]);
        } else {
            out.extend_from_slice(line);
        }
    }
}

/// Breaks a line into pieces, of which all but the first begin with white space. The first `kept`
/// bytes stay together.
fn fold_line(mut line: &[u8], mut kept: usize, out: &mut Vec<u8>) {
    let mut room = MAX_LINE_BYTES;
    while line.len() > room {
        let (piece, rest) = line.split_at(break_point(line, kept, room));
        out.extend_from_slice(piece);
        out.extend_from_slice(CRLF);
        (line, kept, room) = (rest, 0, MAX_LINE_BYTES);
        if !is_blank(line[0]) {
            out.push(b' ');
            room -= 1;
        }
    }
    out.extend_from_slice(line);
}

/// The best place to break a line that is longer than `room`: before white space, else between two
/// items in angle brackets, else after a comma or semicolon, else between two characters.
fn break_point(line: &[u8], kept: usize, room: usize) -> usize {
    let places = || (kept.max(1)..=room).rev();
    let is_gap = |at: &usize| is_blank(line[*at]) && !is_blank(line[at - 1]);
    // A break after the field name gains nothing if the first word fits into no line.
    let is_useful = |at: &usize| {
        let next = line.get(room..=at + MAX_LINE_BYTES);
        *at > kept || next.is_none_or(|next| next.iter().any(|byte| is_blank(*byte)))
    };
    let is_between_items =
        |at: &usize| matches!(line[..=*at], [.., b'>', b'<'] | [.., b'>', b',', _]);
    (places().find(is_gap).filter(is_useful))
        .or_else(|| places().find(is_between_items))
        .or_else(|| places().find(|at| matches!(line[at - 1], b',' | b';')))
        .or_else(|| places().take(4).find(|at| line[*at] & 0xc0 != 0x80))
        .unwrap_or(room)
}

pub(super) const fn is_long(line: &[u8]) -> bool {
    line.len() > MAX_LINE_BYTES
}

const fn is_blank(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t')
}
