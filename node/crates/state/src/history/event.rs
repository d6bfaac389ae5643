//! Turns accepted messages and accounting records, as the partitions send them to the accounting
//! group, into events of the message history.

use std::borrow::Cow;

use convoy_base::clock::Timestamp;
use convoy_base::id::GroupId;
use convoy_message::{Reason, Record, RecordType, verp};
use convoy_proto::accounting::{Annotation, HistorySettings, RecipientEvent};
use convoy_proto::admin::{HistoryEvent, HistoryEventKind as Kind};
use convoy_proto::delays::DelayReport;

use super::delays::report::{self as delay_report, Subject};
use super::details;
use crate::codec::{self, Acceptance};
use crate::legacy::Feature;
use crate::privacy::Privacy;

/// The size at which a reply or any other value is cut off.
const MAX_VALUE_BYTES: usize = 1000;

/// The events of one entry of the accounting log.
pub struct NewEvents {
    privacy: Option<Privacy>,
    /// Whether the entry's format has message events.
    pub(super) has_details: bool,
    /// Whether it has the tenants' shares.
    pub(super) has_shares: bool,
    /// Whether its statistics tell tenants of the same name apart.
    pub(super) has_generations: bool,
    /// Whether it marks `bcc` copies.
    has_copies: bool,
    /// Whether it knows submitted senders, and the count in a VERP address.
    has_senders: bool,
    /// Whether it has the table of outcomes in place of the statistics, and reports with an id.
    pub(super) has_outcomes: bool,
    /// Whether it has Convoy's own reason for a bounce.
    has_reasons: bool,
    pub(super) events: Vec<RecipientEvent>,
    pub(super) delays: Vec<DelayReport>,
    /// The partition, log index and number of each accepted message.
    pub(super) accepted: Vec<(GroupId, u64, u64)>,
}

impl NewEvents {
    pub(super) fn new(settings: &HistorySettings, format: u32) -> Self {
        let privacy = settings.privacy.as_ref().map(Privacy::new);
        Self {
            privacy,
            has_details: Feature::MessageEvents.is_enabled_at(format),
            has_shares: Feature::HistoryShares.is_enabled_at(format),
            has_generations: Feature::TenantGenerations.is_enabled_at(format),
            has_copies: Feature::ArchiveCopies.is_enabled_at(format),
            has_senders: Feature::SubmittedSenders.is_enabled_at(format),
            has_outcomes: Feature::OutcomeTable.is_enabled_at(format),
            has_reasons: Feature::Reasons.is_enabled_at(format),
            events: Vec::new(),
            delays: Vec::new(),
            accepted: Vec::new(),
        }
    }

    /// Adds the events of the entry's later rows, which were made separately.
    pub fn extend(&mut self, later: Vec<Self>) {
        self.events.reserve(later.iter().map(|it| it.events.len()).sum());
        for mut it in later {
            self.events.append(&mut it.events);
            self.delays.append(&mut it.delays);
            self.accepted.append(&mut it.accepted);
        }
    }

    /// Reserves room for this many events.
    pub fn reserve(&mut self, events: usize) {
        self.events.reserve(events);
    }

    /// Adds an event for each recipient of the message at `index` of the log of `partition`.
    pub fn add_acceptance(&mut self, partition: GroupId, index: u64, acceptance: &Acceptance) {
        let Acceptance { envelope, message_id, number, annotation } = acceptance;
        self.accepted.push((partition, index, *number));
        if self.has_details {
            delay_report::of_acceptance(envelope).into_iter().for_each(|it| self.add_delay(it));
        }
        for recipient in 0..envelope.recipients.len() {
            let record = Record::of(RecordType::Receipt, envelope.received_at, envelope, recipient);
            let mut event = self.event(Kind::Accepted, &record, message_id);
            if let Some(details) = event.details.as_mut().filter(|_| recipient == 0) {
                details.annotation = Some(Annotation {
                    copy: self.copy(acceptance),
                    submitted_sender: String::new(),
                    ..self.redacted(annotation, &record)
                });
                details.transactional = envelope.transactional;
            }
            if let Some(submitter) = event.details.as_mut().and_then(|it| it.submitter.as_mut()) {
                submitter.api_key.clone_from(&annotation.api_key);
            }
            if let Some(details) = event.details.as_mut().filter(|_| self.has_outcomes) {
                details.tenant_created_ms = record.tenant_created_ms;
                details.sender_domain = match envelope.sender.address() {
                    Some(sender) if envelope.from_domain.is_empty() => sender.domain().to_owned(),
                    _ => envelope.from_domain.clone(),
                };
            }
            if self.has_senders {
                event.submitted_sender = self.hidden_sender(&annotation.submitted_sender, &record);
            }
            let is_only_recipient = envelope.recipients.len() == 1;
            self.events.push(RecipientEvent { is_only_recipient, ..event });
        }
    }

