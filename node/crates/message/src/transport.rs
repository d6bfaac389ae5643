//! Adapts a message to what SMTP can carry: lines of at most 998 bytes (RFC 5321 4.5.3.1.6) and,
//! for servers without 8BITMIME, a 7-bit body (RFC 6152 3). Every part decodes to the same bytes
//! afterwards.

mod encoding;
mod fold;
mod lines;
mod long_words;
mod mime;
mod parameters;

use memchr::memmem;

pub use self::lines::{Width, fits};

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

#[cfg(test)]
mod tests;
