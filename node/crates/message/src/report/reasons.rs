//! Finds the passage of a bounce's text that explains the failure of each recipient.

use std::collections::HashMap;

use super::extract;
use super::mentions::{Mention, Role};
use super::notice_text::{NoticeText, is_rule};
use super::phrases::{self, any_in, any_starts};
use crate::outcome::{Stage, Status};

/// Maximum number of lines in a passage.
const PASSAGE_LINES_MAX: usize = 12;
/// Maximum number of bytes in a passage.
const MAX_PASSAGE_BYTES: usize = 2_000;
/// Maximum number of mentions of one recipient in which to look for a reply.
const MENTIONS_READ_MAX: usize = 4;

/// Starts of lines that follow a reply without belonging to it.
#[rustfmt::skip]
const AFTER_REPLY: &[&str] = &[
    "giving up on", "(expanded from", "(other mxes", "remote system:", ">>>", "<<<", "--", "==",
];
/// How servers say that the greeting, EHLO or MAIL was refused.
#[rustfmt::skip]
const SESSION_STAGE: &[&str] = &[
    "reply to mail from", "reply to ehlo", "reply to helo", "after mail from", "after mail command",
    "pipelined mail from", "for mail from command", "after ehlo", "after helo",
    "initial connection", "sender was rejected", "my name was rejected", "greeting failed",
    "refused to talk to me", "[mail_from]", "like our mail from", "like our ehlo", "like our helo",
    "smtp:mail", "before it knew the recipient",
];
/// How servers say that DATA or the content was refused.
#[rustfmt::skip]
const CONTENT_STAGE: &[&str] = &[
    "end of data", "data command", "after data", "pipelined data", "final data", "like our data",
    "after i sent the message", "text command", "[body]", "(data)",
];

/// Why delivery to a recipient failed.
#[derive(Clone, Debug, Default)]
pub(super) struct Explanation {
    /// The enhanced status code, or the class of the reply code.
    pub(super) status: Option<Status>,
    /// The diagnostic with its type, or empty.
    pub(super) diagnostic: String,
    pub(super) mta: String,
    pub(super) stage: Option<Stage>,
}

impl Explanation {
    fn of(passage: &str) -> Self {
        let reply = extract::reply(passage);
        let words = extract::line(&reply.map_or_else(|| passage.to_owned(), reply_lines));
        let kind = if reply.is_some() { "smtp" } else { "x-text" };
        let class = reply.map(|reply| Status(if reply.starts_with('4') { 4 } else { 5 }, 0, 0));
        Self {
            status: extract::status(&words).filter(|status| status.0 != 2).or(class),
            diagnostic: if words.is_empty() { words } else { format!("{kind};{words}") },
            mta: extract::host(passage).unwrap_or_default(),
            stage: stage(&phrases::flattened(passage)),
        }
    }

    fn is_reply(&self) -> bool {
        self.diagnostic.starts_with("smtp;")
    }
}

/// The reasons in the text of one bounce.
pub(super) struct Explanations<'a> {
    lines: &'a [String],
    mentions: HashMap<&'a str, Vec<&'a Mention>>,
    /// For each line, the recipient whose entry begins there.
    entries: Vec<Option<&'a str>>,
    /// The first reply in the text, and the index of its line.
    first_reply: Option<(usize, Explanation)>,
    stage: Option<Stage>,
}

impl<'a> Explanations<'a> {
    pub(super) fn new(text: &'a NoticeText, found: &'a [Mention]) -> Self {
        let lines = text.lines.as_slice();
        let (mut mentions, mut entries) = (HashMap::<_, Vec<_>>::new(), vec![None; lines.len()]);
        for mention in found {
            mentions.entry(mention.key.as_str()).or_default().push(mention);
            if mention.role <= Role::Transcript {
                entries[mention.line].get_or_insert(mention.key.as_str());
            }
        }
        let stage = stage(&text.words);
        let mut reasons = Self { lines, mentions, entries, first_reply: None, stage };
        let first = lines.iter().position(|line| extract::reply(line).is_some());
        reasons.first_reply = first.map(|index| {
            let mut reason = Explanation::of(&reasons.passage(index, 0, reasons.entries[index]));
            if reason.mta.is_empty() {
                let above = lines[index.saturating_sub(PASSAGE_LINES_MAX / 3)..index].join(" ");
                reason.mta = extract::host(&above).unwrap_or_default();
            }
            (index, reason)
        });
        reasons
    }

