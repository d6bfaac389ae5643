//! Mail that tells of other mail: what became of a delivery (RFC 3464, and forms that are older),
//! and who complained (RFC 5965).
//!
//! Strangers write it. What is looked at is bounded in bytes, parts, depth and recipients, and every
//! fact that comes out is one line of bearable length.

mod arf;
mod custom_pattern;
mod dsn;
mod extract;
mod fields;
mod legacy_bounce;
mod mime;

use std::borrow::Cow;

pub use self::arf::Complaint;
pub use self::custom_pattern::{Fact, Words, names};
pub use self::extract::verp;
use self::mime::Part;
use crate::Status;
use crate::headers::Headers;

/// Bytes of a message that are looked at: reports say first what they have to say.
const READ_BYTES: usize = 512 << 10;
/// A report about more recipients is not read.
pub const RECIPIENTS_MAX: usize = 1000;
/// Bytes that are kept of the header of the message that a report is about.
const ORIGINAL_BYTES: usize = 64 << 10;

/// What a message turned out to be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reading {
    /// It tells what became of a delivery.
    Delivery(DeliveryReport),
    /// It tells of a complaint.
    Complaint(Complaint),
    /// It is meant to tell of this, and does not.
    Broken(About, &'static str),
    /// No report.
    Other,
}

/// What reports tell of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum About {
    /// Deliveries.
    Delivery,
    /// Complaints.
    Complaint,
}

/// What another server says of a message that it had taken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeliveryReport {
    /// In which form: `dsn`, `qmail`, `exim`, `sendmail`, or the name of a file with an expression.
    pub format: Cow<'static, str>,
    /// Envelope sender of the message, if that is not to whom the report came.
    pub sender: String,
    /// `ENVID` of the message.
    pub envid: String,
    /// Who reports; may be empty, as every text here.
    pub reporting_mta: String,
    /// At least one.
    pub recipients: Vec<Reported>,
    /// The message.
    pub original: Original,
}

/// What became of one recipient.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reported {
    /// In one word.
    pub action: Action,
    /// Its address.
    pub recipient: String,
    /// Its address at first, with the type: `rfc822;user@host`.
    pub original_recipient: String,
    /// Why.
    pub status: Status,
    /// Why, in the words of the server that decided: `smtp;550 no such user`.
    pub diagnostic: String,
    /// The server that decided.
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

    /// As reports write it.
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

/// The header of the message that a report is about, as far as it came back.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Original(Vec<u8>);

impl Original {
    /// Takes the header section at the start of a text.
    fn new(text: &[u8]) -> Self {
        let section = Headers::parse(text.trim_ascii_start()).section();
        let mut end = section.len().min(ORIGINAL_BYTES);
        if end < section.len() {
            end = section[..end].iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        }
        Self(section[..end].to_vec())
    }

    /// The first part that is the message or its header.
    fn among(parts: &[Part<'_>]) -> Self {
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

    /// The values of these fields, as far as they are there.
    #[must_use]
    pub fn values(&self, names: &[String]) -> Vec<(String, String)> {
        let headers = Headers::parse(&self.0);
        let value = |name: &String| Some((name.clone(), extract::line(&headers.get(name)?)));
        names.iter().filter_map(value).collect()
    }

    /// The address in a field.
    fn address(&self, name: &str) -> Option<String> {
        extract::address(&Headers::parse(&self.0).get(name)?)
    }
}

/// Reads a message: header, blank line, body, lines that end with CRLF.
#[must_use]
pub fn read(message: &[u8]) -> Reading {
    let message = &message[..message.len().min(READ_BYTES)];
    let parts = mime::leaves(message);
    let of_kind = |kinds: [&str; 2]| parts.iter().find(|part| kinds.contains(&part.kind.as_str()));
    if let Some(part) = of_kind(["message/feedback-report", "application/feedback-report"]) {
        return arf::read(&part.content(), Original::among(&parts));
    }
    if let Some(part) = of_kind(["message/delivery-status", "message/global-delivery-status"]) {
        return dsn::read(&part.content(), Original::among(&parts));
    }
    let headers = Headers::parse(message);
    arf::of_jmrp(&headers, &parts)
        .or_else(|| legacy_bounce::read(&headers, &parts))
        .unwrap_or(Reading::Other)
}

#[cfg(test)]
mod tests;
