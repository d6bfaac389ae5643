//! Adapts a message to what SMTP can carry: lines of at most 998 bytes (RFC 5321 4.5.3.1.6) and,
//! for servers without 8BITMIME, a 7-bit body (RFC 6152 3). Every part decodes to the same bytes
//! afterwards.

mod encoding;
mod fold;
mod long_words;
mod mime;
mod parameters;

use memchr::{memmem, memrchr};

/// Maximum length of a line, without its CRLF.
pub const MAX_LINE_BYTES: usize = 998;

const CRLF: &[u8] = b"\r\n";
const FOLD: &[u8] = b"\r\n ";
/// Maximum number of consecutive blanks that are kept in a long header line. More could fill a
/// line, which some parsers take for the end of the header.
const HEADER_BLANKS_MAX: usize = 100;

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

/// Returns `message` with its long header lines folded and the parts that do not [fit](fits)
/// encoded. Lines end with CRLF.
///
/// Signed and encrypted multiparts, and content whose structure cannot be parsed, stay as they are.
/// The result may therefore still not fit.
#[must_use]
pub fn adapt(message: &[u8], width: Width) -> Vec<u8> {
    mime::adapt(message, width)
}

/// Whether the header that `message` starts with is internationalised (RFC 6532): it is UTF-8 and
/// not ASCII. A header in another 8-bit character set is not.
#[must_use]
pub fn has_utf8_header(message: &[u8]) -> bool {
    if message.starts_with(b"\r\n") {
        return false;
    }
    let header = &message[..memmem::find(message, b"\r\n\r\n").unwrap_or(message.len())];
    !header.is_ascii() && str::from_utf8(header).is_ok()
}

/// Looks only for the last line end in each stretch of 1000 bytes, so most bytes are never read.
fn has_long_line(mut text: &[u8]) -> bool {
    while text.len() > MAX_LINE_BYTES {
        match memrchr(b'\n', &text[..text.len().min(MAX_LINE_BYTES + 2)]) {
            Some(end) => text = &text[end + 1..],
            None => return true,
        }
    }
    false
}

fn unfolded(text: &[u8]) -> Vec<u8> {
    text.iter().copied().filter(|byte| !CRLF.contains(byte)).collect()
}

/// The character set to declare for text that came without one (RFC 1428).
fn unlabelled_charset(text: &[u8]) -> &'static str {
    match str::from_utf8(text) {
        Ok(text) if text.is_ascii() => "us-ascii",
        Ok(_) => "utf-8",
        Err(_) => "unknown-8bit",
    }
}

#[cfg(test)]
mod tests;
