//! Blind copies (`bcc`): sends a copy of each message to a configured address.
//!
//! Usually the address is simply added as another recipient. With VERP, the copy is a separate
//! message that has the original envelope sender, so that its bounce is not attributed to the
//! recipient.

use convoy_message::Notify;
use convoy_message::address::{Address, ReversePath};
use convoy_smtp::command::RcptTo;
use convoy_smtp::server::Incoming;

use super::Reception;
use super::alias::expand_aliases;

/// The client's recipients for this message. Empty if the message is a separate `bcc` copy.
pub(super) fn client_recipients(incoming: &Incoming) -> &[RcptTo] {
    if incoming.choices.is_copy { &[] } else { &incoming.recipients }
}

/// The envelope sender of this message. A separate `bcc` copy uses the sender without VERP.
pub(super) fn sender(incoming: &Incoming) -> &ReversePath {
    let plain = incoming.choices.sender.as_ref().filter(|_| incoming.choices.is_copy);
    plain.unwrap_or(&incoming.mail.path)
}

/// The `bcc` recipient to add to this message, if any.
pub(super) fn added_recipient(incoming: &Incoming) -> Option<RcptTo> {
    let is_apart = incoming.choices.sender.is_some() && !incoming.choices.is_copy;
    bcc_recipient(incoming).filter(|_| !is_apart)
}

impl Reception<'_> {
    /// Whether the `bcc` copy of this message must be a separate message.
    pub(crate) fn needs_separate_copy(&self, mut incoming: Incoming) -> bool {
        if incoming.choices.sender.is_none() || incoming.settings.bcc.is_none() {
            return false;
        }
        self.qualify_address(&mut incoming);
        expand_aliases(self.config, &mut incoming.recipients);
        bcc_recipient(&incoming).is_some()
    }
}

/// The `bcc` address, unless it is already a recipient. No DSN is sent for the copy.
fn bcc_recipient(incoming: &Incoming) -> Option<RcptTo> {
    let to = Address::parse(incoming.settings.bcc.as_ref()?).ok()?;
    let mailbox = to.mailbox();
    let is_there = incoming.recipients.iter().any(|rcpt| rcpt.address.mailbox() == mailbox);
    (!is_there).then_some(RcptTo { address: to, notify: Notify::Never, orcpt: None })
}
