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
mod phrases;
mod reasons;
mod text_bounce;

use std::borrow::Cow;

pub use self::arf::Complaint;
pub use self::custom_pattern::{NamedCapture, ReportText, capture_names};
use self::mime::Part;
use self::notice::Origin;
use self::notice_text::NoticeText;
use self::text_bounce::TextBounce;
use crate::Status;
use crate::headers::Headers;
use crate::learning::is_same_address;
use crate::outcome::Stage;
pub use crate::verp::decode as verp;
use crate::verp::{Reading, readings};

/// The `format` of a bounce that is in no known format and was read as free text.
pub const FREE_TEXT: &str = "text";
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
    /// The report's format: `dsn`, `qmail`, `exim`, `sendmail`, `text`, or the name of a file with
    /// a custom pattern.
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
        let part = parts.iter().find(|part| part.is_message());
        part.map(|part| Self::new(&part.content())).unwrap_or_default()
    }

    const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The domain of the `From` field; empty if there is none.
    #[must_use]
    pub fn author_domain(&self) -> String {
        crate::sender_domains::author_other_than("", &self.0).unwrap_or_default()
    }

    /// The names and values of those of `names` that are present.
    #[must_use]
    pub fn values(&self, names: &[String]) -> Vec<(String, String)> {
        let headers = Headers::parse(&self.0);
        let value = |name: &String| Some((name.clone(), extract::line(&headers.get(name)?)));
        names.iter().filter_map(value).collect()
    }

    /// The recipient in `path`, if that is the VERP return path of this message. A path that can be
    /// read in several ways names the one recipient that the header confirms, or else no one.
    #[must_use]
    pub fn verp_recipient(&self, path: &str) -> Option<String> {
        let mut found = readings(path);
        if found.len() > 1 && !self.is_from(&found[0].sender) {
            let headers = self.headers();
            let names = ["to", "cc", "bcc", "received"].into_iter().chain(arf::DELIVERED_TO);
            let text = names.flat_map(|name| headers.all(name)).collect::<Vec<_>>().join(", ");
            let named: Vec<_> = extract::addresses(&text).take(RECIPIENTS_MAX).collect();
            found.retain(|it| named.iter().any(|(_, one)| is_same_address(one, &it.recipient)));
            let [only] = <[Reading; 1]>::try_from(found).ok()?;
            return Some(only.recipient);
        }
        found.into_iter().next().map(|it| it.recipient)
    }

    /// Whether `From` has this local part. That confirms only the longest sender in a return path,
    /// since mail from `news@` may well have the envelope sender `news-bounces@`.
    fn is_from(&self, local: &str) -> bool {
        let from = self.address("from").unwrap_or_default();
        from.rsplit_once('@').is_some_and(|(own, _)| own.eq_ignore_ascii_case(local))
    }

    /// The address in the header field `name`.
    fn address(&self, name: &str) -> Option<String> {
        extract::address(&self.headers().get(name)?)
    }

    fn headers(&self) -> Headers<'_> {
        Headers::parse(&self.0)
    }

    /// The addresses in `To`, `Cc` and `Bcc`.
    fn addressees(&self) -> Vec<String> {
        let headers = self.headers();
        let lists = ["to", "cc", "bcc"].into_iter().flat_map(|name| headers.all(name));
        let list = lists.collect::<Vec<_>>().join(", ");
        let mut found: Vec<_> =
            extract::addresses(&list).take(RECIPIENTS_MAX).map(|(_, address)| address).collect();
        // A display name often repeats the address.
        found.dedup_by(|one, other| one.eq_ignore_ascii_case(other));
        found
    }

    /// The recipient of the message, if the header names exactly one. A redacted address does not
    /// count, nor does the sender's own, which stands in `To` when the recipients are hidden,
    /// nor does the address of a discussion list.
    fn sole_recipient(&self) -> Option<String> {
        let [only] = <[String; 1]>::try_from(self.addressees()).ok()?;
        let is_same = |name| self.address(name).is_some_and(|own| own.eq_ignore_ascii_case(&only));
        let posts_to = self.headers().get("list-post").unwrap_or_default().to_lowercase();
        let is_sender = ["from", "sender", "reply-to", "return-path"].into_iter().any(is_same)
            || posts_to.contains(&only.to_lowercase());
        (!is_sender && !extract::is_redacted(&only)).then_some(only)
    }
}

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
