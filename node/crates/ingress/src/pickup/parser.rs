//! Pickup file parser. A file holds either envelope lines followed by the message, or the SMTP
//! commands that would submit it. The result has the same form as that of an SMTP transaction.
//! Performs no I/O.

use std::sync::Arc;

use bytes::BytesMut;
use convoy_base::clock::Instant;
use convoy_config::settings::SourceSettings;
use convoy_message::address::{Address, AddressError, ReversePath};
use convoy_message::esmtp_params::{BodyType, Notify};
use convoy_message::headers::Headers;
use convoy_smtp::command::{MailFrom, RcptTo, without_brackets};
use convoy_smtp::merge::MessageOrBatch;
use convoy_smtp::server::{Greeting, HEADROOM_BYTES, Incoming, MessageOverrides};
use memchr::memchr;

use super::bsmtp;

/// Maximum recipients per file, the same as for SMTP.
const MAX_RECEIVERS: usize = 10_000;

/// A header field whose address takes precedence over `x-sender`. With software that writes
/// `x-sender` itself but lets users add header fields, this field lets a user choose the envelope
/// sender.
pub(super) const SENDER_OVERRIDE: &str = "x-sender-override";

/// Why a file does not contain an acceptable message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PickupParseError {
    #[error("the file begins with neither x-sender and x-receiver lines nor SMTP commands")]
    NoEnvelope,
    #[error("there is no x-sender line")]
    NoSender,
    #[error("there are several x-sender lines")]
    ManySenders,
    #[error("there is no x-receiver line")]
    NoReceiver,
    #[error("there are more than {0} receivers")]
    ManyReceivers(usize),
    #[error("bad address in {0}: {1}")]
    Address(&'static str, AddressError),
    #[error("an address is not UTF-8")]
    NotUtf8,
    #[error("an address needs SMTPUTF8, which allow-smtputf8 forbids")]
    NeedsUtf8,
    #[error("a line of the envelope is folded")]
    Folded,
    #[error("the message has a bare CR")]
    BareCr,
    #[error("the message has more than {0} bytes")]
    TooLarge(u64),
    #[error("the SMTP commands submit no message: its end, a line with a single dot, is missing")]
    NoMessage,
    #[error("more data follows the message, but a file may hold only one")]
    SecondMessage,
    /// A command in the file got this negative SMTP reply.
    #[error("{0}")]
    Refused(String),
}

/// Parses pickup files with the given settings.
pub(super) struct PickupParser {
    pub(super) settings: Arc<SourceSettings>,
    /// The value of `pickup-remove-dot`.
    pub(super) remove_dot: bool,
    /// Maximum message size.
    pub(super) max_bytes: u64,
    pub(super) now: Instant,
}

/// The kind of an envelope line at the start of a file.
#[derive(Clone, Copy)]
enum EnvelopeLine {
    Sender,
    Receiver,
    /// An envelope line that is also kept as a header field of the message.
    Header,
}

const ENVELOPE_LINES: [(&str, EnvelopeLine); 5] = [
    ("x-sender", EnvelopeLine::Sender),
    ("x-receiver", EnvelopeLine::Receiver),
    (SENDER_OVERRIDE, EnvelopeLine::Header),
    ("x-envid", EnvelopeLine::Header),
    ("x-job", EnvelopeLine::Header),
];

impl PickupParser {
    /// Parses a complete file.
    ///
    /// # Errors
    ///
    /// Returns the reason that the file is permanently invalid.
    pub(super) fn parse(&self, file: &[u8]) -> Result<MessageOrBatch, PickupParseError> {
        let first = file.split(u8::is_ascii_whitespace).next().unwrap_or_default();
        let is = |verb: &&str| first.eq_ignore_ascii_case(verb.as_bytes());
        if ["HELO", "EHLO", "MAIL", "XMRG", "XACK"].iter().any(is) {
            bsmtp::read(self, file)
        } else {
            self.parse_with_envelope_lines(file)
                .map(|incoming| MessageOrBatch::Whole(Box::new(incoming)))
        }
    }

