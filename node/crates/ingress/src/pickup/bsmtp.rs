//! Batch SMTP (BSMTP): feeds a file of SMTP commands to the server state machine, as if a client
//! had waited for each reply. Any negative reply rejects the whole file.

use std::sync::Arc;

use bytes::BytesMut;
use convoy_config::settings::SourceSettings;
use convoy_message::address::Address;
use convoy_smtp::merge::MessageOrBatch;
use convoy_smtp::reply::Reply;
use convoy_smtp::server::{Action, Policy, Server, Setup};

use super::parser::{PickupParseError, PickupParser, push_lines, split_line};

/// A relay policy that allows every recipient, since writers of pickup files are trusted.
struct AllowAll;

impl Policy for AllowAll {
    fn may_relay(&self, _: &Address, _: &SourceSettings) -> bool {
        true
    }
}

/// Parses a complete BSMTP file.
pub(super) fn read(
    reading: &PickupParser,
    file: &[u8],
) -> Result<MessageOrBatch, PickupParseError> {
    let mut lines = BytesMut::with_capacity(file.len() + file.len() / 16);
    push_lines(&mut lines, file, false)?;
    let setup = Setup {
        host_name: "pickup".to_owned(),
        settings: Arc::clone(&reading.settings),
        policy: Arc::new(AllowAll),
        max_body_bytes: reading.max_bytes,
        has_certificate: false,
        challenge_seed: 0,
    };
    let mut server = Server::new(reading.now, setup);
    server.greet(reading.now);
    // Send an `EHLO` first, because the file may omit it. If the file has its own `EHLO`, that one
    // is processed as well.
    let mut found = feed_line(&mut server, reading, b"EHLO pickup\r\n")?;
    let mut rest = &lines[..];
    while found.is_none() && !rest.is_empty() {
        let (line, after) = split_line(rest);
        found = feed_line(&mut server, reading, line)?;
        rest = after;
    }
    let posting = found.ok_or(PickupParseError::NoMessage)?;
    let ends = |line: &[u8]| line.is_empty() || line.eq_ignore_ascii_case(b"QUIT");
    if rest.split(|byte| *byte == b'\n').all(|line| ends(line.trim_ascii())) {
        Ok(posting)
    } else {
        Err(PickupParseError::SecondMessage)
    }
}

/// Feeds one line to the state machine and checks its replies. Returns the message if the line
/// completes one.
fn feed_line(
    server: &mut Server,
    reading: &PickupParser,
    mut line: &[u8],
) -> Result<Option<MessageOrBatch>, PickupParseError> {
    loop {
        while let Some(action) = server.poll() {
            match action {
                Action::Send(replies) => check_replies(&replies)?,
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
fn check_replies(replies: &[u8]) -> Result<(), PickupParseError> {
    let refuses = |line: &&[u8]| matches!(line.first(), Some(b'4' | b'5'));
    match replies.split(|byte| *byte == b'\n').find(refuses) {
        Some(line) => Err(PickupParseError::Refused(text(line))),
        None => Ok(()),
    }
}

/// Formats a reply as one line for the log.
pub(super) fn reply_text(reply: &Reply) -> String {
    let mut bytes = BytesMut::new();
    reply.write(&mut bytes);
    text(&bytes)
}

fn text(reply: &[u8]) -> String {
    String::from_utf8_lossy(reply).split_whitespace().collect::<Vec<_>>().join(" ")
}
