//! Decodes why Convoy itself has decided an outcome. An [`Outcome`] has only text for that, in its
//! released shape and in the queue, so these phrases must not change.

use std::net::IpAddr;

use convoy_message::Outcome;
use convoy_schema::text_codec::{WAVE_HELD, WAVE_UNTRIED, is_suppression_reply};

pub(super) const QUEUE_BOUNCED: &str = "queue bounced";
/// The text that PowerMTA's accounting records use for a nonexistent domain.
pub(super) const NO_SUCH_DOMAIN: &str = "no such domain";
/// The reason for a message of which no intact copy exists.
pub(super) const BODY_LOST: &str = "message body is damaged in the spool";
/// The reason for a message of which another replica may have an intact copy.
pub(super) const BODY_UNAVAILABLE: &str =
    "message body is damaged on this node; waiting for another replica";
pub(crate) const HAS_DISABLED: &str = "this message has already taken ";
pub(crate) const WAVE_RECHECK: &str = "retried once in case of a wave of refusals";
pub(crate) const WAVE_UNJUDGED: &str = "the check for a wave of refusals is unavailable";
pub(crate) const WAVE_EXPIRED: &str = "a wave of refusals has reached its longest duration";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reason {
    Suppressed,
    /// A server's reply to another message has bounced the whole queue.
    QueueBounced,
    NoSuchDomain,
    BodyDamaged,
    /// The message has disabled this source address, and may disable no other.
    HasDisabled(IpAddr),
    /// The refusal belongs to an active wave.
    WaveHeld,
    /// The first attempt waits, because the provider refuses all mail.
    WaveUntried,
    /// The refusal may belong to a wave, and is deferred once.
    WaveRecheck,
    /// The history or the leader of the meta group has not answered.
    WaveUnjudged,
    /// The refusal belongs to an expired wave.
    WaveExpired,
}

impl Reason {
    /// Whether an outcome is due to a wave of refusals, and so says nothing about the mail.
    pub(crate) fn is_wave(outcome: &Outcome) -> bool {
        matches!(
            Self::of(outcome),
            Some(
                Self::WaveHeld
                    | Self::WaveUntried
                    | Self::WaveRecheck
                    | Self::WaveUnjudged
                    | Self::WaveExpired
            )
        )
    }

    pub(crate) fn of(Outcome { status, reply, reason, mta, .. }: &Outcome) -> Option<Self> {
        Some(match reason.as_str() {
            _ if mta.is_empty() && is_suppression_reply(reply) => Self::Suppressed,
            NO_SUCH_DOMAIN if (status.1, status.2) == (1, 2) => Self::NoSuchDomain,
            BODY_LOST | BODY_UNAVAILABLE if reply.is_empty() => Self::BodyDamaged,
            WAVE_HELD => Self::WaveHeld,
            WAVE_UNTRIED => Self::WaveUntried,
            WAVE_RECHECK => Self::WaveRecheck,
            WAVE_UNJUDGED => Self::WaveUnjudged,
            WAVE_EXPIRED => Self::WaveExpired,
            _ if !reply.is_empty() && reason.starts_with(QUEUE_BOUNCED) => Self::QueueBounced,
            _ => Self::HasDisabled(
                reason.strip_prefix(HAS_DISABLED)?.split(' ').next()?.parse().ok()?,
            ),
        })
    }
}

#[cfg(test)]
mod tests {
    use convoy_message::{Class, Status};

    use super::*;

    #[test]
    fn stored_reasons_are_decoded_and_a_server_cannot_imitate_them() {
        let of = |reply: &str, reason: &str, mta: &str| {
            let [reply, reason, mta] = [reply, reason, mta].map(str::to_owned);
            Reason::of(&Outcome {
                class: Class::Bounced,
                status: Status(5, 1, 2),
                reply,
                reason,
                mta,
            })
        };
        let disabled = Reason::HasDisabled("::1".parse().unwrap());
        for (reply, reason, expected) in [
            ("550 5.7.1 recipient is in suppression list \"a\": <a@b>", "", Reason::Suppressed),
            ("550 no", "queue bounced by smtp-pattern-list a", Reason::QueueBounced),
            ("", "no such domain", Reason::NoSuchDomain),
            ("", "message body is damaged in the spool", Reason::BodyDamaged),
            ("550 no", "this message has already taken ::1 out of use", disabled),
        ] {
            assert_eq!(of(reply, reason, ""), Some(expected));
            assert_eq!(of(&format!("{reply}{reason}"), "", "mx.example"), None);
        }
    }
}