    /// Adds the report of a delay, with its addresses hidden as the privacy policy says.
    pub fn add_delay(&mut self, mut report: DelayReport) {
        if !self.has_details {
            return;
        }
        let mut rcpt = std::mem::take(&mut report.rcpt);
        if let Some(privacy) = &self.privacy {
            report.delay.iter_mut().for_each(|delay| delay.text = privacy.addresses(&delay.text));
            rcpt = if rcpt.is_empty() { rcpt } else { privacy.address(&rcpt) };
        }
        if let Some(id) = Subject::message_in(&report.subject).filter(|_| !rcpt.is_empty()) {
            report.subject = Subject::Recipient(id, &rcpt).name();
        }
        self.delays.push(report);
    }

    /// The address of a message's `bcc` copy as its events have it. Empty if there is none, or if
    /// the privacy policy makes it look like another recipient.
    fn copy(&self, Acceptance { envelope, annotation, .. }: &Acceptance) -> String {
        if !self.has_copies || annotation.copy.is_empty() {
            return String::new();
        }
        let Some(privacy) = &self.privacy else { return annotation.copy.clone() };
        let hidden = privacy.address(&annotation.copy);
        let all = envelope.recipients.iter().map(|it| privacy.address(&it.address.to_string()));
        let alike = all.filter(|it| it.eq_ignore_ascii_case(&hidden)).count();
        if alike > 1 { String::new() } else { hidden }
    }

    /// A sender as the privacy policy shows it in the events of `record`.
    fn hidden_sender(&self, sender: &str, record: &Record) -> String {
        match &self.privacy {
            Some(privacy) => privacy.redactor(record).redact("orig", sender.into()).into_owned(),
            None => sender.to_owned(),
        }
    }

    /// Under a privacy policy, hides every address in an annotation.
    fn redacted(&self, annotation: &Annotation, record: &Record) -> Annotation {
        let mut annotation = annotation.clone();
        if let Some(redactor) = self.privacy.as_ref().map(|privacy| privacy.redactor(record)) {
            let Annotation { metadata, recipient_metadata, tags, .. } = &mut annotation;
            for text in [metadata, recipient_metadata].into_iter().chain(tags) {
                *text = redactor.redact("header_To", std::mem::take(text).into()).into_owned();
            }
        }
        annotation
    }

    /// Adds the event of an accounting record, if it has one.
    pub fn add_record(&mut self, record: &Record) {
        let Some(kind) = kind_of(record) else { return };
        // The deletion of an erased recipient names no message, and is only counted.
        let is_erased = self.has_outcomes && kind == Kind::Deleted && record.message.is_none();
        if is_erased || (kind == Kind::Unspecified && !self.has_details) {
            return;
        }
        let message_id = if is_report_kind(kind) { reported_message_id(record) } else { "" };
        let mut event = self.event(kind, record, message_id);
        if let Some(details) = event.details.as_mut().filter(|_| self.has_reasons) {
            details.set_own_failure(details::own_failure(record.reason));
        }
        self.events.push(event);
    }

    fn event(&self, kind: Kind, record: &Record, message_id: &str) -> RecipientEvent {
        let redactor = self.privacy.as_ref().map(|privacy| privacy.redactor(record));
        let value = |column: &str, text: &str| {
            let text = Cow::Borrowed(text);
            let text = match &redactor {
                Some(redactor) => redactor.redact(column, text),
                None => text,
            };
            text[..text.floor_char_boundary(MAX_VALUE_BYTES)].to_owned()
        };
        // The id in a report's record is that of the report, not of the message that it is about.
        let id = if is_report_kind(kind) {
            record.sent_copy.as_ref().filter(|_| self.has_outcomes).and_then(|copy| copy.message)
        } else {
            record.message
        };
        RecipientEvent {
            id: id.map(codec::message_id).unwrap_or_default(),
            message_id: value("header_Message-ID", message_id),
            sender: self.verp_sender(kind, record).unwrap_or_else(|| value("orig", &record.orig)),
            rcpt: value("rcpt", &record.rcpt),
            job: value("jobId", &record.job_id),
            tenant: record.tenant.clone(),
            event: (kind != Kind::Unspecified).then(|| timeline_event(kind, record, value)),
            is_only_recipient: false,
            submitted_sender: String::new(),
            details: self.has_details.then(|| details::of(kind, record, value)),
        }
    }

    /// The redacted sender of a report, if it has a recipient in it. After forwarding, that is not
    /// the recipient that the report names.
    fn verp_sender(&self, kind: Kind, record: &Record) -> Option<String> {
        let privacy = self.privacy.as_ref().filter(|_| is_report_kind(kind))?;
        let counted = || verp::decode(&record.orig).filter(|_| self.has_senders);
        let named = Record {
            rcpt: verp::widest_recipient(&record.orig).or_else(counted)?,
            ..Record::new(record.kind, record.logged_at)
        };
        Some(privacy.redactor(&named).redact("orig", Cow::Borrowed(&record.orig)).into_owned())
    }
}