    fn parse_with_envelope_lines(&self, file: &[u8]) -> Result<Incoming, PickupParseError> {
        let mut text = BytesMut::with_capacity(HEADROOM_BYTES + file.len() + file.len() / 16);
        text.resize(HEADROOM_BYTES, 0);
        let (mut sender, mut recipients) = (None, Vec::new());
        let max = self.settings.max_rcpt_per_message.and_then(|max| usize::try_from(max).ok());
        let max = max.map_or(MAX_RECEIVERS, |max| max.min(MAX_RECEIVERS));
        let mut rest = file;
        loop {
            let (line, after) = split_line(rest);
            match parse_envelope_line(line) {
                Some((EnvelopeLine::Sender, _)) if sender.is_some() => {
                    return Err(PickupParseError::ManySenders);
                }
                Some((EnvelopeLine::Sender, value)) => sender = Some(sender_of("x-sender", value)?),
                Some((EnvelopeLine::Receiver, _)) if recipients.len() == max => {
                    return Err(PickupParseError::ManyReceivers(max));
                }
                Some((EnvelopeLine::Receiver, value)) => recipients.push(self.receiver(value)?),
                Some((EnvelopeLine::Header, _)) => push_lines(&mut text, line, false)?,
                None => break,
            }
            rest = after;
        }
        if sender.is_none() && recipients.is_empty() {
            return Err(PickupParseError::NoEnvelope);
        }
        if rest.starts_with(b" ") || rest.starts_with(b"\t") {
            return Err(PickupParseError::Folded);
        }
        push_lines(&mut text, rest, self.remove_dot)?;
        if let Some(value) = Headers::first(&text[HEADROOM_BYTES..], SENDER_OVERRIDE) {
            sender = Some(sender_of(SENDER_OVERRIDE, value.as_bytes())?);
        }
        self.incoming(sender.ok_or(PickupParseError::NoSender)?, recipients, text)
    }

    fn receiver(&self, value: &[u8]) -> Result<RcptTo, PickupParseError> {
        let text = std::str::from_utf8(value).map_err(|_| PickupParseError::NotUtf8)?;
        let address = Address::parse_path(text).or_else(|error| {
            let takes_any = self.settings.accept_invalid_recipients;
            let given = takes_any.then(|| Address::malformed(without_brackets(text))).flatten();
            given.ok_or(PickupParseError::Address("x-receiver", error))
        })?;
        Ok(RcptTo { address, notify: Notify::Unspecified, orcpt: None })
    }

    fn incoming(
        &self,
        sender: ReversePath,
        recipients: Vec<RcptTo>,
        body: BytesMut,
    ) -> Result<Incoming, PickupParseError> {
        let text = &body[HEADROOM_BYTES..];
        let smtputf8 = !sender.is_ascii() || recipients.iter().any(|to| !to.address.is_ascii());
        if recipients.is_empty() {
            return Err(PickupParseError::NoReceiver);
        }
        if smtputf8 && !self.settings.allow_smtputf8 {
            return Err(PickupParseError::NeedsUtf8);
        }
        if text.len() as u64 > self.max_bytes {
            return Err(PickupParseError::TooLarge(self.max_bytes));
        }
        let mail = MailFrom {
            path: sender,
            size_bytes: None,
            body: if text.is_ascii() { BodyType::SevenBit } else { BodyType::EightBitMime },
            smtputf8,
            ret: None,
            envid: None,
            require_tls: false,
            verp: false,
        };
        Ok(Incoming {
            greeting: Greeting { name: "pickup".to_owned(), esmtp: false },
            settings: Arc::clone(&self.settings),
            tls: None,
            user: None,
            mail,
            recipients,
            choices: MessageOverrides::default(),
            body,
        })
    }
}

/// Splits off the first line, including its line ending.
pub(super) fn split_line(text: &[u8]) -> (&[u8], &[u8]) {
    text.split_at(memchr(b'\n', text).map_or(text.len(), |end| end + 1))
}

/// Parses an envelope line into its kind and value.
fn parse_envelope_line(line: &[u8]) -> Option<(EnvelopeLine, &[u8])> {
    let (name, value) = line.split_at(memchr(b':', line)?);
    let name = name.trim_ascii_end();
    let (_, lead) =
        ENVELOPE_LINES.iter().find(|(known, _)| name.eq_ignore_ascii_case(known.as_bytes()))?;
    Some((*lead, value[1..].trim_ascii()))
}

fn sender_of(name: &'static str, value: &[u8]) -> Result<ReversePath, PickupParseError> {
    let text = std::str::from_utf8(value).map_err(|_| PickupParseError::NotUtf8)?;
    ReversePath::parse(text).map_err(|error| PickupParseError::Address(name, error))
}

/// Appends text, converting all line endings to CRLF. With `remove_dot`, one dot is removed from
/// lines that begin with two.
pub(crate) fn push_lines(
    out: &mut BytesMut,
    mut text: &[u8],
    remove_dot: bool,
) -> Result<(), PickupParseError> {
    while !text.is_empty() {
        let (line, after) = split_line(text);
        let line = line.strip_suffix(b"\n").unwrap_or(line);
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        if memchr(b'\r', line).is_some() {
            return Err(PickupParseError::BareCr);
        }
        let line = if remove_dot && line.starts_with(b"..") { &line[1..] } else { line };
        out.extend_from_slice(line);
        out.extend_from_slice(b"\r\n");
        text = after;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