    /// The reason for a recipient. `is_only` says that the bounce has no other recipient, so that
    /// all of its text is about this one.
    pub(super) fn of(&self, recipient: &str, is_only: bool) -> Explanation {
        let key = recipient.to_lowercase();
        let mentions = self.mentions.get(key.as_str()).map_or(&[][..], Vec::as_slice);
        let read = mentions.iter().take(MENTIONS_READ_MAX);
        let own: Vec<Explanation> = read.map(|mention| self.at(mention)).collect();
        // A reply that is not in the entry of another recipient applies to all.
        let common = self.first_reply.as_ref().filter(|(line, _)| is_only || self.is_free(*line));
        let common = common.map(|(_, reason)| reason);
        let text = own.iter().find(|reason| !reason.diagnostic.is_empty());
        let reply = own.iter().find(|reason| reason.is_reply());
        let found = if is_only { reply.or(common).or(text) } else { reply.or(text).or(common) };
        let mut reason = match found {
            Some(reason) => reason.clone(),
            None if is_only => self.around(mentions.first().map(|mention| mention.line)),
            None => Explanation::default(),
        };
        reason.stage = reason.stage.or(self.stage);
        reason
    }

    /// The passage that begins with a mention. An entry's own address is left out.
    fn at(&self, mention: &Mention) -> Explanation {
        let start = if mention.role == Role::Listed { mention.end } else { 0 };
        let passage = self.passage(mention.line, start, Some(&mention.key));
        let passage =
            passage.trim_start_matches(|c: char| c.is_whitespace() || ">\"':.,".contains(c));
        if is_rule(passage) { Explanation::default() } else { Explanation::of(passage) }
    }

    /// The text from an offset in a line up to the next blank line or the entry of a recipient
    /// other than `recipient`.
    fn passage(&self, first: usize, start: usize, recipient: Option<&str>) -> String {
        let mut passage = self.lines[first][start..].to_owned();
        for (line, entry) in
            self.lines.iter().zip(&self.entries).skip(first + 1).take(PASSAGE_LINES_MAX)
        {
            let is_other = entry.is_some() && recipient.is_some() && *entry != recipient;
            if is_rule(line) || is_other || passage.len() > MAX_PASSAGE_BYTES {
                break;
            }
            passage.push('\n');
            passage.push_str(line);
        }
        passage
    }

    /// Whether no entry begins between the start of a line's paragraph and the line.
    fn is_free(&self, line: usize) -> bool {
        let upwards = (0..=line).rev().take(PASSAGE_LINES_MAX);
        upwards.take_while(|at| !self.lines[*at].is_empty()).all(|at| self.entries[at].is_none())
    }

    /// The text below the line that names the only recipient, or else the text above it.
    fn around(&self, line: Option<usize>) -> Explanation {
        let (above, below) = self.lines.split_at(line.map_or(0, |line| line + 1));
        let is_text = |line: &&String| !is_rule(line) && !line.trim_start().starts_with("--");
        let mut lines: Vec<_> = below.iter().filter(is_text).take(PASSAGE_LINES_MAX / 2).collect();
        if lines.is_empty() {
            lines = above.iter().rev().skip(1).filter(is_text).take(2).collect();
            lines.reverse();
        }
        Explanation::of(&lines.into_iter().map(String::as_str).collect::<Vec<_>>().join("\n"))
    }
}

/// The lines of the reply with which `text` begins.
fn reply_lines(text: &str) -> String {
    let mut lines = text.lines().map(str::trim);
    let mut last = lines.next().unwrap_or_default();
    let mut reply = last.to_owned();
    for line in lines {
        let is_continued = last.as_bytes().get(3) == Some(&b'-');
        let line = if is_continued { line.trim_start_matches("<<< ") } else { line };
        let is_next_reply = !is_continued && extract::reply(line) == Some(line);
        if is_next_reply || any_starts(&line.to_ascii_lowercase(), AFTER_REPLY) {
            break;
        }
        reply.push(' ');
        reply.push_str(line);
        last = line;
    }
    // The reply may have been quoted in parentheses.
    if reply.ends_with(')') && reply.matches(')').count() > reply.matches('(').count() {
        reply.pop();
    }
    reply
}

/// The stage that a text in lower case names.
fn stage(words: &str) -> Option<Stage> {
    let has_rcpt = words.contains("rcpt") || words.contains("does not like recipient");
    if any_in(words, SESSION_STAGE) || words.contains(">>> mail from") && !has_rcpt {
        Some(Stage::Session)
    } else if any_in(words, CONTENT_STAGE) {
        Some(Stage::Content)
    } else {
        has_rcpt.then_some(Stage::Recipient)
    }
}
