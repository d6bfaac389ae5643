//! Builds the mail that an attempt generates: DSNs (RFC 3461 5 and 6), and the copy for
//! `bcc-upon-delivery`.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_base::id::{DEFAULT_VMTA, MessageId, QueueName};
use convoy_config::{Config, DomainSettings};
use convoy_message::address::{Address, ReversePath};
use convoy_message::dsn::{self, Dsn, DsnRecipient, DsnTemplates, Kind};
use convoy_message::{
    BodyType, Class, Envelope, Notify, Origin, Outcome, Reason, Recipient, RequireTls, Ret,
};
use convoy_proto::objects::Tenant;
use convoy_state::model::{Excerpt, RecipientResult, Submission};

use super::attempt::Attempt;
use super::{dsn_route, retry};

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
        is_trusted: envelope.is_trusted,
        ..own
    };
    Submission::new(envelope, body.clone())
}

/// Whether DSNs may be sent to the message's sender.
pub(super) fn may_send_dsn(attempt: &Attempt<'_>) -> bool {
    let envelope = &attempt.stored.envelope;
    // Send no DSN to an address that only this server's own bounce processor reads. It would just
    // create a second accounting record for the same delivery.
    let would_end = |to: &Address| {
        attempt.directory.is_return_path(to)
            || attempt.config.processors.end_notices_to(to.local(), &to.domain_key())
    };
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
        Class::Bounced if is_silently_suppressed(attempt, result) => return None,
        Class::Bounced if notify.failure() => Kind::Failure,
        Class::Delivered if notify.success() && !attempt.path.passes_dsn => Kind::Success,
        Class::Deferred if notify.delay() && is_delay_dsn_due(attempt, result.next_due) => {
            Kind::Delay
        }
        Class::Bounced | Class::Delivered | Class::Deferred => return None,
    };
    may_send_dsn(attempt).then_some(kind)
}

/// Whether a result is the bounce of a suppressed recipient, and no DSN is wanted for those.
fn is_silently_suppressed(attempt: &Attempt<'_>, result: &RecipientResult) -> bool {
    if !matches!(result.reason, Some(Reason::Suppressed | Reason::SuppressedAfterBounce)) {
        return false;
    }
    let tenant = attempt.stored.envelope.tenant.as_deref();
    let own = tenant.and_then(|name| attempt.directory.tenant_options(name).dsn_for_suppressed);
    !own.unwrap_or(attempt.config.esp.dsn_for_suppressed)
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
    let outcomes: Vec<_> = results.iter().map(|one| outcome_for_sender(attempt, one)).collect();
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
        // Anyone can give a third party as the sender, who would get the text with our signature.
        original: if stored.envelope.is_trusted { body } else { &[] },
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
    let mut envelope = Envelope {
        require_tls: dsn_require_tls(stored.envelope.require_tls),
        ..internal_envelope(config, sender, id, &body, now)
    };
    if let Some((tenant, first)) = stored.envelope.tenant.as_ref().zip(results.first()) {
        let tenant = attempt.directory.get::<Tenant>(tenant);
        let allowed = tenant.as_ref().map(|tenant| tenant.value.vmtas.as_slice());
        let own = &stored.recipient(first.recipient).queue.vmta;
        let (vmta, pool) = dsn_route::choose(config, allowed, own, rand::random::<u16>().into());
        let domain = config.queue_domain(&sender.domain_key(), vmta);
        envelope.recipients[0].queue = QueueName { domain, vmta: vmta.to_owned() };
        envelope.vmta_pool = pool.map(str::to_owned);
    }
    Some(Submission::new(envelope, body))
}

/// The outcome as shown to the sender, after applying `replace-smtp-421-service-response`.
fn outcome_for_sender<'a>(
    Attempt { settings, stored, .. }: &Attempt<'_>,
    result: &'a RecipientResult,
) -> Cow<'a, Outcome> {
    let outcome = &result.outcome;
    // The response may be that of an internal server or program.
    if !stored.envelope.is_trusted {
        let [reply, reason, mta] = <[String; 3]>::default();
        return Cow::Owned(Outcome { reply, reason, mta, ..*outcome });
    }
    // A bounce processor that matches text would bar the address for the reply of a wave.
    if result.reason.is_some_and(Reason::is_wave) {
        return Cow::Owned(Outcome { reply: String::new(), ..outcome.clone() });
    }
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
        is_archive: false,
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
