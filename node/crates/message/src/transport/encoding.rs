//! Gives a part a transfer encoding, or shortens the lines of the one that it has. The part decodes
//! to the same bytes afterwards.

use encodify::{base64, qp};
use memchr::memchr_iter;

use super::fold::{each_line, is_long};
use super::lines::CRLF;

/// Maximum length of a line of base64 or quoted-printable (RFC 2045 6.7, 6.8).
const ENCODED_LINE_BYTES: usize = 76;

/// Encodes `content` and returns the name of the encoding. Text becomes quoted-printable, unless
/// that would more than double its size. Everything else becomes base64.
pub(super) fn encode(content: &[u8], is_text: bool, out: &mut Vec<u8>) -> &'static str {
    // Quoted-printable would turn a bare LF into CRLF.
    let has_bare_lf = || memchr_iter(b'\n', content).any(|at| !content[..at].ends_with(b"\r"));
    let text = (is_text && !has_bare_lf()).then(|| qp::BODY.encode(content));
    let Some(text) = text.filter(|text| text.len() <= 2 * content.len()) else {
        base64::MIME.encode_append(content, out);
        return "base64";
    };
    // A soft line break can put text that looks like a boundary at the start of a line.
    each_line(text.as_bytes(), out, |line| line.starts_with(b"--"), quoted_printable_line);
    "quoted-printable"
}

/// Breaks long lines of base64. Bytes outside its alphabet, which decoders ignore, are dropped from
/// those lines and from lines that are not ASCII.
pub(super) fn wrap_base64(text: &[u8], out: &mut Vec<u8>) {
    each_line(text, out, is_unfit, |line, out| {
        let digits = line.iter().filter(|b| b.is_ascii_alphanumeric() || b"+/=".contains(b));
        for (n, digit) in digits.enumerate() {
            if n > 0 && n.is_multiple_of(ENCODED_LINE_BYTES) {
                out.extend_from_slice(CRLF);
            }
            out.push(*digit);
        }
    });
}

/// Adds soft line breaks to long lines of quoted-printable, and escapes 8-bit bytes.
pub(super) fn wrap_quoted_printable(text: &[u8], out: &mut Vec<u8>) {
    each_line(text, out, is_unfit, quoted_printable_line);
}

/// Decoders disagree about `==` and about white space at the end of a line, so both are kept.
fn quoted_printable_line(line: &[u8], out: &mut Vec<u8>) {
    let (mut rest, padding) = line.split_at(line.trim_ascii_end().len());
    let mut column = 0;
    while !rest.is_empty() {
        if column + 3 >= ENCODED_LINE_BYTES && rest != b"=" {
            out.extend_from_slice(b"=\r\n");
            column = 0;
        }
        let (length, is_escaped) = match *rest {
            [b'=', a, b, ..] if a.is_ascii_hexdigit() && b.is_ascii_hexdigit() => (3, false),
            [b'=', b'=', ..] => (2, false),
            [b'=', _, ..] | [0x80..=0xff, ..] => (1, true),
            // A hyphen in the first column could begin a boundary line.
            [b'-', ..] => (1, column == 0),
            _ => (1, false),
        };
        let escaped = is_escaped.then(|| format!("={:02X}", rest[0]));
        let unit = escaped.as_ref().map_or(&rest[..length], String::as_bytes);
        out.extend_from_slice(unit);
        (rest, column) = (&rest[length..], column + unit.len());
    }
    out.extend_from_slice(&padding[..padding.len().min(ENCODED_LINE_BYTES)]);
}

fn is_unfit(line: &[u8]) -> bool {
    is_long(line) || !line.is_ascii()
}
