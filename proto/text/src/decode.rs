//! Turns the bytes of a file into text. It is UTF-8, unless a byte order mark says UTF-16.

use std::borrow::Cow;
use std::io;

use encoding_rs::{Encoding, UTF_8};

/// Stands for bytes that are invalid in the file's encoding. They do no harm in a comment or an
/// unused column, so the reader of each kind of file looks for this character in what it uses.
/// Unicode reserves it for such purposes, whereas valid text can contain U+FFFD.
pub const INVALID: char = '\u{ffff}';

/// The first bytes of formats that are mistaken for text files.
const SIGNATURES: &[(&[u8], &str)] = &[
    (b"PK\x03\x04", "a ZIP archive or an office document such as .xlsx"),
    (b"\xd0\xcf\x11\xe0", "an office document such as .xls"),
    (b"\x1f\x8b", "compressed with gzip"),
    (b"%PDF-", "a PDF document"),
    (b"{\\rtf", "an RTF document"),
];
/// The number of bytes that [`check_start`] needs.
pub const START_BYTES: usize = 8;
/// Ctrl-Z, which `copy` and DOS editors append to a file.
const END_OF_FILE: char = '\x1a';

/// Why a file cannot be read as text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The file has a known format that is not plain text.
    #[error("the file is {0}: save it as plain text in UTF-8")]
    Foreign(&'static str),
    /// The line with this number has invalid bytes where they matter.
    #[error("line {0} is not UTF-8: save the file as UTF-8")]
    NotUtf8(u64),
}

impl From<DecodeError> for io::Error {
    fn from(error: DecodeError) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

/// Checks that a file which begins with `bytes` is text.
///
/// # Errors
/// Fails for archives and documents, and if there is a NUL, as in UTF-32 and in UTF-16 without a
/// byte order mark.
pub fn check_start(bytes: &[u8]) -> Result<(), DecodeError> {
    if let Some((_, format)) = SIGNATURES.iter().find(|(start, _)| bytes.starts_with(start)) {
        return Err(DecodeError::Foreign(format));
    }
    let has_nul = UTF_8.decode(&bytes[..bytes.len().min(START_BYTES)]).0.contains('\0');
    if has_nul { Err(DecodeError::NotUtf8(1)) } else { Ok(()) }
}

/// The text of a file, without its byte order mark and a final Ctrl-Z. Lines end in LF or CRLF, and
/// invalid bytes become [`INVALID`]. Plain UTF-8 is not copied.
///
/// # Errors
/// Fails if the file is not text.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, DecodeError> {
    check_start(bytes).map(|()| decode_lines(bytes))
}

/// Like [`decode`], for some lines of a file whose start has been checked.
#[must_use]
pub fn decode_lines(bytes: &[u8]) -> Cow<'_, str> {
    let (text, _, has_errors) = UTF_8.decode(bytes);
    let marked = |c| if c == char::REPLACEMENT_CHARACTER { INVALID } else { c };
    tidied(if has_errors { text.chars().map(marked).collect() } else { text })
}

/// Checks a decoded file of which all text is used.
///
/// # Errors
/// Names the first line with invalid bytes.
pub fn check_valid(text: &str) -> Result<(), DecodeError> {
    let found = (1..).zip(text.lines()).find(|(_, line)| line.contains(INVALID));
    found.map_or(Ok(()), |(number, _)| Err(DecodeError::NotUtf8(number)))
}

/// Converts a message or a request body that has a byte order mark to UTF-8 without one. Other
/// bytes stay as they are, because a message declares its own character sets.
///
/// # Errors
/// Fails if it is not text, or is damaged UTF-16.
pub fn decode_message(bytes: &[u8]) -> Result<Cow<'_, [u8]>, DecodeError> {
    check_start(bytes)?;
    match Encoding::for_bom(bytes) {
        None => Ok(bytes.into()),
        Some((encoding, mark_bytes)) if encoding == UTF_8 => Ok(bytes[mark_bytes..].into()),
        Some(_) => {
            let text = decode_lines(bytes);
            check_valid(&text).map(|()| text.into_owned().into_bytes().into())
        }
    }
}

