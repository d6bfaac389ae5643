//! Finds the addresses in the text of a bounce, and judges by its position whether each one is a
//! failed recipient. A bounce also names the sender, a help desk and message ids.

use std::collections::HashSet;
use std::ops::Range;

use super::extract;
use super::parsed::RECIPIENTS_MAX;
use super::phrases::{self, any_in};

/// Maximum number of addresses to examine in one text. Servers name a recipient several times.
const MENTIONS_MAX: usize = 5 * RECIPIENTS_MAX;
/// Number of bytes on each side of an address that count as its context.
const CONTEXT_BYTES: usize = 120;

/// Labels that introduce a failed recipient at the start of a line.
#[rustfmt::skip]
const LABELS: &[&str] = &[
    "recipient", "recipients", "recipient address", "failed recipient", "intended recipient",
    "undeliverable address", "failed address", "error-for",
];
/// Words directly before an address that is not a recipient.
#[rustfmt::skip]
const NOT_RECIPIENT: &[&str] = &[
    "from", "sender", "sender address", "contact", "message-id", "message id", "by", "at", "hello",
    "dear",
];
/// Words in a sentence that offers an address to write to.
const ADVICE: &[&str] = &["please", "contact", "instead", "assistance", "new address", "questions"];
/// Local parts that a bounce usually names as a contact.
#[rustfmt::skip]
const ROLES: &[&str] = &[
    "postmaster@", "mailer-daemon@", "abuse@", "support@", "helpdesk@", "help@", "hostmaster@",
];

/// How a text names an address, from the strongest sign of a failed recipient to the weakest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Role {
    /// At the start of a line or after a label, as an entry of a list.
    Listed,
    /// In a refused `RCPT TO` command, or directly after a reply code.
    Transcript,
    /// In a sentence that states a failure.
    Sentence,
    /// As the first entry of a list, although it is the sender's address.
    Sender,
    /// In some other way.
    Named,
    /// As the sender or a contact.
    Unrelated,
}

/// One occurrence of an address.
#[derive(Debug)]
pub(super) struct Mention {
    pub(super) address: String,
    /// The address in lower case.
    pub(super) key: String,
    pub(super) role: Role,
    /// The index of the line.
    pub(super) line: usize,
    /// The offset in the line at which the address ends.
    pub(super) end: usize,
}

/// The addresses in `lines`, in order. `unrelated` holds the addresses, in lower case, of the
/// sender and the reporting server.
pub(super) fn find(lines: &[String], unrelated: &HashSet<String>) -> Vec<Mention> {
    let mut mentions: Vec<Mention> = Vec::new();
    let mut previous = "";
    let mut list_indent = None;
    for (index, line) in lines.iter().enumerate().filter(|(_, line)| !line.is_empty()) {
        let follows_blank = index == 0 || lines[index - 1].is_empty();
        // The end of the previous address in the line, if it is an entry of a list.
        let mut entry_end = None;
        for (span, address) in extract::addresses(line).take(MENTIONS_MAX - mentions.len()) {
            let key = address.to_lowercase();
            let next = lines.get(index + 1).map_or("", String::as_str);
            let context = Context::new(previous, line, next, &span);
            let continues_list = entry_end
                .and_then(|end| line.get(end..span.start))
                .is_some_and(|gap: &str| matches!(gap.trim_matches(['<', '>', ' ']), "," | ";"));
            let mut role = if continues_list { Role::Listed } else { context.role(&key) };
            if unrelated.contains(&key) {
                let is_entry = role == Role::Listed && mentions.is_empty();
                let has_reason = context.after.trim_start_matches('>').starts_with(':');
                role = if is_entry && has_reason { Role::Sender } else { Role::Unrelated };
            } else if role == Role::Listed {
                // A deeper line continues the reply for the entry above it.
                let indent = line.len() - line.trim_start().len();
                if indent > *list_indent.get_or_insert(indent) && !follows_blank {
                    role = Role::Named;
                }
            }
            entry_end = (role == Role::Listed).then_some(span.end);
            mentions.push(Mention { address, key, role, line: index, end: span.end });
        }
        previous = line;
    }
    mentions
}

/// The text around an address, in lower case.
struct Context {
    /// The words before the address in its line, without punctuation at either end.
    lead: String,
    /// The text before the address, including the end of the previous line with text.
    before: String,
    /// The text after the address in its line.
    after: String,
    /// The start of the next line.
    next: String,
}

impl Context {
    fn new(previous: &str, line: &str, next: &str, span: &Range<usize>) -> Self {
        let head =
            |text: &str| phrases::flattened(&text[..text.floor_char_boundary(CONTEXT_BYTES)]);
        let tail = |text: &str| {
            let start = text.floor_char_boundary(text.len().saturating_sub(CONTEXT_BYTES));
            phrases::flattened(&text[start..])
        };
        let lead = tail(&line[..span.start]);
        Self {
            before: tail(&format!("{} {lead}", tail(previous))),
            lead: bare(&lead).to_owned(),
            after: head(&line[span.end..]),
            next: head(next),
        }
    }

    fn role(&self, address: &str) -> Role {
        let before = bare(&self.before);
        let ends_with = |words: &&str| {
            before.strip_suffix(words).is_some_and(|rest| !rest.ends_with(char::is_alphanumeric))
        };
        // Exim names the recipient only in this way if delivery to a pipe or an alias failed.
        if ["generated from", "generated by"].iter().any(ends_with) {
            return Role::Sentence;
        }
        let is_contact = phrases::any_starts(address, ROLES) && !self.before.contains("following");
        let is_wrapped = !self.lead.is_empty() || !self.after.starts_with(">:");
        if is_contact || is_wrapped && NOT_RECIPIENT.iter().any(ends_with) {
            return Role::Unrelated;
        }
        let sentence = self.before.rsplit(". ").next().unwrap_or_default();
        let rest = self.after.split(". ").next().unwrap_or_default();
        let is_advice = any_in(sentence, ADVICE) || rest.contains("instead");
        if self.lead.is_empty() && !(is_advice && is_wrapped) || LABELS.contains(&&*self.lead) {
            Role::Listed
        } else if self.lead.ends_with("rcpt to") {
            let is_accepted = self.next.split(' ').take(3).any(|word| word == "250");
            if is_accepted { Role::Unrelated } else { Role::Transcript }
        } else if self.follows_reply_code() {
            Role::Transcript
        } else if is_advice {
            Role::Unrelated
        } else if any_in(sentence, phrases::FAILURE) || any_in(rest, phrases::FAILURE) {
            Role::Sentence
        } else {
            Role::Named
        }
    }

    /// Whether the line has Sendmail's form `550 5.1.1 <address>... reason`. The same form after
    /// `<<<` is a remote server's reply, which may be about the sender.
    fn follows_reply_code(&self) -> bool {
        self.lead.starts_with(['4', '5'])
            && self.lead.bytes().all(|byte| byte.is_ascii_digit() || b". ".contains(&byte))
            && self.after.trim_start_matches('>').starts_with("...")
            && !self.before.contains(&format!("<<< {}", self.lead))
    }
}

fn bare(text: &str) -> &str {
    text.trim_matches(|c: char| !c.is_alphanumeric())
}
