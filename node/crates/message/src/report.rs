//! Parsers for inbound reports: asynchronous bounces (RFC 3464 and older formats) and FBL
//! complaints (RFC 5965).
//!
//! The input is untrusted. Parsing is limited in bytes, MIME parts, nesting depth and recipients,
//! and every extracted value is a single line of limited length.

mod arf;
mod custom_pattern;
mod dsn;
mod extract;
mod fields;
mod mentions;
mod mime;
mod notice;
mod notice_text;
mod parsed;
mod phrases;
mod reasons;
mod text_bounce;

pub use self::custom_pattern::{NamedCapture, ReportText, capture_names};
use self::notice::Origin;
use self::notice_text::NoticeText;
use self::parsed::MAX_PARSED_BYTES;
pub use self::parsed::{
    Action, Complaint, DeliveryReport, FREE_TEXT, OriginalHeader, ParsedReport, RECIPIENTS_MAX,
    RecipientStatus, ReportKind,
};
use self::text_bounce::TextBounce;
use crate::headers::Headers;
use crate::outcome::Stage;
pub use crate::verp::decode as verp;

/// Parses a complete message (header, blank line and body, with CRLF line endings) as a report.
#[must_use]
pub fn read(message: &[u8]) -> ParsedReport {
    read_with_stages(message).0
}

/// Like [`read`], but for a delivery report also returns the SMTP stage at which each recipient
/// failed. It is [`Stage::Recipient`] unless the report's text names another.
#[must_use]
pub fn read_with_stages(message: &[u8]) -> (ParsedReport, Vec<Stage>) {
    read_message(&message[..message.len().min(MAX_PARSED_BYTES)], true)
}

/// Parses a message. With `may_unwrap`, a notice that only encloses another bounce yields that
/// bounce.
fn read_message(message: &[u8], may_unwrap: bool) -> (ParsedReport, Vec<Stage>) {
    let parts = mime::leaves(message);
    let of_kind = |kinds: [&str; 2]| parts.iter().find(|part| kinds.contains(&part.kind.as_str()));
    if let Some(part) = of_kind(["message/feedback-report", "application/feedback-report"]) {
        return (arf::read(&part.content(), OriginalHeader::from_parts(&parts)), Vec::new());
    }
    let headers = Headers::parse(message);
    let origin = Origin::of(&headers);
    let dsn = of_kind(["message/delivery-status", "message/global-delivery-status"])
        .filter(|_| !origin.is_passed_on())
        .map(|part| dsn::read(&part.content(), OriginalHeader::from_parts(&parts)));
    if dsn.is_none() {
        let complaint = arf::parse_jmrp(&headers, &parts);
        if complaint.is_some() || !text_bounce::is_candidate(&headers, &origin) {
            return (complaint.unwrap_or(ParsedReport::Other), Vec::new());
        }
    }
    let text = NoticeText::of(&parts, &message[headers.body_offset()..]);
    let bounce = TextBounce::new(&headers, &origin, text);
    let found = match dsn {
        Some(ParsedReport::Broken(_, dsn::NO_RECIPIENT)) | None => bounce.read().or(dsn),
        usable => usable,
    };
    match found {
        Some(ParsedReport::Delivery(mut report)) => {
            let stages = bounce.complete(&mut report);
            (ParsedReport::Delivery(report), stages)
        }
        None if may_unwrap && bounce.wraps_bounce() => read_message(&bounce.text.returned, false),
        other => (other.unwrap_or(ParsedReport::Other), Vec::new()),
    }
}

#[cfg(test)]
mod tests;
