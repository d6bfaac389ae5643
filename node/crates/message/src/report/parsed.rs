//! What the parsers find in a bounce or a complaint.

use std::borrow::Cow;

use super::extract;
use super::mime::Part;
use crate::headers::Headers;
use crate::learning::is_same_address;
use crate::outcome::Status;
use crate::verp::{Reading, readings};

/// The `format` of a bounce that is in no known format and was read as free text.
pub const FREE_TEXT: &str = "text";
/// Maximum number of bytes of a message to parse. Reports put the relevant data first.
pub(super) const MAX_PARSED_BYTES: usize = 512 << 10;
/// Maximum number of recipients in a report. A report with more is treated as malformed.
pub const RECIPIENTS_MAX: usize = 1000;
/// Maximum number of bytes to keep of the original message's header.
const MAX_ORIGINAL_BYTES: usize = 64 << 10;
/// The headers in which a provider records the mailbox that it delivered to.
pub(super) const DELIVERED_TO: [&str; 4] =
    ["x-original-to", "envelope-to", "x-apparently-to", "delivered-to"];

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

    pub(super) fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|action| text.eq_ignore_ascii_case(action.word()))
    }
}

/// As much of the original message's header as the report returned.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OriginalHeader(pub(super) Vec<u8>);

impl OriginalHeader {
    /// Copies the header section at the start of `text`.
    pub(super) fn new(text: &[u8]) -> Self {
        let section = Headers::parse(text.trim_ascii_start()).section();
        let mut end = section.len().min(MAX_ORIGINAL_BYTES);
        if end < section.len() {
            end = section[..end].iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        }
        Self(section[..end].to_vec())
    }

    /// Takes the header from the first MIME part that holds the original message or its header.
    pub(super) fn from_parts(parts: &[Part<'_>]) -> Self {
        let part = parts.iter().find(|part| part.is_message());
        part.map(|part| Self::new(&part.content())).unwrap_or_default()
    }

    pub(super) const fn is_empty(&self) -> bool {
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
            let names = ["to", "cc", "bcc", "received"].into_iter().chain(DELIVERED_TO);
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
    pub(super) fn address(&self, name: &str) -> Option<String> {
        extract::address(&self.headers().get(name)?)
    }

    pub(super) fn headers(&self) -> Headers<'_> {
        Headers::parse(&self.0)
    }

    /// The addresses in `To`, `Cc` and `Bcc`.
    pub(super) fn addressees(&self) -> Vec<String> {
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
    pub(super) fn sole_recipient(&self) -> Option<String> {
        let [only] = <[String; 1]>::try_from(self.addressees()).ok()?;
        let is_same = |name| self.address(name).is_some_and(|own| own.eq_ignore_ascii_case(&only));
        let posts_to = self.headers().get("list-post").unwrap_or_default().to_lowercase();
        let is_sender = ["from", "sender", "reply-to", "return-path"].into_iter().any(is_same)
            || posts_to.contains(&only.to_lowercase());
        (!is_sender && !extract::is_redacted(&only)).then_some(only)
    }
}

/// A mailbox provider's report that a recipient complained about a message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Complaint {
    /// The report's format: `arf`, `jmrp`, or the name of a file with a custom pattern.
    pub format: Cow<'static, str>,
    /// The feedback type, such as `abuse`, `fraud` or `opt-out`. Like all strings here, it may be
    /// empty.
    pub feedback_type: String,
    /// The software that generated the report.
    pub user_agent: String,
    /// `ENVID` of the original message.
    pub envid: String,
    /// Envelope sender of the original message.
    pub sender: String,
    /// The recipients of the original message. Empty if the provider redacts them.
    pub recipients: Vec<String>,
    /// The MTA that generated the report.
    pub reporting_mta: String,
    /// The IP address from which the provider received the message.
    pub source_ip: String,
    /// The domain that is held responsible.
    pub reported_domain: String,
    /// The header of the original message.
    pub original: OriginalHeader,
    /// All fields of the report, with names in lower case.
    pub(super) fields: Vec<(String, String)>,
}
