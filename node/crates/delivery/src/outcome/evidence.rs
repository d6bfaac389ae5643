//! Decides whether a result counts for the circuit breakers, and whether it adds the recipient to a
//! suppression list (`suppress-hard-bounces`).
//!
//! Both should react only to bad mail or bad addresses. What counts is therefore a remote server's
//! first and final reply for a recipient, and a recipient domain that does not exist. Expiry,
//! deletion, suppression, refusals under a hold, and faults on our side do not count.

use convoy_config::model::learning::is_domain_bounce;
use convoy_config::model::reply_table::{Cause, Scope};
use convoy_message::learning::Learned;
use convoy_message::signal::{Harm, Signal};
use convoy_message::{Class, Origin, Outcome, Reason, Status};
use convoy_state::model::OpenRecipient;

use super::attempt::{Attempt, Diagnostic};
use super::judge::{Greylisting, Verdict};

/// The status of a domain with a null MX (RFC 7505).
const NULL_MX: Status = Status(5, 1, 10);

/// The signal for circuit breakers, and the entry for a suppression list.
pub(super) fn of(
    attempt: &Attempt<'_>,
    waiting: &OpenRecipient,
    verdict: &Verdict,
    diagnostic: Option<&Diagnostic>,
) -> (Option<Signal>, Option<Box<Learned>>) {
    let (envelope, recipient) =
        (&attempt.stored.envelope, attempt.stored.recipient(waiting.recipient));
    let is_excluded = verdict.reason.is_some_and(|it| it.is_wave() || it == Reason::QueueBounced);
    if is_excluded || recipient.is_archive || !(attempt.feeds_breakers || attempt.learns) {
        return (None, None);
    }
    let Outcome { class, mta, .. } = &verdict.outcome;
    // Local rejections have a reply too, but no host.
    let is_remote = attempt.path.dlv_type == "smtp" && !mta.is_empty();
    let is_first = attempt.counts_deferrals && is_first_attempt(waiting);
    let result = if is_first { Signal::FirstResult } else { Signal::Result };
    let signal = match (class, diagnostic) {
        (Class::Bounced, None) if is_bad_domain(attempt, waiting, verdict) => {
            Signal::Result(Some(Harm::HardBounce))
        }
        (Class::Delivered, _) if is_remote => result(None),
        (Class::Deferred, Some(_)) if is_remote && is_first => {
            Signal::FirstDeferral { is_harm: is_about_the_mail(verdict) }
        }
        (_, Some(diagnostic)) if is_remote && is_rejection(verdict) => {
            result(harm(verdict, diagnostic))
        }
        _ => return (None, None),
    };
    // A DSN goes to an address that the sender chose freely and that belongs to no tenant's list.
    let learns = attempt.learns && envelope.origin != Origin::Internal;
    let is_dead = matches!(
        signal,
        Signal::Result(Some(Harm::HardBounce)) | Signal::FirstResult(Some(Harm::HardBounce))
    );
    let learned = (learns && is_dead).then(|| {
        let is_of_domain =
            diagnostic.is_none_or(|it| is_domain_bounce(&it.text, it.stage, &it.echoes));
        let entry = match is_of_domain {
            true => Learned::domain_bounce,
            false if attempt.needs_confirmation => Learned::unconfirmed_bounce,
            false => Learned::bounce,
        };
        let tenant = envelope.tenant.as_deref().unwrap_or_default();
        entry(tenant, &recipient.address.to_string(), verdict.text())
    });
    (attempt.feeds_breakers.then_some(signal), learned)
}

/// Whether a 5xx reply to this message has bounced the recipient.
pub(super) fn is_rejection(verdict: &Verdict) -> bool {
    let Outcome { class, status, reply, .. } = &verdict.outcome;
    let is_own = verdict.reason != Some(Reason::QueueBounced);
    is_own && *class == Class::Bounced && reply.starts_with('5') && status.0 == 5
}

/// The harm that a rejection shows. Jobs share the address that a customer of the provider blocks.
pub(super) fn harm(verdict: &Verdict, diagnostic: &Diagnostic) -> Option<Harm> {
    let Diagnostic { text, stage, echoes } = diagnostic;
    verdict.reading.harm(text, *stage, echoes).filter(|_| !verdict.is_by_customer)
}

/// Whether a bounce without a reply is due to a DNS answer for the recipient's own domain.
fn is_bad_domain(attempt: &Attempt<'_>, waiting: &OpenRecipient, verdict: &Verdict) -> bool {
    let recipient = attempt.stored.recipient(waiting.recipient);
    (verdict.outcome.status == NULL_MX || verdict.reason == Some(Reason::NoSuchDomain))
        && attempt.settings.smtp_hosts.is_empty()
        && recipient.queue.domain == recipient.address.domain_key()
}

/// Some replies defer a recipient without counting as an attempt.
fn is_first_attempt(waiting: &OpenRecipient) -> bool {
    waiting.attempts == 0 && waiting.last.as_ref().is_none_or(|last| last.reply.is_empty())
}

