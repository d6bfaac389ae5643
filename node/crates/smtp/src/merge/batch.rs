//! A complete mail merge, and its expansion into individual messages.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use convoy_config::settings::SourceSettings;
use convoy_message::address::{AddressError, ReversePath};
use convoy_message::loose_address::ascii_spelling;
use convoy_message::verp;
use memchr::memmem;

use super::template::{Piece, Pieces};
use super::variables::Variables;
use crate::command::{MailFrom, RcptTo};
use crate::incoming::{
    Greeting, HEADROOM_BYTES, Incoming, MAX_HEADER_BYTES, MessageOverrides, Tls,
};

/// Estimated memory overhead per recipient, excluding addresses and variables.
const RECIPIENT_BYTES: usize = 256;

/// A recipient of a merge, which gets its own message.
#[derive(Clone, Debug)]
pub struct MergeRecipient {
    /// The recipient.
    pub rcpt: RcptTo,
    /// The envelope sender of this recipient's message.
    pub sender: ReversePath,
    /// The values substituted into the template for this recipient.
    pub variables: Variables,
}

impl MergeRecipient {
    /// Creates a merge recipient. Its envelope sender is the variable `*from` if that is set.
    /// Otherwise it is the merge's sender, with the recipient's address encoded in it (VERP) if
    /// `verp` is true and the address fits.
    ///
    /// # Errors
    ///
    /// Never fails. The result type is part of the released interface.
    pub fn new(
        mail: &MailFrom,
        verp: bool,
        rcpt: RcptTo,
        variables: Variables,
    ) -> Result<Self, AddressError> {
        let sender = match (variables.sender(), &mail.path) {
            (Some(own), _) => own.clone(),
            (None, ReversePath::Address(sender)) if verp => {
                let path = verp::encode(sender, &rcpt.address);
                ReversePath::Address(path.unwrap_or_else(|| sender.clone()))
            }
            (None, path) => path.clone(),
        };
        Ok(Self { rcpt, sender, variables })
    }

    /// The approximate memory usage in bytes.
    pub(crate) fn held_bytes(&self) -> usize {
        let address = &self.rcpt.address;
        let own = RECIPIENT_BYTES + 2 * (address.local().len() + address.domain().len());
        own + self.variables.held_bytes()
    }
}

/// Server-side inputs to template expansion.
#[derive(Clone, Debug)]
pub struct ExpandOptions {
    /// The value of `*date`.
    pub date: String,
    /// `mailmerge-expands-undefined-variables`: if set, an undefined variable expands to nothing;
    /// otherwise it stays as written.
    pub expands_undefined: bool,
}

/// A merge that has been received completely.
#[derive(Debug)]
pub struct Batch {
    /// The client's `HELO` or `EHLO`.
    pub greeting: Greeting,
    /// The source settings that applied to the transaction.
    pub settings: Arc<SourceSettings>,
    /// The TLS details of the connection, if it was encrypted.
    pub tls: Option<Tls>,
    /// The authenticated user, if any.
    pub user: Option<String>,
    /// The envelope sender and the parameters of `XMRG FROM`.
    pub mail: MailFrom,
    /// The recipients. There is at least one.
    pub recipients: Vec<MergeRecipient>,
    /// The template parts by number, with CRLF line endings and without dot-stuffing.
    pub parts: BTreeMap<u16, Bytes>,
    /// Whether `[name]` variables are expanded. False for an ordinary message that was split by
    /// recipient, whose content is sent unchanged.
    pub has_names: bool,
}

impl Batch {
    /// The number of a part that a recipient selects but the client did not send, if any.
    #[must_use]
    pub fn missing_part(&self) -> Option<u16> {
        let chosen = self.recipients.iter().flat_map(|one| one.variables.parts());
        chosen.cloned().flatten().find(|number| !self.parts.contains_key(number))
    }

