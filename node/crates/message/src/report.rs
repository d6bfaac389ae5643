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
mod legacy_bounce;
mod mime;

use std::borrow::Cow;

pub use self::arf::Complaint;
pub use self::custom_pattern::{NamedCapture, ReportText, capture_names};
pub use self::extract::verp;
use self::mime::Part;
use crate::Status;
use crate::headers::Headers;

/// Maximum number of bytes of a message to parse. Reports put the relevant data first.
const MAX_PARSED_BYTES: usize = 512 << 10;
/// Maximum number of recipients in a report. A report with more is treated as malformed.
pub const RECIPIENTS_MAX: usize = 1000;
/// Maximum number of bytes to keep of the original message's header.
const MAX_ORIGINAL_BYTES: usize = 64 << 10;

/// The result of parsing a message as a report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ParsedReport {
    /// A bounce or other delivery status report.
    Delivery(DeliveryReport),
    /// An FBL complaint.
    Complaint(Complaint),
    /// A report of the given kind that is malformed, with the reason.
    Broken(ReportKind, &'static str),
    /// The message is not a report.
    Other,
}

/// The kind of an inbound report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReportKind {
    /// A bounce or other delivery status report.
    Delivery,
    /// An FBL complaint.
    Complaint,
}

/// A delivery status report from another server about a message that it had accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeliveryReport {
    /// The report's format: `dsn`, `qmail`, `exim`, `sendmail`, or the name of a file with a custom
    /// pattern.
    pub format: Cow<'static, str>,
    /// Envelope sender of the original message, if it differs from the address that received the
    /// report.
    pub sender: String,
    /// `ENVID` of the original message.
    pub envid: String,
    /// The MTA that generated the report. Like all strings here, it may be empty.
    pub reporting_mta: String,
    /// The reported recipients; at least one.
    pub recipients: Vec<RecipientStatus>,
    /// The header of the original message.
    pub original: OriginalHeader,
}

/// The reported status of one recipient.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecipientStatus {
    /// The DSN action, such as `failed` or `delayed`.
    pub action: Action,
    /// The recipient's final address.
    pub recipient: String,
    /// The recipient's original address, with its type: `rfc822;user@host`.
    pub original_recipient: String,
    /// The enhanced status code.
    pub status: Status,
    /// The diagnostic from the remote server, such as `smtp;550 no such user`.
    pub diagnostic: String,
    /// The remote server that gave the diagnostic.
    pub mta: String,
}

/// `Action` (RFC 3464 2.3.3).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Failed,
    Delayed,
    Delivered,
    Relayed,
    Expanded,
}

impl Action {
    const ALL: [Self; 5] =
        [Self::Failed, Self::Delayed, Self::Delivered, Self::Relayed, Self::Expanded];

    /// The keyword used in the `Action` field.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Failed => "failed",
            Self::Delayed => "delayed",
            Self::Delivered => "delivered",
            Self::Relayed => "relayed",
            Self::Expanded => "expanded",
        }
    }

    fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|action| text.eq_ignore_ascii_case(action.word()))
    }
}

/// As much of the original message's header as the report returned.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OriginalHeader(Vec<u8>);

impl OriginalHeader {
    /// Copies the header section at the start of `text`.
    fn new(text: &[u8]) -> Self {
        let section = Headers::parse(text.trim_ascii_start()).section();
        let mut end = section.len().min(MAX_ORIGINAL_BYTES);
        if end < section.len() {
            end = section[..end].iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        }
        Self(section[..end].to_vec())
    }

    /// Takes the header from the first MIME part that holds the original message or its header.
    fn from_parts(parts: &[Part<'_>]) -> Self {
        const KINDS: [&str; 6] = [
            "message/rfc822",
            "text/rfc822-headers",
            "message/global",
            "message/global-headers",
            "message/rfc822-headers",
            "text/rfc822",
        ];
        let part = parts.iter().find(|part| KINDS.contains(&part.kind.as_str()));
        part.map(|part| Self::new(&part.content())).unwrap_or_default()
    }

    const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The names and values of those of `names` that are present.
    #[must_use]
    pub fn values(&self, names: &[String]) -> Vec<(String, String)> {
        let headers = Headers::parse(&self.0);
        let value = |name: &String| Some((name.clone(), extract::line(&headers.get(name)?)));
        names.iter().filter_map(value).collect()
    }

    /// The address in the header field `name`.
    fn address(&self, name: &str) -> Option<String> {
        extract::address(&Headers::parse(&self.0).get(name)?)
    }
}

/// Parses a complete message (header, blank line and body, with CRLF line endings) as a report.
#[must_use]
pub fn read(message: &[u8]) -> ParsedReport {
    let message = &message[..message.len().min(MAX_PARSED_BYTES)];
    let parts = mime::leaves(message);
    let of_kind = |kinds: [&str; 2]| parts.iter().find(|part| kinds.contains(&part.kind.as_str()));
    if let Some(part) = of_kind(["message/feedback-report", "application/feedback-report"]) {
        return arf::read(&part.content(), OriginalHeader::from_parts(&parts));
    }
    if let Some(part) = of_kind(["message/delivery-status", "message/global-delivery-status"]) {
        return dsn::read(&part.content(), OriginalHeader::from_parts(&parts));
    }
    let headers = Headers::parse(message);
    arf::parse_jmrp(&headers, &parts)
        .or_else(|| legacy_bounce::read(&headers, &parts))
        .unwrap_or(ParsedReport::Other)
}

#[cfg(test)]
mod tests;
