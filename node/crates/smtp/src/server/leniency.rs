//! Which deviations from SMTP a session tolerates (`lenient-smtp-syntax`).

use std::borrow::Cow;

use convoy_message::address::{Address, ReversePath};
use convoy_message::loose_address::{ascii_spelling, stand_in};

use super::data_reader::BareLineEnds;
use super::state::{Login, Persona, Server};
use crate::command::lenient::{self, BadRecipients, LenientParser};
use crate::command::{Command, CommandError, MailFrom};
use crate::merge::MergeCommand;

impl Server {
    /// Whether the client may deviate from SMTP. It must be allowed to relay or have authenticated.
    pub(super) fn is_lenient(&self) -> bool {
        let settings = self.settings();
        let has_authenticated = !matches!(self.session.login, Login::Anonymous);
        settings.lenient_smtp_syntax && (settings.always_allow_relaying || has_authenticated)
    }

    pub(super) fn bare_line_ends(&self) -> BareLineEnds {
        if self.is_lenient() { BareLineEnds::Convert } else { BareLineEnds::Reject }
    }

    fn lenient_parser(&self) -> LenientParser<'_> {
        let settings = self.settings();
        let bad_recipients = if self.persona == Persona::File {
            BadRecipients::AcceptAll
        } else if settings.accept_invalid_recipients && settings.always_allow_relaying {
            BadRecipients::Accept
        } else {
            BadRecipients::Reject
        };
        let host_name = self.setup.policy.origin_domain().unwrap_or(&self.setup.host_name);
        LenientParser { host_name, bad_recipients }
    }

    pub(super) fn parse_command(&self, line: &[u8]) -> Result<Command, CommandError> {
        let parser = self.lenient_parser();
        if self.is_lenient() {
            return parser.parse(line);
        }
        let strict = match parser.bad_recipients {
            BadRecipients::Reject => Command::parse(line),
            BadRecipients::Accept | BadRecipients::AcceptAll => Command::parse_with_malformed(line),
        };
        // A client greets before it can authenticate. Where it must authenticate, its name is
        // accepted in advance.
        let settings = self.settings();
        let will_be_lenient = settings.lenient_smtp_syntax && settings.require_auth;
        strict.or_else(|error| {
            will_be_lenient.then(|| lenient::greeting(line)).flatten().ok_or(error)
        })
    }

    pub(super) fn parse_merge_command(
        &self,
        line: &[u8],
    ) -> Option<Result<MergeCommand, CommandError>> {
        if self.is_lenient() {
            MergeCommand::parse_lenient(line, self.lenient_parser())
        } else {
            MergeCommand::parse(line)
        }
    }

    /// Whether a UTF-8 address is accepted although the client did not give `SMTPUTF8`.
    pub(super) fn infers_smtputf8(&self) -> bool {
        self.is_lenient() && self.settings().allow_smtputf8
    }

    /// Makes a UTF-8 sender acceptable, if the client may omit `SMTPUTF8`.
    pub(super) fn adapt_sender(&self, mail: &mut MailFrom) {
        self.adapt_path(mail.smtputf8, &mut mail.path);
        mail.smtputf8 |= !mail.path.is_ascii() && self.infers_smtputf8();
    }

    pub(super) fn adapt_path(&self, smtputf8: bool, path: &mut ReversePath) {
        if let ReversePath::Address(address) = path {
            self.use_a_labels(smtputf8, address);
        }
    }

    /// Makes a UTF-8 recipient acceptable, if the client may omit `SMTPUTF8`. In a file, a
    /// recipient that `allow-smtputf8` forbids is bounced as malformed.
    pub(super) fn adapt_recipient(&self, mail: &MailFrom, address: &mut Address) {
        self.use_a_labels(mail.smtputf8, address);
        if self.persona == Persona::File && !self.settings().allow_smtputf8 && !address.is_ascii() {
            *address = stand_in(&address.to_string());
        }
    }

    fn use_a_labels(&self, smtputf8: bool, address: &mut Address) {
        if !smtputf8
            && self.is_lenient()
            && let Cow::Owned(ascii) = ascii_spelling(address)
        {
            *address = ascii;
        }
    }
}