    /// A recipient with a value that is not UTF-8, if the template declares UTF-8. In another
    /// template, such values are presumably in its own character set.
    pub(crate) fn mismatched_recipient(&self) -> Option<&MergeRecipient> {
        let found = self.recipients.iter().find(|one| one.variables.has_raw_values());
        found.filter(|_| self.parts.values().any(|part| declares_utf8(part)))
    }

    /// The approximate memory usage in bytes.
    pub(crate) fn held_bytes(&self) -> usize {
        let recipients = self.recipients.iter().map(MergeRecipient::held_bytes);
        let parts = self.parts.values().map(Bytes::len);
        recipients.chain(parts).sum()
    }

    /// The size of a recipient's message after expansion, with any header lines that become blank.
    #[must_use]
    pub fn text_bytes(&self, personal: &MergeRecipient, terms: &ExpandOptions) -> u64 {
        let mut bytes = 0;
        for part in self.parts_for(personal) {
            self.expand(part, personal, terms, &mut |piece| bytes += piece.len() as u64);
        }
        bytes
    }

    /// Builds a recipient's message. `text_bytes` is the capacity to allocate for it.
    #[must_use]
    pub fn message(
        &self,
        personal: &MergeRecipient,
        terms: &ExpandOptions,
        text_bytes: u64,
    ) -> Incoming {
        let mut body = self.headroom(text_bytes);
        for part in self.parts_for(personal) {
            self.expand(part, personal, terms, &mut |piece| body.extend_from_slice(piece));
        }
        self.incoming(personal, terms, body)
    }

    /// Builds a recipient's message only up to the end of its header section.
    #[must_use]
    pub fn header(&self, personal: &MergeRecipient, terms: &ExpandOptions) -> Incoming {
        let mut body = self.headroom(0);
        for part in self.parts_for(personal) {
            let end = header_end(part);
            // Cap the length, so that an oversized header is not copied in full for each recipient.
            // A header that exceeds `MAX_HEADER_BYTES` is rejected anyway.
            let text = &part[..end.unwrap_or(part.len()).min(2 * MAX_HEADER_BYTES)];
            self.expand(text, personal, terms, &mut |piece| body.extend_from_slice(piece));
            if end.is_some() {
                break;
            }
        }
        self.incoming(personal, terms, body)
    }

    pub(super) fn headroom(&self, text_bytes: u64) -> BytesMut {
        let text_bytes = usize::try_from(text_bytes).unwrap_or_default();
        let mut body = BytesMut::with_capacity(HEADROOM_BYTES + text_bytes);
        body.resize(HEADROOM_BYTES, 0);
        body
    }

    pub(super) fn incoming(
        &self,
        personal: &MergeRecipient,
        terms: &ExpandOptions,
        body: BytesMut,
    ) -> Incoming {
        let given = |name| personal.variables.get(name).filter(|value| !value.is_empty());
        let given = |name| given(name).map(str::to_owned);
        // If VERP changed the return path, keep the original sender as well.
        let sender = personal.variables.sender().is_none() && personal.sender != self.mail.path;
        let sender = sender.then(|| self.mail.path.clone());
        let to = &personal.rcpt.address;
        let is_ascii = personal.sender.is_ascii() && (to.is_ascii() || to.is_malformed());
        let smtputf8 = self.mail.smtputf8 || !is_ascii;
        Incoming {
            greeting: self.greeting.clone(),
            settings: Arc::clone(&self.settings),
            tls: self.tls.clone(),
            user: self.user.clone(),
            mail: MailFrom { path: personal.sender.clone(), smtputf8, ..self.mail.clone() },
            recipients: vec![personal.rcpt.clone()],
            choices: MessageOverrides {
                vmta: given("*vmta"),
                job: given("*jobid"),
                envid: given("*envid"),
                schedule: given("*schedule"),
                priority: given("*priority").and_then(|number| number.parse().ok()),
                sender,
                is_copy: false,
                adds_address: self.adds_address(personal, terms),
            },
            body: self.without_emptied_lines(personal, body),
        }
    }