/// Whether a deferral is about the sender, its message or its list. Other deferrals meet every job
/// that uses the same address, connection or server.
fn is_about_the_mail(verdict: &Verdict) -> bool {
    use Scope::{Connection, Message, RecipientDomain, SenderDomain, SourceAddress};
    let reading = verdict.reading;
    // A permanent reply that only defers is a fault on our side.
    if !reading.is_temporary
        || matches!(reading.scope, Some(Connection | RecipientDomain | SourceAddress))
    {
        return false;
    }
    match reading.cause {
        Cause::BadMailbox
        | Cause::Content
        | Cause::Policy
        | Cause::InvalidSender
        | Cause::Authentication => true,
        Cause::Rate | Cause::Reputation | Cause::Listed | Cause::Blocked => {
            matches!(reading.scope, Some(SenderDomain | Message))
        }
        // Other replies are about the server, the network or the protocol. A reason means that a
        // pattern or a local rule has decided.
        Cause::Unknown => verdict.greylisting() == Greylisting::Likely && verdict.reason.is_none(),
        Cause::Greylisting
        | Cause::MailboxFull
        | Cause::ReverseDns
        | Cause::Tls
        | Cause::Connections
        | Cause::MessagesPerConnection
        | Cause::TooManyRecipients
        | Cause::DomainsPerTransaction => false,
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use convoy_base::clock::Timestamp;
    use convoy_base::id::{DEFAULT_VMTA, Locator};
    use convoy_config::Config;
    use convoy_config::model::reply_table::Echoes;

    use super::*;
    use crate::outcome::attempt::DeliveryPath;
    use crate::testing::{GROUP, Message};

    fn outcome(class: Class, reply: &str) -> Outcome {
        let mut numbers = reply.split([' ', '.']).skip(2).map(|it| it.parse().unwrap_or_default());
        let digit = if class == Class::Bounced { 5 } else { 4 };
        let status = Status(digit, numbers.next().unwrap_or(0), numbers.next().unwrap_or(0));
        Outcome { class, status, reply: reply.into(), reason: String::new(), mta: "mx".into() }
    }

    fn signal(
        counts_deferrals: bool,
        (attempts, last): (u32, Option<&Outcome>),
        outcome: &Outcome,
    ) -> Option<Signal> {
        let config = &Config::from_text("").unwrap();
        let now = Timestamp(1_000_000_000_000);
        let message = Message { to: &["spam@x.example"], ..Message::default() };
        let stored = &message.stored(Locator { group: GROUP, index: 1, slot: 0 }, now);
        let attempt = Attempt {
            config,
            settings: &config.queue("x.example", DEFAULT_VMTA),
            directory: &Default::default(),
            stored,
            body: &Bytes::new(),
            path: &DeliveryPath { dlv_type: "smtp", ..Default::default() },
            now,
            learns: false,
            needs_confirmation: false,
            keeps_history: false,
            feeds_breakers: true,
            counts_deferrals,
        };
        let waiting = OpenRecipient { attempts, last: last.cloned(), ..stored.waiting[0].clone() };
        let echoes = Echoes::default().with_addresses(["spam@x.example".to_owned()]);
        let verdict = Verdict::recalled(config, outcome.clone(), &echoes);
        of(&attempt, &waiting, &verdict, attempt.diagnostic(&waiting, &verdict).as_ref()).0
    }

    #[test]
    fn only_a_deferral_about_the_mail_counts_against_it() {
        for (reply, is_harm) in [
            ("421 4.7.28 unusual rate of unsolicited mail from your DKIM domain", true),
            ("451 4.7.1 this message looks like spam", true),
            ("450 4.1.1 no such user", true),
            ("451 4.7.1 not now", true),
            ("451 4.7.1 greylisted", false),
            ("452 4.2.2 mailbox full", false),
            ("450 4.2.1 the user is receiving mail too quickly", false),
            ("421 4.7.0 too many connections", false),
            ("451 4.7.0 too many messages in this session", false),
            ("452 4.5.3 too many recipients", false),
            ("421 4.7.28 unusual rate of unsolicited mail from your IP address", false),
            ("450 4.7.1 Client host [192.0.2.1] blocked using Spamhaus", false),
            ("451 4.7.0 rate limit exceeded", false),
            ("451 4.3.0 <spam@x.example>: local error", false),
            ("421 4.0.0 shutting down", false),
            ("530 5.7.0 authentication required", false),
        ] {
            let found = signal(true, (0, None), &outcome(Class::Deferred, reply));
            assert_eq!(found, Some(Signal::FirstDeferral { is_harm }), "{reply}");
        }
    }

    #[test]
    fn only_the_first_attempt_is_in_the_share_of_deferrals() {
        let deferred = outcome(Class::Deferred, "451 4.7.1 not now");
        let delivered = outcome(Class::Delivered, "250 2.0.0 ok");
        let bounced = outcome(Class::Bounced, "550 5.1.1 no such user");
        let broken = outcome(Class::Deferred, "");
        for (is_on, before, outcome, expected) in [
            (true, (0, None), &delivered, Some(Signal::FirstResult(None))),
            (true, (0, Some(&broken)), &bounced, Some(Signal::FirstResult(Some(Harm::HardBounce)))),
            (true, (0, None), &broken, None),
            (true, (1, Some(&broken)), &deferred, None),
            (true, (0, Some(&deferred)), &deferred, None),
            (true, (1, Some(&deferred)), &delivered, Some(Signal::Result(None))),
            (false, (0, None), &deferred, None),
            (false, (0, None), &delivered, Some(Signal::Result(None))),
        ] {
            assert_eq!(signal(is_on, before, outcome), expected, "{is_on} {before:?} {outcome:?}");
        }
    }
}
