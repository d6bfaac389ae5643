//! Pickup file parser. A file holds either envelope lines followed by the message, or the SMTP
//! commands that would submit it. The result has the same form as that of an SMTP transaction.
//! Performs no I/O.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::BytesMut;
use convoy_base::clock::Instant;
use convoy_config::settings::SourceSettings;
use convoy_message::address::{Address, AddressError, ReversePath};
use convoy_message::esmtp_params::{BodyType, Notify};
use convoy_message::headers::Headers;
use convoy_message::loose_address::{self, ascii_spelling};
use convoy_message::submitted_text::{self, InvalidEncoding};
use convoy_smtp::command::{MailFrom, RcptTo};
use convoy_smtp::merge::MessageOrBatch;
use convoy_smtp::server::{Greeting, HEADROOM_BYTES, Incoming, MessageOverrides};
use memchr::memchr;

use super::{bsmtp, envelope_lines};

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
    #[error("an x-sender or x-receiver line has more than {0} bytes")]
    LongEnvelopeLine(usize),
    #[error("bad address in {0}: {1}")]
    Address(&'static str, AddressError),
    #[error(transparent)]
    Encoding(#[from] InvalidEncoding),
    #[error("there is no valid recipient: bad address <{0}>")]
    NoValidRecipient(Address),
    #[error("an address needs SMTPUTF8, which allow-smtputf8 forbids")]
    NeedsUtf8,
    #[error("the message has more than {0} bytes")]
    TooLarge(u64),
    #[error("the SMTP commands submit no message: its end, a line with a single dot, is missing")]
    NoMessage,
    #[error("more data follows the message, but a file may hold only one")]
    SecondMessage,
    /// The line with this number got this negative SMTP reply.
    #[error("line {0}: {1}")]
    Refused(usize, String),
}

/// Parses pickup files with the given settings.
pub(super) struct PickupParser {
    pub(super) settings: Arc<SourceSettings>,
    /// The domain of a sender that has none.
    pub(super) host_name: String,
    /// The value of `pickup-remove-dot`.
    pub(super) remove_dot: bool,
    /// Maximum message size.
    pub(super) max_bytes: u64,
    pub(super) now: Instant,
}

impl PickupParser {
    /// Parses a complete file.
    ///
    /// # Errors
    ///
    /// Returns the reason that the file is permanently invalid.
    pub(super) fn parse(&self, file: &[u8]) -> Result<MessageOrBatch, PickupParseError> {
        let file = submitted_text::decode(file)?;
        let file = with_lf_for_cr(&file);
        let posting = if bsmtp::starts_with_command(&file) {
            bsmtp::read(self, &file)?
        } else {
            MessageOrBatch::Whole(Box::new(self.parse_with_envelope_lines(&file)?))
        };
        match &posting {
            MessageOrBatch::Whole(one) => self.check_recipients(one.recipients.iter())?,
            MessageOrBatch::Each(batch) => {
                self.check_recipients(batch.recipients.iter().map(|one| &one.rcpt))?;
            }
        }
        Ok(posting)
    }

    /// Malformed recipients bounce, so that they do not stop the others. A file that has only such
    /// recipients is rejected, unless the source has `accept-invalid-recipients`.
    fn check_recipients<'a>(
        &self,
        mut recipients: impl Iterator<Item = &'a RcptTo>,
    ) -> Result<(), PickupParseError> {
        let first = &recipients.next().ok_or(PickupParseError::NoReceiver)?.address;
        let has_valid = !first.is_malformed() || recipients.any(|to| !to.address.is_malformed());
        if has_valid || self.settings.accept_invalid_recipients {
            return Ok(());
        }
        Err(PickupParseError::NoValidRecipient(first.clone()))
    }

    fn parse_with_envelope_lines(&self, file: &[u8]) -> Result<Incoming, PickupParseError> {
        let max = self.settings.max_rcpt_per_message.and_then(|max| usize::try_from(max).ok());
        let max = max.map_or(MAX_RECEIVERS, |max| max.min(MAX_RECEIVERS));
        let split = envelope_lines::split(file, max)?;
        if split.sender.is_none() && split.receivers.is_empty() {
            return Err(PickupParseError::NoEnvelope);
        }
        let mut text = BytesMut::with_capacity(HEADROOM_BYTES + file.len() + file.len() / 16);
        text.resize(HEADROOM_BYTES, 0);
        for piece in split.fields.into_iter().chain([split.rest]) {
            push_lines(&mut text, piece, self.remove_dot);
        }
        let sender = match Headers::first(&text[HEADROOM_BYTES..], SENDER_OVERRIDE) {
            Some(value) => self.sender(SENDER_OVERRIDE, &value)?,
            None => self.sender("x-sender", &split.sender.ok_or(PickupParseError::NoSender)?)?,
        };
        let items = split.receivers.iter().flat_map(|value| loose_address::split_list(value));
        let recipients: Vec<_> = items.take(max + 1).map(|item| self.receiver(item)).collect();
        if recipients.len() > max {
            return Err(PickupParseError::ManyReceivers(max));
        }
        self.incoming(sender, recipients, text)
    }

    fn sender(&self, name: &'static str, text: &str) -> Result<ReversePath, PickupParseError> {
        match loose_address::parse_sender(text, &self.host_name) {
            Ok(ReversePath::Address(address)) => {
                Ok(ReversePath::Address(allowed_spelling(&self.settings, address)))
            }
            other => other.map_err(|error| PickupParseError::Address(name, error)),
        }
    }

    fn receiver(&self, text: &str) -> RcptTo {
        let mut after_first = loose_address::unquoted(text).skip_while(|(_, c)| *c != '>');
        let is_several = after_first.any(|(_, c)| c == '<');
        let address = loose_address::parse(loose_address::split_name(text).1, None).ok();
        let address = address.filter(|_| !is_several);
        let address = address.map(|address| allowed_spelling(&self.settings, address));
        let address = address.filter(|address| address.is_ascii() || self.settings.allow_smtputf8);
        let address = address.unwrap_or_else(|| loose_address::stand_in(text));
        RcptTo { address, notify: Notify::Unspecified, orcpt: None }
    }

    fn incoming(
        &self,
        sender: ReversePath,
        recipients: Vec<RcptTo>,
        body: BytesMut,
    ) -> Result<Incoming, PickupParseError> {
        let text = &body[HEADROOM_BYTES..];
        let smtputf8 = !sender.is_ascii() || recipients.iter().any(|to| !to.address.is_ascii());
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
pub(crate) fn split_line(text: &[u8]) -> (&[u8], &[u8]) {
    text.split_at(memchr(b'\n', text).map_or(text.len(), |end| end + 1))
}

/// The address with its domain in A-labels if the source forbids SMTPUTF8, and otherwise as given.
pub(crate) fn allowed_spelling(settings: &SourceSettings, address: Address) -> Address {
    if settings.allow_smtputf8 { address } else { ascii_spelling(&address).into_owned() }
}

/// Converts a file whose lines end in CR alone. Such a file has no LF, except perhaps at its end.
pub(crate) fn with_lf_for_cr(file: &[u8]) -> Cow<'_, [u8]> {
    let text = file.trim_ascii_end();
    if memchr(b'\n', text).is_some() {
        return file.into();
    }
    let file = file.strip_suffix(b"\n").unwrap_or(file);
    file.iter().map(|byte| if *byte == b'\r' { b'\n' } else { *byte }).collect()
}

/// Appends text, converting all line endings to CRLF. As over SMTP, a CR within a line becomes a
/// space. With `remove_dot`, one dot is removed from lines that begin with two.
pub(crate) fn push_lines(out: &mut BytesMut, mut text: &[u8], remove_dot: bool) {
    while !text.is_empty() {
        let (mut line, after) = split_line(text);
        while let [start @ .., b'\r' | b'\n'] = line {
            line = start;
        }
        if remove_dot && line.starts_with(b"..") {
            line = &line[1..];
        }
        while let Some(at) = memchr(b'\r', line) {
            out.extend_from_slice(&line[..at]);
            out.extend_from_slice(b" ");
            line = &line[at + 1..];
        }
        out.extend_from_slice(line);
        out.extend_from_slice(b"\r\n");
        text = after;
    }
}

#[cfg(test)]
mod tests;
