//! Protobuf encoding of accounting records.

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_message::learning::{DOMAIN_BOUNCE, DOMAIN_LIFETIME, Learned, UNCONFIRMED_BOUNCE};
use convoy_message::signal::{Harm, ReportedCopy, Signal};
use convoy_message::{Record, RecordType, ReportFields};
use convoy_proto::objects::breaker_signal::{self, FirstAttempt};
use convoy_proto::objects::{BreakerSignal, Suppression};
use convoy_proto::storage as proto;
use prost::Message as _;

use super::ids::{Result, Unreadable, message_id, read_message_id};
use super::{reason, sent_copy};

const fn record_type(kind: RecordType) -> proto::RecordType {
    match kind {
        RecordType::Delivery => proto::RecordType::Delivery,
        RecordType::Bounce => proto::RecordType::Bounce,
        RecordType::Transient => proto::RecordType::Transient,
        RecordType::TransientQueue => proto::RecordType::TransientQueue,
        RecordType::Receipt => proto::RecordType::Receipt,
        RecordType::RemoteBounce => proto::RecordType::RemoteBounce,
        RecordType::RemoteStatus => proto::RecordType::RemoteStatus,
        RecordType::FeedbackLoop => proto::RecordType::FeedbackLoop,
    }
}

const fn read_record_type(kind: proto::RecordType) -> Result<RecordType> {
    Ok(match kind {
        proto::RecordType::Unspecified => return Err(Unreadable("type of record")),
        proto::RecordType::Delivery => RecordType::Delivery,
        proto::RecordType::Bounce => RecordType::Bounce,
        proto::RecordType::Transient => RecordType::Transient,
        proto::RecordType::TransientQueue => RecordType::TransientQueue,
        proto::RecordType::Receipt => RecordType::Receipt,
        proto::RecordType::RemoteBounce => RecordType::RemoteBounce,
        proto::RecordType::RemoteStatus => RecordType::RemoteStatus,
        proto::RecordType::FeedbackLoop => RecordType::FeedbackLoop,
    })
}

/// Encodes an accounting record. It stays encoded until it reaches the collector.
#[must_use]
pub fn record(r: &Record) -> Bytes {
    encode_record(r.clone())
}

/// Encodes an accounting record by value, which avoids cloning its strings.
#[must_use]
pub fn encode_record(r: Record) -> Bytes {
    let r = sent_copy::into_headers(r);
    let fields = proto::Record {
        kind: record_type(r.kind).into(),
        logged_at: r.logged_at.0,
        queued_at: r.queued_at.map(|t| t.0),
        first_attempt_at: r.first_attempt_at.map(|t| t.0),
        message_id: r.message.map(message_id).unwrap_or_default(),
        orig: r.orig,
        rcpt: r.rcpt,
        orcpt: r.orcpt,
        dsn_action: r.dsn_action,
        dsn_status: r.dsn_status,
        dsn_diag: r.dsn_diag,
        dsn_mta: r.dsn_mta,
        bounce_cat: r.bounce_cat,
        src_type: r.src_type,
        src_mta: r.src_mta,
        dlv_type: r.dlv_type,
        dlv_source_ip: r.dlv_source_ip,
        dlv_destination_ip: r.dlv_destination_ip,
        dlv_esmtp_available: r.dlv_esmtp_available,
        dlv_size: r.dlv_size,
        vmta: r.vmta,
        job_id: r.job_id,
        tenant: r.tenant,
        env_id: r.env_id,
        queue: r.queue,
        vmta_pool: r.vmta_pool,
        rcv_source_ip: r.rcv_source_ip,
        rcv_destination_ip: r.rcv_destination_ip,
        rcv_smtp_user: r.rcv_smtp_user,
        rcv_tls_protocol: r.rcv_tls_protocol,
        rcv_tls_cipher: r.rcv_tls_cipher,
        dlv_tls_protocol: r.dlv_tls_protocol,
        dlv_tls_cipher: r.dlv_tls_cipher,
        dlv_tls_verdict: r.dlv_tls_verdict,
        dlv_tls_policy: r.dlv_tls_policy,
        dlv_tls_group: r.dlv_tls_group,
        dmarc_alignment: r.dmarc_alignment,
        possible_duplicate: r.possible_duplicate,
        from_domain: r.from_domain,
        tenant_created_ms: r.tenant_created_ms,
        transactional: r.transactional,
        reply_cause: r.reply_cause,
        reply_scope: r.reply_scope,
        is_archive: r.is_archive,
        reason: r.reason.map(|it| reason::encode(Some(it))),
        headers: r.headers.into_iter().map(header).collect(),
        report: r.report.map(|facts| proto::ReportFacts {
            format: facts.format,
            reporting_mta: facts.reporting_mta,
            feedback_type: facts.feedback_type,
            user_agent: facts.user_agent,
            reported_domain: facts.reported_domain,
            fields: facts.fields.into_iter().map(header).collect(),
        }),
        learned: r.learned.map(|learned| entry(*learned, r.logged_at)),
        unlogged: r.is_unlogged,
        acceptance: None,
        signal: r.signal.map(signal),
    };
    fields.encode_to_vec().into()
}

