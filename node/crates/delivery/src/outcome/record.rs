//! Builds the accounting records of delivery attempts.

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_base::id::QueueName;
use convoy_config::model::reply_table::Echoes;
use convoy_config::settings::DeliveryType;
use convoy_config::{Config, DomainSettings};
use convoy_message::headers::Headers;
use convoy_message::{Class, Outcome, Reason, Record, RecordType, Status};
use convoy_proto::text_codec::BOUNCE_QUEUE;
use convoy_state::codec;
use convoy_state::model::OpenRecipient;

use super::attempt::{Attempt, DeliveryPath, Diagnostic};
use super::evidence;
use super::judge::{Effect, Verdict};
use crate::observe::causes;

/// Whether records of this type are written for the queue.
pub(crate) fn is_wanted(config: &Config, settings: &DomainSettings, kind: RecordType) -> bool {
    config.wants_records(kind) && !settings.disable_acct_records.contains(&kind)
}

/// Whether any accounting file logs message header fields in delivery, bounce or deferral records.
pub(crate) fn needs_headers(config: &Config) -> bool {
    let kinds = [RecordType::Delivery, RecordType::Bounce, RecordType::Transient];
    kinds.into_iter().any(|kind| !config.accounting_headers(kind).is_empty())
}

/// The accounting record type for an outcome.
const fn kind(outcome: &Outcome) -> RecordType {
    match outcome.class {
        Class::Delivered => RecordType::Delivery,
        Class::Bounced => RecordType::Bounce,
        Class::Deferred => RecordType::Transient,
    }
}

/// The encoded accounting record for one recipient, or `None` if no accounting file, history or
/// circuit breaker wants it and it adds nothing to a suppression list.
pub(crate) fn of_recipient(
    attempt: &Attempt<'_>,
    headers: Option<&Headers<'_>>,
    waiting: &OpenRecipient,
    verdict: &Verdict,
) -> Option<Bytes> {
    let Verdict { outcome, reason, .. } = verdict;
    let Attempt { config, settings, stored, body, path, now, .. } = *attempt;
    let discarded = path.dlv_type == "discard" && outcome.class == Class::Delivered;
    let kind =
        if discarded && discards_as_bounce(settings) { RecordType::Bounce } else { kind(outcome) };
    let is_unlogged = !is_wanted(config, settings, kind);
    let is_needed = !is_unlogged || attempt.keeps_history;
    if !is_needed && !attempt.learns && !attempt.feeds_breakers {
        return None;
    }
    let diagnostic = attempt.diagnostic(waiting, verdict);
    let (signal, learned) = evidence::of(attempt, waiting, verdict, diagnostic.as_ref());
    if !is_needed && learned.is_none() && signal.is_none() {
        return None;
    }
    let mut record = Record::of(kind, now, &stored.envelope, stored.position(waiting.recipient));
    (record.learned, record.signal, record.is_unlogged) = (learned, signal, is_unlogged);
    record.set_outcome(outcome);
    if path.is_final && outcome.class == Class::Delivered {
        record.dsn_action = "delivered".to_owned();
    }
    set_routing_status(&mut record, path, verdict);
    record.reason = *reason;
    if *reason == Some(Reason::QueueBounced) {
        // Marked as PowerMTA does, so that it is not mistaken for a reply about this recipient.
        record.dsn_diag = format!("x-pmta;{BOUNCE_QUEUE}reply:{}", outcome.reply);
    }
    if *reason == Some(Reason::BodyDamaged) {
        // Bypass the bounce category patterns, which could blame the address for a spool failure.
        "other".clone_into(&mut record.bounce_cat);
        record.dsn_status = format!("{} (message body damaged)", outcome.status);
    } else if reason.is_some_and(Reason::is_wave) {
        let category = if kind == RecordType::Bounce { "message-expired" } else { "other" };
        category.clone_into(&mut record.bounce_cat);
    } else if outcome.class != Class::Delivered {
        record.bounce_cat = category(config, verdict, diagnostic.as_ref()).to_owned();
    } else if kind == RecordType::Delivery {
        config.delivery_category().clone_into(&mut record.bounce_cat);
    }
    if config.server.track_time_first_attempt {
        record.first_attempt_at = waiting.first_attempt_at.or(Some(now));
    }
    fill_path(&mut record, path);
    let is_remote = path.dlv_type == "smtp" && !outcome.mta.is_empty();
    if is_remote && verdict.effect == Effect::Attempt && outcome.class != Class::Delivered {
        set_cause(&mut record, verdict);
    }
    if let Some(situation) = path.situation {
        let applied = situation.applied_to(stored.envelope.require_tls);
        applied.word().clone_into(&mut record.dlv_tls_policy);
    }
    if kind == RecordType::Delivery {
        record.dlv_size = Some(body.len() as u64);
    }
    if let Some(headers) = headers {
        record.headers = headers.values(config.accounting_headers(kind));
    }
    Some(codec::encode_record(record))
}

