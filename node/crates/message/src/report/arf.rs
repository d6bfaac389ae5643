//! Complaints: feedback reports (RFC 5965), and those of Microsoft's junk mail reporting, which hold
//! the message and little else.

use std::borrow::Cow;
use std::net::IpAddr;

use super::fields::{self, Group};
use super::mime::Part;
use super::{About, Original, RECIPIENTS_MAX, Reading, extract};
use crate::headers::Headers;

/// Where Microsoft writes who complained.
const JMRP_RECIPIENT: &str = "x-hmxmroriginalrecipient";
/// How its reports are titled, followed by the address that sent the message.
const JMRP_SUBJECT: &str = "complaint about message from";
/// Bytes of the values of one field. Every accounting row of a complaint repeats them.
const MAX_FIELD_BYTES: usize = 16 << 10;

/// What a provider says of a message that somebody complained of.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Complaint {
    /// In which form: `arf`, `jmrp`, or the name of a file with an expression.
    pub format: Cow<'static, str>,
    /// `abuse`, `fraud`, `opt-out`; may be empty, as every text here.
    pub feedback_type: String,
    /// The program that made the report.
    pub user_agent: String,
    /// `ENVID` of the message.
    pub envid: String,
    /// Envelope sender of the message.
    pub sender: String,
    /// Who got it; none where providers hide that.
    pub recipients: Vec<String>,
    /// Who reports.
    pub reporting_mta: String,
    /// The address from which the message came.
    pub source_ip: String,
    /// The domain that is held responsible.
    pub reported_domain: String,
    /// The message.
    pub original: Original,
    /// Everything that the report says, names in lower case.
    pub(super) fields: Vec<(String, String)>,
}

impl Complaint {
    /// What the report says under this name, in any case; several values are separated by commas, in
    /// quotes where they need them.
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

/// Reads the part for machines of a feedback report.
pub(super) fn read(text: &[u8], original: Original) -> Reading {
    let report = Group::joined(fields::groups(text));
    if report.is_empty() {
        return Reading::Broken(About::Complaint, "it says nothing");
    }
    let get = |name| extract::line(report.get(name));
    let named = report.all("original-rcpt-to").filter_map(extract::address);
    let mut recipients: Vec<String> = named.take(RECIPIENTS_MAX + 1).collect();
    if recipients.len() > RECIPIENTS_MAX {
        return Reading::Broken(About::Complaint, "it is about too many recipients");
    }
    if recipients.is_empty() {
        recipients.extend(original.address(JMRP_RECIPIENT));
    }
    let sender = extract::address(report.get("original-mail-from"));
    Reading::Complaint(Complaint {
        format: "arf".into(),
        feedback_type: get("feedback-type"),
        user_agent: get("user-agent"),
        envid: get("original-envelope-id"),
        sender: sender.or_else(|| original.address("return-path")).unwrap_or_default(),
        recipients,
        reporting_mta: extract::line(extract::value(report.get("reporting-mta"))),
        source_ip: get("source-ip"),
        reported_domain: get("reported-domain"),
        original,
        fields: report.into_lines(),
    })
}

/// Reads a report of Microsoft's, if it is one.
pub(super) fn of_jmrp(headers: &Headers<'_>, parts: &[Part<'_>]) -> Option<Reading> {
    let original = Original::among(parts);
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
    Some(Reading::Complaint(Complaint {
        format: "jmrp".into(),
        sender: original.address("return-path").unwrap_or_default(),
        recipients: recipient.into_iter().collect(),
        source_ip: source.map(|address| address.to_string()).unwrap_or_default(),
        original,
        ..Complaint::default()
    }))
}