/// Returns the encoded record with `possible_duplicate` set. The flag is simply appended, because
/// protobuf merges concatenated messages when it decodes them.
pub(crate) fn flag_possible_duplicate(record: &[u8]) -> Vec<u8> {
    let flag = proto::Record { possible_duplicate: true, ..proto::Record::default() };
    [record, &flag.encode_to_vec()].concat()
}

fn entry(Learned { tenant, address, source, reason }: Learned, at: Timestamp) -> Suppression {
    let expires = [DOMAIN_BOUNCE, UNCONFIRMED_BOUNCE].contains(&source.as_str());
    let expires_at = expires.then(|| (at + DOMAIN_LIFETIME).0);
    let source = if expires_at.is_some() { "bounce".to_owned() } else { source };
    let created_at = at.0;
    Suppression { tenant, address, source, reason, created_at, expires_at, ..Default::default() }
}

fn read_entry(entry: Suppression) -> Box<Learned> {
    let Suppression { tenant, address, source, reason, expires_at, .. } = entry;
    let source = if expires_at.is_some() { DOMAIN_BOUNCE.to_owned() } else { source };
    Box::new(Learned { tenant, address, source, reason })
}

fn signal(signal: Signal) -> BreakerSignal {
    let (harm, copy, first_attempt) = match signal {
        Signal::Result(harm) => (harm, None, FirstAttempt::Other),
        Signal::Report(harm, copy) => (Some(harm), Some(copy), FirstAttempt::Other),
        Signal::FirstResult(harm) => (harm, None, FirstAttempt::Final),
        Signal::FirstDeferral { is_harm: true } => (None, None, FirstAttempt::HarmfulDeferral),
        Signal::FirstDeferral { is_harm: false } => (None, None, FirstAttempt::HarmlessDeferral),
    };
    let harm = match harm {
        None => breaker_signal::Harm::None,
        Some(Harm::HardBounce) => breaker_signal::Harm::HardBounce,
        Some(Harm::Block) => breaker_signal::Harm::Block,
        Some(Harm::Complaint) => breaker_signal::Harm::Complaint,
    };
    BreakerSignal {
        harm: harm.into(),
        sent_at: copy.map(|copy| copy.sent_at.0),
        job_hash: copy.map_or(0, |copy| copy.job_hash),
        copy_id: copy.map_or(0, |copy| copy.id),
        first_attempt: first_attempt.into(),
    }
}

fn read_signal(signal: BreakerSignal) -> Option<Signal> {
    let harm = match signal.harm() {
        breaker_signal::Harm::None => None,
        breaker_signal::Harm::HardBounce => Some(Harm::HardBounce),
        breaker_signal::Harm::Block => Some(Harm::Block),
        breaker_signal::Harm::Complaint => Some(Harm::Complaint),
    };
    let Some(sent_at) = signal.sent_at.map(Timestamp) else {
        return Some(match signal.first_attempt() {
            FirstAttempt::Other => Signal::Result(harm),
            FirstAttempt::Final => Signal::FirstResult(harm),
            FirstAttempt::HarmfulDeferral => Signal::FirstDeferral { is_harm: true },
            FirstAttempt::HarmlessDeferral => Signal::FirstDeferral { is_harm: false },
        });
    };
    let copy = ReportedCopy { sent_at, job_hash: signal.job_hash, id: signal.copy_id };
    Some(Signal::Report(harm?, copy))
}

fn header((name, value): (String, String)) -> proto::Header {
    proto::Header { name, value }
}

fn read_headers(headers: Vec<proto::Header>) -> Vec<(String, String)> {
    headers.into_iter().map(|header| (header.name, header.value)).collect()
}

/// Decodes an accounting record.
pub fn read_record(bytes: &[u8]) -> Result<Record> {
    from_fields(proto::Record::decode(bytes).map_err(|_| Unreadable("record"))?)
}

