//! Builds the accounting records of delivery attempts.

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_base::id::QueueName;
use convoy_config::settings::DeliveryType;
use convoy_config::{Config, DomainSettings};
use convoy_message::address::Address;
use convoy_message::headers::Headers;
use convoy_message::outcome::Stage;
use convoy_message::{Class, Outcome, Record, RecordType, Status, TlsInfo};
use convoy_state::codec;
use convoy_state::excerpt::Excerpt;
use convoy_state::model::OpenRecipient;
use convoy_tls::policy::PolicyInput;

use super::classify::{NO_SUCH_DOMAIN, QUEUE_BOUNCED};
use super::{damaged_body, hard_bounce, signal};

/// The connection details of a delivery attempt.
#[derive(Clone, Debug, Default)]
pub(crate) struct DeliveryPath {
    /// The delivery type: `smtp`, `discard`, `file`, `pipe` or `http-delivery`.
    pub(crate) dlv_type: &'static str,
    /// The connection's source address. If no connection was made, this is the intended address, or
    /// `0.0.0.0` if the system would choose it, as in PowerMTA's records.
    pub(crate) source_ip: String,
    /// The server's IP address.
    pub(crate) destination_ip: String,
    /// The ESMTP extensions that the server offered, comma separated.
    pub(crate) esmtp: String,
    /// The TLS protocol and cipher, if the connection was encrypted.
    pub(crate) tls: Option<TlsInfo>,
    /// The certificate verification result, or the reason for using plaintext. Empty until known.
    pub(crate) verdict: &'static str,
    /// The inputs to the TLS policy decision. Messages on the same connection may have stricter or
    /// looser requirements.
    pub(crate) situation: Option<PolicyInput>,
    /// The TLS key exchange group.
    pub(crate) group: &'static str,
    /// The DMARC alignment of the message that was sent; empty if it is not recorded.
    pub(crate) alignment: &'static str,
    /// Whether the server supports the DSN extension and so takes over sending success DSNs.
    pub(crate) passes_dsn: bool,
    /// Whether this is final delivery, as opposed to relaying to another MTA.
    pub(crate) is_final: bool,
}

/// One attempt at one message.
#[derive(Clone, Copy)]
pub(crate) struct Attempt<'a> {
    pub(crate) config: &'a Config,
    pub(crate) settings: &'a DomainSettings,
    pub(crate) stored: &'a Excerpt,
    /// The message content; empty if it could not be loaded.
    pub(crate) body: &'a Bytes,
    pub(crate) path: &'a DeliveryPath,
    pub(crate) now: Timestamp,
    /// Whether `suppress-hard-bounces` applies to the outcomes.
    pub(crate) learns: bool,
    /// Whether the message history needs a record of every outcome.
    pub(crate) keeps_history: bool,
    /// Whether circuit breakers count the outcomes.
    pub(crate) feeds_breakers: bool,
}

