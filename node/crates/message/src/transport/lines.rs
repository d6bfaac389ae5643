//! The limits on the lines and characters that SMTP carries.

use memchr::memrchr;

use crate::headers::MAX_LINE_BYTES;

pub(super) const CRLF: &[u8] = b"\r\n";
pub(super) const FOLD: &[u8] = b"\r\n ";
/// Maximum number of consecutive blanks that are kept in a long header line. More could fill a
/// line, which some parsers take for the end of the header.
pub(super) const HEADER_BLANKS_MAX: usize = 100;

/// The bytes that a body may contain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Width {
    /// 8-bit content is sent as it is.
    EightBit,
    /// 8-bit content is encoded. Header fields are not converted.
    SevenBit,
}

/// Whether `text`, which starts at the beginning of a line, can be sent unchanged.
#[must_use]
pub fn fits(text: &[u8], width: Width) -> bool {
    !has_long_line(text) && (width == Width::EightBit || text.is_ascii())
}

/// Looks only for the last line end in each stretch of 1000 bytes, so most bytes are never read.
pub(super) fn has_long_line(mut text: &[u8]) -> bool {
    while text.len() > MAX_LINE_BYTES {
        match memrchr(b'\n', &text[..text.len().min(MAX_LINE_BYTES + 2)]) {
            Some(end) => text = &text[end + 1..],
            None => return true,
        }
    }
    false
}

pub(super) fn unfolded(text: &[u8]) -> Vec<u8> {
    text.iter().copied().filter(|byte| !CRLF.contains(byte)).collect()
}

/// The character set to declare for text that came without one (RFC 1428).
pub(super) fn unlabelled_charset(text: &[u8]) -> &'static str {
    match str::from_utf8(text) {
        Ok(text) if text.is_ascii() => "us-ascii",
        Ok(_) => "utf-8",
        Err(_) => "unknown-8bit",
    }
}
