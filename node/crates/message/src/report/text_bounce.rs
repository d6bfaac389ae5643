//! Reads the human-readable text of a bounce: to find the failed recipients if there is no RFC 3464
//! part, and to supply what such a part leaves out.
//!
//! One method serves all servers. `notice` decides whether the message is a bounce, `notice_text`
//! cuts off the returned message, `mentions` ranks the addresses in the rest, and `reasons` finds
//! the passage about each recipient.

use std::collections::HashSet;

use super::mentions::{self, Mention, Role};
use super::notice::{self, Origin};
use super::notice_text::NoticeText;
use super::parsed::{
    Action, DeliveryReport, FREE_TEXT, ParsedReport, RECIPIENTS_MAX, RecipientStatus, ReportKind,
};
use super::reasons::{Explanation, Explanations};
use super::{dsn, extract};
use crate::headers::Headers;
use crate::outcome::{Stage, Status};
use crate::verp;

/// The header in which Exim and others list the failed recipients.
const FAILED: &str = "x-failed-recipients";

/// A message that may be a bounce.
pub(super) struct TextBounce<'a> {
    headers: &'a Headers<'a>,
    origin: &'a Origin,
    pub(super) text: NoticeText,
    mentions: Vec<Mention>,
}

/// Whether the text of a message is worth reading.
pub(super) fn is_candidate(headers: &Headers<'_>, origin: &Origin) -> bool {
    headers.count(FAILED) > 0 || origin.may_be_server()
}

impl<'a> TextBounce<'a> {
    pub(super) fn new(headers: &'a Headers<'a>, origin: &'a Origin, text: NoticeText) -> Self {
        // A bounce is addressed to the sender of the original message.
        let original = text.original.headers();
        let fields = [headers.get("to"), headers.get("from"), original.get("return-path")];
        let own = fields.iter().flatten().filter_map(|value| extract::addresses(value).next());
        let unrelated = own.map(|(_, address)| address.to_lowercase()).collect();
        let mentions = mentions::find(&text.lines, &unrelated);
        Self { headers, origin, text, mentions }
    }

    /// The report in a message that has no usable RFC 3464 part. `None` if the message is not a
    /// bounce or does not say whose delivery failed.
    pub(super) fn read(&self) -> Option<ParsedReport> {
        let in_header = self.header_recipients();
        if !in_header.is_empty() {
            return Some(self.report("exim", self.origin.failed_or_delayed(&self.text), in_header));
        }
        let action = self.action()?;
        if let Some(report) = self.inline_dsn() {
            return Some(report);
        }
        let recipients = Some(self.named_recipients()).filter(|named| !named.is_empty());
        let recipients = recipients.or_else(|| Some(vec![self.implied_recipient()?]))?;
        let format = if self.text.words.starts_with("hi. this is the") {
            "qmail"
        } else if self.text.words.contains("had permanent fatal errors -----") {
            "sendmail"
        } else {
            FREE_TEXT
        };
        Some(self.report(format, action, recipients))
    }

    /// Whether this is a notice from a gateway that only wraps the actual bounce.
    pub(super) fn wraps_bounce(&self) -> bool {
        self.returns_bounce() && self.action().is_some()
    }

    fn action(&self) -> Option<Action> {
        let has_list = self.mentions.iter().any(|mention| mention.role == Role::Listed);
        self.origin.action(&self.text, has_list)
    }

    fn returns_bounce(&self) -> bool {
        self.text.original.headers().get("from").is_some_and(|from| notice::is_daemon(&from))
    }

    fn header_recipients(&self) -> Vec<String> {
        let lists: Vec<String> = self.headers.all(FAILED).collect();
        let named = lists.iter().flat_map(|list| list.split(',')).filter_map(extract::address);
        named.take(RECIPIENTS_MAX + 1).collect()
    }

    /// Parses DSN fields that stand in the text, as they do if the MIME structure is broken.
    fn inline_dsn(&self) -> Option<ParsedReport> {
        if !self.text.words.contains("final-recipient:") {
            return None;
        }
        let lines = self.text.lines.iter().map(|line| line.trim());
        let lines: Vec<_> =
            lines.map(|line| if line.starts_with("--") { "" } else { line }).collect();
        match dsn::read(lines.join("\n").as_bytes(), self.text.original.clone()) {
            ParsedReport::Delivery(mut report) => {
                report.recipients.retain(|one| !one.recipient.is_empty());
                (!report.recipients.is_empty()).then_some(ParsedReport::Delivery(report))
            }
            broken => Some(broken),
        }
    }

