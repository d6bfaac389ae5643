//! Decides whether a message without a machine-readable part is a mail server's notice about a
//! failed or delayed delivery.
//!
//! People, auto-responders and reporting tools use the same words as bounces. The less the author
//! looks like a mail server, the more signs of a bounce the message must therefore have.

use mail_parser::HeaderForm;

use super::extract;
use super::notice_text::NoticeText;
use super::parsed::Action;
use super::phrases::{self, any_in, any_starts};
use crate::headers::Headers;

#[rustfmt::skip]
const DAEMON: &[&str] = &[
    "mailer-daemon", "mailer_daemon", "mailer daemon", "mailerdaemon", "mail-daemon", "mdaemon@",
    "mail delivery", "mail.delivery", "<>",
];
#[rustfmt::skip]
const POSTMASTER: &[&str] = &[
    "postmaster", "post_master", "post-master", "mail administrator", "system administrator",
    "ndr administrator", "microsoftexchange",
];
const NO_REPLY: &[&str] = &["no-reply", "noreply", "no_reply", "do-not-reply", "donotreply"];
const FORWARD: &[&str] = &["fw:", "fwd:", "[fwd", "wg:", "tr:", "rv:", "enc:", "vs:"];
const REPLY: &[&str] = &["re:", "aw:", "sv:", "antw:", "res:"];
/// Starts of the subjects of auto-replies, read receipts, and DMARC and TLS reports.
#[rustfmt::skip]
const OTHER_AUTOMATIC: &[&str] = &[
    "auto:", "auto reply", "auto-reply", "autoreply", "auto response", "auto-response",
    "autoresponse", "automatic reply", "automatische antwort", "réponse automatique", "abwesen",
    "out of office", "out of the office", "vacation", "read:", "not read:", "delivered:",
    "relayed:", "report domain",
];

/// Who wrote a message, judging by its header.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Author {
    /// An address that only mail servers use.
    Daemon,
    /// An address that both mail servers and their operators use.
    Postmaster,
    /// Some program.
    Program,
    /// A person who uses a mail client.
    Person,
    Unknown,
}

/// What a message's header says about its origin.
pub(super) struct Origin {
    author: Author,
    /// The decoded subject in lower case.
    subject: String,
    /// Whether the header marks the message as a kind of automatic mail other than a bounce.
    is_other_automatic: bool,
}

impl Origin {
    pub(super) fn of(headers: &Headers<'_>) -> Self {
        let subject = decoded(headers, "subject");
        let content_type = decoded(headers, "content-type");
        let is_other_automatic = any_starts(&subject, OTHER_AUTOMATIC)
            || subject.contains("dmarc") && !any_in(&subject, phrases::BOUNCE_SUBJECT)
            || any_in(&content_type, &["disposition-notification", "tlsrpt"])
            || ["x-autoreply", "x-autorespond"].iter().any(|name| headers.count(name) > 0);
        Self { author: author(headers, &content_type), subject, is_other_automatic }
    }

    /// Whether a person forwarded or answered the message. Some mail clients then attach the parts
    /// of a DSN to their own message.
    pub(super) fn is_passed_on(&self) -> bool {
        let is_forward = any_starts(&self.subject, FORWARD);
        match self.author {
            Author::Daemon => false,
            Author::Postmaster | Author::Program => is_forward,
            Author::Unknown => is_forward || any_starts(&self.subject, REPLY),
            Author::Person => true,
        }
    }

    /// Whether the author may be a mail server. If not, the text need not be read.
    pub(super) fn may_be_server(&self) -> bool {
        self.author != Author::Unknown && !self.is_other_automatic && !self.is_passed_on()
    }

    /// Whether the header alone suggests a bounce.
    pub(super) fn suggests_bounce(&self) -> bool {
        self.author != Author::Program || any_in(&self.subject, phrases::BOUNCE_SUBJECT)
    }

    /// Whether the message reports a failure or a delay. `None` if it is not such a notice.
    /// `has_list` says that the text lists addresses.
    pub(super) fn action(&self, text: &NoticeText, has_list: bool) -> Option<Action> {
        let words = &text.words;
        let has_reply = extract::reply(words).is_some();
        let says_failure = any_in(words, phrases::FAILURE);
        let has_failure = says_failure || has_reply;
        let has_subject = any_in(&self.subject, phrases::BOUNCE_SUBJECT);
        let has_original = !text.original.is_empty();
        let is_reply = any_starts(&self.subject, REPLY);
        let is_notice = match self.author {
            Author::Daemon => has_subject || has_failure || has_list && has_original,
            // Apache James answers with the subject of the original message.
            Author::Postmaster if is_reply => !has_subject && says_failure && has_reply,
            Author::Postmaster if has_subject => has_failure || has_list || has_original,
            Author::Postmaster => {
                has_original && (says_failure || has_reply && words.contains("rcpt"))
            }
            Author::Program => {
                !is_reply && says_failure && (has_original || has_subject && has_reply)
            }
            Author::Person | Author::Unknown => false,
        };
        let is_receipt = !says_failure
            && (any_in(words, phrases::SUCCESS) || any_in(&self.subject, phrases::SUCCESS));
        (is_notice && !is_receipt).then(|| self.failed_or_delayed(text))
    }

    pub(super) fn failed_or_delayed(&self, text: &NoticeText) -> Action {
        let is_delay = any_starts(&self.subject, phrases::DELAY_SUBJECT)
            || any_in(&text.words, phrases::DELAY) && !any_in(&text.words, phrases::FINAL);
        if is_delay { Action::Delayed } else { Action::Failed }
    }
}

/// Whether a value of `From` names a mail server.
pub(super) fn is_daemon(from: &str) -> bool {
    any_in(&from.to_lowercase(), DAEMON)
}

fn author(headers: &Headers<'_>, content_type: &str) -> Author {
    let from = decoded(headers, "from");
    let submitted = decoded(headers, "auto-submitted");
    let is_report = content_type.starts_with("multipart/report");
    if is_daemon(&from) || is_report && content_type.contains("delivery-status") {
        Author::Daemon
    } else if headers.count("user-agent") > 0 {
        Author::Person
    } else if any_in(&from, POSTMASTER) {
        Author::Postmaster
    } else if is_report
        || from.is_empty()
        || any_in(&from, NO_REPLY)
        || submitted.starts_with("auto")
        || any_starts(&decoded(headers, "return-path"), &["<>", "<mailer-daemon"])
    {
        Author::Program
    } else {
        Author::Unknown
    }
}

/// The start of a field's value in lower case, with encoded words (RFC 2047) decoded.
fn decoded(headers: &Headers<'_>, name: &str) -> String {
    let line = extract::line(&headers.get(name).unwrap_or_default());
    let parsed = HeaderForm::Text.parse(line.as_bytes());
    phrases::flattened(parsed.value().as_text().unwrap_or_default())
}