pub(super) fn from_fields(r: proto::Record) -> Result<Record> {
    let record = Record {
        kind: read_record_type(r.kind())?,
        logged_at: Timestamp(r.logged_at),
        queued_at: r.queued_at.map(Timestamp),
        first_attempt_at: r.first_attempt_at.map(Timestamp),
        message: match r.message_id.as_ref() {
            [] => None,
            id => Some(read_message_id(id)?),
        },
        orig: r.orig,
        rcpt: r.rcpt,
        orcpt: r.orcpt,
        dsn_action: r.dsn_action,
        dsn_status: r.dsn_status,
        dsn_diag: r.dsn_diag,
        dsn_mta: r.dsn_mta,
        bounce_cat: r.bounce_cat,
        src_type: r.src_type,
        src_mta: r.src_mta,
        dlv_type: r.dlv_type,
        dlv_source_ip: r.dlv_source_ip,
        dlv_destination_ip: r.dlv_destination_ip,
        dlv_esmtp_available: r.dlv_esmtp_available,
        dlv_size: r.dlv_size,
        vmta: r.vmta,
        job_id: r.job_id,
        tenant: r.tenant,
        env_id: r.env_id,
        queue: r.queue,
        vmta_pool: r.vmta_pool,
        rcv_source_ip: r.rcv_source_ip,
        rcv_destination_ip: r.rcv_destination_ip,
        rcv_smtp_user: r.rcv_smtp_user,
        rcv_tls_protocol: r.rcv_tls_protocol,
        rcv_tls_cipher: r.rcv_tls_cipher,
        dlv_tls_protocol: r.dlv_tls_protocol,
        dlv_tls_cipher: r.dlv_tls_cipher,
        dlv_tls_verdict: r.dlv_tls_verdict,
        dlv_tls_policy: r.dlv_tls_policy,
        dlv_tls_group: r.dlv_tls_group,
        dmarc_alignment: r.dmarc_alignment,
        possible_duplicate: r.possible_duplicate,
        from_domain: r.from_domain,
        tenant_created_ms: r.tenant_created_ms,
        transactional: r.transactional,
        reply_cause: r.reply_cause,
        reply_scope: r.reply_scope,
        is_archive: r.is_archive,
        reason: r.reason.as_ref().and_then(reason::decode),
        headers: read_headers(r.headers),
        report: r.report.map(|facts| {
            Box::new(ReportFields {
                format: facts.format,
                reporting_mta: facts.reporting_mta,
                feedback_type: facts.feedback_type,
                user_agent: facts.user_agent,
                reported_domain: facts.reported_domain,
                fields: read_headers(facts.fields),
                ..ReportFields::default()
            })
        }),
        learned: r.learned.map(read_entry),
        is_unlogged: r.unlogged,
        signal: r.signal.and_then(read_signal),
        sent_copy: None,
    };
    Ok(sent_copy::out_of_headers(record))
}

#[cfg(test)]
mod tests {
    use convoy_base::id::MessageId;

    use super::*;

    #[test]
    fn a_record_round_trips() {
        for kind in RecordType::ALL {
            let mut r = Record::new(kind, Timestamp(5));
            r.message = Some(MessageId(7));
            r.dlv_size = Some(0);
            let copy = ReportedCopy { sent_at: Timestamp(0), job_hash: 2, id: 3 };
            r.signal = match kind {
                RecordType::Delivery => Some(Signal::Result(None)),
                RecordType::Bounce => Some(Signal::Result(Some(Harm::Block))),
                RecordType::FeedbackLoop => Some(Signal::Report(Harm::Complaint, copy)),
                RecordType::Receipt => Some(Signal::FirstResult(Some(Harm::HardBounce))),
                RecordType::Transient => Some(Signal::FirstDeferral { is_harm: true }),
                RecordType::TransientQueue => Some(Signal::FirstDeferral { is_harm: false }),
                _ => None,
            };
            r.rcv_tls_protocol = "TLSv1.3".to_owned();
            r.rcv_tls_cipher = "C".to_owned();
            r.headers = vec![("X-A".to_owned(), "1".to_owned())];
            r.report = Some(Box::new(ReportFields {
                format: "arf".to_owned(),
                fields: vec![("Source-IP".to_owned(), "192.0.2.1".to_owned())],
                ..ReportFields::default()
            }));
            assert_eq!(read_record(&record(&r)), Ok(r));
        }
        assert_eq!(read_record(b""), Err(Unreadable("type of record")));
        assert_eq!(read_record(b"\xff"), Err(Unreadable("record")));
    }
}
