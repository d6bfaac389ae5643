//! The client side of the milter protocol, versions 2 to 6, as a state machine without I/O.
//!
//! A session replays one complete SMTP transaction. Sendmail's `libmilter/mfdef.h` and `mfapi.h`
//! define the protocol: a packet is a 32-bit length, a command byte and data.

pub(super) mod client;
mod commands;
pub(super) mod connection;
mod fields;
mod macros;

use bytes::{Buf as _, BytesMut};
use convoy_smtp::server::MAX_HEADER_BYTES;

use self::client::Peer;
use self::commands::{CHUNK_BYTES, Commands, HEADER_LEADING_SPACE, Sent};
use self::fields::LongFields;
use super::failure::{Failure, malformed, printable};
use super::header::{Field, HeaderEdit, checked_name};
use super::verdict::{Changes, FilterDecision, MAX_EDITS, Message};

/// The maximum size of all replies. A milter can rewrite the largest header that is accepted.
const MAX_REPLY_BYTES: usize = MAX_HEADER_BYTES;
/// The maximum number of header changes. A milter needs one for each field that it removes.
const MAX_MILTER_EDITS: usize = 4096;
/// Applying a change takes a pass over the fields, so this limits the changes times the fields.
const MAX_EDIT_STEPS: usize = MAX_MILTER_EDITS * 16_384;
/// A milter selects the virtual MTA by adding this field, which is not stored.
const VMTA_FIELD: &[u8] = b"x-virtual-mta";
const REPLACE_BODY: u8 = b'b';
const PROGRESS: u8 = b'p';
const QUARANTINE: u8 = b'q';

/// What the caller must do after it has sent the output.
#[derive(Debug, PartialEq, Eq)]
pub enum Next {
    /// Call [`Session::poll`] again.
    Poll,
    /// Read from the milter, and pass the bytes to [`Session::receive`].
    Read,
    /// Close the connection.
    Done(FilterDecision),
}

#[derive(Clone, Copy)]
enum State {
    Sending,
    /// Waiting for the reply to this command.
    Waiting(Sent),
}

/// One connection to a milter, for one message.
pub struct Session<'a> {
    commands: Commands<'a>,
    state: State,
    input: BytesMut,
    /// The bytes of a replacement body that are still to come. They are not kept.
    skipping: usize,
    /// The size of the replies at the end of the message so far.
    answer_bytes: usize,
    changes: Changes,
    hold_reason: Option<String>,
}

impl<'a> Session<'a> {
    /// Starts a session on a new connection, for a submitter that only the envelope describes.
    #[must_use]
    pub fn new(message: Message<'a>) -> Self {
        Self::for_peer(message, Peer::default(), LongFields::Whole)
    }

    fn for_peer(message: Message<'a>, peer: Peer<'a>, long_fields: LongFields) -> Self {
        Self {
            commands: Commands::new(message, peer, long_fields),
            state: State::Sending,
            input: BytesMut::new(),
            skipping: 0,
            answer_bytes: 0,
            changes: Changes::default(),
            hold_reason: None,
        }
    }

    const fn has_sent_long_field(&self) -> bool {
        self.commands.has_sent_long_field
    }

    /// Takes bytes from the milter.
    pub fn receive(&mut self, bytes: &[u8]) {
        self.input.extend_from_slice(bytes);
    }

    /// Processes the input, and appends the bytes for the milter to `output`.
    ///
    /// # Errors
    ///
    /// Fails if the milter violates the protocol or a limit. The session is then over.
    pub fn poll(&mut self, output: &mut Vec<u8>) -> Result<Next, Failure> {
        while output.len() < CHUNK_BYTES {
            let State::Waiting(sent) = self.state else {
                self.state =
                    self.commands.write_next(output).map_or(State::Sending, State::Waiting);
                continue;
            };
            let Some((command, data)) = self.next_packet()? else { return Ok(Next::Read) };
            if let Some(verdict) = self.on_reply(sent, command, &data)? {
                commands::write_quit(output);
                return Ok(Next::Done(verdict));
            }
        }
        Ok(Next::Poll)
    }

    /// Takes the next complete packet from the input. A replacement body comes without its data.
    fn next_packet(&mut self) -> Result<Option<(u8, BytesMut)>, Failure> {
        let skipped = self.skipping.min(self.input.len());
        self.input.advance(skipped);
        self.skipping -= skipped;
        let Some(&[a, b, c, d, command]) = self.input.first_chunk::<5>() else { return Ok(None) };
        let length = u32::from_be_bytes([a, b, c, d]) as usize;
        let data_bytes = length.checked_sub(1).ok_or_else(|| malformed(command))?;
        if command == REPLACE_BODY {
            self.input.advance(5);
            self.skipping = data_bytes;
            return Ok(Some((command, BytesMut::new())));
        }
        if length > MAX_REPLY_BYTES - self.answer_bytes {
            return Err(Failure::oversized(MAX_REPLY_BYTES));
        }
        if self.input.len() < 5 + data_bytes {
            return Ok(None);
        }
        self.answer_bytes += data_bytes;
        self.input.advance(5);
        Ok(Some((command, self.input.split_to(data_bytes))))
    }

