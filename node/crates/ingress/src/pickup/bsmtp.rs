//! Batch SMTP (BSMTP): feeds a file of SMTP commands to the server state machine, as if a client
//! had waited for each reply. Any negative reply rejects the whole file. A malformed recipient gets
//! no such reply: it is accepted, and bounces later.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::BytesMut;
use convoy_base::clock::Instant;
use convoy_config::settings::SourceSettings;
use convoy_config::text::DecodeError;
use convoy_message::address::Address;
use convoy_message::loose_address::visible;
use convoy_smtp::merge::{MergeCommand, MessageOrBatch};
use convoy_smtp::reply::Reply;
use convoy_smtp::server::{Action, Policy, Server, Setup};

use super::lines::{push_lines, split_line};
use super::parse_error::PickupParseError;

/// The settings of the SMTP session in which a file is replayed.
pub(super) struct Session<'a> {
    pub(super) settings: &'a Arc<SourceSettings>,
    pub(super) host_name: &'a str,
    /// Maximum message size.
    pub(super) max_bytes: u64,
    pub(super) now: Instant,
}

/// A relay policy that allows every recipient, since writers of pickup files are trusted.
struct AllowAll;

impl Policy for AllowAll {
    fn may_relay(&self, _: &Address, _: &SourceSettings) -> bool {
        true
    }
}

/// Whether the first line that is not blank is a command with which a BSMTP file can begin.
pub(super) fn starts_with_command(file: &[u8]) -> bool {
    /// Enough for a verb and the invisible characters before it.
    const START_BYTES: usize = 32;
    let file = file.trim_ascii_start();
    let start = String::from_utf8_lossy(&file[..file.len().min(START_BYTES)]);
    let start = visible(&start);
    let verb = start.split_whitespace().next().unwrap_or_default();
    ["HELO", "EHLO", "MAIL", "XMRG", "XACK"].iter().any(|known| verb.eq_ignore_ascii_case(known))
}

/// Parses a complete BSMTP file.
pub(super) fn read(reading: &Session<'_>, file: &[u8]) -> Result<MessageOrBatch, PickupParseError> {
    let mut lines = BytesMut::with_capacity(file.len() + file.len() / 16);
    push_lines(&mut lines, file, false);
    let setup = Setup {
        host_name: reading.host_name.to_owned(),
        settings: Arc::clone(reading.settings),
        policy: Arc::new(AllowAll),
        max_body_bytes: reading.max_bytes,
        has_certificate: false,
        challenge_seed: 0,
    };
    let mut server = Server::new(reading.now, setup);
    server.read_from_file();
    server.greet(reading.now);
    // Send an `EHLO` first, because the file may omit it. If the file has its own `EHLO`, that one
    // is processed as well.
    let mut found = feed_line(&mut server, reading, 0, b"EHLO pickup\r\n")?;
    let mut number = 0;
    let mut rest = &lines[..];
    while found.is_none() && !rest.is_empty() {
        let (line, after) = split_line(rest);
        number += 1;
        let line = match server.awaits_command() {
            true => command_line(line).ok_or(DecodeError::NotUtf8(number as u64))?,
            false if is_padded_end(line, after) => b".\r\n".into(),
            false => line.into(),
        };
        found = feed_line(&mut server, reading, number, &line)?;
        rest = after;
    }
    let posting = found.ok_or(PickupParseError::NoMessage)?;
    // Old editors end a file with Ctrl-Z.
    let is_gap = |c: char| c.is_whitespace() || matches!(c, '\0' | '\u{1a}');
    let ends = |word: &str| ["", "QUIT", "RSET"].iter().any(|end| word.eq_ignore_ascii_case(end));
    if visible(&String::from_utf8_lossy(rest)).split(is_gap).all(ends) {
        Ok(posting)
    } else {
        Err(PickupParseError::SecondMessage)
    }
}

/// Whether a line is the terminating dot with spaces after it. It counts as such only if the end of
/// the file or a command that can follow a message comes next.
fn is_padded_end(line: &[u8], after: &[u8]) -> bool {
    if line.trim_ascii_end() != b"." {
        return false;
    }
    let after = after.trim_ascii_start();
    let verb = after.get(..4).unwrap_or(after);
    ["", "QUIT", "XPRT"].iter().any(|next| verb.eq_ignore_ascii_case(next.as_bytes()))
}

/// Prepares a line that holds a command. The result is empty if the line has no effect, and `None`
/// if it is not UTF-8.
fn command_line(line: &[u8]) -> Option<Cow<'_, [u8]>> {
    let is_verb = |text: &[u8], verb: &[u8]| {
        text.get(..verb.len()).is_some_and(|start| start.eq_ignore_ascii_case(verb))
    };
    // The values of variables are message text, and must keep their bytes.
    if is_verb(line.trim_ascii_start(), b"XDFN") {
        return Some(line.into());
    }
    let text = visible(str::from_utf8(line).ok()?);
    let text = text.trim();
    // `XACK OFF` would only postpone a rejection, and so hide which line caused it.
    let is_xack = is_verb(text.as_bytes(), b"XACK")
        && matches!(MergeCommand::parse(text.as_bytes()), Some(Ok(_)));
    if text.is_empty() || is_xack {
        return Some(Cow::default());
    }
    // A control character makes a recipient malformed, but must not make the command invalid.
    if is_verb(text.as_bytes(), b"RCPT") && text.contains(char::is_control) {
        return Some((text.replace(char::is_control, "[?]") + "\r\n").into_bytes().into());
    }
    Some([text.as_bytes(), b"\r\n"].concat().into())
}

/// Feeds one line to the state machine and checks its replies. Returns the message if the line
/// completes one.
fn feed_line(
    server: &mut Server,
    reading: &Session<'_>,
    number: usize,
    mut line: &[u8],
) -> Result<Option<MessageOrBatch>, PickupParseError> {
    loop {
        while let Some(action) = server.poll() {
            match action {
                Action::Send(replies) => check_replies(number, &replies)?,
                Action::Submit(incoming) => return Ok(Some(MessageOrBatch::Whole(incoming))),
                Action::SubmitMerge(batch) => return Ok(Some(MessageOrBatch::Each(batch))),
                Action::Log(_) => {}
                // STARTTLS, AUTH and sender checks are disabled, so only QUIT gets here.
                Action::StartTls | Action::Authenticate(_) | Action::Check(_) | Action::Close => {
                    return Err(PickupParseError::NoMessage);
                }
            }
        }
        // The state machine consumes nothing of an incomplete line.
        let taken = server.receive(reading.now, line);
        if taken == 0 {
            return Ok(None);
        }
        line = &line[taken..];
    }
}

/// Returns an error for the first 4xx or 5xx reply.
fn check_replies(number: usize, replies: &[u8]) -> Result<(), PickupParseError> {
    let refuses = |line: &&[u8]| matches!(line.first(), Some(b'4' | b'5'));
    match replies.split(|byte| *byte == b'\n').find(refuses) {
        Some(line) => Err(PickupParseError::Refused(number, text(line))),
        None => Ok(()),
    }
}

/// Formats a reply as one line for the log.
pub(crate) fn reply_text(reply: &Reply) -> String {
    let mut bytes = BytesMut::new();
    reply.write(&mut bytes);
    text(&bytes)
}

fn text(reply: &[u8]) -> String {
    String::from_utf8_lossy(reply).split_whitespace().collect::<Vec<_>>().join(" ")
}
