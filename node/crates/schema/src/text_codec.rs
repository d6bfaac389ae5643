//! Decodes the facts that stored rows and released types carry only as text. The phrases are a
//! format that older nodes and replicas use too, so they must not change. A new fact gets a field.

use crate::admin::{ClusterMember, EventKind, QueueEvent};
use crate::objects::Action;

/// Precedes the list's name in the reply for a suppressed recipient.
pub const SUPPRESSED: &str = "recipient is in suppression list \"";
/// The reason for a recipient that an administrator has deleted.
pub const DELETED: &str = "deleted by administrator";
/// Precedes a reply that was given for another message, and has bounced its whole queue.
pub const BOUNCE_QUEUE: &str = "bounce-queue;";
/// Begins the reason for deferring mail that cannot be signed.
pub const UNSIGNED: &str = "not sent without a DKIM signature";
/// Separates the failure from the host in the event for a failed connection.
pub const WHILE_CONNECTING: &str = " while connecting to ";
/// Begins the error for an unusable source address.
pub const NO_SOURCE: &str = "cannot send from";
/// Separates a finding's evidence from its next step, where both are one text.
pub const NEXT_STEP: &str = "; next: ";
/// Begins the reason of a member that is starting.
pub const STILL_STARTING: &str = "it is still starting";

/// Whether a member that does not answer is starting. An older node says so only in the reason.
pub fn is_starting(member: &ClusterMember) -> bool {
    member.starting.unwrap_or_else(|| member.unreachable.starts_with(STILL_STARTING))
}

/// Whether `reply` is the one with which Convoy bounces a suppressed recipient.
pub fn is_suppression_reply(reply: &str) -> bool {
    reply.strip_prefix("550 5.7.1 ").is_some_and(|text| text.starts_with(SUPPRESSED))
}

/// Why Convoy itself has failed or deferred a recipient.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OwnFailure {
    Suppressed,
    Deleted,
    QueueBounced,
    Unsigned,
}

impl OwnFailure {
    /// Decodes a record's `dsnDiag`. Replicas store the result, so every release must agree on it.
    pub fn of_diagnostic(text: &str) -> Option<Self> {
        match text.strip_prefix("x-pmta;") {
            Some(DELETED) => Some(Self::Deleted),
            _ => text.contains(SUPPRESSED).then_some(Self::Suppressed),
        }
    }

    /// Decodes the text of a message's or a queue's event.
    pub fn of_event(text: &str) -> Option<Self> {
        match text {
            _ if is_suppression_reply(text) => Some(Self::Suppressed),
            _ if text.ends_with(DELETED) => Some(Self::Deleted),
            _ if text.starts_with(BOUNCE_QUEUE) => Some(Self::QueueBounced),
            _ => text.contains(UNSIGNED).then_some(Self::Unsigned),
        }
    }
}

/// A queue event about a failure of a recipient or of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FailureEvent<'a> {
    pub recipient: Option<&'a str>,
    /// The reply or the reason, without the recipient before it or the host after it.
    pub what: &'a str,
}

impl<'a> FailureEvent<'a> {
    pub fn of(event: &'a QueueEvent) -> Option<Self> {
        match event.kind() {
            EventKind::RecipientEvent => Self::of_recipient(&event.text),
            EventKind::QueueEvent => {
                Some(Self { recipient: None, what: event.text.rsplit_once(WHILE_CONNECTING)?.0 })
            }
            EventKind::ModeEvent | EventKind::Unspecified => None,
        }
    }

    /// Decodes `ADDRESS: WHAT`. A quoted local part may contain the separator.
    fn of_recipient(text: &'a str) -> Option<Self> {
        let quoted = text.find("\"@").filter(|_| text.starts_with('"')).unwrap_or(0);
        let end = quoted + text[quoted..].find(": ")?;
        Some(Self { recipient: Some(&text[..end]), what: &text[end + 2..] })
    }
}

/// The tenant that a logged command names, or `""`. Every release must agree on it, because it
/// decides which rows a replica erases.
pub fn tenant_of(action: &Action) -> &str {
    action.command.split(' ').skip_while(|word| *word != "--tenant").nth(1).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn diagnostics_are_decoded_as_released_replicas_decode_them() {
        let (deleted, listed) = ("deleted by administrator", "recipient is in suppression list \"");
        let parts = ["", "x-pmta;", "smtp;550 5.7.1 ", " ", deleted, listed];
        for n in 0..6 * 6 * 6 {
            let text = [n % 6, n / 6 % 6, n / 36].map(|at| parts[at]).concat();
            let found = OwnFailure::of_diagnostic(&text);
            assert_eq!(found == Some(OwnFailure::Deleted), text == format!("x-pmta;{deleted}"));
            assert_eq!(found == Some(OwnFailure::Suppressed), text.contains(listed));
        }
    }

    #[test]
    fn a_recipient_is_separated_from_its_reply() {
        for address in ["a@b.example", "postmaster", "\"a: b\"@c.example", "ä@[IPv6:::1]"] {
            for what in ["452 full: later", "550 \"x\"@y.example: no", ""] {
                let expected = FailureEvent { recipient: Some(address), what };
                assert_eq!(
                    FailureEvent::of_recipient(&format!("{address}: {what}")),
                    Some(expected)
                );
            }
        }
    }
}