/// The kind of a record's event, if it has one.
pub(crate) fn kind_of(record: &Record) -> Option<Kind> {
    Some(match record.kind {
        // An unsubscribe has no kind, since it is part of no timeline.
        RecordType::Receipt if record.sent_copy.is_some() => Kind::Unspecified,
        // A receipt record repeats the acceptance, and a queue's failure is about no message.
        RecordType::Receipt | RecordType::TransientQueue => return None,
        RecordType::Delivery => Kind::Delivered,
        RecordType::Transient => Kind::Deferred,
        RecordType::Bounce if record.reason == Some(Reason::Deleted) => Kind::Deleted,
        RecordType::Bounce => Kind::Bounced,
        RecordType::RemoteBounce => Kind::RemoteBounce,
        RecordType::RemoteStatus => Kind::RemoteStatus,
        RecordType::FeedbackLoop => Kind::Complaint,
    })
}

/// Whether the record is that of a report or an unsubscribe.
pub(crate) fn is_late(record: &Record) -> bool {
    kind_of(record).is_some_and(details::is_late_kind)
}

/// The Message-ID that a report returns; may be empty.
pub(crate) fn reported_message_id(record: &Record) -> &str {
    let found = record.headers.iter().find(|(name, _)| name.eq_ignore_ascii_case("Message-ID"));
    found.map_or("", |(_, value)| header_message_id(value))
}

/// What happened. `value` prepares the text of an accounting column for storage.
fn timeline_event(
    kind: Kind,
    record: &Record,
    value: impl Fn(&str, &str) -> String,
) -> HistoryEvent {
    let common = HistoryEvent {
        kind: kind.into(),
        at_ms: record.logged_at.as_millis(),
        queue: record.queue.clone(),
        ..HistoryEvent::default()
    };
    if kind == Kind::Accepted {
        return HistoryEvent {
            remote: value("srcMta", &record.src_mta),
            tls: tls(&record.rcv_tls_protocol, &record.rcv_tls_cipher),
            user: value("rcvSmtpUser", &record.rcv_smtp_user),
            ..common
        };
    }
    let report = record.report.as_deref();
    let remote = report.map(|report| &report.reporting_mta).filter(|name| !name.is_empty());
    let (status, description) = record.dsn_status.split_once(' ').unwrap_or_default();
    let reply = match report {
        Some(report) if kind == Kind::Complaint => value("feedbackType", &report.feedback_type),
        _ if record.dsn_diag.is_empty() => description.trim_matches(['(', ')']).to_owned(),
        _ => without_type(value("dsnDiag", &record.dsn_diag)),
    };
    HistoryEvent {
        remote: value("dsnMta", remote.unwrap_or(&record.dsn_mta)),
        source_ip: value("dlvSourceIp", &record.dlv_source_ip),
        tls: tls(&record.dlv_tls_protocol, &record.dlv_tls_cipher),
        tls_verdict: record.dlv_tls_verdict.clone(),
        status: status.to_owned(),
        reply,
        possible_duplicate: record.possible_duplicate,
        ..common
    }
}

fn tls(protocol: &str, cipher: &str) -> String {
    if protocol.is_empty() { String::new() } else { [protocol, cipher].join(" ") }
}

/// Removes the diagnostic type of RFC 3464 2.3.6.
#[must_use]
pub fn without_type(diagnostic: String) -> String {
    let text = ["smtp;", "x-pmta;"].iter().find_map(|prefix| diagnostic.strip_prefix(prefix));
    text.map(|text| text.trim_start().to_owned()).unwrap_or(diagnostic)
}

/// The identifier in the value of a Message-ID header, without its angle brackets.
#[must_use]
pub fn header_message_id(value: &str) -> &str {
    let inside = value.split_once('<').and_then(|(_, rest)| rest.split_once('>'));
    let id = inside.map_or(value, |(id, _)| id).trim();
    &id[..id.floor_char_boundary(MAX_VALUE_BYTES)]
}

pub(super) fn kind(event: &RecipientEvent) -> Kind {
    event.event.as_ref().map_or(Kind::Unspecified, HistoryEvent::kind)
}

pub(super) fn time(event: &RecipientEvent) -> Timestamp {
    Timestamp(event.event.as_ref().map_or(0, |event| event.at_ms))
}

/// Whether the event is a DSN or complaint that arrived by mail.
pub(super) fn is_report(event: &RecipientEvent) -> bool {
    is_report_kind(kind(event))
}

const fn is_report_kind(kind: Kind) -> bool {
    matches!(kind, Kind::RemoteBounce | Kind::RemoteStatus | Kind::Complaint)
}
