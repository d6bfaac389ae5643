//! Custom report formats: the operator's regular expressions extract the values from the text of a
//! bounce or complaint.

use super::mime::{self, Part};
use super::parsed::{
    Action, Complaint, DeliveryReport, MAX_PARSED_BYTES, OriginalHeader, ParsedReport,
    RecipientStatus, ReportKind,
};
use super::{extract, notice_text};
use crate::outcome::Status;

/// The decoded text of a message, with LF line endings.
pub struct ReportText<'a> {
    parts: Vec<Part<'a>>,
    text: String,
}

/// The name of a capture group and the text that it matched.
pub type NamedCapture<'n> = (&'n str, String);

/// The capture group names that are allowed for a kind of report.
#[must_use]
pub const fn capture_names(report_kind: ReportKind) -> &'static [&'static str] {
    match report_kind {
        ReportKind::Delivery => &["r", "or", "orig", "diag", "action", "repMta", "remMta"],
        ReportKind::Complaint => {
            &["reportedDomainTo", "reportedDomainFrom", "dlvSourceIp", "rcpt", "orig"]
        }
    }
}

impl<'a> ReportText<'a> {
    /// Decodes and joins the text parts of a message.
    #[must_use]
    pub fn of(message: &'a [u8]) -> Self {
        let parts = mime::leaves(&message[..message.len().min(MAX_PARSED_BYTES)]);
        let is_text = |part: &&Part<'_>| part.kind.is_empty() || part.kind.starts_with("text/");
        let words =
            |part: &Part<'_>| String::from_utf8_lossy(&part.content()).replace("\r\n", "\n");
        let text = parts.iter().filter(is_text).map(words).collect::<Vec<_>>().join("\n");
        Self { parts, text }
    }

    /// The whole text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Builds a report from the captured values.
    #[must_use]
    pub fn report(
        &self,
        report_kind: ReportKind,
        format: &str,
        found: &[NamedCapture<'_>],
    ) -> ParsedReport {
        let capture = |name: &str| {
            let capture = found.iter().find(|(known, _)| *known == name);
            extract::line(capture.map_or("", |(_, value)| value))
        };
        let address = |name: &str| extract::address(&capture(name)).unwrap_or_default();
        let format = format.to_owned().into();
        match report_kind {
            ReportKind::Delivery => ParsedReport::Delivery(DeliveryReport {
                format,
                sender: address("or"),
                envid: String::new(),
                reporting_mta: capture("repMta"),
                recipients: vec![recipient_status(&capture, address("r"))],
                original: self.original(),
            }),
            ReportKind::Complaint => ParsedReport::Complaint(Complaint {
                format,
                sender: address("orig"),
                recipients: Some(address("rcpt")).filter(|to| !to.is_empty()).into_iter().collect(),
                reporting_mta: capture("reportedDomainFrom"),
                source_ip: capture("dlvSourceIp"),
                reported_domain: capture("reportedDomainTo"),
                original: self.original(),
                ..Complaint::default()
            }),
        }
    }

    /// The header of the original message, which is either a MIME part or quoted below a line of
    /// hyphens.
    fn original(&self) -> OriginalHeader {
        let enclosed = OriginalHeader::from_parts(&self.parts);
        if enclosed.is_empty() {
            notice_text::quoted_original(self.text.as_bytes())
        } else {
            enclosed
        }
    }
}

fn recipient_status(capture: &impl Fn(&str) -> String, recipient: String) -> RecipientStatus {
    let diagnostic = capture("diag");
    let status = extract::status(&diagnostic);
    let action = Action::parse(&capture("action")).unwrap_or(match status {
        Some(Status(4, ..)) => Action::Delayed,
        Some(_) | None => Action::Failed,
    });
    let kind = if extract::reply(&diagnostic).is_some() { "smtp" } else { "x-text" };
    RecipientStatus {
        action,
        recipient,
        original_recipient: capture("orig"),
        status: status.unwrap_or(match action {
            Action::Failed => Status(5, 0, 0),
            Action::Delayed => Status(4, 0, 0),
            Action::Delivered | Action::Relayed | Action::Expanded => Status(2, 0, 0),
        }),
        diagnostic: match diagnostic.as_str() {
            "" => diagnostic,
            text => format!("{kind};{text}"),
        },
        mta: capture("remMta"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MESSAGE: &str = "Subject: x\r\nContent-Transfer-Encoding: quoted-printable\r\n\r\n\
        Mail to user@x.exam=\r\nple is back.\r\n\r\n-----\r\nX-Campaign: 4711\r\n\r\nhello\r\n";

    #[test]
    fn captures_become_a_report_with_the_quoted_original() {
        let words = ReportText::of(MESSAGE.as_bytes());
        assert!(words.as_str().starts_with("Mail to user@x.example is back.\n\n"));
        let capture = |name, value: &str| (name, value.to_owned());
        let found = [capture("r", "<user@x.example>"), capture("diag", "550 5.1.1\nno such user")];
        let reading = words.report(ReportKind::Delivery, "/etc/p", &found);
        let ParsedReport::Delivery(report) = reading else { panic!("{reading:?}") };
        let parsed = &report.recipients[0];
        assert_eq!((parsed.recipient.as_str(), parsed.action), ("user@x.example", Action::Failed));
        assert_eq!((parsed.status, report.format.as_ref()), (Status(5, 1, 1), "/etc/p"));
        assert_eq!(parsed.diagnostic, "smtp;550 5.1.1 no such user");
        assert_eq!(report.original.values(&["X-Campaign".to_owned()])[0].1, "4711");

        let found = [capture("dlvSourceIp", "192.0.2.1"), capture("orig", "n@y.example")];
        let reading = words.report(ReportKind::Complaint, "p", &found);
        let ParsedReport::Complaint(complaint) = reading else { panic!("{reading:?}") };
        assert_eq!(complaint.source_ip, "192.0.2.1");
        assert_eq!((complaint.sender.as_str(), complaint.recipients.len()), ("n@y.example", 0));
    }
}