/// Removes a final Ctrl-Z, and converts CR line ends to LF. Several CRs before an LF, which are the
/// result of converting a file twice, are one line end.
fn tidied(text: Cow<'_, str>) -> Cow<'_, str> {
    let body = text.trim_end_matches(['\r', '\n']);
    let kept = if body.ends_with(END_OF_FILE) { body.trim_end_matches(END_OF_FILE) } else { &text };
    let has_bare_cr = kept.match_indices('\r').any(|(at, _)| !kept[at + 1..].starts_with('\n'));
    if kept.len() == text.len() && !has_bare_cr {
        return text;
    }
    let mut tidy = String::with_capacity(kept.len());
    for line in kept.split_inclusive('\n') {
        let content = line.strip_suffix('\n').map_or(line, |line| line.trim_end_matches('\r'));
        tidy.extend(content.chars().map(|c| if c == '\r' { '\n' } else { c }));
        tidy.extend(line.ends_with('\n').then_some('\n'));
    }
    tidy.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, order: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(order).collect()
    }

    #[test]
    fn every_encoding_and_line_end_gives_the_same_lines() {
        for end in ["\n", "\r\n", "\r", "\r\r\n"] {
            for tail in ["", "\x1a", "\x1a\r\n"] {
                let text = format!("one “ü”{end}two{end}{tail}");
                let marked = format!("\u{feff}{text}");
                let wide = [u16::to_le_bytes, u16::to_be_bytes].map(|order| utf16(&marked, order));
                for bytes in [text.as_bytes(), marked.as_bytes(), &wide[0], &wide[1]] {
                    let text = decode(bytes).unwrap();
                    assert!(text.lines().eq(["one “ü”", "two"]), "{bytes:?}");
                }
            }
        }
    }

    #[test]
    fn invalid_bytes_are_marked_and_a_replacement_character_is_valid() {
        let text = decode(b"\xc3\xbc\rJ\xfcrgen\r").unwrap();
        assert_eq!(text, "ü\nJ\u{ffff}rgen\n");
        assert_eq!(check_valid(&text), Err(DecodeError::NotUtf8(2)));
        assert_eq!(check_valid(&decode("a\u{fffd}".as_bytes()).unwrap()), Ok(()));
    }

    #[test]
    fn plain_utf8_is_not_copied() {
        assert!(matches!(decode("ü\r\nb\n".as_bytes()).unwrap(), Cow::Borrowed("ü\r\nb\n")));
    }

    #[test]
    fn other_formats_and_encodings_are_refused_with_advice() {
        for (bytes, advice) in [
            (&b"PK\x03\x04\x14"[..], ".xlsx"),
            (b"\x1f\x8b\x08", "gzip"),
            (b"\xff\xfe\0\0a\0\0\0", "save the file as UTF-8"),
            (b"\0\0\xfe\xff\0\0\0a", "save the file as UTF-8"),
            (&utf16("\n# ü", u16::to_le_bytes), "save the file as UTF-8"),
            (&utf16("a b", u16::to_be_bytes), "save the file as UTF-8"),
        ] {
            assert!(decode(bytes).unwrap_err().to_string().contains(advice), "{bytes:?}");
            assert!(decode_message(bytes).is_err(), "{bytes:?}");
        }
    }

    #[test]
    fn a_message_keeps_its_bytes_unless_it_is_marked_as_utf16() {
        for bytes in [&b"J\xfcrgen\r"[..], b"\xef\xbb\xbfJ\xfcrgen\r"] {
            assert_eq!(decode_message(bytes).unwrap(), &b"J\xfcrgen\r"[..]);
        }
        let wide = utf16("\u{feff}x: ü😀\r\n", u16::to_be_bytes);
        assert_eq!(decode_message(&wide).unwrap(), "x: ü😀\r\n".as_bytes());
        assert_eq!(decode_message(b"\xff\xfex\0\n\0y"), Err(DecodeError::NotUtf8(2)));
    }
}
