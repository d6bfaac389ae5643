//! Classifies a permanent failure by whether it shows that the recipient's address is dead.
//!
//! Applications stop mailing a contact after a hard bounce, so a block or an expiry must not look
//! like one. All webhook formats take that decision from here.

use convoy_proto::events::{EventType, MessageEvent, OwnFailure};

/// How the diagnostic in one of Convoy's own DSNs begins, if no server has replied.
const OWN_DSN: &str = "x-convoy;";

/// Why a recipient has failed permanently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Failure {
    /// The mailbox or its domain does not exist.
    Dead,
    /// The recipient is in a suppression list, because of a hard bounce or for another reason.
    Suppressed { is_dead: bool },
    /// The receiver has refused this message permanently, for another reason than the address.
    Refused,
    /// The message has expired, or could not reach the receiver.
    Undelivered,
    /// The sending side has given the message up: a deletion, a local rule or a local fault.
    Own,
}

impl Failure {
    /// `None` if the event is not a final failure.
    pub(super) fn of(event: &MessageEvent) -> Option<Self> {
        let (kind, reply) = (event.r#type(), event.reply.as_str());
        if !matches!(kind, EventType::Bounce | EventType::OutOfBand | EventType::PolicyRejection) {
            return None;
        }
        match event.own_failure() {
            OwnFailure::SuppressedAfterBounce => return Some(Self::Suppressed { is_dead: true }),
            OwnFailure::Deleted | OwnFailure::QueueBounced => return Some(Self::Own),
            OwnFailure::Unspecified if kind != EventType::PolicyRejection => {}
            OwnFailure::Suppressed | OwnFailure::Unspecified => {
                return Some(Self::Suppressed { is_dead: false });
            }
        }
        let is_local = match kind {
            EventType::OutOfBand => {
                reply.get(..OWN_DSN.len()).is_some_and(|it| it.eq_ignore_ascii_case(OWN_DSN))
            }
            _ => reply_code(reply).is_none(),
        };
        Some(match event.bounce_category.as_str() {
            // An expired message keeps the status and the category of its last deferral.
            _ if event.status.starts_with('4') => Self::Undelivered,
            // Without a reply, only DNS and a pipe's program can know that an address is dead.
            "bad-mailbox" | "inactive-mailbox" | "bad-domain"
                if !is_local || event.status.starts_with("5.1.") =>
            {
                Self::Dead
            }
            _ if !is_local && !reply.starts_with('4') => Self::Refused,
            "routing-errors" | "no-answer-from-host" | "bad-connection" => Self::Undelivered,
            _ if !is_local || is_too_large(event) => Self::Undelivered,
            _ => Self::Own,
        })
    }

    pub(super) const fn is_hard(self) -> bool {
        matches!(self, Self::Dead | Self::Suppressed { is_dead: true })
    }
}

/// The code with which a server's reply begins.
pub(super) fn reply_code(reply: &str) -> Option<&str> {
    reply.get(..3).filter(|code| code.bytes().all(|byte| byte.is_ascii_digit()))
}

pub(super) fn is_too_large(event: &MessageEvent) -> bool {
    matches!(event.status.as_str(), "5.2.3" | "5.3.4")
}
