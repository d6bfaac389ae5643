//! Parses Convoy's own messages, where stored data and released types carry a fact only as text.
//!
//! Older nodes write and match the same phrases, so they must not change. New code should pass a
//! fact in a field instead.

use std::fmt::Display;

use crate::admin::{ClusterMember, EventKind, QueueEvent};
use crate::events::{EventType, MessageEvent, OwnFailure};
use crate::objects::Action;

/// Precedes the list's name in the reply for a suppressed recipient.
const SUPPRESSED: &str = "recipient is in suppression list \"";
/// The reason for a recipient that an administrator has deleted.
pub const DELETED: &str = "deleted by administrator";
/// Precedes a reply that was given for another message, and has bounced its whole queue.
pub const BOUNCE_QUEUE: &str = "bounce-queue;";
/// Begins the reason for deferring mail that cannot be signed.
const UNSIGNED: &str = "not sent without a DKIM signature";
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

/// Decodes `dsnDiag` of a bounce. `destination` is its `dlvDestinationIp`, which tells a server's
/// reply from Convoy's own. Replicas store the result, so every release must agree on it.
pub fn own_failure(diagnostic: &str, destination: &str) -> OwnFailure {
    match diagnostic.strip_prefix("x-pmta;") {
        Some(DELETED) => OwnFailure::Deleted,
        _ if destination.is_empty() && diagnostic.contains(SUPPRESSED) => OwnFailure::Suppressed,
        _ => OwnFailure::Unspecified,
    }
}

/// Fills in `own_failure` of an event that was stored or sent without it.
pub fn complete_event(event: &mut MessageEvent) {
    let reply = event.reply.as_str();
    let found = match event.r#type() {
        _ if event.own_failure() != OwnFailure::Unspecified => return,
        kind if kind == EventType::PolicyRejection || is_suppression_reply(reply) => {
            // The source of the entry follows the address.
            match reply.split_once("> (").and_then(|(_, rest)| rest.split([':', ')']).next()) {
                Some("bounce" | "domain-bounce") => OwnFailure::SuppressedAfterBounce,
                _ => OwnFailure::Suppressed,
            }
        }
        EventType::Bounce if reply == DELETED => OwnFailure::Deleted,
        EventType::Bounce if reply.starts_with(BOUNCE_QUEUE) => OwnFailure::QueueBounced,
        _ => return,
    };
    event.set_own_failure(found);
}

/// Whether a queue's event or error is about mail that cannot be signed.
pub fn is_unsigned(text: &str) -> bool {
    text.contains(UNSIGNED)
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

/// The reply and the rule in the reason of a back-off or a disabled address, if a reply caused it.
pub fn quoted_reply(reason: &str) -> Option<(&str, &str)> {
    reason.strip_prefix('"')?.split_once("\" from ")
}

/// Ends the reason of a source address that this message has disabled.
pub fn culprit_suffix(message: impl Display) -> String {
    format!(", for message {message}")
}

/// Whether `reason` ends in the [`culprit_suffix`] of this message.
pub fn names_culprit(reason: &str, message: impl Display) -> bool {
    reason.ends_with(&culprit_suffix(message))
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
    fn diagnostics_are_decoded_as_simple_replicas_decode_them() {
        let (deleted, listed) = ("deleted by administrator", "recipient is in suppression list \"");
        let parts = ["", "x-pmta;", "smtp;550 5.7.1 ", " ", deleted, listed];
        for n in 0..6 * 6 * 6 {
            let text = [n % 6, n / 6 % 6, n / 36].map(|at| parts[at]).concat();
            let found = own_failure(&text, "");
            assert_eq!(found == OwnFailure::Deleted, text == format!("x-pmta;{deleted}"));
            assert_eq!(found == OwnFailure::Suppressed, text.contains(listed));
            assert_ne!(own_failure(&text, "192.0.2.1"), OwnFailure::Suppressed);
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
