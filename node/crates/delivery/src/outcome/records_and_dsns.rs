//! Builds the delivery results that an attempt commits to the queue, with their accounting records
//! and DSNs (RFC 3461 5 and 6).

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_base::id::{DEFAULT_VMTA, MessageId, QueueName};
use convoy_config::{Config, DomainSettings};
use convoy_message::address::{Address, ReversePath};
use convoy_message::dsn::{self, Dsn, DsnRecipient, DsnTemplates, Kind};
use convoy_message::{
    BodyType, Class, Envelope, Notify, Origin, Outcome, Recipient, RecordType, RequireTls, Ret,
};
use convoy_state::excerpt::Excerpt;
use convoy_state::model::{OpenRecipient, RecipientResult, Submission};

use super::classify;
use super::record::Attempt;
use super::results::{AttemptResults, Pending};
use super::retry::{self, Next, greylisting};

/// The result of an attempt for one recipient.
#[derive(Clone, Debug)]
pub(crate) struct RecipientOutcome<'a> {
    pub(crate) waiting: &'a OpenRecipient,
    pub(crate) outcome: Outcome,
    /// Whether this counts as an attempt, which requires that a transaction was tried for the
    /// recipient.
    pub(crate) counts: bool,
}

/// The reports of an attempt: one per kind of DSN, split further where they would be too large.
/// `jitter` is between 0 and 1.
pub(crate) fn reports<'a>(
    attempt: &Attempt<'a>,
    tried: Vec<RecipientOutcome<'a>>,
    jitter: f64,
) -> AttemptResults<'a> {
    let pending = |tried: RecipientOutcome<'a>| {
        let row_for = Some(tried.waiting);
        let result = result(attempt, tried, jitter);
        Pending { dsn: dsn_kind(attempt, &result), result, row_for }
    };
    AttemptResults::new(attempt, tried.into_iter().map(pending).collect())
}

/// The single `bcc-upon-delivery` copy for all recipients that the attempt delivered to. There is
/// no copy of locally generated mail, such as other copies, or if the BCC address was the only
/// recipient delivered.
pub(crate) fn bcc_copy(attempt: &Attempt<'_>, results: &[RecipientResult]) -> Option<Submission> {
    let envelope = &attempt.stored.envelope;
    // The address was validated when the configuration was loaded.
    let to = Address::parse(attempt.settings.bcc_upon_delivery.as_deref()?).ok()?;
    let mailbox = to.mailbox();
    let is_another = |result: &RecipientResult| {
        let address = &attempt.stored.recipient(result.recipient).address;
        result.outcome.class == Class::Delivered && address.mailbox() != mailbox
    };
    let is_due = envelope.origin != Origin::Internal && results.iter().any(is_another);
    is_due.then(|| copy(attempt, &to))
}

/// A copy of the message addressed to `to`. It generates no DSNs, since the original sender does
/// not know about it.
fn copy(attempt: &Attempt<'_>, to: &Address) -> Submission {
    let Attempt { config, stored: Excerpt { envelope, .. }, body, now, .. } = *attempt;
    let id = MessageId::new(now, rand::random());
    let own = internal_envelope(config, to, id, &Bytes::new(), now);
    let envelope = Envelope {
        size_bytes: body.len() as u64,
        body_type: envelope.body_type,
        smtputf8: envelope.smtputf8 || own.smtputf8,
        require_tls: dsn_require_tls(envelope.require_tls),
        dated_when_sent: envelope.dated_when_sent,
        tenant: envelope.tenant.clone(),
        transactional: envelope.transactional,
        ..own
    };
    Submission { envelope, body: body.clone(), records: vec![] }
}

/// Whether any accounting file logs message header fields in delivery, bounce or deferral records.
pub(crate) fn needs_headers(config: &Config) -> bool {
    let kinds = [RecordType::Delivery, RecordType::Bounce, RecordType::Transient];
    kinds.into_iter().any(|kind| !config.accounting_headers(kind).is_empty())
}

