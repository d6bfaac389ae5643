//! Parser for FBL complaints: ARF feedback reports (RFC 5965) and Microsoft's JMRP reports, which
//! contain little more than the original message.

use std::net::IpAddr;

use super::extract;
use super::fields::{self, Group};
use super::mime::Part;
use super::parsed::{
    Complaint, DELIVERED_TO, OriginalHeader, ParsedReport, RECIPIENTS_MAX, ReportKind,
};
use crate::headers::Headers;
use crate::verp;

/// The header in which Microsoft names the recipient that complained.
const JMRP_RECIPIENT: &str = "x-hmxmroriginalrecipient";
/// The start of a JMRP report's subject. The IP address that sent the message follows it.
const JMRP_SUBJECT: &str = "complaint about message from";
/// Maximum total size of the values of one field. The limit matters because every accounting row of
/// a complaint repeats them.
const MAX_FIELD_BYTES: usize = 16 << 10;

impl Complaint {
    /// The value of the report field `name`, ignoring case. Multiple values are separated by commas
    /// and quoted where necessary.
    #[must_use]
    pub fn field(&self, name: &str) -> String {
        let named = self.fields.iter().filter(|(known, _)| known.eq_ignore_ascii_case(name));
        let values: Vec<&str> = named.map(|(_, value)| value.as_str()).collect();
        let mut joined = match values.as_slice() {
            [one] => (*one).to_owned(),
            several => several.iter().map(|value| quoted(value)).collect::<Vec<_>>().join(","),
        };
        joined.truncate(joined.floor_char_boundary(MAX_FIELD_BYTES));
        joined
    }
}

fn quoted(value: &str) -> String {
    if value.contains([',', '"']) {
        format!("\"{}\"", value.replace('"', "\"\""))
    } else {
        value.to_owned()
    }
}

/// Parses the machine-readable part of an ARF report.
pub(super) fn read(text: &[u8], original: OriginalHeader) -> ParsedReport {
    let report = Group::joined(fields::groups(text));
    if report.is_empty() {
        return ParsedReport::Broken(ReportKind::Complaint, "it has no fields");
    }
    let get = |name| extract::line(report.get(name));
    let named = report.all("original-rcpt-to").filter_map(extract::address);
    let mut recipients: Vec<String> = named.take(RECIPIENTS_MAX + 1).collect();
    if recipients.len() > RECIPIENTS_MAX {
        return ParsedReport::Broken(ReportKind::Complaint, "it lists too many recipients");
    }
    let sender = extract::address(report.get("original-mail-from"));
    let sender = sender.or_else(|| original.address("return-path")).unwrap_or_default();
    if recipients.is_empty() {
        let named = extract::address(report.get("removal-recipient"));
        recipients.extend(named.or_else(|| original.address(JMRP_RECIPIENT)));
    }
    // These types of report do not come from a recipient who objects to the message.
    let is_complaint =
        !["auth-failure", "not-spam"].contains(&&*get("feedback-type").to_lowercase());
    if recipients.is_empty() && is_complaint {
        recipients.extend(enclosed_recipient(&original, &sender));
    }
    ParsedReport::Complaint(Complaint {
        format: "arf".into(),
        feedback_type: get("feedback-type"),
        user_agent: get("user-agent"),
        envid: get("original-envelope-id"),
        sender,
        recipients,
        reporting_mta: extract::line(extract::value(report.get("reporting-mta"))),
        source_ip: get("source-ip"),
        reported_domain: get("reported-domain"),
        original,
        fields: report.into_lines(),
    })
}

/// The recipient according to the header of the enclosed message. `None` if `sender` is a VERP
/// address, which identifies the recipient more reliably than a header that may be redacted.
fn enclosed_recipient(original: &OriginalHeader, sender: &str) -> Option<String> {
    if !verp::readings(sender).is_empty() {
        return None;
    }
    let delivered_to = || {
        let mut named = DELIVERED_TO.iter().filter_map(|name| original.address(name));
        named.find(|address| !extract::is_redacted(address))
    };
    original.sole_recipient().or_else(delivered_to)
}

/// Parses a Microsoft JMRP report. Returns `None` if the message is not one.
pub(super) fn parse_jmrp(headers: &Headers<'_>, parts: &[Part<'_>]) -> Option<ParsedReport> {
    let original = OriginalHeader::from_parts(parts);
    if original.is_empty() {
        return None;
    }
    let subject = headers.get("subject").unwrap_or_default();
    let title = subject.get(..JMRP_SUBJECT.len()).unwrap_or_default();
    let is_titled = title.eq_ignore_ascii_case(JMRP_SUBJECT);
    let recipient = original.address(JMRP_RECIPIENT);
    let recipient =
        recipient.or_else(|| extract::address(&headers.get(JMRP_RECIPIENT).unwrap_or_default()));
    if recipient.is_none() && !is_titled {
        return None;
    }
    let source = subject.split_whitespace().next_back().filter(|_| is_titled);
    let source = source.and_then(|word| word.parse::<IpAddr>().ok());
    let sender = original.address("return-path").unwrap_or_default();
    let recipient = recipient.or_else(|| enclosed_recipient(&original, &sender));
    Some(ParsedReport::Complaint(Complaint {
        format: "jmrp".into(),
        sender,
        recipients: recipient.into_iter().collect(),
        source_ip: source.map(|address| address.to_string()).unwrap_or_default(),
        original,
        ..Complaint::default()
    }))
}