/// Whether records of this type are written for the queue.
pub(crate) fn is_wanted(config: &Config, settings: &DomainSettings, kind: RecordType) -> bool {
    config.wants_records(kind) && !settings.disable_acct_records.contains(&kind)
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
    outcome: &Outcome,
) -> Option<Bytes> {
    let Attempt { config, settings, stored, body, path, now, .. } = *attempt;
    let discarded = path.dlv_type == "discard" && outcome.class == Class::Delivered;
    let kind =
        if discarded && discards_as_bounce(settings) { RecordType::Bounce } else { kind(outcome) };
    let learned = hard_bounce::learned(attempt, waiting, outcome);
    let signal = signal::of(attempt, waiting, outcome);
    let is_unlogged = !is_wanted(config, settings, kind);
    if is_unlogged && learned.is_none() && signal.is_none() && !attempt.keeps_history {
        return None;
    }
    let mut record = Record::of(kind, now, &stored.envelope, stored.position(waiting.recipient));
    (record.learned, record.signal, record.is_unlogged) = (learned, signal, is_unlogged);
    record.set_outcome(outcome);
    if path.is_final && outcome.class == Class::Delivered {
        record.dsn_action = "delivered".to_owned();
    }
    set_routing_status(&mut record, path, outcome);
    set_queue_bounce_diag(&mut record, outcome);
    if damaged_body::is_cause_of(outcome) {
        // Bypass the bounce category patterns, which could blame the address for a spool failure.
        "other".clone_into(&mut record.bounce_cat);
        record.dsn_status = format!("{} (message body damaged)", outcome.status);
    } else if outcome.class != Class::Delivered {
        record.bounce_cat = category(config, outcome, stage(stored, waiting, outcome));
    } else if kind == RecordType::Delivery {
        config.delivery_category().clone_into(&mut record.bounce_cat);
    }
    if config.server.track_time_first_attempt {
        record.first_attempt_at = waiting.first_attempt_at.or(Some(now));
    }
    fill_path(&mut record, path);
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

fn discards_as_bounce(settings: &DomainSettings) -> bool {
    matches!(settings.delivery_type, DeliveryType::Discard { as_bounce: true })
}

/// Uses PowerMTA's status texts for routing failures, because programs that read the records match
/// on them.
fn set_routing_status(record: &mut Record, path: &DeliveryPath, outcome: &Outcome) {
    let Outcome { status, reply, reason, .. } = outcome;
    if !reply.is_empty() {
        return;
    }
    let words = match (status.1, status.2) {
        (1, 2) if reason == NO_SUCH_DOMAIN => "bad destination system: no such domain",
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

/// If a server's reply bounced the whole queue, marks the diagnostic as PowerMTA does, so that it
/// is not mistaken for a reply about this recipient.
fn set_queue_bounce_diag(record: &mut Record, outcome: &Outcome) {
    if !outcome.reply.is_empty() && outcome.reason.starts_with(QUEUE_BOUNCED) {
        record.dsn_diag = format!("x-pmta;bounce-queue;reply:{}", outcome.reply);
    }
}

/// The stage by which to judge whether a reply is about this recipient.
pub(super) fn stage(stored: &Excerpt, waiting: &OpenRecipient, outcome: &Outcome) -> Stage {
    if outcome.class != Class::Bounced || outcome.reply.is_empty() {
        return outcome.stage();
    }
    // The reply that bounces a whole queue was given for another message.
    if outcome.reason.starts_with(QUEUE_BOUNCED) {
        return Stage::Session;
    }
    let envelope = &stored.envelope;
    let recipient = stored.recipient(waiting.recipient);
    let mut same_queue = envelope.recipients.iter().filter(|other| other.queue == recipient.queue);
    let is_shared = outcome.stage() == Stage::Content && same_queue.nth(1).is_some();
    let sender = envelope.sender.address().map(Address::unquoted).unwrap_or_default();
    outcome.stage().for_recipient(&outcome.reply, &sender, &recipient.address.unquoted(), is_shared)
}

/// The bounce category of an outcome. Patterns are matched against the status, `;` and the server's
/// reply.
///
/// If there is no reply, the patterns are first matched against the status alone, as in PowerMTA,
/// because pattern lists written for PowerMTA expect words like `refused` to come from servers. The
/// locally generated reason is included only if no pattern matches the bare status.
fn category(config: &Config, outcome: &Outcome, stage: Stage) -> String {
    let Outcome { status, reply, reason, .. } = outcome;
    let category = if reply.is_empty() {
        let by_status = config.bounce_category(&format!("{status};"));
        let is_known = by_status != config.bounce_category("");
        if is_known {
            by_status
        } else {
            config.bounce_category(&format!("{status};x-pmta;{reason}"))
        }
    } else {
        config.bounce_category_at(&format!("{status};smtp;{reply}"), stage)
    };
    category.to_owned()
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
    outcome: &Outcome,
    now: Timestamp,
) -> Option<Record> {
    let kind = RecordType::TransientQueue;
    if !is_wanted(config, settings, kind) {
        return None;
    }
    let mut record = Record::new(kind, now);
    record.set_outcome(outcome);
    set_routing_status(&mut record, path, outcome);
    record.dsn_action.clear();
    fill_path(&mut record, path);
    record.vmta.clone_from(&queue.vmta);
    record.queue = queue.to_string();
    Some(record)
}

#[cfg(test)]
mod tests;