/// The result for one recipient, still without its accounting record. A deferral becomes a bounce
/// if the message has expired.
fn result(attempt: &Attempt<'_>, tried: RecipientOutcome<'_>, jitter: f64) -> RecipientResult {
    let RecipientOutcome { waiting, mut outcome, counts } = tried;
    let mut next_due = attempt.now;
    if outcome.class == Class::Deferred {
        let attempts = waiting.attempts.saturating_add(u32::from(counts));
        let envelope = &attempt.stored.envelope;
        let end = retry::expires_at(attempt.settings, envelope);
        let limits = (end, envelope.schedule.as_deref());
        match retry::recipient(attempt.settings, attempt.now, limits, attempts, jitter) {
            Next::Retry(at) => {
                next_due = greylisting::retry_time(attempt, waiting, &outcome, at).min(end);
            }
            Next::Expired => outcome = classify::expired(Some(&outcome)),
        }
    }
    RecipientResult {
        recipient: waiting.recipient,
        record: None,
        outcome,
        next_due,
        counts_as_attempt: counts,
        moved_to: None,
    }
}

/// Whether DSNs may be sent to the message's sender.
fn may_send_dsn(attempt: &Attempt<'_>) -> bool {
    let envelope = &attempt.stored.envelope;
    // Send no DSN to an address that only this server's own bounce processor reads. It would just
    // create a second accounting record for the same delivery.
    let would_end =
        |to: &Address| attempt.config.processors.end_notices_to(to.local(), &to.domain_key());
    let wants = |to: &Address| settings_of(attempt.config, to).deliver_local_dsn;
    let sender = envelope.sender.address().filter(|_| !envelope.suppress_dsn);
    sender.is_some_and(|to| !would_end(to) && wants(to))
}

/// The settings of the sender's domain.
fn settings_of(config: &Config, sender: &Address) -> Arc<DomainSettings> {
    config.queue(&sender.domain_key(), DEFAULT_VMTA)
}

/// The kind of DSN that a result triggers, if any.
pub(crate) fn dsn_kind(attempt: &Attempt<'_>, result: &RecipientResult) -> Option<Kind> {
    let notify = attempt.stored.recipient(result.recipient).notify;
    let kind = match result.outcome.class {
        Class::Bounced if notify.failure() => Kind::Failure,
        Class::Delivered if notify.success() && !attempt.path.passes_dsn => Kind::Success,
        Class::Deferred if notify.delay() && is_delay_dsn_due(attempt, result.next_due) => {
            Kind::Delay
        }
        Class::Bounced | Class::Delivered | Class::Deferred => return None,
    };
    may_send_dsn(attempt).then_some(kind)
}

/// Builds delay DSNs for those of `recipients` that requested them. No attempt is counted, and
/// their due times do not change.
pub(crate) fn delay_dsns<'a>(
    attempt: &Attempt<'a>,
    recipients: &[u16],
    outcome: &Outcome,
) -> AttemptResults<'a> {
    let waiting = &attempt.stored.waiting;
    let asks = |waiting: &&OpenRecipient| {
        let number = waiting.recipient;
        recipients.contains(&number) && attempt.stored.recipient(number).notify.delay()
    };
    let result = |waiting: &OpenRecipient| RecipientResult {
        recipient: waiting.recipient,
        outcome: outcome.clone(),
        next_due: waiting.due,
        counts_as_attempt: false,
        moved_to: None,
        record: None,
    };
    let pending =
        |waiting| Pending { result: result(waiting), row_for: None, dsn: Some(Kind::Delay) };
    let notified =
        may_send_dsn(attempt).then(|| waiting.iter().filter(asks).map(pending).collect());
    AttemptResults::new(attempt, notified.unwrap_or_default())
}

