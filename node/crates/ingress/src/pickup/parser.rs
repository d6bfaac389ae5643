//! Pickup file parser. A file holds either envelope lines followed by the message, or the SMTP
//! commands that would submit it. The result has the same form as that of an SMTP transaction.
//! Performs no I/O.

use std::sync::Arc;

use bytes::BytesMut;
use convoy_base::clock::Instant;
use convoy_config::settings::SourceSettings;
use convoy_config::text::decode_message;
use convoy_message::address::{Address, ReversePath};
use convoy_message::esmtp_params::{BodyType, Notify};
use convoy_message::headers::Headers;
use convoy_message::loose_address::{self, ascii_spelling};
use convoy_smtp::command::{MailFrom, RcptTo};
use convoy_smtp::merge::MessageOrBatch;
use convoy_smtp::server::{Greeting, HEADROOM_BYTES, Incoming, MessageOverrides};

use super::lines::{push_lines, with_lf_for_cr};
use super::parse_error::PickupParseError;
use super::{bsmtp, envelope_lines};

/// Maximum recipients per file, the same as for SMTP.
const MAX_RECEIVERS: usize = 10_000;

/// A header field whose address takes precedence over `x-sender`. With software that writes
/// `x-sender` itself but lets users add header fields, this field lets a user choose the envelope
/// sender.
pub(super) const SENDER_OVERRIDE: &str = "x-sender-override";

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
        let file = decode_message(file)?;
        let file = with_lf_for_cr(&file);
        let posting = if bsmtp::starts_with_command(&file) {
            let Self { ref settings, ref host_name, max_bytes, now, .. } = *self;
            bsmtp::read(&bsmtp::Session { settings, host_name, max_bytes, now }, &file)?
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

/// The address with its domain in A-labels if the source forbids SMTPUTF8, and otherwise as given.
pub(crate) fn allowed_spelling(settings: &SourceSettings, address: Address) -> Address {
    if settings.allow_smtputf8 { address } else { ascii_spelling(&address).into_owned() }
}

#[cfg(test)]
mod tests;
