//! Who gets a copy of each message (`bcc`), and as which message.
//!
//! Mostly they are one more recipient. Where the return path names the recipient, the copy is a message
//! of its own with the sender as the client gave it: its bounce must not count for the recipient.

use convoy_message::Notify;
use convoy_message::address::{Address, ReversePath};
use convoy_smtp::command::RcptTo;
use convoy_smtp::server::Incoming;

use super::Reception;
use super::alias::forward;

/// Those whom the client named, as far as they get this message.
pub(super) fn named(incoming: &Incoming) -> &[RcptTo] {
    if incoming.choices.is_copy { &[] } else { &incoming.recipients }
}

/// The sender that this message goes out with.
pub(super) fn sender(incoming: &Incoming) -> &ReversePath {
    let plain = incoming.choices.sender.as_ref().filter(|_| incoming.choices.is_copy);
    plain.unwrap_or(&incoming.mail.path)
}

/// Who gets a copy by this message.
pub(super) fn reader(incoming: &Incoming) -> Option<RcptTo> {
    let is_apart = incoming.choices.sender.is_some() && !incoming.choices.is_copy;
    copied_to(incoming).filter(|_| !is_apart)
}

impl Reception<'_> {
    /// Does somebody get a copy of this message as one of its own?
    pub(crate) fn is_copied_apart(&self, mut incoming: Incoming) -> bool {
        if incoming.choices.sender.is_none() || incoming.settings.bcc.is_none() {
            return false;
        }
        self.complete(&mut incoming);
        forward(self.config, &mut incoming.recipients);
        copied_to(&incoming).is_some()
    }
}

/// The address of `bcc`, if that is nobody who gets the message anyway. The sender hears nothing of what
/// becomes of the copy.
fn copied_to(incoming: &Incoming) -> Option<RcptTo> {
    let to = Address::parse(incoming.settings.bcc.as_ref()?).ok()?;
    let mailbox = to.mailbox();
    let is_there = incoming.recipients.iter().any(|rcpt| rcpt.address.mailbox() == mailbox);
    (!is_there).then_some(RcptTo { address: to, notify: Notify::Never, orcpt: None })
}
