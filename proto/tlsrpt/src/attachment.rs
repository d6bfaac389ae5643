//! Extraction of a TLS report attachment from a MIME message (RFC 2045, RFC 2046).

use mail_parser::{MessageParser, MessagePart};

use crate::Unreadable;

/// Maximum number of parts to examine, including containers. A report message has three, or a few
/// more if it was forwarded.
const PARTS_MAX: usize = 50;

/// The content of the first part that is a report. Messages forwarded as attachments are searched
/// too.
pub(crate) fn report_in(mail: &[u8]) -> Result<Vec<u8>, Unreadable> {
    // The last part that the parser returns holds everything beyond its limit. An embedded message
    // must have no transfer encoding (RFC 2046 5.2.1).
    let parser = MessageParser::new().max_parts(PARTS_MAX + 1).max_encoded_nesting(0);
    let message = parser.parse(mail).ok_or(Unreadable::NoPart)?;
    match message.parts().take(PARTS_MAX).find(is_report) {
        Some(part) => Ok(part.decoded().into_owned()),
        None if message.parts().len() > PARTS_MAX => Err(Unreadable::TooManyParts(PARTS_MAX)),
        None => Err(Unreadable::NoPart),
    }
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