/// Whether the message's age crosses a multiple of the delay interval before the next attempt. This
/// yields one DSN per interval without storing which were sent.
fn is_delay_dsn_due(attempt: &Attempt<'_>, next_due: Timestamp) -> bool {
    let Some(interval) = attempt.settings.notify_of_delay_every else { return false };
    let received_at = attempt.stored.envelope.received_at;
    let intervals = |at: Timestamp| at.since(received_at).as_millis() / interval.as_millis();
    intervals(attempt.now) < intervals(next_due)
}

/// Builds the DSN of the given kind for `results`.
pub(crate) fn build_dsn(
    attempt: &Attempt<'_>,
    kind: Kind,
    results: &[RecipientResult],
) -> Option<Submission> {
    let Attempt { config, settings, stored, body, path, now, .. } = *attempt;
    let sender = stored.envelope.sender.address()?;
    let id = MessageId::new(now, rand::random());
    let outcomes: Vec<_> =
        results.iter().map(|one| outcome_for_sender(settings, &one.outcome)).collect();
    let reported = results.iter().zip(&outcomes).map(|(result, outcome)| DsnRecipient {
        recipient: stored.position(result.recipient),
        outcome,
        final_delivery: path.is_final,
    });
    let words = &config.server.failure_notice;
    let text = dsn::compose(&Dsn {
        kind,
        id,
        envelope: &stored.envelope,
        reported: reported.collect(),
        original: body,
        host_name: &config.server.host_name,
        from: config.server.dsn_from.as_deref(),
        default_return: Ret::Headers,
        at: now,
        give_up_at: (kind == Kind::Delay).then(|| retry::expires_at(settings, &stored.envelope)),
        wording: DsnTemplates {
            from: words.from.as_deref(),
            subject: words.subject.as_deref(),
            body: words.body.as_deref(),
            retry_after: settings.retry_after.first().copied().unwrap_or_default(),
            bounce_after: settings.bounce_after,
        },
        is_plain: settings_of(config, sender).plain_notices,
    });
    let body = Bytes::from(text);
    Some(Submission {
        envelope: Envelope {
            require_tls: dsn_require_tls(stored.envelope.require_tls),
            ..internal_envelope(config, sender, id, &body, now)
        },
        body,
        records: vec![],
    })
}

/// The outcome as shown to the sender, after applying `replace-smtp-421-service-response`.
fn outcome_for_sender<'a>(settings: &DomainSettings, outcome: &'a Outcome) -> Cow<'a, Outcome> {
    if !settings.replace_smtp_421_service_response || !outcome.reply.starts_with("421") {
        return Cow::Borrowed(outcome);
    }
    Cow::Owned(Outcome { reply: "421 service unavailable".to_owned(), ..outcome.clone() })
}

/// The envelope of a locally generated message to one address.
pub(crate) fn internal_envelope(
    config: &Config,
    to: &Address,
    id: MessageId,
    body: &Bytes,
    now: Timestamp,
) -> Envelope {
    let domain = config.queue_domain(&to.domain_key(), DEFAULT_VMTA);
    let recipient = Recipient {
        address: to.clone(),
        notify: Notify::Never,
        orcpt: None,
        priority: None,
        queue: QueueName { domain, vmta: DEFAULT_VMTA.to_owned() },
    };
    let body_type = if body.is_ascii() { BodyType::SevenBit } else { BodyType::EightBitMime };
    Envelope {
        size_bytes: body.len() as u64,
        body_type,
        smtputf8: !to.is_ascii(),
        suppress_dsn: true,
        ..Envelope::new(id, now, ReversePath::Null, vec![recipient])
    }
}

/// The TLS requirement of a DSN. A DSN reveals details of its message and so inherits REQUIRETLS
/// (RFC 8689 5). `TLS-Required: no` is not inherited, because it says nothing about the return
/// path.
const fn dsn_require_tls(message: RequireTls) -> RequireTls {
    match message {
        RequireTls::Required => RequireTls::Required,
        RequireTls::Unasked | RequireTls::NotRequired => RequireTls::Unasked,
    }
}

#[cfg(test)]
mod tests;
