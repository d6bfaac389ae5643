//! Parser for non-standard bounces, which have no RFC 3464 machine-readable part: those of qmail
//! (<https://cr.yp.to/proto/qsbmf.txt>), of Exim and other servers that list the recipients in a
//! header, and of Sendmail without MIME.
//!
//! A message must have the markers of one of these formats, so that an out-of-office reply is not
//! mistaken for a bounce.

use std::collections::HashMap;

use super::mime::Part;
use super::{
    Action, DeliveryReport, OriginalHeader, ParsedReport, RECIPIENTS_MAX, RecipientStatus,
    ReportKind, extract,
};
use crate::Status;
use crate::headers::Headers;

/// The header that lists the failed recipients.
const FAILED: &str = "x-failed-recipients";
/// The start of a qmail bounce.
const QMAIL: &str = "Hi. This is the";
/// The end of the line that precedes the recipient list in a Sendmail bounce.
const SENDMAIL: &str = "had permanent fatal errors -----";

/// Parses a qmail, Exim or Sendmail bounce. Returns `None` for any other message.
pub(super) fn read(headers: &Headers<'_>, parts: &[Part<'_>]) -> Option<ParsedReport> {
    let text = parts.iter().find(|part| matches!(part.kind.as_str(), "" | "text/plain"))?;
    let content = text.content();
    let text = String::from_utf8_lossy(&content);
    let (format, recipients) = if headers.count(FAILED) > 0 {
        ("exim", parse_exim(headers, &text))
    } else if text.trim_start().starts_with(QMAIL) {
        ("qmail", parse_qmail(&text))
    } else {
        ("sendmail", parse_sendmail(&text))
    };
    if recipients.is_empty() {
        return None;
    }
    if recipients.len() > RECIPIENTS_MAX {
        return Some(ParsedReport::Broken(ReportKind::Delivery, "it lists too many recipients"));
    }
    let enclosed = Some(OriginalHeader::from_parts(parts)).filter(|original| !original.is_empty());
    Some(ParsedReport::Delivery(DeliveryReport {
        format: format.into(),
        sender: String::new(),
        envid: String::new(),
        reporting_mta: String::new(),
        recipients,
        original: enclosed.unwrap_or_else(|| quoted_original(&content)),
    }))
}

/// Parses a bounce with `X-Failed-Recipients: a@x.example, b@y.example`. The body gives the reason,
/// either below each address or once for all.
fn parse_exim(headers: &Headers<'_>, text: &str) -> Vec<RecipientStatus> {
    let text = strip_quoted_message(text);
    let reasons = reasons_by_address(text);
    let common = failed(text);
    let lists: Vec<String> = headers.all(FAILED).collect();
    let named = lists.iter().flat_map(|list| list.split(',')).filter_map(extract::address);
    let status_of = |recipient: String| {
        let explanation = reasons.get(&recipient.to_lowercase());
        RecipientStatus {
            recipient,
            ..explanation.map_or_else(|| common.clone(), |explanation| failed(explanation))
        }
    };
    named.take(RECIPIENTS_MAX + 1).map(status_of).collect()
}

/// Maps each address that is alone on a line to the text below it, up to the next address or blank
/// line.
fn reasons_by_address(text: &str) -> HashMap<String, String> {
    let mut reasons: HashMap<String, String> = HashMap::new();
    let mut current = None;
    for line in text.lines().map(str::trim) {
        let is_word = !line.contains(char::is_whitespace);
        if line.is_empty() {
            current = None;
        } else if let Some(recipient) = extract::address(line).filter(|_| is_word) {
            current = Some(recipient.to_lowercase());
        } else if let Some(recipient) = &current {
            let explanation = reasons.entry(recipient.clone()).or_default();
            explanation.push_str(line);
            explanation.push(' ');
        }
    }
    reasons
}

/// Parses a qmail bounce: the paragraphs that begin with `<recipient>:`, up to one that begins with
/// a hyphen.
fn parse_qmail(text: &str) -> Vec<RecipientStatus> {
    let paragraphs = text.split("\r\n\r\n").map(str::trim_start);
    let paragraphs = paragraphs.take_while(|paragraph| !paragraph.starts_with('-'));
    let status_of = |paragraph: &str| {
        let (recipient, explanation) = paragraph.strip_prefix('<')?.split_once(">:")?;
        let explanation = explanation
            .split_once("\r\nGiving up on ")
            .map_or(explanation, |(decisive, _)| decisive);
        Some(RecipientStatus { recipient: extract::address(recipient)?, ..failed(explanation) })
    };
    paragraphs.filter_map(status_of).take(RECIPIENTS_MAX + 1).collect()
}

/// Parses a Sendmail bounce. Each line below the marker is a recipient or, in parentheses, the
/// reason why the previous recipient failed. If there is no such reason, it is taken from the
/// transcript that follows.
fn parse_sendmail(text: &str) -> Vec<RecipientStatus> {
    let Some((_, rest)) = text.split_once(SENDMAIL) else { return Vec::new() };
    let (list, transcript) = rest.trim_start().split_once("\r\n\r\n").unwrap_or((rest, ""));
    let transcript = transcript.split_once("\r\n").map_or("", |(_, below_title)| below_title);
    let common = failed(strip_quoted_message(transcript));
    let mut recipients: Vec<RecipientStatus> = Vec::new();
    for line in list.lines().map(str::trim) {
        if line.starts_with('(') {
            let reason = line.strip_prefix("(reason:").map(|rest| rest.trim_end_matches(')'));
            if let (Some(reason), Some(last)) = (reason, recipients.last_mut()) {
                let recipient = std::mem::take(&mut last.recipient);
                *last = RecipientStatus { recipient, ..failed(reason) };
            }
        } else if let Some(recipient) = extract::address(line) {
            recipients.push(RecipientStatus { recipient, ..common.clone() });
        }
        if recipients.len() > RECIPIENTS_MAX {
            break;
        }
    }
    recipients
}

/// Extracts the details of a failure from free text. The recipient is left empty.
fn failed(explanation: &str) -> RecipientStatus {
    let reply = extract::reply(explanation);
    let decisive = reply.unwrap_or(explanation).split("\r\n\r\n").next().unwrap_or_default();
    let kind = if reply.is_some() { "smtp" } else { "x-text" };
    let words = extract::line(decisive);
    RecipientStatus {
        action: Action::Failed,
        recipient: String::new(),
        original_recipient: String::new(),
        status: extract::status(decisive).unwrap_or(Status(5, 0, 0)),
        diagnostic: if words.is_empty() { words } else { format!("{kind};{words}") },
        mta: extract::host(explanation).unwrap_or_default(),
    }
}

/// The bounce text without the original message, which is quoted below a line of hyphens.
fn strip_quoted_message(text: &str) -> &str {
    text.find("\r\n--").map_or(text, |end| &text[..end])
}

/// The header of the original message that is quoted below a line of hyphens.
pub(super) fn quoted_original(text: &[u8]) -> OriginalHeader {
    let mut at = 0;
    for line in text.split_inclusive(|byte| *byte == b'\n') {
        at += line.len();
        if line.trim_ascii_start().starts_with(b"--") {
            let original = OriginalHeader::new(&text[at..]);
            if !original.is_empty() {
                return original;
            }
        }
    }
    OriginalHeader::default()
}