    /// The parts that a recipient gets, in the order of `*parts` if set, otherwise in numerical
    /// order.
    pub(super) fn parts_for<'a>(
        &'a self,
        personal: &'a MergeRecipient,
    ) -> impl Iterator<Item = &'a [u8]> {
        self.numbered_parts_for(personal).map(|(_, part)| part)
    }

    pub(super) fn numbered_parts_for<'a>(
        &'a self,
        personal: &'a MergeRecipient,
    ) -> impl Iterator<Item = (u16, &'a [u8])> {
        let chosen = personal.variables.parts();
        let all = chosen.is_empty().then(|| self.parts.iter());
        let chosen = chosen.iter().flat_map(|range| self.parts.range(range.clone()));
        all.into_iter().flatten().chain(chosen).map(|(number, part)| (*number, &part[..]))
    }

    /// Expands the variables in `text`. Values are inserted literally and are not expanded
    /// recursively.
    fn expand(
        &self,
        text: &[u8],
        personal: &MergeRecipient,
        terms: &ExpandOptions,
        put: &mut impl FnMut(&[u8]),
    ) {
        if !self.has_names {
            return put(text);
        }
        for piece in Pieces(text) {
            match piece {
                Piece::Text(text) => put(text),
                Piece::Variable(name) => self.substitute(name, personal, terms, put),
            }
        }
    }

    /// Puts out the text that replaces a reference to the variable `name`.
    pub(super) fn substitute(
        &self,
        name: &str,
        personal: &MergeRecipient,
        terms: &ExpandOptions,
        put: &mut impl FnMut(&[u8]),
    ) {
        let key = name.to_ascii_lowercase();
        if let Some(bytes) = personal.variables.raw(&key) {
            return put(bytes);
        }
        match self.value(&key, personal, terms) {
            Some(value) => put(value.as_bytes()),
            None if terms.expands_undefined => {}
            None => [b"[", name.as_bytes(), b"]"].into_iter().for_each(put),
        }
    }

    /// The value of a variable. `name` must be in lower case.
    fn value<'a>(
        &'a self,
        name: &str,
        personal: &'a MergeRecipient,
        terms: &'a ExpandOptions,
    ) -> Option<Cow<'a, str>> {
        // Addresses are inserted into header fields, where A-labels avoid the need for SMTPUTF8.
        let spelt = |address| ascii_spelling(address).to_string();
        match (name, personal.variables.get(name)) {
            ("*to", _) => Some(spelt(&personal.rcpt.address).into()),
            ("*from", _) => Some(personal.sender.address().map(spelt).unwrap_or_default().into()),
            ("*date", _) => Some(terms.date.as_str().into()),
            (_, Some(value)) => Some(value.into()),
            ("*envid", None) => Some(self.mail.envid.as_deref().unwrap_or_default().into()),
            ("*priority", None) => Some("50".into()),
            (
                "*vmta" | "*jobid" | "*parts" | "*schedule" | "*subaccountid" | "*custommessageid",
                None,
            ) => Some("".into()),
            (_, None) => None,
        }
    }
}

/// Whether a part has a `charset` parameter with the value `utf-8`.
fn declares_utf8(part: &[u8]) -> bool {
    memchr::memchr_iter(b'=', part).any(|at| {
        let name = &part[at.saturating_sub("charset".len())..at];
        let value = &part[at + 1..];
        let value = value.strip_prefix(b"\"").unwrap_or(value).get(.."utf-8".len());
        name.eq_ignore_ascii_case(b"charset")
            && value.is_some_and(|value| value.eq_ignore_ascii_case(b"utf-8"))
    })
}

/// The position just after the blank line that ends the header, if it is in this part. Every part
/// ends with a complete line.
fn header_end(part: &[u8]) -> Option<usize> {
    if part.starts_with(b"\r\n") {
        return Some(2);
    }
    memmem::find(part, b"\r\n\r\n").map(|at| at + 4)
}

#[cfg(test)]
mod tests;
