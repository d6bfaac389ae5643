//! Decides what circuit breakers count of an outcome.
//!
//! Only a remote server's final answer for a recipient counts, and the absence of its domain.
//! Expiry, deletion, suppression and faults on our side say nothing about the sender's list.

use convoy_config::model::circuit_breakers::harm_of;
use convoy_message::signal::{Harm, Signal};
use convoy_message::{Class, Outcome};
use convoy_state::model::OpenRecipient;

use super::attempt::{Attempt, stage};
use super::classify::QUEUE_BOUNCED;
use super::hard_bounce::is_bad_domain;

pub(super) fn of(
    attempt: &Attempt<'_>,
    waiting: &OpenRecipient,
    outcome: &Outcome,
) -> Option<Signal> {
    if !attempt.feeds_breakers {
        return None;
    }
    let Outcome { class, status, reply, reason, mta } = outcome;
    // Local rejections have a reply too, but no host.
    let is_remote = attempt.path.dlv_type == "smtp" && !mta.is_empty();
    match class {
        Class::Deferred => None,
        Class::Delivered => is_remote.then_some(Signal::Result(None)),
        Class::Bounced if reply.is_empty() => is_bad_domain(attempt, waiting, outcome)
            .then_some(Signal::Result(Some(Harm::HardBounce))),
        Class::Bounced => {
            let is_rejection = reply.starts_with('5') && status.0 == 5;
            (is_remote && is_rejection && !reason.starts_with(QUEUE_BOUNCED)).then(|| {
                let stage = stage(attempt.stored, waiting, outcome);
                Signal::Result(harm_of(&format!("{status};smtp;{reply}"), stage))
            })
        }
    }
}
