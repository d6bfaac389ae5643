//! Extraction of a TLS report attachment from a MIME message (RFC 2045, RFC 2046).
//!
//! The message is scanned sequentially without building a tree. `MessageParser::parse` builds one,
//! and overflows the stack on a message with hundreds of thousands of nested messages.

use std::borrow::Cow;

use mail_parser::parsers::MessageStream;
use mail_parser::{MessageParser, MessagePart, MimeHeaders as _};

use crate::Unreadable;

/// Maximum number of parts to examine, including containers. A report message has three, or a few
/// more if it was forwarded.
const PARTS_MAX: usize = 50;

/// The content of the first part that is a report. Messages forwarded as attachments are searched
/// too.
pub(crate) fn report_in(mail: &[u8]) -> Result<Cow<'_, [u8]>, Unreadable> {
    let parser = MessageParser::default();
    let mut stream = MessageStream::new(mail);
    // The boundaries of the enclosing multiparts, innermost last.
    let mut boundaries: Vec<String> = Vec::new();
    for _ in 0..PARTS_MAX {
        let mut part = MessagePart::default();
        if !stream.parse_headers(&parser, &mut part.headers) {
            return Err(Unreadable::NoPart);
        }
        if is_report(&part) {
            let boundary = boundaries.last().map_or("", String::as_str);
            return Ok(content(&part, &mut stream, boundary.as_bytes()));
        }
        if is_open_message(&part) {
            // The embedded message's header comes next.
            continue;
        }
        boundaries.extend(boundary_of(&part));
        if !go_to_next(&mut stream, &mut boundaries) {
            return Err(Unreadable::NoPart);
        }
    }
    Err(Unreadable::TooManyParts(PARTS_MAX))
}

/// Whether a part is a report. The file name is checked too, because some senders use the wrong
/// content type.
fn is_report(part: &MessagePart<'_>) -> bool {
    let subtype = part.content_type().and_then(|kind| kind.subtype()).unwrap_or_default();
    let file = part.attachment_name().unwrap_or_default().to_ascii_lowercase();
    subtype.to_ascii_lowercase().starts_with("tlsrpt+")
        || file.ends_with(".json.gz")
        || file.ends_with(".json")
}

/// Whether a part is an embedded message without transfer encoding, as RFC 2046 5.2.1 requires.
fn is_open_message(part: &MessagePart<'_>) -> bool {
    let is_message = ["rfc822", "global"].iter().any(|sub| part.is_content_type("message", sub));
    is_message && !matches!(encoding(part).as_str(), "base64" | "quoted-printable")
}

/// The boundary of a multipart.
fn boundary_of(part: &MessagePart<'_>) -> Option<String> {
    let kind = part.content_type().filter(|kind| kind.ctype().eq_ignore_ascii_case("multipart"))?;
    kind.attribute("boundary").map(ToOwned::to_owned)
}

/// Advances to the header of the next part. Returns false if there is none.
fn go_to_next(stream: &mut MessageStream<'_>, boundaries: &mut Vec<String>) -> bool {
    while let Some(boundary) = boundaries.last() {
        if stream.seek_next_part(boundary.as_bytes()) && !stream.is_multipart_end() {
            return true;
        }
        // This multipart has ended or was truncated, so continue with the enclosing one.
        boundaries.pop();
    }
    false
}

fn encoding(part: &MessagePart<'_>) -> String {
    part.content_transfer_encoding().unwrap_or_default().to_ascii_lowercase()
}

/// Decodes the content of the part whose header was just read.
fn content<'m>(
    part: &MessagePart<'_>,
    stream: &mut MessageStream<'m>,
    boundary: &[u8],
) -> Cow<'m, [u8]> {
    let (_, content) = match encoding(part).as_str() {
        "base64" => stream.decode_base64_mime(boundary),
        "quoted-printable" => stream.decode_quoted_printable_mime(boundary),
        _ => stream.mime_part(boundary),
    };
    content
}