    fn on_reply(
        &mut self,
        sent: Sent,
        command: u8,
        data: &[u8],
    ) -> Result<Option<FilterDecision>, Failure> {
        match (sent, command) {
            (_, PROGRESS) => return Ok(None),
            (Sent::Options, b'O') => self.commands.negotiate(data)?,
            (Sent::Options, _) => return Err(unexpected(command)),
            (_, b'a') | (Sent::EndOfMessage, b'c') => return Ok(Some(self.accept())),
            (_, b'd') => {
                self.hold_reason = Some("the milter asked to discard the message".to_owned());
                return Ok(Some(self.accept()));
            }
            (_, b'r') => return Ok(Some(FilterDecision::Reject(String::new()))),
            (_, b't') => return Ok(Some(self.temporary_failure())),
            (_, b'y') => return smtp_reply(data).map(Some),
            // The milter wants the client to get `421`.
            (_, b'4') => return Ok(Some(FilterDecision::Defer(String::new()))),
            (_, b'f') => {
                return Err(Failure::Unavailable("the milter refused the connection".to_owned()));
            }
            (_, QUARANTINE) => {
                self.hold_reason = Some(printable(&text_of(data)));
                return Ok(None);
            }
            (Sent::EndOfMessage, b'h' | b'i' | b'm') => return self.on_header(command, data),
            (Sent::EndOfMessage, _) => return self.on_unsupported(command).map(|()| None),
            (Sent::Step, b'c') => {}
            (Sent::Step, b's') => self.commands.skip(),
            (Sent::Step, _) => return Err(unexpected(command)),
        }
        self.state = State::Sending;
        Ok(None)
    }

    /// A milter that fails without a reply of its own in the middle of a very long header has
    /// reached its limit, as OpenDKIM does at 64 KiB. It would defer every retry too.
    fn temporary_failure(&self) -> FilterDecision {
        if self.commands.is_in_long_header() {
            return FilterDecision::Reject("the header is too long for the filter".to_owned());
        }
        FilterDecision::Defer(String::new())
    }

    fn accept(&mut self) -> FilterDecision {
        let changes = std::mem::take(&mut self.changes);
        match self.hold_reason.take() {
            Some(reason) => FilterDecision::Hold(changes, reason),
            None => FilterDecision::Accept(changes),
        }
    }

    /// A change that Convoy does not make holds the message, which thus is neither lost nor sent
    /// against the milter's decision.
    fn on_unsupported(&mut self, command: u8) -> Result<(), Failure> {
        let unsupported = match command {
            REPLACE_BODY => "replace the body",
            b'+' | b'2' => "add a recipient",
            b'-' => "remove a recipient",
            b'e' => "change the sender",
            _ => return Err(unexpected(command)),
        };
        let reason = || format!("the milter asked to {unsupported}, which is not supported");
        self.hold_reason.get_or_insert_with(reason);
        Ok(())
    }

    /// Records a change of the header. A field that the milter has seen in pieces can be neither
    /// changed nor signed correctly, so such a change rejects the message.
    fn on_header(
        &mut self,
        command: u8,
        mut data: &[u8],
    ) -> Result<Option<FilterDecision>, Failure> {
        let index = match command {
            b'h' => usize::MAX,
            _ => data.try_get_u32().map_err(|_| malformed(command))? as usize,
        };
        let mut strings = data.split(|byte| *byte == 0);
        let (Some(name), Some(value), Some([]), None) =
            (strings.next(), strings.next(), strings.next(), strings.next())
        else {
            return Err(malformed(command));
        };
        if name.eq_ignore_ascii_case(VMTA_FIELD) && !value.is_empty() {
            self.changes.vmta = Some(text_of(value).trim().to_owned());
            return Ok(None);
        }
        let fields = &self.commands.fields;
        let changed = (command == b'm' && fields.is_split(name)).then_some(name);
        if let Some(long) = changed.or_else(|| fields.split_and_signed(name, value)) {
            let reason = format!("the field {} is too long for the filter", text_of(long));
            return Ok(Some(FilterDecision::Reject(printable(&reason))));
        }
        let max_edits = MAX_EDIT_STEPS / fields.all.len().max(1);
        let space: &[u8] = if self.commands.has(HEADER_LEADING_SPACE) { b"" } else { b" " };
        let field = || Field::new(name, &[space, value].concat());
        // Only the position of a changed field counts from 1.
        let nth = index.saturating_sub(1);
        let edit = match command {
            b'm' if value.is_empty() => HeaderEdit::Remove(nth, checked_name(name)?),
            b'm' => HeaderEdit::Replace(nth, field()?),
            _ => HeaderEdit::Insert(index, field()?),
        };
        self.changes.edit_within(max_edits.clamp(MAX_EDITS, MAX_MILTER_EDITS), edit).map(|()| None)
    }
}

/// Reads a reply such as `554 5.7.1 text`, which may have several lines. Only the class of its code
/// is kept, because some codes have a meaning of their own for Convoy's clients.
fn smtp_reply(data: &[u8]) -> Result<FilterDecision, Failure> {
    let is_status = |word: &&str| {
        word.split('.').count() == 3 && word.bytes().all(|b| b.is_ascii_digit() || b == b'.')
    };
    // libmilter has filters write a percent sign twice.
    let reply = text_of(data).replace("%%", "%");
    let mut words = Vec::new();
    for line in reply.lines() {
        let mut line = line.get(4..).unwrap_or_default().split_whitespace().peekable();
        line.next_if(is_status);
        words.extend(line);
    }
    let reason = printable(&words.join(" "));
    match data {
        [b'4', b'0'..=b'9', b'0'..=b'9', ..] => Ok(FilterDecision::Defer(reason)),
        [b'5', b'0'..=b'9', b'0'..=b'9', ..] => Ok(FilterDecision::Reject(reason)),
        _ => Err(malformed(b'y')),
    }
}

fn text_of(data: &[u8]) -> String {
    String::from_utf8_lossy(data.strip_suffix(b"\0").unwrap_or(data)).into_owned()
}

fn unexpected(command: u8) -> Failure {
    Failure::Invalid(format!("unexpected packet '{}'", command.escape_ascii()))
}

#[cfg(test)]
mod tests;
