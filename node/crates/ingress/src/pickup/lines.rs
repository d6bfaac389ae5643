//! Splits text into lines and converts their endings.

use std::borrow::Cow;

use bytes::BytesMut;
use memchr::memchr;

/// Splits off the first line, including its line ending.
pub(crate) fn split_line(text: &[u8]) -> (&[u8], &[u8]) {
    text.split_at(memchr(b'\n', text).map_or(text.len(), |end| end + 1))
}

/// Converts a file whose lines end in CR alone. Such a file has no LF, except perhaps at its end.
pub(crate) fn with_lf_for_cr(file: &[u8]) -> Cow<'_, [u8]> {
    let text = file.trim_ascii_end();
    if memchr(b'\n', text).is_some() {
        return file.into();
    }
    let file = file.strip_suffix(b"\n").unwrap_or(file);
    file.iter().map(|byte| if *byte == b'\r' { b'\n' } else { *byte }).collect()
}

/// Whether a byte and the one after it satisfy `test` anywhere. It does not stop at the first
/// pair, so that it is vectorised, which is several times as fast as a search in each line.
pub(crate) fn has_pair(text: &[u8], test: impl Fn(u8, u8) -> bool) -> bool {
    let next = text.get(1..).unwrap_or_default();
    text.iter().zip(next).fold(false, |found, (byte, next)| found | test(*byte, *next))
}

fn has_only_crlf(text: &[u8]) -> bool {
    !text.starts_with(b"\n") && !has_pair(text, |byte, next| (byte == b'\r') != (next == b'\n'))
}

/// Appends text, converting all line endings to CRLF. As over SMTP, a CR within a line becomes a
/// space. With `remove_dot`, one dot is removed from lines that begin with two.
pub(crate) fn push_lines(out: &mut BytesMut, mut text: &[u8], remove_dot: bool) {
    if !remove_dot && text.ends_with(b"\r\n") && has_only_crlf(text) {
        return out.extend_from_slice(text);
    }
    while !text.is_empty() {
        let (mut line, after) = split_line(text);
        while let [start @ .., b'\r' | b'\n'] = line {
            line = start;
        }
        if remove_dot && line.starts_with(b"..") {
            line = &line[1..];
        }
        while let Some(at) = memchr(b'\r', line) {
            out.extend_from_slice(&line[..at]);
            out.extend_from_slice(b" ");
            line = &line[at + 1..];
        }
        out.extend_from_slice(line);
        out.extend_from_slice(b"\r\n");
        text = after;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_that_is_copied_whole_is_the_same_as_line_by_line() {
        for mut number in 0..4_u32.pow(7) {
            let mut text = Vec::new();
            while number > 0 {
                text.push(b"ab\r\n"[number as usize % 4]);
                number /= 4;
            }
            let [whole, by_line] = [false, true].map(|remove_dot| {
                let mut out = BytesMut::new();
                push_lines(&mut out, &text, remove_dot);
                out
            });
            assert_eq!(whole, by_line, "{text:?}");
        }
    }
}
