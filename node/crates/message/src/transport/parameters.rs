//! Splits a MIME parameter that fits into no line, such as a file name, into numbered sections
//! (RFC 2231 3).

use memchr::{memchr, memmem};

use super::lines::{CRLF, FOLD, unfolded};
use crate::headers::MAX_LINE_BYTES;

/// The length at which a section ends, once its last character is complete.
const SECTION_BYTES: usize = 48;
/// Maximum length of the name of a parameter that is split.
const NAME_BYTES_MAX: usize = 40;

/// Returns the value of a `Content-Type` or `Content-Disposition` field with its long parameters
/// split.
pub(super) fn split(value: &[u8]) -> Vec<u8> {
    let text = value.strip_suffix(CRLF).unwrap_or(value);
    let (mut is_quoted, mut is_escaped) = (false, false);
    let is_separator = |byte: &u8| {
        let was_escaped = std::mem::take(&mut is_escaped);
        match byte {
            b'\\' if !was_escaped => is_escaped = is_quoted,
            b'"' if !was_escaped => is_quoted = !is_quoted,
            _ => {}
        }
        *byte == b';' && !is_quoted
    };
    let mut out = Vec::with_capacity(value.len());
    for (n, parameter) in text.split(is_separator).enumerate() {
        if n > 0 {
            out.push(b';');
        }
        let is_long = n > 0 && parameter.trim_ascii().len() + " ;".len() > MAX_LINE_BYTES;
        let sections = is_long.then(|| sections(&unfolded(parameter))).flatten();
        out.extend_from_slice(sections.as_deref().unwrap_or(parameter));
    }
    out.extend_from_slice(&value[text.len()..]);
    out
}

/// The sections of a parameter, each on a new line. Returns `None` if the parameter is malformed,
/// is a section already, or has encoded words, which some programs do not decode in sections.
fn sections(parameter: &[u8]) -> Option<Vec<u8>> {
    let equals = memchr(b'=', parameter)?;
    let (name, value) = (parameter[..equals].trim_ascii(), parameter[equals + 1..].trim_ascii());
    let name = str::from_utf8(name).ok()?;
    let (name, star) = name.strip_suffix('*').map_or((name, ""), |name| (name, "*"));
    let (mut value, quote) = match value {
        [b'"', inner @ .., b'"'] => (inner, "\""),
        _ if value.iter().any(|byte| b" \t\"(".contains(byte)) => return None,
        _ => (value, ""),
    };
    if name.len() > NAME_BYTES_MAX || name.contains('*') || memmem::find(value, b"=?").is_some() {
        return None;
    }
    let mut out = Vec::with_capacity(2 * value.len());
    for n in 0.. {
        let section;
        (section, value) = value.split_at(section_length(value));
        let start = format!("{name}*{n}{star}={quote}");
        out.extend_from_slice(&[FOLD, start.as_bytes(), section, quote.as_bytes()].concat());
        if value.is_empty() {
            break;
        }
        out.push(b';');
    }
    Some(out)
}

/// The length of the next section. It does not end within an escape or a UTF-8 character.
fn section_length(value: &[u8]) -> usize {
    let mut at = 0;
    while at < value.len() {
        let (length, is_continuation) = match value[at..] {
            [b'\\', _, ..] => (2, false),
            [b'%', high, low, ..] if high.is_ascii_hexdigit() && low.is_ascii_hexdigit() => {
                (3, b"89ABab".contains(&high))
            }
            _ => (1, value[at] & 0xc0 == 0x80),
        };
        let limit = if is_continuation { 2 * SECTION_BYTES } else { SECTION_BYTES };
        if at >= limit {
            break;
        }
        at += length;
    }
    at
}