    /// The addresses with the strongest sign of being failed recipients. An address without such a
    /// sign counts only if the returned message was addressed to it.
    fn named_recipients(&self) -> Vec<String> {
        let best = self.mentions.iter().map(|mention| mention.role).min();
        let addressed = self.text.original.addressees();
        let addressed: HashSet<_> = addressed.iter().map(|to| to.to_lowercase()).collect();
        let mut seen = HashSet::new();
        let is_recipient = |mention: &&Mention| match mention.role {
            Role::Listed | Role::Transcript | Role::Sentence | Role::Sender => true,
            Role::Named => addressed.contains(&mention.key),
            Role::Unrelated => false,
        };
        let best = self.mentions.iter().filter(|mention| Some(mention.role) == best);
        let distinct = best.filter(is_recipient).filter(|mention| seen.insert(&mention.key));
        distinct.map(|mention| mention.address.clone()).collect()
    }

    /// The recipient of a bounce that names none. It is empty if the bounce was sent to a VERP
    /// address, from which the caller decodes it.
    fn implied_recipient(&self) -> Option<String> {
        if !self.origin.suggests_bounce() || self.returns_bounce() {
            return None;
        }
        let sender = self.headers.get("to").and_then(|to| extract::address(&to));
        if sender.is_some_and(|sender| !verp::readings(&sender).is_empty()) {
            return Some(String::new());
        }
        // If the text names another address, the message was probably forwarded to that one.
        let names_other = self.mentions.iter().any(|mention| mention.role == Role::Named);
        self.text.original.sole_recipient().filter(|_| !names_other)
    }

    fn report(&self, format: &'static str, action: Action, named: Vec<String>) -> ParsedReport {
        if named.len() > RECIPIENTS_MAX {
            return ParsedReport::Broken(ReportKind::Delivery, "it lists too many recipients");
        }
        let status = |recipient| RecipientStatus {
            action,
            recipient,
            original_recipient: String::new(),
            status: Status(if action == Action::Delayed { 4 } else { 5 }, 0, 0),
            diagnostic: String::new(),
            mta: String::new(),
        };
        ParsedReport::Delivery(DeliveryReport {
            format: format.into(),
            sender: String::new(),
            envid: String::new(),
            reporting_mta: String::new(),
            recipients: named.into_iter().map(status).collect(),
            original: self.text.original.clone(),
        })
    }

    /// Fills in from the text what a report lacks, and returns the stage of each recipient's
    /// failure.
    pub(super) fn complete(&self, report: &mut DeliveryReport) -> Vec<Stage> {
        if let [only] = report.recipients.as_mut_slice()
            && only.recipient.is_empty()
            && let [named] = self.named_recipients().as_slice()
        {
            only.recipient.clone_from(named);
        }
        let reasons = Explanations::new(&self.text, &self.mentions);
        let (is_only, has_status) = (report.recipients.len() == 1, report.format == "dsn");
        let complete = |one: &mut RecipientStatus| {
            if !matches!(one.action, Action::Failed | Action::Delayed) {
                return Stage::Recipient;
            }
            let reason = reasons.of(&one.recipient, is_only);
            let stage = reason.stage.unwrap_or(Stage::Recipient);
            explain(one, reason, has_status);
            stage
        };
        report.recipients.iter_mut().map(complete).collect()
    }
}

/// Adds the reason to a recipient that has no diagnostic, or only a reply code. `has_status` says
/// that the report gave the class of the status code.
fn explain(one: &mut RecipientStatus, reason: Explanation, has_status: bool) {
    let has_words = extract::value(&one.diagnostic).chars().any(char::is_alphabetic);
    if has_words || reason.diagnostic.is_empty() {
        return;
    }
    let is_class_fixed = has_status || one.action == Action::Delayed;
    if let (Status(class, 0, 0), Some(status)) = (one.status, reason.status)
        && (status.0 == class || !is_class_fixed)
    {
        one.status = status;
    }
    one.diagnostic = reason.diagnostic;
    if one.mta.is_empty() {
        one.mta = reason.mta;
    }
}