/// Fills in what reports count of a failed attempt, for a record that is not stored.
pub(crate) fn set_failure(record: &mut Record, config: &Config, verdict: &Verdict) {
    let diagnostic = verdict.of_reply().map(|_| Diagnostic {
        text: format!("{};smtp;{}", verdict.outcome.status, verdict.outcome.reply),
        stage: verdict.stage(),
        echoes: Echoes::default().with_addresses([&record.orig, &record.rcpt]),
    });
    record.set_outcome(&verdict.outcome);
    category(config, verdict, diagnostic.as_ref()).clone_into(&mut record.bounce_cat);
    set_cause(record, verdict);
}

fn set_cause(record: &mut Record, verdict: &Verdict) {
    let (cause, scope) = causes::reason(&verdict.outcome, verdict.of_reply());
    (record.reply_cause, record.reply_scope) = (cause.to_owned(), scope.to_owned());
}

fn discards_as_bounce(settings: &DomainSettings) -> bool {
    matches!(settings.delivery_type, DeliveryType::Discard { as_bounce: true })
}

/// Uses PowerMTA's status texts for routing failures, because programs that read the records match
/// on them.
fn set_routing_status(record: &mut Record, path: &DeliveryPath, verdict: &Verdict) {
    let Outcome { status, reply, .. } = &verdict.outcome;
    if !reply.is_empty() {
        return;
    }
    let words = match (status.1, status.2) {
        _ if verdict.reason == Some(Reason::NoSuchDomain) => {
            "bad destination system: no such domain"
        }
        (4, 4) => "unable to route: no mail hosts for domain",
        // 4.4.3 can also come from a failed SPF lookup, in which case a destination address is set.
        (4, 3) if path.destination_ip.is_empty() => "unable to route: dns lookup failure",
        _ => return,
    };
    record.dsn_status = format!("{status} ({words})");
    // Keep the diagnostic only for DNS failures, where it adds detail.
    if *status != Status(4, 4, 3) {
        record.dsn_diag.clear();
    }
}

/// The bounce category of an outcome. Patterns are matched against the status, `;` and the server's
/// reply.
///
/// If there is no reply, the patterns are first matched against the status alone, as in PowerMTA,
/// because pattern lists written for PowerMTA expect words like `refused` to come from servers. The
/// locally generated reason is included only if no pattern matches the bare status.
pub(super) fn category<'a>(
    config: &'a Config,
    verdict: &Verdict,
    diagnostic: Option<&Diagnostic>,
) -> &'a str {
    if let Some(Diagnostic { text, stage, echoes }) = diagnostic {
        return config.category(text, verdict.reading, *stage, echoes);
    }
    let Outcome { status, reason, .. } = &verdict.outcome;
    let by_status = config.bounce_category(&format!("{status};"));
    if by_status != config.bounce_category("") {
        return by_status;
    }
    config.bounce_category(&format!("{status};x-pmta;{reason}"))
}

fn fill_path(record: &mut Record, path: &DeliveryPath) {
    path.dlv_type.clone_into(&mut record.dlv_type);
    record.dlv_source_ip.clone_from(&path.source_ip);
    record.dlv_destination_ip.clone_from(&path.destination_ip);
    record.dlv_esmtp_available.clone_from(&path.esmtp);
    path.verdict.clone_into(&mut record.dlv_tls_verdict);
    if let Some(situation) = path.situation {
        situation.applied_to(situation.require).word().clone_into(&mut record.dlv_tls_policy);
    }
    path.group.clone_into(&mut record.dlv_tls_group);
    path.alignment.clone_into(&mut record.dmarc_alignment);
    if let Some(tls) = &path.tls {
        record.dlv_tls_protocol.clone_from(&tls.protocol);
        record.dlv_tls_cipher.clone_from(&tls.cipher);
    }
}

/// The `tq` record for a failure of a whole queue, or `None` if no accounting file wants it.
pub(crate) fn of_queue(
    config: &Config,
    settings: &DomainSettings,
    queue: &QueueName,
    path: &DeliveryPath,
    verdict: &Verdict,
    now: Timestamp,
) -> Option<Record> {
    let kind = RecordType::TransientQueue;
    if !is_wanted(config, settings, kind) {
        return None;
    }
    let mut record = Record::new(kind, now);
    record.set_outcome(&verdict.outcome);
    set_routing_status(&mut record, path, verdict);
    record.dsn_action.clear();
    fill_path(&mut record, path);
    record.vmta.clone_from(&queue.vmta);
    record.queue = queue.to_string();
    Some(record)
}

#[cfg(test)]
mod tests;
