//! Decides whether a bounce adds its recipient to a suppression list (`suppress-hard-bounces`).

use convoy_config::model::learning::is_domain_bounce;
use convoy_message::learning::Learned;
use convoy_message::signal::Harm;
use convoy_message::{Class, Origin, Outcome, Status};
use convoy_state::model::OpenRecipient;

use super::attempt::{Attempt, stage};
use super::reason_codec::Reason;

/// The status of a domain with a null MX (RFC 7505).
const NULL_MX: Status = Status(5, 1, 10);

/// The entry for a recipient whose outcome shows that its address is unusable.
pub(super) fn learned(
    attempt: &Attempt<'_>,
    waiting: &OpenRecipient,
    outcome: &Outcome,
) -> Option<Box<Learned>> {
    let Attempt { stored, learns, .. } = *attempt;
    // A DSN goes to an address that the sender chose freely and that belongs to no tenant's list.
    if !learns || outcome.class != Class::Bounced || stored.envelope.origin == Origin::Internal {
        return None;
    }
    let recipient = stored.recipient(waiting.recipient);
    let Outcome { status, reply, reason, .. } = outcome;
    let tenant = stored.envelope.tenant.as_deref().unwrap_or_default();
    let address = || recipient.address.to_string();
    if reply.is_empty() {
        let is_evidence = is_bad_domain(attempt, waiting, outcome);
        return is_evidence.then(|| Learned::domain_bounce(tenant, &address(), reason));
    }
    if attempt.path.dlv_type != "smtp" || !reply.starts_with('5') {
        return None;
    }
    let (text, stage) = (format!("{status};smtp;{reply}"), stage(stored, waiting, outcome));
    let echoes = attempt.echoes(waiting, outcome);
    if attempt.config.harm_of(&text, stage, &echoes) != Some(Harm::HardBounce) {
        return None;
    }
    if is_domain_bounce(&text, stage, &echoes) {
        return Some(Learned::domain_bounce(tenant, &address(), reply));
    }
    Some(Learned::bounce(tenant, &address(), reply))
}

/// Whether a bounce without a reply is due to a DNS answer for the recipient's own domain.
pub(super) fn is_bad_domain(
    attempt: &Attempt<'_>,
    waiting: &OpenRecipient,
    outcome: &Outcome,
) -> bool {
    let recipient = attempt.stored.recipient(waiting.recipient);
    (outcome.status == NULL_MX || Reason::of(outcome) == Some(Reason::NoSuchDomain))
        && attempt.settings.smtp_hosts.is_empty()
        && recipient.queue.domain == recipient.address.domain_key()
}
